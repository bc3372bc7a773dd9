//! Helpers for the files that earlier releases wrote.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use support::{Client, Kind, TestServer};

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

pub fn has_info(server: &TestServer, line: &str) -> bool {
    server.client().run("INFO replication").text().contains(line)
}
