//! Execution of the cluster state machine's actions.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;

use super::nodes_conf_writer::Save;
use super::{Bus, Event, FileOwner};
use crate::base::Slot;
use crate::cluster::frame::Message;
use crate::cluster::link::LinkId;
use crate::cluster::state::State;
use crate::cluster::{Action, ClusterView, ExpectedPrimary, Input};
use crate::engine::unix_millis;
use crate::server::bus_link::Target;
use crate::server::replication::{ClusterPrimary, Order};
use crate::state::conditions::Condition;
use crate::state::{Mail, Server, clients::pubsub};

impl Bus {
    /// Performs the pending actions, and feeds back the links they closed and the inputs they
    /// produced for the shard member, until none remain.
    pub(super) fn perform(&mut self) {
        self.perform_actions();
        loop {
            if let Some(link) = self.cut.pop() {
                self.machine.step(unix_millis(), Input::Closed { link }, &mut self.actions);
            } else if let Some(input) = self.for_member.pop_front() {
                self.step_member(input);
            } else {
                break;
            }
            self.perform_actions();
        }
        self.publish_lease();
        self.answer_committed();
        self.answer_placements();
        // The replica must reach its primary's offset while that primary's writes are paused.
        if let Some(server) = self.server.as_ref().filter(|_| self.machine.is_in_manual_failover())
        {
            server.replication.reads.note();
        }
    }

    /// As [`Bus::perform`], but updates the cluster report for the workers even if no action
    /// indicates a change.
    pub(super) fn perform_after_change(&mut self) {
        if self.actions.iter().all(is_routine) {
            self.publish_report();
        }
        self.perform();
    }

    /// Replaces the report of the current view.
    pub(super) fn publish_report(&self) {
        let report = self.machine.report().reusing(&self.view.report.load());
        self.view.report.store(Arc::new(report));
    }

    /// Performs the actions in order. Clients can see their effects, so the cluster report is
    /// updated first.
    fn perform_actions(&mut self) {
        let has_view = self.actions.iter().any(|action| matches!(action, Action::ViewChanged(_)));
        if !has_view && !self.actions.iter().all(is_routine) {
            self.publish_report();
        }
        for action in std::mem::take(&mut self.actions) {
            match action {
                Action::Persist { number, sync } => {
                    if let Some(FileOwner::Writer(writer)) = &self.file_owner {
                        writer.order(Save { number, text: self.machine.saved_text(), sync });
                    }
                }
                Action::ViewChanged(view) => self.publish_view(view),
                Action::Connect { node, ip, bus_port } => {
                    self.connect(Target { node, ip, bus_port, is_replacement: false });
                }
                Action::Reconnect { node, ip, bus_port } => {
                    self.connect(Target { node, ip, bus_port, is_replacement: true });
                }
                Action::ReplaceLink { old, new } => {
                    if let Some((old, new)) = self.links.remove(&old).zip(self.links.get(&new)) {
                        new.send_after(old, self.node_timeout);
                    }
                }
                Action::CloseLink(link) => drop(self.links.remove(&link)),
                Action::Send { link, frame } => self.send(link, frame),
                Action::DropSlotKeys(slots) => self.drop_keys(slots.iter()),
                Action::DropAllKeys => {
                    self.drops_keys_when_promoted = true;
                    self.drop_keys(Slot::all());
                }
                Action::DiscardData => self.order(Order::DiscardData),
                Action::Deliver { message, shard } => self.deliver(&message, shard),
                Action::ReplicateFrom { node, ip, port, old_data } => {
                    let expected = ExpectedPrimary { node, ip, port };
                    let bus = self.sender.clone();
                    self.order(Order::ReplicateFromNode(
                        ClusterPrimary { expected, bus },
                        old_data,
                    ));
                }
                Action::PrimaryConfirmed => {
                    if self.confirmation.take().is_some_and(|done| done.send(()).is_err()) {
                        tracing::debug!("the replication link no longer waits for a confirmation");
                    }
                }
                Action::StopReplicating => {
                    let (done, leads) = oneshot::channel();
                    // A node that knows only itself was promoted by CLUSTER RESET, not a failover.
                    let is_failover = self.machine.table().ids().len() > 1;
                    self.order(Order::Promote { is_failover, done: Some(done), waiting: None });
                    tokio::task::spawn_local(report_promoted(leads, self.sender.clone()));
                }
                Action::PauseWrites { .. } => self.pause_writes(),
                Action::ResumeWrites => self.resume_writes(),
                Action::Member(input) => self.for_member.push_back(input),
                Action::Migration(order) => self.perform_migration(order),
            }
        }
    }

    fn connect(&self, target: Target) {
        if let Some(opener) = &self.opener {
            tokio::task::spawn_local(Rc::clone(opener).connect(target, self.dialer.clone()));
        }
    }

    /// Publishes the lease's expiry time to the workers, and wakes writes that waited for a
    /// renewal.
    fn publish_lease(&self) {
        let Some(server) = &self.server else { return };
        let lease = self.machine.lease();
        server.conditions.set_lease(lease);
        let waits = server.conditions.load().contains(Condition::LEASE_EXPIRED);
        if waits && unix_millis() < lease {
            server.conditions.set(Condition::LEASE_EXPIRED, false);
            wake_all(server);
        }
    }

    /// Sends a request to the replication thread.
    pub(super) fn order(&self, order: Order) {
        if let Some(replicator) = &self.replicator {
            replicator.order(order);
        }
    }

    /// Delivers a message from another node to local subscribers.
    fn deliver(&self, Message { channel, payload }: &Message, shard: bool) {
        let Some(server) = &self.server else { return };
        if shard {
            server.pubsub.publish_to_shard(channel, payload, pubsub::post);
        } else {
            server.pubsub.publish(channel, payload, pubsub::post);
        }
    }

    /// Queues a frame. If the queue is full, closes the link and reports that to the state machine.
    fn send(&mut self, link: LinkId, frame: Bytes) {
        if self.links.get(&link).is_some_and(|open| !open.queue.push(frame)) {
            tracing::warn!(link = link.0, "closing bus link: send queue is full");
            self.links.remove(&link);
            self.cut.push(link);
        }
    }

    fn publish_view(&mut self, view: Arc<ClusterView>) {
        let before = std::mem::replace(&mut self.view, Arc::clone(&view));
        self.note_placement(&before);
        let Some(server) = &self.server.clone() else {
            return;
        };
        let down = view.state != State::Ok;
        self.hide_keys(server);
        if let Some(published) = &server.cluster {
            published.store(Arc::clone(&view));
        }
        server.conditions.set(Condition::CLUSTER_DOWN, down);
        if down && server.conditions.load().contains(Condition::LEASE_EXPIRED) {
            wake_all(server); // writes that wait for the lease now get CLUSTERDOWN
        }
        if before.placement.held.is_some() {
            wake_all(server);
        }
        server.pubsub.drop_shard_channels(&view);
        // Blocked clients may need a redirect now.
        server.waiters.all().iter().for_each(|waiter| waiter.client.post(Mail::Recheck));
    }

    /// Drops the keys that a former replica has received since [`Action::DropAllKeys`].
    pub(super) fn drop_late_keys(&mut self) {
        if std::mem::take(&mut self.drops_keys_when_promoted) {
            self.drop_keys(Slot::all());
        }
    }

    /// Passes lost slots to the background thread, which deletes their keys once the commands that
    /// are still using them have finished.
    fn drop_keys(&self, slots: impl Iterator<Item = Slot>) {
        if let Some(server) = &self.server {
            server.garbage.drop_slots(slots);
        }
    }
}

/// Whether an action occurs in a stable cluster too, and so implies no change of state.
fn is_routine(action: &Action) -> bool {
    matches!(
        action,
        Action::Send { .. } | Action::Deliver { .. } | Action::Connect { .. } | Action::Member(_)
    )
}

/// Waits until replication has switched to the primary role, and sends [`Event::Promoted`].
async fn report_promoted(leads: oneshot::Receiver<()>, events: Sender<Event>) {
    if leads.await.is_ok() {
        drop(events.send(Event::Promoted).await);
    }
}

/// Wakes all connections, so that those with a waiting command retry it.
pub(super) fn wake_all(server: &Server) {
    server.clients.all().iter().for_each(|client| client.post(Mail::Wake));
}
