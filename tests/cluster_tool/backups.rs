//! `restore` verifies a backup before it writes, and overwrites only what it is told to.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use support::{TestCluster, TestServer, redis_cli};
use tempfile::TempDir;

use crate::{done, has_redis, run};

/// Runs a command on every node; the owner of its key accepts it.
fn on_all(cluster: &TestCluster, command: &[&str]) {
    let accepted = cluster.nodes.iter().filter(|node| !node.client().call(command).is_error());
    assert!(accepted.count() > 0, "{command:?}");
}

fn keys(cluster: &TestCluster) -> i64 {
    cluster.nodes.iter().map(|node| node.client().run("DBSIZE").int()).sum()
}

/// A cluster with 20 keys, its first node's address, and an empty directory.
fn filled() -> (TestCluster, String, TempDir) {
    let cluster = TestCluster::start(3);
    (0..20).for_each(|number| on_all(&cluster, &["SET", &format!("key{number}"), "balance=1"]));
    let node = cluster.addresses().remove(0);
    (cluster, node, tempfile::tempdir().expect("a directory"))
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).expect("a backup").map(|entry| entry.expect("a file").path()).collect()
}

#[test]
fn a_backup_with_any_file_damaged_fails_verification_and_restores_nothing() {
    let (cluster, node, directory) = filled();
    let backup = text(directory.path());
    done(&["backup", &node, backup]);
    assert!(done(&["verify-backup", backup]).contains("20 keys in 3"));
    on_all(&cluster, &["FLUSHALL"]);
    let other = TestServer::start(&[]);
    assert!(other.client().run("SAVE").is_ok());
    let other = fs::read(other.folder().join("dump.rdb")).expect("a snapshot");
    for file in files_in(directory.path()) {
        assert_eq!(fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);
        let intact = fs::read(&file).expect("a file");
        let mut flipped = intact.clone();
        flipped[intact.len() - 12] ^= 0x80;
        for damaged in [&flipped[..], &intact[..intact.len() / 2], &other] {
            fs::write(&file, damaged).expect("a writable file");
            assert_eq!(run(&["verify-backup", backup]).code, 1, "{file:?}");
            let restored = run(&["restore", &node, backup, "--replace"]);
            assert!(
                restored.code == 1 && restored.err.contains("nothing was restored"),
                "{restored:?}"
            );
            assert_eq!(keys(&cluster), 0);
        }
        fs::write(&file, intact).expect("a writable file");
    }
    done(&["restore", &node, backup]);
    assert_eq!(keys(&cluster), 20);
}

#[test]
fn a_function_library_is_replaced_only_on_request() {
    let (cluster, node, directory) = filled();
    let backup = text(directory.path());
    let load = |version: i64| {
        let code = format!(
            "#!lua name=app\nredis.register_function('v', function() return {version} end)"
        );
        on_all(&cluster, &["FUNCTION", "LOAD", "REPLACE", &code]);
    };
    let runs =
        |version| cluster.nodes.iter().all(|it| it.client().run("FCALL v 0").int() == version);
    on_all(&cluster, &["FLUSHALL"]);
    load(1);
    done(&["backup", &node, backup]);
    done(&["restore", &node, backup]);
    load(2);
    let kept = run(&["restore", &node, backup]);
    assert!(kept.code == 1 && kept.err.contains("1 function libraries") && runs(2), "{kept:?}");
    done(&["restore", &node, backup, "--replace"]);
    assert!(runs(1));
}

#[test]
fn one_database_of_a_snapshot_is_restored() {
    let source = TestServer::start(&[]);
    let mut client = source.client();
    for command in ["SET zero 0", "SELECT 3", "SET three 3", "SAVE"] {
        assert!(client.run(command).is_ok());
    }
    let cluster = TestCluster::start(2);
    let node = cluster.addresses().remove(0);
    done(&["restore", &node, text(&source.folder().join("dump.rdb")), "--database", "3"]);
    let listed = done(&["call", &node, "KEYS", "*"]);
    assert!(listed.contains("three") && !listed.contains("zero"), "{listed}");
}

#[test]
fn a_backup_of_redis_cli_is_restored() {
    if !has_redis() {
        return;
    }
    let (cluster, node, directory) = filled();
    let backup = text(directory.path());
    let (is_ok, printed) = redis_cli(&["--cluster", "backup", &node, backup]);
    assert!(is_ok, "{printed}");
    on_all(&cluster, &["FLUSHALL"]);
    done(&["restore", &node, backup]);
    assert_eq!(keys(&cluster), 20);
    let is_snapshot = |file: &PathBuf| file.extension().is_some_and(|it| it == "rdb");
    let snapshot = files_in(directory.path()).into_iter().find(is_snapshot).expect("a snapshot");
    fs::remove_file(snapshot).expect("a file");
    assert_eq!(run(&["verify-backup", backup]).code, 1);
}
