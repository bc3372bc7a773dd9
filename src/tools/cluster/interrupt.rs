//! Ctrl-C and SIGTERM: the first signal asks the command to stop, the second ends the process.

use std::io::{self, PipeReader, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Weak, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::show;
use crate::tools::client::ToolError;

/// How long the exit waits for its last message: the standard error may be a full pipe.
const LAST_MESSAGE_LIMIT: Duration = Duration::from_millis(500);

/// Set by the first signal, and never cleared.
static REQUESTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// The sections that were entered, innermost last. `None` until the handlers are installed.
static SECTIONS: Mutex<Option<Vec<Weak<Section>>>> = Mutex::new(None);

/// The messages for a part of a command that should not be stopped halfway.
struct Section {
    waits_for: String,
    left_behind: Mutex<Option<String>>,
}

/// Defers Ctrl-C while this value or a clone of it exists. Without one, Ctrl-C exits at once.
#[derive(Clone)]
#[must_use = "Ctrl-C is deferred only while this value exists"]
pub(super) struct Interrupt(Arc<Section>);

impl Interrupt {
    /// Defers Ctrl-C. The first one prints "Stopping: waiting for `waits_for`", so `waits_for` is a
    /// noun phrase. Calls may be nested; the messages of the innermost are used.
    ///
    /// # Errors
    /// If the signal handlers cannot be installed.
    pub(super) fn install(waits_for: &str) -> Result<Interrupt, ToolError> {
        let mut sections = SECTIONS.lock();
        if sections.is_none() {
            let failed = |cause| ToolError::File { what: "listen for Ctrl-C".to_owned(), cause };
            listen().map_err(failed)?;
        }
        let section =
            Arc::new(Section { waits_for: waits_for.to_owned(), left_behind: Mutex::default() });
        sections.get_or_insert_default().push(Arc::downgrade(&section));
        Ok(Interrupt(section))
    }

    /// Whether the user has asked the command to stop.
    pub(super) fn is_set(&self) -> bool {
        REQUESTED.load(Ordering::Relaxed)
    }

    /// Sets the message that a second Ctrl-C prints before the exit: what is still running or half
    /// done, and how to continue.
    pub(super) fn on_exit(&self, left_behind: impl Into<String>) {
        *self.0.left_behind.lock() = Some(left_behind.into());
    }
}

fn listen() -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&REQUESTED))?;
        signal_hook::low_level::pipe::register(signal, writer.try_clone()?)?;
    }
    std::thread::Builder::new().name("signals".to_owned()).spawn(|| react(reader)).map(drop)
}

/// Reads one byte per signal. Other threads print, so that a blocked write cannot delay the exit.
fn react(mut signals: PipeReader) {
    let mut is_first = true;
    while signals.read_exact(&mut [0]).is_ok() {
        let section = SECTIONS.lock().iter().flatten().rev().find_map(Weak::upgrade);
        match section {
            Some(section) if is_first => {
                let text = format!(
                    "Stopping: waiting for {}. Press Ctrl-C again to exit immediately.",
                    section.waits_for
                );
                drop(std::thread::Builder::new().spawn(move || show::notice(&text)));
            }
            Some(section) => {
                let left_behind = section.left_behind.lock().clone();
                exit(left_behind.unwrap_or(format!("did not wait for {}", section.waits_for)));
            }
            None => exit("interrupted by a signal".to_owned()),
        }
        is_first = false;
    }
}

fn exit(message: String) -> ! {
    let error = ToolError::Interrupted(message);
    let code = error.exit_code();
    let (printed, done) = mpsc::channel();
    drop(std::thread::Builder::new().spawn(move || {
        show::failure(&error);
        let _ = printed.send(());
    }));
    let _ = done.recv_timeout(LAST_MESSAGE_LIMIT);
    std::process::exit(code.into())
}
