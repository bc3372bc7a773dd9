//! TLS connections that move between workers.

use support::{Kind, encode, eventually, tls};

use super::start_tls_only;

/// The replies exceed the socket's buffer, so the connection also moves with unsent records.
#[test]
fn tls_connection_keeps_its_buffered_records_across_moves() {
    let directives = ["--worker-threads", "3", "--move-connections", "always"];
    let server = start_tls_only(Kind::Redpoll, &directives);
    let _tls = tls::enable();
    let mut client = server.client();
    eventually("the connection has moved", || {
        !client.run("INFO stats").text().contains("moved_connections:0\r")
    });
    let lengths = [1, 9000, 16_384, 70_000, 3_000_000];
    let values: Vec<String> =
        (0..20).map(|n| (n % 10).to_string().repeat(lengths[n % 5])).collect();
    for value in &values {
        client.send(&encode(&["ECHO", value])).expect("the server reads");
    }
    client.send(&encode(&["INCR", "counter"]).repeat(5000)).expect("the server reads");
    for value in &values {
        assert!(client.read().expect("a value").text() == *value, "{} bytes", value.len());
    }
    (1..=5000).for_each(|count| assert_eq!(client.read().expect("a number").int(), count));
}
