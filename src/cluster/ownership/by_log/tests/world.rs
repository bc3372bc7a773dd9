//! A cluster of state machines whose logs are scripted: a test decides when a shard commits, and
//! how much of its log a successor has.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::base::{JobId, Millis, NodeId, Rng, Slot, SlotSet};
use crate::cluster::admin::{AdminContext, AdminError, Failover};
use crate::cluster::context::Context;
use crate::cluster::link::{LinkId, Opened};
use crate::cluster::migration::{
    Command, ExportCommand, ExportEvent, Order, PausedSlots, SourceMessage, Stage, TargetMessage,
};
use crate::cluster::ownership::ByLog;
use crate::cluster::{Action, Admin, ClusterView, Input, LocalKeys, Machine, Settings, nodes_conf};
use crate::config::deployment::Deployment;
use crate::shard::slots::{SlotEntry, SlotLog, SlotState};
use crate::shard::{self, Group, HardState, LeaderEligibility, Leading, Output, Term};

/// The source's primary, which owns slots 0 to 99, and its replica.
pub const S: usize = 0;
pub const S2: usize = 1;
/// The target's primary, which owns slots 100 to 199, and its replica.
pub const T: usize = 2;
pub const T2: usize = 3;
/// A primary without the guarantee, which owns slots 200 to 299.
pub const PLAIN: usize = 4;
/// The connection of every import.
const CLIENT: u64 = 1;

pub fn id(node: usize) -> NodeId {
    (node + 1).to_string().repeat(40).parse().expect("a hex digit")
}

pub fn slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

pub struct Node {
    pub machine: Machine,
    log: SlotLog,
    pub entries: Vec<SlotEntry>,
    term: Option<Term>,
    /// The node's replicas acknowledge its entries.
    pub commits: bool,
    /// The last membership entry ends the guarantee, and is not committed.
    pub is_ending: bool,
    /// Frames from and to the node are lost.
    pub is_isolated: bool,
    /// The number of keys in every slot.
    pub keys: u64,
    view: Option<Arc<ClusterView>>,
    paused: PausedSlots,
    /// The slots whose keys were deleted.
    pub dropped: SlotSet,
    /// What the node has sent on its migration's connection.
    pub sent: Vec<Order>,
}

impl LocalKeys for Node {
    fn count_in_slot(&self, _: Slot) -> u64 {
        self.keys
    }
    fn is_empty(&self) -> bool {
        self.keys == 0
    }
}

pub struct World {
    pub nodes: Vec<Node>,
    /// The number of frames that each node has sent to each other.
    pub frames: [[usize; PLAIN + 1]; PLAIN + 1],
    now: Millis,
    /// The node and link at the other end of each link.
    links: BTreeMap<LinkId, (usize, LinkId)>,
    actions: VecDeque<(usize, Action)>,
    /// The latest migration, with its source and target.
    job: (JobId, usize, usize),
}

fn new_node(me: usize, now: Millis) -> Node {
    let line = |node: usize| {
        let myself = if node == me { "myself," } else { "" };
        let first = node / 2 * 100;
        let address = format!("10.0.0.{}:6379@16379", node + 1);
        let role = match node % 2 {
            0 => format!("master - 0 0 {} connected {first}-{}", node + 1, first + 99),
            _ => format!("slave {} 0 0 {node} connected", id(node - 1)),
        };
        format!("{} {address},,shard-id={} {myself}{role}\n", id(node), id(node / 2))
    };
    let text = (0..=PLAIN).map(line).collect::<String>() + "vars currentEpoch 5 lastVoteEpoch 0\n";
    let settings = Settings {
        node_timeout: Millis(1000),
        job_pause_max: Millis(2000),
        require_full_coverage: false,
        deployment: Deployment::of_cluster(u32::from(me != PLAIN), false),
        ..Settings::default()
    };
    let saved = nodes_conf::parse(&text, now, false).expect("a valid file");
    Node {
        machine: Machine::new(settings, saved, Rng::from_seed(me as u64), now),
        log: SlotLog::default(),
        entries: Vec::new(),
        term: None,
        commits: true,
        is_ending: false,
        is_isolated: false,
        keys: 0,
        view: None,
        paused: PausedSlots::default(),
        dropped: SlotSet::empty(),
        sent: Vec::new(),
    }
}

impl World {
    /// Queries the component under test on one node.
    pub fn ask<T>(&self, node: usize, query: fn(&ByLog, &Context) -> T) -> T {
        let (log, cx) = self.nodes[node].machine.by_log();
        query(log, cx)
    }

    /// A cluster in which only the shards of `leaders` have started their guarantee.
    pub fn with_leaders(leaders: &[usize]) -> World {
        let now = Millis(1_800_000_000_000);
        let nodes = (0..=PLAIN).map(|node| new_node(node, now)).collect();
        let job = (JobId::random(&mut Rng::from_seed(0)), S, T);
        let (frames, links, actions) = Default::default();
        let mut world = World { nodes, frames, now, links, actions, job };
        for node in 0..=PLAIN {
            world.step(
                node,
                Input::Loaded { slots: SlotSet::from_iter([slot(node as u16 / 2 * 100)]) },
            );
        }
        leaders.iter().for_each(|node| world.lead(*node, 1));
        world.run(3400);
        for node in leaders {
            let state = world.nodes[*node].entries[0].clone();
            world.nodes[node + 1].log.apply(&state);
        }
        world.run(100);
        world
    }

    pub fn new() -> World {
        World::with_leaders(&[S, T])
    }

    pub fn lead(&mut self, node: usize, term: u64) {
        self.nodes[node].term = Some(Term::new(term, id(node)));
    }

    pub fn step(&mut self, node: usize, input: Input) {
        let mut actions = Vec::new();
        self.nodes[node].machine.step(self.now, input, &mut actions);
        self.actions.extend(actions.into_iter().map(|action| (node, action)));
    }

    /// Passes the member's output to the machine, as the driver does after each input.
    fn report(&mut self, node: usize) {
        let Node { log, entries, term, commits, is_ending, .. } = &mut self.nodes[node];
        if let Some(term) = term.filter(|_| *commits) {
            log.commit(term, entries.len() as u64);
        }
        let group = Some("f".repeat(40).parse().expect("an ID"));
        // Only `fail_over` gives a replica a log with which it can win an election.
        let eligibility = match node {
            PLAIN => LeaderEligibility::Unrestricted,
            S2 | T2 if entries.is_empty() => LeaderEligibility::Ineligible,
            _ => LeaderEligibility::Eligible,
        };
        let mut hard_state = HardState::default();
        if !entries.is_empty() {
            hard_state.group.current = group.map(|id| Group { id, is_active: true });
            hard_state.requires_quorum = true;
        }
        let group = group.filter(|_| !*is_ending);
        let output = Output {
            hard_state,
            eligibility,
            leading: term.map(|term| Leading { group, term, commit_offset: None }),
            active_group: group,
            slots: Some(log.status(group, term.filter(|_| !*is_ending), term.is_some())),
            ..Output::default()
        };
        self.step(node, Input::Member(Box::new(output)));
    }

    fn perform(&mut self, node: usize, action: Action) {
        match action {
            Action::Persist { number, .. } => {
                self.step(node, Input::Saved { number, is_done: true })
            }
            Action::ViewChanged(view) => self.nodes[node].view = Some(view),
            Action::Connect { node: peer, ip, bus_port } => self.connect(node, peer, ip, bus_port),
            Action::Send { link, frame } => {
                let (peer, link) = self.links[&link];
                self.frames[node][peer] += 1;
                if !self.nodes[node].is_isolated && !self.nodes[peer].is_isolated {
                    self.step(peer, Input::Received { link, frame });
                }
            }
            Action::DropSlotKeys(slots) => {
                self.nodes[node].dropped = self.nodes[node].dropped.union(&slots);
            }
            Action::StopReplicating => {
                self.lead(node, 2);
                self.report(node);
                self.step(node, Input::Promoted);
            }
            Action::Member(shard::Input::AppendSlots { term, ticket, entry }) => {
                let Node { log, entries, term: led, .. } = &mut self.nodes[node];
                let appended = (*led == Some(term)).then(|| {
                    entries.push(SlotEntry::clone(&entry));
                    (term, entries.len() as u64)
                });
                log.on_request(ticket, &entry, appended);
                self.report(node);
            }
            Action::Migration(Order::PauseSlots(paused)) => self.nodes[node].paused = paused,
            Action::Migration(Order::CountKeys(slot)) => {
                let counted = Command::KeysCounted { slot, is_empty: self.nodes[node].keys == 0 };
                self.admin(node, &Admin::Migration(counted)).expect("a report");
            }
            Action::Migration(order) => self.nodes[node].sent.push(order),
            _ => {}
        }
    }

    fn connect(&mut self, node: usize, id_of_peer: NodeId, ip: String, bus_port: u16) {
        let peer = (0..=PLAIN).find(|peer| id(*peer) == id_of_peer).expect("a known node");
        if self.nodes[node].is_isolated || self.nodes[peer].is_isolated {
            return self.step(node, Input::ConnectFailed { node: id_of_peer });
        }
        let out = LinkId(self.links.len() as u64);
        let link = LinkId(self.links.len() as u64 + 1);
        self.links.extend([(out, (peer, link)), (link, (node, out))]);
        let own = format!("10.0.0.{}", node + 1);
        let peer_ip = own.clone();
        let local_ip = ip.clone();
        self.step(peer, Input::Accepted { link, peer_ip, local_ip, is_tls: false });
        let peer_ip = ip.clone();
        let opened = Opened { link: out, ip, bus_port, peer_ip, local_ip: own, is_tls: false };
        self.step(node, Input::Connected { node: id_of_peer, opened });
    }

    /// Performs all actions, and checks that slot 0 is never served by two nodes.
    fn settle(&mut self) {
        let mut count = 0;
        while let Some((node, action)) = self.actions.pop_front() {
            count += 1;
            assert!(count < 3000, "the machines do not come to rest");
            self.perform(node, action);
            let servers = self.servers(0);
            assert!(servers.len() <= 1, "two nodes serve slot 0: {servers:?}");
        }
    }

    /// Lets time pass.
    pub fn run(&mut self, millis: u64) {
        for _ in 0..millis / 100 {
            self.now = self.now + Millis(100);
            for node in 0..=PLAIN {
                self.step(node, Input::Tick);
                self.report(node);
                self.settle();
            }
        }
    }

    /// Runs a command. Returns its reply, or `Ok` if that is deferred.
    pub fn admin(&mut self, node: usize, command: &Admin) -> Result<(), AdminError> {
        let mut machine = self.nodes[node].machine.clone();
        let mut actions = Vec::new();
        let cx = AdminContext { keys: &self.nodes[node], tls: false };
        let reply = machine.admin(self.now, command, cx, &mut actions);
        self.nodes[node].machine = machine;
        self.actions.extend(actions.into_iter().map(|action| (node, action)));
        self.settle();
        reply.map(drop)
    }

    /// The deferred reply that is due at a node, if any.
    pub fn reply(&mut self, node: usize) -> Option<Result<(), AdminError>> {
        self.nodes[node].machine.take_command_replies().pop().map(|(_, reply)| reply)
    }

    /// The nodes that would acknowledge a write to a slot.
    pub fn servers(&self, number: u16) -> Vec<usize> {
        let serves = |node: &usize| {
            let Node { view, paused, commits, .. } = &self.nodes[*node];
            let is_paused =
                [&paused.all, &paused.writes].iter().any(|it| it.contains(slot(number)));
            *commits && !is_paused && view.as_ref().is_some_and(|view| view.is_mine(slot(number)))
        };
        (0..=PLAIN).filter(serves).collect()
    }

    /// Replaces a primary by its replica, whose log lacks the last `missing` entries.
    pub fn fail_over(&mut self, primary: usize, missing: usize) {
        let old = &mut self.nodes[primary];
        old.is_isolated = true;
        old.commits = false;
        let entries = old.entries[..old.entries.len() - missing].to_vec();
        let new = &mut self.nodes[primary + 1];
        entries.iter().for_each(|entry| new.log.apply(entry));
        new.entries = entries;
        self.report(primary + 1);
        self.admin(primary + 1, &Admin::Failover(Failover::Takeover)).expect("a replica");
    }

    /// Makes a replica a member that has restarted, and is still loading its log.
    pub fn begin_loading(&mut self, replica: usize) {
        self.nodes[replica].entries = self.nodes[replica - 1].entries.clone();
        self.nodes[replica].machine.context().dataset.is_loaded = false;
        self.lose_log(replica);
    }

    /// Gives a primary's slot state to its replica.
    pub fn sync_replica(&mut self, primary: usize) {
        let state = self.nodes[primary].log.state().map(|state| SlotState::clone(state));
        self.nodes[primary + 1].log.restore(state);
        self.run(100);
    }

    /// Makes a primary forget its log and its leadership, as a crash does.
    pub fn lose_log(&mut self, node: usize) {
        self.nodes[node].term = None;
        self.nodes[node].log.restore(None);
        self.report(node);
        self.settle();
    }

    pub fn export_event(&mut self, event: ExportEvent) {
        self.step(self.job.1, Input::Migration { job: self.job.0, event });
        self.settle();
    }

    fn send_to_target(&mut self, message: SourceMessage) {
        let command = Command::FromSource { client: CLIENT, message };
        self.admin(self.job.2, &Admin::Migration(command)).expect("a message");
    }

    /// Copies slots 0 to `last`, up to the end of the snapshot.
    pub fn copy(&mut self, source: usize, target: usize, last: u16) -> Result<(), AdminError> {
        let job = JobId::random(&mut Rng::from_seed(self.now.0));
        self.job = (job, source, target);
        [source, target].into_iter().for_each(|node| self.nodes[node].sent.clear());
        let line = format!("SLOTSRANGE 0 {last} NODE {} NAME {job}", id(target));
        let migrate = Command::migrate(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())?;
        self.admin(source, &Admin::Migration(migrate))?;
        let ranges = vec![(slot(0), slot(last))];
        let slots = (0..=last).map(slot).collect();
        let establish =
            Command::Establish { client: CLIENT, job, source: id(source), slots, ranges };
        self.admin(target, &Admin::Migration(establish))?;
        self.export_event(ExportEvent::Reached(Stage::Replicating));
        self.send_to_target(SourceMessage::SnapshotEof);
        Ok(())
    }

    /// Pauses the source, and delivers the target's request for the slots.
    pub fn request(&mut self) {
        self.export_event(ExportEvent::WantsPause);
        self.export_event(ExportEvent::NearlyCaughtUp);
        self.send_to_target(SourceMessage::Paused);
        for order in std::mem::take(&mut self.nodes[self.job.2].sent) {
            if let Order::SendToSource { message: TargetMessage::SlotLog(log), .. } = order {
                self.export_event(ExportEvent::TargetLog(log));
            }
        }
        self.export_event(ExportEvent::WantsSlots);
    }

    /// Delivers the source's grant. Returns false if it has sent none.
    pub fn deliver_grant(&mut self) -> bool {
        let mut is_granted = false;
        for order in std::mem::take(&mut self.nodes[self.job.1].sent) {
            match order {
                Order::Export(_, ExportCommand::Transfer(id)) => {
                    self.send_to_target(SourceMessage::Transfer(id));
                }
                Order::Export(_, ExportCommand::Grant(epoch)) => {
                    self.send_to_target(SourceMessage::Epoch(epoch));
                    self.send_to_target(SourceMessage::Granted);
                    is_granted = true;
                }
                _ => {}
            }
        }
        is_granted
    }

    /// Runs a migration of slots 0 to 9 until the source has appended its `Release`.
    pub fn release(&mut self, source: usize, target: usize) {
        self.copy(source, target, 9).expect("a migration");
        self.request();
    }

    /// The stage of a node's latest job.
    pub fn stage(&self, node: usize) -> Stage {
        self.nodes[node].machine.jobs().iter().next().expect("a job").stage
    }

    pub fn has_dropped(&self, node: usize) -> bool {
        self.nodes[node].dropped.contains(slot(0))
    }
}
