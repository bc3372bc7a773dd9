//! The cluster bus driver: it feeds events to the cluster state machine and performs its actions.
//!
//! It runs on the control thread and makes no decisions. `cluster::machine` has its contract.

mod admin;
mod contents;
mod handover;
mod member;
mod migration;
mod nodes_conf_writer;
mod nodes_file;
mod pause;
mod perform;
mod placement;
mod protected_mode;
mod protection;
mod reserved_tail;
mod translate;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use self::admin::Answer;
use self::contents::{contents_of, has_stranded_queues};
use self::nodes_conf_writer::{NodesConfWriter, Save};
use self::nodes_file::NodesFile;
use self::nodes_file::NodesFileError;
pub(super) use self::protected_mode::RefusedPeer;
use self::translate::BusPort;
use super::bus_link::{Event, LinkTasks, Opener, link_policy};
use super::migration::Exports;
use super::net::listen::{self, ListenError, Service};
use super::net::{Dialer, Source};
use super::replication::Replicator;
use crate::base::{Millis, Rng};
use crate::cluster::frame::is_placement_message;
use crate::cluster::frame::{Contents, Message};
use crate::cluster::link::{LinkBuffers, LinkId};
use crate::cluster::security::LinkPolicy;
use crate::cluster::{Action, ClusterView, Input, Machine, Stream};
use crate::config::Settings;
use crate::engine::{monotonic_millis, unix_millis};
use crate::replication::stall::BusFrame;
use crate::shard;
use crate::state::conditions::Condition;
use crate::state::{Published, Server};

/// The capacity of the event channel. Reader tasks wait while it is full.
const EVENTS_MAX: usize = 128;
/// The interval at which send buffer sizes are reported to the state machine.
const REPORT_EVERY: Duration = Duration::from_millis(1000);
/// The most time spent on received events before timers run.
const CATCH_UP_MAX: Duration = Duration::from_millis(30);
/// The listen backlog of the bus port.
const BACKLOG: i32 = 511;

/// An error that prevents a node from starting in cluster mode.
#[derive(Debug, thiserror::Error)]
pub(super) enum BusError {
    #[error(transparent)]
    NodesFile(#[from] NodesFileError),
    #[error("could not open the cluster bus port")]
    Listen(#[from] ListenError),
    #[error("could not start a thread")]
    Thread(#[source] std::io::Error),
    #[error("the default bus port, {0} + 10000, is out of range: set cluster-port")]
    Port(u16),
    #[error(transparent)]
    RefusedPeer(#[from] RefusedPeer),
}

/// The owner of `nodes.conf`: the control thread until the bus starts, then the writer thread.
enum FileOwner {
    Local(NodesFile),
    Writer(NodesConfWriter),
}

/// The cluster bus driver: the state machine with its links and `nodes.conf`.
pub(super) struct Bus {
    server: Option<Arc<Server>>,
    replicator: Option<Replicator>,
    machine: Machine,
    /// `None` only while the file is being passed to the writer thread.
    file_owner: Option<FileOwner>,
    answers: Vec<Answer>,
    /// The clients of the commands that wait for the shard's log, by command number.
    committing: BTreeMap<u64, Option<crate::state::control::ReplyHandle>>,
    /// The client of a CLUSTER REPLICATE that waits until the shard releases this node.
    departing: Option<crate::state::control::ReplyHandle>,
    /// Whether to drop the keys again after the promotion, because the primary's stream is applied
    /// until then.
    drops_keys_when_promoted: bool,
    links: BTreeMap<LinkId, LinkTasks>,
    next_link: u64,
    events: Receiver<Event>,
    sender: Sender<Event>,
    actions: Vec<Action>,
    /// The connections of the atomic slot migrations from this node.
    exports: Exports,
    placing: placement::Placing,

    /// Links that were closed while actions were performed, and not yet reported to the machine.
    cut: Vec<LinkId>,
    /// Inputs for the shard member. They are delivered after the current list of actions.
    for_member: VecDeque<shard::Input>,
    /// The replication link's pending [`Event::ConfirmPrimary`].
    confirmation: Option<oneshot::Sender<()>>,
    /// The task that reports the latest pause of writes.
    pause_report: Option<AbortHandle>,
    view: Arc<ClusterView>,
    reported: Millis,
    /// The machine knows that the dataset is loaded.
    reported_loaded: bool,
    /// The dataset's contents, as the machine knows them.
    reported_contents: Contents,
    reported_queues: bool,
    reported_stream: Stream,
    message_len_max: usize,
    sendbuf_limit: u64,
    dialer: Dialer,
    node_timeout: Duration,
    bus_port: BusPort,
    policy: LinkPolicy,
    /// `None` until the bus starts.
    opener: Option<Rc<Opener>>,
}

impl Bus {
    /// Locks and reads `nodes.conf`, and builds the state machine. Does not listen yet.
    ///
    /// # Errors
    /// If the file is locked by another process, unreadable or corrupt.
    pub(super) fn open(settings: &Settings) -> Result<Bus, BusError> {
        let now = unix_millis();
        let file = NodesFile::open(nodes_path(settings))?;
        let saved = file.read(now, settings.tls_cluster)?;
        let bus_port = BusPort::choose(settings, saved.as_ref().and_then(|saved| saved.bus_port))?;
        let own = translate::settings(settings, bus_port);
        let mut machine = Machine::new(own, saved, Rng::from_entropy(), now);
        let (sender, events) = channel(EVENTS_MAX);
        let mut actions = Vec::new();
        machine.step(now, Input::Tick, &mut actions);
        let first_view = actions.iter().find_map(|action| match action {
            Action::ViewChanged(view) => Some(Arc::clone(view)),
            _ => None,
        });
        Ok(Bus {
            server: None,
            replicator: None,
            view: first_view.expect("the first step publishes a view"),
            machine,
            file_owner: Some(FileOwner::Local(file)),
            answers: Vec::new(),
            committing: BTreeMap::new(),
            departing: None,
            drops_keys_when_promoted: false,
            links: BTreeMap::new(),
            next_link: 0,
            events,
            sender,
            actions,
            exports: Exports::default(),
            placing: Default::default(),
            cut: Vec::new(),
            for_member: VecDeque::new(),
            confirmation: None,
            pause_report: None,
            reported: now,
            reported_loaded: false,
            reported_contents: Contents::Unreported,
            reported_queues: false,
            reported_stream: Stream::default(),
            message_len_max: settings.proto_max_bulk_len as usize,
            sendbuf_limit: settings.cluster_link_sendbuf_limit,
            dialer: Dialer::new(Source::new(settings, Vec::new())),
            node_timeout: settings.cluster_node_timeout.to_duration(),
            bus_port,
            policy: link_policy(settings),
            opener: None,
        })
    }

    /// A copy of the current cluster view.
    pub(super) fn view(&self) -> ClusterView {
        ClusterView::clone(&self.view)
    }

    /// Starts listening, and performs the actions of the state machine's first step.
    ///
    /// # Errors
    /// If the bus port cannot be opened, or a new node cannot write its `nodes.conf`.
    pub(super) fn start(
        &mut self,
        server: Arc<Server>,
        replicator: Replicator,
    ) -> Result<(), BusError> {
        let settings = server.settings.load_full();
        let opener = Opener::new(Arc::clone(&server), self.sender.clone());
        self.opener = Some(Rc::clone(&opener));
        self.server = Some(server);
        self.replicator = Some(replicator);
        let listeners = listen::open_tcp(&settings, Service::Plain, self.bus_port.number, BACKLOG)?;
        let addresses = listeners.iter().filter_map(|listener| listener.address().ok());
        let listens_at: Vec<_> = addresses.filter_map(|address| address.ip()).collect();
        if !self.is_protected() {
            protection::warn_if_exposed(&self.policy, &listens_at, self.bus_port.number);
        }
        protection::warn_of_short_secret(&settings);
        self.dialer.source = Source::new(&settings, listens_at);
        for listener in listeners {
            tokio::task::spawn_local(Rc::clone(&opener).accept(listener));
        }
        self.save_at_start()?;
        self.perform();
        self.count_links();
        self.publish_report();
        Ok(())
    }

    /// Performs the first save synchronously, because a new node must persist its ID before any
    /// peer sees it. Then starts the writer thread for all later saves.
    fn save_at_start(&mut self) -> Result<(), BusError> {
        let Some(FileOwner::Local(mut file)) = self.file_owner.take() else { return Ok(()) };
        let is_save = |action: &Action| matches!(action, Action::Persist { .. });
        let first = self.actions.iter().position(is_save).map(|at| self.actions.remove(at));
        if let Some(Action::Persist { number, sync }) = first {
            let is_done = file.save(&self.machine.saved_text(), sync);
            file.is_usable()?;
            let saved = Input::Saved { number, is_done };
            self.machine.step(unix_millis(), saved, &mut self.actions);
        }
        let writer = NodesConfWriter::start(file, self.sender.clone()).map_err(BusError::Thread)?;
        self.file_owner = Some(FileOwner::Writer(writer));
        Ok(())
    }

    /// Polls for the next event.
    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        self.events.poll_recv(cx).map(|event| event.expect("the bus keeps a sender itself"))
    }

    /// Whether all links can take more published messages. If not, [`Event::Drained`] will follow.
    pub(super) fn can_publish(&self) -> bool {
        let now = Instant::now();
        !self.links.values().any(|link| link.queue.needs_backpressure(self.sendbuf_limit, now))
    }

    /// Handles the frames received so far, before timers run. A frame can change what a timer does,
    /// and a process that was paused has many frames to read.
    pub(super) async fn catch_up(&mut self) {
        let started_at = Instant::now();
        while started_at.elapsed() < CATCH_UP_MAX {
            // The first yield polls the sockets, and the second lets the reader tasks run.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            let Ok(event) = self.events.try_recv() else { return };
            self.handle(event);
            while let Ok(event) = self.events.try_recv() {
                self.handle(event);
            }
        }
    }

    /// Translates an event into an input of the state machine, and performs the resulting actions.
    pub(super) fn handle(&mut self, event: Event) {
        self.report_contents();
        let input = match event {
            Event::Accepted { connection, peer } => return self.accepted(connection, peer),
            Event::Connected { node, connection, ip, bus_port } => {
                self.connected(node, connection, ip, bus_port)
            }
            Event::Input(input) => input,
            Event::Received { link, frame } => {
                if !self.verify_peer(link) {
                    return;
                }
                if is_placement_message(&frame) {
                    self.report_databases();
                }
                Input::Received { link, frame }
            }
            Event::Closed { link } => {
                self.links.remove(&link);
                Input::Closed { link }
            }
            Event::Drained => return,
            Event::ConfirmPrimary { expected, done } => {
                self.confirmation = Some(done);
                Input::ConfirmPrimary(expected)
            }
            Event::Promoted => {
                self.drop_late_keys();
                self.report_replication(monotonic_millis());
                self.tick_member();
                Input::Promoted
            }
            Event::Saved { number, failure } => return self.saved(number, failure),
        };
        self.step(input);
    }

    /// Runs the periodic reports and ticks that are due.
    pub(super) fn tick(&mut self) {
        let now = monotonic_millis();
        self.verify_idle_peers();
        let is_report_due = now.since(self.reported).to_duration() >= REPORT_EVERY;
        self.tick_placement(now, is_report_due);
        if is_report_due {
            self.reported = now;
            self.report_buffers();
            self.replace_outdated_links();
        }
        // The machine gets every tick, because only a step shows it that the clock was set back.
        self.report_contents();
        self.report_replication(now);
        self.report_importers();
        self.exchange_busy_state(now);
        self.step(Input::Tick);
        self.tick_member();
        self.probe();
        self.answer_departure();
        self.count_links();
        self.publish_report();
    }

    /// Pings the nodes that do not answer a gateway's trunks.
    fn probe(&mut self) {
        let Some(server) = &self.server else { return };
        let table = self.machine.table();
        let received_at = |id| table.get(id).map(|node| node.gossip.data_received);
        for node in server.control.bus_probes.tick(received_at) {
            self.step(Input::Probe(node));
        }
    }

    /// Reports once to the state machine that loading is done, and which slots contain keys.
    pub(super) fn report_loaded(&mut self) {
        let Some(server) = self.server.as_ref().filter(|_| !self.reported_loaded) else { return };
        let slots = self.loaded_slots(server);
        self.reported_loaded = true;
        self.report_contents();
        self.report_replication(monotonic_millis());
        self.step(Input::Loaded { slots });
    }

    /// Reports a change of what the dataset contains to the state machine.
    fn report_contents(&mut self) {
        let Some(server) = &self.server else { return };
        let contents = if self.reported_loaded { contents_of(server) } else { Contents::Keys };
        let queues = self.reported_loaded && has_stranded_queues(server);
        if std::mem::replace(&mut self.reported_contents, contents) != contents {
            self.step(Input::Contents(contents));
        }
        if std::mem::replace(&mut self.reported_queues, queues) != queues {
            self.step(Input::StrandedQueues(queues));
        }
    }

    /// Applies changed settings.
    pub(super) fn reconfigure(&mut self, settings: &Settings) {
        self.message_len_max = settings.proto_max_bulk_len as usize;
        self.sendbuf_limit = settings.cluster_link_sendbuf_limit;
        self.node_timeout = settings.cluster_node_timeout.to_duration();
        self.dialer.source.reconfigure(settings);
        let before = std::mem::replace(&mut self.policy, link_policy(settings));
        self.bus_port.is_kept |=
            self.policy.allows_mixed_tls || self.policy.wanted.is_tls != before.wanted.is_tls;
        if self.policy.wanted.secret != before.wanted.secret {
            protection::warn_of_short_secret(settings);
        }
        self.close_forbidden_links();
        self.count_links();
        let own = translate::settings(settings, self.bus_port);
        self.step(Input::Settings(Box::new(own)));
        self.replace_outdated_links();
    }

    /// Forwards messages published by local clients to the other nodes.
    pub(super) fn publish(&mut self, messages: Vec<Published>) {
        let now = unix_millis();
        for Published { channel, message, shard } in messages {
            let message = Message { channel, payload: message };
            self.machine.step(now, Input::Publish { message, shard }, &mut self.actions);
        }
        self.perform();
    }

    /// Saves `nodes.conf` one last time at shutdown, and waits for the write.
    pub(super) fn stop(mut self) {
        self.save_final_hard_state();
        drop(self.events);
        if let Some(FileOwner::Writer(writer)) = self.file_owner {
            writer.order(Save { number: 0, text: self.machine.saved_text(), sync: true });
            writer.stop();
        }
    }

    fn step(&mut self, input: Input) {
        self.machine.step(unix_millis(), input, &mut self.actions);
        self.perform();
    }

    /// Reports the replication offset, its history and the age of the data to the state machine.
    fn report_replication(&mut self, now: Millis) {
        let Some(server) = &self.server else { return };
        let mut role = server.replication.lock();
        if let Some(upstream) = &mut role.upstream {
            upstream.is_silent = self.machine.is_out_of_sync();
            let frame = self.machine.latest_frame_of_primary();
            upstream.bus_frame =
                frame.map(|(received_at, offset)| BusFrame { received_at, offset });
        }
        // The replication thread may not have performed a demotion yet.
        let unlinked =
            if self.machine.table().me().is_replica() { Millis::MAX } else { Millis::ZERO };
        let data_age = role.upstream.as_ref().map_or(unlinked, |link| link.data_age(now));
        // While a replica loads a full sync, and after a load has failed, the log still ends at the
        // offset of data that it does not serve.
        let is_loading = server.conditions.load().contains(Condition::LOADING);
        let has_data = !is_loading && (role.can_partial_resync || role.backlog_after.is_some());
        let offset_counts = role.upstream.is_none() || has_data;
        let end = server.log.end();
        let stream = translate::stream(&role, end, self.reported_loaded);
        drop(role);
        if std::mem::replace(&mut self.reported_stream, stream) != stream {
            self.step(Input::Stream(stream));
        }
        let offset = if offset_counts { end } else { 0 };
        self.step(Input::Replication { offset, data_age });
    }

    /// Reports a long command or a full sync of this replica to the state machine, and a primary's
    /// busy replicas to the workers.
    fn exchange_busy_state(&mut self, now: Millis) {
        let Some(server) = &self.server else { return };
        server.durability.set_busy_replicas(self.machine.busy_replicas());
        let applying = server.replication.applying.duration(now);
        let is_loading =
            server.conditions.load().intersects(Condition::LOADING | Condition::ASYNC_LOADING);
        let role = server.replication.lock();
        let is_syncing = role.upstream.as_ref().is_some_and(|it| it.sync_advances(now, is_loading));
        drop(role);
        if is_syncing {
            self.step(Input::Syncing);
        } else if let Some(duration) = applying {
            self.step(Input::Applying(duration));
        }
    }

    fn report_buffers(&mut self) {
        let used: Vec<(LinkId, u64)> =
            self.links.iter().map(|(&id, link)| (id, link.queue.bytes())).collect();
        for (link, bytes) in used {
            let buffers = LinkBuffers { send_allocated: bytes, send_used: bytes };
            self.step(Input::Buffers { link, buffers });
        }
    }
}

/// The path of `nodes.conf`.
fn nodes_path(settings: &Settings) -> PathBuf {
    use std::os::unix::ffi::OsStrExt;
    PathBuf::from(std::ffi::OsStr::from_bytes(&settings.cluster_config_file))
}
