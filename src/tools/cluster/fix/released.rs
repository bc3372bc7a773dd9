//! The part of `fix` for slots whose owner the shards' logs have not settled. `--give-up-lost`
//! returns them to their source if the target's shard cannot decide on the transfer.

use std::time::{Duration, Instant};

use super::Line;
use crate::base::{NodeId, SlotSet};
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::member::Member;
use crate::tools::cluster::operation::{Operation, RUN_AGAIN};
use crate::tools::cluster::status::Info;
use crate::tools::cluster::topology::Topology;
use crate::tools::cluster::{Session, ranges};

/// A target that can commit decides within this time.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);

/// The slots that a shard has released, or owns against another's claim. Its keys in them are no
/// stray keys: at the other shard they could revive deleted ones.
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
    let may_be_acquired = |source: &Member, (target, slots): &(NodeId, SlotSet)| {
        let mut others = topology.primaries().filter(|primary| primary.id != source.id);
        succeeded.iter().any(|primary| primary.id == *target)
            || others.any(|primary| slots.iter().any(|slot| primary.slots.contains(slot)))
    };
    let undecided = |source: &Member| {
        let (mut transfers, until) = (released(source), Instant::now() + DECISION_TIMEOUT);
        while !transfers.is_empty() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(100));
            let later = released(source);
            transfers.retain(|transfer| later.contains(transfer));
        }
        // The command gives up all of a source's transfers, so none may have a chance.
        let is_stuck = !transfers.is_empty()
            && released(source) == transfers
            && !transfers.iter().any(|transfer| may_be_acquired(source, transfer));
        is_stuck.then(|| Undecided { source: source.clone(), transfers })
    };
    topology.primaries().filter_map(undecided).collect()
}

impl Undecided {
    pub(super) fn lines(&self, topology: &Topology) -> Vec<Line> {
        let line = |(target, slots): &(NodeId, SlotSet)| Line {
            node: self.source.name(),
            what: format!(
                "takes back slots from {}, WITHOUT the writes that it acknowledged",
                topology.name(*target)
            ),
            slots: ranges::show_short(slots),
        };
        self.transfers.iter().map(line).collect()
    }

    /// Makes the source take its slots back.
    pub(super) fn give_up(&self, session: &Session) -> Result<(), ToolError> {
        let address = &self.source.address;
        Operation::run(session, RUN_AGAIN, |operation| {
            let mut link = session.link(address)?;
            link.ask(&["CLUSTER", "CANCELSLOTMIGRATIONS", "GIVE-UP-DATA"])?;
            operation.record(format!("made {address} give up its undecided slot transfers"));
            operation.wait_until(&format!("{address} to take back its slots"), || {
                let info = Info::fetch(address, &session.login);
                let is_done = info.is_ok_and(|info| info.released_slots().is_empty());
                (!is_done).then(|| "its shard has not committed that".to_owned())
            })
        })
    }
}
