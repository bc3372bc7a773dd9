//! The file descriptor limit, and how many descriptors clients may use.
//!
//! Any client that connects takes a descriptor, so some are reserved. Without a free one, a node
//! could not write `nodes.conf` or a snapshot, or connect to a peer.

use std::fs;

use rlimit::Resource;

use crate::config::Settings;
use crate::config::kind::ValueError;
use crate::state::Server;

/// Descriptors reserved for files that the node opens later, not counting its links to peers.
const KEPT: u64 = 32;
/// Clients are refused when fewer descriptors than this are free, whatever uses the others.
const LAST: u64 = 16;
/// A peer has one link to this node, and this node one to it.
const LINKS_PER_PEER: u64 = 2;

/// The number of descriptors that the node itself needs when it starts listening.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct Descriptors {
    own: u64,
}

impl Descriptors {
    /// Counts what is open by now.
    pub(in crate::server) fn count(server: &Server) -> Descriptors {
        let open = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as u64;
        let peers = server.cluster.as_ref().map_or(0, |view| view.load().nodes.len() as u64 - 1);
        Descriptors { own: open + peers * LINKS_PER_PEER }
    }

    /// The number of clients that fit, up to `wanted`. Raises the process's limit if the system
    /// allows it.
    pub(in crate::server) fn clients_max(self, wanted: u32) -> u32 {
        let others = self.own + KEPT;
        let limit = raise_limit(u64::from(wanted) + others);
        u32::try_from(limit.saturating_sub(others)).unwrap_or(u32::MAX).min(wanted)
    }

    /// Validates a change of `maxclients`, raising the limit if necessary.
    ///
    /// # Errors
    /// If the descriptor limit does not allow that many clients.
    pub(in crate::server) fn allow(
        self,
        before: &Settings,
        after: &Settings,
    ) -> Result<(), ValueError> {
        if after.maxclients <= before.maxclients {
            return Ok(());
        }
        match self.clients_max(after.maxclients) {
            possible if possible < after.maxclients => {
                Err(ValueError::OutOfRange { low: "1".to_owned(), high: possible.to_string() })
            }
            _ => Ok(()),
        }
    }
}

/// Whether a client may keep this descriptor. The system always assigns the lowest free one, so at
/// most those above it are free.
pub(in crate::server) fn may_keep(descriptor: i32) -> bool {
    let limit = Resource::NOFILE.get_soft().unwrap_or(u64::MAX);
    u64::try_from(descriptor).is_ok_and(|descriptor| descriptor + LAST < limit)
}

/// Raises the open file limit to `wanted`, or as far as possible. Returns the resulting limit.
fn raise_limit(wanted: u64) -> u64 {
    let Ok((soft, hard)) = Resource::NOFILE.get() else { return wanted };
    if soft >= wanted {
        return soft;
    }
    // A privileged process may exceed the hard limit.
    for (new, hard) in [(wanted, wanted.max(hard)), (wanted.min(hard), hard)] {
        match Resource::NOFILE.set(new, hard) {
            Ok(()) => return new,
            Err(error) => tracing::debug!(%error, new, "could not raise the open file limit"),
        }
    }
    soft
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_descriptors_that_the_node_does_not_need() {
        let descriptors = Descriptors { own: 20 };
        let (soft, hard) = Resource::NOFILE.get().expect("there is a limit");
        assert_eq!(descriptors.clients_max(10), 10);
        let most = descriptors.clients_max(u32::MAX);
        let (soft_now, hard_now) = Resource::NOFILE.get().expect("there is a limit");
        assert!(soft_now >= soft && hard_now >= hard);
        assert!(most == u32::MAX || u64::from(most) + 20 + KEPT == soft_now, "{most}, {soft_now}");
        let settings = |maxclients| Settings { maxclients, ..Settings::default() };
        if most < u32::MAX {
            let refused = descriptors.allow(&settings(1), &settings(most + 1));
            let refused = refused.expect_err("one more than there can be").to_string();
            assert!(refused.contains(&format!("between 1 and {most}")), "{refused}");
            // A value that is already too high may still be lowered.
            assert!(descriptors.allow(&settings(most + 9), &settings(most + 5)).is_ok());
        }
    }

    #[test]
    fn the_last_descriptors_are_not_for_clients() {
        let limit = Resource::NOFILE.get_soft().expect("there is a limit");
        let last = i32::try_from(limit - 1).unwrap_or(i32::MAX);
        assert!(may_keep(5));
        assert!(u64::from(last.unsigned_abs()) + 1 < limit || !may_keep(last));
        assert!(!may_keep(-1));
    }
}
