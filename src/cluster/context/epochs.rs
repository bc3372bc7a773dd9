//! The current epoch, and the epoch of this node's last vote.

use super::Context;
use crate::base::epoch::ceiling;
use crate::base::{Epoch, NodeId};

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
