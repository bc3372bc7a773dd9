//! Hello messages, by which sentinels discover each other and spread a group's configuration. They
//! are published on a channel of the monitored servers.

use super::address::Address;
use super::conf::SentinelId;
use super::context::EPOCH_MAX;
use super::event::Level;
use super::group::MEMBERS_MAX;
use super::instance::{Instance, InstanceId, Kind};
use super::links::{LinkId, Owner};
use super::machine::Machine;
use crate::base::Epoch;

/// A hello: a sentinel's address, ID and current epoch, and its configuration of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hello {
    sentinel: Address,
    id: SentinelId,
    epoch: Epoch,
    group: String,
    primary: Address,
    config_epoch: Epoch,
}

impl Hello {
    fn read(payload: &[u8]) -> Option<Hello> {
        let fields: Vec<&str> = std::str::from_utf8(payload).ok()?.split(',').collect();
        let &[ip, port, id, epoch, group, primary_host, primary_port, config_epoch] = &*fields
        else {
            return None;
        };
        let epoch_in =
            |text: &str| text.parse().ok().map(Epoch).filter(|epoch| *epoch <= EPOCH_MAX);
        Some(Hello {
            sentinel: Address::parse(ip, port)?,
            id: id.parse().ok()?,
            epoch: epoch_in(epoch)?,
            group: group.to_owned(),
            primary: Address::parse(primary_host, primary_port)?,
            config_epoch: epoch_in(config_epoch)?,
        })
    }
}

impl Machine {
    /// Handles a hello. A malformed one, or one for an unknown group, is ignored.
    pub(super) fn on_hello(&mut self, payload: &[u8]) {
        if let Some(hello) = Hello::read(payload) {
            self.apply_hello(hello);
        }
    }

    /// Handles a hello that was published on the server behind `link`.
    pub(super) fn on_hello_from_server(&mut self, link: LinkId, payload: &[u8]) {
        let Some(hello) = Hello::read(payload) else { return };
        if let Owner::Node { group } = &self.cx.links.get(link).owner
            && *group != hello.group
            && let Some(group) = self.groups.get_mut(group)
            && let Some(server) = group.members.values().find(|member| member.link == link)
        {
            let server = server.id;
            self.cx.can_use(&hello.primary.host);
            group.record_claim(&self.cx, server, &hello.group, &hello.primary);
        }
        self.apply_hello(hello);
    }

    fn apply_hello(&mut self, hello: Hello) {
        if hello.id == self.cx.my_id || !self.groups.contains_key(&hello.group) {
            return;
        }
        let is_resolved = self.cx.can_use(&hello.primary.host);
        if !self.cx.can_use(&hello.sentinel.host) {
            return;
        }
        let Some(from) = self.find_or_add_sender(&hello) else { return };
        let cx = &mut self.cx;
        let Some(group) = self.groups.get_mut(&hello.group) else { return };
        group.get_mut(from).last_hello = cx.now;
        // Adopt the config epoch too, because the next failover needs a higher epoch than that.
        group.adopt(cx, hello.epoch.max(hello.config_epoch));
        let is_known = |member: &Instance| member.address.is_spelled_like(&hello.primary);
        if hello.config_epoch > cx.epoch || !(is_resolved || group.members.values().any(is_known)) {
            group.get_mut(from).view = None;
            return;
        }
        let is_tie = hello.config_epoch == group.config_epoch;
        if hello.config_epoch > group.config_epoch
            || is_tie && group.yields_to(cx, from, &hello.primary)
        {
            group.adopt_config(cx, from, &hello.primary, hello.config_epoch);
        }
        group.record_view(cx, from, hello.primary, hello.config_epoch);
    }

    /// The instance for a hello's sender. A new sentinel is added, and a changed address is
    /// updated.
    fn find_or_add_sender(&mut self, hello: &Hello) -> Option<InstanceId> {
        let id = hello.id.to_string();
        let group = &self.groups[&hello.group];
        if let Some(known) = group.sentinel(&id) {
            if !self.cx.names.is_same(&group.get(known).address, &hello.sentinel) {
                self.relocate(&id, hello);
            }
            return Some(known);
        }
        let is_there = |other: &&Instance| self.cx.names.is_same(&other.address, &hello.sentinel);
        let replaced = group.of_kind(Kind::Sentinel).find(is_there);
        if let Some((replaced, run_id)) = replaced.map(|other| (other.id, other.run_id.clone())) {
            group.emit(&mut self.cx, Level::Notice, "+sentinel-invalid-addr", replaced);
            self.forget_sentinel(&run_id.unwrap_or_default());
        }
        self.add_sentinel(&id, hello)
    }

    fn add_sentinel(&mut self, id: &str, hello: &Hello) -> Option<InstanceId> {
        let group = self.groups.get_mut(&hello.group)?;
        if group.of_kind(Kind::Sentinel).count() >= MEMBERS_MAX {
            return None;
        }
        let new = group.add(self.cx.new_sentinel(id, hello.sentinel.clone()));
        group.emit(&mut self.cx, Level::Notice, "+sentinel", new);
        self.cx.save_soon();
        Some(new)
    }

    /// Updates a sentinel's address in all groups that know it.
    fn relocate(&mut self, id: &str, hello: &Hello) {
        let (host, port) = (&hello.sentinel.host, hello.sentinel.port);
        for group in self.groups.values_mut() {
            let Some(found) = group.sentinel(id) else { continue };
            group.get_mut(found).address = hello.sentinel.clone();
            if group.name == hello.group {
                self.cx.reconnect(group.get(found).link);
                let more = format!("ip {host} port {port} for {id}");
                let name = "+sentinel-address-switch";
                group.emit_with(&mut self.cx, Level::Notice, name, group.primary, &more);
            }
        }
        self.cx.save_soon();
    }

    fn forget_sentinel(&mut self, id: &str) {
        for group in self.groups.values_mut() {
            if let Some(gone) = group.sentinel(id) {
                group.remove(&mut self.cx, gone);
            }
        }
        self.cx.save_soon();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hello_needs_eight_valid_fields() {
        let id = "0e6396c7d6514c2af93504905764e8891d8f69a8";
        let read = |text: &str| Hello::read(text.as_bytes());
        let hello = read(&format!("127.0.0.1,26379,{id},1,mymaster,10.0.0.1,6379,3"));
        let hello = hello.expect("a valid hello");
        assert_eq!((hello.epoch, hello.config_epoch), (Epoch(1), Epoch(3)));
        assert_eq!(hello.primary, Address::new("10.0.0.1", 6379));
        for wrong in [
            String::new(),
            format!("127.0.0.1,26379,{id},1,mymaster,10.0.0.1,6379"),
            format!("127.0.0.1,26379,{id},1,mymaster,10.0.0.1,6379,3,4"),
            format!("127.0.0.1,0,{id},1,mymaster,10.0.0.1,6379,3"),
            format!("127.0.0.1,26379,{id},-1,mymaster,10.0.0.1,6379,3"),
            format!("127.0.0.1,26379,{id},{},mymaster,10.0.0.1,6379,3", u64::MAX),
            format!(",26379,{id},1,mymaster,10.0.0.1,6379,3"),
            "127.0.0.1,26379,me,1,mymaster,10.0.0.1,6379,3".to_owned(),
        ] {
            assert_eq!(read(&wrong), None, "{wrong}");
        }
    }
}
