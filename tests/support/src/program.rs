//! The binary under test, started with a command line of the test's choice.

use std::assert_matches;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::server::command_of;
use crate::{Client, Kind, assert_second_tier, eventually, skip};

const PREVIOUS_BIN: &str = "REDPOLL_PREVIOUS_BIN";

/// The path of the binary under test.
#[must_use]
pub fn binary() -> String {
    command_of(Kind::Redpoll).remove(0)
}

/// The path of the previous release's binary, which `REDPOLL_PREVIOUS_BIN` names. Without that
/// variable, the running test is skipped.
#[must_use]
#[track_caller]
pub fn previous_binary() -> Option<String> {
    assert_second_tier("an earlier release");
    let path = std::env::var(PREVIOUS_BIN).ok();
    if path.is_none() {
        skip("needs an earlier release: scripts/check --deep upgrade");
    }
    path
}

/// Whether there is a [`previous_binary`]. This does not skip the running test.
#[must_use]
pub fn has_previous_binary() -> bool {
    std::env::var_os(PREVIOUS_BIN).is_some()
}

/// Whether `unshare` may create these namespaces here. If not, the running test is skipped.
#[must_use]
#[track_caller]
pub fn may_unshare(flags: &str) -> bool {
    assert_second_tier("namespaces");
    let mut command = Command::new("unshare");
    let status = command.args([flags, "true"]).stderr(Stdio::null()).status();
    let may = status.is_ok_and(|status| status.success());
    if !may {
        skip(format_args!("`unshare {flags}` is not permitted"));
    }
    may
}

/// A running program, which is killed when dropped. If the test fails, its output is printed.
pub struct Program {
    child: Child,
    output: PathBuf,
}

impl Program {
    /// Starts a command in `directory`. Its output replaces the file `output` there.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(directory: &Path, args: &[&str]) -> Program {
        let output = directory.join("output");
        // An earlier program may still write to the old file.
        drop(fs::remove_file(&output));
        let file = File::create(&output).expect("a writable directory");
        let mut command = Command::new(args[0]);
        command.args(&args[1..]).current_dir(directory).stdin(Stdio::null());
        command.stdout(file.try_clone().expect("a descriptor")).stderr(file);
        Program { child: command.spawn().expect("the program can be started"), output }
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Everything that it has printed so far.
    #[must_use]
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).unwrap_or_default()).into_owned()
    }

    /// Connects as soon as the program listens on `port`.
    ///
    /// # Panics
    /// If the program ends first.
    #[track_caller]
    pub fn connect(&mut self, port: u16) -> Client {
        let mut client = None;
        eventually("the program listens", || {
            assert_matches!(self.child.try_wait(), Ok(None), "the program has ended");
            client = Client::try_connect(port).ok();
            client.is_some()
        });
        client.expect("connected above")
    }

    /// Waits for the program to end.
    ///
    /// # Panics
    /// If it still runs after two minutes.
    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        eventually("the program ends", || !matches!(self.child.try_wait(), Ok(None)));
        self.child.wait().expect("our own child")
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            eprintln!("--- output of the program\n{}", self.output());
        }
    }
}
