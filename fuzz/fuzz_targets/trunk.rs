//! Arbitrary bytes from the peer of a trunk.

#![no_main]

#[expect(dead_code, reason = "the server's driver uses the rest")]
#[path = "../../src/gateway/trunk/mod.rs"]
mod trunk;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| trunk::exercise::check_stream(bytes));
