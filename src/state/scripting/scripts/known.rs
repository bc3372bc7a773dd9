//! A cached script: its source and its profile.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::base::Millis;
use crate::script::header::ScriptFlags;
use crate::script::{Proof, ScriptProfile, Sha};

/// A script in the script cache.
#[derive(Debug)]
pub struct CachedScript {
    pub sha: Sha,
    pub text: Box<[u8]>,
    /// The start of the body in `text`, after the `#!` line if there is one.
    pub start: usize,
    pub flags: ScriptFlags,
    /// What the source shows about the keys that the script uses.
    pub proof: Proof,
    pub profile: ScriptProfile,
    /// Kept until SCRIPT FLUSH.
    pub(super) is_loaded: AtomicBool,
    /// The script has left the cache, although a thread may still hold a reference.
    pub(super) is_evicted: AtomicBool,
    /// When it last ran, in Unix milliseconds.
    pub(super) used: AtomicU64,
}

impl CachedScript {
    #[must_use]
    pub fn new(sha: Sha, text: &[u8], flags: ScriptFlags, start: usize) -> CachedScript {
        CachedScript {
            sha,
            text: text.into(),
            start,
            flags,
            proof: Proof::default(),
            profile: ScriptProfile::default(),
            is_loaded: AtomicBool::new(false),
            is_evicted: AtomicBool::new(false),
            used: AtomicU64::new(0),
        }
    }

    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.text[self.start..]
    }

    /// Records a use and returns whether the script is still cached.
    #[must_use]
    pub fn may_run_again(&self, now: Millis) -> bool {
        self.record_use(now);
        !self.is_evicted.load(Ordering::Relaxed)
    }

    /// Records a use, at most once a second, to avoid contention on the cache line.
    pub(super) fn record_use(&self, now: Millis) {
        if now.0 > self.used.load(Ordering::Relaxed) + 1000 {
            self.used.store(now.0, Ordering::Relaxed);
        }
    }
}
