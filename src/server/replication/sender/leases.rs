//! The replica sender's part in read leases.

use super::ReplicaSender;
use crate::engine::unix_millis;
use crate::server::replication::outlast_grants;
use crate::state::replication::leases::UnawareReplica;

impl ReplicaSender<'_> {
    /// Keeps live grants from a node that could be promoted but would ignore them, as Valkey
    /// does. It cannot be elected without the committed log, so it then never leads during a lease.
    pub(super) async fn protect_from_grants(&self) -> Option<UnawareReplica<'_>> {
        let announced = &self.announced;
        if announced.knows_read_leases || (announced.node.is_none() && announced.member.is_none()) {
            return None;
        }
        let guard = self.server.admit_unaware_replica();
        outlast_grants(self.server).await;
        Some(guard)
    }

    /// Handles the options of an acknowledgement that request a lease and report local reads.
    pub(super) fn serve_lease(&self, request: Option<&[u8]>, reads: Option<&[u8]>) {
        let Some((replica, _)) = self.announced.member else { return };
        let lane = self.client.worker();
        let request = request.and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
        if let Some(request) = request.filter(|_| self.announced.knows_read_leases) {
            self.server.grant_lease(lane, replica, request, unix_millis());
        }
        if let Some(reads) = reads {
            self.server.count_local_reads(lane, reads, unix_millis());
        }
    }
}
