//! Findings about a node that refuses or delays commands that its role should serve.
//!
//! A redpoll node lists its obstacles in INFO. For other servers they are inferred.

use super::{Finding, Kind};
use crate::state::conditions::Obstacle;
use crate::tools::client::Info;
use crate::tools::cluster::database_stats::{self, DatabaseStats};
use crate::tools::cluster::status::Status;

/// The share of `maxmemory` at which a node that cannot evict gets a warning.
const NEARLY_FULL_PERCENT: u64 = 90;
/// The share of its limit at which a database that protects its keys gets a warning.
const NEAR_LIMIT_PERCENT: f64 = 80.0;
/// The share of `maxmemory` at which the size of the backlog gets a warning.
const LARGE_BACKLOG_PERCENT: u64 = 50;

/// The findings of one node. Each `what` is text that follows the node's name. `is_known` selects
/// the obstacles that the caller reports in another way.
pub(in crate::tools::cluster) fn examine(
    info: &Info,
    status: Option<&Status>,
    is_known: impl Fn(Obstacle) -> bool,
) -> Vec<Finding> {
    let reported = info.text("refusal_reasons");
    let applies = |(obstacle, name): &(Obstacle, &str)| match reported {
        "" => is_inferred(*obstacle, info, status),
        list => list.split(',').any(|it| it == *name),
    };
    let obstacles: Vec<Obstacle> =
        Obstacle::NAMES.into_iter().filter(applies).map(|(obstacle, _)| obstacle).collect();
    let mut found: Vec<Finding> =
        obstacles.iter().filter(|it| !is_known(**it)).map(|it| describe(*it)).collect();
    let is_new = |name: &&str| {
        !matches!(*name, "" | "none") && Obstacle::NAMES.iter().all(|(_, known)| known != name)
    };
    found.extend(reported.split(',').filter(is_new).map(|name| {
        Kind::Refusal.warning(format!("refuses or delays commands ({name})"), "see its log")
    }));
    let percent = memory_percent(info).filter(|percent| *percent >= NEARLY_FULL_PERCENT);
    if let Some(percent) = percent.filter(|_| !obstacles.contains(&Obstacle::OutOfMemory)) {
        let what = format!("uses {percent}% of maxmemory and cannot evict: writes may get OOM");
        found.push(Kind::Memory.warning(what, MEMORY_REMEDY));
    }
    for stats in database_stats::sum([(info, !info.is_replica())]) {
        found.extend(near_limit(&stats).or_else(|| near_bound(&stats)));
        found.extend(possibly_lost_jobs(&stats));
    }
    found.extend(large_backlog(info));
    let fields = [
        ("aof_last_write_status", Obstacle::AofFailed),
        ("rdb_last_bgsave_status", Obstacle::SaveFailed),
    ];
    for (field, obstacle) in fields {
        if info.text(field) == "err" && !obstacles.contains(&obstacle) {
            found.push(
                Kind::Persistence
                    .warning(format!("cannot save its data ({field}:err)"), DISK_REMEDY),
            );
        }
    }
    found.sort_by_key(|finding| !finding.is_error);
    found
}

fn near_limit(stats: &DatabaseStats) -> Option<Finding> {
    let DatabaseStats { database, limit_percent, policy, .. } = stats;
    let percent = limit_percent.filter(|percent| *percent >= NEAR_LIMIT_PERCENT)?;
    let what = format!(
        "uses {percent:.0}% of the limit of database {database} ({policy}): writes may get OOM"
    );
    let remedy = "delete or process its keys, raise its limit in maxmemory-databases, or raise \
                  maxmemory";
    stats.is_protected().then(|| Kind::Memory.warning(what, remedy))
}

fn near_bound(DatabaseStats { database, kept_percent, .. }: &DatabaseStats) -> Option<Finding> {
    let percent = kept_percent.filter(|percent| *percent >= NEAR_LIMIT_PERCENT)?;
    let what = format!(
        "uses {percent:.0}% of the memory for the jobs and other kept keys of database {database}: \
         producers may get OOM"
    );
    let remedy = "start its workers, delete finished jobs, or raise maxmemory or its limit";
    Some(Kind::Memory.warning(what, remedy))
}

fn possibly_lost_jobs(stats: &DatabaseStats) -> Option<Finding> {
    let DatabaseStats { database, evicted_beside_queue: count @ 1.., .. } = stats else {
        return None;
    };
    let what = format!(
        "has evicted {count} keys without a TTL from database {database}, which has a queue"
    );
    let remedy = format!(
        "if such keys are jobs, give the cache another database, or, if every cached key has a \
         TTL, add \"{database} policy=volatile\" to maxmemory-databases. CONFIG RESETSTAT clears \
         the count"
    );
    Some(Kind::Memory.warning(what, remedy))
}

/// The backlog counts toward `maxmemory` and is never evicted, so it displaces keys as it fills.
fn large_backlog(info: &Info) -> Option<Finding> {
    let backlog = info.number("repl_backlog_size");
    let percent = backlog.saturating_mul(100).checked_div(info.number("maxmemory"))?;
    (percent >= LARGE_BACKLOG_PERCENT).then(|| {
        let what =
            format!("has a repl-backlog-size of {percent}% of maxmemory, which keys cannot use");
        Kind::Memory.warning(what, "lower repl-backlog-size, or raise maxmemory")
    })
}

/// The findings of [`examine`], preceded by an error if a primary in use lacks a write quorum.
pub(in crate::tools::cluster) fn of_node(
    info: &Info,
    is_unused: bool,
    is_known: impl Fn(Obstacle) -> bool,
) -> Vec<Finding> {
    let mut found = examine(info, None, is_known);
    if !info.is_replica() && !is_unused && lacks_write_quorum(info) {
        let what = format!("cannot take writes: {}", info.text("shard_reason"));
        found.insert(0, Kind::NoWriteQuorum.error(what, info.text("shard_remedy")));
    }
    found
}

/// Whether a primary with `min-replicas-to-ack` reports that its writes cannot be acknowledged.
pub(in crate::tools::cluster) fn lacks_write_quorum(info: &Info) -> bool {
    let problem = info.text("shard_problem");
    matches!(problem, "no-write-quorum" | "too-few-replicas" | "members-lost" | "replacing")
}

pub(super) const CLIENTS_REMEDY: &str = "raise maxclients, or close idle connections";
const MEMORY_REMEDY: &str = "raise maxmemory, add a shard, or free memory: \
    delete keys, choose a maxmemory-policy that evicts them, or lower repl-backlog-size";
const DISK_REMEDY: &str = "check its disk and its log";

/// The finding for an obstacle. Refused commands are errors. Delays, unconfirmed users and
/// `maxclients`, which the tool's own connection may have reached, are warnings.
fn describe(obstacle: Obstacle) -> Finding {
    let error = |what: &str, remedy: &str| Kind::Refusal.error(what.to_owned(), remedy);
    let warning = |what: &str, remedy: &str| Kind::Refusal.warning(what.to_owned(), remedy);
    match obstacle {
        Obstacle::OutOfMemory => error(
            "refuses writes (OOM): it has reached maxmemory, and cannot evict a key",
            MEMORY_REMEDY,
        ),
        Obstacle::SaveFailed => {
            error("refuses writes and PING (MISCONF): it cannot save a snapshot", DISK_REMEDY)
        }
        Obstacle::AofFailed => error(
            "refuses writes and PING (MISCONF): its AOF cannot be written, or is too far behind",
            DISK_REMEDY,
        ),
        Obstacle::FewReplicas => error(
            "refuses writes (NOREPLICAS): too few replicas are in sync for min-replicas-to-write",
            "start or add replicas, or lower the setting",
        ),
        Obstacle::Stale => error(
            "refuses reads (MASTERDOWN): its link is down, and it has replica-serve-stale-data no",
            "restore the link to its primary",
        ),
        Obstacle::Leaderless => error(
            "serves no keys (LOADING): it waits for the votes of its shard",
            "start the missing members; see shard_remedy in INFO",
        ),
        Obstacle::Loading => error("is loading its dataset", "wait until it has finished"),
        Obstacle::ClusterDown => error(
            "serves no keys (CLUSTERDOWN): its cluster_state is fail",
            "if this lasts, its log gives the reason",
        ),
        Obstacle::ReadsNotGuaranteed => error(
            "refuses reads (TRYAGAIN): linearizable-reads needs the guarantee of \
             min-replicas-to-ack",
            "see shard_remedy in INFO, or run CONFIG SET linearizable-reads no",
        ),
        Obstacle::Busy => error(
            "refuses commands (BUSY): a script has run for longer than busy-reply-threshold",
            "wait for the script, or send SCRIPT KILL or FUNCTION KILL",
        ),
        Obstacle::MaxClients => {
            warning("refuses further connections: it has reached maxclients", CLIENTS_REMEDY)
        }
        Obstacle::ClientPause => warning(
            "delays commands: CLIENT PAUSE is in force",
            "wait until it ends, or send CLIENT UNPAUSE",
        ),
        Obstacle::Failover => {
            warning("delays writes: a manual failover is running", "if this lasts, see its log")
        }
        Obstacle::Shutdown => warning(
            "delays writes: it is shutting down",
            "wait until it has ended, or send SHUTDOWN ABORT",
        ),
        Obstacle::UsersUnconfirmed => warning(
            "serves only the replication user (LOADING): it may lack shared users",
            "start the other nodes",
        ),
        Obstacle::LeaseExpired => warning(
            "delays writes: it has no contact with a majority of the primaries",
            "check the other primaries and the network",
        ),
    }
}

/// Whether the INFO of a server without `refusal_reasons` shows an obstacle.
fn is_inferred(obstacle: Obstacle, info: &Info, status: Option<&Status>) -> bool {
    let settings = status.and_then(Status::settings);
    match obstacle {
        Obstacle::OutOfMemory => memory_percent(info).is_some_and(|percent| percent >= 100),
        Obstacle::SaveFailed => {
            info.text("rdb_last_bgsave_status") == "err"
                && settings
                    .is_some_and(|it| it.is_on("stop-writes-on-bgsave-error") && it.is_set("save"))
        }
        Obstacle::AofFailed => info.text("aof_last_write_status") == "err",
        Obstacle::FewReplicas => !info.is_replica() && info.text("min_slaves_good_slaves") == "0",
        Obstacle::MaxClients => {
            (1..=info.number("connected_clients")).contains(&info.number("maxclients"))
        }
        Obstacle::ClientPause => info.text("paused_reason") == "client_pause",
        Obstacle::Failover => info.text("paused_reason") == "failover_in_progress",
        Obstacle::Shutdown => info.text("paused_reason") == "shutdown_in_progress",
        // Not inferred here: the `replication` module detects these from other fields.
        Obstacle::Stale
        | Obstacle::Leaderless
        | Obstacle::Loading
        | Obstacle::ClusterDown
        | Obstacle::ReadsNotGuaranteed => false,
        // Such a server refuses INFO while it is busy, and has no lease or shared users.
        Obstacle::Busy | Obstacle::LeaseExpired | Obstacle::UsersUnconfirmed => false,
    }
}

/// The used share of `maxmemory`, on a primary that has no key to evict.
fn memory_percent(info: &Info) -> Option<u64> {
    let evicts = match info.node_policy() {
        "noeviction" => false,
        policy if policy.starts_with("volatile") => info.volatile_keys() > 0,
        _ => info.keys() > 0,
    };
    let used = info.number("used_memory").saturating_sub(info.number("mem_not_counted_for_evict"));
    let percent = used.saturating_mul(100).checked_div(info.number("maxmemory"));
    percent.filter(|_| !evicts && !info.is_replica())
}
