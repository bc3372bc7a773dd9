//! Hears which keys of a server are changed while they are copied: the server tells it as it tells
//! clients that cache values. Redis 6 and later do, and so do Valkey and redpoll.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::resp::Value;
use crate::tools::cluster::address::Address;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::link::{Link, Login};

/// A look at whether it is to end, and a question to the server, so often.
pub(super) const TICK: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(30);

/// What was heard. Shared by the thread that hears and the one that copies.
#[derive(Default)]
pub(super) struct Heard {
    changed: Mutex<BTreeSet<Vec<u8>>>,
    flushed: AtomicBool,
    /// Questions that were answered: what was changed before one was asked has been told when the
    /// one after it is answered.
    answers: AtomicU64,
    ended: AtomicBool,
    failure: Mutex<Option<ToolError>>,
}

impl Heard {
    /// The keys that have changed since this was asked last.
    ///
    /// # Errors
    /// If the server cannot be heard any more, or was emptied.
    pub(super) fn take(&self) -> Result<BTreeSet<Vec<u8>>, ToolError> {
        if let Some(failure) = self.failure.lock().take() {
            return Err(failure);
        }
        if self.flushed.load(Ordering::SeqCst) {
            let what = "somebody emptied the source meanwhile (FLUSHALL): begin anew".to_owned();
            return Err(ToolError::Failed(what));
        }
        Ok(std::mem::take(&mut *self.changed.lock()))
    }

    /// Whether a key has changed since changes were taken last.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.changed.lock().contains(key)
    }

    /// Waits until everything has been heard that had changed when this was called.
    ///
    /// # Errors
    /// If the server cannot be heard any more.
    pub(super) fn catch_up(&self) -> Result<(), ToolError> {
        let (wanted, until) = (self.answers.load(Ordering::SeqCst) + 3, Instant::now() + PATIENCE);
        while self.answers.load(Ordering::SeqCst) < wanted {
            if let Some(failure) = self.failure.lock().take() {
                return Err(failure);
            }
            if Instant::now() > until {
                let what = "the source to answer".to_owned();
                return Err(ToolError::TooSlow { what, seconds: PATIENCE.as_secs() });
            }
            std::thread::sleep(TICK / 5);
        }
        Ok(())
    }

    /// Has the thread end.
    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::SeqCst);
    }

    /// Has `catch_up` read what the server has told by now, again and again until the end.
    pub(super) fn keep_up(&self, mut catch_up: impl FnMut() -> Result<(), ToolError>) {
        while !self.ended.load(Ordering::SeqCst) {
            if let Err(error) = catch_up() {
                self.failure.lock().get_or_insert(error);
                return;
            }
            self.answers.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(TICK / 10);
        }
    }

    /// Whether the server was only silent for a moment, and is still listened to.
    pub(super) fn outlasts(&self, error: &ToolError) -> bool {
        is_silence(error) && !self.ended.load(Ordering::SeqCst)
    }

    pub(super) fn note<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.changed.lock().extend(keys.map(<[u8]>::to_vec));
    }

    pub(super) fn note_flush(&self) {
        self.flushed.store(true, Ordering::SeqCst);
    }

    fn hear(&self, push: &[Value]) {
        let [kind, keys] = push else { return };
        if kind.text() != Some(b"invalidate") {
            return;
        }
        match keys.items() {
            Some(keys) => self.note(keys.iter().filter_map(Value::text)),
            None => self.note_flush(),
        }
    }
}

/// A connection on which changes are told; `None` if the server is too old for that.
///
/// # Errors
/// If it cannot be reached.
pub(super) fn open(address: &Address, login: &Login) -> Result<Option<Link>, ToolError> {
    let mut link = Link::open(address, login, PATIENCE)?;
    for command in [&["HELLO", "3"][..], &["CLIENT", "TRACKING", "ON", "BCAST"]] {
        if link.call(command)?.error().is_some() {
            return Ok(None);
        }
    }
    link.limit_waits(TICK)?;
    Ok(Some(link))
}

fn is_silence(error: &ToolError) -> bool {
    matches!(error, ToolError::Unreachable { cause, .. } if cause.kind() == ErrorKind::TimedOut)
}

/// Hears until it is told to end; runs in a thread of its own.
pub(super) fn listen(mut link: Link, heard: &Heard) {
    heard.keep_up(|| listen_once(&mut link, heard));
}

fn listen_once(link: &mut Link, heard: &Heard) -> Result<(), ToolError> {
    link.send(b"PING\r\n")?;
    loop {
        match link.read() {
            Ok(Value::Push(push)) => heard.hear(&push),
            Ok(_) => return Ok(()),
            Err(error) if heard.outlasts(&error) => {}
            Err(error) => return Err(error),
        }
    }
}
