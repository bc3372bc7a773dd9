//! The order of invalidations and replies, which decides whether a cache keeps a stale value.

use support::{Client, Oracle, TestServer, Value, encode, eventually};

fn tracking_client(server: &TestServer) -> Client {
    let mut client = server.client();
    client.run("HELLO 3");
    assert!(client.run("CLIENT TRACKING ON").is_ok());
    client
}

/// Whether each of the next two messages is a push.
fn next_two_are_pushes(client: &mut Client) -> [bool; 2] {
    [(); 2].map(|()| matches!(client.read().expect("a message"), Value::Push(_)))
}

#[test]
fn blocked_command_is_answered_before_the_invalidations_that_follow_it() {
    let reference = Oracle::newest().start(&[]);
    for server in reference.iter().chain([&TestServer::start(&[])]) {
        // The blocked command changes the tracked key itself, or the writer's next command does.
        for (blocking, writes) in [
            ("BLMOVE from tracked LEFT LEFT 0", "RPUSH from x\r\nPING\r\n"),
            ("BRPOPLPUSH from tracked 0", "RPUSH from x\r\nPING\r\n"),
            ("BLPOP from 0", "RPUSH from x\r\nRPUSH tracked y\r\n"),
        ] {
            let (mut reader, mut writer) = (tracking_client(server), server.client());
            reader.run("LLEN tracked");
            reader.send(&encode(&blocking.split(' ').collect::<Vec<_>>())).expect("sent");
            eventually("the client blocks", || {
                writer.run("INFO clients").text().contains("blocked_clients:1\r")
            });
            writer.send(writes.as_bytes()).expect("sent");
            let order = next_two_are_pushes(&mut reader);
            assert_eq!(order, [false, true], "{blocking} on {:?}", server.kind());
        }
    }
}

#[test]
fn evicted_key_is_invalidated_before_the_reply_that_needed_the_memory() {
    let directives = ["--maxmemory-policy", "volatile-random"];
    let reference = Oracle::newest().start(&directives);
    for server in reference.iter().chain([&TestServer::start(&directives)]) {
        let mut client = tracking_client(server);
        for command in ["SETBIT older 80000000 0", "SETEX volatile 10000 x", "GET volatile"] {
            assert!(!client.run(command).is_error(), "{command}");
        }
        let info = client.run("INFO memory").text();
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        let limit = used.expect("a field").parse::<u64>().expect("a number") + (10 << 20);
        assert!(client.run(&format!("CONFIG SET maxmemory {limit}")).is_ok());
        // The value would fit alone. It exceeds the limit, so the next command evicts.
        client.send(b"SETBIT large 100000000 0\r\nDBSIZE\r\n").expect("sent");
        let messages = [(); 3].map(|()| client.read().expect("a message"));
        assert_eq!(messages[2], Value::Int(2), "{:?}: {messages:?}", server.kind());
    }
}

#[test]
fn own_invalidation_survives_a_restarted_script() {
    let server = TestServer::start(&[]);
    let mut client = tracking_client(&server);
    client.run("GET tracked");
    // The script accesses an undeclared key after its first write.
    let script = "redis.call('SET', KEYS[1], 1) return redis.call('SET', 'undeclared', 1)";
    client
        .send(&[encode(&["EVAL", script, "1", "tracked"]), encode(&["PING"])].concat())
        .expect("sent");
    let messages = [(); 3].map(|()| client.read().expect("two replies and an invalidation"));
    assert_eq!(messages.iter().filter(|message| matches!(message, Value::Push(_))).count(), 1);
}
