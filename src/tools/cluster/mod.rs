//! `redpoll cluster`: creates and administers clusters of redpoll, Redis 7 or later, and Valkey.
//!
//! Each command fetches the [`Topology`] (see [`discovery`]), derives a plan from it with pure
//! functions (`layout`, `balance`, `health`), and performs it.

mod arguments;
mod backup;
mod call;
mod check;
mod compression;
mod connection;
mod create;
pub mod database_stats;
mod databases;
mod deliver;
mod encodings;
mod expansion;
mod failover;
mod fix;
mod functions;
mod health;
mod import;
mod incompatible;
mod interrupt;
mod join;
pub mod key_groups;
mod layout;
mod leave;
mod membership;
mod migrations;
mod mover;
mod new_node;
mod operation;
mod outlook;
pub mod overview;
mod place;
mod plan;
mod promotion;
mod rebalance;
mod replace;
mod reshard;
mod resize;
mod settings;
mod show;
mod sizes;
mod slots;
mod snapshot;
mod status;
mod sync;
mod tls;
mod users;

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{Args, Subcommand};

pub use self::arguments::parse;
use self::connection::ConnectionOptions;
use self::settings::{PAUSED, Settings};
use self::show::Show;
use crate::base::error::with_causes;
use crate::cluster::balance;
use crate::tools::client::{
    Address, DEFAULT_PORT, EXIT_CODES, Info, Link, Links, Login, Node, REPLY_LIMIT, ToolError,
    Topology, discovery, retry,
};

/// Create and administer a cluster, and move slots between its nodes.
///
/// Name any one node of the cluster: as HOST:PORT, as a redis:// URL, or with -h and -p.
#[derive(Args)]
#[command(disable_help_flag = true, after_help = EXIT_CODES)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    action: Action,
}

/// The options of all commands.
#[derive(Args)]
struct Common {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Print one JSON value, and nothing else.
    #[arg(long, global = true)]
    json: bool,
    /// Answer all questions with yes.
    #[arg(short, long, global = true, alias = "cluster-yes")]
    yes: bool,
    /// Print help.
    #[arg(long, global = true, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

impl Common {
    /// Whether a node of the cluster is named by options.
    fn has_entry(&self) -> bool {
        self.connection.entry().is_some()
    }
}

#[derive(Subcommand)]
enum Action {
    /// Create a cluster from empty nodes.
    Create(create::Options),
    /// Show the shards and nodes with their keys and memory.
    ///
    /// With --json, the result has no findings. Each node's fields include `link` (`up`, `syncing`,
    /// `down` or `never-synced`), `lag_bytes`, `shard_promise` and `migrations`.
    Info(check::Options),
    /// Report problems, and how to repair them.
    ///
    /// With --json, each finding has the fields `what`, `mend` (the remedy) and `trouble` (true for
    /// an error, false for a warning).
    Check(check::Options),
    /// Repair the problems that `check` finds, after showing the steps and asking.
    Fix(fix::Options),
    /// Change the numbers of shards and replicas of a cluster under the autopilot.
    ///
    /// Start any new nodes first. The new shape overrides the nodes' files. After an interruption,
    /// the same command resumes, and another number of shards reverses the change.
    ///
    /// With --json, the result has the shapes `from` and `to`, `changed`, the `costs` that the
    /// question lists, the `surplus` nodes, and the `risks` of the new layout or null.
    Resize(resize::Options),
    /// Keep a database whole on one shard, or spread it over all.
    ///
    /// A whole database serves scripts and transactions as one server does. `auto` removes the
    /// declaration, and moves nothing. The database stays in use while it moves.
    ///
    /// With --json, the result has `database`, `placement`, `declared` and `moved`.
    Place(place::Options),
    /// Move slots to a node.
    Reshard(reshard::Options),
    /// Give each node its share of slots, keys, bytes or load.
    Rebalance(rebalance::Options),
    /// Add a node to the cluster, as a primary without slots or as a replica.
    AddNode(join::Options),
    /// Move a node's slots to the others, and remove it from the cluster.
    DelNode(leave::Options),
    /// Replace a running or failed node with a new node.
    ReplaceNode(replace::Options),
    /// Promote a replica in place of its primary.
    Failover(failover::Options),
    /// Show the owners of the slots, and the heaviest slots.
    Slots(slots::Options),
    /// Show which groups of keys fill the memory, and which cause the misses.
    ///
    /// The groups follow from the keys' names, and all numbers are estimates from samples. The
    /// traffic needs `key-sampling yes` on the nodes.
    ///
    /// With --json, `stored` and `traffic` each have `groups`, `other` and `all`. A row of
    /// `traffic` has the windows `recent`, `hour` and `day`, with rates per second. `notes` lists
    /// the nodes whose samples are missing.
    KeyGroups(key_groups::Options),
    /// Estimate the gain of `value-compression` from a sample of one node's keys.
    EstimateCompression(compression::Options),
    /// List, pause, resume or cancel atomic slot migrations.
    Migrations(migrations::Options),
    /// Save a snapshot of each primary into a directory.
    Backup(backup::BackupOptions),
    /// Put the keys of a backup, or of any snapshot, into the cluster.
    Restore(backup::restore::Options),
    /// Check that a backup, or any snapshot, is complete and intact. Needs no cluster.
    VerifyBackup(backup::verify::Options),
    /// Copy the keys of another server or cluster while it is in use.
    ///
    /// With --json, `keys` counts the cluster's keys in the imported databases, `verified` those
    /// that equal the source's, and `deleted` those that the import deleted. `libraries` and
    /// `sources` count the source's function libraries and primaries.
    ///
    /// `source_writes` is `rejected`, `paused` or `accepted`. `restless` counts the writes at the
    /// source while the import waited for them to stop; it is 0 if they stopped.
    ///
    /// `changed_in_cluster` counts the keys that were written only in the cluster, and `conflicts`
    /// those that were written on both sides. `conflicting_keys` and `conflicting_libraries` name
    /// the keys and libraries that were written on both sides.
    ///
    /// `rewritten_keys` were copied again after a failover or restart, `coinciding_keys` changed to
    /// the same value on both sides, and `misplaced_keys` are on a node of the source that does not
    /// own their slot. These lists and `conflicting_keys` have at most 1000 keys each.
    ///
    /// With --all-databases, each key in these four lists is an object with `database` and `key`.
    ///
    /// `skipped` has the `database`, `key` and `type` of each skipped key, and `other_databases`
    /// has the number of keys in each database that was left out.
    ///
    /// `error` says why the import failed. The other fields accompany it only if applications'
    /// writes to the cluster were the cause.
    Import(import::Options),
    /// Send a command to all nodes.
    Call(call::Options),
}

impl Action {
    fn changes_shape(&self) -> bool {
        use Action::{AddNode, DelNode, Rebalance, ReplaceNode, Reshard};
        matches!(self, Reshard(_) | Rebalance(_) | AddNode(_) | DelNode(_) | ReplaceNode(_))
    }
}

/// The context of a command.
struct Session {
    common: Common,
    show: Show,
    login: Login,
    /// Whether the tool still has to check if an autopilot would undo this command's changes.
    may_be_undone: AtomicBool,
}

/// Runs the command.
pub fn run(arguments: Arguments) -> ExitCode {
    let Arguments { common, action } = arguments;
    let show = Show::new(common.json, common.yes);
    let login = common.connection.login();
    let may_be_undone = action.changes_shape().into();
    let done =
        login.and_then(|login| dispatch(Session { common, show, login, may_be_undone }, action));
    match done.and_then(|()| show::output_result()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            show::failure(&error);
            ExitCode::from(error.exit_code())
        }
    }
}

fn dispatch(session: Session, action: Action) -> Result<(), ToolError> {
    match action {
        Action::Create(options) => create::run(&session, &options),
        Action::Info(options) => check::info(&session, &options),
        Action::Check(options) => check::check(&session, &options),
        Action::Fix(options) => fix::run(&session, &options),
        Action::Resize(options) => resize::run(&session, &options),
        Action::Place(options) => place::run(&session, &options),
        Action::Reshard(options) => reshard::reshard(&session, &options),
        Action::Rebalance(options) => rebalance::run(&session, &options),
        Action::AddNode(options) => join::run(&session, &options),
        Action::ReplaceNode(options) => replace::run(&session, &options),
        Action::DelNode(options) => leave::run(&session, &options),
        Action::Failover(options) => failover::run(&session, &options),
        Action::Slots(options) => slots::run(&session, &options),
        Action::KeyGroups(options) => key_groups::run(&session, &options),
        Action::EstimateCompression(options) => compression::run(&session, &options),
        Action::Migrations(options) => migrations::run(&session, &options),
        Action::Backup(options) => backup::backup(&session, &options),
        Action::Restore(options) => backup::restore::run(&session, &options),
        Action::VerifyBackup(options) => backup::verify::run(&session, &options),
        Action::Import(options) => import::run(&session, &options),
        Action::Call(options) => call::run(&session, &options),
    }
}

impl Session {
    /// The node to ask first.
    fn entry(&self, named: Option<&Address>) -> Address {
        let entry = named.cloned().or_else(|| self.common.connection.entry());
        entry.unwrap_or_else(|| Address::new("127.0.0.1", DEFAULT_PORT))
    }

    /// The topology, and the name of the node that a command is about. `args` are the entry node
    /// and that node; a single address serves as both.
    fn topology_for(&self, args: &[String]) -> Result<(Topology, String), ToolError> {
        let (entry, name) = match args {
            [entry, name, ..] => (Some(entry), name),
            [name] if self.common.has_entry() => (None, name),
            [name] => (Some(name), name),
            [] => return Err(ToolError::Usage("name a node".to_owned())),
        };
        let entry: Option<Address> =
            entry.map(|entry| entry.parse()).transpose().map_err(ToolError::Usage)?;
        let alone = args.len() == 1 && !self.common.has_entry();
        let topology = self.fetch_topology(entry.as_ref()).map_err(|error| match error {
            ToolError::Unreachable { .. } if alone => {
                let why = with_causes(&error);
                ToolError::Failed(format!("{why}; name a node that answers before it"))
            }
            error => error,
        })?;
        Ok((topology, name.clone()))
    }

    /// Splits `args` into the entry node, unless options name it, and one other argument.
    fn entry_and(&self, args: &[String]) -> Result<(Option<Address>, String), ToolError> {
        match args {
            [entry, other] => Ok((Some(entry.parse().map_err(ToolError::Usage)?), other.clone())),
            [other] if self.common.has_entry() => Ok((None, other.clone())),
            _ => Err(ToolError::Usage("name a node of the cluster as HOST:PORT, too".to_owned())),
        }
    }

    fn fetch_topology(&self, named: Option<&Address>) -> Result<Topology, ToolError> {
        let topology = discovery::fetch_topology(&self.entry(named), &self.login)?;
        self.warn_of_autopilot(named, &topology);
        Ok(topology)
    }

    fn warn_of_autopilot(&self, named: Option<&Address>, topology: &Topology) {
        let is_paused = |node: &Node| {
            let link = Link::open(&node.me.address, &self.login, discovery::REPLY_TIMEOUT);
            let settings = link.and_then(|mut link| Settings::read(&mut link, &[PAUSED]));
            settings.is_ok_and(|settings| settings.is_on(PAUSED))
        };
        if self.may_be_undone.swap(false, Ordering::Relaxed)
            && let Ok(info) = Info::fetch(&self.entry(named), &self.login)
            && info.has_autopilot()
            && !discovery::in_parallel(&topology.nodes, is_paused).contains(&true)
        {
            show::notice(&show::warning(
                "unless it is paused, the autopilot will undo what differs from its desired shape. \
                 Use `redpoll cluster resize` instead, or set autopilot-paused yes",
            ));
        }
    }

    /// A connection pool with the default reply timeout, `REPLY_LIMIT`.
    fn links(&self) -> Links {
        Links::new(self.login.clone(), REPLY_LIMIT)
    }

    /// Connections for commands that have their own timeout of `millis`.
    fn links_for(&self, millis: u64) -> Links {
        Links::new(self.login.clone(), REPLY_LIMIT + 2 * Duration::from_millis(millis))
    }

    /// The connection to a node that may have been started a moment ago.
    fn link_soon(&self, address: &Address) -> Result<Link, ToolError> {
        retry(
            new_node::STARTUP_LIMIT,
            || self.link(address),
            |it| matches!(it, Err(ToolError::Unreachable { .. })),
        )
    }

    fn link(&self, address: &Address) -> Result<Link, ToolError> {
        Link::open(address, &self.login, REPLY_LIMIT)
    }
}
