//! SENTINEL MONITOR, REMOVE, RESET, FAILOVER, CKQUORUM and SIMULATE-FAILURE.

use super::super::address::Address;
use super::super::conf::{name_bytes, name_text, new_group};
use super::super::context::SimulatedCrash;
use super::super::election::Election;
use super::super::event::Level;
use super::super::instance::Kind;
use super::super::machine::Machine;
use super::super::selection::select_replica;
use super::{Answer, integer, saved, text, wrong};
use crate::base::glob;
use crate::resp::Value;

/// Maximum number of groups for SENTINEL MONITOR.
const GROUPS_MAX: usize = 10_000;

/// The crashes that can be simulated, by name.
const CRASHES: [(&str, SimulatedCrash); 2] = [
    ("crash-after-election", SimulatedCrash::AfterElection),
    ("crash-after-promotion", SimulatedCrash::AfterPromotion),
];

impl Machine {
    pub(super) fn monitor(
        &mut self,
        name: &[u8],
        host: &[u8],
        port: &[u8],
        quorum: &[u8],
    ) -> Answer {
        let quorum = integer(quorum).map_err(|_| wrong("Invalid quorum"))?;
        let port = integer(port).map_err(|_| wrong("Invalid port"))?;
        if quorum <= 0 {
            return Err(wrong("Quorum must be 1 or greater."));
        }
        let host = text(host);
        if !self.cx.names.knows(&host) {
            return Err(wrong("Invalid IP address or hostname specified"));
        }
        let port = u16::try_from(port).map_err(|_| wrong("Invalid port number."))?;
        if self.groups.len() >= GROUPS_MAX {
            return Err(wrong("Too many masters are monitored"));
        }
        let quorum = u32::try_from(quorum).map_err(|_| wrong("Invalid quorum"))?;
        let address = Address::new(host, port);
        let name = name_text(name);
        let mut group =
            new_group(&mut self.cx, &self.groups, &name, address, quorum).map_err(wrong)?;
        // Refuse votes up to the current epoch: this sentinel may have cast one for a removed group
        // of the same name.
        group.election = Election::after(self.cx.epoch);
        let more = format!("quorum {quorum}");
        group.emit_with(&mut self.cx, Level::Warning, "+monitor", group.primary, &more);
        self.groups.insert(name, group);
        self.cx.must_save = true;
        saved(Value::ok())
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Answer {
        self.group(name)?;
        let group = self.groups.remove(&name_text(name)).expect("looked up above");
        group.emit(&mut self.cx, Level::Warning, "-monitor", group.primary);
        group.members.values().for_each(|member| self.cx.forget(member));
        self.cx.must_save = true;
        saved(Value::ok())
    }

    pub(super) fn reset(&mut self, pattern: &[u8]) -> Answer {
        let matches = |name: &String| glob::matches(pattern, &name_bytes(name), false);
        let mut count = 0;
        for (_, group) in self.groups.iter_mut().filter(|(name, _)| matches(name)) {
            group.reset(&mut self.cx);
            count += 1;
        }
        saved(Value::Int(count))
    }

    pub(super) fn fail_over(&mut self, name: &[u8]) -> Answer {
        if self.group(name)?.failover.is_some() {
            return Err("INPROG Failover already in progress".to_owned());
        }
        if select_replica(self.group(name)?, &self.cx).is_none() {
            return Err("NOGOODSLAVE No suitable replica to promote".to_owned());
        }
        let group = self.groups.get_mut(&name_text(name)).expect("looked up above");
        group.force_failover(&mut self.cx);
        // Retry a failed save now, so that one save decides both the reply and the failover.
        self.cx.must_save |= self.cx.is_unsaved;
        group.advance(&mut self.cx);
        if group.must_announce_promotion() { saved(Value::ok()) } else { Ok(Value::ok().into()) }
    }

    /// SENTINEL CKQUORUM: whether a failover could be authorized if the primary went down.
    pub(super) fn check_quorum(&self, name: &[u8]) -> Answer {
        let group = self.group(name)?;
        let usable = 1 + group.of_kind(Kind::Sentinel).filter(|other| !other.is_down()).count();
        let mut missing = Vec::new();
        if usable < group.quorum as usize {
            missing.push(
                "Not enough available Sentinels to reach the specified quorum for this master",
            );
        }
        if usable < group.majority() {
            missing.push(
                "Not enough available Sentinels to reach the majority and authorize a failover",
            );
        }
        let missing_shard_votes = group.missing_shard_votes();
        missing.extend(missing_shard_votes.as_deref());
        if missing.is_empty() {
            let text = format!(
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            );
            return Ok(Value::Simple(text.into()).into());
        }
        Err(format!("NOQUORUM {usable} usable Sentinels. {}", missing.join(". ")))
    }

    pub(super) fn simulate_failure(&mut self, flags: &[&[u8]]) -> Answer {
        let mut crashes = Vec::new();
        for flag in flags {
            if flag.eq_ignore_ascii_case(b"help") {
                let names = CRASHES.iter().map(|(name, _)| Value::bulk(name.as_bytes()));
                return Ok(Value::Array(names.collect()).into());
            }
            let is_named = |(name, _): &&(&str, _)| flag.eq_ignore_ascii_case(name.as_bytes());
            let crash = CRASHES.iter().find(is_named);
            crashes.push(crash.ok_or_else(|| wrong("Unknown failure simulation specified"))?.1);
        }
        self.cx.crashes = crashes;
        Ok(Value::ok().into())
    }
}
