//! Redpoll starts with the files that Redis 8.8 and Valkey 9.1 write or ship.

use std::fs;
use std::path::Path;

use support::{Client, Kind, Program, TestSentinel, TestServer, binary, eventually, free_port};

use crate::newer_servers::check;

const PEERS: [&str; 2] = ["redis88", "valkey91"];

fn recorded(name: &str) -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/newer_servers/recorded");
    fs::read_to_string(directory.join(name)).expect("a recorded file")
}

/// Starts redpoll with a configuration file of this text, in `directory`.
fn start_with(directory: &Path, text: &str) -> (Program, Client) {
    fs::write(directory.join("server.conf"), text).expect("a writable directory");
    let program = binary();
    let port = free_port();
    let own = format!("server server.conf --bind 127.0.0.1 --dir . --pidfile pid --port {port}");
    let args: Vec<&str> = [program.as_str()].into_iter().chain(own.split(' ')).collect();
    let mut program = Program::start(directory, &args);
    let client = program.connect(port);
    (program, client)
}

/// Both peers have a user `app` who may not run SET, and a user `reader`.
fn check_users(client: &mut Client) {
    check(client, "AUTH app word => +OK\nINCR app:n => 1");
    assert!(client.run("SET app:n 1").is_error_of("NOPERM"));
    check(client, "AUTH reader word => +OK");
    assert!(client.run("INCR app:n").is_error_of("NOPERM"));
}

#[test]
fn rewritten_configuration_files_are_read_and_rewritten() {
    let expected = [
        ("maxmemory-policy", "allkeys-lrm", "array-slice-size", "are not published"),
        ("shutdown-on-sigterm", "safe failover", "cluster-message-gossip-perc", "written as text"),
    ];
    for (peer, (setting, value, ignored, warning)) in PEERS.into_iter().zip(expected) {
        let directory = tempfile::tempdir().expect("a directory");
        let mut text = recorded(&format!("{peer}.conf"));
        for _ in ["the peer's file", "that file after CONFIG REWRITE"] {
            let (program, mut client) = start_with(directory.path(), &text);
            check(&mut client, &format!("CONFIG GET {setting} => [\"{setting}\", \"{value}\"]"));
            check(&mut client, "CONFIG REWRITE => +OK");
            check_users(&mut client);
            eventually("the log names what is ignored", || {
                program.output().contains(ignored) && program.output().contains(warning)
            });
            text = fs::read_to_string(directory.path().join("server.conf")).expect("the file");
        }
    }
}

#[test]
fn the_stock_file_of_redis_is_read() {
    if !Kind::Redis88.is_installed() {
        return;
    }
    let program = Kind::Redis88.program("server");
    let prefix = Path::new(&program).ancestors().nth(2).expect("PREFIX/bin/redis-server");
    let text = fs::read_to_string(prefix.join("etc/redis.conf")).expect("the package has it");
    let directory = tempfile::tempdir().expect("a directory");
    check(&mut start_with(directory.path(), &text).1, "PING => +PONG");
}

#[test]
fn users_files_are_read_and_saved() {
    for peer in PEERS {
        let mut server = TestServer::stopped(Kind::Redpoll, &["--aclfile", "users.acl"]);
        let text = recorded(&format!("{peer}.acl"));
        fs::write(server.directory().join("users.acl"), text).expect("a writable directory");
        server.restart();
        check(&mut server.client(), "ACL SAVE => +OK\nACL LOAD => +OK");
        let mut client = server.client();
        check_users(&mut client);
        assert_eq!(client.run("GET app:n").is_error_of("NOPERM"), peer == "valkey91");
    }
}

#[test]
fn nodes_files_are_read() {
    for peer in PEERS {
        let mut server = TestServer::stopped(Kind::Redpoll, &["--cluster-enabled", "yes"]);
        let text = recorded(&format!("{peer}-nodes.conf"));
        fs::write(server.directory().join("nodes.conf"), &text).expect("a writable directory");
        server.restart();
        let mut client = server.client();
        assert_eq!(client.run("CLUSTER MYID").text(), text[..40]);
        eventually("the node serves its slots", || client.run("SET k v").is_ok());
    }
}

#[test]
fn sentinel_files_are_read() {
    let primary = TestServer::start(&[]);
    let port = primary.port().to_string();
    for peer in PEERS {
        let text = recorded(&format!("{peer}-sentinel.conf")).replace("PRIMARY_PORT", &port);
        let sentinel = TestSentinel::start(Kind::Redpoll, &text);
        let mut client = sentinel.client();
        assert!(text.contains(&client.run("SENTINEL MYID").text()));
        assert_eq!(client.run("SENTINEL GET-MASTER-ADDR-BY-NAME shop").items()[1].text(), port);
        check(&mut client, "SENTINEL FLUSHCONFIG => +OK");
        assert!(sentinel.file().contains("-reboot-down-after-period shop 5000"));
    }
}
