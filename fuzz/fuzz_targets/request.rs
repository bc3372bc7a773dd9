//! A client's requests. The parser must find the same ones however the reads divide the stream.

#![no_main]

use redpoll::resp::{Batch, Limits, Parser, encode_command};
use redpoll_fuzz::seeds;

type Requests = Vec<Vec<Vec<u8>>>;

/// The requests, and whether an error follows them.
fn parse(stream: &[u8], limits: &Limits, read_len: usize) -> (Requests, bool) {
    let mut parser = Parser::new();
    let mut batch = Batch::new();
    let mut requests = Vec::new();
    for read in stream.chunks(read_len) {
        parser.feed(read);
        loop {
            if parser.parse(limits, 3, &mut batch).is_err() {
                return (requests, true);
            }
            if batch.is_empty() {
                break;
            }
            let parsed = batch.iter(parser.input());
            requests.extend(parsed.map(|it| it.args().map(<[u8]>::to_vec).collect()));
            parser.consume(&mut batch);
        }
    }
    (requests, false)
}

libfuzzer_sys::fuzz_target!(
    init: seeds::plant("request", seeds::literals("src/resp/request")),
    |stream: &[u8]| {
        let authenticated = stream.len() % 4 > 0;
        let limits = Limits { max_bulk_len: 1 << 20, authenticated, ..Limits::default() };
        let whole = parse(stream, &limits, usize::MAX);
        assert_eq!(parse(stream, &limits, 1 + stream.len() % 7), whole);
        let encoded: Vec<u8> = whole.0.iter().flat_map(|it| encode_command(it)).collect();
        assert_eq!(parse(&encoded, &Limits::default(), usize::MAX), (whole.0, false));
    }
);
