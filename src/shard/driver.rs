//! The driver of the shard member. The server and the simulators all run this one loop.
//!
//! A [`Host`] holds the member and its log. A [`Transport`] supplies the member's inputs, persists
//! its hard state and sends its messages: the cluster state machine in a cluster, and the
//! [`Relay`](super::Relay) elsewhere.

use super::{Input, Member, MembershipEntry, Output};
use crate::base::Millis;

/// The replication log, as far as the member uses it.
pub trait Log {
    /// The log's end offset.
    fn end(&self) -> u64;

    /// Appends a membership entry, and returns the offset just after it.
    fn append(&mut self, entry: &MembershipEntry) -> u64;

    /// Appends a record (the text of a slot entry), and returns the offset just after it.
    fn append_record(&mut self, text: &str) -> u64;
}

/// The holder of a member and of its log.
pub trait Host {
    /// Runs `work` while no other thread can use the member.
    fn with_member<R>(&mut self, work: impl FnOnce(&mut Member, &mut dyn Log) -> R) -> R;
}

/// The member's connection to its disk and to the other members.
pub trait Transport {
    /// The member's next input, if there is one. The driver calls this under the member's lock.
    fn next_input(&mut self) -> Option<Input>;

    /// Whether the node may still be promoted, now that the member has asked for it.
    fn may_promote(&self) -> bool {
        true
    }

    /// Persists the output's hard state, and only then sends its messages. A successful save
    /// leads to [`Input::Persisted`], in this run of the driver or in a later one.
    fn submit(&mut self, output: Output);
}

/// The changes of the replication role that the caller of [`drive`] must start, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct RoleChanges {
    /// Close the link to the primary.
    pub disconnect: bool,
    /// Call [`Member::promote`] as soon as no write is running.
    pub promote: bool,
}

/// Steps the member until the transport has no more inputs. The member's lock is released before
/// each output is submitted, so a slow disk does not hold up acknowledgements.
pub fn drive(now: Millis, host: &mut impl Host, transport: &mut impl Transport) -> RoleChanges {
    let mut changes = RoleChanges::default();
    while let Some(output) =
        host.with_member(|member, log| Some(member.step(now, transport.next_input()?, log)))
    {
        changes.disconnect |= output.role.disconnect;
        changes.promote |= output.role.promote && transport.may_promote();
        transport.submit(output);
    }
    changes
}
