//! Tests of the trunk's frames, flow control and turns.

use std::cell::RefCell;
use std::rc::Rc;

use proptest::prelude::*;

use super::exercise::check_stream;
use super::memory::WINDOW_MIN;
use super::*;

fn frame(kind: Kind, link: LinkId, len: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    Header { kind, link, len }.encode(&mut bytes);
    bytes.extend((0..len).take_while(|_| kind.has_payload()).map(|at| at as u8));
    bytes
}

fn headers() -> impl Strategy<Value = Header> {
    let kinds = proptest::sample::select(&Kind::ALL[..]);
    (kinds, 0..5u64, 0..40usize).prop_map(|(kind, link, len)| {
        let len = if kind.has_payload() || kind == Kind::Credit { len } else { 0 };
        Header { kind, link, len }
    })
}

proptest! {
    #[test]
    fn frames_survive_any_split(
        sent in prop::collection::vec(headers(), 0..20),
        step in 1..60usize,
    ) {
        let bytes: Vec<u8> = sent.iter().flat_map(|it| frame(it.kind, it.link, it.len)).collect();
        let mut decoder = Decoder::default();
        let mut again = Vec::new();
        for chunk in bytes.chunks(step) {
            let copy = |header: Header, payload: &[u8]| {
                header.encode(&mut again);
                again.extend_from_slice(payload);
                Ok(())
            };
            prop_assert_eq!(decoder.feed(chunk, copy), Ok(()));
        }
        prop_assert_eq!(again, bytes);
    }

    #[test]
    fn damaged_streams_never_panic(
        sent in prop::collection::vec(headers(), 0..8),
        damage in prop::collection::vec((0..400usize, any::<u8>()), 0..2),
        has_links in any::<bool>(),
    ) {
        let opens = (1..4).filter(|_| has_links).flat_map(|link| frame(Kind::Open, link, 3));
        let frames = sent.iter().flat_map(|it| frame(it.kind, it.link, it.len));
        let mut bytes: Vec<u8> = opens.chain(frames).collect();
        for (at, value) in damage {
            bytes.get_mut(at).into_iter().for_each(|byte| *byte = value);
        }
        check_stream(&bytes);
    }
}

#[test]
fn each_violation_is_reported() {
    let data = || frame(Kind::Data, 1, PAYLOAD_MAX);
    let full = [data(), data(), data(), data()].concat();
    let cases = [
        (Side::Node, vec![0; 13], "unknown kind of frame"),
        (Side::Node, frame(Kind::Data, 1, PAYLOAD_MAX + 1), "frame is too long"),
        (Side::Node, frame(Kind::Close, 1, 1), "frame is too long"),
        (Side::Node, frame(Kind::Open, 1, 0), "link ID is reused"),
        (Side::Node, frame(Kind::Data, 2, 1), "link was never opened"),
        (Side::Node, frame(Kind::Refuse, 1, 0), "frame from the wrong side"),
        (Side::Gateway, frame(Kind::Open, 2, 0), "frame from the wrong side"),
        (Side::Gateway, [full.clone(), frame(Kind::Data, 1, 1)].concat(), "window is exceeded"),
        (Side::Gateway, frame(Kind::Credit, 1, 1), "window is exceeded"),
        (
            Side::Gateway,
            [data(), frame(Kind::Refuse, 1, 0)].concat(),
            "link is refused after its data",
        ),
        (
            Side::Node,
            [frame(Kind::Close, 1, 0), data()].concat(),
            "frame after the end of its link",
        ),
    ];
    for (side, bytes, rule) in cases {
        let (gateway, node, _) = pair(1);
        let mut end = if side == Side::Gateway { gateway } else { node };
        assert_eq!(end.receive(&bytes), Err(Violation(rule)));
    }
    assert_eq!(pair(1).0.receive(&full), Ok(()));
}

/// Both ends of a trunk with this many links.
fn pair(links: usize) -> (Trunk, Trunk, Vec<LinkId>) {
    let mut gateway = Trunk::new(Side::Gateway);
    let mut node = Trunk::new(Side::Node);
    let ids = (0..links).map(|_| gateway.open(b"login")).collect();
    pass(&mut gateway, &mut node);
    assert_eq!(node.take_opened().len(), links);
    (gateway, node, ids)
}

fn pass(from: &mut Trunk, to: &mut Trunk) {
    assert_eq!(to.receive(from.output()), Ok(()));
    from.advance(from.output().len());
}

/// Writes until the link must wait, and returns the number of bytes.
fn fill(trunk: &mut Trunk, id: LinkId) -> usize {
    let bytes = vec![0; PAYLOAD_MAX + 1];
    let mut count = 0;
    while let Poll::Ready(Ok(len)) = trunk.write(id, &[IoSlice::new(&bytes)], Waker::noop()) {
        count += len;
    }
    count
}

#[test]
fn link_that_is_not_read_stops_at_its_window_and_delays_no_other() {
    let (mut gateway, mut node, ids) = pair(2);
    for round in 0..3 {
        assert_eq!(fill(&mut node, ids[0]), if round == 0 { WINDOW } else { 0 });
        pass(&mut node, &mut gateway);
        assert_eq!(fill(&mut node, ids[1]), WINDOW);
        pass(&mut node, &mut gateway);
        assert_eq!(gateway.read(ids[1], Waker::noop()), Poll::Ready(Ok(vec![0; WINDOW])));
        pass(&mut gateway, &mut node);
    }
    assert_eq!(gateway.unread(ids[0]), WINDOW);
}

#[test]
fn links_take_turns_while_the_output_is_full() {
    let (mut gateway, mut node, ids) = pair(7);
    let fill_all = |node: &mut Trunk| ids.iter().map(|&id| fill(node, id)).collect::<Vec<_>>();
    assert_eq!(fill_all(&mut node), [WINDOW, 0, 0, 0, 0, 0, 0]);
    pass(&mut node, &mut gateway);
    let one = PAYLOAD_MAX;
    assert_eq!(fill_all(&mut node), [0, one, one, one, one, 0, 0]);
    pass(&mut node, &mut gateway);
    assert_eq!(fill_all(&mut node), [0, one, one, 0, 0, one, one]);
}

#[test]
fn longer_reply_waits_for_one_round_of_shorter_frames() {
    for links in [20, 200, 1000] {
        let (_, mut node, ids) = pair(links + 1);
        let mut ahead = 0;
        loop {
            ahead += ids[1..].iter().map(|&id| fill(&mut node, id)).sum::<usize>();
            if node.write(ids[0], &[IoSlice::new(&[0; TURN_MIN + 1])], Waker::noop()).is_ready() {
                break;
            }
            node.advance(node.output().len());
        }
        assert!(
            ahead <= ROUND_TARGET.max(links * TURN_MIN) + 4 * OUTPUT_TARGET,
            "{links}: {ahead}"
        );
    }
}

#[test]
fn short_replies_need_no_turn_until_they_have_used_their_share() {
    let (_, mut node, ids) = pair(6);
    let write = |node: &mut Trunk, link: usize, len: usize| {
        node.write(ids[link], &[IoSlice::new(&vec![0; len])], Waker::noop()).is_ready()
    };
    fill(&mut node, ids[0]);
    assert!(!write(&mut node, 1, TURN_MIN + 1), "the output is full");
    let count = (0..).take_while(|_| write(&mut node, 2, TURN_MIN)).count();
    assert_eq!(count, SHORT_BYTES_MAX / TURN_MIN);
    node.advance(0);
    assert!(!write(&mut node, 3, 1), "the waiting links have had no turn yet");
    node.advance(node.output().len());
    fill(&mut node, ids[4]);
    assert!(write(&mut node, 5, 1) && write(&mut node, 1, TURN_MIN + 1));
}

#[test]
fn retired_trunk_finishes_with_its_last_link() {
    let (mut gateway, mut node, ids) = pair(2);
    node.refuse(ids[1], b"");
    pass(&mut node, &mut gateway);
    assert!(!gateway.takes_links());
    assert_eq!(gateway.read(ids[1], Waker::noop()), Poll::Ready(Err(End::Refused([].into()))));
    gateway.close(ids[1], true);
    assert_eq!(fill(&mut gateway, ids[0]), WINDOW);
    gateway.close(ids[0], true);
    assert!(!gateway.is_finished(), "its output is unsent");
    pass(&mut gateway, &mut node);
    assert!(gateway.is_finished());
    assert_eq!(node.read(ids[0], Waker::noop()), Poll::Ready(Ok(vec![0; WINDOW])));
    assert_eq!(node.read(ids[0], Waker::noop()), Poll::Ready(Err(End::Closed)));
}

#[test]
fn node_refuses_links_beyond_the_limit() {
    let (mut gateway, mut node, _) = pair(LINKS_MAX);
    assert!(node.output().is_empty());
    gateway.open(b"login");
    pass(&mut gateway, &mut node);
    pass(&mut node, &mut gateway);
    assert!(node.take_opened().is_empty() && !gateway.takes_links());
}

#[test]
fn link_keeps_to_each_window_and_never_stops_for_good() {
    const WINDOWS: [usize; 4] = [WINDOW_MIN, 4096, PAYLOAD_MAX, WINDOW];
    let changes = WINDOWS.into_iter().flat_map(|old| WINDOWS.map(|new| (old, new)));
    for ((old, new), side) in changes.flat_map(|it| [(it, Side::Gateway), (it, Side::Node)]) {
        let (gateway, node, ids) = pair(1);
        let (mut reader, mut writer) =
            if side == Side::Gateway { (gateway, node) } else { (node, gateway) };
        reader.set_window(old);
        pass(&mut reader, &mut writer);
        // Too little for the reader to return the credit.
        let little = vec![0; old / 4];
        assert!(writer.write(ids[0], &[IoSlice::new(&little)], Waker::noop()).is_ready());
        for _ in 0..3 {
            pass(&mut writer, &mut reader);
            assert!(reader.read(ids[0], Waker::noop()).is_ready());
            reader.set_window(new);
            pass(&mut reader, &mut writer);
            assert!((new / 2..=new).contains(&fill(&mut writer, ids[0])), "{old} to {new}");
        }
    }
}

#[test]
fn output_stays_bounded_when_the_window_grows_while_links_wait() {
    let (mut gateway, mut node, ids) = pair(600);
    for window in [WINDOW_MIN, WINDOW] {
        gateway.set_window(window);
        pass(&mut gateway, &mut node);
        let written: usize = ids.iter().map(|&id| fill(&mut node, id)).sum();
        assert!(written <= OUTPUT_TARGET + PAYLOAD_MAX, "{written}");
        pass(&mut node, &mut gateway);
    }
}

#[test]
fn output_stays_bounded_when_links_use_their_turns_late() {
    let (mut gateway, mut node, ids) = pair(100);
    for _ in 0..3 {
        let written: usize = ids.iter().map(|&id| fill(&mut node, id)).sum();
        assert!((OUTPUT_TARGET..=2 * OUTPUT_TARGET + PAYLOAD_MAX).contains(&written), "{written}");
        ids.iter().for_each(|_| pass(&mut node, &mut gateway));
    }
}

/// A reader that takes the frames of odd length, and closes its link at a frame of three bytes.
#[derive(Default)]
struct Choosy {
    offered: RefCell<Vec<usize>>,
}

impl Reader for Choosy {
    fn take(&self, trunk: &RefCell<Trunk>, id: LinkId, bytes: &[u8]) -> bool {
        self.offered.borrow_mut().push(bytes.len());
        if bytes.len() == 3 {
            trunk.borrow_mut().close(id, true);
        }
        !bytes.len().is_multiple_of(2)
    }
}

#[test]
fn reader_gets_no_bytes_ahead_of_those_that_it_has_left() {
    let reader = Rc::new(Choosy::default());
    let mut trunk = Trunk::new(Side::Gateway);
    let id = trunk.open(b"");
    trunk.attach(id, Rc::<Choosy>::downgrade(&reader), Waker::noop());
    let data = |lens: &[usize]| -> Vec<u8> {
        lens.iter().flat_map(|&len| frame(Kind::Data, id, len)).collect()
    };
    assert_eq!(trunk.receive(&data(&[1, 2, 1])), Ok(()));
    assert_eq!(trunk.read(id, Waker::noop()), Poll::Ready(Ok(vec![0, 1, 0])));
    trunk.advance(trunk.output().len());
    let half_window = [PAYLOAD_MAX - 1; WINDOW / 2 / PAYLOAD_MAX];
    assert_eq!(trunk.receive(&data(&half_window)), Ok(()));
    assert_eq!(trunk.output(), frame(Kind::Credit, id, WINDOW / 2 + 2));
    assert_eq!(trunk.receive(&data(&[3, 5])), Ok(()));
    assert_eq!(*reader.offered.borrow(), [&[1, 2], &half_window[..], &[3]].concat());
    assert!(trunk.is_idle());
}
