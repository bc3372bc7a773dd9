//! Shard membership: member lists, their quorums, and joint consensus during a change.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::ParseError;
use crate::base::NodeId;

/// Maximum length of a member list that is accepted from text. No real shard has this many members.
const MEMBERS_MAX: usize = 1000;

/// The members of a shard, and the number of members besides the leader that must have a write
/// before it is acknowledged (W). An empty list means that the durability guarantee is off: the
/// node that the cluster elects is the primary. Text form: `1:<node>,<node>`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    pub members: BTreeSet<NodeId>,
    pub needed: usize,
}

impl Membership {
    /// Whether `voters` is an election quorum (n - W members). Such a quorum includes a member that
    /// has every acknowledged write.
    fn has_quorum(&self, voters: &BTreeSet<NodeId>) -> bool {
        self.members.intersection(voters).count() + self.needed >= self.members.len()
    }

    /// The highest offset that W members besides `leader` have acknowledged. If the leader is not a
    /// member, W + 1 members are needed. `has` returns a member's acknowledged offset.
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

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> = self.members.iter().map(ToString::to_string).collect();
        write!(f, "{}:{}", self.needed, members.join(","))
    }
}

impl FromStr for Membership {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Membership, ParseError> {
        let (needed, members) = text.split_once(':').ok_or(ParseError)?;
        let needed = needed.parse().map_err(|_| ParseError)?;
        let names = members.split(',').filter(|name| !name.is_empty()).take(MEMBERS_MAX + 1);
        let members: BTreeSet<NodeId> =
            names.map(|name| name.parse().map_err(|_| ParseError)).collect::<Result<_, _>>()?;
        let fits = members.is_empty() && needed == 0
            || members.len() > needed && members.len() <= MEMBERS_MAX;
        if fits { Ok(Membership { members, needed }) } else { Err(ParseError) }
    }
}

/// The member list in force and, during a change, the next one. While there are two, writes and
/// elections need a quorum in each (joint consensus).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct JointMembership {
    pub current: Membership,
    pub next: Option<Membership>,
}

impl JointMembership {
    /// Whether the durability guarantee is off.
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.current.members.is_empty() && self.next.is_none()
    }

    /// The first member list, while the guarantee is being turned on. The guarantee does not hold
    /// yet, because some node may not know that it needs shard votes to lead.
    #[must_use]
    pub fn starting(&self) -> Option<&Membership> {
        self.next.as_ref().filter(|_| self.current.members.is_empty())
    }

    /// The list in force, or the first list while the guarantee is being turned on.
    #[must_use]
    pub fn first(&self) -> &Membership {
        self.starting().unwrap_or(&self.current)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Membership> {
        std::iter::once(&self.current).chain(&self.next)
    }

    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.all().flat_map(|list| list.members.iter().copied()).collect()
    }

    /// Whether `voters` is an election quorum in every list. A candidate with these votes has every
    /// acknowledged write.
    #[must_use]
    pub fn has_quorum(&self, voters: &BTreeSet<NodeId>) -> bool {
        self.all().all(|list| list.has_quorum(voters))
    }

    /// Whether the members other than `absent` are a write quorum in every list.
    #[must_use]
    pub fn can_commit_without(&self, absent: &BTreeSet<NodeId>) -> bool {
        self.all()
            .all(|it| it.members.is_empty() || it.members.difference(absent).count() > it.needed)
    }

    /// The highest offset that a write quorum of every list has acknowledged. `has` returns a
    /// member's acknowledged offset.
    #[must_use]
    pub fn acknowledged(&self, leader: NodeId, has: impl Fn(&NodeId) -> u64) -> u64 {
        self.all().map(|list| list.acknowledged(leader, &has)).min().unwrap_or(0)
    }
}
