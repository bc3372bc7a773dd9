//! The commands that the collector sends, and how often.

use std::time::Duration;

use super::model::Mode;

/// The name of the collector's connections in CLIENT LIST.
pub(super) const CLIENT_NAME: &str = "redpoll-overview";

/// The order of the variants is the order in a pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    /// Every user may send HELLO, so its reply always shows that a node is alive.
    Hello,
    ClusterInfo,
    Info,
    Latency,
    Nodes,
    /// Atomic migrations, as redpoll and Valkey list them.
    Migrations,
    /// The same for Redis 8.4.
    MigrationTasks,
    SlowCommands,
    LargeRequests,
    LargeReplies,
    HotKeys,
    SlotStats,
    /// One command for each slot, for a server without CLUSTER SLOT-STATS.
    KeyCounts,
}

impl Query {
    pub(super) const ALL: [Query; 13] = [
        Query::Hello,
        Query::ClusterInfo,
        Query::Info,
        Query::Latency,
        Query::Nodes,
        Query::Migrations,
        Query::MigrationTasks,
        Query::SlowCommands,
        Query::LargeRequests,
        Query::LargeReplies,
        Query::HotKeys,
        Query::SlotStats,
        Query::KeyCounts,
    ];

    /// The command's name, its arguments, and the seconds between two of them.
    fn declaration(self) -> (&'static str, &'static str, u64) {
        match self {
            Query::Hello => ("HELLO", "2", 0),
            Query::ClusterInfo => ("CLUSTER INFO", "", 0),
            Query::Info => ("INFO", "default commandstats", 0),
            Query::Latency => ("LATENCY HISTOGRAM", "", 0),
            Query::Nodes => ("CLUSTER NODES", "", 0),
            Query::Migrations => ("CLUSTER GETSLOTMIGRATIONS", "", 0),
            Query::MigrationTasks => ("CLUSTER MIGRATION", "STATUS ALL", 0),
            Query::SlowCommands => ("SLOWLOG GET", "20", 3),
            Query::LargeRequests => ("COMMANDLOG GET", "10 large-request", 3),
            Query::LargeReplies => ("COMMANDLOG GET", "10 large-reply", 3),
            Query::HotKeys => ("HOTKEYS GET", "", 3),
            Query::SlotStats => ("CLUSTER SLOT-STATS", "SLOTSRANGE 0 16383", 10),
            Query::KeyCounts => ("CLUSTER COUNTKEYSINSLOT", "", 30),
        }
    }

    pub(super) fn name(self) -> &'static str {
        self.declaration().0
    }

    pub(super) fn args(self) -> Vec<&'static str> {
        let (name, args, _) = self.declaration();
        name.split(' ').chain(args.split_whitespace()).collect()
    }

    pub(super) fn interval(self) -> Duration {
        Duration::from_secs(self.declaration().2)
    }

    /// Whether a node in this mode has an answer.
    pub(super) fn applies(self, mode: Mode, owns_slots: bool) -> bool {
        match self {
            Query::Hello | Query::Info => true,
            Query::ClusterInfo | Query::Nodes => mode == Mode::Cluster,
            Query::Migrations | Query::MigrationTasks | Query::SlotStats | Query::KeyCounts => {
                owns_slots
            }
            _ => mode != Mode::Sentinel,
        }
    }

    /// The query that this one replaces on a server that does not know it.
    pub(super) fn replaces(self) -> Option<Query> {
        match self {
            Query::MigrationTasks => Some(Query::Migrations),
            Query::KeyCounts => Some(Query::SlotStats),
            _ => None,
        }
    }
}

/// Whether a command, named as in INFO commandstats, serves monitoring or the links between nodes.
/// Rates and latencies leave these out, so that an idle cluster looks idle.
pub(super) fn is_overhead(command: &str) -> bool {
    const NAMES: [&str; 12] = [
        "acl",
        "auth",
        "cluster",
        "commandlog",
        "config",
        "function",
        "hello",
        "hotkeys",
        "info",
        "latency",
        "replconf",
        "slowlog",
    ];
    let container = command.split(['|', ' ']).next().unwrap_or_default();
    NAMES.iter().any(|name| name.eq_ignore_ascii_case(container))
}

/// An error reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The user lacks the permission.
    Denied,
    /// The server lacks the command.
    Unknown,
    /// An error that may pass, such as LOADING or BUSY.
    Other(String),
}

impl Refusal {
    pub(super) fn of(error: &[u8]) -> Refusal {
        let text = String::from_utf8_lossy(error);
        match () {
            () if text.starts_with("NOPERM") => Refusal::Denied,
            () if text.to_lowercase().starts_with("err unknown") => Refusal::Unknown,
            () => Refusal::Other(text.into_owned()),
        }
    }

    pub(super) fn explain(&self, query: Query) -> String {
        let name = query.name();
        match self {
            Refusal::Denied => format!("this user may not run {name} (NOPERM)"),
            Refusal::Unknown => format!("the server has no {name}"),
            Refusal::Other(error) => format!("refused {name}: {error}"),
        }
    }
}
