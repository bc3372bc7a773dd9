//! Process-wide count of stream state that needs RDB version 14.
//!
//! A diskless full sync sends its RDB version before the first key. The count lets it choose that
//! version without a scan of the keyspace.

use std::sync::atomic::{AtomicUsize, Ordering};

static COUNT: AtomicUsize = AtomicUsize::new(0);

/// A token that is counted while it exists. Each piece of extended state holds one.
#[derive(Debug)]
pub(super) struct Token(());

impl Default for Token {
    fn default() -> Token {
        COUNT.fetch_add(1, Ordering::Relaxed);
        Token(())
    }
}

impl Clone for Token {
    fn clone(&self) -> Token {
        Token::default()
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether a stream in this process is [extended](super::Stream::is_extended). Under the exclusive
/// keyspace lock no stream is missed; a deleted stream counts until it is freed.
#[must_use]
pub fn any_extended() -> bool {
    COUNT.load(Ordering::Relaxed) > 0
}
