//! A session's turn: its requests are parsed and run, group by group, until it has to wait, nothing
//! is left, or it is the turn of others.

mod waits;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::group;
use super::session::Session;
use super::wait::Wait;
use super::worker::Worker;
use crate::resp::{Limits, ProtocolError};
use crate::state::ClientFlags;

/// Requests parsed before the first of them runs.
const PARSED_MAX: usize = 256;
/// Requests run before other connections of the worker get their turn.
const TURN_MAX: usize = 1024;

/// Where a session stands when it gives the thread back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Everything received was run.
    NeedsInput,
    /// There is more to run, but it is the others' turn.
    Yielded,
    /// The next request has to wait for a message (see [`Session::deliver`]).
    Waiting,
    /// Write what is pending, then close.
    Closing,
    /// Write what is pending; then the connection gets the replication stream.
    Leaving,
}

impl Session {
    /// Runs what can be run now.
    pub fn run(&mut self, worker: &mut Worker) -> Progress {
        let mut turn = 0;
        loop {
            let version = worker.server.acl.version();
            if version != self.client.user_version {
                self.look_up_user(worker, version);
            }
            if self.wait.is_none()
                && let Some(owed) = self.owed.take()
            {
                self.keep_back(worker, owed);
            }
            let leaves = self.client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY);
            let awaits_reply = || self.holds_output() || matches!(self.wait, Some(Wait::Answer(_)));
            if self.killed || (leaves && !awaits_reply()) {
                return Progress::Closing;
            }
            if self.client.sync.is_some() {
                return Progress::Leaving;
            }
            if self.question.is_some() {
                self.account_for_answer(worker);
            }
            let held = self.holds_output();
            if self.is_waiting(worker) {
                return Progress::Waiting;
            }
            if held && !self.holds_output() && self.requests.has_more() {
                // The next write would keep back what has just been let go.
                return Progress::Yielded;
            }
            if self.requests.is_done() && !self.parse(worker) {
                return self.settle();
            }
            // The source of slots always has more, and nobody waits for it.
            let imports = self.client.flags.contains(ClientFlags::IMPORTS);
            if turn >= TURN_MAX || (imports && turn > 0) {
                return Progress::Yielded;
            }
            turn += group::run(self, worker);
        }
    }

    /// Looks what has become of the connection's user. Whose user is gone, or may no longer listen
    /// to what it listens to, is disconnected, but not before it has the answer it waits for.
    #[cold]
    fn look_up_user(&mut self, worker: &Worker, version: u64) {
        if matches!(self.wait, Some(Wait::Answer(_))) {
            return;
        }
        self.client.user_version = version;
        let Some(own) = &self.client.user else { return };
        let users = worker.server.acl.users();
        match users.get(&own.name).filter(|user| user.id == own.id) {
            Some(user) => self.client.become_user(Arc::clone(user)),
            None => return self.client.set(ClientFlags::CLOSE_AFTER_REPLY, true),
        }
        if !self.client.may_listen_on() {
            tracing::debug!(client = self.client.shared.id, "client closed: channels lost");
            self.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
        }
    }

    /// Parses the next requests; false when there is none to run.
    #[inline]
    fn parse(&mut self, worker: &mut Worker) -> bool {
        let settings = worker.settings();
        let limits = if self.client.carries_dataset() {
            Limits::OF_DATASET
        } else {
            Limits {
                max_bulk_len: settings.proto_max_bulk_len as usize,
                max_query_buffer: settings.client_query_buffer_limit as usize,
                max_args: settings.proto_max_multibulk_len as usize,
                authenticated: self.client.is_let_in(),
                unauthenticated_args: settings.unauthenticated_max_multibulk_len as usize,
                unauthenticated_bulk_len: settings.unauthenticated_max_bulk_len as usize,
                ..Limits::default()
            }
        };
        // What comes before a login decides what may come after it.
        let max = if limits.authenticated { PARSED_MAX } else { 1 };
        match self.requests.parse(&limits, max) {
            Ok(()) => !self.requests.is_done(),
            Err(error) => {
                self.refuse_stream(worker, error);
                false
            }
        }
    }

    /// The stream cannot be read on: say why, then close.
    fn refuse_stream(&mut self, worker: &Worker, error: ProtocolError) {
        let (client, stats) = (self.client.shared.id, &worker.server.stats);
        match error.reply() {
            Some(reply) => {
                tracing::debug!(client, %error, "protocol error");
                stats.count_error("ERR");
                self.out.raw(&reply);
            }
            None => {
                tracing::warn!(client, %error, "client closed");
                stats.client_query_buffer_limit_disconnections.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
    }

    /// Writes down what the control plane was asked, once it has answered, under the settings that
    /// hold by now.
    #[cold]
    fn account_for_answer(&mut self, worker: &mut Worker) {
        if !matches!(self.wait, Some(Wait::Answer(_)))
            && let Some(question) = self.question.take()
        {
            question.answered(worker, &self.client.shared);
        }
    }

    fn settle(&self) -> Progress {
        if self.client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY) {
            Progress::Closing
        } else {
            Progress::NeedsInput
        }
    }
}
