//! The requests that make a replica apply its primary's stream at once.

use crate::engine::testing::Local;
use crate::state::conditions::Condition;

/// Whether a replica counts as observed once a client has sent these requests.
fn is_observed_after(requests: &str) -> bool {
    let mut local = Local::default();
    local.server.conditions.set(Condition::REPLICA | Condition::READ_ONLY, true);
    local.feed(format!("{requests}\r\n").as_bytes());
    local.server.replication.reads.is_noted() || local.server.has_stream_listeners()
}

#[test]
fn reads_and_subscriptions_observe_a_replica() {
    for requests in [
        "GET k",
        "DBSIZE",
        "SCAN 0",
        "WATCH k",
        "MULTI\r\nRANDOMKEY\r\nEXEC",
        "EVAL_RO return 0",
        "XREAD BLOCK 0 STREAMS k $",
        "SUBSCRIBE news",
        "SUBSCRIBE __sentinel__:hello news",
        "PSUBSCRIBE *",
        "SSUBSCRIBE news",
        "MONITOR",
        "HELLO 3\r\nCLIENT TRACKING ON BCAST",
    ] {
        assert!(is_observed_after(requests), "{requests}");
    }
}

#[test]
fn monitoring_and_refused_requests_do_not_observe_a_replica() {
    for requests in [
        "PING",
        "INFO everything",
        "ROLE",
        "SET k v",
        "SUBSCRIBE __sentinel__:hello",
        "PUBLISH __sentinel__:hello hello",
        "HELLO 3\r\nCLIENT TRACKING ON",
    ] {
        assert!(!is_observed_after(requests), "{requests}");
    }
}
