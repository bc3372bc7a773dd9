//! The cluster state machine: membership, failure detection and slot ownership, without I/O.
//!
//! # The driver's contract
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
//! - The driver performs actions in order, but does not wait for a `Persist` to complete (with
//!   `sync`: to reach the disk, through a temporary file and a rename). It answers each `Persist`
//!   with one `Saved`. Until then the machine emits neither another `Persist` nor any action that
//!   depends on the save, so a vote is never sent before it is persisted.
//! - If [`Machine::awaited_save`] names a save, the driver defers the reply to the admin command
//!   until that save completes. If the save fails, it replies with an error instead.
//! - If [`Machine::awaited_command`] names a number, the reply to the admin command comes from
//!   [`Machine::take_command_replies`] instead, after that or a later step.
//! - The driver answers a `StopReplicating` with one `Promoted`, once replication has switched
//!   role. It ticks the shard member first, so that the new claim agrees with the log.
//! - It answers every `Connect` and `Reconnect` with one `Connected` or `ConnectFailed`, within the
//!   node timeout.
//! - It assigns link IDs and never reuses one. It reports the end of a link with one `Closed`,
//!   whichever side closed it; after a `CloseLink` that report is optional. Frames for a closed
//!   link are discarded.
//! - It delivers received frames before a tick, because a frame can change what a timer does. For
//!   example, a rival's vote request raises the epoch in which this node requests votes.
//! - It splits a link's byte stream with [`frame_len`](super::frame::frame_len), and closes the
//!   link on an error.
//! - `now` comes from one clock for all calls, and may jump. After a forward jump, peers do not
//!   count as silent for the skipped time. After a backward jump, timestamps are clamped to `now`.
//! - `ViewChanged` replaces the view that the data plane routes by. It precedes the `DropSlotKeys`
//!   for lost slots.
//!
//! # Invariants
//! - No frame carries an epoch, a vote or a slot claim that a restart could lose, see
//!   [`super::persisted_state`].
//! - The current epoch and the epoch of the last vote never decrease.
//! - This node votes at most once per epoch.

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::info;

use super::address_discovery::AddressProbes;
use super::bus_link::{Direction, Links};
use super::candidate::Candidacy;
use super::empty_primary::TakeoverWait;
use super::failover::ManualFailover;
use super::frame::KINDS;
use super::io::{Action, Input};
use super::lease::Lease;
use super::migration::Jobs;
use super::migration::transfer::Transfers;
use super::node_table::NodeTable;
use super::nodes_conf::{self, Saved};
use super::persisted_state::PersistedState;
use super::primary_identity::IdentityCheck;
use super::report::LinkCounts;
use super::settings::Settings;
use super::shard_bridge::ShardBridge;
use super::state::Health;
use crate::base::{Epoch, Millis, NodeId, ReplId, Rng, SlotSet};
use crate::shard::HardState;

/// Message counters for CLUSTER INFO.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub sent: [u64; KINDS],
    pub received: [u64; KINDS],
    pub links_over_limit: u64,
    pub links: Option<LinkCounts>,
}

/// Work that [`Machine::finish`] does at the end of the current step.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub save: bool,
    pub sync: bool,
    pub view: bool,
    pub state: bool,
    /// Slots this node has lost in this step.
    pub lost: SlotSet,
}

/// One node's cluster state machine. It consumes [`Input`]s and produces [`Action`]s.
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
    /// Forgotten nodes, and the time until which gossip may not add them again.
    pub(super) blacklist: BTreeMap<NodeId, Millis>,
    pub(super) health: Health,
    /// Some node may be marked PFAIL, so outgoing heartbeats must scan the table for such nodes.
    pub(super) suspects: bool,
    pub(super) candidacy: Candidacy,
    pub(super) manual: ManualFailover,
    pub(super) is_shutting_down: bool,
    pub(super) takeover_wait: TakeoverWait,
    /// On a replica: the time since it last received a byte from its primary.
    pub(super) data_age: Millis,
    /// This node loaded a non-empty dataset at startup.
    pub(super) has_loaded: bool,
    pub(super) stats: Stats,
    pub(super) probes: AddressProbes,
    pub(super) identity_check: Option<IdentityCheck>,
    pub(super) persisted: PersistedState,
    pub(super) bridge: ShardBridge,
    pub(super) lease: Lease,
    pub(super) jobs: Jobs,
    pub(super) transfers: Transfers,
    pub(super) pending: Pending,
    pub(super) outbox: Vec<Action>,
    pub(super) next_cron: Millis,
    pub(super) cron_count: u64,
    pub(super) view_version: u64,
}

/// How often the cron runs.
pub const CRON_PERIOD: Millis = Millis(100);

impl Machine {
    /// Restores a machine from `saved`, or creates a new node with a random ID.
    ///
    /// The first step persists the state, so that a restart never changes an ID that a peer has
    /// seen.
    #[must_use]
    pub fn new(settings: Settings, saved: Option<Saved>, mut rng: Rng, now: Millis) -> Machine {
        let saved = saved.unwrap_or_else(|| Saved {
            table: NodeTable::new(NodeId::random(&mut rng), now),
            current_epoch: Epoch(0),
            last_vote_epoch: Epoch(0),
            hard_state: HardState::default(),
            grants: BTreeMap::new(),
            bus_port: None,
        });
        let persisted = PersistedState::open(&saved);
        let mut machine = Machine {
            settings,
            now,
            takeover_wait: TakeoverWait::at_start(&saved.table),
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
            is_shutting_down: false,
            data_age: Millis::ZERO,
            has_loaded: false,
            stats: Stats::default(),
            probes: AddressProbes::new(),
            identity_check: None,
            persisted,
            bridge: ShardBridge::open(&saved.hard_state),
            lease: Lease::endless(),
            jobs: Jobs::default(),
            transfers: Transfers::default(),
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
        machine.restore_grants(saved.grants);
        machine.announce();
        machine.await_member_tick();
        machine.resume_replication();
        machine
    }

    /// Processes one input and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Millis, input: Input, out: &mut Vec<Action>) {
        self.begin(now);
        match input {
            Input::Tick => self.run_due(),
            Input::Connected { node, opened } => self.connected(node, opened),
            Input::ConnectFailed { node } => {
                self.probes.remove(&node);
                if let Some(node) = self.table.get_mut(node) {
                    node.connecting = false;
                }
            }
            Input::Accepted { link, peer_ip, local_ip, is_tls } => {
                self.open_link(Direction::Inbound, None, link, (peer_ip, local_ip), is_tls);
            }
            Input::Outdated { link } => self.reconnect(link),
            Input::Closed { link } => self.forget_link(link),
            Input::Received { link, frame } => {
                self.receive(link, &frame);
                // The candidate logic scans the whole table, so a large cluster does not run it for
                // every heartbeat.
                if self.pending.state || !self.is_large() {
                    self.run_candidate();
                }
                self.check_confirmation();
                if self.is_lease_expired() {
                    self.renew_lease();
                }
            }
            Input::Buffers { link, buffers } => {
                if let Some(link) = self.links.get_mut(&link) {
                    link.buffers = buffers;
                }
            }
            Input::Settings(settings) => self.reconfigure(*settings),
            Input::Publish { message, shard } => self.publish(message, shard),
            Input::Loaded { slots } => {
                self.bridge.is_loaded = true;
                self.pending.view = true;
                self.loaded(&slots);
            }
            Input::Member(output) => self.on_member_output(*output),
            Input::ConfirmPrimary(expected) => self.check_primary_identity(expected),
            Input::LeadershipTransfer => self.on_leadership_transfer(),
            Input::Replication { offset, data_age } => self.record_replication(offset, data_age),
            Input::WritesPaused { offset } => self.writes_paused(offset),
            Input::Saved { number, is_done } => self.saved(number, is_done),
            Input::Promoted => self.on_promoted(),
            Input::Migration { job, event } => self.on_export_event(job, event),
        }
        self.finish(out);
    }

    fn reconfigure(&mut self, settings: Settings) {
        if settings.kept_bus_port() != self.settings.kept_bus_port() {
            self.save_durably();
        }
        self.settings = settings;
        self.announce();
        self.pending.view = true;
        self.pending.state = true;
    }

    /// The time at which the driver must send the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Millis {
        self.next_cron
    }

    /// Runs the periodic tasks if they are due. Only [`Input::Tick`] calls this.
    fn run_due(&mut self) {
        if self.now >= self.next_cron {
            self.next_cron = self.now + CRON_PERIOD;
            self.cron();
            self.maintain_probes();
            self.tick_jobs();
        }
    }

    /// Ends a step: updates the cluster state, then emits `Persist`, the view and all other
    /// actions.
    pub(super) fn finish(&mut self, out: &mut Vec<Action>) {
        self.advance_commands();
        if self.pending.view {
            self.review_jobs();
        }
        if std::mem::take(&mut self.pending.state) {
            self.update_state();
        }
        self.save_what_changed(out);
        self.update_paused_slots(out);
        if self.pending.view && !self.persisted.is_taking_over() {
            self.pending.view = false;
            self.view_version += 1;
            out.push(Action::ViewChanged(Arc::new(self.view())));
        }
        if !self.pending.lost.is_empty() {
            if !self.bridge.is_loaded {
                self.bridge.lost_before = self.bridge.lost_before.union(&self.pending.lost);
            }
            let lost = self.take_deletable_slots();
            out.extend((!lost.is_empty()).then_some(Action::DropSlotKeys(lost)));
        }
        out.append(&mut self.outbox);
    }

    /// The current contents of `nodes.conf`.
    #[must_use]
    pub fn saved_text(&self) -> String {
        let (current, last_vote) = (self.current_epoch, self.last_vote_epoch);
        let mut text = nodes_conf::render(&self.table, current, last_vote);
        nodes_conf::add_hard_state(&mut text, &self.bridge.output.hard_state);
        nodes_conf::add_moves(&mut text, &self.table.arriving, &self.grants());
        nodes_conf::add_bus_port(&mut text, self.settings.kept_bus_port());
        text
    }

    /// Schedules a save, without fsync, for a change that must survive a restart.
    pub(super) fn save(&mut self) {
        self.pending.save = true;
        self.pending.view = true;
    }

    /// Schedules a save with fsync, for a change that must be durable before it is announced.
    pub(super) fn save_durably(&mut self) {
        self.pending.sync = true;
        self.save();
    }

    /// Raises the current epoch. Peers learn the new value only after it is on disk.
    pub(super) fn raise_epoch(&mut self, epoch: Epoch) {
        assert!(epoch >= self.current_epoch, "the current epoch never decreases");
        self.current_epoch = epoch;
        self.pending.save = true;
    }

    /// Removes a node and its links.
    pub(super) fn remove_node(&mut self, id: NodeId) {
        let Some(node) = self.table.get(id) else { return };
        if !node.is_handshake() {
            info!(node = %id, "node removed");
        }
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
