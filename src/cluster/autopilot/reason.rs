//! The kinds of a verdict, each with its finding and its remedy. Nodes appear by their names.

const CHECK_SEEDS: &str = "check autopilot-seeds and the running nodes";
/// The remedy for stray keys. Only an operator knows whether they are outdated or the last copy.
const FIX: &str = "run `redpoll cluster fix --delete-stray-keys` if a restart or failover has \
    brought back outdated keys, and otherwise `redpoll cluster fix`";

/// The reason for a state. A `silence` is the first address without an answer, with its error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    HasShape {
        surplus: Vec<String>,
    },
    /// A step or a wait that needs no operator, and so has no remedy.
    Activity(String),
    /// Another node's complete explanation, as that node has worded it.
    Reported(String),

    NoThread {
        error: String,
    },
    ConfigNotCopied {
        error: String,
    },
    NotAmongSeeds {
        silence: Option<String>,
    },
    WrongSeedCount {
        wanted: usize,
        found: usize,
        silent: usize,
        silence: Option<String>,
    },
    TwoClusters {
        one: String,
        other: String,
    },
    Joining,
    Banned,
    Paused {
        node: String,
    },
    NoCoordinator,
    KeepsFailing {
        step: Box<Reason>,
        error: Option<String>,
    },

    SilentNode {
        node: String,
        absence: Absence,
    },
    DifferentShapes {
        one: String,
        other: String,
    },
    MissingNodes {
        missing: usize,
        wanted: usize,
        silence: Option<String>,
    },
    /// The table of `node` lacks the role or the slots of `other`.
    OutdatedTable {
        node: String,
        other: String,
    },
    NoFreeNode,
    NoReplica {
        primary: String,
    },
    StallingSuccessor {
        node: String,
    },

    Migrating {
        node: String,
    },
    UnansweredGrant {
        source: String,
    },
    TargetSeesClusterDown {
        target: String,
    },
    TargetFull {
        source: String,
        target: String,
        could_compress: bool,
    },
    DatabaseFull {
        source: String,
        target: String,
        db: u8,
    },
    KeptKeysFull {
        source: String,
        target: String,
    },

    RefusedLogin {
        node: String,
        primary: String,
    },
    MissingPrimary {
        primary: String,
    },
    MissingQuorum {
        primary: String,
        problem: ShardProblem,
    },
    OpenSlots {
        primary: String,
    },
    ForeignReplica {
        node: String,
        problem: ShardProblem,
    },
    MemoryShortage {
        node: String,
        primary: String,
        limit_mib: u64,
        used_mib: u64,
        remedy: String,
    },
    Unwritable {
        node: String,
        problem: String,
    },
    UnownedSlots {
        count: usize,
    },

    /// A cache waits for the nodes of a dead primary's shard.
    AwaitedShard {
        primary: String,
    },
    /// A cache has no node for the slots of the `lost` shard.
    NoHeir {
        lost: String,
    },
}

/// What is known of a node that does not answer the poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Absence {
    /// A cache does not need it.
    Surplus,
    /// The bus does not mark it as failing.
    NotFailing,
    Dead,
    /// Another node reaches it.
    UnreachableFrom(String),
}

/// A member's report of why the durability guarantee is not in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardProblem {
    pub cause: String,
    pub remedy: String,
}

/// A finding, and the remedy after its separator.
type Wording = (String, Option<(&'static str, String)>);

/// A finding with a remedy that follows a colon.
fn colon(finding: impl Into<String>, remedy: impl Into<String>) -> Wording {
    (finding.into(), Some((": ", remedy.into())))
}

/// A finding with a remedy that follows a semicolon.
fn semicolon(finding: impl Into<String>, remedy: impl Into<String>) -> Wording {
    (finding.into(), Some(("; ", remedy.into())))
}

fn in_parentheses(silence: &Option<String>) -> String {
    silence.as_ref().map_or(String::new(), |silence| format!(" ({silence})"))
}

impl Reason {
    pub(super) fn text(&self, shows_remedy: bool) -> String {
        match self.wording() {
            (finding, Some((separator, remedy))) if shows_remedy => finding + separator + &remedy,
            (finding, _) => finding,
        }
    }

    fn wording(&self) -> Wording {
        match self {
            Reason::HasShape { .. } => ("the cluster has its desired shape".to_owned(), None),
            Reason::Activity(text) | Reason::Reported(text) => (text.clone(), None),
            Reason::NoThread { error } => {
                colon(format!("its thread cannot start ({error})"), "raise the process's limits")
            }
            Reason::ConfigNotCopied { error } => colon(
                format!("this node cannot copy the shared configuration ({error})"),
                "remove the cause",
            ),
            Reason::NotAmongSeeds { silence } => colon(
                format!("this node is not among the seeds that answer{}", in_parentheses(silence)),
                CHECK_SEEDS,
            ),
            Reason::WrongSeedCount { wanted, found, silent, silence } => colon(
                format!(
                    "a new cluster needs exactly {wanted} seeds, and all must answer, but {found} \
                     do and {silent} do not{}",
                    in_parentheses(silence)
                ),
                CHECK_SEEDS,
            ),
            Reason::TwoClusters { one, other } => colon(
                format!("{one} and {other} are in different clusters"),
                "take one cluster out of autopilot-seeds",
            ),
            Reason::Joining => {
                semicolon("joining the cluster", "if this lasts, check the cluster bus ports")
            }
            Reason::Banned => {
                let text =
                    "this node was forgotten, and rejoins when cluster-blacklist-ttl has passed";
                (text.to_owned(), None)
            }
            Reason::Paused { node } => colon(
                format!("the autopilot is paused on {node}"),
                "run CONFIG SET autopilot-paused no to continue",
            ),
            Reason::NoCoordinator => semicolon(
                "this node has no coordinator, which is the primary of slot 0",
                "if this lasts, check that the primary has autopilot-seeds, and run `redpoll \
                 cluster check`",
            ),
            Reason::KeepsFailing { step, error } => {
                let error = error.as_deref().unwrap_or("it has no effect");
                colon(
                    format!("{} keeps failing ({error})", step.text(false)),
                    "remove the cause, which the nodes' logs show",
                )
            }
            Reason::SilentNode { node, absence } => {
                colon(format!("{node} does not answer"), absence.remedy())
            }
            Reason::DifferentShapes { one, other } => colon(
                format!("{one} and {other} want different shapes"),
                "run `redpoll cluster resize`, or give all nodes autopilot-seeds, and the same \
                 autopilot-shards and autopilot-replicas",
            ),
            Reason::MissingNodes { missing, wanted, silence } => colon(
                format!(
                    "the cluster lacks {missing} of its {wanted} nodes{}",
                    in_parentheses(silence)
                ),
                "start them, or see INFO autopilot on those that run",
            ),
            Reason::OutdatedTable { node, other } => semicolon(
                format!("waiting until {node} hears from {other}"),
                "if this lasts, check their cluster bus ports",
            ),
            Reason::NoFreeNode => {
                colon("a shard lacks nodes, and the nodes without slots still have keys", FIX)
            }
            Reason::NoReplica { primary } => semicolon(
                format!("{primary} has slots but no replica, and no node is free"),
                "set min-replicas-to-ack 0 on it until the cluster has its shape",
            ),
            Reason::StallingSuccessor { node } => colon(
                format!("{node} is to replace a surplus primary, but stalls"),
                "check its host",
            ),
            Reason::Migrating { node } => {
                semicolon(format!("{node} is migrating slots"), "see `redpoll cluster migrations`")
            }
            Reason::UnansweredGrant { source } => colon(
                format!("{source} has granted slots to a shard that does not answer"),
                "start that shard's nodes, or run `redpoll cluster check` for the ways to go on \
                 without them",
            ),
            Reason::TargetSeesClusterDown { target } => semicolon(
                format!("waiting until {target} sees the cluster as up"),
                "if this lasts, run `redpoll cluster check`",
            ),
            Reason::TargetFull { source, target, could_compress } => colon(
                format!("{target} lacks the memory for the slots of {source}"),
                match could_compress {
                    true => "set value-compression yes there, raise maxmemory, or delete keys",
                    false => "raise maxmemory or autopilot-shards, or delete keys",
                },
            ),
            Reason::DatabaseFull { source, target, db } => colon(
                format!(
                    "the slots of {source} would take database {db} over its limit on {target}"
                ),
                "raise that limit in maxmemory-databases, raise maxmemory, or delete keys",
            ),
            Reason::KeptKeysFull { source, target } => colon(
                format!("{target} lacks the room for the jobs and other kept keys of {source}"),
                "let the workers drain the queues, delete finished jobs, or raise maxmemory",
            ),
            Reason::RefusedLogin { node, primary } => colon(
                format!("{node} cannot log in to its primary {primary}"),
                "correct primaryuser and primaryauth, or that user's permissions",
            ),
            Reason::MissingPrimary { primary } => colon(
                format!(
                    "the primary {primary} is down or unreachable, and no replica has taken over"
                ),
                "start its shard's nodes, or run `redpoll cluster check` for the ways to go on \
                 without them",
            ),
            Reason::MissingQuorum { primary, problem } => {
                semicolon(format!("in the shard of {primary}, {}", problem.cause), &problem.remedy)
            }
            Reason::OpenSlots { primary } => {
                colon(format!("{primary} has a half-moved slot, or keys of another shard"), FIX)
            }
            Reason::ForeignReplica { node, problem } => {
                semicolon(format!("on {node}, {}", problem.cause), &problem.remedy)
            }
            Reason::MemoryShortage { node, primary, limit_mib, used_mib, remedy } => semicolon(
                format!(
                    "{node} cannot fit its shard's data: its memory limit is {limit_mib} MiB, and \
                     its primary {primary} uses {used_mib} MiB"
                ),
                remedy,
            ),
            Reason::Unwritable { node, problem } => {
                semicolon(format!("{node} {problem}"), "free space on its disk, or see its log")
            }
            Reason::UnownedSlots { count } => colon(
                format!("{count} slots have no owner"),
                "start the nodes that had them, or run `redpoll cluster check`",
            ),
            Reason::AwaitedShard { primary } => colon(
                format!("{primary} is down"),
                "start its shard's nodes, or wait for autopilot-replace-after",
            ),
            Reason::NoHeir { lost } => {
                colon(format!("no empty node can take the slots of {lost}"), "start one")
            }
        }
    }
}

impl Absence {
    fn remedy(&self) -> String {
        match self {
            Absence::Surplus => "it is surplus, and will be forgotten if it has stopped; \
                otherwise check the network"
                .to_owned(),
            Absence::NotFailing => {
                "check that it is running, and that its client port is reachable".to_owned()
            }
            Absence::Dead => "start it, or wait for autopilot-replace-after".to_owned(),
            Absence::UnreachableFrom(node) => {
                format!("check the node, and the network between it and {node}")
            }
        }
    }
}
