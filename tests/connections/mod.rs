//! Connection limits, timeouts and memory use.

mod control;
mod messages;
mod moving;
mod pipelines;
mod reply_limits;
mod turns;
mod waiting;
mod workers;

use support::{Client, TestServer, Value, encode, eventually, start_oracle};

/// Connects without sending anything and returns the server's rejection.
fn refusal(server: &TestServer) -> String {
    let mut client = server.client();
    client.read().map_or_else(|error| error.to_string(), |reply| reply.to_string())
}

/// Connects `count` clients and checks that each gets a reply.
fn clients(server: &TestServer, count: usize) -> Vec<Client> {
    let connect = |number| {
        let mut client = server.client();
        assert_eq!(client.run("PING").to_string(), "+PONG", "client {number}");
        client
    };
    (1..=count).map(connect).collect()
}

fn setting(client: &mut Client, name: &str) -> usize {
    let pair = client.run(&format!("CONFIG GET {name}")).items();
    pair[1].text().parse().expect("a number")
}

/// A field of the line that CLIENT LIST has for a client.
fn listed(operator: &mut Client, id: &Value, field: &str) -> u64 {
    let line = operator.run(&format!("CLIENT LIST ID {}", id.int())).text();
    let value = line.split([' ', '\n']).find_map(|token| token.strip_prefix(&format!("{field}=")));
    value.expect(field).parse().expect("a number")
}

#[test]
fn maxclients_limits_connections() {
    let directives = ["--maxclients", "20"];
    let reference = start_oracle(&directives);
    for server in reference.iter().chain([&TestServer::start(&directives)]) {
        let mut held = Vec::new();
        // The connection of the startup probe may still be open.
        eventually("there are twenty", || {
            let mut client = server.client();
            if client.try_call(&["PING"]).is_ok_and(|reply| !reply.is_error()) {
                held.push(client);
            }
            held.len() == 20
        });
        for _ in 0..3 {
            assert_eq!(refusal(server), "-ERR max number of clients reached");
        }
        // A new client is accepted as soon as an old one has seen its connection close.
        let mut last = held.pop().expect("there are twenty");
        last.send(&encode(&["QUIT"])).expect("sent");
        last.read_to_close().expect("+OK, and the end");
        held.extend(clients(server, 1));
        let info = held[0].run("INFO clients").text();
        assert!(info.contains("connected_clients:20\r"), "{info}");
        let refused = held[0].run("INFO stats").text();
        assert!(!refused.contains("rejected_connections:0\r"), "{refused}");
    }
}

#[test]
fn maxclients_reserves_file_descriptors_for_the_node() {
    let few = ["sh", "-c", "ulimit -n 160; exec \"$@\"", "sh"];
    let server = TestServer::start_under(&few, &["--cluster-enabled", "yes"]);
    let mut operator = server.client();
    let max = setting(&mut operator, "maxclients");
    if max == 10_000 {
        return support::skip("this user may open any number of files");
    }
    assert!((60..=128).contains(&max), "{max}");
    assert!(server.log().contains("maxclients has been reduced"), "{}", server.log());
    let refused = operator.run("CONFIG SET maxclients 1000").to_string();
    assert!(refused.contains(&format!("must be between 1 and {max}")), "{refused}");
    assert_eq!(setting(&mut operator, "maxclients"), max);
    let held = clients(&server, max - 1);
    assert_eq!(refusal(&server), "-ERR max number of clients reached");
    for command in ["CLUSTER ADDSLOTSRANGE 0 100", "SAVE", "CONFIG SET maxclients 5"] {
        let reply = operator.run(command);
        assert!(reply.is_ok(), "{command}: {reply}");
    }
    drop(held);
}

#[test]
fn timeout_closes_idle_clients_but_not_blocked_or_subscribed_ones() {
    let server = TestServer::start(&[]);
    let mut operator = server.client();
    let mut idle = server.client();
    let mut waiting = server.client();
    let mut listening = server.client();
    let id = waiting.run("CLIENT ID");
    waiting.send(&encode(&["BLPOP", "list", "0"])).expect("sent");
    listening.run("SUBSCRIBE news");
    idle.run("PING");
    operator.run("CONFIG SET timeout 2");
    idle.read_to_close().expect("it is closed");
    let mut operator = server.client();
    operator.run("CONFIG SET timeout 0");
    // Idle time starts at the reply; otherwise the client would time out before its next command.
    assert!(operator.run("RPUSH list element").int() == 1);
    assert_eq!(waiting.read().expect("it still waits").items()[1].text(), "element");
    let age = listed(&mut operator, &id, "age");
    let idle = listed(&mut operator, &id, "idle");
    assert!(idle < age, "idle for {idle} of {age} seconds");
    assert_eq!(operator.run("PUBLISH news text").int(), 1);
    assert_eq!(listening.read().expect("it still listens").items()[2].text(), "text");
}

/// The connection has no further activity, so a timer must close it.
#[test]
fn slow_reader_is_disconnected_at_the_soft_limit() {
    let server = TestServer::start(&["--client-output-buffer-limit", "normal 0 1mb 1"]);
    let mut operator = server.client();
    assert!(operator.call(&["SET", "big", &"x".repeat(1 << 20)]).is_ok());
    let mut slow = server.client();
    slow.send(&encode(&["GET", "big"]).repeat(64)).expect("sent");
    eventually("the slow client is disconnected", || {
        let info = operator.run("INFO stats").text();
        info.contains("client_output_buffer_limit_disconnections:1\r")
    });
}

#[test]
fn client_list_reports_unread_output() {
    let server = TestServer::start(&[]);
    let mut reader = server.client();
    let mut operator = server.client();
    let id = reader.run("CLIENT ID");
    operator.call(&["SET", "k", &"x".repeat(100_000)]);
    reader.send(&encode(&["GET", "k"]).repeat(500)).expect("the server reads");
    eventually("replies wait in blocks", || {
        listed(&mut operator, &id, "oll") > 0 && listed(&mut operator, &id, "omem") > 0
    });
}

#[test]
#[ignore = "slow"]
fn idle_client_uses_little_memory_after_any_workload() {
    const CLIENTS: usize = 1000;
    let server = TestServer::start(&[]);
    let mut operator = server.client();
    assert!(operator.call(&["SET", "key", &"x".repeat(1000)]).is_ok());
    let mut used = || {
        let info = operator.run("INFO memory").text();
        let field = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        field.expect("a figure").parse::<usize>().expect("a number")
    };
    let before = used();
    let mut clients = clients(&server, CLIENTS);
    let pipeline = encode(&["GET", "key"]).repeat(50);
    let long = encode(&["ECHO", &"y".repeat(100_000)]);
    let queued = [encode(&["MULTI"]), encode(&["GET", "key"]), encode(&["EXEC"])].concat();
    let half = b"*2\r\n$3\r\nGET\r\n$3\r\nk";
    for client in &mut clients {
        for (requests, replies) in [(&pipeline, 50), (&long, 1), (&queued, 3)] {
            client.send(requests).expect("sent");
            (0..replies).for_each(|_| drop(client.read().expect("a reply")));
        }
        client.send(half).expect("sent");
    }
    let mut each = 0;
    eventually("clients that wait give their memory back", || {
        each = used().saturating_sub(before) / CLIENTS;
        each < 3 * 1024
    });
    println!("{each} bytes for each");
}
