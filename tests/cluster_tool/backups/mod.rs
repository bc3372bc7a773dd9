//! `backup`, `verify-backup` and `restore`.

mod files;
mod moving;
mod seeded;
mod target;
mod values;

use std::path::Path;
use std::process::{Child, Stdio};

use support::{Kind, TestCluster, TestServer, call_pipelined};
use tempfile::TempDir;

use crate::cluster_tool::{Run, address, command, done};

/// Runs a command on every node; the owner of its key accepts it.
fn on_all(cluster: &TestCluster, command: &[&str]) {
    let accepted = cluster.nodes.iter().filter(|node| !node.client().call(command).is_error());
    assert!(accepted.count() > 0, "{command:?}");
}

fn keys(cluster: &TestCluster) -> i64 {
    cluster.nodes.iter().map(|node| node.client().run("DBSIZE").int()).sum()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// The server kinds among `kinds` that are installed.
fn installed<const N: usize>(kinds: [Kind; N]) -> impl Iterator<Item = Kind> {
    kinds.into_iter().filter(|kind| kind.is_installed())
}

/// Sets the keys `{prefix}0`, `{prefix}1`, ... on a server that owns all of them.
fn fill(node: &TestServer, prefix: &str, count: usize, value: &str) {
    let names: Vec<String> = (0..count).map(|number| format!("{prefix}{number}")).collect();
    let commands: Vec<_> =
        names.iter().map(|it| vec![b"SET", it.as_bytes(), value.as_bytes()]).collect();
    assert!(call_pipelined(&mut node.client(), &commands).iter().all(support::Value::is_ok));
}

/// Backs up the cluster of `node`.
#[track_caller]
fn backup_of(node: &TestServer) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    done(&["backup", &address(node), text(directory.path())]);
    directory
}

/// Restores a backup into an empty cluster of one node.
#[track_caller]
fn restored(backup: &Path) -> TestServer {
    let node = TestCluster::start(1).nodes.remove(0);
    done(&["restore", &address(&node), text(backup)]);
    node
}

/// A running tool process, which is killed on drop.
struct Background(Option<Child>);

impl Background {
    fn start(args: &[&str]) -> Background {
        let child = command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        Background(Some(child.expect("the program")))
    }

    fn has_ended(&mut self) -> bool {
        self.0.as_mut().is_none_or(|child| child.try_wait().expect("a child").is_some())
    }

    fn wait(mut self) -> Run {
        let output = self.0.take().expect("a child").wait_with_output().expect("its output");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let code = output.status.code().expect("an exit code");
        Run { code, out: text(&output.stdout), err: text(&output.stderr) }
    }

    #[track_caller]
    fn succeeds(self) -> Run {
        let run = self.wait();
        assert_eq!(run.code, 0, "{}{}", run.out, run.err);
        run
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            child.kill().and_then(|()| child.wait()).expect("a child");
        }
    }
}
