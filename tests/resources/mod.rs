//! A node that runs out of threads, descriptors or memory, the files that a killed one leaves, and
//! the wake-ups of an idle one.

mod descriptors;
mod large_strings;
mod leftovers;
mod slow_readers;
mod threads;
pub mod wakeups;

use support::TestServer;

const MIB: usize = 1 << 20;

/// A size in the process's `/proc/PID/status`, in bytes.
fn status_bytes(server: &TestServer, field: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.expect("the server is running");
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
    value.expect(field).parse::<usize>().expect("kilobytes") * 1024
}
