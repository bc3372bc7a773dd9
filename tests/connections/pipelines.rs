//! Pipelines in which commands that change the connection's state share a batch with others.

use support::{Oracle, TestServer};

/// Each pipeline runs on a new connection. The user `limited` may not run MULTI.
const PIPELINES: &[&str] = &[
    "WATCH a; SET a 1; MULTI; GET a; EXEC",
    "SET a 2; WATCH a; MULTI; INCR a; EXEC; GET a",
    "WATCH a; UNWATCH; SET a 1; MULTI; INCR a; EXEC",
    "SET a 1; MULTI; INCR a; DISCARD; GET a; DISCARD; INCR a; MULTI; MULTI; INCR a; EXEC",
    "SET a 1; MULTI; INCR a; SAVE; INCR a; EXEC; GET a",
    "SET a 1; MULTI now; INCR a; GET a; EXEC",
    "MULTI; WATCH a; NOSUCH; SET a 5; EXEC; GET a",
    "MULTI; SELECT 1; SET a 7; EXEC; GET a; DBSIZE; SELECT 0; GET a",
    "MULTI; SET a 9; RESET; GET a",
    "AUTH limited any; SET a 1; MULTI; INCR a; GET a",
];

fn replies(server: &TestServer) -> Vec<Vec<String>> {
    server.client().run("ACL SETUSER limited on nopass ~* +@all -multi");
    let run = |pipeline: &&str| {
        let mut client = server.client();
        let lines = format!("{}\r\n", pipeline.replace("; ", "\r\n"));
        client.send(lines.as_bytes()).expect("the server reads");
        pipeline.split("; ").map(|_| client.read().expect("a reply").to_string()).collect()
    };
    PIPELINES.iter().map(run).collect()
}

#[test]
fn transactions_in_a_pipeline_behave_as_on_redis() {
    let ours = replies(&TestServer::start(&[]));
    assert_eq!(ours[0][4], support::Value::NullArray.to_string(), "the watched key has changed");
    assert_eq!(ours[9][3], "(integer) 2", "a refused MULTI queues nothing");
    let oracle = Oracle::newest();
    if let Some(reference) = oracle.start(&[]) {
        for ((ours, theirs), pipeline) in ours.iter().zip(replies(&reference)).zip(PIPELINES) {
            let [ours, theirs] = [ours.clone(), theirs].map(|replies| {
                replies.into_iter().map(|reply| oracle.comparable(reply)).collect::<Vec<_>>()
            });
            assert_eq!(ours, theirs, "{pipeline}");
        }
    }
}
