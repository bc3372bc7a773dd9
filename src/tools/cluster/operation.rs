//! A change of the cluster in several steps. If it fails or is interrupted, its error lists the
//! completed steps and says how to continue.

use std::cell::RefCell;
use std::time::Duration;

use super::Session;
use super::interrupt::Interrupt;
use crate::tools::client::{Poll, ToolError, Topology, discovery, wait_for};

/// How long a wait may go without progress.
const STALL_LIMIT: Duration = Duration::from_secs(60);

/// The advice for commands that resume where they stopped.
pub(super) const RUN_AGAIN: &str = "run the same command again";

/// The record of a running command's changes.
pub(super) struct Operation<'a> {
    pub(super) session: &'a Session,
    interrupt: Interrupt,
    changes: RefCell<Vec<String>>,
    advice: RefCell<String>,
}

impl<'a> Operation<'a> {
    /// Runs `work`. `advice` completes "to continue, ...".
    ///
    /// # Errors
    /// The error of `work`, with the same exit code, followed by the changes and the advice.
    pub(super) fn run<T>(
        session: &'a Session,
        advice: &str,
        work: impl FnOnce(&Operation<'a>) -> Result<T, ToolError>,
    ) -> Result<T, ToolError> {
        let interrupt = Interrupt::install("the reply to the last request")?;
        let advice = RefCell::new(advice.to_owned());
        let operation = Operation { session, interrupt, changes: RefCell::default(), advice };
        work(&operation).map_err(|error| error.after(operation.summary()))
    }

    fn summary(&self) -> String {
        match self.changes.borrow().join(", ").as_str() {
            "" => "the cluster is unchanged".to_owned(),
            changes => format!("changes so far: {changes}; to continue, {}", self.advice.borrow()),
        }
    }

    /// Records and prints a change that has been made, or has begun.
    pub(super) fn record(&self, change: String) {
        self.session.show.say(&change);
        self.changes.borrow_mut().push(change);
        self.interrupt.on_exit(self.summary());
    }

    /// Replaces the advice from here on.
    pub(super) fn advise(&self, advice: String) {
        self.advice.replace(advice);
        self.interrupt.on_exit(self.summary());
    }

    /// # Errors
    /// If the user has pressed Ctrl-C. `step` completes "before ..." and names the next step.
    pub(super) fn check_interrupt(&self, step: &str) -> Result<(), ToolError> {
        match self.interrupt.is_set() {
            true => Err(ToolError::Interrupted(format!("interrupted before {step}"))),
            false => Ok(()),
        }
    }

    /// Polls until done, showing the reason for the wait on a terminal.
    ///
    /// # Errors
    /// If `poll` fails, makes no progress for a minute, or the user presses Ctrl-C.
    pub(super) fn wait<T>(
        &self,
        what: &str,
        mut poll: impl FnMut() -> Result<Poll<T>, ToolError>,
    ) -> Result<T, ToolError> {
        let bar = self.session.show.waiting(&format!("waiting for {what}"));
        wait_for(what, STALL_LIMIT, || {
            if self.interrupt.is_set() {
                return Err(ToolError::Interrupted(format!(
                    "interrupted while waiting for {what}"
                )));
            }
            let state = poll()?;
            if let Poll::Pending { reason, .. } = &state {
                bar.set_prefix(super::show::escaped(format!("waiting: {reason}").as_bytes()));
            }
            Ok(state)
        })
    }

    /// Waits until `obstacle` returns `None`.
    ///
    /// # Errors
    /// As [`Operation::wait`]; a timeout quotes the last obstacle.
    pub(super) fn wait_until(
        &self,
        what: &str,
        mut obstacle: impl FnMut() -> Option<String>,
    ) -> Result<(), ToolError> {
        self.wait(what, || {
            Ok(obstacle().map_or(Poll::Done(()), |reason| Poll::Pending { progress: 0, reason }))
        })
    }

    /// Waits until all nodes that answered in `known` answer, and `obstacle` returns `None` for
    /// their views. Returns those views.
    ///
    /// # Errors
    /// As [`Operation::wait_until`].
    pub(super) fn wait_for_views(
        &self,
        known: &Topology,
        what: &str,
        mut obstacle: impl FnMut(&Topology) -> Option<String>,
    ) -> Result<Topology, ToolError> {
        let mut topology = Topology::default();
        self.wait_until(what, || {
            topology = discovery::refresh(known, &self.session.login);
            let mut members = known.nodes.iter().map(|node| &node.me);
            let Some(lost) = members.find(|me| topology.node(me.id).is_none()) else {
                return obstacle(&topology);
            };
            let why = topology.silent(lost.id).map(|silent| format!(": {}", silent.why));
            Some(format!("{} no longer answers{}", lost.address, why.unwrap_or_default()))
        })?;
        Ok(topology)
    }
}
