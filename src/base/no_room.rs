//! The error of a dataset that does not fit the container.

/// The reason for stopping a load or a replication stream, with the settings that applied then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the dataset does not fit the container's memory limit of {limit} bytes: {}",
    self.remedy()
)]
pub struct NoRoom {
    pub limit: u64,
    pub maxmemory: u64,
    pub is_compressing: bool,
    /// An estimate of the highest `used_memory` that fits.
    pub capacity: u64,
}

impl NoRoom {
    fn remedy(&self) -> &'static str {
        if self.is_compressing {
            "raise the limit, since value-compression is on already"
        } else {
            "raise the limit, or set `value-compression yes` if the node that held the data had it"
        }
    }
}
