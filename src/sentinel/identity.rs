//! Server identity. An address does not identify a server: one process can have several addresses
//! or names, and a new process can take over an old address. Run ids and replication IDs do.

use super::address::Address;
use super::context::Context;
use super::event::Level;
use super::group::Group;
use super::instance::{Instance, InstanceId, Kind};

/// How many other names of one group a sentinel remembers.
const OTHER_NAMES_MAX: usize = 16;

impl Instance {
    /// Whether the latest INFO came from the process that a command would reach now.
    pub fn is_identified(&self, cx: &Context) -> bool {
        let connection = cx.links.get(self.link).connection();
        connection.is_some() && connection == self.report.connection
    }

    /// Whether both entries are one process.
    pub fn is_alias_of(&self, other: &Instance) -> bool {
        self.run_id.is_some() && self.run_id == other.run_id
    }
}

impl Group {
    /// Records the run id from INFO. A new process inherits nothing from the previous one.
    pub fn record_process(&mut self, cx: &mut Context, id: InstanceId, run_id: Option<&str>) {
        let Some(run_id) = run_id else { return };
        let member = self.get_mut(id);
        let before = member.run_id.replace(run_id.to_owned());
        if before.is_none_or(|before| before == run_id) {
            return;
        }
        member.is_claimed = false;
        member.is_refusal_logged = false;
        member.is_replaced = false;
        member.report.offset = 0;
        if member.kind == Kind::Primary {
            member.rebooted = Some(cx.now);
        } else {
            member.report.role_since = cx.now;
            member.report.primary_since = cx.now;
        }
        self.emit(cx, Level::Notice, "+reboot", id);
        self.record_restart_in_failover(cx, id);
    }

    /// Handles a hello about another group, received from the server `id` of this group.
    pub fn record_claim(
        &mut self,
        cx: &Context,
        id: InstanceId,
        name: &str,
        their_primary: &Address,
    ) {
        let server = self.get(id);
        let is_theirs = |address: &Address| cx.names.is_same(address, their_primary);
        let serves_them = server.report.primary.iter().chain([&server.address]).any(is_theirs);
        if !serves_them || self.other_names.contains(name) {
            return;
        }
        if !is_theirs(self.address()) {
            self.get_mut(id).is_claimed = true;
        } else if id != self.primary && self.other_names.len() < OTHER_NAMES_MAX {
            // Both groups have this replica and its primary, so they are the same. The other name's
            // sentinels may miss a failover, and keep announcing the former primary.
            self.other_names.insert(name.to_owned());
        }
    }

    /// Whether the server at this entry's address belongs to another group, as far as is known.
    pub fn is_foreign(&self, server: &Instance) -> bool {
        let data = &server.report.dataset;
        (server.is_claimed || (server.is_unproven && !data.is_empty()))
            && !data.is_related(&self.primary().report.dataset)
    }

    /// Checks a server that was listed before a hello announced a previously unknown primary. The
    /// two may belong to different deployments with the same group name, so the server is forgotten
    /// if it has unrelated data. Returns whether it was forgotten.
    pub fn forget_if_unrelated(&mut self, cx: &mut Context, id: InstanceId) -> bool {
        let server = self.get(id);
        let primary = self.primary();
        if !server.is_unproven || !primary.is_identified(cx) || self.failover.is_some() {
            return false;
        }
        let is_unrelated = primary.report.dataset.replid.is_some() && self.is_foreign(server);
        self.get_mut(id).is_unproven = false;
        if is_unrelated {
            self.emit_with(
                cx,
                Level::Warning,
                "-slave",
                id,
                "#its data is unrelated to the master",
            );
            self.remove(cx, id);
            cx.save_soon();
        }
        is_unrelated
    }

    /// The reason why `server` must not be made a replica of `primary`, if there is one.
    pub fn veto(
        &self,
        cx: &Context,
        server: &Instance,
        primary: &Instance,
    ) -> Option<&'static str> {
        if server.is_alias_of(primary) || cx.names.is_same(&server.address, &primary.address) {
            return Some("it is the master under another address");
        }
        self.is_foreign(server).then_some("it belongs to another master")
    }

    /// Whether replicating from the primary would replace data with an unrelated, empty dataset.
    /// A primary that was promoted from this data and emptied by its clients does not count.
    pub fn would_wipe(&self, server: &Instance) -> bool {
        let source = &self.primary().report.dataset;
        let data = &server.report.dataset;
        source.is_empty() && !data.is_empty() && !source.continues(data)
    }
}
