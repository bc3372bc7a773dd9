//! The wait of a replica whose data does not fit its container. `replication/shortage.rs` decides
//! when the wait ends.

use tokio::time::{Instant, sleep, timeout};

use super::primary_info::Answer;
use super::{PrimaryLink, RETRY};
use crate::base::{Millis, NoRoom};
use crate::engine::{monotonic_millis, unix_millis};
use crate::replication::handshake::REPLY_LIMIT;
use crate::replication::shortage::{Observation, OwnFiles, Retry, Shortage, Stopped, Wait};
use crate::server::replication::async_load;

impl PrimaryLink {
    /// Reports a shortage, waits until another attempt is worthwhile, and prepares that attempt.
    pub(super) async fn wait_for_room(&mut self, stopped: Stopped, no_room: NoRoom) {
        let retry = self.watch(Shortage { stopped, no_room, primary_bytes: None }).await;
        tracing::info!("retrying after a memory shortage");
        let own_files = &self.server.replication.own_files;
        match (stopped, retry) {
            (Stopped::OwnFiles, Retry::SameInput) => *own_files.lock() = OwnFiles::Wanted,
            (Stopped::OwnFiles, Retry::FullSync) => *own_files.lock() = OwnFiles::Skipped,
            (Stopped::Stream, Retry::FullSync) => {
                self.with_role(|role| role.can_partial_resync = false);
            }
            (Stopped::Stream, Retry::SameInput) | (Stopped::FullSync, _) => {}
        }
    }

    async fn watch(&mut self, mut shortage: Shortage) -> Retry {
        let Shortage { stopped, no_room, .. } = shortage;
        let pause = Millis::from_secs(self.backoff.pause(monotonic_millis()).as_secs());
        let mut wait = Wait::new(stopped, no_room, pause);
        let began = Instant::now();
        let mut answer = Answer::Unavailable;
        let mut is_logged = false;
        loop {
            // The primary's ACL LOG would record each further refusal.
            if answer != Answer::Forbidden {
                let asked = timeout(REPLY_LIMIT.to_duration(), self.ask_primary()).await;
                answer = asked.ok().and_then(Result::ok).unwrap_or(Answer::Unavailable);
            }
            let mut may_skip_files = false;
            match answer {
                Answer::Dataset { bytes, has_keys } => {
                    shortage.primary_bytes = Some(bytes);
                    may_skip_files =
                        stopped == Stopped::OwnFiles && self.may_skip_files(has_keys).await;
                }
                Answer::Forbidden => shortage.primary_bytes = None,
                Answer::Unavailable => {}
            }
            self.publish(Some(shortage));
            if !std::mem::replace(&mut is_logged, true) {
                tracing::error!(
                    stopped = stopped.name(),
                    limit = no_room.limit,
                    primary_bytes = shortage.primary_bytes,
                    remedy = shortage.remedy(),
                    "replication waits for memory"
                );
            }
            let seen = self.observe(shortage.primary_bytes, may_skip_files);
            if let Some(retry) = wait.step(Millis(began.elapsed().as_millis() as u64), &seen) {
                // The report stays during an attempt that is likely to fail too.
                if retry == Retry::SameInput || wait.has_primary_shrunk(&seen) {
                    self.publish(None);
                }
                return retry;
            }
            sleep(RETRY).await;
        }
    }

    /// Whether the server that has just answered can replace this node's files. In a cluster, it
    /// may be another node, or a primary that has lost its keys and waits for a replica's.
    async fn may_skip_files(&self, primary_has_keys: bool) -> bool {
        async_load::may_flush_early(&self.server)
            && match &self.cluster_primary {
                Some(primary) => {
                    primary_has_keys && primary.confirm(REPLY_LIMIT.to_duration()).await.is_ok()
                }
                None => self.server.cluster.is_none(),
            }
    }

    fn observe(&self, primary_bytes: Option<u64>, may_skip_files: bool) -> Observation {
        let server = &*self.server;
        let settings = server.settings.load();
        Observation {
            limit: settings.memory_base.cgroup_limit,
            maxmemory: settings.maxmemory,
            is_compressing: server.keyspace.compressor().is_on(),
            resident: server.read_memory(unix_millis()).rss,
            has_keys: !async_load::is_empty(server),
            primary_bytes,
            may_skip_files,
        }
    }

    fn publish(&self, shortage: Option<Shortage>) {
        if let Some(upstream) = &mut self.server.replication.lock().upstream {
            upstream.shortage = shortage;
        }
    }
}
