//! The replicas that run a release without JSON documents and Bloom filters.
//!
//! Such a replica cannot apply the creation of one. It stays *known* for a while after its link has
//! closed, because it may only be restarting or reconnecting.

use std::collections::BTreeMap;

use crate::base::{Millis, NodeId};

/// What identifies a replica across connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaName {
    Node(NodeId),
    /// Outside a cluster.
    Address(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    /// With this client ID.
    Open(u64),
    ClosedAt(Millis),
}

#[derive(Debug, Default)]
pub struct OldReplicas(BTreeMap<ReplicaName, Link>);

impl OldReplicas {
    /// The most replicas that stay known after their link has closed.
    const CLOSED_MAX: usize = 1024;

    /// Records a replica's new link.
    pub fn open(&mut self, name: ReplicaName, client: u64, is_old: bool) {
        if is_old {
            self.0.insert(name, Link::Open(client));
        } else {
            self.0.remove(&name);
        }
    }

    pub fn close(&mut self, client: u64, now: Millis) {
        let has_room = self.0.len() <= OldReplicas::CLOSED_MAX;
        self.0.retain(|_, link| {
            let is_closing = *link == Link::Open(client);
            if is_closing {
                *link = Link::ClosedAt(now);
            }
            has_room || !is_closing
        });
    }

    /// Forgets the replicas that have left, and returns one of the others. `may_return` gets the
    /// name of a replica without a link, and the time at which that link has closed.
    pub fn first(
        &mut self,
        may_return: impl Fn(&ReplicaName, Millis) -> bool,
    ) -> Option<ReplicaName> {
        self.0.retain(|name, link| match *link {
            Link::Open(_) => true,
            Link::ClosedAt(at) => may_return(name, at),
        });
        self.0.keys().next().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_is_known_until_it_has_left_or_is_upgraded() {
        let name = ReplicaName::Address("a:1".to_owned());
        let mut replicas = OldReplicas::default();
        replicas.open(name.clone(), 1, true);
        replicas.open(name.clone(), 2, true);
        replicas.close(1, Millis(5));
        assert_eq!(replicas.first(|_, _| false), Some(name.clone()), "its later link is open");
        replicas.close(2, Millis(7));
        assert_eq!(replicas.first(|_, at| at == Millis(7)), Some(name.clone()));
        assert_eq!(replicas.first(|_, _| false), None);
        replicas.open(name.clone(), 3, true);
        replicas.open(name, 4, false);
        assert_eq!(replicas.first(|_, _| true), None);
    }
}
