//! Proof that a node held all keys of a slot while it was read.
//!
//! The node is observed before and after the read. A slot that has the same state in both
//! observations can only have been incomplete if keys left it and came back in between. A node
//! that regains a slot takes a new config epoch, and keys that move by MIGRATE show in the command
//! statistics. Neither says which slot was affected, so the whole read is repeated.

use crate::base::{Slot, SlotSet};
use crate::cluster::placement::Placement;
use crate::tools::client::{Address, Direction, Info, Job, Link, Member, ToolError, discovery};
use crate::tools::cluster::Session;

/// A node's own view of its slots, and its counters.
#[derive(Clone)]
pub(super) struct Observation {
    me: Member,
    run_id: String,
    /// `master_repl_offset`.
    pub offset: u64,
    /// Calls of the commands that send keys to other nodes, and that receive keys from them.
    sent: u64,
    received: u64,
    /// The slots of the node's running atomic migrations.
    migrating: SlotSet,
    pub placement: Placement,
}

impl Observation {
    /// Observes a node before its keys are read. Fetches the counters before the slots, so that the
    /// counters cover the longer interval.
    ///
    /// # Errors
    /// If the node does not answer.
    pub(super) fn before(session: &Session, node: &Address) -> Result<Observation, ToolError> {
        let mut link = session.link(node)?;
        let info = Info::section(&mut link, "all")?;
        let migrating = migrating_slots(&mut link)?;
        let me = discovery::ask(&mut link)?.me;
        Ok(Observation { migrating, ..Observation::new(me, &info) })
    }

    /// Observes a node after its keys were read. Fetches the counters after the slots.
    ///
    /// # Errors
    /// If the node does not answer.
    pub(super) fn after(session: &Session, node: &Address) -> Result<Observation, ToolError> {
        let mut link = session.link(node)?;
        let migrating = migrating_slots(&mut link)?;
        let me = discovery::ask(&mut link)?.me;
        let info = Info::section(&mut link, "all")?;
        Ok(Observation { migrating, ..Observation::new(me, &info) })
    }

    /// `info` is empty if the user may not run INFO. The run ID and the counters then never change.
    fn new(me: Member, info: &Info) -> Observation {
        let calls = |command: &str| info.count(&format!("cmdstat_{command}"), "calls");
        Observation {
            me,
            run_id: info.text("run_id").to_owned(),
            offset: info.number("master_repl_offset"),
            sent: calls("migrate"),
            received: calls("restore-asking").wrapping_add(calls("cluster|syncslots")),
            migrating: SlotSet::empty(),
            placement: info.placement(),
        }
    }

    /// Whether both observations are of one process, which was a primary at both times.
    pub(super) fn is_same_primary(&self, other: &Observation) -> bool {
        self.run_id == other.run_id && self.me.is_primary() && other.me.is_primary()
    }

    fn direction(&self, slot: Slot) -> Option<Direction> {
        self.me.open.iter().find(|open| open.slot == slot).map(|open| open.direction)
    }
}

/// The slots of a node's running atomic migrations. Empty if the node does not report them.
fn migrating_slots(link: &mut Link) -> Result<SlotSet, ToolError> {
    let mut reply = link.call(&["CLUSTER", "GETSLOTMIGRATIONS"])?;
    if reply.error().is_some() {
        // The command of Redis 8.4 and later.
        reply = link.call(&["CLUSTER", "MIGRATION", "STATUS", "ALL"])?;
    }
    let jobs: Vec<_> = Job::all(&reply).filter(|it| !it.is_over()).map(|it| it.slots()).collect();
    Ok(jobs.iter().flat_map(SlotSet::iter).collect())
}

/// The observations of one node before and after a read.
pub(super) struct Interval {
    pub before: Observation,
    pub after: Observation,
}

impl Interval {
    /// Those of `slots` that had the expected owner and direction during the whole interval.
    pub(super) fn stable(
        &self,
        slots: &SlotSet,
        owns: bool,
        direction: Option<Direction>,
    ) -> SlotSet {
        let Interval { before, after } = self;
        let is_unchanged =
            before.is_same_primary(after) && before.me.config_epoch == after.me.config_epoch;
        if !is_unchanged || self.may_have_sent_to(self) {
            return SlotSet::empty();
        }
        let holds = |it: &Observation, slot| {
            it.me.slots.contains(slot) == owns && it.direction(slot) == direction
        };
        slots.iter().filter(|slot| holds(before, *slot) && holds(after, *slot)).collect()
    }

    /// Whether the node neither owned nor migrated `slot`, so that it should have no keys in it.
    pub(super) fn is_foreign(&self, slot: Slot) -> bool {
        [&self.before, &self.after].iter().all(|it| {
            !it.me.slots.contains(slot)
                && !it.migrating.contains(slot)
                && it.direction(slot).is_none()
        })
    }

    /// Whether keys may have moved from this node to that of `other`.
    pub(super) fn may_have_sent_to(&self, other: &Interval) -> bool {
        self.before.sent != self.after.sent && other.before.received != other.after.received
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::tools::client::{member, ranges};

    pub const ID: &str = "07c37dfeb235213a872192d90877d0cd55635b91";

    /// An observation of a node with this config epoch and these slots.
    pub fn observe(epoch_and_slots: &str, (sent, received): (u64, u64)) -> Observation {
        let (epoch, slots) = epoch_and_slots.split_once(' ').unwrap();
        let line = format!("{ID} :1@2 myself,master - 0 0 {epoch} connected {slots}");
        let info = format!(
            "run_id:a\r\ncmdstat_migrate:calls={sent},usec=9\r\n\
             cmdstat_restore-asking:calls={received},usec=9\r\n"
        );
        Observation::new(member::parse(&line).unwrap().remove(0), &Info::parse(&info))
    }

    #[test]
    fn slots_are_stable_unless_their_keys_may_have_left() {
        let stable = |after| {
            let interval = Interval { before: observe("1 0-9", (5, 5)), after };
            ranges::show(&interval.stable(&Slot::all().collect(), true, None))
        };
        assert_eq!(stable(observe("1 0-9", (5, 5))), "0-9");
        assert_eq!(stable(observe(&format!("1 1-9 [1->-{ID}]"), (6, 5))), "2-9");
        assert_eq!(stable(observe("1 0-10", (5, 6))), "0-9");
        assert_eq!(stable(observe("1 0-9", (6, 6))), "none", "keys may have left and returned");
        assert_eq!(stable(observe("3 0-9", (5, 5))), "none", "slots may have left and returned");
        let restarted = Observation { run_id: "b".to_owned(), ..observe("1 0-9", (5, 5)) };
        assert_eq!(stable(restarted), "none");
    }
}
