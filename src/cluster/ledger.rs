//! Persisted state: the rule that a node announces only what is already on its disk.
//!
//! Once a peer has seen an epoch, a vote or a slot claim, a restart must not lose it. Saves are
//! asynchronous, and only the messages that depend on a save wait for it:
//!
//! - Votes and vote requests are deferred until they are on disk.
//! - New slot claims are announced once they are on disk. Until then, frames carry the old claims.
//! - An epoch learned from a peer is not passed on until it is on disk. Its fsync starts within
//!   [`SYNC_PAUSE`].
//!
//! One save runs at a time. All changes made meanwhile go into the next save.
//!
//! The same rules let a node keep running when its disk fails: it announces its last persisted
//! state, and neither votes nor takes over.

use tracing::debug;

use super::exchange::Action;
use super::flags::NodeFlags;
use super::machine::Machine;
use super::nodes_conf::Saved;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, SlotSet};

/// How long the fsync of a change may be delayed if no message depends on it. Also the interval at
/// which a failed save is retried.
const SYNC_PAUSE: Millis = Millis(1000);
/// The minimum interval between saves without fsync. It batches the several steps in which an
/// operator's tool moves each slot.
const SAVE_PAUSE: Millis = Millis(20);

/// The role, slots and config epoch that this node announces in headers. A replica announces its
/// primary's slots and config epoch.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub config_epoch: ConfigEpoch,
    pub slots: SlotSet,
    pub primary: Option<NodeId>,
    pub flags: NodeFlags,
}

/// A new slot claim that this node has not announced yet.
#[derive(Clone, Debug)]
struct Withheld {
    /// The previous claim, which frames carry meanwhile.
    until_then: Claim,
    /// The number of the save that persists the new claim; `None` once that save is done.
    save: Option<u64>,
    /// The claim results from a failover, in which this node replaces its primary.
    is_takeover: bool,
    /// Replication has not switched to the primary role yet.
    is_replica: bool,
    /// The claim is broadcast as soon as it may be announced, instead of with the next pings.
    is_news: bool,
}

/// A save in progress.
#[derive(Clone, Debug)]
struct Save {
    sync: bool,
    epoch: Epoch,
    /// The actions that are released when the save succeeds.
    held: Vec<Action>,
}

/// Tracks what is on disk, the save in progress, and the messages and claims that wait for a save.
#[derive(Clone, Debug)]
pub(super) struct Ledger {
    /// The highest epoch that has been fsynced.
    durable: Epoch,
    under_way: Option<Save>,
    /// The number of the latest save.
    latest: u64,
    /// When the latest save with fsync started, or when the latest failed save ended.
    tried_at: Millis,
    /// When the latest save of any kind began.
    began_at: Millis,
    /// A change needs an fsync, which may be delayed by [`SYNC_PAUSE`].
    owes: bool,
    /// The actions that wait for the next save.
    held: Vec<Action>,
    withheld: Option<Withheld>,
    /// The save that the reply to the latest admin command must wait for.
    awaited: Option<u64>,
}

impl Ledger {
    /// Creates the state for a node that has just loaded `saved`.
    pub(super) fn open(saved: &Saved) -> Ledger {
        Ledger {
            durable: saved.current_epoch,
            under_way: None,
            latest: 0,
            tried_at: Millis::ZERO,
            began_at: Millis::ZERO,
            owes: false,
            held: Vec::new(),
            withheld: None,
            awaited: None,
        }
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        self.tried_at = self.tried_at.min(now);
        self.began_at = self.began_at.min(now);
    }

    /// Resets the state after CLUSTER RESET HARD: the node has a new ID and has announced nothing.
    pub(super) fn start_anew(&mut self) {
        (self.durable, self.withheld) = (Epoch(0), None);
        self.held.clear();
        if let Some(save) = &mut self.under_way {
            save.epoch = Epoch(0);
            save.held.clear();
        }
    }

    /// Whether this node has a new claim that it may not announce yet.
    pub(super) fn is_withholding(&self) -> bool {
        self.withheld.is_some()
    }

    /// Discards the pending claim, because this node no longer owns the slots.
    pub(super) fn give_up_claims(&mut self) {
        self.withheld = None;
    }

    /// Whether a failover's claim is pending. The data plane must not see the new slots until then.
    pub(super) fn is_taking_over(&self) -> bool {
        self.withheld.as_ref().is_some_and(|withheld| withheld.is_takeover)
    }
}

impl Machine {
    /// The current epoch as this node may announce it: at most the persisted one.
    pub(super) fn told_epoch(&self) -> Epoch {
        self.current_epoch.min(self.ledger.durable)
    }

    /// The claim that this node currently announces.
    pub(super) fn claim(&self) -> Claim {
        match &self.ledger.withheld {
            Some(withheld) => withheld.until_then.clone(),
            None => self.own_claim(),
        }
    }

    fn own_claim(&self) -> Claim {
        let me = self.table.me();
        let primary = self.table.primary_of(me);
        Claim {
            config_epoch: primary.config_epoch,
            slots: self.without_given(primary.slots.clone()),
            primary: me.primary,
            flags: me.flags,
        }
    }

    /// Defers the announcement of a new claim until it is on disk. Call this before this node gains
    /// slots or changes its config epoch. With `is_news`, the claim is then broadcast.
    pub(super) fn withhold_claims(&mut self, is_news: bool) {
        let until_then = self.claim();
        let withheld = self.ledger.withheld.get_or_insert(Withheld {
            until_then,
            save: None,
            is_takeover: false,
            is_replica: false,
            is_news,
        });
        withheld.save = Some(self.ledger.latest + 1);
        withheld.is_news |= is_news;
        self.save_durably();
    }

    /// Defers the claim of a replica that takes over until it is on disk and replication has
    /// switched to the primary role. Otherwise redirected clients would get READONLY errors.
    pub(super) fn withhold_takeover(&mut self) {
        self.withhold_claims(true);
        if let Some(withheld) = &mut self.ledger.withheld {
            (withheld.is_takeover, withheld.is_replica) = (true, true);
        }
    }

    /// Defers an action until the next save with fsync has succeeded.
    pub(super) fn hold(&mut self, frame: Action) {
        self.ledger.held.push(frame);
        self.pending.sync = true;
    }

    /// Records that replication has switched to the primary role.
    pub(super) fn leads(&mut self) {
        if let Some(withheld) = &mut self.ledger.withheld {
            withheld.is_replica = false;
        }
        self.make_claims();
    }

    /// Announces the pending claim if it is persisted and this node has the primary role.
    fn make_claims(&mut self) {
        self.give_back_late_slots();
        let is_due = |withheld: &mut Withheld| withheld.save.is_none() && !withheld.is_replica;
        let Some(withheld) = self.ledger.withheld.take_if(is_due) else { return };
        if withheld.is_takeover {
            self.pending.view = true;
            self.inherit_losses();
        }
        self.claim_taken_back();
        if withheld.is_news {
            self.send_pongs(|_| true);
        }
        if withheld.is_takeover {
            self.begin_lease();
        }
        self.serve_taken();
    }

    /// Starts a save if one is needed and none is in progress.
    pub(super) fn save_what_changed(&mut self, out: &mut Vec<Action>) {
        let ledger = &mut self.ledger;
        ledger.owes |= self.current_epoch > ledger.durable;
        if ledger.under_way.is_some() {
            return;
        }
        let is_due = ledger.owes && self.now.since(ledger.tried_at) >= SYNC_PAUSE;
        let sync = std::mem::take(&mut self.pending.sync) || is_due;
        let can_wait = self.now.since(ledger.began_at) < SAVE_PAUSE;
        if !sync && (can_wait || !self.pending.save) {
            return;
        }
        self.pending.save = false;
        ledger.began_at = self.now;
        if sync {
            (ledger.owes, ledger.tried_at) = (false, self.now);
        }
        ledger.latest += 1;
        let (number, held) = (ledger.latest, std::mem::take(&mut ledger.held));
        ledger.under_way = Some(Save { sync, epoch: self.current_epoch, held });
        out.push(Action::Persist { number, sync });
    }

    /// Handles the end of a save. If it failed, the actions that depend on it are dropped.
    pub(super) fn saved(&mut self, number: u64, is_done: bool) {
        let Some(save) = self.ledger.under_way.take_if(|_| self.ledger.latest == number) else {
            return;
        };
        if !is_done {
            debug!(held = save.held.len(), "nodes.conf save failed: dropping deferred messages");
            (self.ledger.owes, self.ledger.tried_at) = (true, self.now);
            self.data.noted = None;
            self.withdraw_grants(&save.held);
            return;
        }
        if save.sync {
            self.ledger.durable = save.epoch;
            let withheld = self.ledger.withheld.as_mut();
            if let Some(withheld) = withheld.filter(|it| it.save.is_some_and(|it| it <= number)) {
                withheld.save = None;
            }
        }
        self.outbox.extend(save.held);
        self.make_claims();
    }

    /// Schedules a save for a change that should survive a power failure, but that no message
    /// depends on yet. The fsync may be delayed by [`SYNC_PAUSE`].
    pub(super) fn save_soon(&mut self) {
        self.ledger.owes = true;
        self.save();
    }

    /// Records the save, if any, that the reply to the admin command just run must wait for.
    pub(super) fn note_awaited(&mut self) {
        self.ledger.awaited = self.pending.sync.then_some(self.ledger.latest + 1);
    }

    /// The save, if any, that the reply to the latest admin command must wait for. If that save
    /// fails, the driver replies with an error instead.
    #[must_use]
    pub fn awaited_save(&self) -> Option<u64> {
        self.ledger.awaited
    }
}
