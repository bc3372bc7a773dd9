//! Slots move while applications use them, and the tool is killed partway through.

use std::io::Read;
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;

use support::Kind::{Redis, Redis88, Redpoll, Valkey91};
use support::shards::info_number;
use support::{
    Kind, StopOnDrop, TestCluster, TestServer, Value, eventually, expect_ok, set_node_timeout,
};

use crate::cluster_tool::application::Application;
use crate::cluster_tool::{address, command, done, run};

/// How many slots a node owns.
pub fn slots_of(node: &TestServer) -> usize {
    let lines = node.client().run("CLUSTER NODES").text();
    let own = lines.lines().find(|line| line.contains("myself")).expect("its own line");
    let slots = own.split(' ').skip(8).filter(|slots| !slots.starts_with('['));
    let length = |slots: &str| {
        let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
        last.parse::<usize>().expect("a slot") + 1 - first.parse::<usize>().expect("a slot")
    };
    slots.map(length).sum()
}

fn fill(cluster: &TestCluster) {
    for number in 0..500 {
        Application::new(format!("filled-{number}"), cluster.nodes[0].port()).round();
    }
}

/// The options of a tool that logs in as the user `killed`, so that its connections can be found.
const AS_KILLED: [&str; 4] = ["--user", "killed", "--pass", "secret"];

/// Waits until every node has closed the connections of the killed tool. Until then, a node may
/// still run the tool's last commands.
fn wait_for_last_commands(cluster: &TestCluster) {
    // MIGRATE logs in as the same user, and keeps its connection for ten seconds.
    let is_tool = |line: &str| line.contains(" user=killed ") && !line.contains(" cmd=restore");
    for node in &cluster.nodes {
        eventually("the node has closed the tool's connections", || {
            !node.client().run("CLIENT LIST").text().lines().any(is_tool)
        });
    }
}

fn reshard_under_load(kind: Kind) {
    let cluster = TestCluster::of(&[kind; 3]);
    fill(&cluster);
    for node in &cluster.nodes {
        expect_ok(node, "ACL SETUSER killed on >secret ~* +@all");
    }
    let (from, to) = (&cluster.nodes[0], &cluster.nodes[2]);
    let before = slots_of(to);
    let stop = AtomicBool::new(false);
    let (from, to) = (address(from), address(to));
    let reshard = ["reshard", &from, "--from", &from, "--to", &to, "--slots", "300", "--yes"];
    let worked = std::thread::scope(|scope| {
        // The threads end when this is dropped, also if something fails in between.
        let end = StopOnDrop(&stop);
        let application = |number: usize| {
            // Tags in the slots that move first: 0 to 299.
            let tags = (0..).map(|n| format!("t{n}"));
            let tag = tags.filter(|tag| usize::from(slot(tag)) < 300).nth(number).expect("tags");
            scope.spawn(|| Application::new(tag, cluster.nodes[0].port()).work(&stop))
        };
        let working: Vec<_> = (0..3).map(application).collect();
        let slowly = ["--pipeline", "1", "--parallel", "1", "--protocol", "classic"];
        let mut killed = command(&reshard).args(slowly).args(AS_KILLED).spawn().expect("it starts");
        eventually("some slots have moved", || slots_of(&cluster.nodes[2]) > before);
        killed.kill().expect("our own child");
        killed.wait().expect("our own child");
        wait_for_last_commands(&cluster);
        assert!(slots_of(&cluster.nodes[2]) < before + 300, "it was killed on the way");

        let left = (before + 300 - slots_of(&cluster.nodes[2])).to_string();
        let rest = ["reshard", &from, "--from", &from, "--to", &to, "--slots", &left, "--yes"];
        done(&rest);
        drop(end);
        working.into_iter().map(|one| one.join().expect("no wrong answer")).collect::<Vec<_>>()
    });
    assert!(worked.iter().all(|one| one.rounds > 0));
    for mut application in worked {
        application.round();
    }
    assert!(slots_of(&cluster.nodes[2]) >= before + 300);
    assert_eq!(run(&["check", &from]).code, 0);
    let keys: i64 = cluster.nodes.iter().map(|node| node.client().run("DBSIZE").int()).sum();
    assert_eq!(keys, 4 * 500 + 4 * 3);
}

pub fn slot(tag: &str) -> u16 {
    redpoll::base::Slot::of(tag.as_bytes()).number()
}

#[test]
fn clients_see_no_error_during_a_reshard_of_redpoll() {
    reshard_under_load(Redpoll);
}

#[test]
fn clients_see_no_error_during_a_reshard_of_redis() {
    if Redis.is_installed() {
        reshard_under_load(Redis);
    }
}

#[test]
#[ignore = "slow"]
fn reshard_continues_with_the_promoted_replica() {
    for source_dies in [true, false] {
        let mut cluster = TestCluster::start(3);
        let replica = TestCluster::unjoined(&[Redpoll]).nodes.remove(0);
        fill(&cluster);
        let nodes = cluster.addresses();
        let dies = usize::from(!source_dies);
        done(&["add-node", &address(&replica), &nodes[2], "--replica-of", &nodes[dies]]);
        set_node_timeout(2000, cluster.nodes.iter().chain([&replica]));
        let mut reshard = vec!["reshard", &nodes[2], "--from", &nodes[0], "--to", &nodes[1]];
        reshard.extend(["--slots", "200", "--yes", "--pipeline", "1", "--parallel", "1"]);
        reshard.extend(["--protocol", "classic"]);
        let mut tool = command(&reshard).spawn().expect("the program");
        eventually("some slots have moved", || slots_of(&cluster.nodes[1]) > 5461);
        cluster.nodes[dies].kill();
        assert!(tool.wait().expect("our own child").success());
        let target = if source_dies { &cluster.nodes[1] } else { &replica };
        assert_eq!(slots_of(target), 5461 + 200);
        let alive = cluster.nodes.iter().enumerate().filter(|(index, _)| *index != dies);
        let alive = alive.map(|(_, node)| node).chain([&replica]);
        let keys = || alive.clone().map(|node| node.client().run("DBSIZE").int()).sum::<i64>();
        eventually("every key is there once", || keys() == 4 * 500);
    }
}

#[test]
fn atomic_migration_is_paused_resumed_and_cancelled() {
    let cluster = TestCluster::start(3);
    let nodes = cluster.addresses();
    let mut client = cluster.nodes[0].client();
    let value = "v".repeat(10_000);
    for key in 0..100 {
        assert!(client.run(&format!("SET {{b}}{key} {value}")).is_ok());
    }
    assert!(client.run("CONFIG SET cluster-migration-max-rate 100kb").is_ok());
    let reshard = ["reshard", &nodes[0], "--to", &nodes[1], "--range", "3300", "--yes"];
    let mut tool = command(&reshard).stderr(Stdio::piped()).spawn().expect("the program");
    let list = || done(&["migrations", &nodes[2], "--json"]);
    eventually("the target has keys", || {
        cluster.nodes[1].client().run("CLUSTER COUNTKEYSINSLOT 3300").int() > 0
    });
    // At this rate the migration takes hours, unless it is cancelled.
    assert!(client.run("CONFIG SET cluster-migration-max-rate 10").is_ok());
    eventually("it is under way", || list().contains("\"keys_total\":100"));
    let held = done(&["migrations", &nodes[2], "--do", "pause", "--json"]);
    assert!(held.contains("\"paused\":true"), "{held}");
    let plan = done(&["fix", &nodes[2], "--dry-run"]);
    assert!(!plan.contains("moves its keys"), "the target's keys are not misplaced: {plan}");
    let elsewhere = ["migrations", &nodes[2], "--do", "resume", "--name", "nobody"];
    assert_eq!(run(&elsewhere).code, 2);
    let on = done(&["migrations", &nodes[2], "--do", "resume", "--json"]);
    assert!(on.contains("\"paused\":false"), "{on}");

    done(&["migrations", &nodes[2], "--do", "cancel"]);
    eventually("it has ended", || list() == "[]\n");
    assert_eq!(tool.wait().expect("our own child").code(), Some(1));
    let mut output = String::new();
    tool.stderr.take().expect("a pipe").read_to_string(&mut output).expect("text");
    assert!(output.contains("was cancelled"), "{output}");
    assert_eq!(client.run("DBSIZE"), Value::Int(100), "nor does it go key by key");
}

/// A cluster with one node for each kind and its extra settings.
pub fn cluster_with(nodes: &[(Kind, &[&str])], login: &[&str]) -> Vec<TestServer> {
    let start = |(kind, extra): &(Kind, &[&str])| {
        TestServer::start_kind(*kind, &[&["--cluster-enabled", "yes"], *extra].concat())
    };
    let nodes: Vec<TestServer> = nodes.iter().map(start).collect();
    let addresses: Vec<String> = nodes.iter().map(address).collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    done(&[&["create", "--yes"], login, &addresses].concat());
    nodes
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn keys_of_all_databases_move_with_their_slot() {
    if !Valkey91.is_installed() {
        return;
    }
    let three = ["--cluster-databases", "3"];
    let two = ["--cluster-databases", "2"];
    let nodes = cluster_with(&[(Valkey91, &three), (Valkey91, &three), (Valkey91, &two)], &[]);
    let owner = nodes.iter().position(|node| node.client().run("SET {b}0 zero").is_ok());
    let (first, second) = match owner {
        Some(0) => (&nodes[0], &nodes[1]),
        _ => panic!("the first node owns slot 3300, not {owner:?}"),
    };
    let mut client = first.client();
    for command in ["SELECT 1", "SET {b}1 one", "SELECT 2", "SET {b}2 two"] {
        assert!(client.run(command).is_ok());
    }
    let values = |node: &TestServer| {
        let mut client = node.client();
        [0, 1, 2].map(|database| {
            assert!(client.run(&format!("SELECT {database}")).is_ok());
            client.run(&format!("GET {{b}}{database}")).text()
        })
    };
    let entry = address(first);
    let reshard = |to: &TestServer| {
        let to = address(to);
        run(&["reshard", &entry, "--to", &to, "--range", "3300", "--protocol", "classic", "-y"])
    };

    let refused = reshard(&nodes[2]);
    assert!(refused.code == 1 && refused.err.contains("database 2"), "{refused:?}");
    assert!(!first.client().run("CLUSTER NODES").text().contains('['), "no slot is open");

    assert_eq!(reshard(second).code, 0);
    assert_eq!(values(second), ["zero", "one", "two"]);

    // `fix` finishes a move that another tool has only opened.
    let id = |node: &TestServer| node.client().run("CLUSTER MYID").text();
    assert!(first.client().run(&format!("CLUSTER SETSLOT 3300 IMPORTING {}", id(second))).is_ok());
    assert!(second.client().run(&format!("CLUSTER SETSLOT 3300 MIGRATING {}", id(first))).is_ok());
    done(&["fix", &entry, "--yes"]);
    assert_eq!(values(first), ["zero", "one", "two"]);
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn atomic_reshard_of_valkey_cli_moves_slots() {
    if !Valkey91.is_installed() {
        return;
    }
    let _plain = support::tls::disable(); // valkey-cli gets no TLS options here
    let cluster = TestCluster::start(2);
    assert!(cluster.nodes[0].client().run("SET {06S} in-slot-0").is_ok());
    let [from, to] = [0, 1].map(|at| cluster.nodes[at].client().run("CLUSTER MYID").text());
    let output = Command::new(Valkey91.program("cli"))
        .args(["--cluster", "reshard", &address(&cluster.nodes[0]), "--cluster-slots", "100"])
        .args(["--cluster-from", &from, "--cluster-to", &to, "--cluster-yes"])
        .arg("--cluster-use-atomic-slot-migration")
        .output()
        .expect("valkey-cli");
    assert_eq!(slots_of(&cluster.nodes[1]), 8192 + 100, "{output:?}");
    assert_eq!(cluster.nodes[1].client().run("GET {06S}").text(), "in-slot-0");
}

/// A cluster of one node, with a stream in slot 3300 that some servers would misread.
fn cluster_with_ambiguous_stream(kind: Kind) -> TestCluster {
    let cluster = TestCluster::of(&[kind]);
    let mut client = cluster.nodes[0].client();
    assert!(!client.run(&format!("XADD {{b}} 1-1 f {}", "x".repeat(16_378))).is_error());
    assert!(!client.run("XADD {b} 2-1 f v").is_error());
    cluster
}

#[test]
#[ignore = "slow"]
fn stream_with_an_element_of_16378_bytes_is_moved_safely_or_refused() {
    let pairs = [(Redpoll, Redis), (Redpoll, Redis88), (Redpoll, Valkey91), (Redis, Redis88)];
    for (from, to) in pairs.into_iter().filter(|it| it.0.is_installed() && it.1.is_installed()) {
        let cluster = cluster_with_ambiguous_stream(from);
        let spare = TestCluster::unjoined(&[to]);
        let (source, target) = (&cluster.nodes[0], &spare.nodes[0]);
        let (entry, name) = (address(source), address(target));
        let entries = source.client().run("XRANGE {b} - +");
        if to == Redis88 {
            let attached = run(&["add-node", &name, &entry, "--replica"]);
            assert!(attached.code == 1 && attached.err.contains("would crash"), "{attached:?}");
        }
        done(&["add-node", &name, &entry]);
        let options = ["--range", "3300", "--protocol", "classic", "--yes"];
        let moved = run(&[&["reshard", &entry, "--to", &name], &options[..]].concat());
        let (code, owner) = if from == Redpoll { (0, target) } else { (1, source) };
        assert_eq!(moved.code, code, "{moved:?}");
        assert!(owner.client().run("XRANGE {b} - +") == entries, "{from:?} to {to:?}");
        done(&["check", &entry]);
    }
}

#[test]
#[ignore = "slow"]
fn stream_is_not_moved_to_a_node_whose_replica_would_crash() {
    if !Redis88.is_installed() {
        return;
    }
    let cluster = cluster_with_ambiguous_stream(Redpoll);
    let spare = TestCluster::unjoined(&[Redis, Redis88]);
    let (entry, name) = (address(&cluster.nodes[0]), address(&spare.nodes[0]));
    done(&["add-node", &name, &entry]);
    done(&["reshard", &entry, "--to", &name, "--range", "1", "--yes"]);
    let replica = address(&spare.nodes[1]);
    done(&["add-node", &replica, &entry, "--replica-of", &spare.nodes[0].id()]);
    let moved = run(&["reshard", &entry, "--to", &name, "--range", "3300", "--yes"]);
    assert!(moved.code == 1 && moved.err.contains("could crash a replica"), "{moved:?}");
}

#[test]
#[ignore = "slow"]
fn list_with_an_element_of_16378_bytes_is_not_moved_between_peers_that_disagree() {
    if !Redis88.is_installed() {
        return;
    }
    let cluster = TestCluster::of(&[Redis, Redis88]);
    let (entry, name) = (address(&cluster.nodes[0]), address(&cluster.nodes[1]));
    for (key, slot, size, code) in [("{06S}", "0", 16_377, 0), ("{b}", "3300", 16_378, 1)] {
        let push = format!("RPUSH {key} a {} b => 3", "x".repeat(size));
        cluster.nodes[0].client().check(&push);
        let moved = run(&["reshard", &entry, "--to", &name, "--range", slot, "--yes"]);
        assert!(
            moved.code == code && moved.err.contains("would crash") == (code == 1),
            "{moved:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn redis_replica_that_refuses_setslot_causes_no_warning() {
    if !Redis88.is_installed() {
        return;
    }
    let cluster = TestCluster::start(2);
    let spare = TestCluster::unjoined(&[Redis88]);
    let (entry, replica) = (address(&cluster.nodes[0]), &spare.nodes[0]);
    done(&["add-node", &address(replica), &entry, "--replica-of", &cluster.nodes[0].id()]);
    let options = ["--range", "1", "--protocol", "classic", "--yes"];
    done(&[&["reshard", &entry, "--to", &address(&cluster.nodes[1])], &options[..]].concat());
    eventually("the replica has refused", || info_number(replica, "unexpected_error_replies") > 0);
    let checked = run(&["check", &entry]);
    assert!(checked.code == 0 && !checked.out.contains("has failed to run"), "{checked:?}");
}
