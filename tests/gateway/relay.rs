//! A relay in front of a node's client port, with which a test cuts, delays or damages trunks.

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
    held: Mutex<Vec<Held>>,
}

/// A connection whose bytes toward the node wait in the relay.
struct Held {
    near: TcpStream,
    far: TcpStream,
    bytes: Vec<u8>,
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

    /// Stalls all connections so far, but keeps their bytes toward the node for [`Relay::deliver`].
    pub fn hold_requests(&self) {
        let mut sockets = std::mem::take(&mut *self.sockets.lock()).into_iter();
        let pairs = std::iter::from_fn(|| sockets.next().zip(sockets.next()));
        self.held.lock().extend(pairs.map(|(near, far)| Held { near, far, bytes: Vec::new() }));
        self.stall();
    }

    pub fn holds(&self, text: &[u8]) -> bool {
        self.held.lock().iter().any(|held| held.bytes.windows(text.len()).any(|it| it == text))
    }

    /// Closes the gateways' ends of the held connections. The node does not notice that.
    pub fn cut_senders(&self) {
        self.held.lock().iter().for_each(|held| drop(held.near.shutdown(Shutdown::Both)));
    }

    /// Sends the held bytes to the node, and then ends their connections.
    pub fn deliver(&self) {
        for Held { mut far, bytes, .. } in self.held.lock().drain(..) {
            drop(far.write_all(&bytes).and_then(|()| far.shutdown(Shutdown::Write)));
        }
    }

    fn copy(&self, mut from: TcpStream, mut to: TcpStream, way: usize) {
        let mut buffer = [0; 4096];
        let stalls = self.stalls.load(Ordering::SeqCst);
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            if self.damage[way].swap(false, Ordering::SeqCst) {
                buffer[0] = 0xff;
            }
            let is_stalled = self.stalls.load(Ordering::SeqCst) > stalls;
            let is_sender = |held: &&mut Held| held.near.peer_addr().ok() == from.peer_addr().ok();
            if let Some(held) = self.held.lock().iter_mut().find(is_sender).filter(|_| is_stalled) {
                held.bytes.extend_from_slice(&buffer[..len]);
            }
            if !is_stalled && to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        if self.stalls.load(Ordering::SeqCst) == stalls {
            drop(to.shutdown(Shutdown::Both));
        }
    }
}
