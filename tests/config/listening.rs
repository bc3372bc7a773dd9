//! CONFIG SET of `port` and `bind`.

use std::net::{TcpListener, TcpStream};

use support::{Program, TestServer, binary, encode, free_port};

fn listens(address: &str, port: u16) -> bool {
    TcpStream::connect((address, port)).is_ok()
}

#[test]
fn config_set_port_moves_the_listener_and_keeps_clients() {
    let server = TestServer::start(&[]);
    let (old, new) = (server.port(), free_port());
    let mut client = server.client();
    assert!(client.run(&format!("CONFIG SET port {new}")).is_ok());
    assert!(listens("127.0.0.1", new) && !listens("127.0.0.1", old));
    assert!(client.run(&format!("CONFIG SET port {old}")).is_ok());
    assert!(listens("127.0.0.1", old) && !listens("127.0.0.1", new));
}

/// The old and new settings share an address, and the worker that must close its socket first is
/// busy.
#[test]
fn addresses_are_added_while_the_accepting_worker_is_busy() {
    let server = TestServer::start(&["--worker-threads", "2"]);
    let mut clients = [server.client(), server.client()];
    let long: Vec<String> = (0..100_000).map(|n| (n % 997).to_string()).collect();
    for part in long.chunks(10_000) {
        let args = ["RPUSH", "list"].into_iter().chain(part.iter().map(String::as_str));
        clients[0].call(&args.collect::<Vec<_>>());
    }
    let sort = encode(&["SORT", "list", "ALPHA", "DESC", "LIMIT", "0", "1"]);
    for busy in 0..2 {
        // This takes a few seconds in a test build.
        clients[busy].send(&sort.repeat(10)).expect("the server reads");
        for addresses in ["127.0.0.1 127.0.0.2", "127.0.0.1"] {
            let set = clients[1 - busy].call(&["CONFIG", "SET", "bind", addresses]);
            assert!(set.is_ok(), "{set}");
        }
        for _ in 0..10 {
            assert_eq!(clients[busy].read().expect("a reply").items()[0].text(), "996");
        }
        assert!(listens("127.0.0.1", server.port()) && !listens("127.0.0.2", server.port()));
    }
    assert_eq!(server.client().run("PING").to_string(), "+PONG");
}

#[test]
fn unavailable_port_leaves_the_old_listeners() {
    let server = TestServer::start(&[]);
    let other = TestServer::start(&[]);
    let refused = server.client().run(&format!("CONFIG SET port {}", other.port()));
    let reason = "ERR CONFIG SET failed (possibly related to argument 'port') - Unable to listen \
                  on this port. Check server logs.";
    assert_eq!(refused.text(), reason);
    assert_eq!(server.client().run("PING").to_string(), "+PONG");
}

/// `TestServer` relies on this message to retry when another process has taken its port.
#[test]
fn node_logs_an_error_and_exits_if_its_port_is_in_use() {
    let port = free_port();
    let directory = tempfile::tempdir().expect("a directory");
    let program = binary();
    let number = port.to_string();
    let start = || Program::start(directory.path(), &[&program, "server", "--port", &number]);
    let taken = TcpListener::bind(("127.0.0.1", port)).expect("it is free");
    let mut refused = start();
    assert!(!refused.wait().success());
    assert!(refused.output().contains("Address already in use"), "{}", refused.output());
    drop(taken);
    let mut started = start();
    assert_eq!(started.connect(port).run("PING").to_string(), "+PONG");
}
