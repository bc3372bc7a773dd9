//! The cluster machine: membership, failure detection and slot ownership, without sockets, clock or
//! disk.
//!
//! # How a shell drives it
//!
//! ```text
//! saved = nodes_conf::parse of the file, if there is one
//! machine = Machine::new(settings, saved, rng, now)
//! loop {
//!     input = the next event, or Input::Tick at machine.next_deadline()
//!     machine.step(now, input, &mut actions), or machine.admin(now, command, cx, &mut actions)
//!     for each action, in order: perform it
//! }
//! ```
//!
//! - Actions are performed in order. Nothing waits for a `Persist` to be complete (with `sync`, on
//!   disk, by temporary file and rename): it is answered by one `Saved`, and there is no second one
//!   before. What relies on it comes after that answer. This is what keeps a vote from leaving
//!   before it is remembered. So does the answer of an admin command if [`Machine::awaited_save`]
//!   names a save; if that fails, an error is sent instead.
//! - A `StopFollowing` is answered by one `Leads`, when the data have their new role.
//! - Every `Connect` is answered by one `Connected` or `ConnectFailed`, within the node timeout.
//! - Links are named by the shell, never twice. A link that ended, whoever ended it, is reported by
//!   `Closed` once; for a `CloseLink` that is optional. Frames for a link that is gone are
//!   discarded.
//! - Frames that have arrived are handed in before a tick: what they say may be the reason not to
//!   do what is due. Somebody who asks for votes raises the epoch in which others ask.
//! - What a link receives is cut by [`frame_len`](super::frame::frame_len); on an error the shell
//!   closes it.
//! - `now` is one clock for all calls. It may jump: ahead, nobody is held to have been silent in
//!   that time; back, what was timed in the future counts as now.
//! - `ViewChanged` replaces the view that the data plane decides by; it comes before the
//!   `DropSlotKeys` of slots that were lost.
//!
//! # Invariants
//! - No frame leaves with an epoch, a vote or a claim that a restart could forget, see
//!   [`super::ledger`].
//! - The current epoch and the epoch of the last vote never go back.
//! - At most one vote per epoch.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::{debug, info};

use super::bus_link::{Direction, Links};
use super::candidate::Candidacy;
use super::data::DataTies;
use super::exchange::{Action, Input};
use super::failover::ManualFailover;
use super::frame::KINDS;
use super::lease::Lease;
use super::ledger::Ledger;
use super::migration::Jobs;
use super::node_table::NodeTable;
use super::nodes_conf::{self, Saved};
use super::settings::Settings;
use super::state::Health;
use super::succession::Succession;
use super::whereabouts::Searches;
use crate::base::{Epoch, Millis, NodeId, ReplId, Rng, SlotSet};
use crate::shard::Notes;

/// How many frames went where.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub sent: [u64; KINDS],
    pub received: [u64; KINDS],
    pub links_over_limit: u64,
}

/// What a step still owes before it ends.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub save: bool,
    pub sync: bool,
    pub view: bool,
    pub state: bool,
    /// Slots this node has lost in this step.
    pub lost: SlotSet,
}

/// See the module's head.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    pub(super) now: Millis,
    pub(super) table: NodeTable,
    pub(super) links: Links,
    pub(super) current_epoch: Epoch,
    pub(super) epoch_at_start: Epoch,
    pub(super) last_vote_epoch: Epoch,
    /// Forgotten nodes and until when they stay so.
    pub(super) blacklist: BTreeMap<NodeId, Millis>,
    pub(super) health: Health,
    /// Some node may be suspected: heartbeats have to look for it.
    pub(super) suspects: bool,
    pub(super) candidacy: Candidacy,
    pub(super) manual: ManualFailover,
    pub(super) succession: Succession,
    /// A replica's time since its primary's last byte.
    pub(super) data_age: Millis,
    /// It had data when it started.
    pub(super) has_loaded: bool,
    pub(super) stats: Stats,
    pub(super) searches: Searches,
    pub(super) ledger: Ledger,
    pub(super) data: DataTies,
    pub(super) lease: Lease,
    pub(super) jobs: Jobs,
    pub(super) pending: Pending,
    pub(super) outbox: Vec<Action>,
    pub(super) next_cron: Millis,
    pub(super) cron_count: u64,
    pub(super) view_version: u64,
}

/// How often the cron runs.
pub const CRON_PERIOD: Millis = Millis(100);

impl Machine {
    /// A machine that goes on from `saved`, or a new node under a random id.
    ///
    /// Its first step persists, so that an id that a peer has seen is never replaced by another.
    #[must_use]
    pub fn new(settings: Settings, saved: Option<Saved>, mut rng: Rng, now: Millis) -> Machine {
        let saved = saved.unwrap_or_else(|| Saved {
            table: NodeTable::new(NodeId::random(&mut rng), now),
            current_epoch: Epoch(0),
            last_vote_epoch: Epoch(0),
            notes: Notes::default(),
            grants: BTreeMap::new(),
        });
        let ledger = Ledger::open(&saved);
        let mut machine = Machine {
            settings,
            now,
            succession: Succession::at_start(&saved.table),
            table: saved.table,
            links: Links::new(),
            current_epoch: saved.current_epoch,
            epoch_at_start: saved.current_epoch,
            last_vote_epoch: saved.last_vote_epoch,
            blacklist: BTreeMap::new(),
            health: Health::new(),
            suspects: true,
            candidacy: Candidacy::default(),
            manual: ManualFailover::default(),
            data_age: Millis::ZERO,
            has_loaded: false,
            stats: Stats::default(),
            searches: Searches::new(),
            ledger,
            data: DataTies::open(&saved.notes),
            lease: Lease::endless(),
            jobs: Jobs::default(),
            pending: Pending {
                save: true,
                sync: true,
                view: true,
                state: true,
                lost: SlotSet::empty(),
            },
            outbox: Vec::new(),
            next_cron: now,
            cron_count: 0,
            view_version: 0,
            rng,
        };
        if machine.table.me().shard.is_none() {
            let shard = ReplId::random(&mut machine.rng);
            machine.table.me_mut().shard = Some(shard);
        }
        machine.recall_grants(saved.grants);
        machine.announce();
        machine.follow_saved_primary();
        machine
    }

    /// Takes one input and appends what is to be done about it.
    pub fn step(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        self.begin(now);
        match input {
            Input::Tick => self.run_due(),
            Input::Connected { node, opened } => self.connected(node, opened),
            Input::ConnectFailed { node } => {
                self.searches.remove(&node);
                if let Some(node) = self.table.get_mut(node) {
                    node.connecting = false;
                }
            }
            Input::Accepted { link, peer_ip, local_ip } => {
                self.open_link(Direction::Inbound, None, link, peer_ip, local_ip);
            }
            Input::Closed { link } => self.forget_link(link),
            Input::Received { link, frame } => {
                self.receive(link, &frame);
                // A candidate goes through the whole table: in a long one not for every heartbeat.
                if self.pending.state || !self.is_large() {
                    self.run_candidate();
                }
                self.look_for_confirmation();
                if self.is_in_doubt() {
                    self.tend_lease();
                }
            }
            Input::Buffers { link, buffers } => {
                if let Some(link) = self.links.get_mut(&link) {
                    link.buffers = buffers;
                }
            }
            Input::Settings(settings) => {
                self.settings = *settings;
                self.announce();
                self.pending.view = true;
                self.pending.state = true;
            }
            Input::Publish { message, shard } => self.publish(message, shard),
            Input::Loaded { slots } => {
                self.data.is_loaded = true;
                self.pending.view = true;
                self.loaded(&slots);
            }
            Input::Member(said) => self.told_by_member(*said),
            Input::CalledToLead => self.called_to_lead(),
            Input::Replication { offset, data_age } => self.note_replication(offset, data_age),
            Input::WritesPaused { offset } => self.writes_paused(offset),
            Input::Saved { number, is_done } => self.saved(number, is_done),
            Input::Leads => self.leads(),
            Input::Migration { job, told } => self.told_of_job(job, told),
        }
        self.finish(out);
    }

    /// When [`Input::Tick`] is due if nothing happens before.
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        self.next_cron
    }

    /// The clock.
    pub(super) fn begin(&mut self, now: Millis) {
        if now < self.now {
            self.rewind(now);
        }
        self.excuse(now);
        self.look_at_lease(now);
        self.now = now;
    }

    /// What is due by the clock. Only a tick looks for that.
    fn run_due(&mut self) {
        if self.now >= self.next_cron {
            self.next_cron = self.now + CRON_PERIOD;
            self.cron();
            self.tend_searches();
            self.tend_jobs();
        }
    }

    /// The clock went back: what happened "later" happened now.
    fn rewind(&mut self, now: Millis) {
        debug!(by = self.now.since(now).0, "clock went back");
        self.next_cron = self.next_cron.min(now + CRON_PERIOD);
        let ttl = now + self.settings.blacklist_ttl;
        self.blacklist.values_mut().for_each(|until| *until = (*until).min(ttl));
        for node in self.table.iter_mut() {
            let times = [
                &mut node.created,
                &mut node.pong_received,
                &mut node.data_received,
                &mut node.vouched_at,
                &mut node.failed_at,
            ];
            let optional = [
                &mut node.ping_sent,
                &mut node.well_at,
                &mut node.voted_at,
                &mut node.orphaned_since,
                &mut node.met_at,
            ];
            let times = times.into_iter().chain(optional.into_iter().flatten());
            let times = times.chain(&mut node.unanswered);
            let times = times.chain(node.pledge.as_mut().map(|pledge| &mut pledge.at));
            for time in times.chain(node.failure_reports.values_mut()) {
                *time = (*time).min(now);
            }
        }
        self.links.values_mut().for_each(|link| link.created = link.created.min(now));
        self.health.rewind(now);
        self.candidacy.rewind(now);
        self.manual.rewind(now + self.settings.manual_failover_timeout);
        self.succession.rewind(now);
        self.ledger.rewind(now);
        self.jobs.rewind(now);
        self.lease.rewind(now, self.settings.node_timeout);
        self.searches.values_mut().for_each(|search| search.rewind(now));
    }

    /// Settles what the step owes: state, `Persist`, the view, then everything else in order.
    pub(super) fn finish(&mut self, out: &mut Vec<Action>) {
        if self.pending.view {
            self.review_jobs();
        }
        if std::mem::take(&mut self.pending.state) {
            self.update_state();
        }
        self.save_what_changed(out);
        self.settle_holds(out);
        if self.pending.view && !self.ledger.is_taking_over() {
            self.pending.view = false;
            self.view_version += 1;
            out.push(Action::ViewChanged(Arc::new(self.view())));
        }
        if !self.pending.lost.is_empty() {
            let lost = std::mem::take(&mut self.pending.lost);
            if !self.data.is_loaded {
                lost.iter().for_each(|slot| self.data.lost_before.insert(slot));
            }
            out.push(Action::DropSlotKeys(lost));
        }
        out.append(&mut self.outbox);
    }

    /// What `nodes.conf` has to say now.
    #[must_use]
    pub fn saved_text(&self) -> String {
        let tls = self.settings.tls_bus;
        let (current, last_vote) = (self.current_epoch, self.last_vote_epoch);
        let mut text = nodes_conf::render(&self.table, current, last_vote, tls);
        nodes_conf::add_notes(&mut text, &self.data.said.notes);
        nodes_conf::add_moves(&mut text, &self.table.arriving, &self.grants());
        text
    }

    /// A change that has to survive a restart.
    pub(super) fn save(&mut self) {
        self.pending.save = true;
        self.pending.view = true;
    }

    /// A change that has to survive a power failure before anybody hears of it.
    pub(super) fn save_durably(&mut self) {
        self.pending.sync = true;
        self.save();
    }

    /// Raises the cluster's clock. Nobody hears of that before it is on the disk.
    pub(super) fn raise_epoch(&mut self, epoch: Epoch) {
        assert!(epoch >= self.current_epoch, "the current epoch never goes back");
        self.current_epoch = epoch;
        self.pending.save = true;
    }

    /// Removes a node and its links.
    pub(super) fn remove_node(&mut self, id: NodeId) {
        let Some(node) = self.table.get(id) else { return };
        info!(node = %id, "node removed");
        for link in [node.outbound, node.inbound].into_iter().flatten() {
            self.close_link(link);
        }
        self.table.remove(id);
        self.save();
        self.pending.state = true;
    }

    #[must_use]
    pub fn my_id(&self) -> NodeId {
        self.table.my_id()
    }

    #[must_use]
    pub fn table(&self) -> &NodeTable {
        &self.table
    }

    #[must_use]
    pub fn current_epoch(&self) -> Epoch {
        self.current_epoch
    }

    #[must_use]
    pub fn last_vote_epoch(&self) -> Epoch {
        self.last_vote_epoch
    }

    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.health.is_ok()
    }
}
