//! The part of `fix` for slots in an undecided transfer or an ownership conflict. If the target's
//! shard cannot decide on a transfer, `--give-up-lost` makes the source close it.

use std::time::{Duration, Instant};

use super::Line;
use crate::base::{NodeId, SlotSet};
use crate::tools::client::{Info, Job, Link, Member, Poll, ToolError, Topology, ranges};
use crate::tools::cluster::Session;
use crate::tools::cluster::operation::{Operation, RUN_AGAIN};

/// How long to wait for the target's decision before a transfer counts as stuck.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);

/// The slots that a shard has released, or owns while another shard claims them. Keys in these
/// slots are not strays: moving them to the other shard could resurrect deleted keys.
pub(super) fn unsettled_slots(session: &Session, topology: &Topology) -> SlotSet {
    let mut slots = SlotSet::empty();
    for primary in topology.primaries() {
        let info = Info::fetch(&primary.address, &session.login).unwrap_or_default();
        slots = slots.union(&info.slots_in_conflict());
        slots = info.released_slots().iter().fold(slots, |all, (_, some)| all.union(some));
    }
    slots
}

/// A source's transfers that wait for a decision.
pub(super) struct Undecided {
    source: Member,
    transfers: Vec<(NodeId, SlotSet)>,
}

/// The sources whose transfers stay undecided. `succeeded` has the lost primaries whose replicas
/// are about to be promoted, and may then decide.
pub(super) fn find(session: &Session, topology: &Topology, succeeded: &[Member]) -> Vec<Undecided> {
    let released = |source: &Member| {
        Info::fetch(&source.address, &session.login).unwrap_or_default().released_slots()
    };
    let may_be_decided = |source: &Member, (target, slots): &(NodeId, SlotSet)| {
        let successor = topology.primary_of(*target).map_or(*target, |primary| primary.id);
        let is_involved = |lost: &Member| {
            [*target, successor].contains(&lost.id) || !lost.slots.intersection(slots).is_empty()
        };
        // Do not give up while the source cannot see that another primary claims the slots: it
        // would take them back instead of leaving them to that primary.
        let is_unseen = |claimant: &Member| {
            topology.node(source.id).is_none_or(|node| {
                let seen = node.view_of(claimant.id).filter(|_| node.sees(claimant.id));
                seen.is_none_or(|seen| seen.slots.intersection(slots).is_empty())
            })
        };
        succeeded.iter().any(is_involved)
            || claimant(topology, source, slots).is_some_and(is_unseen)
    };
    let undecided = |source: &Member| {
        let mut transfers = released(source);
        let until = Instant::now() + DECISION_TIMEOUT;
        while !transfers.is_empty() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(100));
            let later = released(source);
            transfers.retain(|transfer| later.contains(transfer));
        }
        // CANCELSLOTMIGRATIONS closes all of a source's transfers, so all of them must be stuck.
        let is_stuck = !transfers.is_empty()
            && released(source) == transfers
            && !transfers.iter().any(|transfer| may_be_decided(source, transfer));
        is_stuck.then(|| Undecided { source: source.clone(), transfers })
    };
    topology.primaries().filter_map(undecided).collect()
}

/// The primary other than `source` that answers and claims some of the slots.
fn claimant<'a>(topology: &'a Topology, source: &Member, slots: &SlotSet) -> Option<&'a Member> {
    let mut others = topology.primaries().filter(|primary| primary.id != source.id);
    others.find(|primary| !primary.slots.intersection(slots).is_empty())
}

pub(super) fn describe_take_back(target: &str) -> String {
    format!("takes back slots from {target}, WITHOUT the writes that it acknowledged")
}

/// Cancels a source's migrations to a lost target. Repeats the request until they have ended,
/// because a source that has granted the slots ignores it before the grant timeout.
pub(super) fn cancel_exports(
    operation: &Operation<'_>,
    source: &mut Link,
    target: NodeId,
) -> Result<(), ToolError> {
    let target = target.to_string();
    let is_stuck =
        |job: &Job| job.is_export() && !job.is_over() && job.text("target_node") == target;
    operation.wait(&format!("the migrations to {target} to end"), || {
        let Some(job) = Job::list(source)?.into_iter().find(is_stuck) else {
            return Ok(Poll::Done(()));
        };
        let name = job.text("name");
        match source.ask(&["CLUSTER", "CANCELSLOTMIGRATIONS", &name]) {
            // The migration has just ended.
            Err(error) if error.is_reply("ERR No such migration") => {}
            // Valkey accepts no name, and ends the migration after its own timeout.
            Err(error) if error.is_reply("ERR wrong number of arguments") => {}
            reply => drop(reply?),
        }
        let reason = "the source waits for its grant timeout".to_owned();
        Ok(Poll::Pending { progress: 0, reason })
    })
}

impl Undecided {
    pub(super) fn lines(&self, topology: &Topology) -> Vec<Line> {
        let line = |(target, slots): &(NodeId, SlotSet)| Line {
            node: self.source.name(),
            what: match claimant(topology, &self.source, slots) {
                Some(owner) => format!("leaves slots with {}, and deletes its copy", owner.name()),
                None => describe_take_back(&topology.name(*target)),
            },
            slots: ranges::show_short(slots),
        };
        self.transfers.iter().map(line).collect()
    }

    /// Makes the source close its transfers without a decision.
    pub(super) fn give_up(&self, session: &Session) -> Result<(), ToolError> {
        let address = &self.source.address;
        Operation::run(session, RUN_AGAIN, |operation| {
            let mut link = session.link(address)?;
            link.ask(&["CLUSTER", "CANCELSLOTMIGRATIONS", "GIVE-UP-DATA"])?;
            operation.record(format!("made {address} give up its undecided slot transfers"));
            operation.wait_until(&format!("{address} to close its transfers"), || {
                let info = Info::fetch(address, &session.login);
                let is_done = info.is_ok_and(|info| info.released_slots().is_empty());
                (!is_done).then(|| "its shard has not committed that".to_owned())
            })
        })
    }
}
