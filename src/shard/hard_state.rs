//! A member's hard state: the state that must survive a restart.

use std::fmt;
use std::str::FromStr;

use super::term::{format_optional, parse_optional};
use super::{Exit, FormerGroup, Group, GroupState, MembershipEntry, ParseError, Term};
use crate::base::{NodeId, ReplId};

/// A member's hard state. Its text form is one token of `nodes.conf`: `<term>;bound` or
/// `<term>;free`, followed by the [`Mark`] if there is one. In a group it is
/// `<term>;bound:<group>`.
///
/// Lost members and former groups follow as a second variable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The voted term: the highest term that this node has voted in, led or replicated from.
    pub voted_term: Option<Term>,
    /// The node needs a quorum of shard votes to lead, even if it no longer knows the members.
    pub requires_quorum: bool,
    /// The mark of a clean shutdown, or the fsync mark of `appendfsync always`.
    pub mark: Option<Mark>,
    pub group: GroupState,
}

impl HardState {
    /// The name of the variable that holds the lost members and the former groups.
    pub const GROUPS_VARIABLE: &str = "redpoll-groups";

    /// The generation of the voted term.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.voted_term.map_or(0, |term| term.generation)
    }

    /// Whether this node has voted for no other node since it last voted for `leader`.
    #[must_use]
    pub fn is_latest_vote_for(&self, leader: NodeId) -> bool {
        self.voted_term.is_none_or(|term| term.leader == leader)
    }

    /// Takes the node out of its group, so that it no longer needs a quorum to lead. The voted term
    /// is saved in the record of the former group. If the group is active and continues without
    /// this node, the voted term is then cleared, because it means nothing in another group.
    pub fn leave(&mut self, exit: Exit) {
        // Drop a vote from an ended group: it would only force an election in the next shard.
        let has_ended = !self.requires_quorum && !self.group.former.is_empty();
        self.voted_term.take_if(|_| has_ended && exit == Exit::Left);
        // A leaving node remembers even a proposed group, which the others may have activated.
        let counts = |group: &Group| group.is_active || exit == Exit::Left;
        if let Some(Group { id, is_active }) = self.group.current.filter(counts) {
            self.group.remember(FormerGroup { id, exit, voted_term: self.voted_term });
            self.voted_term.take_if(|_| is_active && exit == Exit::Left);
        }
        self.voted_term = self.voted_term.map(Term::without_generation);
        self.requires_quorum = false;
        self.mark = None;
        self.group.current = None;
        self.group.lost.clear();
    }
}

/// A mark, which identifies saved data that includes everything the node acknowledged. A node that
/// loads this data is intact; `member/marks.rs` has the rules. Text form: `<id>@<offset>;<entry>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mark {
    /// The member's node ID. Release 52ac145 instead wrote the snapshot's replication ID, or
    /// `None` (`-`) if the data was in the append-only file.
    pub replid: Option<ReplId>,
    /// The offset of the saved data, or 0 for the fsync mark.
    pub offset: u64,
    pub entry: MembershipEntry,
}

impl Mark {
    /// Whether this is the fsync mark. A clean shutdown's offset is never 0, because it follows a
    /// membership entry.
    pub(super) fn is_fsync(&self) -> bool {
        self.offset == 0
    }
}

impl fmt::Display for HardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quorum = if self.requires_quorum { "bound" } else { "free" };
        write!(f, "{};{quorum}", format_optional(self.voted_term))?;
        self.group.current.iter().try_for_each(|group| write!(f, ":{group}"))?;
        if let Some(Mark { replid, offset, entry }) = &self.mark {
            write!(f, ";{}@{offset};{entry}", format_optional(*replid))?;
        }
        match self.group.format_records() {
            records if records.is_empty() => Ok(()),
            records => write!(f, " {} {records}", HardState::GROUPS_VARIABLE),
        }
    }
}

impl FromStr for HardState {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<HardState, ParseError> {
        let mut group = GroupState::default();
        let text = match text.split(' ').take(4).collect::<Vec<_>>()[..] {
            [text] => text,
            [text, HardState::GROUPS_VARIABLE, records] => {
                group.read_records(records)?;
                text
            }
            _ => return Err(ParseError),
        };
        let parts: Vec<&str> = text.split(';').take(5).collect();
        let (voted_term, quorum, mark) = match parts[..] {
            [voted_term, quorum] => (voted_term, quorum, None),
            [voted_term, quorum, point, entry] => {
                let (replid, offset) = point.split_once('@').ok_or(ParseError)?;
                let replid = match replid {
                    "-" => None,
                    replid => Some(replid.parse().map_err(|_| ParseError)?),
                };
                let offset = offset.parse().map_err(|_| ParseError)?;
                (voted_term, quorum, Some(Mark { replid, offset, entry: entry.parse()? }))
            }
            _ => return Err(ParseError),
        };
        let requires_quorum = match quorum {
            "bound" => true,
            "free" => false,
            _ => {
                group.current = Some(quorum.strip_prefix("bound:").ok_or(ParseError)?.parse()?);
                true
            }
        };
        Ok(HardState { voted_term: parse_optional(voted_term)?, requires_quorum, mark, group })
    }
}
