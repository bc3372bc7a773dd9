//! A script's text, and what is known about it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::base::Millis;
use crate::script::header::ScriptFlags;
use crate::script::{Habits, Sha};

/// A script that somebody has sent.
#[derive(Debug)]
pub struct KnownScript {
    pub sha: Sha,
    pub text: Box<[u8]>,
    /// Where it begins behind its first line, if that says what it may do.
    pub start: usize,
    pub flags: ScriptFlags,
    pub habits: Habits,
    /// Kept until SCRIPT FLUSH.
    pub(super) is_loaded: AtomicBool,
    /// It is not kept any more, though a thread may have it at hand.
    pub(super) is_forgotten: AtomicBool,
    /// When it last ran, in Unix milliseconds.
    pub(super) used: AtomicU64,
}

impl KnownScript {
    #[must_use]
    pub fn new(sha: Sha, text: &[u8], flags: ScriptFlags, start: usize) -> KnownScript {
        KnownScript {
            sha,
            text: text.into(),
            start,
            flags,
            habits: Habits::default(),
            is_loaded: AtomicBool::new(false),
            is_forgotten: AtomicBool::new(false),
            used: AtomicU64::new(0),
        }
    }

    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.text[self.start..]
    }

    /// Whether it is still kept; then it is noted that it runs.
    #[must_use]
    pub fn may_run_again(&self, now: Millis) -> bool {
        self.note_use(now);
        !self.is_forgotten.load(Ordering::Relaxed)
    }

    /// Notes that it runs. Seconds are enough, and spare others the line of memory.
    pub(super) fn note_use(&self, now: Millis) {
        if now.0 > self.used.load(Ordering::Relaxed) + 1000 {
            self.used.store(now.0, Ordering::Relaxed);
        }
    }
}
