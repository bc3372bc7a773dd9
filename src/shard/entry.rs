//! Membership entries in the replication log.

use std::fmt;
use std::str::FromStr;

use super::{Group, JointMembership, ParseError, Term};

/// A membership entry: the term of the writes that follow it, and the members from this offset on.
/// It travels in the replication stream as the argument of a PING. Other kinds of replica ignore
/// the PING but count its bytes. Text form: `redpoll-shard/<term>/<list>`, followed by
/// `/<next list>` during a change, and by `#<group>` in version 2.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MembershipEntry {
    pub term: Term,
    pub lists: JointMembership,
    pub group: Option<Group>,
}

const PREFIX: &str = "redpoll-shard";

/// The prefix that marks a PING's argument as a *record*: a log entry that changes the slot state.
pub const RECORD_PREFIX: &str = "redpoll-log/";

impl MembershipEntry {
    /// Whether a PING's argument may be a membership entry. This is a cheap check before parsing.
    #[must_use]
    pub fn has_prefix(message: &[u8]) -> bool {
        message.starts_with(PREFIX.as_bytes())
    }
}

impl fmt::Display for MembershipEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}/{}/{}", self.term, self.lists.current)?;
        self.lists.next.iter().try_for_each(|next| write!(f, "/{next}"))?;
        self.group.iter().try_for_each(|group| write!(f, "#{group}"))
    }
}

impl FromStr for MembershipEntry {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<MembershipEntry, ParseError> {
        let (text, group) = match text.split_once('#') {
            Some((text, group)) => (text, Some(group.parse()?)),
            None => (text, None),
        };
        let mut parts = text.split('/');
        if parts.next() != Some(PREFIX) {
            return Err(ParseError);
        }
        let term = parts.next().ok_or(ParseError)?.parse()?;
        let now = parts.next().ok_or(ParseError)?.parse()?;
        let next = parts.next().map(str::parse).transpose()?;
        if parts.next().is_some() {
            return Err(ParseError);
        }
        Ok(MembershipEntry { term, lists: JointMembership { current: now, next }, group })
    }
}
