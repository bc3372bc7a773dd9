//! The shell around the cluster machine: performs its actions in order, feeds it what happens on
//! the bus.
//!
//! Runs on the control thread. It decides nothing; see `cluster::machine` for the rules it follows.

mod admin;
mod connect;
mod link;
mod margin;
mod member;
mod migration;
mod nodes_file;
mod perform;
mod registrar;
mod translate;

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;

use self::admin::Answer;
pub(super) use self::link::Event;
use self::link::LinkTasks;
pub(super) use self::member::await_log;
use self::nodes_file::NodesFile;
use self::nodes_file::NodesFileError;
use self::registrar::{Registrar, Save};
use super::migration::Exports;
use super::net::listen::{self, ListenError};
use super::net::{Dialer, Source, Stream};
use super::replication::{Order, Replicator};
use crate::base::{Millis, Rng};
use crate::cluster::frame::Message;
use crate::cluster::link::{LinkBuffers, LinkId, Opened};
use crate::cluster::{Action, ClusterView, Input, Machine};
use crate::config::Settings;
use crate::engine::unix_millis;
use crate::shard;
use crate::state::conditions::Condition;
use crate::state::{Published, Server};

/// Bus events that may wait for the control loop; a reader beyond that waits itself.
const EVENTS_MAX: usize = 128;
/// Buffers are reported to the machine this often.
const REPORT_EVERY: Duration = Duration::from_millis(1000);
/// How long what has come is read before what is due is done.
const CATCH_UP_MAX: Duration = Duration::from_millis(30);
/// Pending connections of the bus port.
const BACKLOG: i32 = 511;

/// Why a node cannot join a cluster.
#[derive(Debug, thiserror::Error)]
pub(super) enum BusError {
    #[error(transparent)]
    NodesFile(#[from] NodesFileError),
    #[error("could not listen on the cluster bus")]
    Listen(#[from] ListenError),
    #[error("could not start a thread")]
    Thread(#[source] std::io::Error),
    #[error("port {0} leaves no room for the bus port 10000 above it: set cluster-port")]
    Port(u16),
}

/// Who writes `nodes.conf`: before the bus is started, nobody does.
enum Record {
    Here(NodesFile),
    Away(Registrar),
}

/// The machine, its links and its file.
pub(super) struct Bus {
    server: Option<Arc<Server>>,
    replicator: Option<Replicator>,
    machine: Machine,
    /// `None` while it changes hands.
    record: Option<Record>,
    answers: Vec<Answer>,
    links: BTreeMap<LinkId, LinkTasks>,
    next_link: u64,
    events: Receiver<Event>,
    sender: Sender<Event>,
    actions: Vec<Action>,
    /// The migrations from this node, by the links that perform them.
    exports: Exports,
    /// Links that were cut while actions were performed.
    cut: Vec<LinkId>,
    /// What the member of the shard is to hear, after the actions that go before it.
    for_member: VecDeque<shard::Input>,
    view: Arc<ClusterView>,
    reported: Millis,
    /// The machine knows that the dataset is loaded.
    told_loaded: bool,
    message_len_max: usize,
    sendbuf_limit: u64,
    dialer: Dialer,
    node_timeout: Duration,
    /// Where this node listens for its peers; CONFIG SET port does not move it.
    bus_port: u16,
}

impl Bus {
    /// Locks and reads `nodes.conf` and builds the machine. Nothing listens yet.
    ///
    /// # Errors
    /// If the file is another process's, cannot be read or is corrupt.
    pub(super) fn open(settings: &Settings) -> Result<Bus, BusError> {
        let bus_port = translate::bus_port(settings).ok_or(BusError::Port(settings.port))?;
        let now = unix_millis();
        let file = NodesFile::open(nodes_path(settings))?;
        let saved = file.read(now)?;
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
            record: Some(Record::Here(file)),
            answers: Vec::new(),
            links: BTreeMap::new(),
            next_link: 0,
            events,
            sender,
            actions,
            exports: Exports::default(),
            cut: Vec::new(),
            for_member: VecDeque::new(),
            reported: now,
            told_loaded: false,
            message_len_max: settings.proto_max_bulk_len as usize,
            sendbuf_limit: settings.cluster_link_sendbuf_limit,
            dialer: Dialer::new(Source::new(settings, Vec::new())),
            node_timeout: settings.cluster_node_timeout.to_duration(),
            bus_port,
        })
    }

    /// The view to start with.
    pub(super) fn view(&self) -> ClusterView {
        ClusterView::clone(&self.view)
    }

    /// Starts to listen and performs what the first step asked for.
    ///
    /// # Errors
    /// If the bus port cannot be opened, or a new node cannot write its `nodes.conf`.
    pub(super) fn start(
        &mut self,
        server: Arc<Server>,
        replicator: Replicator,
    ) -> Result<(), BusError> {
        let settings = server.settings.load_full();
        self.server = Some(server);
        self.replicator = Some(replicator);
        let listeners = listen::open_tcp(&settings, self.bus_port, BACKLOG)?;
        let addresses = listeners.iter().filter_map(|listener| listener.address().ok());
        let listens_at = addresses.filter_map(|address| address.ip()).collect();
        self.dialer.source = Source::new(&settings, listens_at);
        for listener in listeners {
            tokio::task::spawn_local(link::accept(listener, self.sender.clone()));
        }
        self.save_at_start()?;
        self.perform();
        Ok(())
    }

    /// A node that starts for the first time needs its file before anybody knows its name. From
    /// then on a thread of its own writes it.
    fn save_at_start(&mut self) -> Result<(), BusError> {
        let Some(Record::Here(mut file)) = self.record.take() else { return Ok(()) };
        let is_save = |action: &Action| matches!(action, Action::Persist { .. });
        let first = self.actions.iter().position(is_save).map(|at| self.actions.remove(at));
        if let Some(Action::Persist { number, sync }) = first {
            let is_done = file.save(&self.machine.saved_text(), sync);
            file.is_usable()?;
            let saved = Input::Saved { number, is_done };
            self.machine.step(unix_millis(), saved, &mut self.actions);
        }
        let registrar = Registrar::start(file, self.sender.clone()).map_err(BusError::Thread)?;
        self.record = Some(Record::Away(registrar));
        Ok(())
    }

    /// What happened next on a link.
    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        self.events.poll_recv(cx).map(|event| event.expect("the bus keeps a sender itself"))
    }

    /// Whether further messages can be sent now; otherwise an event follows when it is so.
    pub(super) fn has_room(&self) -> bool {
        let now = Instant::now();
        !self.links.values().any(|link| link.queue.is_crowded(self.sendbuf_limit, now))
    }

    /// Reads what peers have said until now, since that may be the reason not to do what is due: a
    /// process that did not run for a while has much to hear first.
    pub(super) async fn catch_up(&mut self) {
        let begun = Instant::now();
        while begun.elapsed() < CATCH_UP_MAX {
            // The first time the sockets are looked at, the second time they are read.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            let Ok(event) = self.events.try_recv() else { return };
            self.handle(event);
            while let Ok(event) = self.events.try_recv() {
                self.handle(event);
            }
        }
    }

    /// Takes what happened on a link.
    pub(super) fn handle(&mut self, event: Event) {
        let input = match event {
            Event::Accepted { stream, peer } => {
                let (peer_ip, local_ip) = (link::ip_text(Ok(peer)), link::ip_text(stream.local()));
                let link = self.adopt(stream);
                Input::Accepted { link, peer_ip, local_ip }
            }
            Event::Connected { node, stream, ip, bus_port } => {
                let (peer_ip, local_ip) =
                    (link::ip_text(stream.peer()), link::ip_text(stream.local()));
                let link = self.adopt(stream);
                let opened = Opened { link, ip, bus_port, peer_ip, local_ip };
                Input::Connected { node, opened }
            }
            Event::ConnectFailed { node } => Input::ConnectFailed { node },
            Event::Received { link, frame } if self.links.contains_key(&link) => {
                Input::Received { link, frame }
            }
            Event::Closed { link } => {
                self.links.remove(&link);
                Input::Closed { link }
            }
            Event::Received { .. } | Event::Drained => return,
            Event::WritesPaused { offset } => Input::WritesPaused { offset },
            Event::Leads => Input::Leads,
            Event::Migration { job, told } => Input::Migration { job, told },
            Event::Saved { number, failure } => return self.saved(number, failure),
        };
        self.step(input);
    }

    /// Time passed.
    pub(super) fn tick(&mut self, now: Millis) {
        if now.since(self.reported).to_duration() >= REPORT_EVERY {
            self.reported = now;
            self.report_buffers();
        }
        if now >= self.machine.next_deadline() {
            self.report_replication(now);
            self.report_importers();
            self.step(Input::Tick);
            self.tend_member();
        }
    }

    /// The dataset is loaded, or there was none; the machine is told once which slots have keys.
    pub(super) fn tell_loaded(&mut self) {
        let Some(server) = self.server.as_ref().filter(|_| !self.told_loaded) else { return };
        let slots = server.keyspace.occupied_slots(0);
        self.told_loaded = true;
        self.step(Input::Loaded { slots });
    }

    /// Settings changed.
    pub(super) fn reconfigure(&mut self, settings: &Settings) {
        self.message_len_max = settings.proto_max_bulk_len as usize;
        self.sendbuf_limit = settings.cluster_link_sendbuf_limit;
        self.node_timeout = settings.cluster_node_timeout.to_duration();
        self.dialer.source.reconfigure(settings);
        let own = translate::settings(settings, self.bus_port);
        self.step(Input::Settings(Box::new(own)));
    }

    /// Sends what local clients published to the other nodes.
    pub(super) fn publish(&mut self, messages: Vec<Published>) {
        let now = unix_millis();
        for Published { channel, message, shard } in messages {
            let message = Message { channel, payload: message };
            self.machine.step(now, Input::Publish { message, shard }, &mut self.actions);
        }
        self.perform();
    }

    /// Saves what is known, on the way out.
    pub(super) fn stop(mut self) {
        self.take_last_notes();
        drop(self.events);
        if let Some(Record::Away(registrar)) = self.record {
            registrar.order(Save { number: 0, text: self.machine.saved_text(), sync: true });
            registrar.stop();
        }
    }

    fn step(&mut self, input: Input) {
        self.machine.step(unix_millis(), input, &mut self.actions);
        self.perform();
    }

    /// Tells the machine where replication stands.
    fn report_replication(&mut self, now: Millis) {
        let Some(server) = &self.server else { return };
        let role = server.replication.lock();
        let data_age = role.upstream.as_ref().map_or(Millis::ZERO, |link| link.data_age(now));
        // While a replica loads a full sync, and after a load has failed, the log still ends at the
        // offset of data that it does not serve.
        let is_loading = server.conditions.load().contains(Condition::LOADING);
        let has_data = !is_loading && (role.has_history || role.backlog_after.is_some());
        let offset_counts = role.upstream.is_none() || has_data;
        drop(role);
        let offset = if offset_counts { server.log.end() } else { 0 };
        self.step(Input::Replication { offset, data_age });
    }

    /// Gives a new connection a name and its task.
    fn adopt(&mut self, stream: Stream) -> LinkId {
        self.next_link += 1;
        let id = LinkId(self.next_link);
        let link = LinkTasks::start(id, stream, self.sender.clone(), self.message_len_max);
        self.links.insert(id, link);
        id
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

/// Where `nodes.conf` is.
fn nodes_path(settings: &Settings) -> PathBuf {
    use std::os::unix::ffi::OsStrExt;
    PathBuf::from(std::ffi::OsStr::from_bytes(&settings.cluster_config_file))
}
