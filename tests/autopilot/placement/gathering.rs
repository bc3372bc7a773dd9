//! The requests that gather their database, and those that do not.

use support::gateway;
use support::shards::tool;

use super::{CACHE, client_in, fill, is_whole, place, placement, wait_until_only_at_home};
use crate::autopilot::fleet::{Fleet, under_writes};

/// Sends the last request again while the gathering outlasts its wait, as on a stalled machine.
#[track_caller]
fn run_held(client: &mut support::Client, lines: &str) -> support::Value {
    loop {
        let call = |line: &str| client.call(&line.split('|').collect::<Vec<_>>());
        let reply = lines.lines().map(call).last().expect("a request");
        if !reply.is_error() || !reply.text().contains("still being gathered") {
            return reply;
        }
    }
}

#[test]
fn first_refused_request_gathers_its_database_and_runs() {
    let fleet = Fleet::formed(3, 0, CACHE);
    let requests = [
        ("RENAMENX|k1|new", "GET new => 1"),
        ("SADD|s|1\nSORT|s|GET|k*|STORE|new", "LPOP new => 1"),
        ("SADD|s|1\nSORT|s|BY|k*", "SCARD s => 1"),
        ("SADD|s|1\nEVAL|return redis.call('SORT', KEYS[1], 'BY', 'k*')|1|s", "SCARD s => 1"),
        (
            "EVAL|redis.call('SET', KEYS[1], tostring(redis.pcall('GET', 'k7')))|1|a",
            "GET a => \"7\"",
        ),
        ("MULTI\nRPUSH|a|job\nLMOVE|a|b|LEFT|LEFT\nEXEC", "LPOP b => job"),
        ("EVAL|return redis.call('COPY', KEYS[1], KEYS[2])|2|k1|new", "GET new => 1"),
        ("EVAL|redis.call('INCR', 'k1') return redis.call('INCR', 'k2')|1|new", "GET k1 => 2"),
        (
            "EVAL|return redis.pcall('GET', 'k1') == '1' and 1 or redis.error_reply('x')|1|new",
            "GET k1 => 1",
        ),
    ];
    for (database, (request, effect)) in (1..).zip(requests) {
        let mut client = client_in(&fleet, database);
        fill(&mut client, 100);
        let reply = run_held(&mut client, request);
        assert!(!reply.is_error(), "{request}: {reply:?}");
        client.check(effect);
        assert_eq!(client.run("KEYS k[03-9]").items().len(), 8);
        support::eventually("this node knows the placement", || is_whole(&fleet, database));
        wait_until_only_at_home(&fleet, database);
    }
    assert!(placement(&fleet, 1).contains("declared=no,user=default,command=renamenx"));
    assert_eq!(placement(&fleet, 0), "");
    let (_, report) = tool(&format!("check {}", fleet.nodes[0].address()));
    assert!(report.contains("is whole, because of RENAMENX of user default"), "{report}");
    assert!(!report.contains("cannot reach"), "{report}");

    assert_eq!(run_held(&mut client_in(&fleet, 1), "MOVE|new|11").int(), 1);
    client_in(&fleet, 11).check("GET new => 1");

    // A script that has written is not repeated, but its next call works.
    let mut client = client_in(&fleet, 12);
    let script = ["EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', 'b')", "1", "a"];
    assert!(client.call(&script).text().contains("so try again"));
    support::eventually("the database is whole", || is_whole(&fleet, 12));
    client.check("GET a => 1\nGET b => null");
    assert_eq!(client.call(&script).int(), 1);
}

#[test]
fn refusal_says_why_the_database_stays_spread() {
    let fleet = Fleet::formed(3, 0, CACHE);
    let mut large = client_in(&fleet, 1);
    (0..12).for_each(|at| large.check(&format!("SETRANGE k{at} 1000000 x => 1000001")));
    assert!(run_held(&mut large, "SUNIONSTORE|a|b").text().contains("a tenth of a shard's"));
    large.check("FLUSHDB => +OK\nSUNIONSTORE a b => redpoll cluster place NODE 1 whole");
    place(&fleet, 1, "auto");
    assert_eq!(run_held(&mut large, "SUNIONSTORE|a|b").int(), 0);

    for node in &fleet.nodes {
        let mut cluster_client = node.client();
        cluster_client.check("SELECT 2 => +OK");
        cluster_client.run("GET a");
    }
    let refusal = run_held(&mut client_in(&fleet, 2), "SUNIONSTORE|a|b").text();
    assert!(refusal.starts_with("CROSSSLOT") && refusal.contains("a cluster client"), "{refusal}");

    place(&fleet, 3, "spread");
    client_in(&fleet, 3).check("SUNIONSTORE a b => it is declared spread");

    let mut client = client_in(&fleet, 4);
    client.check("ACL SETUSER reader on nopass ~* +@read +@connection => +OK");
    assert!(client.call(&["EVAL", "return 1", "2", "test1", "test2"]).text().contains("CROSSSLOT"));
    client.check("AUTH reader any => +OK\nSUNIONSTORE a b => -NOPERM");
    assert_eq!(placement(&fleet, 4), "");
}

#[test]
fn database_in_use_moves_both_ways_with_its_watches_and_blocked_clients() {
    let fleet = Fleet::formed(3, 1, CACHE);
    let mut client = fleet.client();
    fill(&mut client, 2000);
    client.check("PEXPIREAT k7 4000000000000 => 1");
    under_writes(fleet.client(), || {
        for placement in ["whole", "spread", "whole"] {
            let [mut calm, mut touched, mut worker] =
                [1, 2, 3].map(|at| gateway::client(&fleet.nodes[at]));
            calm.check("WATCH a => +OK");
            touched.check("WATCH c => +OK");
            client.check("SET c other => +OK");
            worker.send(b"BLPOP {a}queue 0\r\n").expect("an open connection");
            place(&fleet, 0, placement);
            calm.check("MULTI => +OK\nSET a 1 => QUEUED\nEXEC => [+OK]");
            touched.check("MULTI => +OK\nSET c 1 => QUEUED\nEXEC => null");
            client.check("RPUSH {a}queue job => 1\nPEXPIRETIME k7 => 4000000000000");
            worker.check("=> job");
            assert_eq!(client.run("KEYS k*").items().len(), 2000);
        }
    });
    wait_until_only_at_home(&fleet, 0);
    client.check(
        "MULTI => +OK\nDBSIZE => QUEUED\nFLUSHDB => QUEUED\nMSETNX a 1 b 2 => QUEUED
         EXEC => [(integer) 2022, +OK, (integer) 1]",
    );
    // A cluster client keeps its slot map.
    let [home, .., last] = fleet.shards().iter().map(|it| it[0]).collect::<Vec<_>>()[..] else {
        panic!("three shards")
    };
    fleet.nodes[last].client().check("GET a => -ASK");
    fleet.nodes[home].client().check("ASKING => +OK\nGET a => 1\nMGET a b => -CROSSSLOT");
    place(&fleet, 0, "spread");
    client.check("DBSIZE => 2");
}
