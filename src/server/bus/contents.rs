//! What a loaded dataset contains, as the cluster state machine needs to know it.

use std::sync::atomic::Ordering;

use crate::cluster::frame::Contents;
use crate::keyspace::kept::KeptRules;
use crate::replication::role::LinkStatus;
use crate::state::Server;

/// Whether this node may get keys at any moment, as a replica in a full sync or with a link does.
fn is_receiving(server: &Server) -> bool {
    let link = server.replication.lock().upstream.as_ref().map(|upstream| upstream.link);
    matches!(link, Some(LinkStatus::Sync | LinkStatus::Connected))
}

fn has_only_queues(server: &Server) -> bool {
    server.replication.has_only_queues.load(Ordering::SeqCst)
}

pub(super) fn contents_of(server: &Server) -> Contents {
    let keyspace = &server.keyspace;
    let has_keys = || keyspace.allocated_numbers().any(|db| keyspace.counts(db).0 > 0);
    // The link is read first, because the counts are final only once it has ended.
    if is_receiving(server) || (!has_only_queues(server) && has_keys()) {
        Contents::Keys
    } else if server.functions.sources().is_empty() && !has_keys() {
        Contents::Nothing
    } else {
        Contents::Functions
    }
}

/// Whether this node is a replica without a link that has kept keys, and has not given up the
/// others.
pub(super) fn has_stranded_queues(server: &Server) -> bool {
    server.replication.is_replica()
        && !is_receiving(server)
        && !has_only_queues(server)
        && KeptRules::of(&server.settings.load()).total_and_capacity(&server.keyspace).0 > 0
}
