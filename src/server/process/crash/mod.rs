//! Crash reports: the last lines of the log after a panic or a fatal signal.
//!
//! The report bypasses the logger, whose locks the crashing thread may hold. It contains no keys
//! and no values. After a signal the heap may be corrupt or exhausted, so that path neither
//! allocates nor locks, and its backtrace has addresses instead of names.

mod allocator;
mod line;
mod signals;

use std::backtrace::Backtrace;
use std::cell::Cell;
use std::ffi::CString;
use std::fmt::Display;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::panic::PanicHookInfo;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, OnceLock, Weak};

pub use self::allocator::ReportingAllocator;
use self::line::Line;
use crate::commands::Table;
use crate::config::table::LogFormat;
use crate::state::{Server, metrics::running};

/// The longest part of a panic message that is reported, in characters.
const MESSAGE_MAX: usize = 200;

static IN_PROGRESS: AtomicBool = AtomicBool::new(false);
/// The path of the log file, if there is one, and the format of the log.
static LOG: OnceLock<(Option<CString>, LogFormat)> = OnceLock::new();
/// The descriptor that the logger writes to.
static LOG_DESCRIPTOR: AtomicI32 = AtomicI32::new(libc::STDOUT_FILENO);
static SERVER: OnceLock<Weak<Server>> = OnceLock::new();

thread_local! {
    static HAS_CRASHED: Cell<bool> = const { Cell::new(false) };
}

/// From now on a panic on any thread, or a fatal signal, ends the process with a report. The
/// command table must be installed already.
pub(in crate::server) fn install() {
    std::panic::set_hook(Box::new(report_panic));
    signals::install();
}

/// Sets the destination of reports: a log file, or else the standard output.
pub(in crate::server) fn report_to(file: Option<(&Path, &File)>, format: LogFormat) {
    let path = file.and_then(|(path, _)| CString::new(path.as_os_str().as_bytes()).ok());
    drop(LOG.set((path, format)));
    if let Some((_, file)) = file {
        follow_log(file);
    }
}

/// Records that the logger has reopened its file.
pub(in crate::server) fn follow_log(file: &File) {
    LOG_DESCRIPTOR.store(file.as_raw_fd(), Ordering::Relaxed);
}

/// Lets reports look up the addresses of clients.
pub(in crate::server) fn attach(server: &Arc<Server>) {
    drop(SERVER.set(Arc::downgrade(server)));
}

/// Whether a thread is writing a report.
pub(in crate::server) fn is_in_progress() -> bool {
    IN_PROGRESS.load(Ordering::Relaxed)
}

/// A report that is being written. There is at most one per process.
struct Report {
    descriptor: i32,
    format: LogFormat,
}

impl Report {
    /// Writes the first lines. Async-signal-safe. If another thread has crashed first, this one
    /// waits for the process to end.
    fn begin(cause: impl Display) -> Report {
        if HAS_CRASHED.replace(true) {
            signals::die(libc::SIGABRT); // the report itself has crashed
        }
        if IN_PROGRESS.swap(true, Ordering::SeqCst) {
            signals::wait_forever();
        }
        signals::start_watchdog();
        let (path, format) =
            LOG.get().map_or((None, LogFormat::Text), |(path, format)| (path.as_deref(), *format));
        // The file may have been rotated. If it cannot be opened, use the logger's descriptor.
        let descriptor = path.and_then(signals::open_for_append);
        let descriptor = descriptor.unwrap_or_else(|| LOG_DESCRIPTOR.load(Ordering::Relaxed));
        let report = Report { descriptor, format };
        report.line("=== CRASH REPORT START ===");
        let version = env!("CARGO_PKG_VERSION");
        let pid = std::process::id();
        report.line(format_args!("version: redpoll {version}, pid {pid}"));
        report.line(format_args!("cause: {cause}"));
        report.line(format_args!("thread: {}", signals::ThreadName));
        report.command();
        report
    }

    fn command(&self) {
        let Some(running) = running::latest() else {
            return self.line("last command on this thread: none");
        };
        let name = |index: usize| Table::get().all().get(index).map_or("?", |it| it.spec.name);
        self.line(format_args!("last command on this thread: {}", name(running.command)));
        if let Some(nested) = running.nested {
            self.line(format_args!("last nested command: {}", name(nested)));
        }
        self.line(format_args!("client: id={}", running.client));
    }

    fn line(&self, text: impl Display) {
        signals::write_all(self.descriptor, Line::new().fill(self.format, &text));
    }

    /// Writes the last line and ends the process by `signal`.
    fn end(self, signal: i32) -> ! {
        self.line("=== CRASH REPORT END ===");
        signals::die(signal)
    }
}

fn report_panic(panic: &PanicHookInfo<'_>) {
    let (file, line) = panic.location().map_or(("?", 0), |at| (at.file(), at.line()));
    let message = match (panic.payload().downcast_ref::<&str>(), panic.payload().downcast_ref()) {
        (Some(literal), _) => (*literal, ""),
        (None, Some::<&String>(formatted)) => without_data(formatted),
        (None, None) => ("", ""),
    };
    let (text, omission) = message;
    let report = Report::begin(format_args!("panicked at {file}:{line}: {text}{omission}"));
    let server = SERVER.get().and_then(Weak::upgrade);
    let running = server.as_ref().zip(running::latest());
    if let Some(client) = running.and_then(|(server, it)| server.clients.try_get(it.client)) {
        report.line(format_args!("client address: {}", client.peer));
    }
    report.line("backtrace:");
    Backtrace::force_capture().to_string().lines().for_each(|line| report.line(line));
    report.end(libc::SIGABRT)
}

/// The start of a formatted panic message, up to the first point where data may follow, and a note
/// if anything was cut off. `Debug` output and the messages of the standard library put data in
/// quotes or brackets, or on a line of its own.
fn without_data(message: &str) -> (&str, &'static str) {
    let starts_data = |(at, character): &(usize, char)| {
        let is_apostrophe = *character == '\'' && message[..*at].ends_with(char::is_alphabetic);
        "\"'`([{\n".contains(*character) && !is_apostrophe
    };
    let mut characters = message.char_indices();
    let cut = characters.by_ref().take(MESSAGE_MAX).find(starts_data).or_else(|| characters.next());
    cut.map_or((message, ""), |(at, _)| (message[..at].trim_end(), " (rest omitted)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_messages_are_cut_before_any_data() {
        let secret = "secret";
        for (message, kept) in [
            (format!("a key is text: {secret:?}"), "a key is text:"),
            (format!("a node's key: {:?}", secret.as_bytes()), "a node's key:"),
            (format!("it parses: {:?}", Some(7)), "it parses: Some"),
            (format!("assertion failed\n  left: {secret}"), "assertion failed"),
            (format!("index 1 is inside 'é' of `{secret}`"), "index 1 is inside"),
            ("é".repeat(MESSAGE_MAX + 1), &*"é".repeat(MESSAGE_MAX)),
        ] {
            assert_eq!(without_data(&message), (kept, " (rest omitted)"));
        }
        let numbers_only = "index out of bounds: the len is 3 but the index is 5";
        assert_eq!(without_data(numbers_only), (numbers_only, ""));
    }
}
