//! The end of an import: verification, and the cut-over or the wait for a quiet source.

use std::time::{Duration, Instant};

use super::copier::Names;
use super::driver::{ChangeSource, ImportDriver};
use super::report;
use super::target::Checkpoint;
use super::write_block::{self, WriteBlock, Writes};
use crate::tools::client::ToolError;
use crate::tools::cluster::interrupt::Interrupt;
use crate::tools::cluster::show;

/// A source without a write for this long counts as quiet.
const QUIET: Duration = Duration::from_secs(1);
/// How long a source that cannot be paused must go without a write before a cut-over.
const QUIET_FOR_CUT_OVER: Duration = Duration::from_secs(3);
/// How long an import without `--cut-over` waits for the source to become quiet.
const QUIET_LIMIT: Duration = Duration::from_secs(3);
/// A verification that is faster than this is repeated while writes are paused.
const SHORT_VERIFICATION: Duration = Duration::from_secs(2);
/// If the source sends no change notifications, only a verification without differences proves the
/// copy. The import fails after this many verifications that found some.
const BLIND_ATTEMPTS: usize = 3;
/// How long the import waits for the replicas of the target.
const REPLICA_LIMIT: Duration = Duration::from_secs(5);
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// The state in which an import has left both sides.
pub(super) struct Ending {
    /// The writes detected while waiting for the source to become quiet; 0 if it became quiet.
    pub restless: u64,
    pub source_writes: Writes,
    /// Whether all replicas of the target have the imported keys.
    pub is_replicated: bool,
}

/// Compares all keys. Returns whether the source was written to meanwhile.
fn verify(driver: &mut ImportDriver<'_>) -> Result<bool, ToolError> {
    driver.copier.is_verifying = true;
    driver.misplaced = Names::default();
    driver.compare_all_again();
    catch_up(driver)
}

/// Copies the pending changes. Returns whether any write to the source was detected.
fn catch_up(driver: &mut ImportDriver<'_>) -> Result<bool, ToolError> {
    let before = driver.source_writes();
    driver.catch_up()?;
    Ok(driver.source_writes() != before)
}

/// Whether the source had no write for `length`. The time since the last catch-up does not count,
/// because the import may have stalled or waited for the target while the source was written to.
fn is_quiet(driver: &ImportDriver<'_>, length: Duration) -> bool {
    driver.last_write.is_none_or(|at| driver.caught_up_to >= at + length)
}

/// Ends an import without changing the source.
///
/// # Errors
/// If a node fails, or a source that reports no changes keeps changing.
pub(super) fn without_cut_over(driver: &mut ImportDriver<'_>) -> Result<Ending, ToolError> {
    let mut attempts = 1;
    while verify(driver)? && driver.change_source == ChangeSource::None {
        if attempts == BLIND_ATTEMPTS {
            return Err(ToolError::Failed(
                "the source is being written to and does not report which keys change: stop its \
                 writers, or use --as-replica"
                    .to_owned(),
            ));
        }
        attempts += 1;
    }
    let started = Instant::now();
    let before = driver.source_writes();
    let must_wait =
        |it: &ImportDriver<'_>| it.change_source != ChangeSource::None && !is_quiet(it, QUIET);
    while must_wait(driver) && driver.caught_up_to < started + QUIET_LIMIT {
        std::thread::sleep(POLL_PAUSE);
        driver.catch_up()?;
    }
    let is_replicated = wait_for_replicas(driver)?;
    let restless = if must_wait(driver) { (driver.source_writes() - before).max(1) } else { 0 };
    Ok(Ending { restless, source_writes: Writes::Accepted, is_replicated })
}

/// Stops writes at the source, copies the last ones, and leaves the source blocked. Returns early
/// if there are conflicts: the report then fails the import, and releases the write block.
///
/// # Errors
/// If a node fails. The caller then releases the write block.
pub(super) fn cut_over(
    driver: &mut ImportDriver<'_>,
    stop: &Interrupt,
) -> Result<Ending, ToolError> {
    // Verifying before the pause keeps the pause short, however large the dataset is.
    let started = Instant::now();
    verify(driver)?;
    let is_short = started.elapsed() < SHORT_VERIFICATION;
    let abandoned = Ending { restless: 0, source_writes: Writes::Accepted, is_replicated: true };
    if report::problem(driver, true).is_some() {
        return Ok(abandoned);
    }

    let lease = write_block::LEASE.as_secs();
    driver.show.say(format!("Pausing writes at the source; they resume {lease} s after a crash"));
    driver.write_block = Some(WriteBlock::default());
    driver.retry(ImportDriver::check)?;
    // The quiet period begins now at the earliest: the import may have just started to listen.
    driver.last_write = Some(Instant::now());
    let refusal = driver.write_block.as_ref().and_then(|block| block.refusal.as_ref());
    if let Some(refusal) = refusal {
        driver.show.say(show::warning(&format!(
            "writes cannot be paused ({refusal}): waiting until the applications stop writing"
        )));
    }
    wait_until_blocked_or_quiet(driver)?;
    if is_short {
        verify(driver)?;
    }
    wait_until_blocked_or_quiet(driver)?;
    let is_replicated = wait_for_replicas(driver)?;
    if report::problem(driver, true).is_some() {
        return Ok(abandoned);
    }

    if let Some(block) = &mut driver.write_block {
        let undo = format!("to undo that, run {} on each of its nodes", block.undo_commands());
        if block.has_effect() {
            driver.show.say(format!("Closing the source to writes; {undo}"));
        }
        stop.on_exit(format!("the cut-over is not verified, and the source may be closed; {undo}"));
        block.is_final = true;
    }
    driver.retry(ImportDriver::check)?;
    // The short pause may have lapsed unnoticed. Only this last round proves the result.
    wait_until_blocked_or_quiet(driver)?;
    if report::problem(driver, true).is_some() {
        return Ok(abandoned);
    }
    let source_writes = writes(driver);
    if let Some(block) = &mut driver.write_block {
        block.complete(&mut driver.copier.source);
    }
    Ok(Ending { restless: 0, source_writes, is_replicated })
}

fn writes(driver: &ImportDriver<'_>) -> Writes {
    driver.write_block.as_ref().map_or(Writes::Accepted, |it| it.writes(&driver.copier.source))
}

/// Catches up until a round finds no write, on a source that is blocked or has long been quiet.
fn wait_until_blocked_or_quiet(driver: &mut ImportDriver<'_>) -> Result<(), ToolError> {
    let _spinner = driver.show.waiting("waiting for the last writes to the source");
    loop {
        let was_blocked = writes(driver) != Writes::Accepted;
        let has_changed = catch_up(driver)?;
        let is_blocked = was_blocked && writes(driver) != Writes::Accepted;
        if !has_changed && (is_blocked || is_quiet(driver, QUIET_FOR_CUT_OVER)) {
            return Ok(());
        }
        if !is_blocked {
            std::thread::sleep(POLL_PAUSE);
        }
    }
}

/// Waits until a failover of the target would lose no imported key; returns false on a timeout.
fn wait_for_replicas(driver: &mut ImportDriver<'_>) -> Result<bool, ToolError> {
    let mut started = Instant::now();
    let mut checkpoint = Checkpoint::of(&driver.copier.target.primaries);
    while !checkpoint.is_replicated(&driver.copier.target.primaries) {
        if started.elapsed() > REPLICA_LIMIT {
            return Ok(false);
        }
        std::thread::sleep(POLL_PAUSE);
        driver.retry(ImportDriver::check)?;
        if !driver.stale.is_empty() {
            driver.catch_up()?;
            started = Instant::now();
            checkpoint = Checkpoint::of(&driver.copier.target.primaries);
        }
    }
    Ok(true)
}
