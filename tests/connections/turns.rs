//! The bounds of a turn: neither slow commands nor new connections hold up a worker's clients.

use support::{Client, TestServer, gateway};

const ONE_WORKER: [&str; 2] = ["--worker-threads", "1"];
/// This command takes longer than a turn may, and has a short reply.
const SLOW: &str = "SORT {a}list LIMIT 25000 1";

fn fill_list(client: &mut Client) {
    let numbers = (0..50_000).map(|it| (it * 7919 % 50_000).to_string());
    let command = ["RPUSH", "{a}list"].map(String::from).into_iter().chain(numbers);
    assert_eq!(client.call(&command.collect::<Vec<_>>()).int(), 50_000);
}

fn send_after_slow(client: &mut Client, command: &str, count: usize) {
    let requests = format!("{SLOW}\r\n{command}\r\n").repeat(count);
    client.send(requests.as_bytes()).expect("the socket has room");
}

fn reply_after_slow(client: &mut Client) -> support::Value {
    assert_eq!(client.read().expect("a reply").items().len(), 1);
    client.read().expect("a reply")
}

#[test]
fn pipelines_of_slow_commands_take_turns() {
    const COUNT: usize = 8;
    let nodes = gateway::primaries(&ONE_WORKER).nodes;
    let owner = &nodes[2];
    fill_list(&mut owner.client());
    let routes: [(&str, &dyn Fn() -> Client); 3] = [
        ("the own port", &|| owner.client()),
        ("the owner's gateway", &|| gateway::client(owner)),
        ("a trunk", &|| gateway::client(&nodes[0])),
    ];
    for (route, connect) in routes {
        let mut clients = [connect(), connect()];
        clients.iter_mut().for_each(|client| client.check("SET {a}count 0 => +OK"));
        // Both pipelines must have arrived before either runs.
        nodes.iter().for_each(TestServer::pause);
        clients.iter_mut().for_each(|client| send_after_slow(client, "INCR {a}count", COUNT));
        nodes.iter().for_each(TestServer::resume);
        let counts = clients.map(|mut it| [(); COUNT].map(|()| reply_after_slow(&mut it).int()));
        assert!(counts.iter().all(|it| it[0] < COUNT as i64), "{route}: {counts:?}");
    }
}

/// The most of 60 waiting connections that are accepted between two turns of a client.
fn accepted_between_turns(per_cycle: &str) -> u64 {
    const TURNS: usize = 6;
    let limit = ["--max-new-connections-per-cycle", per_cycle];
    let server = TestServer::start(&[ONE_WORKER, limit].concat());
    let mut client = server.client();
    fill_list(&mut client);
    let accepted = |info: support::Value| -> u64 {
        let text = info.text();
        let count = text.lines().find_map(|it| it.strip_prefix("total_connections_received:"));
        count.and_then(|it| it.parse().ok()).expect("INFO has the field")
    };
    let mut counts = vec![accepted(client.run("INFO stats"))];
    server.pause();
    send_after_slow(&mut client, "INFO stats", TURNS);
    let _waiting: Vec<_> = (0..60).map(|_| server.client()).collect();
    server.resume();
    counts.extend((0..TURNS).map(|_| accepted(reply_after_slow(&mut client))));
    counts.array_windows().map(|[one, next]| next - one).max().expect("there are turns")
}

#[test]
fn a_burst_of_connections_is_accepted_a_few_at_a_time() {
    let [few, many] = ["3", "1000"].map(accepted_between_turns);
    assert!((1..=12).contains(&few) && many > 12, "{few} and {many}");
}
