//! Slots move while applications use them, and the tool is killed on the way.

use std::io::Read;
use std::process::Stdio;
use std::sync::atomic::AtomicBool;

use support::Kind::{Redis, Redpoll};
use support::{Kind, Stop, TestCluster, TestServer, Value, eventually, suspect_after};

use crate::application::Application;
use crate::{address, command, done, has_redis, run};

/// How many slots a node owns.
fn slots_of(node: &TestServer) -> usize {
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

fn nobody_notices_a_reshard(kind: Kind) {
    let cluster = TestCluster::of(&[kind; 3]);
    fill(&cluster);
    let (from, to) = (&cluster.nodes[0], &cluster.nodes[2]);
    let before = slots_of(to);
    let stop = AtomicBool::new(false);
    let (from, to) = (address(from), address(to));
    let reshard = ["reshard", &from, "--from", &from, "--to", &to, "--slots", "300", "--yes"];
    let worked = std::thread::scope(|scope| {
        // The threads end when this is dropped, also if something fails in between.
        let end = Stop(&stop);
        let application = |number: usize| {
            // Tags in the slots that move first: 0 to 299.
            let tags = (0..).map(|n| format!("t{n}"));
            let tag = tags.filter(|tag| usize::from(slot(tag)) < 300).nth(number).expect("tags");
            scope.spawn(|| Application::new(tag, cluster.nodes[0].port()).work(&stop))
        };
        let working: Vec<_> = (0..3).map(application).collect();
        let slowly =
            [&reshard[..], &["--pipeline", "1", "--parallel", "1", "--protocol", "classic"]]
                .concat();
        let mut killed = command(&slowly).spawn().expect("the program");
        eventually("some slots have moved", || slots_of(&cluster.nodes[2]) > before);
        killed.kill().expect("our own child");
        killed.wait().expect("our own child");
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

fn slot(tag: &str) -> u16 {
    redpoll::base::Slot::of(tag.as_bytes()).number()
}

#[test]
fn nobody_notices_a_reshard_of_redpoll() {
    nobody_notices_a_reshard(Redpoll);
}

#[test]
fn nobody_notices_a_reshard_of_redis() {
    if has_redis() {
        nobody_notices_a_reshard(Redis);
    }
}

#[test]
fn a_reshard_goes_on_with_who_takes_a_lost_nodes_place() {
    for source_dies in [true, false] {
        let mut cluster = TestCluster::start(3);
        let replica = TestCluster::apart(&[Redpoll]).nodes.remove(0);
        fill(&cluster);
        let nodes = cluster.addresses();
        let dies = usize::from(!source_dies);
        done(&["add-node", &address(&replica), &nodes[2], "--replica-of", &nodes[dies]]);
        suspect_after(2000, cluster.nodes.iter().chain([&replica]));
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
fn a_rebalance_follows_weights_and_goes_on_with_its_plan() {
    let cluster = TestCluster::start(3);
    let nodes = cluster.addresses();
    let level = done(&["rebalance", &nodes[0]]);
    assert!(level.contains("nothing to move"), "{level}");

    let folder = tempfile::tempdir().expect("a folder");
    let plan = folder.path().join("plan.json").to_string_lossy().into_owned();
    // 16384 parts of which the first node gives up 61.
    let weight = format!("{}={}", nodes[0], 5400.0 / 5492.0);
    let mut rebalance = vec!["rebalance", &nodes[1], "--weight", &weight, "--threshold", "0.1"];
    rebalance.extend(["--plan", &plan]);
    let dry = done(&[&rebalance[..], &["--dry-run"]].concat());
    assert!(dry.contains("more than its share"), "{dry}");
    assert_eq!(slots_of(&cluster.nodes[0]), 5461, "nothing has moved");
    let text = std::fs::read_to_string(&plan).expect("the plan was kept");
    assert!(text.contains("\"reason\": \"balance\""), "{text}");

    // Whatever is asked for now, the plan comes first.
    let kept = done(&["rebalance", &nodes[1], "--plan", &plan, "--yes", "--json"]);
    assert!(kept.contains("\"moved\":true"), "{kept}");
    assert_eq!(slots_of(&cluster.nodes[0]), 5400);
    assert!(!std::path::Path::new(&plan).exists(), "it is carried out");
}

#[test]
fn a_rebalance_spreads_bytes_and_load() {
    for by in ["bytes", "load"] {
        let cluster = TestCluster::start(3);
        let first = &cluster.nodes[0];
        let tags = (0..).map(|n| format!("t{n}")).filter(|tag| slot(tag) < 5000).take(60);
        let mut all: Vec<Application> =
            tags.map(|tag| Application::new(tag, first.port())).collect();
        all.iter_mut().for_each(Application::round);
        let mut tool = command(&["rebalance", &address(first), "--by", by, "--yes"]);
        let mut tool = tool.spawn().expect("the program");
        while tool.try_wait().expect("our own child").is_none() {
            all.iter_mut().for_each(Application::round);
        }
        assert!(tool.wait().expect("our own child").success(), "{by}");
        eventually("each node has a part of what one had", || {
            let keys = cluster.nodes.iter().map(|node| node.client().run("DBSIZE").int());
            keys.clone().all(|keys| keys > 0) && keys.sum::<i64>() == 4 * 60
        });
    }
}

#[test]
fn whole_slots_on_their_way_are_held_and_called_back() {
    let cluster = TestCluster::start(3);
    let nodes = cluster.addresses();
    let mut client = cluster.nodes[0].client();
    let value = "v".repeat(10_000);
    for key in 0..100 {
        assert!(client.run(&format!("SET {{b}}{key} {value}")).is_ok());
    }
    // Ten seconds, if nobody stops it.
    assert!(client.run("CONFIG SET cluster-migration-max-rate 100kb").is_ok());
    let reshard = ["reshard", &nodes[0], "--to", &nodes[1], "--range", "3300", "--yes"];
    let mut tool = command(&reshard).stderr(Stdio::piped()).spawn().expect("the program");
    let list = || done(&["migrations", &nodes[2], "--json"]);
    eventually("it is under way", || list().contains("\"keys_total\":100"));
    let held = done(&["migrations", &nodes[2], "--do", "pause", "--json"]);
    assert!(held.contains("\"paused\":true"), "{held}");
    let elsewhere = ["migrations", &nodes[2], "--do", "resume", "--name", "nobody"];
    assert_eq!(run(&elsewhere).code, 2);
    let on = done(&["migrations", &nodes[2], "--do", "resume", "--json"]);
    assert!(on.contains("\"paused\":false"), "{on}");

    done(&["migrations", &nodes[2], "--do", "cancel"]);
    eventually("it has ended", || list() == "[]\n");
    assert_eq!(tool.wait().expect("our own child").code(), Some(1));
    let mut said = String::new();
    tool.stderr.take().expect("a pipe").read_to_string(&mut said).expect("text");
    assert!(said.contains("was cancelled"), "{said}");
    assert_eq!(client.run("DBSIZE"), Value::Int(100), "nor does it go key by key");
}

#[test]
fn a_declined_plan_is_not_kept_for_a_later_call() {
    let cluster = TestCluster::start(2);
    let (nodes, directory) = (cluster.addresses(), tempfile::tempdir().expect("a directory"));
    let (plan, weight) = (directory.path().join("plan.json"), format!("{}=0", nodes[1]));
    let declined =
        run(&["rebalance", &nodes[0], "--weight", &weight, "--plan", &plan.to_string_lossy()]);
    assert!(declined.code == 4 && !plan.exists(), "{declined:?}");
}
