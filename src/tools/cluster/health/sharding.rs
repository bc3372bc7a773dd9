//! Findings and notes about the requests that several shards refuse. Their texts are printable.

use std::time::Duration;

use super::{Finding, Kind, list};
use crate::state::metrics::incompatible::Reason;
use crate::tools::client::{FailureKind, Info};
use crate::tools::cluster::incompatible::{Report, RequestKind, Requests};
use crate::tools::cluster::show::escaped;

/// How long a refusal is a warning. After that it is only a note.
const WARNING_AGE_MAX: Duration = Duration::from_secs(60 * 60);
/// The most kinds of requests that get a finding each, and the most that get a note each.
const SHOWN_MAX: usize = 10;

const RESET_ADVICE: &str = "CONFIG RESETSTAT on all nodes then clears this warning";

/// Warnings about recent refusals. `infos` has the nodes' names with their INFO, which counts the
/// refusals of a node that has not reported.
pub(in crate::tools::cluster) fn examine(
    report: &Report,
    infos: &[(String, &Info)],
) -> Vec<Finding> {
    let placements = infos.iter().map(|(_, info)| info.placement());
    let placement = placements.max_by_key(|it| it.version).unwrap_or_default();
    let is_cured = |kind: &RequestKind| {
        kind.is_served_whole && u8::try_from(kind.db).is_ok_and(|db| placement.is_whole(db))
    };
    let recent = report.requests.iter().filter(|it| is_warning(it) && !is_cured(&it.kind));
    let recent: Vec<&Requests> = recent.collect();
    let warning = |requests: &&Requests| {
        let remedy = format!("{}. {RESET_ADVICE}", explain(&requests.kind).remedy);
        Kind::ShardingRefusal.warning(describe(requests), remedy)
    };
    let mut found: Vec<Finding> = recent.iter().take(SHOWN_MAX).map(warning).collect();
    let remedy = "CLUSTER INCOMPATIBLE lists those of each node";
    found.extend(describe_rest(&recent).map(|what| Kind::ShardingRefusal.warning(what, remedy)));
    found.extend(unreported(report, infos));
    found
}

/// Notes about the requests that get no warning: those of a single shard, and old refusals.
pub(in crate::tools::cluster) fn notes(report: &Report) -> Vec<String> {
    let quiet: Vec<&Requests> = report.requests.iter().filter(|it| !is_warning(it)).collect();
    let mut notes: Vec<String> = quiet.iter().take(SHOWN_MAX).map(|it| describe(it)).collect();
    notes.extend(describe_rest(&quiet));
    if let Some(observed) = report.observed.filter(|_| !quiet.is_empty()) {
        notes.push(format!("the nodes have counted such requests for {}", duration(observed)));
    }
    let is_single_shard = report.requests.iter().all(|it| !it.kind.is_refused);
    if let Some((node, why)) = report.unobserved.first().filter(|_| is_single_shard) {
        let nodes = list(report.unobserved.iter().map(|(node, _)| node));
        let note = format!("requests that several shards refuse are not listed for {nodes}");
        notes.push(escaped(format!("{note} ({node}: {why})").as_bytes()));
    }
    notes
}

/// A line for each of the most frequent kinds of requests, with its remedy.
pub(in crate::tools::cluster) fn with_remedies(report: &Report) -> Vec<String> {
    let all: Vec<&Requests> = report.requests.iter().collect();
    let line = |it: &&Requests| format!("{}\n    {}", describe(it), explain(&it.kind).remedy);
    all.iter().take(SHOWN_MAX).map(line).chain(describe_rest(&all)).collect()
}

fn is_warning(requests: &Requests) -> bool {
    requests.kind.is_refused && requests.age < WARNING_AGE_MAX
}

/// A warning for the nodes that have recent refusals, but have not listed them.
fn unreported(report: &Report, infos: &[(String, &Info)]) -> Option<Finding> {
    let has_refused = |info: &Info| {
        let age = info.reported("last_refused_op_seconds_ago");
        age.is_some_and(|seconds| seconds < WARNING_AGE_MAX.as_secs())
    };
    let mut count: u64 = 0;
    let mut failures = Vec::new();
    for (node, why) in report.unobserved.iter().filter(|it| it.1.kind != FailureKind::Pending) {
        if let Some((_, info)) = infos.iter().find(|it| it.0 == *node && has_refused(it.1)) {
            count = count.saturating_add(info.number("cluster_refused_ops"));
            failures.push((node, why));
        }
    }
    let (first, why) = failures.first()?;
    let what = format!(
        "sharding has refused {} on {}, whose details are unknown ({first}: {why})",
        plural(count),
        list(failures.iter().map(|(node, _)| node))
    );
    let remedy = "to see them, use a user with +cluster|incompatible and access to all databases";
    Some(Kind::ShardingRefusal.warning(escaped(what.as_bytes()), remedy))
}

fn describe(requests: &Requests) -> String {
    let kind = &requests.kind;
    let command = |name: &[u8]| escaped(&name.to_ascii_uppercase()).replace('|', " ");
    let mut request = command(&kind.command);
    if !kind.script.is_empty() {
        request = format!("{request} {}", quoted(&kind.script));
    }
    if !kind.call.is_empty() {
        request = format!("{} in {request}", command(&kind.call));
    }
    let keys: Vec<String> = requests.keys.iter().map(|key| quoted(key)).collect();
    format!(
        "{} {} ({}), the latest {} ago: {request}, by user {} in database {}. {}{}{}",
        verdict(kind),
        plural(requests.count),
        reason_of(kind).map_or("ERR", Reason::error_code),
        duration(requests.age),
        quoted(&kind.user),
        kind.db,
        explain(kind).cause,
        if keys.is_empty() { "" } else { ". Example keys: " },
        keys.join(", "),
    )
}

/// A summary of the kinds beyond [`SHOWN_MAX`].
fn describe_rest(all: &[&Requests]) -> Option<String> {
    let rest = all.get(SHOWN_MAX..)?;
    let count = rest.iter().map(|it| it.count).fold(0, u64::saturating_add);
    Some(format!("{} {} of other kinds", verdict(&rest.first()?.kind), plural(count)))
}

fn verdict(kind: &RequestKind) -> &'static str {
    if kind.is_refused { "sharding has refused" } else { "several shards would refuse" }
}

/// `None` for a reason of a later release.
fn reason_of(kind: &RequestKind) -> Option<Reason> {
    Reason::from_name(std::str::from_utf8(&kind.reason).ok()?)
}

struct Explanation {
    cause: &'static str,
    remedy: String,
}

fn explain(kind: &RequestKind) -> Explanation {
    let cause = match reason_of(kind) {
        Some(Reason::SeveralSlots) => "The keys are in several slots",
        Some(Reason::UndeclaredKey) => {
            "The script uses a key outside the slot of its declared keys"
        }
        Some(Reason::AllShards) => "The command needs all shards",
        Some(Reason::SortPattern) => "A pattern can name keys of another slot",
        Some(Reason::NoCluster) => "The script has the flag no-cluster",
        Some(Reason::Database) => "Several shards serve only cluster-databases, and have no SWAPDB",
        Some(Reason::NotEvictable) => {
            "The keys are in several slots, and the key may not be evicted"
        }
        Some(Reason::NotStepwise) => {
            "The script uses the reply of a deletion and then removes a member"
        }
        Some(Reason::OtherPlacement) => "It uses a whole database together with a spread one",
        None => "This release of the tool does not know the reason",
    };
    let remedy = match reason_of(kind) {
        None => "see the nodes' logs".to_owned(),
        Some(Reason::Database) => {
            "raise cluster-databases on all nodes, or move the application to a single shard"
                .to_owned()
        }
        Some(Reason::OtherPlacement) => {
            "give both databases the same placement with redpoll cluster place".to_owned()
        }
        Some(_) if kind.is_served_whole => format!(
            "give the application an unused database number, or run redpoll cluster place NODE \
             {} whole",
            kind.db
        ),
        Some(_) => {
            "send it outside the transaction or script, or move the application to a single shard"
                .to_owned()
        }
    };
    Explanation { cause, remedy }
}

/// A name that a client has chosen, such that it cannot pass for a part of the message.
fn quoted(name: &[u8]) -> String {
    format!("\"{}\"", escaped(name).replace('"', "\\\""))
}

fn plural(count: u64) -> String {
    format!("{count} {}", if count == 1 { "request" } else { "requests" })
}

pub(in crate::tools::cluster) fn duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::client::ReplyDecoder;
    use crate::resp::{Encoder, Value};

    /// A node's reply with one refused FCALL for each function, count and age in seconds.
    fn reply(calls: &[(&str, i64, i64)]) -> Value {
        let mut out = Encoder::default();
        let number = |out: &mut Encoder, name: &str, value| {
            out.bulk(name.as_bytes());
            out.int(value);
        };
        out.map(2);
        number(&mut out, "observed-seconds", 90_000);
        out.bulk(b"requests");
        out.array(calls.len());
        for &(function, count, age) in calls {
            out.map(10);
            for (name, value) in [("count", count), ("seconds-ago", age), ("refused", 1), ("db", 2)]
            {
                number(&mut out, name, value);
            }
            let texts = ["user", "app", "command", "fcall", "script", function, "call", "get"];
            for text in texts.into_iter().chain(["reason", "undeclared-key", "keys"]) {
                out.bulk(text.as_bytes());
            }
            out.array(1);
            out.bulk(format!("key:{age}").as_bytes());
        }
        let mut bytes = bytes::BytesMut::from(&out.into_bytes()[..]);
        ReplyDecoder::default().decode(&mut bytes).expect("valid RESP").expect("a whole reply")
    }

    fn report(replies: &[Value]) -> Report {
        let mut report = Report::default();
        replies.iter().for_each(|reply| report.add("node".to_owned(), Ok(reply)));
        report
    }

    #[test]
    fn nodes_counts_are_summed_and_the_latest_keys_are_shown() {
        let replies = [reply(&[("limit", 2, 500)]), reply(&[("limit", 3, 7)])];
        let found = examine(&report(&replies), &[]);
        let expected = "sharding has refused 5 requests (CROSSSLOT), the latest 7 s ago: GET in \
            FCALL \"limit\", by user \"app\" in database 2. The script uses a key outside the slot \
            of its declared keys. Example keys: \"key:7\"";
        assert_eq!(found.iter().map(|it| &it.what).collect::<Vec<_>>(), [expected]);
    }

    #[test]
    fn refusal_is_a_warning_for_an_hour_and_a_note_for_a_day() {
        for (age, warnings, is_noted) in
            [(3599, 1, false), (3600, 0, true), (86_399, 0, true), (86_400, 0, false)]
        {
            let report = report(&[reply(&[("limit", 1, age)])]);
            assert_eq!(examine(&report, &[]).len(), warnings, "{age}");
            assert_eq!(!notes(&report).is_empty(), is_noted, "{age}");
        }
    }

    #[test]
    fn rarest_kinds_are_summed_in_one_finding() {
        let names: Vec<String> = (0..SHOWN_MAX + 2).map(|number| format!("f{number}")).collect();
        let calls: Vec<_> =
            names.iter().zip(1..).map(|(name, count)| (&name[..], count, 0)).collect();
        assert_eq!(examine(&report(&[reply(&calls[..SHOWN_MAX])]), &[]).len(), SHOWN_MAX);
        let found = examine(&report(&[reply(&calls)]), &[]);
        assert_eq!(found.len(), SHOWN_MAX + 1);
        assert_eq!(found[SHOWN_MAX].what, "sharding has refused 3 requests of other kinds");
    }

    #[test]
    fn node_without_a_report_gets_a_warning_only_if_its_info_shows_recent_refusals() {
        let report = report(&[Value::ok()]);
        for (fields, warnings) in [
            ("", 0),
            ("cluster_refused_ops:4\r\nlast_refused_op_seconds_ago:3599\r\n", 1),
            ("cluster_refused_ops:4\r\nlast_refused_op_seconds_ago:3600\r\n", 0),
        ] {
            let found = examine(&report, &[("node".to_owned(), &Info::parse(fields))]);
            assert_eq!(found.len(), warnings, "{fields}");
        }
        assert!(notes(&report)[0].contains("not listed for node"));
    }
}
