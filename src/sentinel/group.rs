//! A group: a primary under the name that clients ask for, its replicas, and the other sentinels
//! that watch it.

use std::collections::{BTreeMap, BTreeSet};

use super::address::{Address, joined};
use super::context::Context;
use super::event::Level;
use super::failover::Failover;
use super::info::Info;
use super::instance::{Instance, InstanceId, Kind};
use super::options::Options;
use crate::base::{Epoch, Millis};

/// Replicas, and other sentinels, that one group may have; further ones are not taken in.
pub(super) const MEMBERS_MAX: usize = 1000;

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub name: String,
    /// How many sentinels have to hold the primary for down before it is replaced.
    pub quorum: u32,
    pub options: Options,
    pub members: BTreeMap<InstanceId, Instance>,
    pub primary: InstanceId,
    /// The failover that made the primary one: a later one counts for more.
    pub config_epoch: Epoch,
    /// Whom this sentinel voted for in its latest vote; not known after a restart.
    pub leader: Option<String>,
    /// When it voted. There is one vote for each epoch.
    pub leader_epoch: Epoch,
    /// Since when enough sentinels hold the primary for down.
    pub agreed_down: Option<Millis>,
    pub failover: Option<Failover>,
    /// When this sentinel may try to replace the primary again.
    pub not_before: Option<Millis>,
    /// The latest sign that another sentinel is a candidate or leads a failover.
    pub rival_seen: Option<Millis>,
    /// Elections that this sentinel has lost in a row.
    pub lost_elections: u32,
    /// The latest failover that an operator ordered on this sentinel.
    pub forced_epoch: Option<Epoch>,
    /// Other names under which sentinels monitor the same servers.
    pub other_names: BTreeSet<String>,
    /// The primary's latest INFO lists a replica whose name has not been resolved yet.
    pub awaits_names: bool,
    /// Its servers keep answered writes: nobody is promoted unless they agree.
    pub needs_words: bool,
}

impl Group {
    pub fn new(name: &str, address: Address, quorum: u32, cx: &mut Context) -> Group {
        let primary = cx.new_instance(Kind::Primary, name, address);
        Group {
            name: name.to_owned(),
            quorum,
            options: Options::default(),
            primary: primary.id,
            members: BTreeMap::from([(primary.id, primary)]),
            config_epoch: Epoch(0),
            leader: None,
            leader_epoch: Epoch(0),
            agreed_down: None,
            failover: None,
            not_before: None,
            rival_seen: None,
            lost_elections: 0,
            forced_epoch: None,
            other_names: BTreeSet::new(),
            awaits_names: false,
            needs_words: false,
        }
    }

    pub fn get(&self, id: InstanceId) -> &Instance {
        self.members.get(&id).expect("members are named while they are in the group")
    }

    pub fn get_mut(&mut self, id: InstanceId) -> &mut Instance {
        self.members.get_mut(&id).expect("members are named while they are in the group")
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

    /// Another sentinel, by its id.
    pub fn sentinel(&self, id: &str) -> Option<InstanceId> {
        let mut others = self.of_kind(Kind::Sentinel);
        others.find(|other| other.run_id.as_deref() == Some(id)).map(|found| found.id)
    }

    /// The replica at an address. One with the same host name is preferred to one whose name only
    /// resolves alike, and a connected one to one whose address may have been reused.
    pub fn replica_at(&self, cx: &Context, address: &Address) -> Option<InstanceId> {
        let replicas = self.of_kind(Kind::Replica);
        let there = replicas.filter(|replica| cx.names.is_same(&replica.address, address));
        let rank = |replica: &&Instance| {
            (!replica.address.is_spelled_like(address), !cx.links.get(replica.link).is_open())
        };
        there.min_by_key(rank).map(|found| found.id)
    }

    /// Where clients find the primary: the new one as soon as it is one.
    pub fn address(&self) -> &Address {
        let promoted = self.failover.as_ref().and_then(Failover::promoted);
        &self.get(promoted.unwrap_or(self.primary)).address
    }

    /// An instance as events name it.
    pub fn describe(&self, cx: &Context, id: InstanceId) -> String {
        let place =
            |member: &Instance| format!("{} {}", cx.shown(&member.address), member.address.port);
        let (member, primary) = (self.get(id), self.primary());
        let kind = member.kind.text();
        match member.kind {
            Kind::Primary => format!("{kind} {} {}", self.name, place(member)),
            Kind::Replica | Kind::Sentinel => {
                let name = self.name_of(cx, member);
                format!("{kind} {name} {} @ {} {}", place(member), self.name, place(primary))
            }
        }
    }

    /// What an instance is called: a replica by its address, a sentinel by its id.
    pub fn name_of(&self, cx: &Context, member: &Instance) -> String {
        match member.kind {
            Kind::Primary => self.name.clone(),
            Kind::Replica => joined(&cx.shown(&member.address), member.address.port),
            Kind::Sentinel => member.run_id.clone().unwrap_or_default(),
        }
    }

    /// Something happened to one instance.
    pub fn tell(&self, cx: &mut Context, level: Level, name: &'static str, id: InstanceId) {
        self.tell_more(cx, level, name, id, "");
    }

    /// The same with further words.
    pub fn tell_more(
        &self,
        cx: &mut Context,
        level: Level,
        name: &'static str,
        id: InstanceId,
        more: &str,
    ) {
        let blank = if more.is_empty() { "" } else { " " };
        let text = format!("{}{blank}{more}", self.describe(cx, id));
        self.tell_text(cx, level, name, text);
    }

    /// Something happened to the group. What matters most, its script hears of, too.
    pub fn tell_text(&self, cx: &mut Context, level: Level, name: &'static str, text: String) {
        let script = String::from_utf8_lossy(&self.options.notification_script);
        if level == Level::Warning && !script.is_empty() {
            let words = vec![script.into_owned(), name.to_owned(), text.clone()];
            cx.scripts.schedule(words, cx.now);
        }
        cx.event(level, name, text);
    }

    /// Has the script for clients run: where they went from and to.
    pub fn call_client_script(&self, cx: &mut Context, is_leader: bool, from: &Address) {
        let script = String::from_utf8_lossy(&self.options.client_reconfig_script);
        if script.is_empty() {
            return;
        }
        let role = if is_leader { "leader" } else { "observer" };
        let to = self.address();
        let (from_ip, to_ip) = (cx.shown(from), cx.shown(to));
        let (from_port, to_port) = (from.port.to_string(), to.port.to_string());
        let words = [&*script, &self.name, role, "start", &from_ip, &from_port, &to_ip, &to_port];
        cx.scripts.schedule(words.map(str::to_owned).to_vec(), cx.now);
    }

    /// Whether the primary is down or being replaced.
    pub fn is_busy(&self) -> bool {
        self.failover.is_some() || self.primary().is_down()
    }

    /// Everything that is due by the clock.
    pub fn tick(&mut self, cx: &mut Context) {
        let ids: Vec<InstanceId> = self.members.keys().copied().collect();
        for id in &ids {
            self.tend(cx, *id);
        }
        if cx.tilt_since.is_some() {
            return;
        }
        for id in ids {
            self.judge(cx, id);
        }
        self.go_on(cx);
        self.ask_others(cx, false);
    }

    /// Everything that may follow from what was just heard.
    pub fn go_on(&mut self, cx: &mut Context) {
        if cx.tilt_since.is_none() {
            self.judge_together(cx);
            self.start_if_needed(cx);
            self.proceed(cx);
        }
    }

    /// An instance said how it is.
    pub fn informed(&mut self, cx: &mut Context, id: InstanceId, text: &bytes::Bytes) {
        let info = Info::read(text);
        let now = cx.now;
        self.note_process(cx, id, info.run_id.as_deref());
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
        // A replica that has just been promoted keeps its rank, in case another leader chooses.
        let stream = self.primary().report.dataset.replid;
        let promoted_at = info.dataset.promoted_at.filter(|_| info.dataset.replid2 == stream);
        let replicates = info.is_in_step == Some(true) && info.dataset.replid == stream;
        let member = self.get_mut(id);
        member.is_claimed &= !replicates;
        let report = &mut member.report;
        report.keep(text);
        report.connection = cx.links.get(member.link).connection();
        report.dataset = info.dataset;
        report.at = Some(now);
        report.link_down_for = info.link_down_for;
        report.is_in_step = info.is_in_step.unwrap_or(false);
        report.priority = info.priority.unwrap_or(report.priority);
        report.offset = info.offset.or(promoted_at).unwrap_or(report.offset);
        report.promises = info.promises;
        report.is_announced = info.is_announced.unwrap_or(report.is_announced);
        if has_moved {
            (report.primary, report.primary_since) = (primary, now);
        }
        let Some(role) = info.role else { return };
        if role != report.role {
            (report.role, report.role_since) = (role, now);
            report.primary_since = now;
            let as_expected = kind.role() == Some(role);
            let name = if as_expected { "+role-change" } else { "-role-change" };
            let more = format!("new reported role is {}", role.text());
            self.tell_more(cx, Level::Verbose, name, id, &more);
        }
        if cx.tilt_since.is_none() && kind == Kind::Replica && !self.forget_if_unrelated(cx, id) {
            self.look_at_replica(cx, id);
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
            self.tell(cx, Level::Notice, "+slave", id);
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

    /// Clients are sent to another primary from now on. What is known of the instances stays.
    pub fn switch(&mut self, cx: &mut Context, new: InstanceId, is_leader: bool) {
        let (from, to) = (&self.primary().address, &self.get(new).address);
        let (old_ip, new_ip) = (cx.shown(from), cx.shown(to));
        let text = format!("{} {old_ip} {} {new_ip} {}", self.name, from.port, to.port);
        self.tell_text(cx, Level::Warning, "+switch-master", text);
        let now = cx.now;
        let old = std::mem::replace(&mut self.primary, new);
        self.get_mut(old).becomes(Kind::Replica, now);
        for member in self.members.values_mut() {
            member.is_replaced = is_leader && member.id == old;
        }
        self.get_mut(new).becomes(Kind::Primary, now);
        self.start_over();
        for id in self.ids(Kind::Replica) {
            self.tell(cx, Level::Notice, "+slave", id);
        }
        cx.save_config();
    }

    /// Forgets what was going on. The primary may be replaced again at once.
    fn start_over(&mut self) {
        (self.failover, self.not_before, self.agreed_down) = (None, None, None);
        (self.leader, self.rival_seen, self.lost_elections) = (None, None, 0);
        for member in self.members.values_mut() {
            member.moving = super::instance::Move::None;
            member.opinion.is_down = false;
        }
    }

    /// SENTINEL RESET: only the primary's address is still known.
    pub fn reset(&mut self, cx: &mut Context) {
        self.start_over();
        self.needs_words = false;
        for id in [self.ids(Kind::Replica), self.ids(Kind::Sentinel)].concat() {
            self.remove(cx, id);
        }
        let address = self.primary().address.clone();
        let fresh = cx.new_instance(Kind::Primary, &self.name, address);
        self.remove(cx, self.primary);
        self.primary = self.add(fresh);
        self.tell(cx, Level::Warning, "+reset-master", self.primary);
        cx.must_save = true;
    }
}
