//! Keeping the target equal to the source through scans, notifications and topology changes.
//!
//! A key is up to date if it was compared after the listener of its primary had started, and again
//! after each notification. If notifications may have been missed, the affected slots are marked
//! stale, and a scan of both sides compares their keys again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::copier::{Copier, Names};
use super::endpoint::{BATCH_KEYS, Endpoint, is_transient};
use super::libraries::LibraryCopier;
use super::listener::Listener;
use super::merge_state::{KeyId, Origin};
use super::primaries::Primary;
use super::replica;
use super::selection::KeyName;
use super::target::TargetHealth;
use super::write_block::WriteBlock;
use crate::base::error::with_causes;
use crate::base::{Slot, SlotSet};
use crate::engine::unix_millis;
use crate::tools::client::{ToolError, ranges};
use crate::tools::cluster::interrupt::Interrupt;
use crate::tools::cluster::show::{self, Show};

/// How long either side may be unavailable; a failover takes `cluster-node-timeout` plus an
/// election.
const OUTAGE_LIMIT: Duration = Duration::from_secs(60);
/// How long an outage must last before it is reported.
const OUTAGE_NOTICE: Duration = Duration::from_secs(1);
/// How long copying the latest changes may take before the lag is reported.
const LAG_NOTICE: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How the import learns which keys change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeSource {
    /// No listeners: before the first copy, or if the source has no client tracking.
    None,
    Tracking,
    Replication,
}

#[derive(Clone, Copy)]
pub(super) enum Side {
    Source,
    Target,
}

/// The schedule of a periodic task: at most twice a second, and at most a tenth of the time.
struct Schedule(Instant);

impl Schedule {
    fn after(started: Instant) -> Schedule {
        Schedule(Instant::now() + (started.elapsed() * 10).max(Duration::from_millis(500)))
    }

    fn is_due(&self) -> bool {
        Instant::now() >= self.0
    }
}

/// The driver of an import.
pub(super) struct ImportDriver<'a> {
    pub show: Show,
    pub copier: Copier<'a>,
    pub libraries: LibraryCopier,
    pub health: TargetHealth,
    pub change_source: ChangeSource,
    /// The listener for each primary of the source, by node ID.
    pub listeners: BTreeMap<String, Listener>,
    /// Slots whose keys may differ without a notification.
    pub stale: SlotSet,
    /// Keys that a primary of the source has in another primary's slot, where no command can read
    /// them.
    pub misplaced: Names,
    /// Whether the import is to end with a cut-over.
    pub wants_cut_over: bool,
    /// Present during a cut-over.
    pub write_block: Option<WriteBlock>,
    /// Present while Ctrl-C aborts the import.
    pub abort: Option<Interrupt>,
    /// Whether the last message told the user that the target is in sync.
    pub has_claimed_sync: bool,
    /// When a write to the source was last detected. Cleared after the initial copy, and set at a
    /// cut-over to restart the quiet period.
    pub last_write: Option<Instant>,
    /// The import has detected all writes that the source acknowledged before this time.
    pub caught_up_to: Instant,
    counted_writes: u64,
    next_check: Schedule,
    next_poll: Schedule,
}

impl<'a> ImportDriver<'a> {
    pub(super) fn new(show: Show, copier: Copier<'a>) -> ImportDriver<'a> {
        ImportDriver {
            show,
            health: TargetHealth::new(&copier.target.primaries),
            copier,
            libraries: LibraryCopier::default(),
            change_source: ChangeSource::None,
            listeners: BTreeMap::new(),
            stale: SlotSet::empty(),
            misplaced: Names::default(),
            wants_cut_over: false,
            write_block: None,
            abort: None,
            has_claimed_sync: false,
            last_write: None,
            caught_up_to: Instant::now(),
            counted_writes: 0,
            next_check: Schedule::after(Instant::now()),
            next_poll: Schedule::after(Instant::now()),
        }
    }

    /// The number of detected writes to the source's keys and libraries.
    pub(super) fn source_writes(&self) -> u64 {
        self.copier.merge_state.source_writes + self.libraries.source_writes
    }

    pub(super) fn compare_all_again(&mut self) {
        self.stale = Slot::all().collect();
    }

    /// Retracts the message that the target is in sync.
    fn report_lag(&mut self, reason: &str) {
        if std::mem::take(&mut self.has_claimed_sync) {
            let text = format!("the cluster is behind the source, do not switch now: {reason}");
            self.show.say(show::warning(&text));
        }
    }

    fn lose_track(&mut self, reason: &str) {
        self.report_lag(reason);
        self.compare_all_again();
    }

    /// # Errors
    /// If Ctrl-C was pressed, and aborts the import at this stage.
    pub(super) fn stop_if_interrupted(&self) -> Result<(), ToolError> {
        match self.abort.as_ref().is_some_and(Interrupt::is_set) {
            true => Err(ToolError::Interrupted("the import is incomplete".to_owned())),
            false => Ok(()),
        }
    }

    /// Retries an idempotent step until it succeeds, checking the topology in between.
    ///
    /// # Errors
    /// If a node refuses for good, or is unavailable for too long.
    pub(super) fn retry<T>(
        &mut self,
        mut step: impl FnMut(&mut Self) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        let mut failing_since = None::<Instant>;
        let mut is_reported = false;
        loop {
            self.stop_if_interrupted()?;
            let started = Instant::now();
            let must_check = failing_since.is_some()
                || self.next_check.is_due()
                // A failed listener may mean that the source has restarted: check before reading
                // it.
                || self.listeners.values().any(Listener::has_failed);
            let checked = if must_check { self.check() } else { Ok(()) };
            let error = match checked.and_then(|()| step(self)) {
                Err(error) if is_transient(&error) => error,
                result => {
                    self.record_writes();
                    return result;
                }
            };
            let outage = failing_since.get_or_insert_with(Instant::now).elapsed();
            if outage > OUTAGE_LIMIT {
                let seconds = OUTAGE_LIMIT.as_secs();
                let cause = with_causes(&error);
                return Err(ToolError::Failed(format!("after retrying for {seconds} s, {cause}")));
            }
            if outage.max(started.elapsed()) > OUTAGE_NOTICE {
                let seconds = OUTAGE_LIMIT.as_secs();
                let cause = with_causes(&error);
                if !self.has_claimed_sync && !is_reported {
                    self.show.say(show::warning(&format!("retrying for {seconds} s: {cause}")));
                }
                self.report_lag(&cause);
                is_reported = true;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn record_writes(&mut self) {
        if self.source_writes() != self.counted_writes {
            self.counted_writes = self.source_writes();
            self.last_write = Some(Instant::now());
        }
    }

    /// Reads both topologies, replaces failed listeners, and renews the write block.
    ///
    /// # Errors
    /// If a node does not answer or refuses, a primary of the source has restarted, or the target
    /// does not serve a database that is to be imported.
    pub(super) fn check(&mut self) -> Result<(), ToolError> {
        let started = Instant::now();
        let changes = self.copier.source.refresh()?;
        changes.moved.iter().for_each(|slot| self.stale.insert(slot));
        if let Some((node, before, now)) = changes.restarted.first() {
            return Err(ToolError::Failed(format!(
                "{node} of the source has restarted with {now} of its {before} keys, and may have \
                 lost writes that the cluster has: check its data before you import it again"
            )));
        }
        if changes.has_swapped {
            self.lose_track("databases of the source were swapped");
        } else if changes.has_failed_over {
            self.lose_track("a primary of the source has changed");
        }
        self.start_listeners()?;
        if let Some(block) = &mut self.write_block {
            block.apply(&mut self.copier.source)?;
        }

        let changes = self.copier.target.refresh()?;
        changes.moved.iter().for_each(|slot| self.stale.insert(slot));
        let Copier { target, merge_state, .. } = &mut self.copier;
        if let Some(reason) = self.health.update(&changes, &target.primaries, merge_state) {
            self.libraries.forget_target();
            self.lose_track(reason);
        }
        if self.copier.add_new_databases()? {
            self.lose_track("the source has begun to use another database");
        }
        // The delay after a slow check is capped, because the write block's short pause must be
        // renewed before it ends.
        self.next_check = Schedule::after(started.max(Instant::now() - Duration::from_millis(300)));
        Ok(())
    }

    /// Gives every primary of the source a working listener.
    ///
    /// # Errors
    /// If a node does not answer, or refuses.
    pub(super) fn start_listeners(&mut self) -> Result<(), ToolError> {
        let primaries = &self.copier.source.primaries;
        let count = self.listeners.len();
        self.listeners.retain(|id, it| primaries.primary(id).is_some() && !it.has_failed());
        let lacks_one = |it: &&Primary| !self.listeners.contains_key(&it.id);
        let without_listener: Vec<Primary> =
            primaries.all.iter().filter(lacks_one).cloned().collect();
        if self.listeners.len() < count {
            self.lose_track("a connection on which the source reports changes was lost");
        }
        for Primary { id, address, .. } in without_listener {
            let login = self.copier.source.router.links().login();
            let listener = match self.change_source {
                ChangeSource::None => return Ok(()),
                ChangeSource::Tracking => Listener::track(&address, login)?,
                ChangeSource::Replication => replica::start(&address, login)?.0,
            };
            self.listeners.insert(id, listener);
            self.lose_track("the source has a new primary");
        }
        Ok(())
    }

    fn side(&mut self, side: Side) -> &mut Endpoint {
        match side {
            Side::Source => &mut self.copier.source,
            Side::Target => &mut self.copier.target,
        }
    }

    /// Calls `visit` for every page of keys of one side, under a progress bar named `label`. It
    /// also gets the page's database, by its number in the source.
    ///
    /// # Errors
    /// As [`ImportDriver::retry`], or if `visit` fails.
    pub(super) fn scan(
        &mut self,
        side: Side,
        label: &str,
        mut visit: impl FnMut(&mut Self, u32, Vec<Vec<u8>>) -> Result<(), ToolError>,
    ) -> Result<(), ToolError> {
        let Copier { source, target, selection, .. } = &self.copier;
        let databases = selection.sources();
        let keys = match side {
            Side::Source => source.keys(&databases),
            Side::Target => target.keys(&selection.targets()),
        };
        let bar = self.show.progress(label, keys);
        let primaries = self.side(side).primaries.all.clone();
        for database in databases {
            for primary in &primaries {
                let mut cursor = Some(b"0".to_vec());
                while let Some(current) = cursor {
                    let page = self.retry(|this| {
                        this.copier.select(database);
                        this.side(side).scan(&primary.id, &current)
                    })?;
                    bar.inc(page.keys.len() as u64);
                    let foreign = match side {
                        Side::Source => self.foreign_keys(primary, database, &page.keys)?,
                        Side::Target => Vec::new(),
                    };
                    visit(self, database, page.keys)?;
                    foreign.iter().for_each(|key| self.record_if_misplaced(primary, database, key));
                    cursor = page.next;
                }
            }
        }
        Ok(())
    }

    /// Those of a source primary's keys whose slots belong to another primary. Fails if a slot has
    /// no owner, because waiting would not help.
    fn foreign_keys(
        &self,
        node: &Primary,
        database: u32,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Vec<u8>>, ToolError> {
        let primaries = &self.copier.source.primaries;
        let mut foreign = Vec::new();
        for key in keys {
            match primaries.owner(self.copier.source.router.routing_slot(database, Slot::of(key))) {
                Some(owner) if owner.id == node.id => {}
                Some(_) => foreign.push(key.clone()),
                None => {
                    return Err(ToolError::Failed(format!(
                        "{} of the source has keys that cannot be read, because the slots {} have \
                         no owner: run `redpoll cluster fix` on the source first",
                        node.address,
                        ranges::show_short(&primaries.unassigned())
                    )));
                }
            }
        }
        Ok(foreign)
    }

    /// During verification, records `key` as misplaced if `node` has it but its slot's owner does
    /// not.
    fn record_if_misplaced(&mut self, node: &Primary, database: u32, key: &[u8]) {
        const COUNT: usize = 1000;
        let copier = &mut self.copier;
        let slot = copier.source.router.routing_slot(database, Slot::of(key));
        let name = KeyName::new(database, key);
        let is_found = copier.merge_state.is_from_source(KeyId::new(database, key))
            || copier.skipped.contains_key(&name);
        if !copier.is_verifying || is_found || self.misplaced.is_full() {
            return;
        }
        // During a migration, the key may have been deleted since the scan.
        let command = ["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), &COUNT.to_string()];
        copier.select(database);
        let reply = copier.source.router.links().query(&node.address, &command).ok();
        let is_gone = reply.as_ref().and_then(|reply| reply.items()).is_some_and(|keys| {
            keys.len() < COUNT && keys.iter().all(|other| other.text() != Some(key))
        });
        if !is_gone {
            self.misplaced.add(name);
        }
    }

    /// Fails if keys differ, and the cause may be a loss in the target instead of an application.
    fn check_loss(&self) -> Result<(), ToolError> {
        let loss =
            self.health.possible_loss.as_ref().filter(|_| self.copier.merge_state.has_differed);
        let Some(loss) = loss else { return Ok(()) };
        let copier = &self.copier;
        let origins = [Origin::Conflict, Origin::Changed];
        match origins.iter().map(|it| copier.merge_state.count(*it, unix_millis())).sum::<u64>() {
            0 => Ok(()),
            keys => Err(ToolError::Failed(format!(
                "{keys} keys differ from the source and may have been lost, because {loss}: {}",
                copier.selection.listed(origins.into_iter().flat_map(|it| copier.kept(it)))
            ))),
        }
    }

    fn sync(&mut self, database: u32, keys: &[Vec<u8>]) -> Result<(), ToolError> {
        let mut batches = keys.chunks(BATCH_KEYS);
        batches.try_for_each(|keys| self.retry(|this| this.copier.sync(database, keys)))
    }

    /// Compares the keys of the stale slots: those of the source, then those only the target has.
    fn compare_stale(&mut self) -> Result<(), ToolError> {
        let slots = std::mem::take(&mut self.stale);
        let label = if self.copier.is_first_copy { "copying" } else { "comparing" };
        self.copier.merge_state.begin_scan();
        for (side, label) in [(Side::Source, label), (Side::Target, "looking for deleted keys")] {
            self.scan(side, label, |this, database, mut keys| {
                keys.retain(|key| {
                    slots.contains(Slot::of(key))
                        && !this.copier.merge_state.is_compared(KeyId::new(database, key))
                });
                // SCAN may return a key twice.
                keys.sort_unstable();
                keys.dedup();
                this.sync(database, &keys)?;
                this.drain()
            })?;
            self.copier.is_first_copy = false;
        }
        Ok(())
    }

    /// Copies the keys that the listeners have reported so far. A notification does not name a
    /// database, so each name is compared in all imported ones.
    fn drain(&mut self) -> Result<(), ToolError> {
        let ids: Vec<String> = self.listeners.keys().cloned().collect();
        for id in ids {
            let pending = self.listeners.get(&id).map(Listener::take).unwrap_or_default();
            if let Some(reason) = pending.all {
                self.lose_track(reason);
            }
            let keys: Vec<Vec<u8>> = pending.keys.into_iter().collect();
            for database in self.copier.selection.sources() {
                self.sync(database, &keys)?;
            }
        }
        Ok(())
    }

    /// Copies the changes that no notification reports: libraries and consumer groups.
    fn poll(&mut self) -> Result<(), ToolError> {
        let started = Instant::now();
        self.sync_libraries()?;
        if self.change_source == ChangeSource::Tracking {
            for (database, keys) in self.copier.streams.clone() {
                self.sync(database, &Vec::from_iter(keys))?;
            }
        }
        self.next_poll = Schedule::after(started);
        Ok(())
    }

    /// # Errors
    /// As [`ImportDriver::retry`].
    pub(super) fn sync_libraries(&mut self) -> Result<(), ToolError> {
        self.retry(|this| this.libraries.sync(&mut this.copier.source, &mut this.copier.target))
    }

    /// Returns when the target has every write that the source acknowledged before this call.
    ///
    /// # Errors
    /// As [`ImportDriver::retry`], or if the target has lost keys.
    pub(super) fn catch_up(&mut self) -> Result<(), ToolError> {
        loop {
            let started = Instant::now();
            if !self.stale.is_empty() {
                self.compare_stale()?;
            }
            Listener::wait_for_all(self.listeners.values());
            self.drain()?;
            self.poll()?;
            self.retry(Self::check)?;
            if self.stale.is_empty() {
                self.caught_up_to = started;
                self.copier.merge_state.target_repaired();
                return self.check_loss();
            }
        }
    }

    /// One step of a live import.
    ///
    /// # Errors
    /// As [`ImportDriver::retry`].
    pub(super) fn copy_changes(&mut self) -> Result<(), ToolError> {
        if self.listeners.values().any(Listener::has_failed) {
            self.report_lag("a connection on which the source reports changes was lost");
        }
        // Checks the topology if that is due.
        self.retry(|_| Ok(()))?;
        if std::mem::take(&mut self.health.has_evicted) {
            self.lose_track("the cluster has evicted keys");
        }
        if !self.stale.is_empty() {
            return self.catch_up();
        }
        let started = Instant::now();
        self.drain()?;
        if started.elapsed() > LAG_NOTICE {
            self.report_lag("copying the latest changes takes several seconds");
        }
        if self.next_poll.is_due() { self.poll() } else { Ok(()) }
    }
}
