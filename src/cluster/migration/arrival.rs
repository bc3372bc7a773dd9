//! What the target of a migration and its replicas remember of it, also over a restart: without the
//! job these keys are nobody's.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};
use crate::cluster::nodes_conf::ranges;

/// Slots whose keys are here, or partly, and which are still another node's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Their source. That notes what it has granted in the same form, with the target here.
    pub peer: NodeId,
    pub slots: SlotSet,
    /// The source has given the slots away, with the claim of this epoch. Known to replicas before
    /// anybody hears of it.
    pub granted: Option<ConfigEpoch>,
}

/// By the names of their jobs.
pub type Arrivals = BTreeMap<JobId, Arrival>;

/// All slots that are arriving.
#[must_use]
pub fn slots_of(arrivals: &Arrivals) -> SlotSet {
    arrivals.values().flat_map(|arrival| arrival.slots.iter()).collect()
}

/// Arrivals as `nodes.conf` has them, in one word.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text(pub Arrivals);

/// The text is not that of arrivals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a list of arriving slots")]
pub struct NoArrivals;

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (job, arrival)) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { ";" };
            write!(f, "{separator}{job}:{}:", arrival.peer)?;
            match arrival.granted {
                Some(epoch) => write!(f, "{epoch}")?,
                None => f.write_str("-")?,
            }
            for (at, (first, last)) in ranges(&arrival.slots).into_iter().enumerate() {
                write!(f, "{}{first}-{last}", if at == 0 { ":" } else { "," })?;
            }
        }
        Ok(())
    }
}

impl FromStr for Text {
    type Err = NoArrivals;

    fn from_str(text: &str) -> Result<Text, NoArrivals> {
        text.split(';').map(|one| parse(one).ok_or(NoArrivals)).collect::<Result<_, _>>().map(Text)
    }
}

fn parse(text: &str) -> Option<(JobId, Arrival)> {
    let mut parts = text.split(':');
    let (job, peer) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let granted = match parts.next()? {
        "-" => None,
        epoch => Some(ConfigEpoch(epoch.parse().ok()?)),
    };
    let slot = |text: &str| text.parse().ok().and_then(Slot::new);
    let mut slots = SlotSet::empty();
    for range in parts.next().into_iter().flat_map(|ranges| ranges.split(',')) {
        let (first, last) = range.split_once('-')?;
        let numbers = slot(first)?.number()..=slot(last)?.number();
        numbers.filter_map(Slot::new).for_each(|slot| slots.insert(slot));
    }
    Some((job, Arrival { peer, slots, granted }))
}
