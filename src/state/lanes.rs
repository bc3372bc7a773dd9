//! Assignment of the keyspace lock's per-thread lanes to the threads that are not workers.

/// The maximum number of threads that load a dataset in parallel.
pub const LOADERS_MAX: usize = 8;
/// The maximum number of threads that help the replication thread to apply the primary's stream.
pub const APPLY_THREADS_MAX: usize = 7;

/// The thread that uses a lane of the keyspace lock. Each worker uses the lane with its own
/// number, and these come after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Replication,
    Background,
    Defrag,
    FullSync,
    /// The AOF thread, and the thread that iterates over the snapshot for a rewrite.
    AppendOnly,
    Saver,
    /// The thread that exports slots to another node. Only one uses the lane at a time.
    Export,
    /// One of [`APPLY_THREADS_MAX`].
    Apply(usize),
    /// One of [`LOADERS_MAX`].
    Loader(usize),
}

impl Lane {
    /// The lane's number in a process with `workers` workers.
    #[must_use]
    pub const fn number(self, workers: usize) -> usize {
        workers
            + match self {
                Lane::Replication => 0,
                Lane::Background => 1,
                Lane::Defrag => 2,
                Lane::FullSync => 3,
                Lane::AppendOnly => 4,
                Lane::Saver => 5,
                Lane::Export => 6,
                Lane::Apply(index) => 7 + index,
                Lane::Loader(index) => 7 + APPLY_THREADS_MAX + index,
            }
    }

    /// The total number of lanes.
    #[must_use]
    pub const fn count(workers: usize) -> usize {
        Lane::Loader(LOADERS_MAX).number(workers)
    }

    /// The number of leading lanes whose threads have their own statistics: all but the loaders.
    #[must_use]
    pub const fn counted(workers: usize) -> usize {
        Lane::Loader(0).number(workers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_thread_has_a_lane_of_its_own() {
        let mut numbers: Vec<usize> = (0..3).collect();
        numbers.extend(
            [
                Lane::Replication,
                Lane::Background,
                Lane::Defrag,
                Lane::FullSync,
                Lane::AppendOnly,
                Lane::Saver,
                Lane::Export,
            ]
            .map(|lane| lane.number(3)),
        );
        numbers.extend((0..APPLY_THREADS_MAX).map(|index| Lane::Apply(index).number(3)));
        assert_eq!(numbers.len(), Lane::counted(3));
        numbers.extend((0..LOADERS_MAX).map(|index| Lane::Loader(index).number(3)));
        assert!(numbers.iter().copied().eq(0..Lane::count(3)), "{numbers:?}");
    }
}
