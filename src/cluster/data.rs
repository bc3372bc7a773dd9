//! What the cluster does for the nodes that hold a shard's data, see [`crate::shard`]: it carries
//! their letters, keeps their notes in `nodes.conf`, and elects nobody who may not lead.
//!
//! All of it rests as long as nothing is promised. Nodes of other kinds never see a letter: only
//! who has said that it reads them is sent any.

use tracing::{info, warn};

use super::exchange::Action;
use super::flags::{MessageFlags, NodeFlags};
use super::frame::{Body, Frame};
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId, SlotSet};
use crate::shard::{Arbiters, Consent, Facts, Letter, Notes, Peer};

/// What a member of the shard has said.
#[derive(Clone, Debug, Default)]
pub struct Said {
    pub notes: Notes,
    /// They are on the disk.
    pub is_noted: bool,
    pub letters: Vec<(NodeId, Letter)>,
    pub consent: Consent,
    /// Another member wants it to lead.
    pub is_called: bool,
    /// Whom it waits for, in words, if it has slots and may not lead.
    pub lacks: Option<String>,
}

/// What is known of the data here.
#[derive(Clone, Debug)]
pub(super) struct DataTies {
    pub said: Said,
    /// The latest notes that were to be saved, unless that has failed.
    pub noted: Option<Notes>,
    pub is_loaded: bool,
    /// Slots that went to others before the dataset was loaded: their keys go when it is.
    pub lost_before: SlotSet,
    /// On a replica: slots that its primary has lost, and when.
    pub lost_lately: Vec<(Millis, SlotSet)>,
}

impl DataTies {
    pub fn open(notes: &Notes) -> DataTies {
        // Until the member has spoken.
        let consent = if notes.is_bound { Consent::Missing } else { Consent::Free };
        let said = Said { notes: notes.clone(), consent, ..Said::default() };
        DataTies {
            said,
            noted: Some(notes.clone()),
            is_loaded: false,
            lost_before: SlotSet::empty(),
            lost_lately: Vec::new(),
        }
    }
}

impl Machine {
    /// What a member has to know of the cluster. `wanted` is left to whoever has the settings.
    #[must_use]
    pub fn shard_facts(&self) -> Facts {
        let me = self.table.me();
        let primary = self.table.primary_of(me);
        let in_shard = |node: &&Node| {
            !node.is_me() && (node.id == primary.id || node.primary == Some(primary.id))
        };
        let able = |node: &&Node| !node.has(NodeFlags::NOFAILOVER);
        let shard = || self.table.iter().filter(in_shard).filter(able);
        let peers = shard().filter(|node| node.has(NodeFlags::LETTERS));
        let strangers = shard()
            .filter(|node| node.is_replica() && !node.has(NodeFlags::LETTERS | NodeFlags::FAIL));
        // Also those that have not heard of a new primary yet.
        let has_data_here =
            |node: &&Node| in_shard(node) || node.shard.is_some() && node.shard == me.shard;
        let replicas = self.table.iter().filter(|node| node.is_replica() && !node.is_me());
        Facts {
            owns: me.is_voter(),
            is_replica: me.is_replica(),
            has_primary: me.primary.is_some() && !primary.has(NodeFlags::FAIL),
            is_ready: self.data.is_loaded,
            wanted: 0,
            peers: peers
                .map(|node| Peer { id: node.id, has_failed: node.has(NodeFlags::FAIL) })
                .collect(),
            strangers: strangers.map(|node| node.id).collect(),
            electable: replicas.filter(able).filter(has_data_here).map(|node| node.id).collect(),
            arbiters: Arbiters::Ask,
        }
    }

    /// What was to be remembered when the node started.
    #[must_use]
    pub fn shard_notes(&self) -> &Notes {
        &self.data.said.notes
    }

    /// Letters leave when the notes are on the disk.
    pub(super) fn told_by_member(&mut self, mut said: Said) {
        self.pending.state |= self.data.said.consent != said.consent;
        if self.data.said.is_called && !said.is_called && self.table.me().is_replica() {
            self.end_manual_failover(); // somebody leads
        }
        if said.lacks != self.data.said.lacks {
            match &said.lacks {
                Some(lacks) => warn!(lacks, "this node may not lead its shard"),
                None => info!("this node lacks nothing any more to lead its shard"),
            }
        }
        let letters = std::mem::take(&mut said.letters);
        self.data.said = said;
        let notes = &self.data.said.notes;
        if self.data.noted.as_ref() != Some(notes) {
            let notes = notes.clone();
            self.data.noted = Some(notes.clone());
            self.hold(Action::Noted(notes));
        }
        for (to, letter) in letters {
            self.send_letter(to, letter);
        }
    }

    /// Passes a shard message to the member. Only a node of this shard may ask for a vote or start
    /// a failover. Replies may come from a member that has left the shard meanwhile.
    pub(super) fn receive_letter(&mut self, from: NodeId, letter: Letter) {
        let primary = self.table.served_by();
        let is_in_shard = from == primary
            || self.table.get(from).is_some_and(|node| node.primary == Some(primary))
            || self.shares_shard(from, self.my_id());
        if is_in_shard || matches!(letter, Letter::Word { .. } | Letter::No { .. }) {
            self.outbox.push(Action::Letter { from, letter });
        }
    }

    fn send_letter(&mut self, to: NodeId, letter: Letter) {
        let Some(node) = self.table.get(to).filter(|node| node.has(NodeFlags::LETTERS)) else {
            return;
        };
        let Some(link) = node.outbound.filter(|_| !self.is_silent()) else { return };
        let mut frame = Frame { header: self.header(), body: Body::Letter(letter) };
        if self.data.said.is_noted {
            self.outbox.push(Action::Send { link, frame: frame.encode() });
        } else {
            // It leaves when that may be told, and perhaps behind a frame that does.
            frame.header.current_epoch = self.current_epoch;
            self.hold(Action::Send { link, frame: frame.encode() });
        }
    }

    /// Headers say that letters are read here, where something is promised or is to be.
    pub(super) fn reads_letters(&self) -> MessageFlags {
        let reads = self.settings.replicas_to_ack > 0 || self.data.said.notes.is_bound;
        if reads { MessageFlags::LETTERS } else { MessageFlags::empty() }
    }

    /// Whether this node, which has slots, may not serve them.
    pub(super) fn may_not_lead(&self) -> bool {
        self.table.me().is_voter() && self.data.said.consent == Consent::Missing
    }

    /// Whether this replica may be elected; if not, its shard is asked.
    pub(super) fn has_words(&mut self, is_called: bool) -> bool {
        let has = self.data.said.consent != Consent::Missing;
        if !has {
            self.outbox.push(Action::AskShard { is_called });
        }
        has
    }

    /// Whether votes alone decide who leads this shard.
    pub(super) fn is_led_by_vote(&self) -> bool {
        self.data.said.consent == Consent::Free
    }

    /// A member that has less wants this node to lead.
    pub(super) fn called_to_lead(&mut self) {
        let primary = self.table.me().primary.filter(|_| !super::failover::is_manual(self));
        if let Some(primary) = primary {
            warn!(primary = %primary, "called to take over: this node has more data");
            self.start_manual_failover(primary, true);
        }
    }
}
