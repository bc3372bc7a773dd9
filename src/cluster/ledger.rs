//! What this node may say about itself: what its disk remembers.
//!
//! An epoch, a vote or the slots of an epoch that a peer has heard of must not be forgotten. A disk
//! takes its time, and nothing waits for it but what relies on it: votes, and requests for them,
//! leave when they are there. New claims are made when they are; until then every frame makes the
//! old ones. An epoch that was only heard of is not passed on until it is on the disk, which it is
//! within [`SYNC_PAUSE`].
//!
//! There is one save at a time: what changes meanwhile is in the next one, however much that is.
//!
//! By the same rules a node can go on without its disk: it says what it last had there, and neither
//! votes nor takes over.

use tracing::debug;

use super::exchange::Action;
use super::flags::NodeFlags;
use super::machine::Machine;
use super::nodes_conf::Saved;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, SlotSet};

/// How long a change that nobody relies on may wait to be durable, and how often a save that failed
/// is tried again.
const SYNC_PAUSE: Millis = Millis(1000);
/// What nobody relies on is written together with what follows within this time: an operator's tool
/// changes a slot in several steps, and then the next.
const SAVE_PAUSE: Millis = Millis(20);

/// What headers say of this node besides the cluster's epoch. A replica speaks for its primary.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub config_epoch: ConfigEpoch,
    pub slots: SlotSet,
    pub primary: Option<NodeId>,
    pub flags: NodeFlags,
}

/// New claims that are not made yet.
#[derive(Clone, Debug)]
struct Withheld {
    /// What is claimed meanwhile.
    until_then: Claim,
    /// The save that has them, until it is done.
    save: Option<u64>,
    /// This node takes over from its primary.
    is_takeover: bool,
    /// Its data still have the role of a replica's.
    is_replica: bool,
    /// Everybody is to hear of them at once.
    is_news: bool,
}

/// The save under way.
#[derive(Clone, Debug)]
struct Save {
    sync: bool,
    epoch: Epoch,
    /// What leaves when it is done.
    held: Vec<Action>,
}

/// See the module's head.
#[derive(Clone, Debug)]
pub(super) struct Ledger {
    /// The highest epoch that no failure makes this node forget.
    durable: Epoch,
    under_way: Option<Save>,
    /// The number of the latest save.
    latest: u64,
    /// Since when the latest durable one has been under way, or over if it failed.
    tried_at: Millis,
    /// When the latest save of any kind began.
    began_at: Millis,
    /// Something waits to be saved durably, in its time.
    owes: bool,
    /// What relies on the next save.
    held: Vec<Action>,
    withheld: Option<Withheld>,
    /// The save that the latest admin command's answer has to wait for.
    awaited: Option<u64>,
}

impl Ledger {
    /// The books of a node that goes on from what it has read.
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

    /// This node is somebody else now, who has said nothing yet.
    pub(super) fn start_anew(&mut self) {
        (self.durable, self.withheld) = (Epoch(0), None);
        self.held.clear();
        if let Some(save) = &mut self.under_way {
            save.epoch = Epoch(0);
            save.held.clear();
        }
    }

    /// Whether this node claims less than it holds to be its own.
    pub(super) fn is_withholding(&self) -> bool {
        self.withheld.is_some()
    }

    /// What was to be claimed is not this node's any more.
    pub(super) fn give_up_claims(&mut self) {
        self.withheld = None;
    }

    /// Whether the data plane is not to know yet what this node owns.
    pub(super) fn is_taking_over(&self) -> bool {
        self.withheld.as_ref().is_some_and(|withheld| withheld.is_takeover)
    }
}

impl Machine {
    /// The epoch that this node may tell others of.
    pub(super) fn told_epoch(&self) -> Epoch {
        self.current_epoch.min(self.ledger.durable)
    }

    /// What this node claims now.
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

    /// To be called before this node's claims grow or get a new epoch: they are made when they are
    /// on the disk. `is_news`: everybody hears of them then.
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

    /// The same for a replica that takes over: nor does anybody hear of it before its data have a
    /// primary's role. Otherwise clients would come and be told that it is read-only.
    pub(super) fn withhold_takeover(&mut self) {
        self.withhold_claims(true);
        if let Some(withheld) = &mut self.ledger.withheld {
            (withheld.is_takeover, withheld.is_replica) = (true, true);
        }
    }

    /// Keeps a frame back until what it says is on the disk.
    pub(super) fn hold(&mut self, frame: Action) {
        self.ledger.held.push(frame);
        self.pending.sync = true;
    }

    /// The data of this node have a primary's role now.
    pub(super) fn leads(&mut self) {
        if let Some(withheld) = &mut self.ledger.withheld {
            withheld.is_replica = false;
        }
        self.make_claims();
    }

    /// Makes what was withheld public if nothing speaks against it any more.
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

    /// Begins the save that is owed, unless one is under way: then it has to wait for that.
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

    /// The save under way is over. If it has failed, what relied on it is not said.
    pub(super) fn saved(&mut self, number: u64, is_done: bool) {
        let Some(save) = self.ledger.under_way.take_if(|_| self.ledger.latest == number) else {
            return;
        };
        if !is_done {
            debug!(held = save.held.len(), "what relies on a save that failed is not said");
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

    /// A change that a power failure should not take back, though nobody relies on that yet.
    pub(super) fn save_soon(&mut self) {
        self.ledger.owes = true;
        self.save();
    }

    /// Notes what the answer of an admin command that has just run has to wait for.
    pub(super) fn note_awaited(&mut self) {
        self.ledger.awaited = self.pending.sync.then_some(self.ledger.latest + 1);
    }

    /// The save that the answer of the latest admin command has to wait for, if it has to. If that
    /// fails, the operator is to be told so instead.
    #[must_use]
    pub fn awaited_save(&self) -> Option<u64> {
        self.ledger.awaited
    }
}
