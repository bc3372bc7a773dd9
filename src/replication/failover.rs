//! Coordinated failover (FAILOVER): which replica is promoted, and when. Writes are paused
//! meanwhile.

use super::{Phase, Replica, Role};
use crate::base::Millis;

/// A coordinated failover in progress.
#[derive(Clone, Debug)]
pub struct CoordinatedFailover {
    /// The address of the replica to promote. `None` means any replica.
    pub target: Option<(String, u16)>,
    /// When the wait for a replica ends. `None` means never.
    pub deadline: Option<Millis>,
    /// Promote the target at the deadline even if it has not caught up.
    pub force: bool,
}

/// The next step of a coordinated failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Wait,
    /// Promote the replica at this address.
    Promote(String, u16),
    Abort,
}

impl CoordinatedFailover {
    /// Decides the next step, by whether a replica has acknowledged the log up to `end` or the
    /// deadline has passed.
    #[must_use]
    pub fn next(&self, now: Millis, role: &Role, end: u64) -> Next {
        let is_target = |replica: &&Replica| match &self.target {
            Some((host, port)) => replica.ip == *host && replica.port == *port,
            None => true,
        };
        let is_caught_up =
            |replica: &&Replica| replica.phase == Phase::Online && replica.acknowledged == end;
        if let Some(replica) = role.replicas.values().filter(is_target).find(is_caught_up) {
            return Next::Promote(replica.ip.clone(), replica.port);
        }
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return Next::Wait;
        }
        match &self.target {
            Some((host, port)) if self.force => Next::Promote(host.clone(), *port),
            _ => Next::Abort,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{ReplId, Rng};

    /// A primary with two replicas, of which the second has caught up.
    fn role() -> Role {
        let mut role = Role::new(ReplId::random(&mut Rng::from_seed(1)));
        for (id, acknowledged) in [(1, 99), (2, 100)] {
            role.add_replica(id, Replica { acknowledged, ..Replica::of_test(id as u16) });
        }
        role
    }

    fn to(port: u16, deadline: Option<u64>, force: bool) -> CoordinatedFailover {
        CoordinatedFailover {
            target: Some(("192.0.2.1".to_owned(), port)),
            deadline: deadline.map(Millis),
            force,
        }
    }

    fn hand_to(port: u16) -> Next {
        Next::Promote("192.0.2.1".to_owned(), port)
    }

    #[test]
    fn caught_up_replica_is_promoted() {
        let any = CoordinatedFailover { target: None, deadline: None, force: false };
        assert_eq!(any.next(Millis(0), &role(), 100), hand_to(2));
        assert_eq!(any.next(Millis(0), &role(), 101), Next::Wait);
        assert_eq!(to(2, None, false).next(Millis(0), &role(), 100), hand_to(2));
        let mut copying = role();
        copying.replicas.get_mut(&2).expect("replica 2 exists").phase = Phase::SendBulk;
        assert_eq!(any.next(Millis(0), &copying, 100), Next::Wait);
    }

    #[test]
    fn lagging_target_is_promoted_only_with_force() {
        let next = |failover: CoordinatedFailover, now| failover.next(Millis(now), &role(), 100);
        assert_eq!(next(to(1, None, false), u64::MAX), Next::Wait, "there is no deadline");
        assert_eq!(next(to(1, Some(50), true), 49), Next::Wait);
        assert_eq!(next(to(1, Some(50), true), 50), hand_to(1));
        assert_eq!(next(to(1, Some(50), false), 50), Next::Abort);
        assert_eq!(next(to(2, Some(50), false), 50), hand_to(2), "the target has caught up");
    }
}
