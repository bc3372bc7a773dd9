//! Status replies: SENTINEL MASTER, REPLICAS, SENTINELS and related subcommands, and INFO.

use super::super::conf::{name_bytes, name_text};
use super::super::group::Group;
use super::super::instance::{Instance, Kind, Reconf};
use super::super::machine::{Machine, SHARD_VOTES_FIELD};
use super::text;
use crate::base::Millis;
use crate::resp::Value;

/// The field names and values of a reply, in order.
#[derive(Default)]
struct Fields(Vec<(Value, Value)>);

impl Fields {
    fn add(&mut self, name: &str, value: impl ToString) {
        let value = value.to_string();
        self.0.push((Value::bulk(name.as_bytes()), Value::bulk(value.as_bytes())));
    }
}

impl Machine {
    pub(super) fn report_groups(&self) -> Value {
        Value::Array(self.groups.values().map(|group| self.report_primary(group)).collect())
    }

    pub(super) fn report_primary(&self, group: &Group) -> Value {
        self.report_instance(group, group.primary())
    }

    pub(super) fn report_replicas(&self, group: &Group) -> Value {
        let replicas = group.of_kind(Kind::Replica).filter(|replica| replica.report.is_announced);
        Value::Array(replicas.map(|replica| self.report_instance(group, replica)).collect())
    }

    pub(super) fn report_sentinels(&self, group: &Group) -> Value {
        let others = group.of_kind(Kind::Sentinel);
        Value::Array(others.map(|other| self.report_instance(group, other)).collect())
    }

    pub(super) fn report_address(&self, name: &[u8]) -> Value {
        let Some(group) = self.groups.get(&name_text(name)) else { return Value::NullArray };
        let address = group.address();
        let (host, port) = (self.cx.shown(address), address.port.to_string());
        Value::Array(vec![Value::bulk(host.as_bytes()), Value::bulk(port.as_bytes())])
    }

    fn report_instance(&self, group: &Group, member: &Instance) -> Value {
        let cx = &self.cx;
        let now = self.cx.now;
        let link = cx.links.get(member.link);
        let mut fields = Fields::default();
        fields.0.push((Value::bulk(b"name"), Value::bulk(&name_bytes(&group.name_of(cx, member)))));
        fields.add("ip", cx.shown(&member.address));
        fields.add("port", member.address.port);
        fields.add("runid", member.run_id.as_deref().unwrap_or_default());
        fields.add("flags", self.flags(group, member).join(","));
        fields.add("link-pending-commands", link.pending_replies());
        fields.add("link-refcount", link.users);
        if let Some(failover) = group.failover.as_ref().filter(|_| member.kind == Kind::Primary) {
            fields.add("failover-state", failover.state.text());
        }
        let age = |at: Option<Millis>| at.map_or(Millis::ZERO, |at| now.since(at));
        fields.add("last-ping-sent", age(link.unanswered));
        fields.add("last-ok-ping-reply", now.since(link.available));
        fields.add("last-ping-reply", now.since(link.answered));
        if member.is_down() {
            fields.add("s-down-time", age(member.down_since));
        }
        if member.kind == Kind::Primary && group.odown_since.is_some() {
            fields.add("o-down-time", age(group.odown_since));
        }
        fields.add("down-after-milliseconds", group.options.down_after);
        if member.kind != Kind::Sentinel {
            fields.add("info-refresh", age(member.report.at));
            fields.add("role-reported", member.report.role.text());
            fields.add("role-reported-time", now.since(member.report.role_since));
        }
        match member.kind {
            Kind::Primary => add_group(&mut fields, group),
            Kind::Replica => add_replica(&mut fields, self, member),
            Kind::Sentinel => {
                let down_report = &member.down_report;
                fields.add("last-hello-message", now.since(member.last_hello));
                fields.add("voted-leader", down_report.leader.as_deref().unwrap_or("?"));
                fields.add("voted-leader-epoch", down_report.leader_epoch);
            }
        }
        Value::Map(fields.0)
    }

    fn flags(&self, group: &Group, member: &Instance) -> Vec<&'static str> {
        let is_primary = member.kind == Kind::Primary;
        let failover = group.failover.as_ref();
        let has = |reconf: fn(&Reconf) -> bool| reconf(&member.reconf);
        let flags = [
            (member.is_down(), "s_down"),
            (is_primary && group.odown_since.is_some(), "o_down"),
            (true, member.kind.text()),
            (!self.cx.links.get(member.link).is_connected(), "disconnected"),
            (member.down_report.is_down, "master_down"),
            (is_primary && failover.is_some(), "failover_in_progress"),
            (failover.is_some_and(|failover| failover.chosen == Some(member.id)), "promoted"),
            (has(|reconf| matches!(reconf, Reconf::Sent(_))), "reconf_sent"),
            (has(|reconf| *reconf == Reconf::InProgress), "reconf_inprog"),
            (has(|reconf| *reconf == Reconf::Done), "reconf_done"),
            (is_primary && failover.is_some_and(|failover| failover.is_forced), "force_failover"),
            (member.script_killed, "script_kill_sent"),
            (is_primary && member.rebooted.is_some(), "master_reboot"),
        ];
        flags.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect()
    }

    /// SENTINEL INFO-CACHE: the latest INFO of each server in the named groups, or in all groups.
    pub(super) fn report_info_cache(&self, names: &[&[u8]]) -> Value {
        let names: Vec<String> = names.iter().map(|name| name_text(name)).collect();
        let wanted = |group: &&Group| names.is_empty() || names.contains(&group.name);
        let mut reply = Vec::new();
        for group in self.groups.values().filter(wanted) {
            let servers = group.of_kind(Kind::Primary).chain(group.of_kind(Kind::Replica));
            let entries = servers.map(|server| {
                let age = server.report.at.map_or(Millis::ZERO, |at| self.cx.now.since(at));
                let text = match server.report.text.is_empty() {
                    true => Value::Null,
                    false => Value::Bulk(server.report.text.clone()),
                };
                Value::Array(vec![Value::Int(i64::try_from(age.0).unwrap_or(i64::MAX)), text])
            });
            reply.push(Value::bulk(&name_bytes(&group.name)));
            reply.push(Value::Array(entries.collect()));
        }
        Value::Array(reply)
    }

    pub(super) fn report_scripts(&self) -> Value {
        let now = self.cx.now;
        let jobs = self.cx.scripts.jobs.iter().map(|job| {
            let args = job.args.iter().map(|arg| Value::bulk(arg.as_bytes())).collect();
            let mut fields = Fields::default();
            fields.0.push((Value::bulk(b"argv"), Value::Array(args)));
            fields.add("flags", if job.is_running { "running" } else { "scheduled" });
            fields.add("pid", job.pid);
            match job.is_running {
                true => fields.add("run-time", now.since(job.at)),
                false => fields.add("run-delay", job.at.since(now)),
            }
            fields.add("retry-num", job.runs);
            Value::Map(fields.0)
        });
        Value::Array(jobs.collect())
    }

    /// The `Sentinel` section of INFO.
    pub(super) fn info_section(&self) -> String {
        let cx = &self.cx;
        let tilt = cx.tilt_since.map(|since| cx.now.since(since).as_secs().to_string());
        let mut lines = vec![
            "# Sentinel".to_owned(),
            format!("sentinel_masters:{}", self.groups.len()),
            format!("sentinel_tilt:{}", u8::from(tilt.is_some())),
            format!("sentinel_tilt_since_seconds:{}", tilt.as_deref().unwrap_or("-1")),
            format!("sentinel_running_scripts:{}", cx.scripts.running()),
            format!("sentinel_scripts_queue_length:{}", cx.scripts.jobs.len()),
            format!("sentinel_simulate_failure_flags:{}", cx.crashes.len()),
            SHARD_VOTES_FIELD.to_owned(),
        ];
        for (index, group) in self.groups.values().enumerate() {
            let status = match (group.odown_since.is_some(), group.primary().is_down()) {
                (true, _) => "odown",
                (false, true) => "sdown",
                (false, false) => "ok",
            };
            let name = &group.name;
            let address = &group.primary().address;
            let replicas = group.of_kind(Kind::Replica).count();
            let sentinels = group.of_kind(Kind::Sentinel).count() + 1;
            lines.push(format!(
                "master{index}:name={name},status={status},address={}:{},slaves={replicas},\
                 sentinels={sentinels}",
                cx.shown(address),
                address.port
            ));
        }
        lines.join("\r\n") + "\r\n"
    }
}

fn add_group(fields: &mut Fields, group: &Group) {
    fields.add("config-epoch", group.config_epoch);
    fields.add("num-slaves", group.of_kind(Kind::Replica).count());
    fields.add("num-other-sentinels", group.of_kind(Kind::Sentinel).count());
    fields.add("quorum", group.quorum);
    fields.add("failover-timeout", group.options.failover_timeout);
    fields.add("parallel-syncs", group.options.parallel_syncs);
    let scripts = [
        ("notification-script", &group.options.notification_script),
        ("client-reconfig-script", &group.options.client_reconfig_script),
    ];
    for (name, path) in scripts.into_iter().filter(|(_, path)| !path.is_empty()) {
        fields.add(name, text(path));
    }
}

fn add_replica(fields: &mut Fields, machine: &Machine, replica: &Instance) {
    let report = &replica.report;
    let primary = report.primary.as_ref();
    fields.add("master-link-down-time", report.link_down_for);
    fields.add("master-link-status", if report.is_link_up { "ok" } else { "err" });
    let host = primary.map(|primary| machine.cx.shown(primary));
    fields.add("master-host", host.as_deref().unwrap_or("?"));
    fields.add("master-port", primary.map_or(0, |primary| primary.port));
    fields.add("slave-priority", report.priority);
    fields.add("slave-repl-offset", report.offset);
    fields.add("replica-announced", u8::from(report.is_announced));
}
