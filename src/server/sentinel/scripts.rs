//! Child processes for the sentinel's notification and reconfiguration scripts.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::sentinel::Input;
use crate::sentinel::scripts::{JobId, ScriptEnd};
use crate::server::process;

/// The running scripts. The state machine bounds their number.
#[derive(Default)]
pub(super) struct Scripts(BTreeMap<JobId, Child>);

impl Scripts {
    /// Starts a script. Returns the input that reports the outcome to the state machine.
    pub(super) fn run(&mut self, job: JobId, args: &[String]) -> Input {
        let Some((program, arguments)) = args.split_first() else {
            return Input::ScriptEnded { job, end: ScriptEnd::Failed };
        };
        let started = Command::new(program).args(arguments).stdin(Stdio::null()).spawn();
        match started {
            Ok(child) => {
                let pid = child.id();
                self.0.insert(job, child);
                Input::ScriptStarted { job, pid }
            }
            Err(error) => {
                tracing::warn!(program, %error, "could not start a script");
                Input::ScriptEnded { job, end: ScriptEnd::Failed }
            }
        }
    }

    /// The scripts that have ended since the last call. Other children are reaped, too.
    pub(super) fn ended(&mut self) -> Vec<Input> {
        let ended = process::reap_children().filter_map(|(pid, status)| {
            let job = *self.0.iter().find(|(_, child)| child.id() == pid)?.0;
            self.0.remove(&job);
            Some(Input::ScriptEnded { job, end: end_of(status) })
        });
        ended.collect()
    }

    pub(super) fn kill(&mut self, job: JobId) {
        if let Some(child) = self.0.get_mut(&job)
            && let Err(error) = child.kill()
        {
            tracing::warn!(%error, "could not kill a script");
        }
    }
}

fn end_of(status: ExitStatus) -> ScriptEnd {
    match (status.code(), status.signal()) {
        (Some(code), _) => ScriptEnd::Code(code),
        (None, signal) => ScriptEnd::Signal(signal.unwrap_or_default()),
    }
}

/// Whether the path is a regular file with an execute bit.
pub(super) fn is_executable(path: &str) -> bool {
    let may_run =
        |file: std::fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    std::fs::metadata(path).is_ok_and(may_run)
}
