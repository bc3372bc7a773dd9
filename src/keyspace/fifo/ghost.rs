//! The ghost queue of S3-FIFO: fingerprints of recently evicted keys.
//!
//! It is a table of small buckets. Each fingerprint has a sequence number, and expires once
//! `capacity` newer ones have been added, so no separate queue is needed. Rarely (one time in
//! thousands) two keys have the same fingerprint, and one is then mistaken for the other.

/// The number of fingerprints in a bucket.
const WAYS: usize = 4;
/// The intended average number of fingerprints per bucket. A full bucket drops its oldest one
/// early.
const LOAD: usize = 2;
const BUCKETS_MIN: usize = 16;

/// A fingerprint with its sequence number. Number zero marks a free entry.
#[derive(Clone, Copy, Debug, Default)]
struct Trace {
    fingerprint: u32,
    number: u32,
}

/// A bounded set of the fingerprints of recently evicted keys.
#[derive(Debug, Default)]
pub(super) struct Ghost {
    /// The number of buckets is zero or a power of two.
    buckets: Vec<[Trace; WAYS]>,
    latest: u32,
    capacity: u32,
}

impl Ghost {
    /// Remembers a key until `capacity` others have been added.
    pub(super) fn add(&mut self, hash: u64, capacity: usize) {
        self.capacity = capacity.clamp(1, u32::MAX as usize / 4) as u32;
        self.fit();
        self.latest = self.latest.checked_add(1).unwrap_or_else(|| {
            self.buckets.clear(); // numbers start again: once in four billion evictions
            1
        });
        self.fit();
        let trace = Trace { fingerprint: fingerprint(hash), number: self.latest };
        self.put(trace);
    }

    /// Removes a key's fingerprint. Returns whether it was present.
    pub(super) fn take(&mut self, hash: u64) -> bool {
        if self.buckets.is_empty() {
            return false;
        }
        let fingerprint = fingerprint(hash);
        let latest = self.latest;
        let capacity = self.capacity;
        let index = self.index(fingerprint);
        let known = self.buckets[index].iter_mut().find(|trace| {
            trace.number != 0
                && trace.fingerprint == fingerprint
                && latest - trace.number < capacity
        });
        let Some(trace) = known else { return false };
        *trace = Trace::default();
        true
    }

    /// Stores a fingerprint in place of the oldest in its bucket. A free entry counts as the
    /// oldest.
    fn put(&mut self, trace: Trace) {
        let index = self.index(trace.fingerprint);
        let bucket = &mut self.buckets[index];
        let same = bucket
            .iter()
            .position(|known| known.number != 0 && known.fingerprint == trace.fingerprint);
        let oldest = (0..WAYS).min_by_key(|&way| bucket[way].number);
        bucket[same.or(oldest).expect("a bucket has places")] = trace;
    }

    fn index(&self, fingerprint: u32) -> usize {
        let spread = u64::from(fingerprint).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        spread as usize & (self.buckets.len() - 1)
    }

    /// Resizes the table to a power of two that suits the capacity, keeping its contents.
    fn fit(&mut self) {
        let wanted = (self.capacity as usize / LOAD).next_power_of_two().max(BUCKETS_MIN);
        let now = self.buckets.len();
        if now >= wanted && now <= wanted * 4 {
            return;
        }
        let old = std::mem::replace(&mut self.buckets, vec![[Trace::default(); WAYS]; wanted]);
        let mut traces: Vec<Trace> = old.into_iter().flatten().collect();
        traces.retain(|trace| trace.number != 0 && self.latest - trace.number < self.capacity);
        traces.into_iter().for_each(|trace| self.put(trace));
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        size_of_val::<[[Trace; WAYS]]>(&self.buckets)
    }
}

fn fingerprint(hash: u64) -> u32 {
    (hash >> 32) as u32
}
