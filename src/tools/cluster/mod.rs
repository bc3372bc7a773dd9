//! `redpoll cluster`: makes clusters, looks after them, and moves slots between their nodes. It
//! drives clusters of Redis 7 and Valkey as well.
//!
//! Each command is a file that looks ([`survey`]) and acts; what is to be done is decided in
//! between by pure functions from a [`picture`] of the cluster to a plan (`layout`, `balance`,
//! `health`).

#[allow(dead_code)]
mod address;
mod backup;
mod balance;
mod call;
mod check;
mod create;
mod deliver;
mod error;
mod failover;
mod fix;
mod functions;
mod health;
mod import;
#[allow(dead_code)]
mod interrupt;
mod join;
mod layout;
mod leave;
mod link;
mod member;
mod migrations;
mod mover;
mod picture;
mod plan;
mod ranges;
mod reshard;
#[allow(dead_code)]
mod show;
mod sizes;
mod slots;
mod snapshot;
mod survey;
#[allow(dead_code)]
mod wait;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};

use self::address::Address;
use self::error::{EXIT_CODES, ToolError};
use self::link::{Link, Links, Login};
use self::picture::Picture;
use self::show::Show;
use crate::base::error::with_causes;

/// Make a cluster, look after it, and move slots between its nodes.
///
/// Any node of a cluster speaks for all: name one as HOST:PORT, or with -h and -p.
#[derive(Args)]
#[command(disable_help_flag = true, after_help = EXIT_CODES)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    action: Action,
}

/// What all commands take.
#[derive(Args)]
struct Common {
    /// A node of the cluster, if it is not named as HOST:PORT.
    #[arg(short = 'h', long, global = true, help_heading = "Connection")]
    host: Option<String>,
    /// Its port.
    #[arg(short, long, global = true, help_heading = "Connection")]
    port: Option<u16>,
    /// The password of all nodes; better given in the environment, where others do not see it.
    #[arg(short = 'a', long = "pass", alias = "password", global = true, env = "REDISCLI_AUTH")]
    #[arg(hide_env_values = true, help_heading = "Connection")]
    password: Option<String>,
    /// The user, if it is not the default one.
    #[arg(long, global = true, requires = "password", help_heading = "Connection")]
    user: Option<String>,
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
        self.host.is_some() || self.port.is_some()
    }
}

#[derive(Subcommand)]
enum Action {
    /// Make a cluster of empty nodes.
    Create(create::Options),
    /// Show shards, nodes and what they hold.
    Info(check::Options),
    /// Say what is wrong, and what would mend it.
    Check(check::Options),
    /// Mend what `check` finds; it shows what it would do, and asks.
    Fix(fix::Options),
    /// Move slots to a node.
    Reshard(reshard::ReshardOptions),
    /// Give each node its share of slots, keys, bytes or load.
    Rebalance(reshard::RebalanceOptions),
    /// Take a new node into the cluster, as a primary without slots or as a replica.
    AddNode(join::Options),
    /// Move a node's slots to the others, and take it out of the cluster.
    DelNode(leave::Options),
    /// Have a replica take its primary's place.
    Failover(failover::Options),
    /// Show who owns which slots, and the heaviest ones.
    Slots(slots::Options),
    /// Show whole slots on their way; pause, resume or cancel them.
    Migrations(migrations::Options),
    /// Save a snapshot of each primary into a folder.
    Backup(backup::BackupOptions),
    /// Put the keys of a backup, or of any snapshot, into the cluster.
    Restore(backup::restore::Options),
    /// Check that a backup, or any snapshot, is complete and intact. Needs no cluster.
    VerifyBackup(backup::verify::Options),
    /// Copy the keys of another server or cluster while it is in use.
    Import(import::Options),
    /// Send a command to all nodes.
    Call(call::Options),
}

/// What every command works with.
struct Session {
    common: Common,
    show: Show,
    login: Login,
}

/// Runs the command.
pub fn run(arguments: Arguments) -> ExitCode {
    let Arguments { common, action } = arguments;
    let show = Show::new(common.json, common.yes);
    let login = Login { user: common.user.clone(), password: common.password.clone() };
    let session = Session { common, show, login };
    let done = match action {
        Action::Create(options) => create::run(&session, &options),
        Action::Info(options) => check::info(&session, &options),
        Action::Check(options) => check::check(&session, &options),
        Action::Fix(options) => fix::run(&session, &options),
        Action::Reshard(options) => reshard::reshard(&session, &options),
        Action::Rebalance(options) => reshard::rebalance(&session, &options),
        Action::AddNode(options) => join::run(&session, &options),
        Action::DelNode(options) => leave::run(&session, &options),
        Action::Failover(options) => failover::run(&session, &options),
        Action::Slots(options) => slots::run(&session, &options),
        Action::Migrations(options) => migrations::run(&session, &options),
        Action::Backup(options) => backup::backup(&session, &options),
        Action::Restore(options) => backup::restore::run(&session, &options),
        Action::VerifyBackup(options) => backup::verify::run(&session, &options),
        Action::Import(options) => import::run(&session, &options),
        Action::Call(options) => call::run(&session, &options),
    };
    match done.and_then(|()| show::output_result()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            show::failure(&error);
            ExitCode::from(error.exit_code())
        }
    }
}

impl Session {
    /// The node to ask first.
    fn entry(&self, named: Option<&Address>) -> Address {
        let host = self.common.host.as_deref().unwrap_or("127.0.0.1");
        named.cloned().unwrap_or_else(|| Address::new(host, self.common.port.unwrap_or(6379)))
    }

    /// The cluster, and the node of it that a command is about: any node and then that one, which
    /// will do alone if it is an address.
    fn survey_for(&self, words: &[String]) -> Result<(Picture, String), ToolError> {
        let (entry, name) = match words {
            [entry, name, ..] => (Some(entry), name),
            [name] if self.common.has_entry() => (None, name),
            [name] => (Some(name), name),
            [] => return Err(ToolError::Usage("name a node".to_owned())),
        };
        let entry: Option<Address> =
            entry.map(|entry| entry.parse()).transpose().map_err(ToolError::Usage)?;
        let alone = words.len() == 1 && !self.common.has_entry();
        let picture = self.survey(entry.as_ref()).map_err(|error| match error {
            ToolError::Unreachable { .. } if alone => {
                let why = with_causes(&error);
                ToolError::Failed(format!("{why}; name a node that answers before it"))
            }
            error => error,
        })?;
        Ok((picture, name.clone()))
    }

    /// The node and the other word of a command line that has both, or the other word alone if the
    /// node is named by options.
    fn entry_and(&self, words: &[String]) -> Result<(Option<Address>, String), ToolError> {
        match words {
            [entry, other] => Ok((Some(entry.parse().map_err(ToolError::Usage)?), other.clone())),
            [other] if self.common.has_entry() => Ok((None, other.clone())),
            _ => Err(ToolError::Usage("name a node of the cluster as HOST:PORT, too".to_owned())),
        }
    }

    fn survey(&self, named: Option<&Address>) -> Result<Picture, ToolError> {
        survey::survey(&self.entry(named), &self.login)
    }

    /// Connections on which a reply may take long.
    fn links(&self) -> Links {
        Links::new(self.login.clone(), REPLY_LIMIT)
    }

    /// Those on which one command may take so many milliseconds, and a little more.
    fn links_for(&self, millis: u64) -> Links {
        Links::new(self.login.clone(), REPLY_LIMIT + 2 * Duration::from_millis(millis))
    }

    /// The connection to a node that may have been started a moment ago.
    fn link_soon(&self, address: &Address) -> Result<Link, ToolError> {
        const PATIENCE: Duration = Duration::from_secs(5);
        let until = Instant::now() + PATIENCE;
        loop {
            match self.link(address) {
                Err(ToolError::Unreachable { .. }) if Instant::now() < until => {
                    std::thread::sleep(Duration::from_millis(100));
                }
                link => return link,
            }
        }
    }

    fn link(&self, address: &Address) -> Result<Link, ToolError> {
        Link::open(address, &self.login, REPLY_LIMIT)
    }
}

/// Nodes may be busy; one that is silent for longer is not there.
const REPLY_LIMIT: Duration = Duration::from_secs(60);
