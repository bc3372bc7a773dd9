//! A trunk under a memory limit: smaller windows.

use super::frame::Kind;
use super::{Side, Trunk, WINDOW};

/// The smallest window that a peer can ask for.
pub(super) const WINDOW_MIN: usize = 1024;

impl Trunk {
    /// The memory of the data that waits in this end.
    pub fn held_bytes(&self) -> usize {
        self.unread_capacity + self.output.bytes.len()
    }

    pub fn window(&self) -> usize {
        self.window
    }

    /// Asks the peer to leave at most this many bytes of each link unread here.
    pub fn set_window(&mut self, bytes: usize) {
        let window = bytes.clamp(WINDOW_MIN, WINDOW);
        if std::mem::replace(&mut self.window, window) == window {
            return;
        }
        self.send_heartbeat();
        // These links would get no further data, and so never return their credit.
        for (&id, link) in &mut self.links {
            link.return_credit(id, window, &mut self.output);
        }
    }

    pub(super) fn send_heartbeat(&mut self) {
        let kind = if self.side == Side::Gateway { Kind::Ping } else { Kind::Pong };
        self.output.frame(kind, if self.window < WINDOW { self.window as u64 } else { 0 }, &[]);
    }

    pub(super) fn follow_window(&mut self, asked: u64) {
        let window = match asked {
            0 => WINDOW,
            _ => asked.clamp(WINDOW_MIN as u64, WINDOW as u64) as usize,
        };
        let before = std::mem::replace(&mut self.peer_window, window);
        if window > before {
            let stopped = self.links.values().filter(|link| WINDOW - link.credit >= before);
            stopped.for_each(|link| link.waker.wake_by_ref());
        }
    }
}
