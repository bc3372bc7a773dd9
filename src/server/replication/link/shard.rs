//! The shard protocol's part in the primary link: which primary this member may replicate from, and
//! what it may acknowledge.

use tokio::time::timeout;

use super::PrimaryLink;
use crate::base::NodeId;
use crate::replication::handshake::ShardReply;
use crate::server::replication::receive::LinkError;
use crate::shard::{StaleTerm, Term};
use crate::state::{ControlRequest, Request};

impl PrimaryLink {
    /// The member ID and voted term to send in the handshake, if the shard's durability guarantee
    /// is on or `is_wanted`.
    pub(super) fn member(&self, is_wanted: bool) -> Option<(NodeId, Option<Term>)> {
        let server = &self.server;
        let settings = server.settings.load();
        let is_alone = server.cluster.is_none();
        server
            .with_member(|member, _| {
                // Sentinels never promote this replica, so a write that only it has would be lost
                // anyway.
                if is_alone && settings.replica_priority == 0 {
                    return member.follow(None).ok().and(None);
                }
                member.handshake_identity(is_wanted)
            })
            .flatten()
    }

    /// Accepts the primary's term, unless this member has voted in a higher one. Returns once the
    /// hard state is persisted.
    pub(super) async fn accept_term(&self, led: ShardReply) -> Result<(), LinkError> {
        let server = &self.server;
        let led = match led {
            ShardReply::Term(term, end) => Some((term, end)),
            // In a cluster, a node that has lost its hard state also has a new node ID.
            ShardReply::GuaranteeOff(_) if server.cluster.is_some() => None,
            ShardReply::GuaranteeOff(word) => {
                let trusts = server.with_member(|member, _| member.trusts(word));
                if trusts == Some(false) {
                    return Err(LinkError::PrimaryLostState);
                }
                None
            }
        };
        let Some(shard) = server.shard.get() else { return Ok(()) };
        let bound =
            server.with_member(|member, _| member.follow(led).map(|()| member.is_persisted()));
        if !bound.unwrap_or(Ok(true))? {
            server.control.post(ControlRequest { request: Request::PersistHardState, from: None });
        }
        timeout(self.timeout(), shard.wait_until_persisted())
            .await
            .map_err(|_| LinkError::NotPersisted)
    }

    /// Whether this member may acknowledge. After voting in a higher term, it must not.
    pub(super) fn acknowledges(&self) -> Result<bool, StaleTerm> {
        self.server.with_member(|member, end| member.acknowledges(end)).unwrap_or(Ok(true))
    }
}
