//! The bound on resident memory under `maxmemory`, while the sizes of the values shift.

use support::{TestServer, encode};

use crate::{MIB, each, info};

const LIMIT: u64 = 48 * MIB;
const WRITERS: usize = 3;

/// Writes `bytes` of values of about `size` bytes under new keys, in pipelines.
fn write(server: &TestServer, writer: usize, size: usize, bytes: usize) {
    let mut client = server.client();
    let (value, pipeline) = ("v".repeat(size), (100_000 / size).max(1));
    for round in 0..bytes / size / pipeline {
        let names = (0..pipeline).map(|at| format!("{writer}:{size}:{round}:{at}"));
        let requests: Vec<u8> = names.flat_map(|name| encode(&["SET", &name, &value])).collect();
        client.send(&requests).expect("the server reads");
        (0..pipeline).for_each(|_| assert!(client.read().expect("a reply").is_ok()));
    }
}

/// The peak of resident memory, as the kernel has recorded it.
fn peak_resident_bytes(server: &TestServer) -> u64 {
    status_bytes(server, "VmHWM:")
}

fn status_bytes(server: &TestServer, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.expect("the server runs");
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
    kib.and_then(|kib| kib.parse::<u64>().ok()).expect("a size") * 1024
}

/// Asserts the bound. An unoptimized executable maps more code than the 6 MiB of a release.
#[track_caller]
fn assert_bounded(server: &TestServer) {
    let extra_code = status_bytes(server, "RssFile:").saturating_sub(6 * MIB);
    let (peak, bound) = (peak_resident_bytes(server), LIMIT * 115 / 100 + 20 * MIB + extra_code);
    assert!(peak <= bound, "{} MiB were resident, not {}", peak / MIB, bound / MIB);
}

fn start(policy: &str, directives: &[&str]) -> TestServer {
    let limit = LIMIT.to_string();
    let common = ["--worker-threads", "3", "--maxmemory", &limit, "--maxmemory-policy", policy];
    TestServer::start(&[&common[..], directives].concat())
}

fn shift_sizes(server: &TestServer, sizes: &[usize]) {
    for &size in sizes {
        std::thread::scope(|scope| {
            for writer in 0..WRITERS {
                scope.spawn(move || write(server, writer, size, LIMIT as usize / WRITERS));
            }
        });
    }
    assert!(info(&mut server.client(), "evicted_keys") > 0);
}

#[test]
fn resident_memory_is_bounded_while_sizes_shift() {
    let server = start("allkeys-random", &[]);
    shift_sizes(&server, &[1500, 2400, 7000, 40_000, 300_000]);
    assert_bounded(&server);
}

#[test]
fn writers_help_when_the_thread_is_too_slow() {
    let slow = ["--active-defrag-cycle-min", "1", "--active-defrag-cycle-max", "1"];
    let server = start("allkeys-random", &slow);
    shift_sizes(&server, &[1200, 1900, 100_000]);
    assert_bounded(&server);
}

#[test]
fn resident_memory_is_bounded_without_eviction() {
    let server = start("noeviction", &["--active-defrag-ignore-bytes", "1gb"]);
    let mut client = server.client();
    for size in [1300usize, 1600, 1900] {
        let count = 30 * MIB as usize / size;
        each(&mut client, count, &format!("redis.call('SET', '{size}:'..i, ('x'):rep({size}))"));
        each(
            &mut client,
            count,
            &format!("if i % 10 > 0 then redis.call('DEL', '{size}:'..i) end"),
        );
    }
    assert_bounded(&server);
}
