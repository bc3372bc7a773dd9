//! Tests of the admission checks under each node condition.

use crate::engine::testing::{Local, show};
use crate::state::conditions::Condition;

const ADMITTED: &str = "admitted";

/// Checks the error codes of SET, GET, PING and DBSIZE under each condition.
#[test]
fn each_condition_refuses_the_affected_commands() {
    for (condition, expected) in [
        (Condition::empty(), [ADMITTED; 4]),
        (Condition::LOADING, ["LOADING", "LOADING", "LOADING", "LOADING"]),
        (Condition::ASYNC_LOADING, [ADMITTED; 4]),
        (Condition::OUT_OF_MEMORY, ["OOM", ADMITTED, ADMITTED, ADMITTED]),
        (Condition::SAVE_FAILED, ["MISCONF", ADMITTED, "MISCONF", ADMITTED]),
        (Condition::AOF_FAILS, ["MISCONF", ADMITTED, "MISCONF", ADMITTED]),
        (Condition::AOF_BEHIND, ["MISCONF", ADMITTED, "MISCONF", ADMITTED]),
        (Condition::FEW_REPLICAS, ["NOREPLICAS", ADMITTED, ADMITTED, ADMITTED]),
        (Condition::READ_ONLY, ["READONLY", ADMITTED, ADMITTED, ADMITTED]),
        (Condition::LEADERLESS, ["LOADING", "LOADING", ADMITTED, "LOADING"]),
        (Condition::STALE, ["MASTERDOWN", "MASTERDOWN", "MASTERDOWN", "MASTERDOWN"]),
    ] {
        let mut local = Local::default();
        local.server.conditions.set(condition, true);
        let requests = [&["SET", "k", "v"][..], &["GET", "k"], &["PING"], &["DBSIZE"]];
        let replies = requests.map(|request| {
            let reply = show(&local.run(request));
            let error = reply.strip_prefix('-').and_then(|error| error.split(' ').next());
            error.map_or(ADMITTED.to_owned(), str::to_owned)
        });
        assert_eq!(replies, expected, "{condition:?}");
    }
}
