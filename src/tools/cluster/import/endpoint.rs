//! One side of an import, a server or a cluster: connections, and commands routed by key.

use std::time::Duration;

use super::primaries::{Changes, Primaries, Primary, read_info};
use crate::base::{Millis, Slot};
use crate::engine::unix_millis;
use crate::tools::client::{Address, Info, Link, Links, Login, Reply, Request, Router, ToolError};

/// The most keys that are handled together, and the COUNT of SCAN.
pub(super) const BATCH_KEYS: usize = 512;
/// The time limit for commands that do not carry values.
const CONTROL_LIMIT: Duration = Duration::from_secs(10);
/// A smaller difference between two clocks cannot be told from network delay, and is ignored.
const CLOCK_TOLERANCE_MILLIS: u64 = 1000;

/// The source or the target of an import.
pub(super) struct Endpoint {
    pub router: Router,
    pub primaries: Primaries,
    /// The INFO of the node that the user named, at the start.
    pub first_info: Info,
    /// The node at which the next reading of the topology begins.
    entry: Address,
    /// How many milliseconds this side's clock is ahead of the tool's.
    clock_offset: i64,
}

impl Endpoint {
    /// # Errors
    /// If a node that holds keys does not answer, or refuses the login.
    pub(super) fn open(entry: &Address, login: Login) -> Result<Endpoint, ToolError> {
        let mut links = Links::new(login, CONTROL_LIMIT);
        let before = unix_millis().0;
        let first_info = links.with(entry, read_info)?;
        let after = unix_millis().0;
        if first_info.product().0 == "redpoll" {
            links.name_as_tool();
        }
        let theirs = first_info.number("server_time_usec") / 1000;
        let nearest = theirs.max(before).min(after);
        let is_off = theirs != 0 && theirs.abs_diff(nearest) > CLOCK_TOLERANCE_MILLIS;
        let mut endpoint = Endpoint {
            router: Router::new(links, entry),
            primaries: Primaries::default(),
            first_info,
            entry: entry.clone(),
            clock_offset: if is_off { theirs.wrapping_sub(nearest).cast_signed() } else { 0 },
        };
        endpoint.refresh()?;
        Ok(endpoint)
    }

    /// Makes later commands use this database.
    pub(super) fn select(&mut self, database: u32) {
        self.router.links().select(database);
    }

    /// # Errors
    /// If the entry node refuses to select this database, or does not answer.
    pub(super) fn check_database(&mut self, database: u32) -> Result<(), ToolError> {
        if database == 0 {
            return Ok(());
        }
        Link::open(&self.entry, self.router.links().login(), CONTROL_LIMIT)?.select(database)
    }

    /// The number of keys in these databases at the last refresh.
    pub(super) fn keys(&self, databases: &[u32]) -> u64 {
        let counts = self.primaries.databases();
        databases.iter().filter_map(|database| counts.get(database)).sum()
    }

    /// Converts a time of this side's clock to the tool's.
    pub(super) fn to_local(&self, at: Millis) -> Millis {
        Millis(at.0.saturating_add_signed(self.clock_offset.saturating_neg()))
    }

    /// Converts a time of the tool's clock to this side's.
    pub(super) fn to_remote(&self, at: Millis) -> Millis {
        Millis(at.0.saturating_add_signed(self.clock_offset))
    }

    /// Reads the topology again.
    ///
    /// # Errors
    /// If some keys are not served at the moment. The next call then begins at another node.
    pub(super) fn refresh(&mut self) -> Result<Changes, ToolError> {
        let read = if self.first_info.text("cluster_enabled") == "1" {
            Primaries::of_cluster(&self.entry, self.router.links())
        } else {
            self.read_standalone()
        };
        let now = read.inspect_err(|_| {
            let known = &self.primaries.known;
            if let Some(next) = known.iter().find(|it| **it > self.entry).or(known.first()) {
                self.entry = next.clone();
            }
        })?;
        let changes = now.changes_since(&self.primaries);
        self.router.assign(&Slot::all().collect(), &self.entry);
        now.all.iter().for_each(|primary| self.router.assign(&primary.slots, &primary.address));
        self.router.set_whole(now.placement().whole());
        self.primaries = now;
        Ok(changes)
    }

    /// Follows a primary that has become a replica to its new primary. A server that was a replica
    /// from the start is the user's choice, and is read as long as its own link is up.
    fn read_standalone(&mut self) -> Result<Primaries, ToolError> {
        let links = self.router.links();
        let mut address = self.entry.clone();
        let mut info = links.with(&self.entry, read_info)?;
        if info.is_replica() && !self.first_info.is_replica() {
            let port = info.text("master_port").parse().unwrap_or(0);
            address = Address::new(info.text("master_host"), port);
            info = links.with(&address, read_info)?;
        }
        if info.is_replica() && !info.is_linked() {
            let what = format!("{address} is a replica, and the link to its primary is down");
            return Err(ToolError::Unhealthy(what));
        }
        self.entry = address.clone();
        Ok(Primaries::standalone(address, info))
    }

    /// One page of a primary's keys, and the cursor of the next page. A node that is no longer a
    /// primary has no more pages.
    ///
    /// # Errors
    /// If the node does not answer, or refuses SCAN.
    pub(super) fn scan(&mut self, id: &str, cursor: &[u8]) -> Result<Page, ToolError> {
        let Some(primary) = self.primaries.primary(id) else { return Ok(Page::default()) };
        let count = BATCH_KEYS.to_string();
        let command = [b"SCAN".as_slice(), cursor, b"COUNT", count.as_bytes()];
        let reply = self.router.links().query(&primary.address, &command)?;
        let page = || {
            let [next, keys] = reply.items()? else { return None };
            let keys = keys.items()?.iter().map(|key| key.text().map(<[u8]>::to_vec));
            let next = Some(next.text()?.to_vec()).filter(|next| next != b"0");
            Some(Page { keys: keys.collect::<Option<_>>()?, next })
        };
        let node = primary.address.clone();
        let command = "SCAN".to_owned();
        page().ok_or(ToolError::Strange { node, command })
    }

    /// [`Router::try_run`] for writes. It also reads the replication offsets of the nodes that ran
    /// them, which show after a failover whether the promoted replica has them.
    ///
    /// # Errors
    /// As [`Router::try_run`].
    pub(super) fn write(&mut self, requests: &[Request]) -> Result<Vec<Reply>, ToolError> {
        self.router.record_checkpoints(self.primaries.all.iter().any(|it| !it.replicas.is_empty()));
        let results = self.router.try_run(requests);
        let checkpoints = self.router.take_checkpoints();
        self.router.record_checkpoints(false);
        for primary in &mut self.primaries.all {
            if primary.replicas.is_empty() {
                primary.written_offset = Primary::UNKNOWN_OFFSET;
            } else if let Some(last) = checkpoints.iter().rfind(|it| it.node == primary.address) {
                let is_same = last.info.text("master_replid") == primary.info.text("master_replid");
                primary.written_offset = match results.is_ok() && is_same {
                    true => last.info.number("master_repl_offset"),
                    false => Primary::UNKNOWN_OFFSET,
                };
            }
        }
        results
    }
}

/// One reply to SCAN.
#[derive(Default)]
pub(super) struct Page {
    pub keys: Vec<Vec<u8>>,
    pub next: Option<Vec<u8>>,
}

/// Whether a failover, the end of a migration or a new connection may cure this error.
pub(super) fn is_transient(error: &ToolError) -> bool {
    matches!(error, ToolError::Unhealthy(_))
        || error.is_transient()
        || ["BUSY ", "MOVED ", "ASK "].iter().any(|code| error.is_reply(code))
}
