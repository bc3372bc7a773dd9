//! A monitored group: a named primary, its replicas, and the other sentinels that monitor it.

use std::collections::{BTreeMap, BTreeSet};

use super::address::{Address, joined};
use super::context::Context;
use super::election::Election;
use super::event::Level;
use super::failover::{Failover, State};
use super::info::Info;
use super::instance::{Instance, InstanceId, Kind};
use super::options::Options;
use crate::base::{Epoch, Millis};

/// Maximum number of replicas, and of other sentinels, in one group. Further ones are ignored.
pub(super) const MEMBERS_MAX: usize = 1000;

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub name: String,
    /// The number of sentinels that must report the primary as down for ODOWN.
    pub quorum: u32,
    pub options: Options,
    /// The instances by their IDs. Exactly one is of the kind primary, and `primary` names it.
    pub members: BTreeMap<InstanceId, Instance>,
    pub primary: InstanceId,
    /// The epoch of the failover that promoted the primary. The configuration with the higher epoch
    /// wins. No epoch of a group is above the current epoch.
    pub config_epoch: Epoch,
    pub election: Election,
    /// Since when the primary has been ODOWN.
    pub odown_since: Option<Millis>,
    pub failover: Option<Failover>,
    /// The latest failover that an operator ordered on this sentinel.
    pub forced_epoch: Option<Epoch>,
    /// Other names under which sentinels monitor the same servers.
    pub other_names: BTreeSet<String>,
    /// The primary's latest INFO lists a replica whose name has not been resolved yet.
    pub awaits_names: bool,
    /// The group's durability guarantee is on: a replica is promoted only after it has won the
    /// shard votes.
    pub needs_shard_votes: bool,
}

impl Group {
    pub fn new(name: &str, address: Address, quorum: u32, cx: &mut Context) -> Group {
        let primary = cx.new_instance(Kind::Primary, name, address);
        Group {
            name: name.to_owned(),
            quorum,
            options: Options {
                down_after: cx.timing.default_down_after,
                failover_timeout: cx.timing.default_failover_timeout,
                ..Options::default()
            },
            primary: primary.id,
            members: BTreeMap::from([(primary.id, primary)]),
            config_epoch: Epoch(0),
            election: Election::default(),
            odown_since: None,
            failover: None,
            forced_epoch: None,
            other_names: BTreeSet::new(),
            awaits_names: false,
            needs_shard_votes: false,
        }
    }

    /// Checks the invariants documented on the fields. `epoch` is the sentinel's current epoch.
    pub fn assert_invariants(&self, epoch: Epoch) {
        assert!(self.members.iter().all(|(id, member)| *id == member.id));
        assert!(self.of_kind(Kind::Primary).map(|member| member.id).eq([self.primary]));
        assert!(self.config_epoch.max(self.election.leader_epoch()) <= epoch, "{}", self.name);
        if let Some(failover) = &self.failover {
            assert!(failover.epoch <= epoch, "{}", self.name);
            let has_chosen = !matches!(failover.state, State::WaitStart | State::SelectReplica);
            assert_eq!(failover.chosen.is_some(), has_chosen);
            assert!(failover.chosen.is_none_or(|id| self.get(id).kind == Kind::Replica));
        }
    }

    pub fn get(&self, id: InstanceId) -> &Instance {
        self.members.get(&id).expect("an instance ID is used only within its group")
    }

    pub fn get_mut(&mut self, id: InstanceId) -> &mut Instance {
        self.members.get_mut(&id).expect("an instance ID is used only within its group")
    }

    pub fn primary(&self) -> &Instance {
        self.get(self.primary)
    }

    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Instance> {
        self.members.values().filter(move |member| member.kind == kind)
    }

    pub fn ids(&self, kind: Kind) -> Vec<InstanceId> {
        self.of_kind(kind).map(|member| member.id).collect()
    }

    pub fn add(&mut self, member: Instance) -> InstanceId {
        let id = member.id;
        self.members.insert(id, member);
        id
    }

    pub fn remove(&mut self, cx: &mut Context, id: InstanceId) {
        if let Some(member) = self.members.remove(&id) {
            cx.forget(&member);
        }
    }

    /// Another sentinel, by its ID.
    pub fn sentinel(&self, id: &str) -> Option<InstanceId> {
        let mut others = self.of_kind(Kind::Sentinel);
        others.find(|other| other.run_id.as_deref() == Some(id)).map(|found| found.id)
    }

    /// The replica at an address. One with the same host name is preferred to one whose name merely
    /// resolves to the same IP, and a connected one to one whose address may have been reused.
    pub fn replica_at(&self, cx: &Context, address: &Address) -> Option<InstanceId> {
        let replicas = self.of_kind(Kind::Replica);
        let there = replicas.filter(|replica| cx.names.is_same(&replica.address, address));
        let rank = |replica: &&Instance| {
            (!replica.address.is_spelled_like(address), !cx.links.get(replica.link).is_open())
        };
        there.min_by_key(rank).map(|found| found.id)
    }

    /// The address that clients are given. During a failover it changes as soon as the promotion is
    /// confirmed.
    pub fn address(&self) -> &Address {
        let promoted = self.failover.as_ref().and_then(Failover::promoted);
        &self.get(promoted.unwrap_or(self.primary)).address
    }

    /// The description of an instance in the text of an event.
    pub fn describe(&self, cx: &Context, id: InstanceId) -> String {
        let place =
            |member: &Instance| format!("{} {}", cx.shown(&member.address), member.address.port);
        let member = self.get(id);
        let primary = self.primary();
        let kind = member.kind.text();
        match member.kind {
            Kind::Primary => format!("{kind} {} {}", self.name, place(member)),
            Kind::Replica | Kind::Sentinel => {
                let name = self.name_of(cx, member);
                format!("{kind} {name} {} @ {} {}", place(member), self.name, place(primary))
            }
        }
    }

    /// An instance's name: the group's name for the primary, the address for a replica, the ID for
    /// a sentinel.
    pub fn name_of(&self, cx: &Context, member: &Instance) -> String {
        match member.kind {
            Kind::Primary => self.name.clone(),
            Kind::Replica => joined(&cx.shown(&member.address), member.address.port),
            Kind::Sentinel => member.run_id.clone().unwrap_or_default(),
        }
    }

    /// Emits an event about one instance.
    pub fn emit(&self, cx: &mut Context, level: Level, name: &'static str, id: InstanceId) {
        self.emit_with(cx, level, name, id, "");
    }

    /// Emits an event about one instance, with `more` appended to the text.
    pub fn emit_with(
        &self,
        cx: &mut Context,
        level: Level,
        name: &'static str,
        id: InstanceId,
        more: &str,
    ) {
        let blank = if more.is_empty() { "" } else { " " };
        let text = format!("{}{blank}{more}", self.describe(cx, id));
        self.emit_text(cx, level, name, text);
    }

    /// Emits an event about the group. A warning also runs the notification script.
    pub fn emit_text(&self, cx: &mut Context, level: Level, name: &'static str, text: String) {
        let script = String::from_utf8_lossy(&self.options.notification_script);
        if level == Level::Warning && !script.is_empty() {
            let argv = vec![script.into_owned(), name.to_owned(), text.clone()];
            cx.scripts.schedule(argv, cx.now);
        }
        cx.event(level, name, text);
    }

    /// Schedules the `client-reconfig-script` with the old and new addresses of the primary.
    pub fn call_client_script(&self, cx: &mut Context, is_leader: bool, from: &Address) {
        let script = String::from_utf8_lossy(&self.options.client_reconfig_script);
        if script.is_empty() {
            return;
        }
        let role = if is_leader { "leader" } else { "observer" };
        let to = self.address();
        let (from_ip, to_ip) = (cx.shown(from), cx.shown(to));
        let (from_port, to_port) = (from.port.to_string(), to.port.to_string());
        let argv = [&*script, &self.name, role, "start", &from_ip, &from_port, &to_ip, &to_port];
        cx.scripts.schedule(argv.map(str::to_owned).to_vec(), cx.now);
    }

    /// Whether the primary is down or being replaced.
    pub fn is_busy(&self) -> bool {
        self.failover.is_some() || self.primary().is_down()
    }

    /// The group's periodic work.
    pub fn tick(&mut self, cx: &mut Context) {
        let ids: Vec<InstanceId> = self.members.keys().copied().collect();
        for id in &ids {
            self.run_periodic_tasks(cx, *id);
        }
        if cx.tilt_since.is_some() {
            return;
        }
        for id in ids {
            self.check_sdown(cx, id);
        }
        self.advance(cx);
        self.ask_others(cx, false);
    }

    /// Updates ODOWN, and starts or advances a failover, after the state has changed.
    pub fn advance(&mut self, cx: &mut Context) {
        if cx.tilt_since.is_none() {
            self.check_odown(cx);
            self.start_if_needed(cx);
            self.proceed(cx);
        }
    }

    /// Handles an instance's INFO reply.
    pub fn on_info(&mut self, cx: &mut Context, id: InstanceId, text: &bytes::Bytes) {
        let info = Info::read(text);
        let now = cx.now;
        self.record_process(cx, id, info.run_id.as_deref());
        let kind = self.get(id).kind;
        if kind == Kind::Primary {
            self.learn_replicas(cx, &info.replicas);
        }
        let primary = info.primary();
        let is_elsewhere = |old: &Option<Address>| match (old, &primary) {
            (Some(old), Some(new)) => !cx.names.is_same(old, new),
            (old, new) => old.is_some() != new.is_some(),
        };
        let has_moved = is_elsewhere(&self.get(id).report.primary);
        if let Some(primary) = &primary {
            cx.can_use(&primary.host);
        }
        // A replica that has just been promoted keeps its offset, in case another leader selects a
        // replica.
        let stream = self.primary().report.dataset.replid;
        let promoted_at = info.dataset.promoted_at.filter(|_| info.dataset.replid2 == stream);
        let replicates = info.is_link_up == Some(true) && info.dataset.replid == stream;
        let member = self.get_mut(id);
        member.is_claimed &= !replicates;
        let report = &mut member.report;
        report.keep(text);
        report.connection = cx.links.get(member.link).connection();
        report.dataset = info.dataset;
        report.at = Some(now);
        report.link_down_for = info.link_down_for;
        report.is_link_up = info.is_link_up.unwrap_or(false);
        report.priority = info.priority.unwrap_or(report.priority);
        report.offset = info.offset.or(promoted_at).unwrap_or(report.offset);
        report.has_guarantee = info.has_guarantee;
        report.has_started_guarantee = info.has_started_guarantee;
        report.is_announced = info.is_announced.unwrap_or(report.is_announced);
        if has_moved {
            report.primary = primary;
            report.primary_since = now;
        }
        let Some(role) = info.role else { return };
        if role != report.role {
            report.role = role;
            report.role_since = now;
            report.primary_since = now;
            let as_expected = kind.role() == Some(role);
            let name = if as_expected { "+role-change" } else { "-role-change" };
            let more = format!("new reported role is {}", role.text());
            self.emit_with(cx, Level::Verbose, name, id, &more);
        }
        if cx.tilt_since.is_none() && kind == Kind::Replica && !self.forget_if_unrelated(cx, id) {
            self.on_replica_info(cx, id);
        }
    }

    fn learn_replicas(&mut self, cx: &mut Context, replicas: &[Address]) {
        self.awaits_names =
            cx.globals.resolve_hostnames && replicas.iter().any(|it| !cx.names.knows(&it.host));
        for address in replicas {
            let is_full = self.of_kind(Kind::Replica).count() >= MEMBERS_MAX;
            if is_full || !cx.can_use(&address.host) || self.replica_at(cx, address).is_some() {
                continue;
            }
            if cx.names.is_same(address, &self.primary().address) {
                continue;
            }
            let replica = cx.new_instance(Kind::Replica, &self.name, address.clone());
            let id = self.add(replica);
            self.emit(cx, Level::Notice, "+slave", id);
            cx.save_soon();
        }
    }

    /// The entry for a newly announced primary, which is added if it is unknown.
    pub fn find_or_add(&mut self, cx: &mut Context, address: &Address) -> InstanceId {
        self.replica_at(cx, address).unwrap_or_else(|| {
            let replicas = self.ids(Kind::Replica);
            if let Some(last) = replicas.get(MEMBERS_MAX - 1) {
                self.failover = None;
                self.remove(cx, *last);
            }
            for member in self.members.values_mut() {
                member.is_unproven = true;
            }
            let unknown = cx.new_instance(Kind::Replica, &self.name, address.clone());
            self.add(unknown)
        })
    }

    /// Makes `new` the group's primary (`+switch-master`). The instances and their state are kept.
    pub fn switch(&mut self, cx: &mut Context, new: InstanceId, is_leader: bool) {
        let (from, to) = (&self.primary().address, &self.get(new).address);
        let (old_ip, new_ip) = (cx.shown(from), cx.shown(to));
        let text = format!("{} {old_ip} {} {new_ip} {}", self.name, from.port, to.port);
        self.emit_text(cx, Level::Warning, "+switch-master", text);
        let now = cx.now;
        let old = std::mem::replace(&mut self.primary, new);
        self.get_mut(old).becomes(Kind::Replica, now);
        for member in self.members.values_mut() {
            member.is_replaced = is_leader && member.id == old;
        }
        self.get_mut(new).becomes(Kind::Primary, now);
        self.clear_failover_state();
        for id in self.ids(Kind::Replica) {
            self.emit(cx, Level::Notice, "+slave", id);
        }
        cx.save_config();
    }

    /// Clears the failover and election state, so that a new failover may start at once.
    fn clear_failover_state(&mut self) {
        self.failover = None;
        self.odown_since = None;
        self.election = Election::after(self.election.leader_epoch());
        for member in self.members.values_mut() {
            member.reconf = super::instance::Reconf::None;
            member.down_report.is_down = false;
        }
    }

    /// SENTINEL RESET: forgets everything about the instances except the primary's address.
    pub fn reset(&mut self, cx: &mut Context) {
        self.clear_failover_state();
        self.needs_shard_votes = false;
        for id in [self.ids(Kind::Replica), self.ids(Kind::Sentinel)].concat() {
            self.remove(cx, id);
        }
        let address = self.primary().address.clone();
        let fresh = cx.new_instance(Kind::Primary, &self.name, address);
        self.remove(cx, self.primary);
        self.primary = self.add(fresh);
        self.emit(cx, Level::Warning, "+reset-master", self.primary);
        cx.must_save = true;
    }
}
