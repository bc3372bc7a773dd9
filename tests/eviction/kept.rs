//! Kept keys: the queues that a cache never evicts, their bounds, and large new values.

use support::{Client, Value, call_pipelined, eventually, gateway};

use super::sharing::{CACHE, cache, flood, percent, select, stat, write};

const BACKLOG: &str = "OOM command not allowed when database 0 has too many waiting jobs.";

fn kept_percent(client: &mut Client) -> u64 {
    100 * stat(client, 0, "kept_bytes") / (32 << 20)
}

/// Creates hashes of 1 KB. Returns the error replies.
fn hashes(client: &mut Client, prefix: &str, count: usize) -> Vec<Value> {
    let value = "v".repeat(1000);
    let keys: Vec<_> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    let send = |keys: &[String]| {
        let commands = keys.iter().map(|key| vec![b"HSET", key.as_bytes(), b"f", value.as_bytes()]);
        call_pipelined(client, &commands.collect::<Vec<_>>())
    };
    keys.chunks(50).flat_map(send).filter(Value::is_error).collect()
}

#[test]
fn producers_stop_at_half_while_workers_and_the_cache_go_on() {
    let server = cache("");
    let client = &mut server.client();
    flood(client, 40);
    let refusals = write(client, "RPUSH", |_| "jobs".to_owned(), 0..20_000);
    assert!(refusals[0].to_string().contains(BACKLOG), "{}", refusals[0]);
    assert!((49..=50).contains(&kept_percent(client)), "{}", kept_percent(client));
    flood(client, 64);
    let push = format!("RPUSH jobs {}", "j".repeat(100_000));
    let retry = format!("{push}\"retries\":1");
    server.client().check(&format!("{retry} => integer\n{push} => {BACKLOG}"));
    server.client().check(&format!("LPOP jobs => \"\n{push} => integer\nRPOP jobs => j"));
    client.check(&format!(
        "LLEN jobs => {}
         {push} => {BACKLOG}
         MULTI => +OK\n{push} => QUEUED\nEXEC => {BACKLOG}
         SADD _kombu.binding.jobs worker => 1
         RPUSH small job => 1
         EVAL redis.call('lpop','none');return(redis.call('rpush','jobs',1)) 0 => {BACKLOG}
         LMOVE small jobs LEFT LEFT => job
         HSET unacked 1 job => 1
         MULTI => +OK\nHDEL unacked 1 => QUEUED\n{push} => QUEUED\nEXEC => (integer) 1
         EVAL redis.call('lpop','jobs');return(redis.call('rpush','jobs',1)) 0 => integer",
        20_000 - refusals.len()
    ));
    client.check("LTRIM jobs 1000 -1 => +OK");
    server.client().check("RPUSH jobs job => integer");
}

#[test]
fn jobs_of_a_library_stay_beside_cached_hashes_and_workers_stop_at_three_quarters() {
    let server = cache("");
    let client = &mut server.client();
    let accepted = 20_000 - hashes(client, "rq:job:", 20_000).len();
    assert!((49..=50).contains(&kept_percent(client)), "{}", kept_percent(client));
    assert_eq!(hashes(client, "page:", 40_000), []);
    assert_eq!(client.run("KEYS rq:job:*").items().len(), accepted);
    assert!(stat(client, 0, "evicted_beside_queue") > 0);
    eventually("the log has the remedy", || server.log().contains("0 policy=volatile"));

    client.check("HSET rq:job:1 status started => 1");
    assert_ne!(hashes(client, "rq:worker:", 10_000), []);
    assert!((74..=75).contains(&kept_percent(client)), "{}", kept_percent(client));
    flood(client, 16);
}

#[test]
fn few_hashes_are_spared_beside_a_cache_of_strings() {
    let server = cache("");
    let client = &mut server.client();
    hashes(client, "job:", 500);
    flood(client, 64);
    assert_eq!(client.run("KEYS job:*").items().len(), 500);
}

#[test]
fn more_than_a_hundred_small_lists_are_a_cache_and_allkeys_keeps_no_queue() {
    let server = cache("3 policy=allkeys");
    let client = &mut server.client();
    write(client, "RPUSH", |number| format!("timeline:{number}"), 0..100);
    assert!(stat(client, 0, "kept_bytes") > 100_000);
    client.check("RPUSH timeline:100 post => 1");
    assert_eq!(stat(client, 0, "kept_bytes"), 0);
    let evicting = &mut select(server.client(), 3);
    assert_eq!(write(evicting, "RPUSH", |it| format!("queue:{}", it / 1000), 0..64_000), []);
}

#[test]
fn transaction_and_script_stop_a_tenth_above_the_limit_and_evict_no_other_database() {
    let server = cache("0 policy=noeviction limit=10% 2 limit=10%");
    let other = &mut select(server.client(), 1);
    flood(other, 24);
    let keys = other.run("DBSIZE").int();
    let limited = &mut select(server.client(), 2);
    limited.check("MULTI => +OK");
    let refusals = write(limited, "SET", |number| number.to_string(), 0..20_000);
    assert!((16_000..17_000).contains(&refusals.len()), "{}", refusals.len());
    limited.check("EXEC => -EXECABORT");
    let script = "#!lua flags=allow-oom\nfor i = 1, 20000 do redis.call('SET', i, ARGV[1]) end";
    let client = &mut server.client();
    let reply = client.call(&["EVAL", script, "0", &"v".repeat(1000)]).to_string();
    assert!(reply.contains("database 0 is over its limit"), "{reply}");
    assert!((10.5..11.5).contains(&percent(client, 0)), "{}", percent(client, 0));
    client.check(&format!(
        "FLUSHDB SYNC => +OK\nSETRANGE a 2000000 x => 2000001\nSETBIT b 16000000 1 => -OOM
         BITOP NOT b a => -OOM\nDEL a => 1
         MULTI => +OK\nSETRANGE a 2000000 x => QUEUED\nCOPY a b => QUEUED\nEXEC => -OOM
         COPY a b => -OOM\nSWAPDB 0 1 => -OOM\nSELECT 2 => +OK\nSETRANGE b 2000000 x => 2000001
         MOVE b 0 => -OOM\nDEL b => 1\nSELECT 1 => +OK\nDBSIZE => {keys}"
    ));
}

#[test]
fn database_fills_its_reserve_again_after_a_flush() {
    let server = cache("0 reserve=30%");
    let [mut reserved, mut other] = [0, 1].map(|db| select(server.client(), db));
    for _ in 0..2 {
        flood(&mut reserved, 40);
        flood(&mut other, 40);
        reserved.check("FLUSHDB SYNC => +OK");
        flood(&mut other, 40);
        flood(&mut reserved, 8);
        reserved.check("DBSIZE => 8000");
    }
}

#[test]
fn large_new_value_outlasts_a_tenth_of_the_turnover() {
    let server = cache("");
    let client = &mut server.client();
    let pages = |client: &mut Client, numbers: std::ops::Range<u64>| {
        for first in numbers.step_by(500) {
            write(client, "SET", |number| format!("page:{number}"), first..first + 500);
            let keys: Vec<_> = (first..first + 500).map(|it| format!("page:{}", it / 2)).collect();
            let reads: Vec<_> = keys.iter().map(|key| vec![b"STRLEN", key.as_bytes()]).collect();
            call_pipelined(client, &reads);
        }
    };
    pages(client, 0..60_000);
    let payload = "p".repeat(50_000);
    for number in 0..4 {
        client.check(&format!("SET text:{number} {payload} EX 9999 => +OK"));
        client
            .check(&format!("HSET hash:{number} f {payload} => 1\nEXPIRE hash:{number} 9999 => 1"));
    }
    pages(client, 60_000..63_000);
    client.check("EXISTS text:0 text:1 text:2 text:3 hash:0 hash:1 hash:2 hash:3 => 8");
}

#[test]
fn gateway_neither_splits_a_job_nor_renames_a_queue_across_slots() {
    let shares = ["--profile", "cache", "--maxmemory-databases", "1 policy=volatile"];
    let nodes = gateway::primaries(&[&CACHE[..], &shares].concat()).nodes;
    gateway::client(&nodes[0]).check(
        "MULTI => +OK\nHSET rq:job:1 f v => QUEUED\nRPUSH a 1 => names a job\nEXEC => -EXECABORT
         MULTI => +OK\nSET b 1 => QUEUED\nRPUSH a 1 => QUEUED\nEXEC => [+OK, (integer) 1]
         RENAME a c => -CROSSSLOT
         SELECT 1 => +OK
         MULTI => +OK\nSET b 1 => QUEUED\nRPUSH a 1 => names a job\nEXEC => -EXECABORT
         MULTI => +OK\nSET b 1 => QUEUED\nSET a 1 => QUEUED\nEXEC => [+OK, +OK]",
    );
}
