//! The check that the fuzz target and the property tests run on arbitrary bytes from a peer.

use std::io::IoSlice;
use std::task::{Poll, Waker};

use super::{End, Side, Trunk, Violation, WINDOW};

/// What one end has made of a stream: each link's bytes and end, and its own output.
type Outcome = (Result<(), Violation>, Vec<(Vec<u8>, Option<End>)>, Vec<u8>);

/// Feeds `bytes` to both ends of a trunk.
///
/// # Panics
/// If the result depends on how the bytes are split into reads, if a link buffers more than its
/// window, or if the output is malformed.
pub fn check_stream(bytes: &[u8]) {
    for side in [Side::Gateway, Side::Node] {
        let whole = run(side, bytes, usize::MAX);
        for step in [1, 7, 20] {
            assert!(run(side, bytes, step) == whole, "reads of {step} bytes give another result");
        }
    }
}

fn run(side: Side, bytes: &[u8], step: usize) -> Outcome {
    let mut trunk = Trunk::new(side);
    let mut ids: Vec<_> =
        (0..3).filter(|_| side == Side::Gateway).map(|_| trunk.open(b"")).collect();
    let result = bytes.chunks(step).try_for_each(|chunk| trunk.receive(chunk));
    ids.extend(trunk.take_opened().into_iter().map(|(id, _)| id));
    let mut links = Vec::new();
    for id in ids {
        assert!(trunk.unread(id) <= WINDOW);
        let mut read = (Vec::new(), None);
        while let (Poll::Ready(next), None) = (trunk.read(id, Waker::noop()), &read.1) {
            match next {
                Ok(bytes) => read.0.extend(bytes),
                Err(end) => read.1 = Some(end),
            }
        }
        let written = trunk.write(id, &[IoSlice::new(b"x")], Waker::noop());
        assert!(written.is_ready() || trunk.output().len() >= super::OUTPUT_TARGET);
        trunk.close(id, true);
        links.push(read);
    }
    assert!(trunk.is_idle() && trunk.held_bytes() == trunk.output().len());
    let decoded = super::Decoder::default().feed(trunk.output(), |_, _| Ok(()));
    assert_eq!(decoded, Ok(()), "the output consists of frames");
    (result, links, trunk.output().to_vec())
}
