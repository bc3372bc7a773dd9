//! This node's part in replication. Sentinels parse the section: names and order are Redis'.

use super::figure::{Figure, Lines, each, gauge, text};
use super::reading::Reading;
use crate::base::{Millis, NodeId};
use crate::replication::role::{Failover, LinkStatus, Transfer, Upstream};
use crate::replication::sync::Replica;
use crate::replication::{Identity, Phase};
use crate::shard::Report;

pub(super) const FIGURES: &[Figure] = &[
    text("role", "`master` or `slave`.", |it| {
        if it.standing().upstream.is_none() { "master" } else { "slave" }.into()
    }),
    text("master_host", "Where the primary is.", |it| {
        it.standing().upstream.as_ref().map(|primary| primary.host.as_str()).into()
    }),
    gauge("master_port", "The primary's port.", |it| {
        it.standing().upstream.as_ref().map(|primary| primary.port).into()
    }),
    text("master_link_status", "Whether the link to the primary is `up` or `down`.", |it| {
        let word = |is_up| if is_up { "up" } else { "down" };
        it.standing().is_linked().map(word).into()
    }),
    gauge("master_last_io_seconds_ago", "Since the primary was heard of; -1: it is away.", |it| {
        let is_up = it.standing().is_linked();
        is_up.map(|is_up| if is_up { it.standing().heard_secs } else { -1 }).into()
    }),
    gauge("master_sync_in_progress", "1 while a full copy comes from the primary.", |it| {
        let primary = it.standing().upstream.as_ref();
        primary.map(|primary| primary.link == LinkStatus::Sync).into()
    }),
    gauge("slave_read_repl_offset", "Bytes of the primary's history that have come.", |it| {
        let standing = it.standing();
        let received = |primary: &Upstream| match primary.link {
            LinkStatus::Connected => primary.received,
            _ => standing.applied,
        };
        standing.upstream.as_ref().map(received).into()
    }),
    gauge("slave_repl_offset", "Bytes of the primary's history that are in the data.", |it| {
        it.standing().upstream.as_ref().map(|_| it.standing().applied).into()
    }),
    gauge("master_sync_total_bytes", "Bytes of the copy that comes; 0 or -1: unknown.", |it| {
        it.standing().copy.as_ref().map(|copy| copy.total).into()
    }),
    gauge("master_sync_read_bytes", "Bytes of the copy that have come.", |it| {
        it.standing().copy.as_ref().map(|copy| copy.received).into()
    }),
    gauge("master_sync_left_bytes", "Bytes of the copy that have not.", |it| {
        it.standing().copy.as_ref().map(|copy| copy.left).into()
    }),
    gauge("master_sync_perc", "How much of the copy has come, in percent.", |it| {
        it.standing().copy.as_ref().map(|copy| copy.percent).into()
    }),
    gauge("master_sync_last_io_seconds_ago", "Seconds since anything of the copy came.", |it| {
        it.standing().copy.as_ref().map(|copy| copy.idle_secs).into()
    }),
    gauge(
        "master_link_down_since_seconds",
        "For how long the link is down; -1: it was never up.",
        |it| {
            let standing = it.standing();
            let down =
                standing.upstream.as_ref().filter(|primary| primary.link != LinkStatus::Connected);
            let since = |primary: &Upstream| {
                primary.down_since.map_or(-1, |since| it.now.since(since).as_secs() as i64)
            };
            down.map(since).into()
        },
    ),
    text("master_link_down_reason", "Why the link is down, once an attempt has failed.", |it| {
        it.standing().upstream.as_ref().and_then(|primary| primary.last_error.clone()).into()
    }),
    gauge("slave_priority", "The setting `replica-priority`.", |it| {
        it.standing().upstream.as_ref().map(|_| it.settings.replica_priority).into()
    }),
    gauge("slave_read_only", "The setting `replica-read-only`.", |it| {
        it.standing().upstream.as_ref().map(|_| it.settings.replica_read_only).into()
    }),
    gauge("replica_announced", "The setting `replica-announced`.", |it| {
        it.standing().upstream.as_ref().map(|_| it.settings.replica_announced).into()
    }),
    gauge("connected_slaves", "Replicas of this node.", |it| it.standing().replicas.len().into()),
    gauge("min_slaves_good_slaves", "Those that `min-replicas-to-write` counts.", |it| {
        let is_asked =
            it.settings.min_replicas_to_write > 0 && it.settings.min_replicas_max_lag > 0;
        is_asked.then_some(it.standing().good_replicas).into()
    }),
    each(
        "slave<n>",
        "One replica: where it is, how far it has got, for how many seconds it has been silent.",
        replicas,
    ),
    text("master_failover_state", "How far FAILOVER is.", |it| {
        it.standing().failover.name().into()
    }),
    text("master_replid", "The name of this node's history.", |it| {
        it.standing().identity.id.to_string().into()
    }),
    text("master_replid2", "The name that the history had before, or zeros.", |it| {
        let second = it.standing().identity.second;
        second.map_or("0".repeat(40), |second| second.id.to_string()).into()
    }),
    gauge("master_repl_offset", "Bytes of this node's history.", |it| it.standing().end.into()),
    gauge("second_repl_offset", "Up to which byte `master_replid2` holds, or -1.", |it| {
        it.standing().identity.second.map_or(-1, |second| second.until as i64).into()
    }),
    gauge("repl_backlog_active", "1 if the end of the history is kept.", |it| {
        it.standing().kept_after.is_some().into()
    }),
    gauge("repl_backlog_size", "The setting `repl-backlog-size`.", |it| {
        it.settings.repl_backlog_size.into()
    }),
    gauge("repl_backlog_first_byte_offset", "The first byte of the history that is kept.", |it| {
        it.standing().kept_after.map_or(0, |after| after + 1).into()
    }),
    gauge("repl_backlog_histlen", "Bytes of the history that are kept.", |it| {
        it.standing().kept_after.map_or(0, |after| it.standing().end.saturating_sub(after)).into()
    }),
    text(
        "shard_promise",
        "Where `min-replicas-to-ack` is set. `kept`: no failover loses an answered write. \
         `starting`: not yet. `acknowledged`: a node that cannot be a member could take over. \
         `waiting`: this node may not lead.",
        |it| it.standing().shard.as_ref().map(|shard| shard.promise).into(),
    ),
    text("shard_lacks", "For whom a node waits that may not lead.", |it| {
        it.standing().shard.as_ref().and_then(|shard| shard.lacks.clone()).into()
    }),
    text("shard_awaits", "Replicas that have to follow before the promise begins.", |it| {
        let awaited = it.standing().shard.as_ref().map(|shard| &shard.awaited);
        awaited.filter(|awaited| !awaited.is_empty()).map(|awaited| names(awaited)).into()
    }),
    text("shard_term", "The term that this node leads, follows or has given its word for.", |it| {
        it.standing()
            .shard
            .as_ref()
            .and_then(|shard| shard.term)
            .map(|term| term.to_string())
            .into()
    }),
    gauge("shard_whole", "1 if this node has all that it has acknowledged.", |it| {
        it.standing().shard.as_ref().map(|shard| shard.is_whole).into()
    }),
    text("shard_members", "Nodes whose data count.", |it| {
        it.standing().shard.as_ref().map(|shard| names(&shard.members)).into()
    }),
    gauge(
        "shard_acks_needed",
        "How many of them besides the primary have to have a write.",
        |it| it.standing().shard.as_ref().map(|shard| shard.needed).into(),
    ),
];

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn replicas(lines: &mut Lines, reading: &Reading<'_>) {
    let listed = reading.standing().replicas.iter().filter(|replica| !replica.rdb_only);
    for (index, replica) in listed.enumerate() {
        let offset = if replica.phase == Phase::WaitStart { 0 } else { replica.acknowledged };
        lines.put(
            &format!("slave{index}"),
            format_args!(
                "ip={},port={},state={},offset={offset},lag={}",
                replica.ip,
                replica.port,
                replica.phase.name(),
                replica.lag_secs(reading.now),
            ),
        );
    }
}

/// Whom this node follows and who follows it, at one moment.
pub(super) struct Standing {
    identity: Identity,
    end: u64,
    /// Bytes of the history before those that are kept.
    kept_after: Option<u64>,
    /// `None` on a primary.
    upstream: Option<Upstream>,
    /// Since the primary was heard of.
    heard_secs: i64,
    /// How much of the primary's history the data has.
    applied: u64,
    copy: Option<Copying>,
    replicas: Vec<Replica>,
    good_replicas: usize,
    failover: Failover,
    /// `None` where nothing is promised.
    shard: Option<Report>,
}

/// A full copy that comes from the primary.
struct Copying {
    total: i64,
    received: u64,
    left: i64,
    percent: f64,
    idle_secs: i64,
}

impl Standing {
    pub(super) fn read(reading: &Reading<'_>) -> Standing {
        let (server, now) = (reading.server, reading.now);
        let shard = server.with_member(|member, _| member.report()).flatten();
        let role = server.replication.lock();
        let end = server.log.end();
        let upstream = role.upstream.clone();
        let heard = upstream.as_ref().map_or(Millis::ZERO, |primary| now.since(primary.heard));
        let max_lag = u64::from(reading.settings.min_replicas_max_lag);
        let is_current = role.is_linked() || role.has_history;
        Standing {
            identity: role.identity,
            end,
            kept_after: role.backlog_after.map(|after| after.max(server.log.first())),
            heard_secs: heard.as_secs() as i64,
            applied: if is_current { end } else { 1 },
            copy: upstream.as_ref().and_then(|primary| Copying::of(primary, now)),
            upstream,
            replicas: role.replicas.values().cloned().collect(),
            good_replicas: role.good_replicas(now, max_lag),
            failover: role.failover,
            shard,
        }
    }

    /// Whether the link to the primary is up; `None` on a primary.
    fn is_linked(&self) -> Option<bool> {
        self.upstream.as_ref().map(|primary| primary.link == LinkStatus::Connected)
    }
}

impl Copying {
    fn of(primary: &Upstream, now: Millis) -> Option<Copying> {
        let idle_secs = |heard| now.since(heard).as_secs() as i64;
        let Some(Transfer { total, received, heard }) = primary.transfer else {
            // It is being made: nobody knows how large it will be.
            let idle_secs = idle_secs(primary.heard);
            let unknown = Copying { total: -1, received: 0, left: -1, percent: -0.0, idle_secs };
            return (primary.link == LinkStatus::Sync).then_some(unknown);
        };
        let total = total.unwrap_or(0);
        let percent = if total == 0 { 0.0 } else { received as f64 / total as f64 * 100.0 };
        // The primary may announce any size.
        let total = i64::try_from(total).unwrap_or(i64::MAX);
        let left = total.saturating_sub_unsigned(received);
        let idle_secs = idle_secs(heard);
        Some(Copying { total, received, left, percent, idle_secs })
    }
}
