//! The server log: its destination, format and level.

use std::borrow::Cow;
use std::ffi::{CString, OsStr, c_int};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata as EventMetadata};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::Registry;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

use super::crash;
use crate::config::Settings;
use crate::config::table::{LogFormat, LogLevel, SyslogFacility};
use crate::server::process;

/// Standard output, or the file that `logfile` names.
#[derive(Clone, Default)]
struct Sink(Arc<Mutex<Option<LogFile>>>);

/// An open log file and its path.
struct LogFile {
    /// An absolute path, because the process may change its working directory.
    path: PathBuf,
    file: File,
    /// The device and inode of `file`.
    identity: (u64, u64),
}

impl LogFile {
    fn open(path: PathBuf) -> io::Result<LogFile> {
        let file = OpenOptions::new().create(true).append(true).open(&path)?;
        let identity = identity(&file.metadata()?);
        Ok(LogFile { path, file, identity })
    }

    /// Reopens the path if the open file was renamed or deleted, as logrotate does. If that fails,
    /// logging continues to the old file.
    fn follow_path(&mut self) {
        let is_there = fs::metadata(&self.path).is_ok_and(|at| identity(&at) == self.identity);
        if !is_there && let Ok(new) = LogFile::open(self.path.clone()) {
            crash::follow_log(&new.file);
            *self = new;
        }
    }
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// Escapes control characters, so that text from a client or peer cannot split an event into lines.
fn one_line(event: &[u8]) -> Cow<'_, [u8]> {
    let (text, end) = match event.strip_suffix(b"\n") {
        Some(text) => (text, &b"\n"[..]),
        None => (event, &b""[..]),
    };
    if !text.iter().any(u8::is_ascii_control) {
        return Cow::Borrowed(event);
    }
    let mut line = Vec::with_capacity(event.len() + 16);
    for &byte in text {
        match byte.is_ascii_control() {
            true => line.extend(byte.escape_ascii()),
            false => line.push(byte),
        }
    }
    line.extend(end);
    Cow::Owned(line)
}

impl Write for Sink {
    /// Takes a whole event: the `tracing` layers write each event in one call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if crash::is_in_progress() {
            return Ok(event.len()); // the crash report ends the log
        }
        let line = one_line(event);
        match &mut *self.0.lock() {
            Some(log) => {
                log.follow_path();
                log.file.write_all(&line)?;
            }
            None => io::stdout().write_all(&line)?,
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut *self.0.lock() {
            Some(log) => log.file.flush(),
            None => io::stdout().flush(),
        }
    }
}

impl MakeWriter<'_> for Sink {
    type Writer = Sink;
    fn make_writer(&self) -> Sink {
        self.clone()
    }
}

/// A writer to syslog, with the priority of its messages.
struct Syslog(c_int);

impl Syslog {
    fn open(settings: &Settings) -> Syslog {
        let facility = match settings.syslog_facility {
            SyslogFacility::User => libc::LOG_USER,
            SyslogFacility::Local0 => libc::LOG_LOCAL0,
            SyslogFacility::Local1 => libc::LOG_LOCAL1,
            SyslogFacility::Local2 => libc::LOG_LOCAL2,
            SyslogFacility::Local3 => libc::LOG_LOCAL3,
            SyslogFacility::Local4 => libc::LOG_LOCAL4,
            SyslogFacility::Local5 => libc::LOG_LOCAL5,
            SyslogFacility::Local6 => libc::LOG_LOCAL6,
            SyslogFacility::Local7 => libc::LOG_LOCAL7,
        };
        let ident = CString::new(settings.syslog_ident.clone()).unwrap_or_default();
        process::open_syslog(Box::leak(ident.into_boxed_c_str()), facility);
        Syslog(libc::LOG_NOTICE)
    }
}

impl Write for Syslog {
    /// Takes a whole event.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        if !crash::is_in_progress() {
            process::syslog(self.0, &CString::new(one_line(event.trim_ascii()))?);
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Syslog {
    type Writer = Syslog;
    fn make_writer(&self) -> Syslog {
        Syslog(self.0)
    }

    fn make_writer_for(&self, event: &EventMetadata<'_>) -> Syslog {
        Syslog(match *event.level() {
            Level::ERROR => libc::LOG_ERR,
            Level::WARN => libc::LOG_WARNING,
            Level::INFO => libc::LOG_NOTICE,
            _ => libc::LOG_DEBUG,
        })
    }
}

/// The handle for changing the log level at runtime.
static INSTALLED: OnceLock<reload::Handle<LevelFilter, Registry>> = OnceLock::new();

/// Starts logging as the settings say. Called again in one process (tests do), it only changes the
/// level.
///
/// # Errors
/// If the log file cannot be opened.
pub(in crate::server) fn start(settings: &Settings) -> io::Result<()> {
    let sink = Sink::default();
    if !settings.logfile.is_empty() {
        let path = OsStr::from_bytes(&settings.logfile);
        *sink.0.lock() = Some(LogFile::open(std::path::absolute(path)?)?);
    }
    crash::report_to(
        sink.0.lock().as_ref().map(|log| (&*log.path, &log.file)),
        settings.log_format,
    );
    INSTALLED.get_or_init(|| {
        let (filter, level) = reload::Layer::new(filter_of(settings.loglevel));
        let ansi = false;
        let syslog = settings.syslog_enabled.then(|| {
            let layer = tracing_subscriber::fmt::layer().with_ansi(ansi);
            layer.without_time().with_level(false).with_writer(Syslog::open(settings))
        });
        let layers = tracing_subscriber::registry().with(filter).with(syslog);
        let result = match settings.log_format {
            LogFormat::Text | LogFormat::Logfmt => layers
                .with(tracing_subscriber::fmt::layer().with_ansi(ansi).with_writer(sink.clone()))
                .try_init(),
            LogFormat::Json => layers
                .with(tracing_subscriber::fmt::layer().json().with_writer(sink.clone()))
                .try_init(),
        };
        drop(result); // A subscriber that a test installed before stays.
        level
    });
    set_level(settings.loglevel);
    Ok(())
}

/// Changes the log level after logging has started.
pub(in crate::server) fn set_level(level: LogLevel) {
    if let Some(filter) = INSTALLED.get() {
        drop(filter.reload(filter_of(level)));
    }
}

fn filter_of(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Verbose | LogLevel::Notice => LevelFilter::INFO,
        LogLevel::Warning => LevelFilter::WARN,
        LogLevel::Nothing => LevelFilter::OFF,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_whatever_is_in_it() {
        assert_eq!(&*one_line(b"plain \xc3\xa9\n"), b"plain \xc3\xa9\n");
        assert_eq!(&*one_line(b"a\nb\r\x1b[31m\n"), b"a\\nb\\r\\x1b[31m\n");
    }
}
