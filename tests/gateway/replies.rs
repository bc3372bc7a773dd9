//! CLIENT REPLY, and the refusals whose errors a library may ignore.

use support::gateway::{self, client};
use support::{Client, TestServer, Value, eventually};

use super::send;
use super::steps::cache;

/// Sends requests in one write, and returns all replies up to that of a final ECHO.
fn replies(client: &mut Client, requests: &str) -> Vec<String> {
    send(client, &format!("{}\nECHO end", requests.replace("; ", "\n")));
    let all = std::iter::repeat_with(|| client.read().expect("a reply").to_string());
    all.take_while(|reply| reply != "\"end\"").collect()
}

#[test]
fn replies_are_suppressed_as_on_one_server() {
    let nodes = cache(&["--gateway-split-transactions", "yes"]);
    let server = TestServer::start(&[]);
    let requests = [
        "SET a 1",
        "INCR b",
        "MGET a b c",
        "MSET a 1 b 2 c 3",
        "LPUSH a wrong",
        "NOSUCHCOMMAND",
        "GET",
        "SINTER x y z",
        "RENAME a c",
        "EVAL redis.call('DEL',KEYS[1],KEYS[2]) 2 {a}1 {a}2",
        "EVAL redis.call('DEL',KEYS[1],ARGV[1]) 1 {a}1 c",
        "KEYS b",
        "DBSIZE",
        "FLUSHDB",
        "MULTI; INCR a; INCR b; EXEC",
        "MULTI; INCR a; CLIENT UNBLOCK 1; EXEC",
        "WATCH a; MULTI; INCR a; EXEC",
        "BLPOP list 0.001",
        "SUBSCRIBE news; UNSUBSCRIBE",
        "CLIENT TRACKING on; CLIENT TRACKING off",
        "CLIENT TRACKING on REDIRECT 999",
        "CLIENT REPLY SKIP; INCR a",
        "CLIENT REPLY MAYBE",
        "CLIENT REPLY ON",
        "SELECT 0",
        "RESET",
    ];
    let [mut ours, mut one] = [client(&nodes[1]), server.client()];
    for request in requests {
        for (before, after) in [("OFF", "CLIENT REPLY ON; "), ("SKIP", "")] {
            let pipeline =
                format!("MSET a 7 c 9; CLIENT REPLY {before}; {request}; {after}MGET a b c");
            assert_eq!(replies(&mut ours, &pipeline), replies(&mut one, &pipeline), "{pipeline}");
        }
    }
}

#[test]
fn suppressed_failure_of_a_shard_shifts_no_reply() {
    let mut nodes = cache(&["--gateway-outage-timeout", "100"]);
    let mut client = client(&nodes[0]);
    client.check("SET b mine => +OK");
    nodes[2].kill();
    let requests = "CLIENT REPLY SKIP; INCR a; GET b; CLIENT REPLY OFF; FLUSHDB; CLIENT REPLY ON";
    assert_eq!(replies(&mut client, requests), ["\"mine\"", "+OK"]);
}

#[test]
fn transaction_reaches_the_clients_of_every_gateway_after_its_other_commands() {
    let nodes = gateway::primaries(&[]).nodes;
    let mut admin = client(&nodes[0]);
    let mut victims = [0, 1, 2].map(|at| client(&nodes[at]));
    let ids = victims.each_mut().map(|victim| victim.run("CLIENT ID").int());
    let kill = format!("CLIENT KILL ID {} {} {} => QUEUED", ids[0], ids[1], ids[2]);

    admin.check("HELLO 3 => proto\nWATCH a => +OK");
    victims[0].check("SET a 1 => +OK");
    admin.check(&format!("MULTI => +OK\n{kill}\nEXEC => null"));
    admin.check(&format!("MULTI => +OK\n{kill}\nGET => -ERR\nEXEC => -EXECABORT"));
    victims.iter_mut().for_each(|victim| victim.check("PING => +PONG"));

    admin.check(&format!("MULTI => +OK\nCLIENT LIST ID {} => QUEUED\nINCR a => QUEUED", ids[1]));
    admin.check(&format!("{kill}\nGET a => QUEUED"));
    let replies = admin.run("EXEC").items();
    assert!(replies[0].text().starts_with(&format!("id={} ", ids[1])), "{replies:?}");
    assert_eq!(replies[1..3], [Value::Int(2), Value::Int(3)]);
    assert_eq!(replies[3].text(), "2");
    assert!(victims.iter_mut().all(Client::is_closed_after_draining));
}

#[test]
fn connection_closes_after_a_transaction_that_would_have_changed_it() {
    let nodes = gateway::primaries(&[]).nodes;
    let changes = ["AUTH default any", "HELLO 3", "SUBSCRIBE news", "CLIENT TRACKING on"];
    for change in changes.into_iter().chain(["CLIENT REPLY OFF", "MONITOR"]) {
        let mut client = client(&nodes[0]);
        client.check(&format!("MULTI => +OK\n{change} => -ERR\nDISCARD => +OK"));
        send(&mut client, &format!("MULTI\n{change}\nEXEC\nSET a 1"));
        client.check("=> +OK\n=> -ERR\n=> -EXECABORT");
        assert!(client.read().is_err(), "{change}");
    }
    let mut client = client(&nodes[0]);
    client.check("MULTI => +OK\nCLIENT SETNAME x => -ERR\nEXEC => -EXECABORT\nGET a => null");
}

#[test]
fn transaction_does_not_run_after_its_watch_has_failed() {
    let mut nodes = cache(&["--gateway-outage-timeout", "100"]);
    let mut client = client(&nodes[0]);
    let transaction = "MULTI => +OK\nINCR b => QUEUED\nEXEC";
    client.check(&format!("WATCH a b => -CROSSSLOT\n{transaction} => -EXECABORT"));
    client
        .check(&format!("WATCH a b => -CROSSSLOT\nUNWATCH => +OK\n{transaction} => [(integer) 1]"));
    nodes[2].kill();
    eventually("the shard is out", || client.run("GET a").is_error());
    client.check(&format!("WATCH a => -LOADING\n{transaction} => null"));
    client.check(&format!("{transaction} => [(integer) 2]"));
}
