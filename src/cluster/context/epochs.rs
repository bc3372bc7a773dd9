//! This node's epochs: the current epoch, the epoch of its last vote, and its config epoch.

use tracing::info;

use super::Context;
use crate::base::epoch::ceiling;
use crate::base::{ConfigEpoch, Epoch, NodeId};

/// The margin that a migration's source adds to the highest known epoch when it takes slots back.
/// It must beat an unannounced claim by the target, which may have known a higher epoch.
const EPOCHS_BEYOND: u64 = 64;

impl Context {
    pub fn current_epoch(&self) -> Epoch {
        self.current_epoch
    }

    pub fn last_vote_epoch(&self) -> Epoch {
        self.last_vote_epoch
    }

    /// Raises the current epoch. Peers learn the new value only after it is on disk.
    pub fn raise_epoch(&mut self, epoch: Epoch) {
        assert!(epoch >= self.current_epoch, "the current epoch never decreases");
        self.current_epoch = epoch;
        self.pending.save = true;
    }

    /// Whether this node accepts an epoch from a peer.
    pub fn is_plausible_epoch(&self, epoch: u64) -> bool {
        epoch <= self.current_epoch.0.max(ceiling(self.epoch_at_start.0, self.now))
    }

    /// Sets both the current epoch and this node's config epoch to `epoch`.
    pub fn take_epoch(&mut self, epoch: Epoch) {
        self.defer_claims(false);
        self.raise_epoch(epoch);
        let me = self.table.me();
        assert!(ConfigEpoch::from(epoch) >= me.config_epoch, "the config epoch never decreases");
        self.table.raise_config_epoch(me.id, epoch.into());
    }

    /// Gives this node the highest config epoch, without consensus. `None` if it already has it.
    pub fn bump_epoch(&mut self) -> Option<ConfigEpoch> {
        let mine = self.table.me().config_epoch;
        if mine != ConfigEpoch(0) && mine.0 == self.table.max_epoch(self.current_epoch) {
            return None;
        }
        let epoch = self.bump_own_epoch();
        info!(epoch = epoch.0, "config epoch bumped without consensus");
        Some(epoch.into())
    }

    /// Always takes a new config epoch, which a takeover needs. The check in `bump_epoch` does not
    /// suit a replica, which has no config epoch of its own.
    pub fn bump_own_epoch(&mut self) -> Epoch {
        let epoch = Epoch(self.table.max_epoch(self.current_epoch)).next();
        self.take_epoch(epoch);
        epoch
    }

    /// Takes a config epoch that overrides any claim that the target of a migration has made.
    pub fn take_overriding_epoch(&mut self) {
        let highest = self.table.max_epoch(self.current_epoch);
        self.defer_claims(true);
        self.take_epoch(Epoch(highest.saturating_add(EPOCHS_BEYOND)));
    }

    /// Records a vote in the current epoch, and returns that epoch.
    pub fn record_vote(&mut self) -> Epoch {
        let epoch = self.current_epoch;
        assert!(epoch > self.last_vote_epoch, "two votes in epoch {epoch}");
        self.last_vote_epoch = epoch;
        self.pending.save = true;
        epoch
    }

    /// CLUSTER RESET HARD: this node gets a new ID, and all its epochs are 0.
    pub fn reset_identity(&mut self) {
        self.current_epoch = Epoch(0);
        self.last_vote_epoch = Epoch(0);
        self.table.reset_identity(NodeId::random(&mut self.rng));
        self.persisted.reset();
    }
}
