//! The log entry that grants a read lease.

use std::fmt;

use crate::base::{Millis, NodeId};
use crate::config::shared::Version;

/// The AOF keeps only the arguments of PING that begin with `redpoll-`, so it never has a grant.
const PREFIX: &str = "lease/";

/// The leader's answer to a request for a lease. It travels as the argument of a PING, in the text
/// form `lease/<holder>/<request>/<offset>/<time>/<counter>/<proposer>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    pub holder: NodeId,
    /// The number that the holder has given its request.
    pub request: u64,
    /// The offset at which this entry begins.
    pub offset: u64,
    /// The leader's Unix time.
    pub unix_time: Millis,
    /// The version of the leader's shared configuration, which has the users.
    pub users: Version,
}

impl Grant {
    /// Parses the argument of a PING. `None` if it is no grant.
    #[must_use]
    pub fn parse(message: &[u8]) -> Option<Grant> {
        let text = std::str::from_utf8(message.strip_prefix(PREFIX.as_bytes())?).ok()?;
        let mut fields = text.split('/');
        Some(Grant {
            holder: fields.next()?.parse().ok()?,
            request: fields.next()?.parse().ok()?,
            offset: fields.next()?.parse().ok()?,
            unix_time: Millis(fields.next()?.parse().ok()?),
            users: match fields.next() {
                Some(counter) => Version(counter.parse().ok()?, fields.next()?.parse().ok()?),
                // Release 0.7.0 neither sends nor reads the version.
                None => Version::default(),
            },
        })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Grant { holder, request, offset, unix_time, users: Version(counter, proposer) } = self;
        write!(f, "{PREFIX}{holder}/{request}/{offset}/{unix_time}/{counter}/{proposer}")
    }
}
