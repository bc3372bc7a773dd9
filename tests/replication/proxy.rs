//! A TCP proxy between a replica and its primary. It can close or stall links, at once or after a
//! number of bytes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use support::{free_port, until};

/// The bytes forwarded per read.
const CHUNK: usize = 4096;
/// The longest time that a link is stalled.
const HOLD_MAX: Duration = Duration::from_secs(120);

struct Shared {
    target: u16,
    open: Mutex<Vec<TcpStream>>,
    /// The bytes that may still reach the replica before the link is closed.
    allowance: AtomicI64,
    /// Stall the link instead of closing it when the allowance is used up.
    holds: AtomicBool,
    is_holding: AtomicBool,
    /// The number of calls to `cut`.
    cuts: AtomicU64,
    is_closed: AtomicBool,
    is_gone: AtomicBool,
}

/// A proxy that listens on its own port and forwards bytes to and from `target`.
pub struct Proxy {
    pub port: u16,
    shared: Arc<Shared>,
}

impl Proxy {
    pub fn to(target: u16) -> Proxy {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        let shared = Arc::new(Shared {
            target,
            open: Mutex::default(),
            allowance: AtomicI64::new(i64::MAX),
            holds: AtomicBool::new(false),
            is_holding: AtomicBool::new(false),
            cuts: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            is_gone: AtomicBool::new(false),
        });
        let inner = Arc::clone(&shared);
        std::thread::spawn(move || {
            for downstream in listener.incoming().map_while(Result::ok) {
                if inner.is_gone.load(Ordering::SeqCst) {
                    return;
                }
                if !inner.is_closed.load(Ordering::SeqCst) {
                    carry(&inner, downstream);
                }
            }
        });
        Proxy { port, shared }
    }

    /// Closes the open links. New links are accepted.
    pub fn cut(&self) {
        self.shared.cuts.fetch_add(1, Ordering::SeqCst);
        let links = std::mem::take(&mut *self.shared.open.lock());
        links.iter().for_each(|link| drop(link.shutdown(Shutdown::Both)));
    }

    /// Closes the open links and rejects new ones until [`Proxy::open`].
    pub fn close(&self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        self.cut();
    }

    pub fn open(&self) {
        self.shared.is_closed.store(false, Ordering::SeqCst);
    }

    /// Closes the link, once, after `bytes` more have reached the replica.
    pub fn cut_after(&self, bytes: i64) {
        self.shared.allowance.store(bytes, Ordering::SeqCst);
    }

    /// Stalls the link, once, after `bytes` more have reached the replica. [`Proxy::release`] or a
    /// cut ends the stall.
    pub fn hold_after(&self, bytes: i64) {
        self.shared.holds.store(true, Ordering::SeqCst);
        self.cut_after(bytes);
    }

    /// Whether a link is stalled.
    pub fn is_holding(&self) -> bool {
        self.shared.is_holding.load(Ordering::SeqCst)
    }

    /// Ends a stall, or cancels a scheduled one.
    pub fn release(&self) {
        self.shared.allowance.store(i64::MAX, Ordering::SeqCst);
        self.shared.holds.store(false, Ordering::SeqCst);
    }

    /// Whether a scheduled cut is still pending.
    pub fn is_armed(&self) -> bool {
        self.shared.allowance.load(Ordering::SeqCst) < i64::MAX / 2
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_gone.store(true, Ordering::SeqCst);
        self.cut();
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

fn carry(shared: &Arc<Shared>, downstream: TcpStream) {
    let Ok(upstream) = TcpStream::connect(("127.0.0.1", shared.target)) else { return };
    let pair = || Some((downstream.try_clone().ok()?, upstream.try_clone().ok()?));
    let (Some((down, up)), Some((down_again, up_again))) = (pair(), pair()) else { return };
    shared.open.lock().extend([downstream, upstream]);
    let inner = Arc::clone(shared);
    std::thread::spawn(move || to_replica(&inner, up, down));
    std::thread::spawn(move || drop(std::io::copy(&mut &down_again, &mut &up_again)));
}

/// Waits until the link is released; false if it was cut.
fn hold(shared: &Shared) -> bool {
    let cuts = shared.cuts.load(Ordering::SeqCst);
    let is_cut = || shared.cuts.load(Ordering::SeqCst) != cuts;
    shared.is_holding.store(true, Ordering::SeqCst);
    until(HOLD_MAX, || !shared.holds.load(Ordering::SeqCst) || is_cut());
    shared.holds.store(false, Ordering::SeqCst);
    shared.is_holding.store(false, Ordering::SeqCst);
    !is_cut()
}

fn to_replica(shared: &Shared, mut from: TcpStream, mut to: TcpStream) {
    let mut chunk = [0; CHUNK];
    while let Ok(count @ 1..) = from.read(&mut chunk) {
        let left = shared.allowance.fetch_sub(count as i64, Ordering::SeqCst);
        let allowed = usize::try_from(left).unwrap_or(0).min(count);
        if to.write_all(&chunk[..allowed]).is_err() {
            break;
        }
        if allowed < count {
            shared.allowance.store(i64::MAX, Ordering::SeqCst);
            if !shared.holds.load(Ordering::SeqCst) || !hold(shared) {
                break;
            }
            if to.write_all(&chunk[allowed..count]).is_err() {
                break;
            }
        }
    }
    drop(from.shutdown(Shutdown::Both));
    drop(to.shutdown(Shutdown::Both));
}
