//! The control loop: the only place that changes settings, drives the cluster state machine and
//! shuts the process down. It has its own thread and accesses no keys, so a busy data plane cannot
//! delay it.

pub(super) mod acl;
pub(super) mod certificates;
pub(super) mod cron;
mod pauses;
mod settings;
pub(super) mod shared_config;
pub(super) mod shutdown;
mod snapshots;
mod stalling;
pub(super) mod supervisor;
pub(super) mod turns;
pub(super) mod unsupported;
pub(super) mod wakeups;

use std::future::poll_fn;
use std::sync::Arc;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use self::certificates::Reloader;
use self::cron::Cron;
use self::pauses::Pauses;
use self::shutdown::PendingShutdown;
use self::stalling::StallDetector;
use self::supervisor::Supervisor;
use self::turns::{Scheduler, Work};
use self::wakeups::Wakeups;
use super::autopilot::shared::store::Store;
use super::bus::{Bus, BusError};
use super::connection::clients_cron::ClientsCron;
use super::files::config_file::ConfigFile;
use super::files::file_writer::FileWriter;
use super::listeners::Listeners;
use super::membership::StandaloneMember;
use super::memory::resources;
use super::replication::{self, Replicator};
use super::sentinel::SentinelDriver;
use super::snapshot::Saver;
use super::snapshot_load::LoadError;
use super::ticks::{self, TICK};
use super::timer::Timer;
use crate::engine::{monotonic_millis, unix_millis};
use crate::resp::Value;
use crate::spec::CmdError;
use crate::state::conditions::Condition;
use crate::state::control::answer_to;
use crate::state::{ControlRequest, Request, Server};

/// A fatal error of the control plane. The process exits.
#[derive(Debug, thiserror::Error)]
pub(super) enum ControlError {
    #[error("could not receive signals")]
    Signals(#[source] std::io::Error),
    #[error("could not start the cluster bus")]
    Bus(#[from] BusError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("could not start a thread")]
    Thread(#[source] std::io::Error),
}

/// SIGTERM, SIGINT and SIGHUP. The last is ignored: neither log rotation nor a closed terminal
/// stops the server.
pub(super) struct Signals([Signal; 3]);

impl Signals {
    /// Installs the handlers. This must precede the first client, or a signal could end the process
    /// without saving what it has acknowledged.
    pub(super) fn install(runtime: &tokio::runtime::Runtime) -> Result<Signals, ControlError> {
        let _entered = runtime.enter();
        // A write beyond `ulimit -f` must fail as on a full disk, and not end the process. The
        // handler outlives its stream.
        drop(signal(SignalKind::from_raw(libc::SIGXFSZ)).map_err(ControlError::Signals)?);
        let kinds = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()];
        let [terminate, interrupt, hangup] =
            kinds.map(|it| signal(it).map_err(ControlError::Signals));
        Ok(Signals([terminate?, interrupt?, hangup?]))
    }
}

/// What the control plane owns.
pub(super) struct ControlLoop {
    pub server: Arc<Server>,
    pub turns: Scheduler,
    pub listeners: Listeners,
    pub cron: Cron,
    pub clients_cron: ClientsCron,
    /// What CONFIG REWRITE writes; `None` without a configuration file.
    pub file: Option<ConfigFile>,
    pub file_writer: FileWriter,
    pub shared: Arc<Store>,
    /// `None` when cluster mode is off.
    pub bus: Option<Bus>,
    /// `None` in clusters, and on a sentinel.
    pub membership: Option<StandaloneMember>,
    /// `None` unless this process is a sentinel.
    pub watch: Option<SentinelDriver>,
    pub pauses: Pauses,
    pub stalls: StallDetector,
    pub reloader: Reloader,
    pub replicator: Replicator,
    pub saver: Saver,
    /// A shutdown under way.
    pub ending: Option<PendingShutdown>,
    pub supervisor: Supervisor,
}

impl ControlLoop {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// On a fatal error at startup or later.
    pub(super) async fn run(
        mut self,
        signals: Signals,
        mut wakeups: Wakeups<'_>,
    ) -> Result<(), ControlError> {
        let Signals([mut terminate, mut interrupt, mut hangup]) = signals;
        if let Some(bus) = &mut self.bus {
            bus.start(Arc::clone(&self.server), self.replicator.clone())?;
        }
        if let Some(watch) = &mut self.watch {
            watch.start(Arc::clone(&self.server));
        }
        let mut loading = self.start_loading()?;
        let mut timer = Timer::new();
        loop {
            let proceed = tokio::select! {
                biased;
                () = received(&mut terminate) => self.on_signal(SignalKind::terminate()),
                () = received(&mut interrupt) => self.on_signal(SignalKind::interrupt()),
                () = received(&mut hangup) => true,
                loaded = ended(&mut loading) => self.loaded(loaded)?,
                ending = self.saver.ending() => self.saved(ending),
                result = self.reloader.loaded() => {
                    self.tls_loaded(result);
                    true
                }
                () = timer.expired() => {
                    if let Some(bus) = &mut self.bus {
                        bus.catch_up().await;
                    }
                    self.tick(&mut timer, &mut wakeups)
                }
                update = self.shared.updates.next() => {
                    let apply = |it: &mut Self| shared_config::apply(it, update);
                    shared_config::track_deletions(&mut self, apply);
                    true
                }
                work = poll_fn(|cx| {
                    let control = &self.server.control;
                    self.turns.poll_next(cx, &mut self.bus, &mut self.watch, control)
                }) => self.work(work).await,
            };
            if !proceed {
                self.supervisor.notify_stopping();
                self.drain_gateway(&mut wakeups).await;
                if let Some(bus) = self.bus {
                    bus.stop();
                }
                if let Some(membership) = self.membership {
                    membership.stop();
                }
                return Ok(());
            }
        }
    }

    /// Performs one work item. Returns false if the process must exit.
    async fn work(&mut self, work: Work) -> bool {
        // Clients can keep these queues from ever being empty. Without a yield, the bus links and
        // the timers, which share this thread, would then never run.
        if matches!(work, Work::Request(_) | Work::Messages(_)) {
            tokio::task::yield_now().await;
        }
        match (work, &mut self.bus) {
            (Work::Request(ask), _) => return self.serve(ask),
            (Work::Sentinel(input), _) => {
                if let Some(watch) = &mut self.watch {
                    watch.handle(input);
                }
            }
            (Work::Event(event), Some(bus)) => bus.handle(event),
            (Work::Messages(messages), Some(bus)) => bus.publish(messages),
            (Work::Event(_) | Work::Messages(_), None) => {}
        }
        true
    }

    /// Does the periodic work. Returns false if the process must exit.
    fn tick(&mut self, timer: &mut Timer, wakeups: &mut Wakeups<'_>) -> bool {
        let now = monotonic_millis();
        timer.set(TICK);
        ticks::advance();
        let stall = ticks::STALLS.note_tick(now);
        self.stalls.tick(now, stall, &self.server.stats.stalls);
        if let Some(bus) = &mut self.bus {
            bus.tick();
        }
        self.membership.iter_mut().for_each(StandaloneMember::tick);
        let must_trim = self.cron.tick(&self.server, now);
        self.listeners.tick(self.watch.as_ref().map_or(0, SentinelDriver::connection_count));
        self.clients_cron.tick(&self.server, now);
        self.reloader.tick(&self.server);
        self.supervisor.tick(&self.server, self.ending.as_ref(), now);
        let is_loading = self.server.conditions.load().contains(Condition::LOADING);
        if let Some(bus) = self.bus.as_mut().filter(|_| !is_loading) {
            bus.report_loaded();
        }
        self.saver.tick(&self.server, now);
        super::autopilot::start_if_wanted(&self.server, &self.shared, wakeups.autopilot());
        if !self.advance_shutdown(unix_millis()) {
            return false;
        }
        self.pauses.tick(&self.server, now);
        wakeups.tick(&self.server, now, must_trim);
        true
    }

    fn standalone_member(&mut self) -> Result<&mut StandaloneMember, CmdError> {
        self.membership.as_mut().ok_or(CmdError::text("ERR This server is a member of no group"))
    }

    /// Dispatches a request to the component that handles it. Returns false if the process must
    /// exit.
    fn serve(&mut self, ControlRequest { request, from: waiting }: ControlRequest) -> bool {
        match request {
            Request::Config(request) => self.serve_config(request, waiting),
            Request::Acl(request) => shared_config::track_deletions(self, |it| {
                let (bus, sentinel) = (it.bus.as_ref(), it.watch.as_mut());
                acl::serve(&it.server, bus, &it.file_writer, sentinel, request, waiting);
                it.bus.iter_mut().for_each(Bus::apply_users);
            }),
            Request::Cluster { command, key_stats } => match &mut self.bus {
                Some(bus) => bus.admin(&command, key_stats, waiting),
                None => answer_to(waiting, Err(CmdError::ClusterDisabled)),
            },
            Request::Gather(request) => match &mut self.bus {
                Some(bus) => bus.gather(*request, waiting),
                None => answer_to(waiting, Err(CmdError::ClusterDisabled)),
            },
            Request::Autopilot(request) => match &mut self.bus {
                Some(bus) => bus.serve_autopilot(*request, waiting),
                None => answer_to(waiting, Err(CmdError::ClusterDisabled)),
            },
            Request::Shared(request) => self.shared.post(&self.server, *request, waiting),
            Request::Sentinel(request) => {
                if let Some(watch) = &mut self.watch {
                    watch.request(request, waiting);
                }
            }
            Request::Replication(request) => {
                replication::serve(&self.server, &self.replicator, request, waiting);
            }
            Request::PersistHardState => {
                self.bus.iter_mut().for_each(Bus::tick_member);
                self.membership.iter_mut().for_each(StandaloneMember::tick);
            }
            Request::SentinelRequest(request) => {
                answer_to(waiting, self.standalone_member().map(|member| member.serve(request)));
            }
            Request::ForgetMember(id) => {
                answer_to(waiting, self.standalone_member().and_then(|member| member.forget(id)));
            }
            Request::GiveUpData => {
                self.membership.iter_mut().for_each(StandaloneMember::give_up_data);
                answer_to(waiting, Ok(Value::ok()));
            }
            Request::Snapshot(request) => self.serve_snapshots(request, waiting),
            Request::Memory(request) => resources::serve(request, waiting),
            Request::LoadAof => self.server.aof.request_reload(waiting),
            Request::Pause(Some(pause)) => {
                self.pauses.extend(&self.server, pause, monotonic_millis());
                pauses::confirm(&self.server, waiting);
            }
            Request::Pause(None) => {
                self.pauses.unpause(&self.server);
                answer_to(waiting, Ok(Value::ok()));
            }
            Request::Shutdown(mut options) => {
                if self.watch.is_some() {
                    options.save = Some(false); // there is nothing to save
                }
                return self.serve_shutdown(options, waiting);
            }
        }
        true
    }
}

/// Resolves once with a task's result. Never resolves if there is no task or no result.
async fn ended<T>(task: &mut Option<oneshot::Receiver<T>>) -> T {
    let result = match task {
        Some(receiver) => receiver.await.ok(),
        None => None,
    };
    *task = None;
    match result {
        Some(result) => result,
        None => std::future::pending().await,
    }
}

async fn received(signal: &mut Signal) {
    if signal.recv().await.is_none() {
        std::future::pending::<()>().await;
    }
}
