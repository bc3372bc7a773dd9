//! The requests that wait for an ordinary failover, although others have stopped waiting for their
//! shard.
//!
//! An early error protects the requests for healthy shards, and costs a cached value nothing. A
//! single shard has no others to protect, and an error can lose a job or a session.

use super::{Router, Transport};
use crate::base::Millis;
use crate::commands::admission;
use crate::config::kind::DatabasePolicy;
use crate::gateway::context::Context;
use crate::gateway::part::{Payload, Target};
use crate::keyspace::kept::names;
use crate::resp::scanner;

impl<T: Transport> Router<T> {
    /// The time from the start of its shard's outage for which a part waits.
    #[cold]
    pub(super) fn outage_wait(&self, cx: &Context<'_>, index: usize) -> Millis {
        let long = cx.settings.failover_wait().filter(|_| self.is_patient(cx, index));
        long.unwrap_or(cx.settings.outage_timeout())
    }

    /// Whether a part waits for
    /// [`Settings::failover_wait`](crate::config::Settings::failover_wait).
    #[cold]
    pub(super) fn is_patient(&self, cx: &Context<'_>, index: usize) -> bool {
        let (settings, part) = (cx.settings, &self.round.parts[index]);
        if settings.failover_wait().is_none()
            || matches!(part.target, Target::Any | Target::Optional(_))
        {
            return false;
        }
        let policy = settings.maxmemory_databases.of(cx.client.db).policy;
        let is_protected = !DatabasePolicy::lets_evict(policy, false)
            || self.layout.view.placement.whole.contains(self.round.db);
        settings.cluster_single_shard
            || (part.traits.uses_data && is_protected)
            || self.names_queue(cx, &part.payload)
    }

    fn names_queue(&self, cx: &Context<'_>, payload: &Payload) -> bool {
        match payload {
            Payload::Request(index) | Payload::Call { request: index, .. } => {
                let request = self.batch.request(self.parser.input(), *index);
                let mut found = false;
                if let Ok(command) = admission::look_up(cx.table, request, None) {
                    admission::each_routed_key(command, request, |key| {
                        found |= names::may_be_of_queue(key);
                    });
                }
                found
            }
            // One slot's piece of a request begins with a key.
            Payload::Encoded(request) => scanner::elements(request)
                .nth(1)
                .map(scanner::text)
                .is_some_and(names::may_be_of_queue),
            Payload::Transaction(block) => block.names_queue,
            Payload::Narrowed(_) | Payload::Scoped(_) => false,
        }
    }
}
