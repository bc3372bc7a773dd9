//! What a connection sends to the HTTP port. Without a password, it must not get the metrics.

#![no_main]

use redpoll::engine::testing::Local;
use redpoll::fuzzing::exercise_http;
use redpoll_fuzz::{seeds, values};

fn server() -> Local {
    let mut local = values::server(false);
    // Its hash is all that the server keeps, so the fuzzer cannot learn it from comparisons.
    local.require_password(b"a password that no input has");
    local
}

thread_local!(static SERVER: Local = server());

fn plant() {
    let paths = seeds::literals("src/server/http").into_iter().filter(|it| it.starts_with(b"/"));
    let rests: [(&[u8], &[u8]); 3] = [
        (b"GET ", b" HTTP/1.1\r\nHost: [::1]:80\r\nAuthorization: Bearer a\r\n\r\n"),
        (b"POST ", b" HTTP/1.1\r\nHost: localhost.\r\nAuthorization: Basic YTpi\r\n\r\n"),
        (b"DELETE ", b" HTTP/1.0\r\nContent-Length: 1\r\n\r\na"),
    ];
    seeds::plant("http", paths.flat_map(|path| rests.map(|it| [it.0, &path, it.1].concat())));
}

libfuzzer_sys::fuzz_target!(init: plant(), |input: &[u8]| {
    let output = SERVER.with(|local| exercise_http(&local.server, input));
    assert!(output.is_empty() || output.starts_with(b"HTTP/1."));
    assert!(!String::from_utf8_lossy(&output).contains("# TYPE "));
});
