//! A relay in front of a node's client port, with which a test cuts or damages trunks.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use support::{TestServer, eventually};

#[derive(Default)]
pub struct Relay {
    /// Once a flag is set, the next bytes toward the node, or from it, begin with an invalid one.
    pub damage: [AtomicBool; 2],
    sockets: Mutex<Vec<TcpStream>>,
    /// The number of calls of [`Relay::stall`].
    stalls: AtomicUsize,
}

impl Relay {
    /// Makes the other nodes reach the node at this index through a new relay.
    pub fn insert(nodes: &[TestServer], at: usize) -> Arc<Relay> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let target = nodes[at].address();
        let relay = Arc::new(Relay::default());
        let shared = Arc::clone(&relay);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(target) else { return };
                let duplicate = |socket: &TcpStream| socket.try_clone().expect("a descriptor");
                shared.sockets.lock().extend([&near, &far].map(duplicate));
                for (way, ends) in [[&near, &far], [&far, &near]].into_iter().enumerate() {
                    let relay = Arc::clone(&shared);
                    let [from, to] = ends.map(duplicate);
                    std::thread::spawn(move || relay.copy(from, to, way));
                }
            }
        });
        nodes[at].client().check(&format!("CONFIG SET cluster-announce-port {port} => +OK"));
        let listed = format!(":{port}@");
        let knows = |node: &TestServer| node.client().run("CLUSTER NODES").text().contains(&listed);
        eventually("all nodes know the relay", || nodes.iter().all(knows));
        relay
    }

    /// Closes all connections so far.
    pub fn cut(&self) {
        self.sockets.lock().drain(..).for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
    }

    /// Makes all connections so far accept bytes without passing them on.
    pub fn stall(&self) {
        self.stalls.fetch_add(1, Ordering::SeqCst);
    }

    fn copy(&self, mut from: TcpStream, mut to: TcpStream, way: usize) {
        let mut buffer = [0; 4096];
        let stalls = self.stalls.load(Ordering::SeqCst);
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            if self.damage[way].swap(false, Ordering::SeqCst) {
                buffer[0] = 0xff;
            }
            let is_stalled = self.stalls.load(Ordering::SeqCst) > stalls;
            if !is_stalled && to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        if self.stalls.load(Ordering::SeqCst) == stalls {
            drop(to.shutdown(Shutdown::Both));
        }
    }
}
