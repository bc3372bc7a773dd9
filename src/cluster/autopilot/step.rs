//! The autopilot's commands.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::status::{Local, Status, Token, slots_in};
use super::verdict::Verdict;
use crate::base::{NodeId, Slot};
use crate::cluster::admin::{Admin, AdminError, Failover};
use crate::cluster::migration::Command;
use crate::shard::Term;

/// Everything that the autopilot can ask of a node. Only with `autopilot-give-up-lost` can a step
/// lose data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Meet {
        ip: String,
        port: u16,
        bus_port: u16,
    },
    /// Found the cluster by taking slot 0.
    Found,
    /// Take all slots except slot 0.
    TakeSlots,
    Replicate(NodeId),
    /// Leave the shard, to begin a new one.
    Leave,
    /// Leave a shard without data, and do not wait for its release.
    Reset,
    /// Lead the founder's shard, which has served no key yet, without shard votes.
    ForceLead,
    Forget(NodeId),
    Failover,
    /// Replace a lost primary without an election.
    TakeOver,
    /// Delete this replica's keys, which are too old to be served. Its queues stay.
    DropKeys,
    /// Take the slots of a lost shard, without its keys.
    GiveUp {
        slots: Vec<(u16, u16)>,
    },
    /// Delete this node's keys except its queues, and vote for an empty restart of its single shard
    /// in `term`.
    DiscardData {
        group: String,
        term: Term,
    },
    /// Lead the empty restart for which the `voters` have voted. The `absent` nodes stay members.
    RestartEmpty {
        term: Term,
        voters: BTreeSet<NodeId>,
        absent: BTreeSet<NodeId>,
    },
    /// Get the sender's function libraries. The driver sends this step as PEER FUNCTIONS.
    CopyFunctions,
    Migrate {
        to: NodeId,
        slots: Vec<(u16, u16)>,
        /// The target's free memory in bytes. The source refuses the step if the slots are larger.
        room: Option<u64>,
        /// The same for each database that has its own policy on the target.
        #[serde(default)]
        database_rooms: Vec<(u8, u64)>,
        /// The same for the kept keys of all databases.
        #[serde(default)]
        kept_room: Option<u64>,
    },
}

impl Step {
    /// Whether a node may take the step. Those that lose data need `autopilot-give-up-lost`.
    #[must_use]
    pub fn is_allowed_by(&self, node: &Local) -> bool {
        match self {
            Step::TakeOver | Step::DropKeys | Step::GiveUp { .. } => {
                node.deployment().gives_up_shards()
            }
            Step::DiscardData { .. } | Step::RestartEmpty { .. } => {
                node.deployment().restarts_empty()
            }
            _ => true,
        }
    }

    /// Whether a node is in the state that the step assumes.
    fn suits(&self, node: &Status) -> bool {
        let me = &node.me;
        match self {
            Step::Meet { .. } | Step::CopyFunctions => true,
            Step::Found => node.is_empty(),
            Step::TakeSlots => me.has_slots() && node.has_lease,
            Step::Replicate(primary) => !me.has_slots() && *primary != me.id,
            Step::Leave | Step::Failover => me.is_replica,
            Step::Reset => !me.has_slots() && (me.is_replica || node.lacks_quorum()),
            Step::ForceLead => me.slot_count() == 1 && !node.may_have_keys(),
            Step::Forget(id) => *id != me.id && node.knows(*id),
            Step::TakeOver => me.is_replica && node.may_lead(),
            Step::DropKeys => me.is_replica && node.local.has_keys,
            Step::GiveUp { slots } => {
                !slots.is_empty() && (me.has_slots() || !node.may_have_keys())
            }
            Step::DiscardData { .. } => node.has_guarantee(),
            Step::RestartEmpty { term, .. } => term.leader == me.id && !node.may_have_keys(),
            Step::Migrate { to, .. } => me.has_slots() && *to != me.id && !node.is_migrating,
        }
    }

    /// The CLUSTER subcommand that performs the step.
    ///
    /// # Errors
    /// If there is none, or its arguments are invalid.
    pub fn command(&self) -> Result<Admin, AdminError> {
        Ok(match self {
            Step::Meet { ip, port, bus_port } => {
                let ip = ip.parse::<std::net::IpAddr>().map_err(|_| AdminError::Syntax)?;
                Admin::Meet { ip: ip.to_string(), port: *port, bus_port: *bus_port }
            }
            Step::Found => Admin::AddSlots(Slot::all().take(1).collect()),
            Step::TakeSlots => Admin::AddSlots(Slot::all().skip(1).collect()),
            Step::Replicate(primary) => Admin::Replicate(primary.to_string()),
            Step::Leave => Admin::ReplicateNoOne,
            Step::ForceLead => Admin::GiveUpData,
            Step::Reset => Admin::AbandonShard,
            Step::DropKeys => Admin::DropOutdatedKeys,
            Step::Forget(node) => Admin::Forget(node.to_string()),
            Step::Failover => Admin::Failover(Failover::Ask),
            Step::TakeOver => Admin::ReplaceLostPrimary,
            Step::GiveUp { slots } => Admin::TakeLostSlots(slots_in(slots).collect()),
            Step::DiscardData { group, term } => {
                let group = group.parse().map_err(|_| AdminError::Syntax)?;
                Admin::DiscardData { group, term: *term }
            }
            Step::RestartEmpty { term, voters, absent } => {
                Admin::RestartEmpty { term: *term, voters: voters.clone(), absent: absent.clone() }
            }
            Step::CopyFunctions => return Err(AdminError::Syntax),
            Step::Migrate { to, slots, .. } => {
                let ranges = slots.iter().map(|(first, last)| format!("{first} {last} "));
                let line = format!("SLOTSRANGE {}NODE {to}", ranges.collect::<String>());
                let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                Admin::Migration(Command::migrate(&args)?)
            }
        })
    }
}

/// A step for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub to: NodeId,
    pub token: Token,
    pub step: Step,
}

impl Order {
    pub(super) fn new(to: &Status, step: Step) -> Order {
        Order { to: to.me.id, token: to.token, step }
    }

    /// Whether this order is another attempt at `earlier`. A migration's size follows the nodes'
    /// memory, so its target and first slot identify it.
    pub(super) fn repeats(&self, earlier: &Order) -> bool {
        let is_same_step = match (&self.step, &earlier.step) {
            (Step::Migrate { to, slots, .. }, Step::Migrate { to: target, slots: before, .. }) => {
                to == target && slots_in(slots).next() == slots_in(before).next()
            }
            (step, before) => step == before,
        };
        self.to == earlier.to && is_same_step
    }
}

/// The coordinator's next step, or its reason for taking none.
pub(super) struct Plan {
    pub verdict: Verdict,
    pub order: Option<Order>,
}

impl Plan {
    /// `doing` describes the step to the operator.
    pub fn step(on: &Status, step: Step, doing: String) -> Plan {
        debug_assert!(step.suits(on), "{step:?} does not suit {on:?}");
        debug_assert!(step.is_allowed_by(&on.local), "{step:?} needs a cache");
        Plan { verdict: Verdict::working(doing), order: Some(Order::new(on, step)) }
    }
}

impl From<Verdict> for Plan {
    fn from(verdict: Verdict) -> Plan {
        Plan { verdict, order: None }
    }
}
