//! The nodes of an overview, and which of them may receive the password. No I/O.
//!
//! One node, the *witness*, lists the others: the entry node, or another node while the entry node
//! does not answer.

use std::time::{Duration, Instant};

use super::readings::Readings;
use crate::base::SlotSet;
use crate::tools::client::{Address, Health, Info, Member, property};
use crate::tools::cluster::health::Finding;

/// How long a standalone replica stays listed after it has left its primary.
const DEPARTED_FOR: Duration = Duration::from_secs(300);

/// A node, as the witness reports it.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    /// The node ID in a cluster, otherwise the address.
    pub id: String,
    pub address: Address,
    pub is_entry: bool,
    pub is_replica: bool,
    /// The ID of a replica's primary.
    pub primary: Option<String>,
    pub slots: SlotSet,
    /// The name under which a sentinel monitors it.
    pub name: Option<String>,
    pub may_dial: bool,
    /// Why the witness considers it down.
    pub trouble: Option<String>,
    /// The line about a standalone replica in its primary's INFO.
    pub replica_line: Option<String>,
    /// What a sentinel knows about a primary's problems.
    pub findings: Vec<Finding>,
    listed_at: Instant,
}

impl Listed {
    fn new(address: Address, now: Instant) -> Listed {
        Listed {
            id: address.to_string(),
            address,
            is_entry: false,
            is_replica: false,
            primary: None,
            slots: SlotSet::empty(),
            name: None,
            may_dial: false,
            trouble: None,
            replica_line: None,
            findings: Vec::new(),
            listed_at: now,
        }
    }

    pub(super) fn entry(address: &Address, now: Instant) -> Listed {
        Listed { is_entry: true, may_dial: true, ..Listed::new(address.clone(), now) }
    }
}

/// The nodes of a cluster. A node may be dialled only while the witness has a working bus link to
/// it: another program may listen at the address of a failed node. Nodes in handshake are left out,
/// because their identity is unverified.
pub(super) fn of_cluster(view: &[Member], entry: &Listed, now: Instant) -> Vec<Listed> {
    let witness = view.iter().find(|member| member.is_myself).map(Member::name).unwrap_or_default();
    let listed = |member: &Member| {
        let trouble = match member.health {
            _ if member.is_myself => None,
            Health::Fine if member.connected => None,
            Health::Fine | Health::Handshake => Some(format!("{witness} has no bus link to it")),
            Health::Suspected => Some(format!("{witness} flags it as PFAIL")),
            Health::Failed => Some("the cluster has marked it as FAIL".to_owned()),
            Health::Unknown => Some("no node knows its address".to_owned()),
        };
        let id = member.id.to_string();
        Listed {
            is_entry: id == entry.id,
            id,
            is_replica: member.is_replica,
            primary: member.primary.map(|id| id.to_string()),
            slots: member.slots.clone(),
            may_dial: trouble.is_none(),
            trouble,
            ..Listed::new(member.address.clone(), now)
        }
    };
    view.iter().filter(|member| member.health != Health::Handshake).map(listed).collect()
}

/// A standalone primary with its replicas, or a replica with its primary.
///
/// An administrator has configured a replica's primary. In contrast, every client that may
/// replicate chooses the address under which it is listed, so a replica is dialled only if
/// `trusts_replicas`.
pub(super) fn of_standalone(
    mut entry: Listed,
    info: &Info,
    known: &[Listed],
    trusts_replicas: bool,
) -> Vec<Listed> {
    let now = entry.listed_at;
    if info.is_replica() {
        let port = info.text("master_port").parse().unwrap_or(0);
        let address = Address::new(info.text("master_host"), port);
        let primary = Listed { may_dial: true, ..Listed::new(address, now) };
        (entry.is_replica, entry.primary) = (true, Some(primary.id.clone()));
        return if primary.id == entry.id { vec![entry] } else { vec![primary, entry] };
    }
    let replica = |line: &str| {
        let address = Address::new(property(line, "ip")?, property(line, "port")?.parse().ok()?);
        Some(Listed {
            is_replica: true,
            primary: Some(entry.id.clone()),
            may_dial: trusts_replicas,
            replica_line: Some(line.to_owned()),
            ..Listed::new(address, now)
        })
    };
    let connected = info.numbered("slave").filter_map(replica).filter(|it| it.address.port != 0);
    let is_recent = |one: &&Listed| one.is_replica && now - one.listed_at < DEPARTED_FOR;
    let departed = known.iter().filter(is_recent).map(|one| Listed {
        may_dial: false,
        trouble: Some("it is no longer connected to its primary".to_owned()),
        ..one.clone()
    });
    let mut all: Vec<Listed> = [entry.clone()].into_iter().chain(connected).collect();
    all.extend(departed);
    // The sort is stable, so the first of equal IDs stays.
    all.sort_by(|a, b| a.id.cmp(&b.id));
    all.dedup_by(|a, b| a.id == b.id);
    all
}

/// A sentinel and the primaries that it monitors. The primaries have their own ACL users, so none
/// is dialled.
pub(super) fn of_sentinel(entry: Listed, info: &Info, readings: &Readings) -> Vec<Listed> {
    let now = entry.listed_at;
    let primary = |line: &str| {
        let name = property(line, "name")?;
        let status = property(line, "status")?;
        let findings = readings.groups.get(name).into_iter().flat_map(|it| it.values().flatten());
        Some(Listed {
            findings: findings.cloned().collect(),
            id: format!("monitored {name}"),
            name: Some(name.to_owned()),
            trouble: (status != "ok").then(|| format!("the sentinel flags it as {status}")),
            ..Listed::new(property(line, "address")?.parse().ok()?, now)
        })
    };
    [entry].into_iter().chain(info.numbered("master").filter_map(primary)).collect()
}
