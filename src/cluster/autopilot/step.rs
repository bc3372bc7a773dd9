//! The autopilot's commands, and the state that it reports.

use serde::{Deserialize, Serialize};

use super::status::{Status, Token, slots_in};
use crate::base::{NodeId, Slot};
use crate::cluster::admin::{Admin, AdminError, Failover};
use crate::cluster::migration::Command;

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
    /// Take the slots that this node had announced, but has lost in a crash.
    RetakeSlots {
        slots: Vec<(u16, u16)>,
    },
    Replicate(NodeId),
    /// Leave the shard, to begin a new one.
    Leave,
    Forget(NodeId),
    Failover,
    /// Replace a lost primary without an election.
    TakeOver,
    /// Take the slots of a lost shard, without its keys.
    GiveUp {
        slots: Vec<(u16, u16)>,
    },
    /// Get the sender's function libraries. The driver sends this step as PEER FUNCTIONS.
    CopyFunctions,
    Migrate {
        to: NodeId,
        slots: Vec<(u16, u16)>,
        /// The target's free memory in bytes. The source refuses the step if the slots are larger.
        room: Option<u64>,
    },
}

impl Step {
    /// Whether a node takes the step only with `autopilot-give-up-lost`.
    #[must_use]
    pub fn may_lose_data(&self) -> bool {
        matches!(self, Step::TakeOver | Step::GiveUp { .. })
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
            Step::RetakeSlots { slots } => Admin::AddSlots(slots_in(slots).collect()),
            Step::Replicate(primary) => Admin::Replicate(primary.to_string()),
            Step::Leave => Admin::ReplicateNoOne,
            Step::Forget(node) => Admin::Forget(node.to_string()),
            Step::Failover => Admin::Failover(Failover::Ask),
            Step::TakeOver => Admin::Failover(Failover::Takeover),
            Step::GiveUp { slots } => Admin::TakeLostSlots(slots_in(slots).collect()),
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
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Ok,
    Working,
    /// The autopilot waits for nodes, or is paused.
    #[default]
    Waiting,
    /// The autopilot needs an operator.
    Blocked,
}

impl State {
    pub const NAMES: [&str; 4] = ["ok", "working", "waiting", "blocked"];

    #[must_use]
    pub fn name(self) -> &'static str {
        State::NAMES[self as usize]
    }

    #[must_use]
    pub fn because(self, reason: impl Into<String>) -> Verdict {
        Verdict { state: self, reason: reason.into() }
    }
}

/// The state and its explanation, which INFO shows as `autopilot_state` and `autopilot_reason`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub state: State,
    pub reason: String,
}

/// The coordinator's next step, or its reason for taking none.
pub(super) struct Plan {
    pub verdict: Verdict,
    pub order: Option<Order>,
}

impl Plan {
    /// `doing` describes the step. It must differ between steps, because it identifies a retry.
    pub fn step(on: &Status, step: Step, doing: String) -> Plan {
        Plan { verdict: State::Working.because(doing), order: Some(Order::new(on, step)) }
    }
}

impl From<Verdict> for Plan {
    fn from(verdict: Verdict) -> Plan {
        Plan { verdict, order: None }
    }
}
