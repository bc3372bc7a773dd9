//! The metrics of a sentinel, from its replies to INFO and SENTINEL.

use std::borrow::Cow;

use super::exposition::{Exposition, Kind};
use super::field_of;
use super::fields::parse;
use crate::resp::Value;

/// A sentinel's replies.
pub struct SentinelReplies {
    /// The Sentinel section of INFO.
    pub info: Value,
    pub groups: Vec<GroupReplies>,
}

/// The replies about one monitored primary.
pub struct GroupReplies {
    /// Its entry in SENTINEL MASTERS.
    pub primary: Value,
    pub replicas: Value,
    pub sentinels: Value,
    /// The reply to SENTINEL CKQUORUM, which may be an error.
    pub quorum: Value,
}

impl GroupReplies {
    fn name(&self) -> Cow<'_, str> {
        text(&self.primary, "name")
    }

    fn address(&self) -> String {
        format!("{}:{}", text(&self.primary, "ip"), text(&self.primary, "port"))
    }

    fn number(&self, field: &str) -> u64 {
        text(&self.primary, field).parse().unwrap_or(0)
    }
}

pub(super) fn write(out: &mut Exposition, replies: &SentinelReplies) {
    let info = String::from_utf8_lossy(replies.info.text().unwrap_or_default());
    for (field, value) in info.lines().filter_map(|line| line.split_once(':')) {
        if let Some(value) = parse(value).filter(|_| field.starts_with("sentinel_")) {
            out.gauge(field, &format!("INFO {field}."), value);
        }
    }
    let mut write = |name, help, value: fn(&GroupReplies) -> u64| {
        let mut family = out.family(name, Kind::Gauge, help);
        for group in &replies.groups {
            let name = group.name();
            let address = group.address();
            family.sample(&[("master_name", &name), ("master_address", &address)], value(group));
        }
    };
    write("sentinel_master_slaves", "Known replicas of a primary.", |it| it.number("num-slaves"));
    write("sentinel_master_ok_slaves", "Replicas that are not down.", |it| count_up(&it.replicas));
    write("sentinel_master_sentinels", "Known sentinels of a primary, with this one.", |it| {
        it.number("num-other-sentinels") + 1
    });
    write("sentinel_master_ok_sentinels", "Sentinels that are not down, with this one.", |it| {
        count_up(&it.sentinels) + 1
    });
    let mut family = out.family("sentinel_master_status", Kind::Gauge, "1 if a primary is up.");
    for group in &replies.groups {
        let name = group.name();
        let address = group.address();
        let status = status(&group.primary);
        let labels =
            [("master_name", &*name), ("master_address", &address), ("master_status", status)];
        family.sample(&labels, status == "ok");
    }
    let help = "1 if the sentinels can fail a primary over.";
    let mut family = out.family("sentinel_master_ckquorum_status", Kind::Gauge, help);
    for group in &replies.groups {
        let name = group.name();
        let error = group.quorum.error();
        let message = String::from_utf8_lossy(error.or(group.quorum.text()).unwrap_or_default());
        family.sample(&[("master_name", &name), ("message", &message)], error.is_none());
    }
}

fn text<'a>(instance: &'a Value, field: &str) -> Cow<'a, str> {
    String::from_utf8_lossy(field_of(instance, field).and_then(Value::text).unwrap_or_default())
}

/// An instance's status, as INFO shows it.
fn status(instance: &Value) -> &'static str {
    match text(instance, "flags") {
        flags if flags.contains("o_down") => "odown",
        flags if flags.contains("s_down") => "sdown",
        _ => "ok",
    }
}

fn count_up(instances: &Value) -> u64 {
    instances.items().unwrap_or_default().iter().filter(|it| status(it) == "ok").count() as u64
}
