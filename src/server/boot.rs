//! Server startup and teardown: from the command line to a running node, and to its exit.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::runtime::Builder;
use tokio::sync::watch::Sender;

use super::aof::{self, AppendOnly, Incomplete};
use super::autopilot::shared::store::{Store, Unreadable};
use super::background::BackgroundThread;
use super::bus::{Bus, BusError};
use super::connection::clients_cron::ClientsCron;
use super::connection::order::Order;
use super::control::acl::{self, UsersError};
use super::control::cron::Cron;
use super::control::supervisor::Supervisor;
use super::control::turns::Scheduler;
use super::control::unsupported::{self, Unsupported};
use super::control::wakeups::{Sleepers, Wakeups};
use super::control::{ControlError, ControlLoop, Signals, certificates, shared_config};
use super::files::config_file::{self, ConfigFile, Loaded};
use super::files::file_writer::FileWriter;
use super::files::{dir, leftovers};
use super::listeners::Listeners;
use super::membership::{self, HardStateError, HardStateFile, StandaloneMember};
use super::memory::budget::BudgetThread;
use super::memory::cgroup::MemoryLimit;
use super::memory::compression::CompressionThread;
use super::memory::defrag::DefragThread;
use super::memory::thread_caches;
use super::migrate_client::ConnectionPool;
use super::net::listen::{self, ListenError};
use super::net::tls;
use super::process;
use super::process::{crash, huge_pages, leak_report, logging};
use super::replication::{self, ReplicationThread, Replicator};
use super::sentinel::{FileError, SentinelDriver};
use super::snapshot::{self, Saver};
use super::workers::{self, WorkerHandle};
use crate::base::error::with_causes;
use crate::base::{KeyHasher, ReplId, Rng};
use crate::cluster::state::State;
use crate::commands::table::RenameError;
use crate::commands::{self, FAMILIES, Table};
use crate::config::Settings;
use crate::engine::{lease_time, unix_millis};
use crate::keyspace::Keyspace;
use crate::state::conditions::Condition;
use crate::state::{Control, Identity, Lane, Server, Stats};

/// Why a node could not start, or exited with an error.
#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("directory {0} does not exist: create it, or change `dir`")]
    NoDir(String),
    #[error("could not change to the directory {dir}")]
    Dir {
        dir: String,
        #[source]
        cause: io::Error,
    },
    #[error("could not open the log file")]
    Log(#[source] io::Error),
    #[error("could not continue in the background")]
    Daemonize(#[source] io::Error),
    #[error("could not start a thread")]
    Thread(#[source] io::Error),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error("could not configure TLS")]
    Tls(#[from] tls::ConfigError),
    #[error(transparent)]
    Users(#[from] UsersError),
    #[error(transparent)]
    Shared(#[from] Unreadable),
    #[error(transparent)]
    Rename(#[from] RenameError),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("could not start in cluster mode")]
    Bus(#[from] BusError),
    #[error(transparent)]
    HardState(#[from] HardStateError),
    #[error("could not start the sentinel")]
    Watch(#[from] FileError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Aof(#[from] Incomplete),
}

/// How the program was started.
#[derive(Clone, Copy, Debug)]
pub struct Mode {
    /// Run a sentinel even without `--sentinel`.
    pub is_sentinel: bool,
    /// Obey `daemonize yes`, as scripts that start `redis-server` expect.
    pub may_daemonize: bool,
}

/// Runs one node or sentinel until it is shut down. `arguments` are a configuration file and
/// directives, as `redis-server` takes them.
pub fn run(arguments: &[OsString], mode: Mode) -> ExitCode {
    let loaded = match config_file::load(arguments, mode.is_sentinel) {
        Ok(loaded) => loaded,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    match serve(loaded, mode) {
        Ok(()) => {
            tracing::info!("shutdown complete, ready to exit");
            ExitCode::SUCCESS
        }
        Err(error) => {
            // Also print to stderr: logging may not be set up yet, and an operator who starts a
            // node by hand watches the terminal.
            let error = with_causes(&error);
            tracing::error!(%error, "exiting after a fatal error");
            eprintln!("redpoll: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Starts all components, runs the control loop, and stops them again.
fn serve(loaded: Loaded, mode: Mode) -> Result<(), StartError> {
    let Loaded { mut settings, file, watched } = loaded;
    let is_sentinel = watched.is_some();
    let (shared, overlay) = prepare_process(&mut settings, is_sentinel)?;
    certificates::load_at_start(&settings)?;
    let listeners = listen::open_all(&settings)?;
    let where_to = listen::describe(&listeners);
    let cron = Cron::new((!is_sentinel).then(|| MemoryLimit::open(&mut settings)));
    let watch = watched
        .map(|lines| SentinelDriver::open(&mut settings, file.as_ref(), &lines))
        .transpose()?;
    detach(&settings, mode)?;
    remove_leftovers(&settings, file.as_ref());
    let bus = settings.cluster_enabled.then(|| Bus::open(&settings)).transpose()?;
    let hard_state = open_hard_state(&settings, is_sentinel)?;
    let server =
        Arc::new(build(settings, file.as_ref(), Control::default(), bus.as_ref(), is_sentinel));
    crash::attach(&server);
    leak_report::start(&server).map_err(StartError::Thread)?;
    hard_state.iter().for_each(|file| drop(server.shard.set(file.member())));
    acl::load_at_start(&server, &server.settings())?;
    shared_config::start(&server, overlay);
    if let Some(bus) = &bus {
        bus.check_saved_peers(&server).map_err(BusError::from)?;
    }
    let loads_aof = set_initial_role(&server);
    let accepts_clients = Sender::new(!delays_clients(&server));
    let compression = CompressionThread::start(&server).map_err(StartError::Thread)?;
    let replication = ReplicationThread::start(Arc::clone(&server)).map_err(StartError::Thread)?;
    let membership =
        hard_state.map(|file| StandaloneMember::new(&server, replication.replicator(), file));
    let (workers, threads) = start_workers(&server, replication.replicator())?;
    let mut sleepers = Sleepers {
        aof: AppendOnly::start(&server, loads_aof, accepts_clients.clone())
            .map_err(StartError::Thread)?,
        background: BackgroundThread::start(Arc::clone(&server)).map_err(StartError::Thread)?,
        defrag: DefragThread::start(&server).map_err(StartError::Thread)?,
        budget: BudgetThread::start(&server).map_err(StartError::Thread)?,
        compression,
        workers: Arc::clone(&workers),
        replication: Arc::clone(&replication.replicator().ticks),
        autopilot: Arc::default(),
    };
    let run_control = prepare_control()?;
    let listeners =
        Listeners::start(Arc::clone(&server), Arc::clone(&workers), listeners, accepts_clients);
    log_listening(&server, workers.len(), &where_to);
    let control = ControlLoop {
        server: Arc::clone(&server),
        turns: Scheduler::default(),
        listeners,
        cron,
        clients_cron: ClientsCron::default(),
        file_writer: FileWriter::start().map_err(StartError::Thread)?,
        file,
        shared,
        bus,
        membership,
        watch,
        pauses: Default::default(),
        stalls: Default::default(),
        reloader: Default::default(),
        replicator: replication.replicator().clone(),
        saver: Saver::new(),
        ending: None,
        supervisor: Supervisor::find(&server.settings.load()),
    };
    let result = run_control(control, Wakeups::new(&mut sleepers));
    let Sleepers { aof, background, defrag, budget, compression, .. } = sleepers;
    replication.stop();
    stop_workers(&workers, threads);
    background.stop();
    defrag.stop();
    budget.stop();
    compression.stop();
    let flushed = aof.stop();
    clean_up(&server.settings.load());
    result.and(flushed.map_err(StartError::from))
}

/// Completes and checks the settings, enters the directory, and starts the log.
fn prepare_process(
    settings: &mut Settings,
    is_sentinel: bool,
) -> Result<(Arc<Store>, shared_config::Opened), StartError> {
    let huge_pages = huge_pages::apply(settings);
    settings.apply_autopilot();
    unsupported::check(settings, None)?;
    install_commands(is_sentinel, settings)?;
    enter_dir(settings)?;
    let shared = shared_config::open(settings)?;
    logging::start(settings).map_err(StartError::Log)?;
    crash::install();
    if let Err(error) = huge_pages {
        tracing::warn!(%error, "disable-thp: could not turn off transparent huge pages");
    }
    if let Some(profile) = settings.profile_name() {
        tracing::info!(%profile, "using the defaults of a profile");
    }
    unsupported::log_ineffective(settings, None);
    Ok(shared)
}

/// Moves to the background if `daemonize` applies, and writes the pid file. The ports are already
/// open, so a start script can connect as soon as its command returns.
fn detach(settings: &Settings, mode: Mode) -> Result<(), StartError> {
    let is_supervised = process::is_init() || Supervisor::is_expected(settings);
    if settings.daemonize && mode.may_daemonize && !is_supervised {
        process::daemonize().map_err(StartError::Daemonize)?;
    } else if settings.daemonize {
        tracing::info!("ignoring `daemonize yes`: running in the foreground");
    }
    write_pid(settings);
    Ok(())
}

/// Opens the hard state file of a standalone server's shard member. In a cluster, `nodes.conf`
/// holds that state.
fn open_hard_state(
    settings: &Settings,
    is_sentinel: bool,
) -> Result<Option<HardStateFile>, HardStateError> {
    let is_alone = !settings.cluster_enabled && !is_sentinel;
    is_alone.then(|| HardStateFile::open(settings)).transpose()
}

fn log_listening(server: &Server, workers: usize, addresses: &str) {
    let version = env!("CARGO_PKG_VERSION");
    let pid = server.identity.pid;
    for line in &server.settings.load().loadmodule {
        let module = String::from_utf8_lossy(line);
        tracing::info!(%module, "ignoring `loadmodule` and its arguments: that type is built in");
    }
    tracing::info!(version, pid, workers, %addresses, "listening");
}

/// Installs the signal handlers, and returns the function that runs the control loop.
fn prepare_control()
-> Result<impl FnOnce(ControlLoop, Wakeups<'_>) -> Result<(), StartError>, StartError> {
    let runtime = Builder::new_current_thread().enable_all().build().map_err(StartError::Thread)?;
    let signals = Signals::install(&runtime)?;
    Ok(move |control: ControlLoop, wakeups: Wakeups<'_>| {
        let server = Arc::clone(&control.server);
        let local = tokio::task::LocalSet::new();
        let result = local.block_on(&runtime, control.run(signals, wakeups));
        // Kill scripts, since other threads may wait for them. Their partial writes are not saved.
        server.scripts.kill_all();
        Ok(result?)
    })
}

/// Sets the initial role and the loading flag. This precedes serving, so no client sees an empty
/// dataset or mistakes a replica for a primary. Returns whether the AOF is to be loaded.
fn set_initial_role(server: &Server) -> bool {
    let loads_aof = server.settings.load().appendonly;
    server.refresh_role(server.identity.started);
    let follows = replicate_at_start(server);
    let has_data = !server.identity.is_sentinel && snapshot::is_wanted_at_start(server);
    let is_loading = loads_aof || follows || has_data;
    server.conditions.set(Condition::LOADING, is_loading);
    if !is_loading {
        server.log_if_wanted();
    }
    loads_aof
}

/// Whether the first clients wait for the startup load instead of getting LOADING. They do if there
/// is nothing to load, because the node then only has to open or create its files.
fn delays_clients(server: &Server) -> bool {
    let settings = server.settings();
    server.conditions.load().contains(Condition::LOADING)
        && (settings.ignores_snapshot() || snapshot::is_keyless(server, &snapshot::path(server)))
        && (!settings.appendonly || aof::is_keyless(server))
}

/// Makes the node a replica if its settings or `nodes.conf` name a primary, and returns whether
/// they do. The dataset is then loaded as a replica's, so that a partial resync is possible. The
/// link opens after loading.
fn replicate_at_start(server: &Server) -> bool {
    let Some((host, port)) = primary_at_start(server) else { return false };
    replication::replicate_from(server, host, port, false);
    true
}

fn primary_at_start(server: &Server) -> Option<(String, u16)> {
    let Some(cluster) = &server.cluster else {
        let primary = server.settings.load().replicaof.clone()?;
        return Some((String::from_utf8_lossy(&primary.host).into_owned(), primary.port));
    };
    let view = cluster.load();
    let primary = view.node(view.my_primary?);
    let tls = server.settings.load().tls_replication;
    Some((primary.ip.clone(), primary.client_port(tls)))
}

/// Removes the temporary files that a killed process left.
fn remove_leftovers(settings: &Settings, config_file: Option<&ConfigFile>) {
    let member_file = membership::path_for(settings);
    let shared = Store::path_for(settings);
    let mut texts = vec![member_file.as_path(), shared.as_path()];
    texts.extend(config_file.map(|file| file.path.as_path()));
    leftovers::remove_all(settings, &texts);
    aof::remove_leftovers(settings);
}

/// Runs those checks of a node's start that need neither its machine nor its files.
///
/// # Errors
/// The message with which the node would exit.
pub(crate) fn check_settings(mut settings: Settings) -> Result<(), String> {
    settings.apply_autopilot();
    unsupported::check(&settings, None).map_err(|error| with_causes(&error))?;
    let server = offline_server(Settings { worker_threads: 1, ..Settings::default() });
    acl::load_at_start(&server, &settings).map_err(|error| with_causes(&error))
}

/// The state of a standalone server that has no threads, sockets or files.
pub(super) fn offline_server(settings: Settings) -> Server {
    build(settings, None, Control::default(), None, false)
}

/// The shared state of a fresh node.
fn build(
    settings: Settings,
    file: Option<&ConfigFile>,
    control: Control,
    bus: Option<&Bus>,
    is_sentinel: bool,
) -> Server {
    let view = bus.map(Bus::view);
    let mut rng = Rng::from_entropy();
    let worker_threads = match settings.worker_threads {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        threads => threads as usize,
    };
    let identity = Identity {
        run_id: ReplId::random(&mut rng),
        started: unix_millis(),
        pid: std::process::id(),
        executable: std::env::current_exe()
            .map(|path| path.display().to_string())
            .unwrap_or_default(),
        os: os_name(),
        config_file: file.map(|file| file.path.clone()),
        worker_threads,
        is_sentinel,
    };
    let databases = settings.stored_databases();
    let lanes = Lane::count(worker_threads);
    let keyspace = Keyspace::new(databases, KeyHasher::seeded(&mut rng), lanes);
    let stats = Stats::new(Lane::counted(worker_threads), Table::get().all().len());
    // Set `CLUSTER_DOWN` here, because requests are served before the bus has started.
    let is_down = view.as_ref().is_some_and(|view| view.state != State::Ok);
    let server =
        Server::new(identity, settings, keyspace, stats, control, view, &Table::get().catalog);
    server.conditions.set(Condition::CLUSTER_DOWN, is_down);
    if let Some(bus) = bus {
        drop(server.shard.set(bus.member()));
    }
    server.leases.set_clock(lease_time);
    server.note_load_for_leases();
    server.persistence.saves.lock().last_saved = server.identity.started;
    certificates::publish(&server);
    server.memory.set_probe(thread_caches::refresh_sample);
    let installed = server.migrate_client.set(Box::new(ConnectionPool::default()));
    installed.expect("a new server has no MIGRATE client");
    server
}

/// The kernel's name and release, and the architecture.
fn os_name() -> String {
    let read = |path: &str| Some(fs::read_to_string(path).ok()?.trim().to_owned());
    let kind = read("/proc/sys/kernel/ostype").unwrap_or_else(|| std::env::consts::OS.to_owned());
    let release = read("/proc/sys/kernel/osrelease").unwrap_or_else(|| "unknown".to_owned());
    format!("{kind} {release} {}", std::env::consts::ARCH)
}

fn stop_workers(workers: &[WorkerHandle], threads: Vec<JoinHandle<()>>) {
    workers.iter().for_each(|worker| worker.order(Order::Stop));
    threads.into_iter().for_each(|thread| drop(thread.join()));
}

/// The workers' handles and their threads.
type Workers = (Arc<[WorkerHandle]>, Vec<JoinHandle<()>>);

fn start_workers(server: &Arc<Server>, replicator: &Replicator) -> Result<Workers, StartError> {
    let count = server.identity.worker_threads;
    let started: Result<Vec<_>, _> = (0..count)
        .map(|index| workers::spawn(index, Arc::clone(server), replicator.clone()))
        .collect();
    let (handles, threads): (Vec<_>, Vec<_>) =
        started.map_err(StartError::Thread)?.into_iter().unzip();
    Ok((handles.into(), threads))
}

/// Installs this process's command table, with `rename-command` applied.
fn install_commands(is_sentinel: bool, settings: &Settings) -> Result<(), RenameError> {
    let families = if is_sentinel { commands::sentinel::FAMILIES } else { FAMILIES };
    let renames: Vec<(&[u8], &[u8])> = settings
        .rename_command
        .iter()
        .filter_map(|line| Some((line.first()?.as_slice(), line.get(1)?.as_slice())))
        .collect();
    let mut table = Table::of(families);
    table.rename(&renames)?;
    table.install();
    Ok(())
}

fn enter_dir(settings: &mut Settings) -> Result<(), StartError> {
    let wanted = String::from_utf8_lossy(&settings.dir).into_owned();
    dir::enter(settings).map_err(|cause| match cause.kind() {
        io::ErrorKind::NotFound => StartError::NoDir(wanted),
        _ => StartError::Dir { dir: wanted, cause },
    })
}

/// Writes `pidfile`. A failure is not fatal.
fn write_pid(settings: &Settings) {
    if let Some(path) = settings.pidfile.as_deref().map(OsStr::from_bytes) {
        let text = format!("{}\n", std::process::id());
        if let Err(error) = fs::write(path, text) {
            tracing::warn!(%error, path = %path.display(), "could not write the pid file");
        }
    }
}

/// Removes the pid file and the Unix socket.
fn clean_up(settings: &Settings) {
    for path in [&settings.pidfile, &settings.unixsocket].into_iter().flatten() {
        if let Err(error) = fs::remove_file(OsStr::from_bytes(path)) {
            tracing::debug!(%error, "could not remove a file on exit");
        }
    }
}
