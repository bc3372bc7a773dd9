//! Writes while the replicas apply a long command.

use std::time::{Duration, Instant};

use support::shards;

/// Longer than the wait for replicas that are not busy.
const LONG: Duration = Duration::from_millis(1500);

#[test]
#[ignore = "slow"]
fn write_waits_for_busy_replicas_but_not_for_stopped_ones() {
    let nodes = shards::start(1, &["--cluster-single-shard", "yes"]).nodes;
    let mut client = nodes[0].client();
    let members: String = (0..20_000).map(|it| format!(" {it} {it}")).collect();
    client.check(&format!("ZADD day{members} => 20000"));
    assert!(client.call(&["CONFIG", "SET", "min-replicas-ack-timeout", ""]).is_ok());
    client.check("CONFIG GET min-replicas-ack-timeout => 1000");
    // The primary and then the replicas run each merge, so they take half of its time.
    let mut sets = 4;
    loop {
        let began = Instant::now();
        client.check(&format!("ZUNIONSTORE month {sets}{} => 20000", " day".repeat(sets)));
        if began.elapsed() > 2 * LONG {
            break;
        }
        sets *= 2;
    }
    client.check("WAIT 2 0 => 2");
    nodes[1..].iter().for_each(|replica| replica.pause());
    client.check("SET page new => -NOACK");
}

#[test]
#[ignore = "slow"]
fn write_waits_while_the_replicas_receive_a_large_transaction() {
    let nodes = shards::start(1, &["--cluster-single-shard", "yes"]).nodes;
    let mut client = nodes[0].client();
    assert!(client.call(&["CONFIG", "SET", "min-replicas-ack-timeout", ""]).is_ok());
    let script = "for i = 1, ARGV[1] do redis.call('INCR', KEYS[1]) end return 1";
    let mut count = 20_000;
    loop {
        let began = Instant::now();
        assert_eq!(client.call(&["EVAL", script, "1", "counter", &count.to_string()]).int(), 1);
        if began.elapsed() > 2 * LONG {
            break;
        }
        count *= 2;
    }
}
