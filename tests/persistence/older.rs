//! Compatibility with the files of the first release, which are in `recorded/`.

use std::fs;
use std::path::{Path, PathBuf};

use redpoll::base::{Millis, Slot};
use redpoll::protocols::parse_nodes_conf;
use support::{Client, Kind, TestServer};

/// DEBUG DIGEST on that release, before and after the writes that only the append-only file has.
const SAVED: &str = "5a8318fe5028e36e0bfa900ffaf66f59a592d250";
const APPENDED: &str = "bcdb5d767c3a9c9671067f1521c8ee5048666065";
/// The original length of the last AOF file. The recorded copy omits its preallocated space.
const INCREMENT_LEN: usize = 1_048_768;
const SPACE_LINE: usize = 64;

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/recorded").join(name)
}

fn text(name: &str) -> String {
    fs::read_to_string(recorded(name)).expect("a recorded text")
}

fn start_with(directives: &[&str], fill: impl Fn(&Path)) -> TestServer {
    let directives = [&["--enable-debug-command", "yes"], directives].concat();
    let mut server = TestServer::stopped(Kind::Redpoll, &directives);
    fill(server.directory());
    server.restart();
    server
}

fn check_values(client: &mut Client) {
    for (command, expected) in [
        ("PEXPIRETIME expires", 4_102_444_800_000_i64),
        ("XLEN stream", 128),
        ("PFCOUNT hll", 503),
        ("ZCARD places", 2),
    ] {
        assert_eq!(client.run(command).to_string(), format!("(integer) {expected}"), "{command}");
    }
    let waiting = client.run("XPENDING stream group").items();
    assert_eq!(waiting[0].to_string(), "(integer) 6");
}

#[test]
fn first_release_snapshot_is_loaded() {
    let server = start_with(&["--save", ""], |directory| {
        fs::copy(recorded("dump.rdb"), directory.join("dump.rdb")).expect("a copy");
    });
    let mut client = server.client();
    assert_eq!(client.run("DEBUG DIGEST").text(), SAVED);
    check_values(&mut client);
}

#[test]
fn first_release_aof_is_loaded_and_continued() {
    let directives = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"];
    let mut server = start_with(&directives, |directory| {
        let to = directory.join("appendonlydir");
        fs::create_dir(&to).expect("a directory");
        for entry in fs::read_dir(recorded("appendonlydir")).expect("a recorded directory") {
            let entry = entry.expect("a file");
            let mut content = fs::read(entry.path()).expect("a recorded file");
            if entry.path().extension().is_some_and(|extension| extension == "aof") {
                let space =
                    |at: usize| if (at + 1).is_multiple_of(SPACE_LINE) { b'\n' } else { b'#' };
                content.extend((content.len()..INCREMENT_LEN).map(space));
            }
            fs::write(to.join(entry.file_name()), content).expect("a copy");
        }
    });
    let digest = |server: &TestServer| server.client().run("DEBUG DIGEST").text();
    assert_eq!(digest(&server), APPENDED);
    assert!(!server.client().run("APPEND text more").is_error());
    let before = digest(&server);
    assert_ne!(before, APPENDED);
    server.kill();
    server.restart();
    assert_eq!(digest(&server), before);
    check_values(&mut server.client());
}

#[test]
fn first_release_users_keep_their_permissions() {
    let server = start_with(&["--aclfile", "users.acl"], |directory| {
        fs::copy(recorded("users.acl"), directory.join("users.acl")).expect("a copy");
    });
    let mut client = server.client();
    let list = client.run("ACL LIST").items();
    let list: Vec<String> = list.iter().map(support::Value::text).collect();
    assert_eq!(list, text("users.acl").lines().collect::<Vec<_>>());
    assert!(client.run("AUTH alice secret").is_ok());
    assert!(client.run("SET app:1 x").is_ok());
    assert!(client.run("SET log:1 x").is_error() && client.run("DEL app:1").is_error());
}

#[test]
fn first_release_nodes_conf_is_parsed() {
    let saved = parse_nodes_conf(&text("nodes.conf"), Millis(1), false).expect("it can be read");
    let saved = saved.expect("a node");
    let slot = |number| Slot::new(number).expect("a slot");
    let table = saved.table;
    let owner = |number| table.owner(slot(number)).map(|node| node.gossip.address.port);
    assert_eq!(
        [0, 5, 6, 5460, 5461, 16383].map(owner),
        [Some(42159), None, Some(42159), Some(42159), Some(54881), Some(33173)]
    );
    let target = table.owner_id(slot(5461)).expect("owned");
    assert_eq!(table.open().migrating.get(&slot(100)), Some(&target));
    assert_eq!(table.open().importing.get(&slot(7000)), Some(&target));
    assert_eq!(
        table.replicas_of(target).map(|node| node.gossip.address.port).collect::<Vec<_>>(),
        [51749]
    );
    assert_eq!((table.me().gossip.address.port, saved.current_epoch.0), (42159, 3));
}
