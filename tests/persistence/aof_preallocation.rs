//! AOF preallocation (`aof-space-ahead`), and recovery of a preallocated file after a crash.

use std::fs;
use std::path::Path;

use support::{TestServer, Value, eventually, run_to_end, start_oracle};

use crate::persistence::aof_dataset::{add, digest, files, fill, info, rewrite};
use crate::persistence::aof_files::{ALWAYS, last_file, refusal};

/// The total size of the files, and the written size that INFO reports.
fn sizes(server: &TestServer) -> (u64, u64) {
    let directory = server.directory().join("appendonlydir");
    let size = |name: &String| fs::metadata(directory.join(name)).expect("a file").len();
    let written = info(&mut server.client(), "aof_current_size").parse().expect("a number");
    (files(server).iter().map(size).sum(), written)
}

#[test]
fn aof_is_preallocated_only_while_that_helps() {
    let mut server = TestServer::start(&ALWAYS);
    let mut client = server.client();
    fill(&mut client);
    // The deletion must be in the AOF before the kill, or the restarted server would write it.
    eventually("the short-lived key expires", || client.run("EXISTS gone") == Value::Int(0));
    assert!(client.run("SET after-the-deletion 1").is_ok());
    let (file, written) = sizes(&server);
    assert!(file > written + 100_000, "{file} bytes, of which {written} were written");
    let before = digest(&mut client);
    server.kill();
    server.restart();
    let mut client = server.client();
    assert_eq!(digest(&mut client), before);
    let (file, written) = sizes(&server);
    assert_eq!(file, written, "nothing was written yet");
    add(&mut client);
    rewrite(&mut client);
    add(&mut client);
    assert!(client.run("DEBUG LOADAOF").is_ok());
    add(&mut client);
    for (setting, value) in [
        ("aof-space-ahead", "0"),
        ("appendfsync", "everysec"),
        ("no-appendfsync-on-rewrite", "yes"),
    ] {
        let (file, written) = sizes(&server);
        assert!(file > written, "before {setting}");
        let old = client.call(&["CONFIG", "GET", setting]).items()[1].text();
        assert!(client.call(&["CONFIG", "SET", setting, value]).is_ok());
        client.run("SET more 1");
        eventually("the space is given back", || {
            let (file, written) = sizes(&server);
            file == written
        });
        assert!(client.call(&["CONFIG", "SET", setting, &old]).is_ok());
        client.run("SET more 2");
    }
    let before = digest(&mut client);
    server.stop();
    let bytes = fs::read(last_file(&server)).expect("the file");
    assert!(!bytes.ends_with(b"#\n"), "a file that was closed has no space");
    server.restart();
    assert_eq!(digest(&mut server.client()), before);
}

#[test]
fn redis_loads_a_preallocated_aof_after_a_crash() {
    let mut server = TestServer::start(&ALWAYS);
    fill(&mut server.client());
    let before = digest(&mut server.client());
    server.kill();
    let manifest = server.directory().join("appendonlydir/appendonly.aof.manifest");
    for (program, more) in
        [("redis-check-aof", None), (env!("CARGO_BIN_EXE_redpoll"), Some("check-aof"))]
    {
        let arguments: Vec<&str> =
            more.into_iter().chain([manifest.to_str().expect("a path")]).collect();
        let (is_valid, output) = run_to_end(program, &arguments);
        assert!(is_valid, "{output}");
    }
    let Some(mut other) = start_oracle(&ALWAYS) else { return };
    other.stop();
    let directory = other.directory().join("appendonlydir");
    fs::remove_dir_all(&directory).expect("a directory of ours");
    fs::rename(server.directory().join("appendonlydir"), &directory).expect("a directory of ours");
    other.restart();
    assert_eq!(digest(&mut other.client()), before);
    // Redis appends after the preallocated space, and redpoll loads the result.
    add(&mut other.client());
    let before = digest(&mut other.client());
    other.kill();
    fs::rename(&directory, server.directory().join("appendonlydir")).expect("a directory of ours");
    server.restart();
    assert_eq!(digest(&mut server.client()), before);
    add(&mut server.client());
    let before = digest(&mut server.client());
    server.kill();
    server.restart();
    assert_eq!(digest(&mut server.client()), before);
}

/// Overwrites the marker as if a sector of that write had not reached the disk.
fn tear(path: &Path, marker: &[u8]) {
    let mut bytes = fs::read(path).expect("the file");
    let at = bytes.windows(marker.len()).position(|some| some == marker).expect("the last write");
    bytes[at..at + 512].fill(b'#');
    fs::write(path, bytes).expect("the file");
}

#[test]
fn torn_write_is_discarded() {
    let mut server = TestServer::start(&ALWAYS);
    let mut client = server.client();
    for number in 0..10 {
        client.call(&["SET", "value", &format!("{number}").repeat(4000)]);
    }
    let (_, written) = sizes(&server);
    let base = fs::metadata(server.directory().join("appendonlydir").join(&files(&server)[0]));
    let sealed = written - base.expect("the base").len();
    client.call(&["SET", "value", &"x".repeat(4000)]);
    server.kill();
    let path = last_file(&server);
    tear(&path, &[b'x'; 600]);
    let output = refusal(&server, &["--aof-load-truncated", "no"]);
    assert!(output.contains("torn"), "{output}");
    let spare = server.directory().join("spare.aof");
    fs::copy(&path, &spare).expect("a copy");
    let checker = env!("CARGO_BIN_EXE_redpoll");
    let (is_valid, printed) = run_to_end(checker, &["check-aof", spare.to_str().expect("a path")]);
    assert!(!is_valid && printed.contains(&format!("ok_up_to={sealed}, ")), "{sealed}: {printed}");
    server.restart();
    assert_eq!(server.client().run("GET value").text(), "9".repeat(4000));
    let (file, after) = sizes(&server);
    assert!(file == after && (written..written + 64).contains(&after), "{file}, {after}");
    // Fsynced data is never truncated, even if it is corrupt.
    server.client().call(&["SET", "value", &"y".repeat(4000)]);
    server.client().call(&["SET", "value", "z"]);
    server.kill();
    tear(&path, &[b'y'; 600]);
    let output = refusal(&server, &[]);
    assert!(output.contains("is not valid"), "{output}");
}
