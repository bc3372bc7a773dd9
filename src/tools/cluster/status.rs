//! A node's state beyond the topology: INFO, settings, users, functions and slot migrations.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sha1::{Digest, Sha1};

use super::address::Address;
use super::error::ToolError;
use super::link::{Link, Login, split_args};
use super::mover::Job;
use super::topology::{Node, Topology};
use super::{discovery, users};
use crate::base::{NodeId, SlotSet};
use crate::resp::Value;

/// How long a replica may take to reconnect, or to reach its primary's offset, without a finding.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// A reply, or the reason why the node did not give it.
pub(super) type Probed<T> = Result<T, String>;
/// Settings, users or function libraries: a comparable value for each name.
pub(super) type Named = BTreeMap<String, String>;
/// The status of each node that answered CLUSTER NODES.
pub(super) type Statuses = BTreeMap<NodeId, Status>;

/// The fields of INFO and CLUSTER INFO.
#[derive(Clone, Debug, Default)]
pub(super) struct Info(Named);

/// Everything that `check` reads from one node.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub info: Probed<Info>,
    pub settings: Probed<Named>,
    pub users: Probed<Named>,
    pub functions: Probed<Named>,
    pub migrations: Probed<Vec<Migration>>,
}

/// An atomic slot migration that a node is sending.
#[derive(Clone, Debug)]
pub(super) struct Migration {
    pub target: Option<NodeId>,
    pub slots: String,
    pub is_paused: bool,
}

impl Info {
    pub(super) fn parse(text: &str) -> Info {
        let fields = text.lines().filter_map(|line| line.trim_end().split_once(':'));
        Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// # Errors
    /// If the node does not answer or refuses INFO.
    pub(super) fn read(link: &mut Link) -> Result<Info, ToolError> {
        let mut text = lossy(&query(link, "INFO")?);
        // Redis refuses CLUSTER INFO while it loads.
        let cluster = link.call(&["CLUSTER", "INFO"])?;
        if cluster.error().is_none() {
            text = format!("{text}\n{}", lossy(&cluster));
        }
        Ok(Info::parse(&text))
    }

    /// [`Info::read`] on a new connection with a short timeout.
    pub(super) fn fetch(address: &Address, login: &Login) -> Probed<Info> {
        let link = Link::open(address, login, discovery::REPLY_TIMEOUT);
        link.and_then(|mut link| Info::read(&mut link)).map_err(|error| discovery::reason(&error))
    }

    /// A field's value; empty if the node does not report the field.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// A field's value; 0 if it is missing or negative.
    pub(super) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// The product's name and version.
    pub(super) fn product(&self) -> (&'static str, &str) {
        let version = |name| (name, self.text(&format!("{name}_version")));
        let mut versions = ["redpoll", "valkey"].into_iter().map(version);
        versions.find(|(_, version)| !version.is_empty()).unwrap_or_else(|| version("redis"))
    }

    /// The number of keys in all databases.
    pub(super) fn keys(&self) -> u64 {
        self.keyspace_total("keys=")
    }

    /// The number of keys with a TTL.
    pub(super) fn volatile_keys(&self) -> u64 {
        self.keyspace_total("expires=")
    }

    /// The number of keys without a TTL.
    pub(super) fn persistent_keys(&self) -> u64 {
        self.keys().saturating_sub(self.volatile_keys())
    }

    fn keyspace_total(&self, prefix: &str) -> u64 {
        let databases = self.0.iter().filter(|(name, _)| name.starts_with("db"));
        let count =
            |line: &str| line.split(',').find_map(|it| it.strip_prefix(prefix)?.parse().ok());
        databases.filter_map(|(_, line)| count(line)).fold(0, u64::saturating_add)
    }

    pub(super) fn is_replica(&self) -> bool {
        self.text("role") == "slave"
    }

    pub(super) fn is_linked(&self) -> bool {
        self.text("master_link_status") == "up"
    }

    pub(super) fn is_loading(&self) -> bool {
        self.number("loading") == 1
    }

    /// The replication offset that the node has applied.
    pub(super) fn offset(&self) -> u64 {
        self.number(if self.is_replica() { "slave_repl_offset" } else { "master_repl_offset" })
    }

    /// Whether this replica's link has not been up since it started or got its primary.
    pub(super) fn never_synced(&self) -> bool {
        self.text("master_link_down_since_seconds") == "-1"
    }

    /// Whether this replica has a complete, though possibly outdated, copy of its primary's data.
    pub(super) fn has_copy(&self) -> bool {
        let was_flushed =
            self.keys() == 0 && (self.offset() <= 1 || self.number("master_sync_in_progress") == 1);
        self.is_linked() || !(self.never_synced() || self.is_loading() || was_flushed)
    }

    /// Whether this member of a shard with `min-replicas-to-ack` has all that it acknowledged.
    pub(super) fn is_intact(&self) -> bool {
        self.number("shard_whole") == 1
    }

    /// Describes a replica whose link is down, as text that follows its name: "has never synced
    /// ...".
    pub(super) fn link_problem(&self, primary: &str) -> Option<String> {
        let state = match () {
            () if self.is_linked() => return None,
            () if self.is_loading() => {
                format!("is loading its dataset ({}%)", self.number_text("loading_loaded_perc"))
            }
            () if self.number("master_sync_in_progress") == 1 => {
                let bytes = super::show::bytes(self.number("master_sync_read_bytes"));
                format!("is in a full sync with {primary} ({bytes} received)")
            }
            () if self.never_synced() => {
                format!("has never synced with {primary}: its replication link is down")
            }
            () => {
                let seconds = self.number("master_link_down_since_seconds");
                format!("has had its replication link to {primary} down for {seconds} s")
            }
        };
        Some(match self.text("master_link_down_reason") {
            "" => state,
            reason => format!("{state} (last error: {reason})"),
        })
    }

    fn number_text(&self, name: &str) -> &str {
        Some(self.text(name).trim_end_matches('%')).filter(|text| !text.is_empty()).unwrap_or("0")
    }

    /// Whether a node is on the member list of this node's shard (`min-replicas-to-ack`).
    pub(super) fn lists_member(&self, id: NodeId) -> bool {
        self.members().any(|member| member == id)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.text("shard_members").split(',').filter_map(|id| id.parse().ok())
    }

    /// Whether so many members of this primary's shard are gone that the rest can neither
    /// acknowledge a write nor agree on a new member list.
    pub(super) fn lacks_members(&self, topology: &Topology) -> bool {
        let answering = self.members().filter(|id| topology.node(*id).is_some()).count();
        self.members().next().is_some() && answering as u64 <= self.number("shard_acks_needed")
    }

    /// The slots that this primary has released, with the target whose decision they wait for.
    pub(super) fn released_slots(&self) -> Vec<(NodeId, SlotSet)> {
        let transfer = |text: &str| {
            let (target, slots) = text.split_once('=')?;
            Some((target.parse().ok()?, super::ranges::parse(&slots.replace('+', ",")).ok()?))
        };
        self.text("cluster_slots_released").split(',').filter_map(transfer).collect()
    }

    /// The slots that this primary's log owns although another shard claims them.
    pub(super) fn slots_in_conflict(&self) -> SlotSet {
        self.slots("cluster_slots_in_conflict")
    }

    /// This primary's slots that are MIGRATING to a shard of which it knows no primary.
    pub(super) fn slots_without_target(&self) -> SlotSet {
        self.slots("cluster_slots_without_target")
    }

    fn slots(&self, field: &str) -> SlotSet {
        let text = self.text(field).replace('+', ",");
        super::ranges::parse(&text).unwrap_or_else(|_| SlotSet::empty())
    }

    /// Whether CLUSTER FORGET makes this primary replace a member without the member's help.
    /// Release 52ac145 does not.
    pub(super) fn replaces_lost_members(&self) -> bool {
        !self.text("shard_protocol").is_empty()
    }

    /// Whether this primary's shard has more members than it needs to acknowledge a write.
    pub(super) fn has_spare_member(&self) -> bool {
        self.members().count() as u64 > self.number("shard_acks_needed").saturating_add(1)
    }
}

impl Status {
    /// Reads a node's status. Never waits for a node that is loading.
    pub(super) fn fetch(address: &Address, login: &Login) -> Status {
        let mut link = Link::open(address, login, discovery::REPLY_TIMEOUT)
            .map_err(|error| discovery::reason(&error));
        let info = probe(&mut link, Info::read);
        let is_loading = info.as_ref().is_ok_and(Info::is_loading);
        Status {
            info,
            settings: probe(&mut link, |link| settings(link, "*")),
            users: probe(&mut link, |link| Ok(users::comparable(&users::list(link)?))),
            functions: probe(&mut link, functions),
            migrations: if is_loading { Ok(Vec::new()) } else { probe(&mut link, migrations) },
        }
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.as_ref().ok()?.get(name).map(String::as_str)
    }
}

/// Runs one query. After a timeout or a broken connection, later queries fail at once.
fn probe<T>(
    link: &mut Probed<Link>,
    read: impl FnOnce(&mut Link) -> Result<T, ToolError>,
) -> Probed<T> {
    let result = read(link.as_mut().map_err(|why| why.clone())?);
    if let Err(error @ ToolError::Unreachable { .. }) = &result {
        *link = Err(discovery::reason(error));
    }
    result.map_err(|error| discovery::reason(&error))
}

/// Reads the status of every node that answered.
pub(super) fn fetch_all(topology: &Topology, login: &Login) -> Statuses {
    let fetch = |node: &Node| (node.me.id, Status::fetch(&node.me.address, login));
    discovery::in_parallel(&topology.nodes, fetch).into_iter().collect()
}

/// Re-reads INFO, for [`GRACE`] at most, of nodes that are disconnected, behind, or see the cluster
/// as down. A replica that is then still behind its primary's first offset lags by that long.
pub(super) fn settle(topology: &Topology, login: &Login, statuses: &mut Statuses) {
    let until = Instant::now() + GRACE;
    while Instant::now() < until {
        let info = |id| statuses.get(&id).and_then(|status: &Status| status.info.as_ref().ok());
        let is_unsettled = |node: &&Node| {
            let primary = node.me.primary.and_then(info);
            info(node.me.id).is_some_and(|own| {
                own.text("cluster_state") == "fail"
                    || primary
                        .is_some_and(|other| !own.is_linked() || own.offset() < other.offset())
            })
        };
        let unsettled: Vec<&Node> = topology.nodes.iter().filter(is_unsettled).collect();
        if unsettled.is_empty() {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
        let fetch = |node: &&Node| (node.me.id, Info::fetch(&node.me.address, login));
        for (id, info) in discovery::in_parallel(&unsettled, fetch) {
            statuses.entry(id).and_modify(|status| status.info = info);
        }
    }
}

/// Sends a command that must succeed. Unlike [`Link::ask`], it does not wait for a loading node.
///
/// # Errors
/// If the node does not answer or refuses.
pub(super) fn query(link: &mut Link, line: &str) -> Result<Value, ToolError> {
    let command = split_args(line);
    let reply = link.call(&command)?;
    match reply.error() {
        Some(error) => Err(link.refusal(&command, error)),
        None => Ok(reply),
    }
}

pub(super) fn lossy(value: &Value) -> String {
    String::from_utf8_lossy(value.text().unwrap_or_default()).into_owned()
}

/// The value of a name in a flat array of names and values.
pub(super) fn field<'a>(pairs: &'a Value, name: &str) -> Option<&'a Value> {
    let mut pairs = pairs.items()?.chunks_exact(2);
    pairs.find(|pair| pair[0].text() == Some(name.as_bytes())).map(|pair| &pair[1])
}

/// The settings whose names match a glob pattern.
///
/// # Errors
/// If the node does not answer or refuses CONFIG GET.
pub(super) fn settings(link: &mut Link, pattern: &str) -> Result<Named, ToolError> {
    let reply = query(link, &format!("CONFIG GET {pattern}"))?;
    let pairs = reply.items().unwrap_or_default().chunks_exact(2);
    Ok(pairs.map(|pair| (lossy(&pair[0]), lossy(&pair[1]))).collect())
}

/// The code of each function library.
///
/// # Errors
/// If the node does not answer or refuses.
pub(super) fn libraries(link: &mut Link) -> Result<BTreeMap<String, Vec<u8>>, ToolError> {
    let reply = query(link, "FUNCTION LIST WITHCODE")?;
    let entry = |library: &Value| {
        let code = field(library, "library_code")?.text()?;
        Some((lossy(field(library, "library_name")?), code.to_vec()))
    };
    let libraries = reply.items().and_then(|items| items.iter().map(entry).collect());
    libraries.ok_or_else(|| link.strange("FUNCTION LIST"))
}

/// The digest of each function library's code.
fn functions(link: &mut Link) -> Result<Named, ToolError> {
    let digest = |(name, code): (String, Vec<u8>)| (name, format!("{:x}", Sha1::digest(code)));
    Ok(libraries(link)?.into_iter().map(digest).collect())
}

fn migrations(link: &mut Link) -> Result<Vec<Migration>, ToolError> {
    let jobs = match Job::list(link) {
        Err(ToolError::Refused { answer, .. }) if answer.to_lowercase().contains("unknown sub") => {
            Vec::new()
        }
        jobs => jobs?,
    };
    let running = jobs.iter().filter(|job| job.is_export() && !job.is_over());
    let migration = |job: &Job| Migration {
        target: job.text("target_node").parse().ok(),
        slots: job.text("slot_ranges"),
        is_paused: job.is_paused(),
    };
    Ok(running.map(migration).collect())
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
