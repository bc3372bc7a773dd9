//! Port allocation for test servers. No port is given out twice, even across processes, so tests of
//! several checkouts can run on one machine at the same time.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The first port. All client and bus ports lie below Linux's ephemeral port range (32768 and up).
const FIRST: u16 = 10_500;
/// The offset of a server's cluster bus port from its client port.
const BUS: u16 = 10_000;
/// The number of ports. With more, one server's port could be another's bus port.
const COUNT: u16 = BUS;

/// Returns a port that is unused, as is its cluster bus port. No other call returns the same port,
/// in this or any other running process.
///
/// # Panics
/// If all are taken.
#[must_use]
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    raise_open_files_limit();
    // Test binaries that run at the same time start at different places.
    let start = u16::try_from(std::process::id() * 37 % u32::from(COUNT)).expect("below COUNT");
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        let port = FIRST + (start + step) % COUNT;
        let Ok(hold) = UdpSocket::bind(("127.0.0.1", port)) else { continue };
        if is_unused(port) {
            // An exclusive UDP socket with the same number reserves the port until this process
            // exits.
            Box::leak(Box::new(hold));
            return port;
        }
    }
    panic!("no free port");
}

/// Each reserved port takes a file descriptor. `cargo test` runs all tests in one process, which
/// reserves more ports than the usual soft limit of 1,024 allows.
fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
        .expect("the soft limit may equal the hard limit");
}

/// Whether a server could listen on `port` and on its cluster bus port.
///
/// The probe binds without listening. A process that another thread starts meanwhile holds a copy
/// of the socket until its `exec`. A listening copy would keep the server from binding, and would
/// accept a client's connection and then reset it.
pub(crate) fn is_unused(port: u16) -> bool {
    [port, port + BUS].into_iter().all(|port| {
        let family = AddressFamily::INET;
        let kind = SocketType::STREAM;
        let socket = net::socket_with(family, kind, SocketFlags::CLOEXEC, None).expect("a socket");
        net::sockopt::set_socket_reuseaddr(&socket, true).expect("a socket option");
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::{StopOnDrop, run_to_end};

    #[test]
    fn probe_accepts_no_connection_while_other_threads_start_processes() {
        let port = free_port();
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _end = StopOnDrop(&stop);
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    assert!(run_to_end("true", &[]).0);
                }
            });
            for round in 0..20_000 {
                assert!(is_unused(port), "round {round}");
                assert!(TcpStream::connect(("127.0.0.1", port)).is_err(), "round {round}");
            }
        });
    }

    #[test]
    fn free_port_never_repeats_a_port_or_a_bus_port() {
        let ports: BTreeSet<u16> = (0..200).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 200);
        for port in &ports {
            assert!(!ports.contains(&(port + BUS)));
            let again = UdpSocket::bind(("127.0.0.1", *port));
            assert!(again.is_err(), "another process would take {port}");
        }
    }

    #[test]
    fn reservations_can_exceed_the_initial_limit_on_open_files() {
        let program = std::env::current_exe().expect("the test binary");
        let script = r#"ulimit -Sn 64; exec "$0" free_port_never_repeats_a_port_or_a_bus_port"#;
        let (_, output) = run_to_end("sh", &["-c", script, &program.to_string_lossy()]);
        assert!(output.contains("1 passed"), "{output}");
    }

    #[test]
    fn free_port_skips_ports_in_use() {
        let next = free_port() + 1;
        let _taken = [next, next + 1 + BUS].map(|port| TcpListener::bind(("127.0.0.1", port)));
        for _ in 0..20 {
            let port = free_port();
            assert!(port != next && port != next + 1, "{port}");
        }
    }
}
