//! The fields of INFO and CLUSTER INFO, and what they say about a node.

use std::collections::BTreeMap;

use super::reply::lossy;
use super::{Address, Failure, Link, Login, ToolError, Topology, discovery, ranges};
use crate::base::{NodeId, SlotSet};
use crate::cluster::placement::{
    Cause, Declaration, Failure as MoveFailure, Name, Placement, Record,
};
use crate::cluster::survival::ShardQuorum;
use crate::config::deployment::{Deployment, Kind};
use crate::resp::Value;
use crate::shard::Term;

/// A node's fields by name.
#[derive(Clone, Debug, Default)]
pub struct Info(BTreeMap<String, String>);

/// A value in a field of the form `a=1,b=2`.
pub fn property<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

impl Info {
    pub fn parse(text: &str) -> Info {
        let fields = text.lines().filter_map(|line| line.trim_end().split_once(':'));
        Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The fields of all these replies. An error reply has none.
    pub fn of<'a>(replies: impl IntoIterator<Item = &'a Value>) -> Info {
        Info(replies.into_iter().flat_map(|reply| Info::parse(&lossy(reply)).0).collect())
    }

    /// The default sections of INFO, and CLUSTER INFO, which Redis refuses while it loads.
    ///
    /// # Errors
    /// If the node does not answer or refuses INFO.
    pub fn read(link: &mut Link) -> Result<Info, ToolError> {
        let mut info = Info::of([&link.query(&["INFO"])?, &link.call(&["CLUSTER", "INFO"])?]);
        if info.product().0 == "redis" && info.number("unexpected_error_replies") > 0 {
            info.0.extend(Info::section(link, "commandstats")?.0);
        }
        info.with_database_limits(link)
    }

    /// Adds the section `dbstats` if the node may have limits for its databases, or whole ones.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn with_database_limits(mut self, link: &mut Link) -> Result<Info, ToolError> {
        let is_needed = self.number("maxmemory") > 0 || self.number("placement_version") > 0;
        if is_needed && !self.text("node_maxmemory_policy").is_empty() {
            self.0.extend(Info::section(link, "dbstats")?.0);
        }
        Ok(self)
    }

    /// One section of INFO; empty if the node refuses the command.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn section(link: &mut Link, name: &str) -> Result<Info, ToolError> {
        Ok(Info::of([&link.call(&["INFO", name])?]))
    }

    /// [`Info::read`] on a new connection with a short timeout.
    pub fn fetch(address: &Address, login: &Login) -> Result<Info, Failure> {
        let link = Link::open(address, login, discovery::REPLY_TIMEOUT);
        link.and_then(|mut link| Info::read(&mut link)).map_err(Failure::from)
    }

    /// A field's value; empty if the node does not report the field.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// A field's value; 0 if it is missing or negative.
    pub fn number(&self, name: &str) -> u64 {
        self.reported(name).unwrap_or(0)
    }

    /// A field's value; `None` if it is missing or negative.
    pub fn reported(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// A numeric [`property`] of a field; 0 if it is missing.
    pub fn count(&self, field: &str, name: &str) -> u64 {
        property(self.text(field), name).and_then(|count| count.parse().ok()).unwrap_or(0)
    }

    /// The names of the fields that start with `prefix`, each with and without the prefix.
    pub fn names(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        self.0.keys().filter_map(move |name| Some((name.as_str(), name.strip_prefix(prefix)?)))
    }

    /// The values of the fields `prefix0`, `prefix1` and so on.
    pub fn numbered(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let lines = (0_usize..).map(move |index| self.text(&format!("{prefix}{index}")));
        lines.take_while(|line| !line.is_empty())
    }

    /// The number of keys in each database that the node lists.
    pub fn databases(&self) -> BTreeMap<u32, u64> {
        let keys =
            |(name, number): (_, &str)| Some((number.parse().ok()?, self.count(name, "keys")));
        self.names("db").filter_map(keys).collect()
    }

    /// `None` for a node of release 0.7.0, Redis or Valkey.
    pub fn deployment(&self) -> Option<Deployment> {
        Some(Deployment {
            kind: Kind::named(self.text("deployment"))?,
            acks: self.text("deployment_acks").parse().ok()?,
            gives_up_data: self.reported("deployment_gives_up_data")? == 1,
        })
    }

    /// The setting `maxmemory-policy`. In redpoll, the field of that name depends on the database.
    pub fn node_policy(&self) -> &str {
        match self.text("node_maxmemory_policy") {
            "" => self.text("maxmemory_policy"),
            policy => policy,
        }
    }

    /// The eviction policy in force for a database. See [`Info::with_database_limits`].
    pub fn policy_of(&self, database: u32) -> &str {
        property(self.text(&format!("dbstat_db{database}")), "policy").unwrap_or(self.node_policy())
    }

    /// The product's name and version.
    pub fn product(&self) -> (&'static str, &str) {
        let version = |name| (name, self.text(&format!("{name}_version")));
        let mut versions = ["redpoll", "valkey"].into_iter().map(version);
        versions.find(|(_, version)| !version.is_empty()).unwrap_or_else(|| version("redis"))
    }

    /// The number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.keyspace_total("keys")
    }

    /// The number of keys with a TTL.
    pub fn volatile_keys(&self) -> u64 {
        self.keyspace_total("expires")
    }

    /// The number of keys without a TTL.
    pub fn persistent_keys(&self) -> u64 {
        self.keys().saturating_sub(self.volatile_keys())
    }

    fn keyspace_total(&self, name: &str) -> u64 {
        // The section `dbstats` has fields such as `dbstat_db0`, which count the same keys.
        let databases = self.names("db").filter(|(_, number)| number.parse::<u32>().is_ok());
        databases.map(|(field, _)| self.count(field, name)).fold(0, u64::saturating_add)
    }

    /// The number of replicated commands that have failed, without CLUSTER SETSLOT, which a Redis
    /// replica refuses without harm to its keys.
    pub fn failed_replicated_commands(&self) -> u64 {
        let refused = self.count("cmdstat_cluster|setslot", "failed_calls");
        self.number("unexpected_error_replies").saturating_sub(refused)
    }

    /// The node's placement, without its open move. It is empty for other servers and releases.
    pub fn placement(&self) -> Placement {
        let record = |(field, number): (&str, &str)| {
            let text = |name| property(self.text(field), name).unwrap_or_default();
            let name = |field| Name::of(text(field).as_bytes());
            let record = Record {
                is_whole: text("placement") == "whole",
                declaration: match text("declared") {
                    "operator" => Some(Declaration::Operator),
                    "too-large" => Some(Declaration::TooLarge),
                    _ => None,
                },
                cause: Cause { user: name("user"), command: name("command") },
                moves: text("moves").parse().ok()?,
                failure: MoveFailure::NAMES
                    .iter()
                    .find(|it| it.1 == text("failure"))
                    .map(|it| it.0),
                failures: 0,
            };
            Some((number.parse().ok()?, record))
        };
        let databases = self.names("placement_db").filter_map(record).collect();
        Placement { version: self.number("placement_version"), databases, open: None }
    }

    pub fn is_moving(&self, database: u8) -> bool {
        self.count(&format!("placement_db{database}"), "moving") == 1
    }

    pub fn has_autopilot(&self) -> bool {
        !self.text("autopilot_state").is_empty()
    }

    pub fn is_replica(&self) -> bool {
        self.text("role") == "slave"
    }

    pub fn is_linked(&self) -> bool {
        self.text("master_link_status") == "up"
    }

    pub fn is_loading(&self) -> bool {
        self.number("loading") == 1
    }

    /// The replication offset that the node has applied.
    pub fn offset(&self) -> u64 {
        self.number(if self.is_replica() { "slave_repl_offset" } else { "master_repl_offset" })
    }

    /// Whether this replica's link has not been up since it started or got its primary.
    pub fn never_synced(&self) -> bool {
        self.text("master_link_down_since_seconds") == "-1"
    }

    /// Whether this replica has a complete, though possibly outdated, copy of its primary's data.
    pub fn has_copy(&self) -> bool {
        let was_flushed =
            self.keys() == 0 && (self.offset() <= 1 || self.number("master_sync_in_progress") == 1);
        self.is_linked() || !(self.never_synced() || self.is_loading() || was_flushed)
    }

    /// Whether this shard member (`min-replicas-to-ack`) still has every write it acknowledged.
    pub fn is_intact(&self) -> bool {
        self.number("shard_whole") == 1
    }

    /// The last term in this shard member's log. Unlike `shard_term`, it does not rise when an
    /// outdated node campaigns.
    pub fn log_term(&self) -> Option<Term> {
        self.text("shard_log_term").parse().ok()
    }

    /// Whether a node is on the member list of this node's shard (`min-replicas-to-ack`).
    pub fn lists_member(&self, id: NodeId) -> bool {
        self.members().any(|member| member == id)
    }

    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.text("shard_members").split(',').filter_map(|id| id.parse().ok())
    }

    /// The quorums of that member list.
    pub fn shard_quorum(&self) -> ShardQuorum {
        let acks = self.text("shard_acks_needed").parse().unwrap_or(0);
        ShardQuorum { members: self.members().count(), acks }
    }

    /// Whether so many members of this primary's shard are gone that the rest can neither
    /// acknowledge a write nor agree on a new member list.
    pub fn lacks_members(&self, topology: &Topology) -> bool {
        let answering = self.members().filter(|id| topology.node(*id).is_some()).count();
        self.members().next().is_some() && answering < self.shard_quorum().to_write()
    }

    /// The slots that this primary has released in a migration, grouped by the target that has yet
    /// to accept or reject them.
    pub fn released_slots(&self) -> Vec<(NodeId, SlotSet)> {
        let transfer = |text: &str| {
            let (target, slots) = text.split_once('=')?;
            Some((target.parse().ok()?, ranges::parse(&slots.replace('+', ",")).ok()?))
        };
        self.text("cluster_slots_released").split(',').filter_map(transfer).collect()
    }

    /// The slots that this shard owns according to its replication log, but another shard claims.
    pub fn slots_in_conflict(&self) -> SlotSet {
        self.slots("cluster_slots_in_conflict")
    }

    /// This primary's slots that are MIGRATING to a shard of which it knows no primary.
    pub fn slots_without_target(&self) -> SlotSet {
        self.slots("cluster_slots_without_target")
    }

    fn slots(&self, field: &str) -> SlotSet {
        let text = self.text(field).replace('+', ",");
        ranges::parse(&text).unwrap_or_else(|_| SlotSet::empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_completed_a_sync_has_the_data() {
        let replica =
            |fields: &str| Info::parse(&format!("role:slave {fields}").replace(' ', "\n"));
        let lost_link = "master_link_down_since_seconds:9 slave_repl_offset:70";
        assert!(replica("master_link_status:up").has_copy());
        assert!(replica(lost_link).has_copy(), "the shard is empty");
        assert!(replica(&format!("{lost_link} master_sync_in_progress:1 db0:keys=1")).has_copy());
        assert!(!replica(&format!("{lost_link} master_sync_in_progress:1")).has_copy());
        assert!(!replica(&format!("{lost_link} loading:1 db0:keys=1")).has_copy());
        assert!(!replica("master_link_down_since_seconds:9 slave_repl_offset:1").has_copy());
        assert!(!replica("master_link_down_since_seconds:-1 db0:keys=5,expires=0").has_copy());
    }
}
