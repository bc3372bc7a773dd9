//! Queues behind a gateway: no push overtakes its payload, and their requests outlast a failover.

use support::gateway::{self, client};
use support::{TestServer, eventually, set_node_timeout};

use super::{number, send};

/// Three primaries of a cache, with the keys `b`, `c` and `a`.
fn cache() -> Vec<TestServer> {
    gateway::primaries(&["--profile", "cache", "--maxmemory", "100mb"]).nodes
}

#[test]
fn push_waits_for_the_write_of_its_payload_on_another_shard() {
    let nodes = cache();
    for requests in ["HSET b f v\nRPUSH c b", "MULTI\nRPUSH c b\nHSET b f v\nEXEC"] {
        nodes[0].client().check("CLIENT PAUSE 600000 WRITE => +OK");
        let mut producer = client(&nodes[2]);
        send(&mut producer, requests);
        eventually("the payload waits", || number(&nodes[0], "blocked_clients") == 1);
        client(&nodes[2]).check("LLEN c => 0");
        nodes[0].client().check("CLIENT UNPAUSE => +OK");
        client(&nodes[2]).check("BLPOP c 0 => b\nDEL b => 1");
    }
}

#[test]
fn transaction_does_not_push_after_its_payload_was_refused() {
    let nodes = cache();
    nodes[0].client().check("CONFIG SET maxmemory-policy noeviction maxmemory 1 => +OK");
    client(&nodes[2]).check(
        "MULTI => +OK\nRPUSH c b => QUEUED\nHSET b f v => QUEUED\nEXEC => -EXECABORT\nLLEN c => 0",
    );
}

#[test]
fn request_for_a_queue_waits_longer_than_others_unless_the_timeout_is_set() {
    let nodes = cache();
    set_node_timeout(3_600_000, &nodes);
    let [mut producer, mut reader] = [(); 2].map(|()| client(&nodes[2]));
    producer.check("EXISTS b => 0");
    nodes[0].pause();
    send(&mut producer, "RPUSH queue:{b} job");
    reader.check("GET b => -LOADING");
    nodes[2].client().check("CONFIG SET gateway-outage-timeout 500 => +OK");
    reader.check("LLEN queue:{b} => -LOADING");
    nodes[0].resume();
    producer.check("=> (integer) 1");
}
