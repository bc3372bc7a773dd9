//! `value-compression` on nodes that hold far more than their `maxmemory` in original bytes.

use std::ops::Range;
use std::process::Command;

use support::shards::{field, info_number};
use support::{Kind, TestCluster, TestServer, call_pipelined, eventually, start_oracle, tls};

use super::{MIB, containers};

const MAXMEMORY: u64 = 24 * MIB;
const VALUE_BYTES: usize = 2000;
/// Their values have 2.5 times `MAXMEMORY`.
const KEYS: usize = MAXMEMORY as usize * 5 / 2 / VALUE_BYTES;
/// LZF would take most of the tests' time in a debug build.
const TIGHT: [&str; 8] = [
    "--value-compression",
    "yes",
    "--maxmemory",
    "24mb",
    "--worker-threads",
    "2",
    "--rdbcompression",
    "no",
];

/// The words that the values of one kind share. A single value does not repeat any.
fn template(kind: u64) -> Vec<u8> {
    let mut rng = redpoll::base::Rng::from_seed(kind);
    (0..VALUE_BYTES).map(|_| b'a' + rng.below(26) as u8).collect()
}

/// All keys are in one slot, which the first node of a cluster owns.
fn key(number: usize) -> Vec<u8> {
    format!("{{b}}{number}").into_bytes()
}

fn value(template: &[u8], number: usize) -> Vec<u8> {
    let mut value = template.to_vec();
    let digits = number.to_string();
    for at in (0..VALUE_BYTES).step_by(500) {
        value[at..at + digits.len()].copy_from_slice(digits.as_bytes());
    }
    value
}

fn write(server: &TestServer, kind: u64, numbers: Range<usize>) {
    let mut client = server.client();
    let template = template(kind);
    for first in numbers.clone().step_by(100) {
        let part = first..numbers.end.min(first + 100);
        let pairs: Vec<_> = part.map(|it| (key(it), value(&template, it))).collect();
        let requests: Vec<_> = pairs.iter().map(|it| vec![&b"SET"[..], &it.0, &it.1]).collect();
        call_pipelined(&mut client, &requests);
    }
}

fn learn(server: &TestServer) {
    write(server, 1, 0..300);
    eventually("it has learned", || info_number(server, "compression_dictionaries") == 1);
    eventually("it uses the dictionary", || {
        write(server, 1, 0..1);
        info_number(server, "compressed_original_bytes") > 0
    });
}

fn fill(server: &TestServer) {
    learn(server);
    write(server, 1, 0..KEYS);
    assert_holds_all(server);
}

#[track_caller]
fn assert_holds_all(server: &TestServer) {
    eventually("it has loaded", || info_number(server, "loading") == 0);
    let mut client = server.client();
    let template = template(1);
    assert_eq!(client.run("DBSIZE").int(), KEYS as i64);
    for number in (0..KEYS).step_by(101) {
        let found = client.call(&[b"GET", &key(number)[..]]).text();
        assert!(found.as_bytes() == value(&template, number), "{number}: {found}");
    }
    assert!(info_number(server, "compressed_original_bytes") > 2 * MAXMEMORY);
    assert!(info_number(server, "used_memory_dataset") < MAXMEMORY);
}

/// Returns the standard output and the standard error.
pub(super) fn cluster_tool(args: &[&str]) -> (String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_redpoll"));
    command.arg("cluster").args(tls::client_options_if_enabled()).args(args);
    let output = command.output().expect("the program");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).into_owned()).into()
}

#[test]
#[ignore = "slow"]
fn tight_node_restarts_from_each_kind_of_file() {
    let aof = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
    for more in [&["--save", "3600 1"][..], &aof] {
        let mut server = TestServer::start(&[&TIGHT[..], more].concat());
        fill(&server);
        server.stop();
        server.restart();
        assert_holds_all(&server);
    }
}

#[test]
#[ignore = "slow"]
fn tight_replica_takes_a_full_sync_and_a_plain_one_gets_the_original_bytes() {
    let more = ["--repl-diskless-sync-delay", "0"];
    let primary = TestServer::start(&[&TIGHT[..], &more].concat());
    fill(&primary);
    let port = primary.port().to_string();
    let replica = |more: &[&str]| {
        let replica = TestServer::start(&[&["--replicaof", "127.0.0.1", &port], more].concat());
        eventually("it is in sync", || field(&replica, "master_link_status") == "up");
        replica
    };
    for load in ["disabled", "swapdb"] {
        assert_holds_all(&replica(&[&TIGHT[..], &["--repl-diskless-load", load]].concat()));
    }
    let plain = replica(&[]);
    assert_eq!(info_number(&plain, "compressed_values"), 0);
    let dump = |server: &TestServer| {
        server.client().check("CONFIG SET rdbcompression yes => +OK");
        server.client().call(&[b"DUMP", &key(KEYS - 1)[..]])
    };
    assert_eq!(dump(&plain), dump(&primary));
}

#[test]
#[ignore = "slow"]
fn tight_node_receives_slots_and_restores_a_backup() {
    let cluster = TestCluster::start(2);
    let nodes = &cluster.nodes;
    for node in nodes {
        node.client()
            .check("CONFIG SET value-compression yes maxmemory 24mb rdbcompression no => +OK");
    }
    fill(&nodes[0]);
    nodes[1].client().check("CONFIG SET value-compression no => +OK");
    let [first, second] = [0, 1].map(|at| nodes[at].address().to_string());
    let weight = format!("{first}=0");
    let plan = ["rebalance", &first, "--weight", &weight, "--dry-run"];
    let warning = format!("{second} lacks `value-compression yes`");
    assert!(cluster_tool(&plan).1.contains(&warning));
    nodes[1].client().check("CONFIG SET value-compression yes => +OK");
    assert!(!cluster_tool(&plan).1.contains(&warning));
    let id = nodes[1].client().run("CLUSTER MYID").text();
    nodes[0].client().check(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {id} => +OK"));
    eventually("the slot has moved", || !nodes[1].client().run("EXISTS b").is_error());
    assert_holds_all(&nodes[1]);
    eventually("the source has freed them", || info_number(&nodes[0], "compressed_values") == 0);

    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().join("backup").display().to_string();
    cluster_tool(&["backup", &cluster.addresses()[0], &backup]);
    let fresh = TestCluster::start(1);
    fresh.nodes[0]
        .client()
        .check("CONFIG SET value-compression yes maxmemory 24mb rdbcompression no => +OK");
    cluster_tool(&["restore", &fresh.addresses()[0], &backup, "--yes"]);
    assert_holds_all(&fresh.nodes[0]);
}

#[test]
#[ignore = "slow"]
fn load_that_would_pass_the_containers_limit_stops_and_names_the_setting() {
    for (persistence, file) in [
        (["--save", "3600 1"], "dump.rdb"),
        (["--appendonly", "yes"], "appendonlydir/appendonly.aof.1.incr.aof"),
    ] {
        let common = ["--cgroup-dir", "cgroup", "--auto-aof-rewrite-percentage", "0"];
        let directives = [&TIGHT[..], &persistence, &common].concat();
        let mut server = containers::start("memory.max", "max", &directives);
        fill(&server);
        let limit = server.resident_bytes() + 24 * MIB;
        server.stop();
        let path = server.directory().join(file);
        let before = std::fs::read(&path).expect("a file");
        std::fs::write(server.directory().join("cgroup/memory.max"), limit.to_string())
            .expect("written");
        let port = server.port().to_string();
        let mut plain = Command::new(env!("CARGO_BIN_EXE_redpoll"));
        plain
            .current_dir(server.directory())
            .args(["server", "--port", &port])
            .args(&directives[2..]);
        let output = plain.output().expect("the program");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!output.status.success() && said.contains("`value-compression yes`"), "{said}");
        assert!(std::fs::read(&path).expect("a file") == before, "{file} is unchanged");
        server.restart();
        assert_holds_all(&server);
    }
}

#[test]
#[ignore = "slow"]
fn replica_that_does_not_fit_its_primary_syncs_once_it_has_the_setting() {
    let primary = TestServer::start(&[&TIGHT[..], &["--repl-diskless-sync-delay", "0"]].concat());
    fill(&primary);
    let limit = primary.resident_bytes() + 24 * MIB;
    let directives = ["--replicaof", "127.0.0.1", &primary.port().to_string()];
    let replica = containers::start("memory.max", &limit.to_string(), &directives);
    eventually("it stops loading", || replica.log().contains("`value-compression yes`"));
    assert!(!replica.directory().join("dump.rdb").exists());
    eventually("it is set", || replica.client().run("CONFIG SET value-compression yes").is_ok());
    eventually("it is in sync", || field(&replica, "master_link_status") == "up");
    assert_holds_all(&replica);
    assert!(replica.peak_resident_bytes() <= limit, "{}", replica.peak_resident_bytes());
}

#[test]
#[ignore = "slow"]
fn load_stops_in_time_although_the_file_is_tiny() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let limit = primary.resident_bytes() + 32 * MIB;
    let script = "for key = 1, 5000 do redis.call('SETRANGE', key, 16000, 'v') end";
    assert!(!primary.client().call(&["EVAL", script, "0"]).is_error());
    let directives = ["--replicaof", "127.0.0.1", &primary.port().to_string()];
    let replica = containers::start("memory.max", &limit.to_string(), &directives);
    eventually("it stops loading", || replica.log().contains("does not fit"));
    assert!(replica.peak_resident_bytes() <= limit, "{}", replica.peak_resident_bytes());
}

#[test]
#[ignore = "slow"]
fn node_learns_again_frees_old_dictionaries_and_warns_when_turned_off() {
    let server = TestServer::start(&["--value-compression", "yes"]);
    learn(&server);
    write(&server, 1, 0..300);
    let bytes = |name| info_number(&server, name) as usize;
    assert_eq!(bytes("compressed_original_bytes"), 300 * VALUE_BYTES);
    assert!(bytes("compressed_stored_bytes") < 300 * VALUE_BYTES / 10);
    eventually("the new values shrink too", || {
        write(&server, 2, 300..310);
        server.client().run("MEMORY USAGE {b}309").int() < 200
    });
    let old = server.client().run("GET {b}0").text();
    assert!(old.as_bytes() == value(&template(1), 0), "{old}");
    server.client().check("CONFIG SET value-compression no => +OK");
    assert!(server.log().contains("value-compression is off"));
    write(&server, 1, 0..310);
    assert_eq!(info_number(&server, "compressed_values"), 0);
    eventually("all are freed", || info_number(&server, "compression_dictionaries") == 0);
}

#[test]
fn estimate_predicts_the_gain_on_redpoll_and_on_redis() {
    let compressing = TestServer::start_kind(Kind::Redpoll, &["--value-compression", "yes"]);
    let plain = TestServer::start(&[]);
    learn(&compressing);
    let memory = |server: &TestServer| {
        write(server, 1, 0..2000);
        server.client().run("MEMORY USAGE {b}1999").int() as f64
    };
    let gain = memory(&plain) / memory(&compressing);
    let oracle = start_oracle(&[]);
    for server in oracle.iter().chain([&plain]) {
        memory(server);
        server.client().check("SELECT 3 => +OK\nHSET h f v => 1\nSETRANGE big 20000 x => 20001");
        let changes = info_number(server, "rdb_changes_since_last_save");
        let (shown, _) =
            cluster_tool(&["estimate-compression", &server.address().to_string(), "--json"]);
        let estimate: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
        let estimated = estimate["gain"].as_f64().expect("a number");
        assert!((0.7..1.3).contains(&(estimated / gain)), "{gain}: {shown}");
        assert_eq!(info_number(server, "rdb_changes_since_last_save"), changes);
    }
}
