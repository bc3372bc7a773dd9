//! A member's hard state: the state that must survive a restart.

use std::fmt;
use std::str::FromStr;

use super::term::{format_optional, parse_optional};
use super::{MembershipEntry, ParseError, Term};
use crate::base::ReplId;

/// A member's hard state. Its text form is one token of `nodes.conf`: `<term>;bound` or
/// `<term>;free`, followed by the [`CleanShutdown`] mark if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The voted term: the highest term that this node has voted in, led or replicated from.
    pub voted_term: Option<Term>,
    /// The node needs a quorum of shard votes to lead, even if it no longer knows the members.
    pub requires_quorum: bool,
    /// The clean-shutdown mark. It is present only while the node is not running.
    pub clean_shutdown: Option<CleanShutdown>,
}

/// The mark of a clean shutdown, which identifies saved data that includes everything the node
/// acknowledged. A node that loads this data is intact. Text form: `<replid>@<offset>;<entry>` or
/// `-@<offset>;<entry>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The snapshot's replication ID. `None` if the data is in the append-only file, whatever its
    /// ID.
    pub replid: Option<ReplId>,
    pub offset: u64,
    pub entry: MembershipEntry,
}

impl fmt::Display for HardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quorum = if self.requires_quorum { "bound" } else { "free" };
        write!(f, "{};{quorum}", format_optional(self.voted_term))?;
        let Some(CleanShutdown { replid, offset, entry }) = &self.clean_shutdown else {
            return Ok(());
        };
        let replid = replid.map_or("-".to_owned(), |replid| replid.to_string());
        write!(f, ";{replid}@{offset};{entry}")
    }
}

impl FromStr for HardState {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<HardState, ParseError> {
        let parts: Vec<&str> = text.split(';').take(5).collect();
        let (voted_term, quorum, clean_shutdown) = match parts[..] {
            [voted_term, quorum] => (voted_term, quorum, None),
            [voted_term, quorum, point, entry] => {
                let (replid, offset) = point.split_once('@').ok_or(ParseError)?;
                let replid = match replid {
                    "-" => None,
                    replid => Some(replid.parse().map_err(|_| ParseError)?),
                };
                let offset = offset.parse().map_err(|_| ParseError)?;
                (voted_term, quorum, Some(CleanShutdown { replid, offset, entry: entry.parse()? }))
            }
            _ => return Err(ParseError),
        };
        let requires_quorum = match quorum {
            "bound" => true,
            "free" => false,
            _ => return Err(ParseError),
        };
        Ok(HardState { voted_term: parse_optional(voted_term)?, requires_quorum, clean_shutdown })
    }
}
