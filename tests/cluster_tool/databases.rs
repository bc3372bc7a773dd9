//! Numbered databases in a sharded cluster: every key keeps its database, or the tool refuses.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use support::Kind::{Redis, Redpoll, Valkey91};
use support::{
    Client, Kind, Redirect, StopOnDrop, TestCluster, TestServer, Value, eventually, expect_ok,
    redis_cli,
};

use crate::cluster_tool::moves::slots_of;
use crate::cluster_tool::safeguards::fails;
use crate::cluster_tool::{address, command, done, run};

/// The string values of a cluster or server, by database and key.
pub type Contents = BTreeMap<(u32, String), String>;

/// Starts a node in cluster mode that serves `databases`. Redis has no such setting.
pub fn node(kind: Kind, databases: u32, more: &[&str]) -> TestServer {
    let count = databases.to_string();
    let mut directives = vec!["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"];
    directives.extend(["--cluster-allow-replica-migration", "no"]);
    if kind != Redis {
        directives.extend(["--cluster-databases", &count]);
    }
    TestServer::start_kind(kind, &[&directives, more].concat())
}

/// Two primaries. The first has the key `b`, in slot 3300, and the second has `a`.
pub fn pair(databases: u32) -> TestCluster {
    TestCluster::joined(vec![node(Redpoll, databases, &[]), node(Redpoll, databases, &[])])
}

fn client_in(node: &TestServer, database: u32) -> Client {
    let mut client = node.client();
    assert!(database == 0 || client.run(&format!("SELECT {database}")).is_ok());
    client
}

/// The keys that clients can read on these nodes.
pub fn contents<'a>(nodes: impl IntoIterator<Item = &'a TestServer>) -> Contents {
    let mut found = Contents::new();
    for node in nodes {
        let info = node.client().run("INFO keyspace").text();
        let numbers = info.lines().filter_map(|line| line.strip_prefix("db")?.split_once(':'));
        for database in numbers.map(|(number, _)| number.parse().expect("a number")) {
            let mut client = client_in(node, database);
            for key in client.run("KEYS *").items().iter().map(Value::text) {
                let value = client.run(&format!("GET {key}"));
                // A running import may have deleted the key since KEYS.
                if !value.is_null() && Redirect::parse(&value).is_none() {
                    found.insert((database, key), value.text());
                }
            }
        }
    }
    found
}

/// Gives the key `b` another value in each of the databases 0, 1 and 2. Returns those.
fn set_b(node: &TestServer) -> Contents {
    let set = |database| {
        let value = format!("in-{database}");
        assert!(client_in(node, database).run(&format!("SET b {value}")).is_ok());
        ((database, "b".to_owned()), value)
    };
    (0..3).map(set).collect()
}

fn has_open_slot(node: &TestServer) -> bool {
    node.client().run("CLUSTER NODES").text().contains('[')
}

/// An application that uses several databases, and repeats a command until a node has run it.
struct Writer {
    ports: Vec<u16>,
    clients: BTreeMap<(u16, u32), Client>,
    /// What the cluster must have.
    expected: Contents,
}

impl Writer {
    const NAMES: u64 = 100;

    fn run(&mut self, database: u32, command: &[&str]) {
        eventually("a node runs the command", || {
            self.ports.clone().into_iter().any(|port| self.try_on(port, database, command))
        });
    }

    fn try_on(&mut self, port: u16, database: u32, command: &[&str]) -> bool {
        let connect = || {
            let mut client = Client::try_connect(port).ok()?;
            client.try_call(&["SELECT", &database.to_string()]).ok()?.is_ok().then_some(client)
        };
        let client = self.clients.remove(&(port, database)).or_else(connect);
        let Some(mut client) = client else { return false };
        let Ok(reply) = client.try_call(command) else { return false };
        self.clients.insert((port, database), client);
        !reply.is_error()
    }

    fn set(&mut self, database: u32, key: &str, value: String) {
        self.run(database, &["SET", key, &value]);
        self.expected.insert((database, key.to_owned()), value);
    }

    /// Writes one name in three databases, and moves another key to the next database.
    fn step(&mut self, step: u64) {
        let number = step % Writer::NAMES;
        for database in 0..3 {
            self.set(database, &format!("key:{number}"), format!("{database}:{step:01000}"));
        }
        let moving = format!("moving:{number}");
        let has_key = |database: &u32| self.expected.contains_key(&(*database, moving.clone()));
        let Some(from) = (0..3).find(has_key) else {
            return self.set(1, &moving, step.to_string());
        };
        let to = (from + 1) % 3;
        self.run(from, &["MOVE", &moving, &to.to_string()]);
        let value = self.expected.remove(&(from, moving.clone())).expect("its value");
        self.expected.insert((to, moving), value);
    }
}

/// Whether the node's latest migration is running, and has sent keys.
fn is_sending(source: &TestServer) -> bool {
    let jobs = source.client().run("CLUSTER GETSLOTMIGRATIONS").items();
    jobs.iter().map(Value::items).any(|job| {
        let field = |name| job.chunks(2).find(|pair| pair[0].text() == name).map(|pair| &pair[1]);
        field("state").is_some_and(|state| !["failed", "success"].contains(&&*state.text()))
            && field("keys_done").is_some_and(|keys| keys.int() > 0)
    })
}

#[test]
#[ignore = "slow"]
fn equal_names_in_three_databases_survive_a_rebalance_with_crashes_a_backup_and_a_restore() {
    let durable = ["--appendonly", "yes", "--appendfsync", "always"];
    let mut cluster = TestCluster::joined([(); 2].map(|()| node(Redpoll, 3, &durable)).into());
    let entry = address(&cluster.nodes[0]);
    let mut writer =
        Writer { ports: cluster.ports(), clients: BTreeMap::new(), expected: Contents::new() };
    (0..Writer::NAMES).for_each(|step| writer.step(step));
    // The source forgets this limit when it restarts.
    expect_ok(&cluster.nodes[1], "CONFIG SET cluster-migration-max-rate 10kb");
    let stop = AtomicBool::new(false);
    let steps = AtomicU64::new(Writer::NAMES);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::SeqCst) {
                writer.step(steps.fetch_add(1, Ordering::SeqCst));
            }
        });
        let mut tool = command(&["rebalance", &entry, "--weight", &format!("{entry}=3"), "-y"]);
        let tool = tool.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program");
        for victim in [0, 1] {
            let goal = steps.load(Ordering::SeqCst) + 20;
            eventually("keys are moving under writes", || {
                steps.load(Ordering::SeqCst) >= goal && is_sending(&cluster.nodes[1])
            });
            cluster.nodes[victim].kill();
            cluster.nodes[victim].restart();
        }
        let output = tool.wait_with_output().expect("our own child");
        assert!(output.status.success(), "{output:?}");
        assert!(!String::from_utf8_lossy(&output.stdout).contains("key by key"), "{output:?}");
    });
    assert_eq!(slots_of(&cluster.nodes[0]), 12288);
    assert_eq!(writer.expected.len(), 400);
    assert!(contents(&cluster.nodes) == writer.expected, "the keys differ after the rebalance");

    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().to_str().expect("UTF-8");
    assert!(done(&["backup", &entry, backup]).contains("400 keys"));
    let fresh = TestCluster::joined([(); 3].map(|()| node(Redpoll, 3, &[])).into());
    assert!(done(&["restore", &address(&fresh.nodes[0]), backup]).contains("400 keys restored"));
    assert!(contents(&fresh.nodes) == writer.expected, "the keys differ after the restore");
}

#[test]
fn slots_move_only_atomically_and_only_to_a_shard_that_serves_their_databases() {
    let cluster = TestCluster::joined(vec![node(Redpoll, 3, &[]), node(Redpoll, 2, &[])]);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    let expected = set_b(source);
    let (from, to) = (address(source), address(target));
    let reshard = ["reshard", &from, "--to", &to, "--range", "3300", "-y"];

    fails(&reshard, 1, &format!("{to} does not serve database 2: set cluster-databases to 3"));
    fails(&["del-node", &to, &from, "-y"], 1, "does not serve database 2");
    fails(&[&reshard[..], &["--dry-run"]].concat(), 0, "this would fail");
    fails(&["check", &from], 0, "setting cluster-databases differs");
    expect_ok(target, "CONFIG SET cluster-databases 3");
    fails(&[&reshard[..], &["--protocol", "classic"]].concat(), 2, "move only atomically");
    assert!(source.client().run("CLUSTER GETSLOTMIGRATIONS").items().is_empty());
    assert!(!has_open_slot(source) && !has_open_slot(target));

    done(&reshard);
    assert_eq!(contents([target]), expected);
    let sizes = done(&["call", &from, "--database", "2", "DBSIZE", "--json"]);
    assert!(sizes.contains("\"answer\":1"), "{sizes}");
    fails(&["call", &from, "-n", "3", "FLUSHDB"], 1, "out of range");
    assert_eq!(contents([target]), expected);

    // The slot of `a` has no keys in the other databases.
    expect_ok(target, "SET a 1");
    done(&["reshard", &from, "--to", &from, "--range", "15495", "--protocol", "classic", "-y"]);
    source.client().check("GET a => 1");
}

#[test]
fn fix_repairs_the_open_slots_of_redis_cli_without_losing_a_database() {
    let cluster = pair(3);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    let entry = address(source);
    let importing = format!("CLUSTER SETSLOT 3300 IMPORTING {}", source.id());

    // The source has refused to open the slot.
    let expected = set_b(source);
    expect_ok(target, &importing);
    done(&["fix", &entry, "-y"]);
    assert!(!has_open_slot(target));
    assert_eq!(contents([source]), expected);

    // Most keys are still on the source, so redis-cli would move database 0 back.
    expect_ok(source, "FLUSHALL");
    expect_ok(source, "MSET {b}1 1 {b}2 2 {b}3 3");
    let mut expected = contents([source]);
    expect_ok(target, &importing);
    expect_ok(source, &format!("CLUSTER SETSLOT 3300 MIGRATING {}", target.id()));
    expect_ok(source, &format!("MIGRATE 127.0.0.1 {} {{b}}1 0 60000", target.port()));
    client_in(target, 2).check("ASKING => +OK\nSET b new => +OK");
    expected.insert((2, "b".to_owned()), "new".to_owned());
    let (_, output) = redis_cli(&["--cluster", "fix", &entry]);
    assert!(output.contains("run redpoll cluster fix"), "{output}");
    assert!(has_open_slot(source) && has_open_slot(target));
    target.client().check("CLUSTER GETKEYSINSLOT 3300 9 => has keys in database 2");
    done(&["fix", &entry, "-y"]);
    assert_eq!(contents([target]), expected);
    done(&["check", &entry]);
}

#[test]
#[ignore = "slow"]
fn failing_migration_is_not_continued_key_by_key() {
    let cluster = pair(3);
    let [source, target] = &cluster.nodes[..] else { unreachable!() };
    let expected = set_b(source);
    expect_ok(target, "ACL SETUSER default -cluster|syncslots");
    let (from, to) = (address(source), address(target));
    let failed = run(&["reshard", &from, "--to", &to, "--range", "3300", "-y"]);
    assert!(failed.code == 1 && !failed.out.contains("key by key"), "{failed:?}");
    assert!(failed.err.contains("the migration failed"), "{failed:?}");
    assert!(!has_open_slot(source) && !has_open_slot(target));
    assert_eq!(contents([source]), expected);
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn slots_move_to_and_from_valkey_with_all_databases() {
    if !Valkey91.is_installed() {
        return;
    }
    let cluster = TestCluster::joined(vec![node(Redpoll, 3, &[]), node(Valkey91, 3, &[])]);
    let expected = set_b(&cluster.nodes[0]);
    let entry = address(&cluster.nodes[0]);
    // Valkey also sends the keys of all databases one by one.
    for (target, protocol) in [(1, "auto"), (0, "auto"), (1, "auto"), (0, "classic")] {
        let target = &cluster.nodes[target];
        let options = ["--range", "3300", "--protocol", protocol, "-y"];
        done(&[&["reshard", &entry, "--to", &address(target)], &options[..]].concat());
        assert_eq!(contents([target]), expected);
    }
    done(&["check", &entry]);
}

#[test]
fn redis_node_is_an_error_and_gets_neither_other_databases_nor_a_primary() {
    if !Redis.is_installed() {
        return;
    }
    let cluster = TestCluster::joined(vec![node(Redpoll, 3, &[]), node(Redis, 1, &[])]);
    let [ours, redis] = [0, 1].map(|index| address(&cluster.nodes[index]));
    fails(&["check", &ours], 3, &format!("would lose or overwrite keys: {redis} (redis "));
    let reshard = ["reshard", &ours, "--to", &redis, "--range", "3300", "-y"];
    set_b(&cluster.nodes[0]);
    fails(&reshard, 1, &format!("{redis} does not serve database 2"));
    expect_ok(&cluster.nodes[0], "FLUSHALL");
    let spare = node(Redis, 1, &[]);
    fails(&["add-node", &address(&spare), &ours, "--replica-of", &ours], 1, "does not serve it");
    expect_ok(&cluster.nodes[0], "CONFIG SET cluster-databases 1");
    done(&["check", &ours]);
}

#[test]
fn node_with_fewer_databases_neither_joins_nor_takes_over_unnoticed() {
    let nodes = [3, 3, 2].map(|databases| node(Redpoll, databases, &[]));
    let [first, second, third] = nodes.each_ref().map(address);
    fails(&["create", &first, &second, &third, "-y"], 0, &format!("but 2 on {third}"));
    let spare = node(Redpoll, 2, &[]);
    let new = address(&spare);
    let add = ["add-node", &new, &first, "--replica-of", &first];
    for refused in [&add[..], &add[..3], &["replace-node", &first, &new, "-y"]] {
        fails(refused, 1, &format!("{first} has database 2, but {new} does not serve it"));
    }
    assert_eq!(spare.client().run("CLUSTER NODES").text().lines().count(), 1);
    expect_ok(&spare, "CONFIG SET cluster-databases 3");
    done(&add);

    expect_ok(&spare, "CONFIG SET cluster-databases 2");
    set_b(&nodes[0]);
    let unserved = format!("{new} does not serve database 2");
    fails(&["failover", &first, &new], 1, &unserved);
    // The second node has the key `c`, in slot 7365.
    assert!(client_in(&nodes[1], 2).run("SET c 1").is_ok());
    fails(&["reshard", &first, "--to", &first, "--range", "7365", "-y"], 1, &unserved);
}

/// A node that restarts from an older file has stray keys, and sets their slot to IMPORTING.
#[test]
#[ignore = "slow"]
fn fix_returns_or_deletes_the_stray_keys_of_all_databases() {
    for deletes in [false, true] {
        let mut cluster = pair(3);
        let [former, owner] = [0, 1].map(|index| address(&cluster.nodes[index]));
        let strays = set_b(&cluster.nodes[0]);
        expect_ok(&cluster.nodes[0], "SAVE");
        let file = cluster.nodes[0].directory().join("dump.rdb");
        let older = std::fs::read(&file).expect("a snapshot");
        done(&["reshard", &former, "--to", &owner, "--range", "3300", "-y"]);
        expect_ok(&cluster.nodes[1], "FLUSHALL");
        eventually("the former owner has saved the new one", || {
            let saved = std::fs::read_to_string(cluster.nodes[0].directory().join("nodes.conf"));
            saved.is_ok_and(|saved| saved.contains("0-3299 3301-"))
        });
        cluster.nodes[0].kill();
        std::fs::write(&file, older).expect("a snapshot");
        cluster.nodes[0].restart();
        cluster.wait_until_up();
        eventually("the slot is open", || has_open_slot(&cluster.nodes[0]));

        fails(&["reshard", &former, "--to", &owner, "--range", "1", "-y"], 3, "cluster fix");
        let fix = ["fix", &former, "-y", "--delete-stray-keys"];
        done(if deletes { &fix } else { &fix[..3] });
        assert_eq!(contents(&cluster.nodes), if deletes { Contents::new() } else { strays });
        assert!(!cluster.nodes[0].client().run("INFO keyspace").text().contains("keys="));
        done(&["check", &former]);
    }
}

#[test]
fn restore_is_refused_before_it_writes_if_a_node_lacks_a_database() {
    let source = TestServer::start(&[]);
    let expected = set_b(&source);
    expect_ok(&source, "SAVE");
    let file = source.directory().join("dump.rdb");
    let cluster = TestCluster::joined(vec![node(Redpoll, 3, &[]), node(Redpoll, 2, &[])]);
    let restore = ["restore", &address(&cluster.nodes[0]), file.to_str().expect("UTF-8")];
    let with = |options: &[&'static str]| [&restore[..], options].concat();

    fails(&restore, 1, "does not serve database 2: set cluster-databases to 3 or more");
    fails(&with(&["--database", "0", "--target-database", "2"]), 1, "nothing was restored");
    assert_eq!(contents(&cluster.nodes), Contents::new());

    done(&with(&["--database", "2", "--target-database", "1"]));
    assert_eq!(contents(&cluster.nodes), [((1, "b".to_owned()), "in-2".to_owned())].into());
    fails(&with(&["--database", "1"]), 0, "with `--target-database 1`");
    expect_ok(&cluster.nodes[1], "CONFIG SET cluster-databases 3");
    done(&with(&["--replace"]));
    assert_eq!(contents(&cluster.nodes), expected);
}
