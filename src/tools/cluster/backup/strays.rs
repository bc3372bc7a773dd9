//! The distinction between stray keys and the copies of an atomic migration.
//!
//! Both are *foreign keys*: keys of a slot that the node neither owns nor migrates. A stray key
//! may be the only copy, so the backup must keep it. But a node also holds keys for a while after
//! its export has succeeded or its import has failed. Clients may have deleted those keys at the
//! owner since, so the backup must leave them out.
//!
//! A node deletes such copies by itself, and keeps stray keys. A later snapshot therefore tells
//! the two apart. Most copies need no later snapshot, because the first one marks them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::observation::Interval;
use crate::base::{Slot, SlotSet};
use crate::tools::client::ToolError;

/// A node that empties no slot for this long is not deleting copies.
pub(super) const RECHECK_DELAY: Duration = Duration::from_secs(2);

/// The number of foreign keys in each slot of one snapshot.
pub(super) struct ForeignKeys {
    interval: Interval,
    /// Invariant: only slots that are foreign in `interval`, and no count is 0.
    counts: BTreeMap<Slot, u64>,
}

impl ForeignKeys {
    pub(super) fn new(interval: Interval) -> ForeignKeys {
        ForeignKeys { interval, counts: BTreeMap::new() }
    }

    /// Counts a key of the snapshot, if the key is foreign.
    pub(super) fn count(&mut self, key: &[u8]) {
        let slot = Slot::of(key);
        if self.interval.is_foreign(slot) {
            *self.counts.entry(slot).or_default() += 1;
        }
    }

    fn slots(&self) -> SlotSet {
        self.counts.keys().copied().collect()
    }

    /// Those of `slots` that still have keys in a later snapshot. `None` if that snapshot proves
    /// nothing, because the node has restarted or changed its role, or keys are moving to it.
    fn remaining(&self, slots: &SlotSet, later: &ForeignKeys) -> Option<SlotSet> {
        let is_comparable = self.interval.before.is_same_primary(&later.interval.after)
            && slots.iter().all(|slot| later.interval.is_foreign(slot));
        let remaining = slots.intersection(&later.slots());
        // Stray keys never grow in number. These come from a migration that the user may not list.
        let has_grown =
            later.counts.iter().any(|(slot, count)| self.counts.get(slot) < Some(count));
        (is_comparable && (remaining.is_empty() || !has_grown)).then_some(remaining)
    }
}

/// The slots in which the foreign keys of `first` are stray keys. `None` if that remains in doubt.
/// `look_again` takes a new snapshot after [`RECHECK_DELAY`].
///
/// # Errors
/// Those of `look_again`.
pub(super) fn kept_slots(
    first: &ForeignKeys,
    mut look_again: impl FnMut() -> Result<Option<ForeignKeys>, ToolError>,
) -> Result<Option<SlotSet>, ToolError> {
    let mut slots = first.slots();
    while !slots.is_empty() {
        match look_again()?.and_then(|later| first.remaining(&slots, &later)) {
            None => return Ok(None),
            Some(remaining) if remaining == slots => break,
            Some(remaining) => slots = remaining,
        }
    }
    Ok(Some(slots))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::client::ranges;
    use crate::tools::cluster::backup::observation::tests::{ID, observe};

    /// A snapshot with these keys, of a node with these slots. The tags `a`, `b` and `c` are in the
    /// slots 15495, 3300 and 7365.
    fn snapshot(slots: &str, keys: &str) -> ForeignKeys {
        let before = observe(&format!("1 {slots}"), (0, 0));
        let mut foreign = ForeignKeys::new(Interval { after: before.clone(), before });
        keys.split_whitespace().for_each(|key| foreign.count(key.as_bytes()));
        foreign
    }

    /// The result for these snapshots, all of which must be needed.
    fn kept<const N: usize>(snapshots: [ForeignKeys; N]) -> Option<String> {
        let mut snapshots = snapshots.into_iter();
        let first = snapshots.next().unwrap();
        let slots = kept_slots(&first, || Ok(Some(snapshots.next().expect("no further snapshot"))));
        assert_eq!(snapshots.len(), 0, "unused snapshots");
        slots.unwrap().map(|slots| ranges::show(&slots))
    }

    fn with_keys(keys: &str) -> ForeignKeys {
        snapshot("0-9", keys)
    }

    #[test]
    fn a_node_without_foreign_keys_needs_no_second_snapshot() {
        assert_eq!(kept([snapshot("3300", "b")]).unwrap(), "none");
    }

    #[test]
    fn keys_that_the_node_keeps_are_stray_keys() {
        assert_eq!(kept(["b c", "b c"].map(with_keys)).unwrap(), "3300,7365");
        assert_eq!(kept(["b {b}expires", "b"].map(with_keys)).unwrap(), "3300");
    }

    #[test]
    fn keys_that_the_node_deletes_are_copies() {
        assert_eq!(kept(["b c", ""].map(with_keys)).unwrap(), "none");
        assert_eq!(kept(["a b c", "b c", "c", ""].map(with_keys)).unwrap(), "none");
        assert_eq!(kept(["b c", "c", "c"].map(with_keys)).unwrap(), "7365");
        assert_eq!(kept(["b", "c"].map(with_keys)).unwrap(), "none");
    }

    #[test]
    fn a_running_migration_leaves_doubt() {
        assert_eq!(kept(["b", "b {b}2"].map(with_keys)), None);
        assert_eq!(kept(["b", "b c"].map(with_keys)), None);
        assert_eq!(kept([with_keys("b"), snapshot("0-9 3300", "b")]), None);
        assert_eq!(kept([with_keys("b"), snapshot(&format!("0-9 [3300-<-{ID}]"), "b")]), None);
    }
}
