//! Replies wait for the AOF's write under `appendfsync everysec` and `no`, but not for long.

use std::fs;
use std::time::{Duration, Instant};

use support::{Client, TestServer, eventually, free_port, preload};

use crate::persistence::aof_files::last_file;

/// The longest time for which a reply waits.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// Delays every write by 10 ms, and for as long as the server's directory has the file `stall`.
const SLOW_WRITES: &str = r#"
#include <sys/syscall.h>
#include <unistd.h>
ssize_t pwrite64(int file, const void *bytes, size_t count, off_t offset) {
    do usleep(10000); while (access("stall", F_OK) == 0);
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}
"#;

/// Writes a new key. Returns whether the AOF has it right after the reply, and the reply's delay.
fn write(server: &TestServer, client: &mut Client) -> (bool, Duration) {
    let key = format!("key:{}:", client.run("DBSIZE").int());
    let path = last_file(server);
    let began = Instant::now();
    assert!(client.call(&["SET", &key, "value"]).is_ok());
    let took = began.elapsed();
    (fs::read_to_string(path).expect("the AOF").contains(&key), took)
}

#[test]
fn reply_waits_for_the_aof_write_unless_the_disk_stalls() {
    let library = tempfile::tempdir().expect("a directory");
    let wrapper = ["env", &preload(library.path(), SLOW_WRITES)];
    let absent = free_port().to_string();
    for directives in [
        &["--appendfsync", "everysec"][..],
        &["--appendfsync", "no", "--replica-read-only", "no", "--replicaof", "127.0.0.1", &absent],
    ] {
        let server =
            TestServer::start_under(&wrapper, &[&["--appendonly", "yes"], directives].concat());
        let mut client = server.client();
        let (is_written, took) = write(&server, &mut client);
        assert!(is_written || took >= WAIT_MAX, "{directives:?}: acknowledged after {took:?}");

        let stall = server.directory().join("stall");
        fs::write(&stall, "").expect("writable");
        eventually("replies stop waiting", || {
            let (is_written, took) = write(&server, &mut client);
            !is_written && took < WAIT_MAX
        });
        fs::remove_file(stall).expect("removable");
        eventually("replies wait again", || write(&server, &mut client).0);
    }
}
