//! A node's state beyond the topology: INFO, settings, users, functions and slot migrations.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sha1::{Digest, Sha1};

use super::settings::{self, Settings};
use super::users;
use crate::base::NodeId;
use crate::config::deployment::Deployment;
use crate::tools::client::{
    Address, Failure, FailureKind, Info, Job, Link, Login, Node, ToolError, Topology, discovery,
    reply,
};

/// How long a replica may take to reconnect, or to reach its primary's offset, without a finding.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// A reply, or the reason why the node did not give it.
pub(super) type Probed<T> = Result<T, Failure>;
/// Users or function libraries: a comparable value for each name.
pub(super) type Named = BTreeMap<String, String>;
/// The status of each node that answered CLUSTER NODES.
pub(super) type Statuses = BTreeMap<NodeId, Status>;

/// Everything that `check` reads from one node.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub info: Probed<Info>,
    pub settings: Probed<Settings>,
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
}

impl Status {
    /// Reads a node's status. Never waits for a node that is loading.
    pub(super) fn fetch(address: &Address, login: &Login) -> Status {
        Status::fetch_unless(address, login, |_| false)
    }

    /// [`Status::fetch`], without the parts whose commands are known to be denied. `is_denied` gets
    /// a command's name in ACL rules.
    pub(super) fn fetch_unless(
        address: &Address,
        login: &Login,
        is_denied: impl Fn(&str) -> bool,
    ) -> Status {
        let permit = |name: &str| match is_denied(name) {
            true => Err(FailureKind::Denied.because(format!("this user lacks +{name}"))),
            false => Ok(()),
        };
        let mut link = Link::open(address, login, discovery::REPLY_TIMEOUT).map_err(Failure::from);
        let info = permit("info").and(permit("cluster|info"));
        let info = info.and_then(|()| probe(&mut link, Info::read));
        let is_loading = info.as_ref().is_ok_and(Info::is_loading);
        let settings = |link: &mut Link| Settings::read(link, &["*"]);
        let users = |link: &mut Link| Ok(users::comparable(&users::list(link)?));
        Status {
            info,
            settings: permit("config|get").and_then(|()| probe(&mut link, settings)),
            users: permit("acl|list").and_then(|()| probe(&mut link, users)),
            functions: permit("function|list").and_then(|()| probe(&mut link, functions)),
            migrations: permit("cluster|getslotmigrations").and_then(|()| match is_loading {
                true => Ok(Vec::new()),
                false => probe(&mut link, migrations),
            }),
        }
    }

    /// The denied commands, by their names in ACL rules.
    pub(super) fn denied_commands(&self) -> impl Iterator<Item = &'static str> {
        let failures = [
            ("info", self.info.as_ref().err()),
            ("config|get", self.settings.as_ref().err()),
            ("acl|list", self.users.as_ref().err()),
            ("function|list", self.functions.as_ref().err()),
            ("cluster|getslotmigrations", self.migrations.as_ref().err()),
        ];
        let denied = failures.into_iter();
        denied.filter_map(|(name, why)| (why?.kind == FailureKind::Denied).then_some(name))
    }

    /// `None` if INFO could not be read.
    pub(super) fn info(&self) -> Option<&Info> {
        self.info.as_ref().ok()
    }

    /// `None` if the settings could not be read.
    pub(super) fn settings(&self) -> Option<&Settings> {
        self.settings.as_ref().ok()
    }

    /// The node's deployment, if it is known.
    pub(super) fn deployment(&self) -> Option<Deployment> {
        self.info().and_then(Info::deployment).or_else(|| Some(self.settings()?.deployment()))
    }

    /// `min-replicas-to-ack`, if it is known.
    pub(super) fn acks(&self) -> Option<usize> {
        settings::acks(self.settings(), self.info())
    }
}

/// Runs one query. After a timeout or a broken connection, later queries fail at once.
fn probe<T>(
    link: &mut Probed<Link>,
    read: impl FnOnce(&mut Link) -> Result<T, ToolError>,
) -> Probed<T> {
    let result = read(link.as_mut().map_err(|why| why.clone())?);
    if let Err(error @ ToolError::Unreachable { .. }) = &result {
        *link = Err(error.into());
    }
    result.map_err(Failure::from)
}

/// Reads the status of every node that answered.
pub(super) fn fetch_all(topology: &Topology, login: &Login) -> Statuses {
    let fetch = |node: &Node| (node.me.id, Status::fetch(&node.me.address, login));
    discovery::in_parallel(&topology.nodes, fetch).into_iter().collect()
}

/// Re-reads INFO, for [`GRACE`] at most, of nodes that are disconnected, behind, or see the cluster
/// as down. A replica that is then still behind the offset first read from its primary lags by at
/// least that long.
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

/// The code of each function library.
///
/// # Errors
/// If the node does not answer or refuses.
pub(super) fn libraries(link: &mut Link) -> Result<BTreeMap<String, Vec<u8>>, ToolError> {
    let list = link.query(&["FUNCTION", "LIST", "WITHCODE"])?;
    let libraries = reply::libraries(&list).ok_or_else(|| link.strange("FUNCTION LIST"))?;
    let owned = |(name, code): (_, &[u8])| (String::from_utf8_lossy(name).into(), code.to_vec());
    Ok(libraries.into_iter().map(owned).collect())
}

/// The digest of each function library's code.
fn functions(link: &mut Link) -> Result<Named, ToolError> {
    let digest = |(name, code): (String, Vec<u8>)| {
        (name, data_encoding::HEXLOWER.encode(&Sha1::digest(code)))
    };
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
