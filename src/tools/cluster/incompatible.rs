//! The cluster's report of incompatible requests: the replies to CLUSTER INCOMPATIBLE, merged.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use super::status::Probed;
use crate::resp::Value;
use crate::tools::client::reply::{field, number, unsigned};
use crate::tools::client::{Failure, FailureKind, Info, Link, Login, Node, Topology, discovery};

/// Kinds of requests that have not occurred for this long are left out.
pub(super) const AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The gateway requests of the last day that several shards refuse.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The most frequent first.
    pub requests: Vec<Requests>,
    /// The shortest time since a node's start or CONFIG RESETSTAT. `None` if no node has reported.
    pub observed: Option<Duration>,
    /// The nodes that have not reported, each with the reason. Their requests are unknown.
    pub unobserved: Vec<(String, Failure)>,
    /// The databases with requests that only a whole database serves, however old those are.
    pub need_whole: BTreeSet<u64>,
}

/// The requests of one kind.
#[derive(Debug)]
pub(super) struct Requests {
    pub kind: RequestKind,
    pub count: u64,
    /// The time since the latest.
    pub age: Duration,
    /// At most two keys of the latest. Empty if the tool's user may not read all keys.
    pub keys: Vec<Vec<u8>>,
}

/// The fields that the requests of one kind share. Each text is a node's, and may have any bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RequestKind {
    /// False if a single shard has served the requests.
    pub is_refused: bool,
    pub user: Vec<u8>,
    pub db: u64,
    pub command: Vec<u8>,
    /// A script's digest or a function's name, or empty.
    pub script: Vec<u8>,
    /// The command within a transaction or script, or empty.
    pub call: Vec<u8>,
    pub reason: Vec<u8>,
    /// Whether a whole database would serve the requests.
    pub is_served_whole: bool,
}

/// Whether the node with this INFO has anything to report.
pub(super) fn has_requests(info: &Info) -> bool {
    info.number("cluster_incompatible_ops") > 0
}

/// Asks every node for its report. Replicas are included, because they have gateways too.
pub(super) fn gather(topology: &Topology, login: &Login) -> Report {
    let ask = |node: &Node| -> Probed<Value> {
        let mut link = Link::open(&node.me.address, login, discovery::REPLY_TIMEOUT)?;
        Ok(link.query(&["CLUSTER", "INCOMPATIBLE"])?)
    };
    let mut report = Report::default();
    for (node, reply) in topology.nodes.iter().zip(discovery::in_parallel(&topology.nodes, ask)) {
        report.add(node.me.name(), reply.as_ref().map_err(Failure::clone));
    }
    for silent in &topology.silent {
        report.add(silent.seen.name(), Err(silent.why.clone()));
    }
    report
}

impl Report {
    /// Adds a node's reply to CLUSTER INCOMPATIBLE.
    pub(super) fn add(&mut self, node: String, reply: Probed<&Value>) {
        let malformed =
            || FailureKind::NoReply.because("its reply to CLUSTER INCOMPATIBLE is malformed");
        let parsed = reply.and_then(|it| Ok((it, parse(it).ok_or_else(malformed)?)));
        let (reply, (observed, requests)) = match parsed {
            Ok(parsed) => parsed,
            Err(why) => return self.unobserved.push((node, why)),
        };
        let databases = field(reply, "need-whole").and_then(Value::items).unwrap_or_default();
        self.need_whole.extend(databases.iter().filter_map(unsigned));
        self.observed = Some(self.observed.map_or(observed, |it| it.min(observed)));
        requests.into_iter().filter(|it| it.age < AGE_MAX).for_each(|it| self.merge(it));
        self.requests.sort_by_key(|it| Reverse(it.count));
    }

    fn merge(&mut self, more: Requests) {
        let Some(known) = self.requests.iter_mut().find(|it| it.kind == more.kind) else {
            return self.requests.push(more);
        };
        known.count = known.count.saturating_add(more.count);
        if more.age < known.age {
            known.age = more.age;
            known.keys = more.keys;
        }
    }
}

/// The observed time and the requests of one node.
fn parse(reply: &Value) -> Option<(Duration, Vec<Requests>)> {
    let observed = Duration::from_secs(number(reply, "observed-seconds")?);
    let requests = field(reply, "requests")?.items()?.iter().map(parse_requests);
    Some((observed, requests.collect::<Option<_>>()?))
}

fn parse_requests(entry: &Value) -> Option<Requests> {
    let bytes = |value: &Value| value.text().map(<[u8]>::to_vec);
    let text = |name| bytes(field(entry, name)?);
    Some(Requests {
        kind: RequestKind {
            is_refused: number(entry, "refused")? == 1,
            user: text("user")?,
            db: number(entry, "db")?,
            command: text("command")?,
            script: text("script")?,
            call: text("call")?,
            reason: text("reason")?,
            is_served_whole: number(entry, "served-whole") == Some(1),
        },
        count: number(entry, "count")?,
        age: Duration::from_secs(number(entry, "seconds-ago")?),
        keys: field(entry, "keys")?.items()?.iter().map(bytes).collect::<Option<_>>()?,
    })
}
