//! The simulated driver: it performs the nodes' actions and reports replication progress to them.

use protocols::base::{Millis, NodeId};
use protocols::cluster::frame::Contents;
use protocols::cluster::migration::Order;
use protocols::cluster::{Action, History, Input, OldData, Stream};

use super::saving::Save;
use super::{Event, World};
use crate::shared::Deployment;
use crate::shared::files::Persistence;
use crate::shared::store::RoleOrder;

impl World {
    /// Performs actions in order. The process may crash between any two.
    pub(super) fn perform(&mut self, node: usize, actions: Vec<Action>) {
        self.hash_step(node, &actions);
        let changes_routing = actions.iter().any(|action| {
            matches!(action, Action::ViewChanged(_) | Action::Migration(Order::PauseSlots(_)))
        });
        for action in actions {
            if self.rng.chance(self.faults.crash_between_actions) {
                self.note(format!("node {node} crashes before {:.40}", format!("{action:?}")));
                let downtime = self.rng.below(self.faults.downtime_max.0 + 1);
                self.crash_for(node, Millis(downtime));
                return;
            }
            match action {
                Action::Persist { number, sync } => {
                    let text = self.machine(node).saved_text();
                    self.begin_save(node, Save { number, text, sync });
                }
                Action::ViewChanged(view) => {
                    self.nodes[node].view = Some(view);
                    self.note_placement(node);
                }
                Action::Connect { node: target, ip, bus_port }
                | Action::Reconnect { node: target, ip, bus_port } => {
                    let incarnation = self.nodes[node].incarnation;
                    let after = Millis(1 + self.rng.below(self.faults.delay_max.0 + 1));
                    self.schedule(
                        after,
                        Event::Connect { from: node, incarnation, target, ip, bus_port },
                    );
                }
                Action::CloseLink(link) | Action::ReplaceLink { old: link, .. } => self.close(link),
                Action::Send { link, frame } => self.send(node, link, frame),
                Action::ReplicateFrom { node: primary, old_data, .. } => {
                    self.follow(node, primary, old_data)
                }
                Action::StopReplicating => self.stop_following(node),
                Action::Member(input) => self.nodes[node].for_member.push_back(input),
                Action::PauseWrites { .. } => {
                    self.nodes[node].writes_paused = true;
                    let incarnation = self.nodes[node].incarnation;
                    self.schedule(Millis(1), Event::Paused { node, incarnation });
                }
                Action::Migration(order) => self.perform_migration(node, order),
                Action::DropSlotKeys(slots) => self.drop_keys(node, &slots),
                Action::ResumeWrites => self.nodes[node].writes_paused = false,
                Action::DropAllKeys => self.drop_all_keys(node),
                Action::DiscardData => {
                    self.store(node).must_be_intact = false;
                    self.order_role(node, RoleOrder::DiscardData);
                }
                Action::Deliver { .. } | Action::PrimaryConfirmed => {}
            }
        }
        if changes_routing {
            self.check_served_slots(node);
        }
    }

    fn drop_all_keys(&mut self, node: usize) {
        let rng = self.rng.fork();
        self.store(node).drop_data(rng);
        self.store(node).link = None;
    }

    fn follow(&mut self, node: usize, primary: NodeId, old_data: OldData) {
        let was_replica = self.nodes[node].following.replace(primary).is_some();
        self.nodes[node].primary_seen = self.now;
        self.nodes[node].matched_at.take_if(|_| !was_replica || old_data != OldData::SameShard);
        if matches!(old_data, OldData::Obsolete | OldData::Outdated) {
            self.drop_all_keys(node);
        }
        if let Some(primary) = self.find(primary).filter(|_| self.keeps_data > 0) {
            self.order_role(node, RoleOrder::ReplicateFrom(primary));
            let lineages = [node, primary].map(|node| self.stored(node).data.lineage());
            let is_same = lineages[0] == lineages[1];
            self.reach(node, if is_same { "new primary" } else { "new primary in another shard" });
        }
    }

    fn stop_following(&mut self, node: usize) {
        self.tally.takeovers += 1;
        self.nodes[node].inherited = Some(self.nodes[node].offset);
        let primary = self.nodes[node].following.take().and_then(|id| self.find(id));
        if self.keeps_data > 0 {
            let data = &self.stored(node).data;
            if primary.is_some_and(|it| self.stored(it).data.lineage() != data.lineage()) {
                self.plane.old_keys = self.plane.old_keys.union(&self.key_slots(node));
            }
            self.order_role(node, RoleOrder::Promote { is_awaited: true });
            return self.reach(node, "promotion");
        }
        let incarnation = self.nodes[node].incarnation;
        self.schedule(Millis(1), Event::Promoted { node, incarnation });
    }

    /// The age of a replica's data, in runs with a log in which it matters.
    fn data_age(&mut self, node: usize) -> Millis {
        let store = self.stored(node);
        let primary = self.nodes[node].following.and_then(|id| self.find(id));
        let is_linked = store.upstream == primary && store.link.iter().any(|link| link.is_up());
        let is_loading = store.is_loading();
        let sim = &mut self.nodes[node];
        if sim.settings.replica_validity_factor == 0 || sim.following.is_none() {
            return Millis::ZERO;
        }
        sim.matched_at =
            if is_linked { Some(self.now) } else { sim.matched_at.filter(|_| !is_loading) };
        sim.matched_at.map_or(Millis::MAX, |at| self.now.since(at))
    }

    /// Reports a change of what the dataset contains. Runs without a log report nothing, as Redis
    /// does.
    pub(super) fn report_contents(&mut self, node: usize) {
        if self.keeps_data == 0 {
            return;
        }
        let store = self.stored(node);
        let is_receiving = store.is_loading() || store.link.iter().any(|link| link.is_up());
        let is_empty = !is_receiving && store.data.keys.is_empty();
        let contents = if is_empty { Contents::Nothing } else { Contents::Keys };
        if std::mem::replace(&mut self.nodes[node].contents, contents) != contents {
            self.step(node, Input::Contents(contents));
        }
    }

    /// The replication stream of a node with a log.
    fn stream_of(&self, node: usize) -> Stream {
        let store = self.stored(node);
        let mut history = store.data.history(store.upstream.is_none());
        // Without the guarantee, an AOF has no position.
        let has_aof = matches!(store.file.persistence, Persistence::Everysec | Persistence::Always);
        if has_aof && store.wanted == 0 {
            history = History { fork: None, ..history };
        }
        let linked = store.upstream.filter(|_| store.link.iter().any(|link| link.is_up()));
        Stream {
            history: self.nodes[node].is_loaded.then_some(history),
            linked_to: linked.map(|primary| self.stored(primary).me),
        }
    }

    fn report_stream(&mut self, node: usize, stream: Stream) {
        if std::mem::replace(&mut self.nodes[node].stream, stream) != stream {
            self.step(node, Input::Stream(stream));
        }
    }

    /// Reports replication progress. In runs without a log, a primary's offset grows with each
    /// tick, and a replica that reaches its primary has the same offset.
    pub(super) fn report_replication(&mut self, node: usize) {
        if self.keeps_data > 0 {
            let offset = self.stored(node).end();
            self.nodes[node].offset = offset;
            let data_age = self.data_age(node);
            self.report_stream(node, self.stream_of(node));
            self.step(node, Input::Replication { offset, data_age });
            return;
        }
        let serves = |other: usize| {
            let view = self.nodes[other].view.as_ref();
            let is_awake = self.pause_left(other) == Millis::ZERO;
            is_awake && view.is_some_and(|view| !view.must_not_serve_data())
        };
        let reached = self.nodes[node].following.and_then(|primary| {
            self.running().into_iter().find(|other| {
                let link =
                    self.network.can_pass(node, *other) && self.network.can_pass(*other, node);
                link && self.id(*other) == primary && serves(*other)
            })
        });
        match (self.nodes[node].following, reached) {
            (None, _) => {
                self.nodes[node].offset += 1;
                if self.takes_writes(node) {
                    self.nodes[node].answered = self.nodes[node].offset;
                }
            }
            (Some(_), Some(primary)) => {
                self.nodes[node].offset = self.nodes[primary].offset;
                self.nodes[node].primary_seen = self.now;
            }
            (Some(_), None) => {}
        }
        let linked_to = reached.and(self.nodes[node].following);
        self.report_stream(node, Stream { history: None, linked_to });
        let data_age = self.now.since(self.nodes[node].primary_seen);
        let offset = self.nodes[node].offset;
        self.step(node, Input::Replication { offset, data_age });
    }
}
