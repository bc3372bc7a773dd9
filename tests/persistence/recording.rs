//! Helpers for the files that earlier releases wrote.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use support::{Client, Kind, TestServer, Value, eventually, expect_ok};

/// The recorded data that a digest does not cover: functions, expiry times and consumer groups.
pub const BEYOND_DIGEST: &[(&str, &str)] = &[
    ("FCALL stock 1 hash", "7"),
    ("FCALL_RO answer 0", "42"),
    ("PEXPIRETIME expires", "4102444800000"),
    ("HPEXPIRETIME session FIELDS 1 token", "4102444800000"),
    ("XPENDING stream group", "reader"),
];

/// The files of one release, in the directory of that name under `recorded/`.
pub struct Recording(pub &'static str);

impl Recording {
    pub fn path(&self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/persistence/recorded")
            .join(self.0)
            .join(name)
    }

    pub fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a recorded text")
    }

    /// A recorded text in which each of the ports is replaced by one that this test owns.
    pub fn with_own_ports(&self, name: &str, ports: &BTreeMap<u16, u16>) -> String {
        let replace = |token: &str| {
            let (number, rest) =
                token.split_at(token.trim_end_matches([' ', '\n', '@', ',']).len());
            let port = number.parse().ok().and_then(|port| ports.get(&port));
            port.map_or(token.to_owned(), |port| format!("{port}{rest}"))
        };
        self.text(name).split_inclusive([' ', '\n', '@', ',', ':']).map(replace).collect()
    }

    pub fn copy(&self, from: &str, to: PathBuf) {
        fs::create_dir_all(to.parent().expect("a directory")).expect("a directory");
        fs::write(to, fs::read(self.path(from)).expect("a recorded file")).expect("a copy");
    }

    /// The stopped nodes of the shard in `shard/`, with the directives `more`. The primary was
    /// killed, and the replicas were shut down. The first AOF has an RDB base and preallocated
    /// space, and the second a base of commands. The third node has a snapshot.
    pub fn shard(&self, first: u16, more: &str) -> [TestServer; 3] {
        let common = "--cluster-enabled yes --cluster-node-timeout 2000 --min-replicas-to-ack 1 \
                      --repl-diskless-sync-delay 0 --enable-debug-command yes --shutdown-timeout 0";
        let kinds = ["--appendonly yes --appendfsync always", "--appendonly yes", "--save 3600 1"];
        let nodes = kinds.map(|kind| {
            let line = format!("{common} {kind} {more}");
            TestServer::stopped(Kind::Redpoll, &Vec::from_iter(line.split_whitespace()))
        });
        self.copy_shard(first, &nodes);
        nodes
    }

    /// Whether a node's DEBUG DIGEST is the one in the file `digest`.
    pub fn has_data(&self, node: &TestServer) -> bool {
        node.client().run("DEBUG DIGEST").to_string().contains(self.text("digest").trim())
    }

    /// Starts a shard's member without the others, and asserts that it is intact and has the data.
    pub fn assert_intact_alone(&self, node: &mut TestServer) {
        for _ in ["from the old files", "from the continued files"] {
            node.restart();
            eventually("the member is intact", || has_info(node, "shard_whole:1"));
            assert!(self.has_data(node) && has_info(node, "shard_protocol:2"));
            node.stop();
        }
    }

    /// Starts a shard, and waits until it takes writes and all its nodes have the data.
    pub fn resume(&self, nodes: &mut [TestServer; 3]) {
        nodes.iter_mut().for_each(TestServer::restart);
        eventually("the shard takes writes, and all nodes have the data", || {
            nodes.iter().any(|node| node.client().run("SET text hello").is_ok())
                && nodes.iter().filter(|node| has_info(node, "link_status:up")).count() == 2
                && nodes.iter().all(|node| self.has_data(node))
        });
    }

    /// A new cluster of one node with the directives `more`, and with the backup in this directory.
    pub fn restored(&self, directory: &str, more: &[&str]) -> TestServer {
        let node = start_with(&[&["--cluster-enabled", "yes"], more].concat(), |_| {});
        expect_ok(&node, "CLUSTER ADDSLOTSRANGE 0 16383");
        support::wait_until_up(&[&node]);
        let backup = self.path(directory).display().to_string();
        let args = ["cluster", "restore", &node.address().to_string(), &backup, "--yes"];
        let (is_ok, printed) = support::run_to_end(&support::binary(), &args);
        assert!(is_ok, "{printed}");
        node
    }

    /// Copies the recorded files in `shard/` to `nodes`. The recorded ports start at `first`.
    pub fn copy_shard(&self, first: u16, nodes: &[TestServer]) {
        let own = |(old, node): (u16, &TestServer)| {
            [(old, node.port()), (old + 10_000, node.port() + 10_000)]
        };
        let ports = (first..).zip(nodes).flat_map(own).collect();
        for (old, node) in (first..).zip(nodes) {
            self.copy_data(&format!("shard/{old}"), node.directory());
            let text = self.with_own_ports(&format!("shard/{old}/nodes.conf"), &ports);
            fs::write(node.directory().join("nodes.conf"), text).expect("a copy");
        }
    }

    /// Copies the data files of a recorded shard member.
    pub fn copy_data(&self, from: &str, to: &Path) {
        for entry in fs::read_dir(self.path(from)).expect("a recorded directory").flatten() {
            let name = entry.file_name().into_string().expect("a plain name");
            if entry.path().is_dir() {
                self.copy_data(&format!("{from}/{name}"), &to.join(&name));
            } else if !name.ends_with(".conf") {
                self.copy(&format!("{from}/{name}"), to.join(&name));
            }
        }
    }
}

pub fn start_with(directives: &[&str], fill: impl Fn(&TestServer)) -> TestServer {
    let directives = [&["--enable-debug-command", "yes"], directives].concat();
    let mut server = TestServer::stopped(Kind::Redpoll, &directives);
    fill(&server);
    server.restart();
    server
}

#[track_caller]
pub fn assert_replies(client: &mut Client, replies: &[(&str, &str)]) {
    for (command, expected) in replies {
        let reply = client.run(command).to_string();
        assert!(reply.contains(expected), "{command}: {reply}");
    }
}

/// Asserts [`BEYOND_DIGEST`] for the primaries into which a backup was restored.
pub fn assert_restored_beyond_digest(owners: &[&TestServer]) {
    for (command, expected) in BEYOND_DIGEST {
        let mut replies = owners.iter().map(|owner| owner.client().run(command));
        let has_it = |reply: Value| match (&reply, expected.parse::<i64>()) {
            // The tool sends a key's remaining lifetime, so the time in transit is added to it.
            (Value::Int(at), Ok(saved)) if command.starts_with("PEXPIRETIME") => {
                at.abs_diff(saved) < support::DEFAULT_TIMEOUT.as_millis() as u64
            }
            _ => !reply.is_error() && reply.to_string().contains(expected),
        };
        assert!(replies.any(has_it), "{command}");
    }
}

pub fn has_info(server: &TestServer, line: &str) -> bool {
    server.client().run("INFO replication").text().contains(line)
}
