//! Who counts in a shard, and how many have to.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::Unreadable;
use crate::base::NodeId;

/// More members than any shard has.
const MEMBERS_MAX: usize = 1000;

/// The members of a shard, and how many besides the leader have to have a write before it is
/// answered. Without members nothing is promised: whoever the cluster elects leads. Written
/// `1:<node>,<node>`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    pub members: BTreeSet<NodeId>,
    pub needed: usize,
}

impl List {
    /// Whether the words of `who` include one of somebody who has all that was answered.
    fn has_words(&self, who: &BTreeSet<NodeId>) -> bool {
        self.members.intersection(who).count() + self.needed >= self.members.len()
    }

    /// Up to where enough members besides `leader` have everything. It takes one more of them if
    /// the leader is no member.
    fn acknowledged(&self, leader: NodeId, has: impl Fn(&NodeId) -> u64) -> u64 {
        if self.members.is_empty() {
            return u64::MAX;
        }
        let others = self.members.iter().filter(|member| **member != leader);
        let mut offsets: Vec<u64> = others.map(has).collect();
        offsets.sort_unstable_by(|one, other| other.cmp(one));
        match self.needed + usize::from(!self.members.contains(&leader)) {
            0 => u64::MAX,
            needed => offsets.get(needed - 1).copied().unwrap_or(0),
        }
    }
}

impl fmt::Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> = self.members.iter().map(ToString::to_string).collect();
        write!(f, "{}:{}", self.needed, members.join(","))
    }
}

impl FromStr for List {
    type Err = Unreadable;
    fn from_str(text: &str) -> Result<List, Unreadable> {
        let (needed, members) = text.split_once(':').ok_or(Unreadable)?;
        let needed = needed.parse().map_err(|_| Unreadable)?;
        let names = members.split(',').filter(|name| !name.is_empty()).take(MEMBERS_MAX + 1);
        let members: BTreeSet<NodeId> =
            names.map(|name| name.parse().map_err(|_| Unreadable)).collect::<Result<_, _>>()?;
        let fits = members.is_empty() && needed == 0
            || members.len() > needed && members.len() <= MEMBERS_MAX;
        if fits { Ok(List { members, needed }) } else { Err(Unreadable) }
    }
}

/// The list in force, and while it is being changed the next one: both count then.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lists {
    pub now: List,
    pub next: Option<List>,
}

impl Lists {
    /// Nothing is promised.
    #[must_use]
    pub fn are_off(&self) -> bool {
        self.now.members.is_empty() && self.next.is_none()
    }

    /// Nothing is promised yet: some node may not know that it needs words to lead.
    #[must_use]
    pub fn beginning(&self) -> Option<&List> {
        self.next.as_ref().filter(|_| self.now.members.is_empty())
    }

    /// Who counts, or is about to where nobody does.
    #[must_use]
    pub fn first(&self) -> &List {
        self.beginning().unwrap_or(&self.now)
    }

    fn all(&self) -> impl Iterator<Item = &List> {
        std::iter::once(&self.now).chain(&self.next)
    }

    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.all().flat_map(|list| list.members.iter().copied()).collect()
    }

    /// Whether whoever has the words of `who` has all that was answered.
    #[must_use]
    pub fn have_words(&self, who: &BTreeSet<NodeId>) -> bool {
        self.all().all(|list| list.has_words(who))
    }

    /// Up to where a leader may answer, by how much each member has.
    #[must_use]
    pub fn acknowledged(&self, leader: NodeId, has: impl Fn(&NodeId) -> u64) -> u64 {
        self.all().map(|list| list.acknowledged(leader, &has)).min().unwrap_or(0)
    }
}
