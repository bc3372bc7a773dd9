//! Performs what the cluster machine wants done.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;

use super::connect::{self, Target};
use super::registrar::Save;
use super::{Bus, Event, Record};
use crate::base::Slot;
use crate::cluster::frame::Message;
use crate::cluster::link::LinkId;
use crate::cluster::state::State;
use crate::cluster::{Action, ClusterView, Input};
use crate::engine::unix_millis;
use crate::server::replication::Order;
use crate::shard;
use crate::state::conditions::Condition;
use crate::state::{Mail, Server, pubsub};

impl Bus {
    /// Performs what is to be done, and tells the machine of links that were cut by it.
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
        self.tell_lease();
    }

    /// Performs the actions in order.
    fn perform_actions(&mut self) {
        for action in std::mem::take(&mut self.actions) {
            match action {
                Action::Persist { number, sync } => {
                    if let Some(Record::Away(registrar)) = &self.record {
                        registrar.order(Save { number, text: self.machine.saved_text(), sync });
                    }
                }
                Action::ViewChanged(view) => self.publish_view(view),
                Action::Connect { node, ip, bus_port } => {
                    let target = Target { node, ip, bus_port, patience: self.node_timeout };
                    let (dialer, events) = (self.dialer.clone(), self.sender.clone());
                    let attempt = connect::connect(target, dialer, events);
                    tokio::task::spawn_local(attempt);
                }
                Action::CloseLink(link) => drop(self.links.remove(&link)),
                Action::Send { link, frame } => self.send(link, frame),
                Action::DropSlotKeys(slots) => self.drop_keys(slots.iter()),
                Action::DropAllKeys => self.drop_keys(Slot::all()),
                Action::Deliver { message, shard } => self.deliver(&message, shard),
                Action::FollowPrimary { ip: host, port, .. } => {
                    self.order(Order::Follow { host, port, waiting: None });
                }
                Action::StopFollowing => {
                    let (done, leads) = oneshot::channel();
                    self.order(Order::Lead { done: Some(done), waiting: None });
                    tokio::task::spawn_local(tell_leads(leads, self.sender.clone()));
                }
                Action::PauseWrites { .. } => {
                    let (done, paused) = oneshot::channel();
                    self.order(Order::PauseWrites { done });
                    tokio::task::spawn_local(tell_paused(paused, self.sender.clone()));
                }
                Action::ResumeWrites => self.order(Order::ResumeWrites),
                Action::Noted(notes) => self.for_member.push_back(shard::Input::Noted(notes)),
                Action::Letter { from, letter } => {
                    self.for_member.push_back(shard::Input::Heard { from, letter });
                }
                Action::AskShard { is_called } => {
                    self.for_member.push_back(shard::Input::Stand { is_called });
                }
                Action::LeftShard { me } => {
                    self.for_member.push_back(shard::Input::Departed { me });
                }
                Action::Migration(order) => self.perform_migration(order),
                Action::GiveUpData => self.for_member.push_back(shard::Input::GiveUp),
            }
        }
    }

    /// Tells the workers how long writes are taken. Those that waited for it go on.
    fn tell_lease(&self) {
        let Some(server) = &self.server else { return };
        let lease = self.machine.lease();
        server.conditions.set_lease(lease);
        let waits = server.conditions.load().contains(Condition::UNSURE);
        if waits && unix_millis() < lease {
            server.conditions.set(Condition::UNSURE, false);
            wake_all(server);
        }
    }

    /// Has the replication thread do something.
    pub(super) fn order(&self, order: Order) {
        if let Some(replicator) = &self.replicator {
            replicator.order(order);
        }
    }

    /// A message from another node, for the subscribers here.
    fn deliver(&self, Message { channel, payload }: &Message, shard: bool) {
        let Some(server) = &self.server else { return };
        if shard {
            server.pubsub.publish_to_shard(channel, payload, pubsub::post);
        } else {
            server.pubsub.publish(channel, payload, pubsub::post);
        }
    }

    /// A peer that does not read loses its link; the machine hears of it as of any link that ended.
    fn send(&mut self, link: LinkId, frame: Bytes) {
        if self.links.get(&link).is_some_and(|open| !open.queue.push(frame)) {
            tracing::warn!(link = link.0, "bus peer does not read: link closed");
            self.links.remove(&link);
            self.cut.push(link);
        }
    }

    fn publish_view(&mut self, view: Arc<ClusterView>) {
        self.view = Arc::clone(&view);
        let Some(server) = &self.server else {
            return;
        };
        let down = view.state != State::Ok;
        server.keyspace.hide(&view.arriving);
        if let Some(published) = &server.cluster {
            published.store(Arc::clone(&view));
        }
        server.conditions.set(Condition::CLUSTER_DOWN, down);
        if down && server.conditions.load().contains(Condition::UNSURE) {
            wake_all(server); // to be told so
        }
        server.pubsub.drop_shard_channels(&view);
        // Who waits for keys may have to be sent elsewhere.
        server.waiters.all().iter().for_each(|waiter| waiter.client.post(Mail::Recheck));
    }

    /// Hands slots that were lost to the janitor, which waits for the commands still at work on
    /// them.
    fn drop_keys(&self, slots: impl Iterator<Item = Slot>) {
        if let Some(server) = &self.server {
            server.garbage.drop_slots(slots);
        }
    }
}

/// Waits until writes have stopped, and says so.
async fn tell_paused(paused: oneshot::Receiver<u64>, events: Sender<Event>) {
    if let Ok(offset) = paused.await {
        // Without a receiver the process is ending.
        drop(events.send(Event::WritesPaused { offset }).await);
    }
}

/// Waits until the data have a primary's role, and says so.
async fn tell_leads(leads: oneshot::Receiver<()>, events: Sender<Event>) {
    if leads.await.is_ok() {
        drop(events.send(Event::Leads).await);
    }
}

/// Has the connections look again whose next command had to wait.
pub(super) fn wake_all(server: &Server) {
    server.clients.all().iter().for_each(|client| client.post(Mail::Wake));
}
