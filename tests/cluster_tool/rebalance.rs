//! `rebalance`: its measures, heavy slots and plan files.

use std::process::Stdio;

use support::{TestCluster, eventually};

use crate::cluster_tool::application::Application;
use crate::cluster_tool::moves::{slot, slots_of};
use crate::cluster_tool::{address, command, done, run};

#[test]
fn rebalance_follows_weights_and_resumes_its_plan() {
    let cluster = TestCluster::start(3);
    let nodes = cluster.addresses();
    let level = done(&["rebalance", &nodes[0]]);
    assert!(level.contains("nothing to move"), "{level}");

    let directory = tempfile::tempdir().expect("a directory");
    let plan = directory.path().join("plan.json").to_string_lossy().into_owned();
    // With this weight, the first node gives up 61 of its 5461 slots.
    let weight = format!("{}={}", nodes[0], 5400.0 / 5492.0);
    let mut rebalance = vec!["rebalance", &nodes[1], "--weight", &weight, "--threshold", "0.1"];
    rebalance.extend(["--plan", &plan]);
    let dry = done(&[&rebalance[..], &["--dry-run"]].concat());
    assert!(dry.contains("more than its share"), "{dry}");
    assert_eq!(slots_of(&cluster.nodes[0]), 5461, "nothing has moved");
    let text = std::fs::read_to_string(&plan).expect("the plan was kept");
    assert!(text.contains("\"reason\": \"balance\""), "{text}");

    // Without options of its own, the call resumes the plan.
    let kept = done(&["rebalance", &nodes[1], "--plan", &plan, "--yes", "--json"]);
    assert!(kept.contains("\"moved\":true"), "{kept}");
    assert_eq!(slots_of(&cluster.nodes[0]), 5400);
    assert!(!std::path::Path::new(&plan).exists(), "it is carried out");

    // Repeating the call does not replace the finished plan's goal by the default one.
    let weight = format!("{}=0.9", nodes[0]);
    done(&["rebalance", &nodes[1], "--weight", &weight, "--plan", &plan, "--yes"]);
    let weighted = slots_of(&cluster.nodes[0]);
    let repeated = done(&["rebalance", &nodes[1], "--plan", &plan, "--yes"]);
    assert!(repeated.contains("is finished"), "{repeated}");
    assert_eq!(slots_of(&cluster.nodes[0]), weighted);
    let asked = done(&["rebalance", &nodes[1], "--by", "slots", "--plan", &plan, "--dry-run"]);
    assert!(asked.contains("would move"), "{asked}");
}

#[test]
#[ignore = "slow"]
fn rebalance_spreads_bytes_and_load() {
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
fn heavy_slot_is_reported_and_the_other_keys_are_balanced() {
    let cluster = TestCluster::start(3);
    let [mut heavy, mut light] = [0, 1].map(|at| cluster.nodes[at].client());
    for key in 0..300 {
        assert!(heavy.run(&format!("SET {{b}}{key} 1")).is_ok());
    }
    let keys = (0..).map(|n| format!("k{n}")).filter(|key| (5461..10_000).contains(&slot(key)));
    for key in keys.take(100) {
        assert!(light.run(&format!("SET {key} 1")).is_ok());
    }
    let entry = address(&cluster.nodes[0]);
    let output = done(&["rebalance", &entry, "--by", "keys", "--yes"]);
    assert!(output.contains("slot 3300 has 300 keys"), "{output}");
    eventually("the light keys are shared", || {
        cluster.nodes.iter().map(|node| node.client().run("DBSIZE").int()).eq([300, 50, 50])
    });
    let ranges = heavy.run("CLUSTER SLOTS").items().len();
    assert!(ranges <= 5, "the slots moved as a range, but there are {ranges}");
    let again = done(&["rebalance", &entry, "--by", "keys", "--json"]);
    assert!(again.contains(r#""slots":0"#) && again.contains(r#""slot":3300"#), "{again}");
}

#[test]
fn declined_or_outdated_plan_is_not_performed() {
    let cluster = TestCluster::start(2);
    let nodes = cluster.addresses();
    let directory = tempfile::tempdir().expect("a directory");
    let plan = directory.path().join("plan.json");
    let path = plan.to_string_lossy();
    let drain = format!("{}=0", nodes[1]);
    let rebalance = ["rebalance", &nodes[0], "--plan", &path];
    let draining = [&rebalance[..], &["--weight", &drain]].concat();
    let dry_run = [&draining[..], &["--dry-run"]].concat();

    let declined = run(&draining);
    assert!(declined.code == 4 && !plan.exists(), "{declined:?}");

    let mut tool = command(&draining);
    let mut tool = tool.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program");
    let prompt = tool.stderr.as_mut().expect("a pipe");
    std::io::Read::read_exact(prompt, &mut [0; 4]).expect("the prompt");
    tool.kill().expect("our own child");
    tool.wait().expect("our own child");
    assert!(!plan.exists(), "a plan that was never confirmed is not saved");

    done(&dry_run);
    let declined = run(&draining);
    assert!(declined.out.contains("resuming") && declined.code == 4, "{declined:?}");
    assert!(!plan.exists() && directory.path().join("plan.json.declined").exists());

    done(&dry_run);
    done(&[&rebalance[..], &["--weight", &format!("{}=3", nodes[1]), "--yes"]].concat());
    assert_eq!(slots_of(&cluster.nodes[1]), 12_288);
    assert!(!plan.exists());
}

#[test]
fn plan_file_without_its_options_is_resumed() {
    let cluster = TestCluster::start(2);
    let nodes = cluster.addresses();
    let directory = tempfile::tempdir().expect("a directory");
    let [from, to] = [0, 1].map(|at| cluster.nodes[at].client().run("CLUSTER MYID").text());
    let plan = directory.path().join("plan.json");
    let line = serde_json::json!({
        "from": from, "to": to, "slots": "0-9", "count": 10, "size": 10, "reason": "balance"
    });
    let rebalance = |lines: &[&serde_json::Value]| {
        let text = serde_json::json!({ "version": 1, "moves": lines }).to_string();
        std::fs::write(&plan, text).expect("a file");
        run(&["rebalance", &nodes[0], "--by", "keys", "--plan", &plan.to_string_lossy(), "-y"])
    };
    let invalid = rebalance(&[&line, &line]);
    assert!(invalid.code == 2 && invalid.err.contains("listed twice"), "{invalid:?}");
    let resumed = rebalance(&[&line]);
    assert!(resumed.code == 0 && resumed.err.contains("are ignored"), "{resumed:?}");
    assert_eq!(slots_of(&cluster.nodes[1]), 8192 + 10);
}

#[test]
fn slots_move_only_from_the_named_sources() {
    let cluster = TestCluster::start(3);
    let nodes = cluster.addresses();
    let directory = tempfile::tempdir().expect("a directory");
    let plan = directory.path().join("plan.json").to_string_lossy().into_owned();
    let [first, third] = [0, 2].map(|at| format!("{}=0", nodes[at]));
    done(&["rebalance", &nodes[0], "--weight", &first, &third, "--plan", &plan, "--dry-run"]);

    let range = ["--from", &nodes[0], "--to", &nodes[2], "--range", "5460-5461", "--yes"];
    assert!(done(&[&["reshard", &nodes[0]], &range[..]].concat()).contains("5461 stay"));
    assert_eq!(slots_of(&cluster.nodes[0]), 5460);
    let before = slots_of(&cluster.nodes[1]);
    let outdated = run(&["rebalance", &nodes[0], "--plan", &plan, "--yes"]);
    assert!(outdated.code == 2 && outdated.err.contains("slot 5460 now belongs"), "{outdated:?}");
    assert_eq!(slots_of(&cluster.nodes[1]), before);
}
