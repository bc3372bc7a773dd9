//! `migrations`: lists, pauses, resumes and cancels atomic slot migrations.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use super::mover::describe;
use super::{Session, show};
use crate::tools::client::{Address, Job, ToolError, Topology};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Any node of the cluster, as HOST:PORT.
    node: Option<Address>,
    /// What to do with the running migrations.
    #[arg(long = "do", value_enum, value_name = "WHAT")]
    action: Option<Action>,
    /// The migration to act on, by a prefix of its name. The default is all.
    #[arg(long, value_name = "NAME", requires = "action")]
    name: Vec<String>,
    /// Repeat the list until all migrations have ended.
    #[arg(long, short)]
    watch: bool,
    /// Also list migrations that have ended.
    #[arg(long)]
    all: bool,
}

/// What can be done with a migration; Valkey can only cancel all of a node's migrations at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Action {
    Pause,
    Resume,
    Cancel,
}

#[derive(Serialize)]
struct Line {
    name: String,
    from: String,
    to: String,
    slots: String,
    state: String,
    message: String,
    /// Whether it is waiting to be resumed.
    paused: bool,
    /// Only redpoll reports the following fields; they are `null` for other servers.
    keys_done: Option<u64>,
    keys_total: Option<u64>,
    bytes_done: Option<u64>,
    bytes_total: Option<u64>,
    bytes_per_second: Option<u64>,
    seconds_left: Option<u64>,
    #[serde(skip)]
    source: Address,
    #[serde(skip)]
    shown: String,
    #[serde(skip)]
    is_over: bool,
}

/// Lists migrations, or changes them.
///
/// # Errors
/// If a node refuses.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let topology = session.fetch_topology(options.node.as_ref())?;
    if let Some(action) = options.action {
        act(session, &topology, action, &options.name)?;
    }
    loop {
        let lines = list(session, &topology, options.all)?;
        let is_over = lines.iter().all(|line| line.is_over);
        if lines.is_empty() {
            session.show.say("no migrations are running");
        } else {
            let row = |line: &Line| {
                let name = line.name.chars().take(8).collect();
                vec![
                    name,
                    line.from.clone(),
                    line.to.clone(),
                    line.shown.clone(),
                    line.slots.clone(),
                ]
            };
            let head = ["name", "from", "to", "state", "slots"];
            session.show.say(show::table(&head, lines.iter().map(row)));
        }
        if !options.watch || is_over || show::is_output_closed() {
            return session.show.result(&lines);
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// The migrations that their sources report. A node without the command has none.
fn list(session: &Session, topology: &Topology, all: bool) -> Result<Vec<Line>, ToolError> {
    let mut lines = Vec::new();
    for primary in topology.primaries() {
        let mut link = session.link(&primary.address)?;
        let jobs = match Job::list(&mut link) {
            Err(ToolError::Refused { .. }) => continue,
            jobs => jobs?,
        };
        let wanted = jobs.iter().filter(|job| job.is_export() && (all || !job.is_over()));
        lines.extend(wanted.map(|job| Line {
            name: job.text("name"),
            from: primary.address.to_string(),
            to: match job.text("target_node").parse() {
                Ok(id) => topology.name(id),
                Err(_) => String::new(),
            },
            slots: job.text("slot_ranges"),
            state: job.text("state"),
            message: job.text("message"),
            paused: job.is_paused(),
            keys_done: job.number("keys_done"),
            keys_total: job.number("keys_total"),
            bytes_done: job.number("bytes_done"),
            bytes_total: job.number("bytes_total"),
            bytes_per_second: job.number("bytes_per_second"),
            seconds_left: job.number("seconds_left"),
            source: primary.address.clone(),
            is_over: job.is_over(),
            shown: match job.text("message") {
                message if message.is_empty() => describe(job),
                message => format!("{}: {message}", job.text("state")),
            },
        }));
    }
    Ok(lines)
}

fn act(
    session: &Session,
    topology: &Topology,
    action: Action,
    names: &[String],
) -> Result<(), ToolError> {
    let command = match action {
        Action::Pause => "PAUSESLOTMIGRATIONS",
        Action::Resume => "RESUMESLOTMIGRATIONS",
        Action::Cancel => "CANCELSLOTMIGRATIONS",
    };
    let running = list(session, topology, false)?;
    for name in names {
        if !running.iter().any(|line| line.name.starts_with(name.as_str())) {
            return Err(ToolError::Usage(format!("no migration {name} is running")));
        }
    }
    let is_selected = |line: &&Line| {
        names.is_empty() || names.iter().any(|name| line.name.starts_with(name.as_str()))
    };
    let mut sources: Vec<&Address> =
        running.iter().filter(is_selected).map(|line| &line.source).collect();
    sources.dedup();
    for (done, source) in sources.into_iter().enumerate() {
        let own = running.iter().filter(is_selected).filter(|line| line.source == *source);
        let mut args = vec!["CLUSTER", command];
        if !names.is_empty() {
            args.extend(own.map(|line| line.name.as_str()));
        }
        session.link(source).and_then(|mut link| link.ask(&args)).map_err(|error| match done {
            0 => error,
            _ => error.after(format!(
                "{done} other nodes have accepted {command}; `redpoll cluster migrations` shows \
                 the current state"
            )),
        })?;
    }
    Ok(())
}
