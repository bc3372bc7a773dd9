//! `slots`: the owners of the slots, and the heaviest slots.

use serde::Serialize;

use super::sizes::{Measure, measure};
use super::{Session, show};
use crate::base::SlotSet;
use crate::tools::client::{Address, Member, ToolError, ranges};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// What makes a slot heavy.
    #[arg(long, value_enum, default_value_t = Measure::Keys)]
    by: Measure,
    /// How many of the heaviest slots are shown.
    #[arg(long, default_value_t = 10)]
    top: usize,
}

#[derive(Serialize)]
struct Shown {
    owners: Vec<Owner>,
    heaviest: Vec<Heavy>,
}

#[derive(Serialize)]
struct Owner {
    node: String,
    id: String,
    slots: String,
    count: usize,
    size: u64,
}

#[derive(Serialize)]
struct Heavy {
    slot: u16,
    node: String,
    size: u64,
}

/// Shows the owners of the slots, and the heaviest slots.
///
/// # Errors
/// If a node does not answer, or does not report the measure.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = session.fetch_topology(options.node.as_ref())?;
    let mut slots = measure(session, &topology, options.by)?;
    let owner = |member: &Member| {
        let own = slots.iter().filter(|owned| owned.owner == member.id);
        let set: SlotSet = own.clone().map(|owned| owned.slot).collect();
        Owner {
            node: member.address.to_string(),
            id: member.id.to_string(),
            slots: ranges::show(&set),
            count: set.len(),
            size: own.map(|owned| owned.size).sum(),
        }
    };
    let owners: Vec<Owner> = topology.primaries().map(owner).collect();
    slots.sort_by_key(|owned| (std::cmp::Reverse(owned.size), owned.slot));
    let heavy = slots.iter().filter(|owned| owned.size > 0 && options.by != Measure::Slots);
    let heaviest: Vec<Heavy> = heavy
        .take(options.top)
        .map(|owned| Heavy {
            slot: owned.slot.number(),
            node: topology.name(owned.owner),
            size: owned.size,
        })
        .collect();
    let what = options.by.name();
    let row = |one: &Owner| {
        vec![one.node.clone(), one.count.to_string(), one.size.to_string(), one.slots.clone()]
    };
    session.show.say(show::table(&["node", "count", what, "slots"], owners.iter().map(row)));
    if !heaviest.is_empty() {
        let row = |one: &Heavy| vec![one.slot.to_string(), one.size.to_string(), one.node.clone()];
        session
            .show
            .say(format!("\n{}", show::table(&["slot", what, "node"], heaviest.iter().map(row))));
    }
    session.show.result(&Shown { owners, heaviest })
}
