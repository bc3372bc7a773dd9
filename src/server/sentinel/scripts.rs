//! The programs that the machine has run.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::sentinel::Input;
use crate::sentinel::scripts::{JobId, ScriptEnd};
use crate::server::process;

/// Those that run; the machine bounds how many these are.
#[derive(Default)]
pub(super) struct Scripts(BTreeMap<JobId, Child>);

impl Scripts {
    /// Starts one. What the machine is to hear of it.
    pub(super) fn run(&mut self, job: JobId, words: &[String]) -> Vec<Input> {
        let Some((program, arguments)) = words.split_first() else {
            return vec![Input::ScriptEnded { job, end: ScriptEnd::Failed }];
        };
        let started = Command::new(program).args(arguments).stdin(Stdio::null()).spawn();
        match started {
            Ok(child) => {
                let pid = child.id();
                self.0.insert(job, child);
                vec![Input::ScriptStarted { job, pid }]
            }
            Err(error) => {
                tracing::warn!(program, %error, "a script cannot be run");
                vec![Input::ScriptEnded { job, end: ScriptEnd::Failed }]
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
            tracing::warn!(%error, "a script cannot be ended");
        }
    }
}

fn end_of(status: ExitStatus) -> ScriptEnd {
    match (status.code(), status.signal()) {
        (Some(code), _) => ScriptEnd::Code(code),
        (None, signal) => ScriptEnd::Signal(signal.unwrap_or_default()),
    }
}

/// Whether somebody may run the file.
pub(super) fn is_executable(path: &str) -> bool {
    let may_run =
        |file: std::fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    std::fs::metadata(path).is_ok_and(may_run)
}
