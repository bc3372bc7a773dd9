//! Import state, which the target of a migration and its replicas persist. Without it, a restarted
//! node could not tell that imported keys belong to an unfinished migration.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::nodes_conf::ranges;
use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};
use crate::shard::{ParseError, format_optional};

/// Slots whose keys this node has imported, fully or partly, but which another node still owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportState {
    /// The source node. A source records its grants in the same form, with the target in this
    /// field.
    pub peer: NodeId,
    pub slots: SlotSet,
    /// The source's config epoch when it granted the slots; `None` before the grant. The target's
    /// replicas learn of the grant before any other node does.
    pub granted: Option<ConfigEpoch>,
}

/// Import states by job name.
pub type ImportStates = BTreeMap<JobId, ImportState>;

/// All slots that are being imported.
#[must_use]
pub fn slots_of(imports: &ImportStates) -> SlotSet {
    imports.values().flat_map(|import| import.slots.iter()).collect()
}

/// Import states in the form stored in `nodes.conf`: a single token without spaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text(pub ImportStates);

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (job, import)) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { ";" };
            write!(f, "{separator}{job}:{}:{}", import.peer, format_optional(import.granted))?;
            for (at, (first, last)) in ranges(&import.slots).into_iter().enumerate() {
                write!(f, "{}{first}-{last}", if at == 0 { ":" } else { "," })?;
            }
        }
        Ok(())
    }
}

impl FromStr for Text {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Text, ParseError> {
        text.split(';').map(parse).collect::<Option<_>>().map(Text).ok_or(ParseError)
    }
}

fn parse(text: &str) -> Option<(JobId, ImportState)> {
    let mut parts = text.split(':');
    let job = parts.next()?.parse().ok()?;
    let peer = parts.next()?.parse().ok()?;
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
    Some((job, ImportState { peer, slots, granted }))
}
