//! Persistence of users and passwords across a restart, and their visibility to other local users.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use support::TestServer;

/// Starts a node with a configuration file.
fn start_with(file: &Path, directives: &[&str]) -> TestServer {
    let script =
        "file=$0 program=$1 mode=$2; shift 2; exec \"$program\" \"$mode\" \"$file\" \"$@\"";
    TestServer::start_under(&["sh", "-c", script, &file.display().to_string()], directives)
}

#[test]
fn rewritten_config_is_reloaded_and_keeps_its_permissions() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("redis.conf");
    fs::write(&file, "\u{feff}# ours\r\nhz 20 # it's fast\r\n").expect("writable");
    fs::set_permissions(&file, Permissions::from_mode(0o640)).expect("ours");
    let mut server = start_with(&file, &[]);
    let mut client = server.client();
    let commands: [&[&str]; 4] = [
        &["ACL", "SETUSER", "app", "on", ">word", "~k*", "+@all", "-eval"],
        &["ACL", "SETUSER", "guest", "on", "nopass", "(~x +get)", "(+select|1)"],
        &["CONFIG", "SET", "masterauth", "a # 'b' \n"],
        &["CONFIG", "REWRITE"],
    ];
    for command in commands {
        let reply = client.call(command);
        assert!(reply.is_ok(), "{command:?}: {reply}");
    }
    let reported = |server: &TestServer| {
        let mut client = server.client();
        ["ACL LIST", "CONFIG GET masterauth", "CONFIG GET hz"].map(|line| client.run(line))
    };
    let before = reported(&server).map(|reply| reply.to_string());
    server.stop();
    let written = fs::read_to_string(&file).expect("text");
    assert!(written.starts_with("# ours\r\nhz 20 # it's fast\r\n"), "{written}");
    let mode = fs::metadata(&file).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
    server.restart();
    assert_eq!(reported(&server).map(|reply| reply.to_string()), before);
}

#[test]
fn requirepass_overrides_nopass_of_the_default_user() {
    let server = TestServer::start(&[]);
    let mut admin = server.client();
    let mut set = |args: &[&str]| assert!(admin.call(args).is_ok(), "{args:?}");
    let is_open = || server.client().run("PING").to_string() == "+PONG";
    set(&["CONFIG", "SET", "requirepass", "x"]);
    set(&["AUTH", "x"]);
    set(&["ACL", "SETUSER", "default", "nopass"]);
    assert!(is_open());
    set(&["CONFIG", "SET", "requirepass", "x"]);
    assert!(!is_open());
    set(&["CONFIG", "SET", "requirepass", ""]);
    assert!(is_open());
    set(&["ACL", "SETUSER", "default", "resetpass", ">other"]);
    set(&["CONFIG", "SET", "requirepass", ""]);
    assert!(!is_open(), "an unchanged requirepass must not remove the password");
}

#[test]
fn the_process_list_does_not_show_passwords() {
    let server = TestServer::start(&["--masterauth", "hunter2", "--hz", "20"]);
    let shown = fs::read(format!("/proc/{}/cmdline", server.pid())).expect("it runs");
    let shown = String::from_utf8_lossy(&shown).replace('\0', " ");
    assert!(shown.ends_with("--masterauth ******* --hz 20 "), "{shown}");
    let known = server.client().run("CONFIG GET masterauth");
    assert_eq!(known.items()[1].text(), "hunter2");
}
