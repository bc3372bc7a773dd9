//! The driver for CLUSTER subcommands. It defers a reply until the change is on disk, if required.

use super::Bus;
use crate::cluster::admin::AdminContext;
use crate::cluster::autopilot::Status;
use crate::cluster::database_moves::Command as DatabaseCommand;
use crate::cluster::{Admin, Input};
use crate::commands::autopilot::OUTDATED;
use crate::engine::unix_millis;
use crate::resp::Value;
use crate::spec::CmdError;
use crate::state::control::{AutopilotRequest, LocalKeyStats, ReplyHandle, answer_to};

/// A deferred reply that waits for a save of `nodes.conf`.
pub(super) struct Answer {
    save: u64,
    waiting: Option<ReplyHandle>,
    answer: Result<Value, CmdError>,
}

impl Bus {
    /// Runs a CLUSTER subcommand, and replies once the save that it depends on, if any, is done.
    pub(in crate::server) fn admin(
        &mut self,
        command: &Admin,
        key_stats: LocalKeyStats,
        waiting: Option<ReplyHandle>,
    ) {
        self.answer_departure();
        if let Admin::Database(DatabaseCommand::Place(wish)) = command {
            return self.place(wish, waiting);
        }
        if let Admin::Meet { ip, .. } = command
            && let Err(error) = self.check_meet(ip)
        {
            return answer_to(waiting, Err(CmdError::owned(format!("ERR {error}"))));
        }
        let audience = waiting.as_ref().map(|handle| handle.client.audience()).unwrap_or_default();
        let (answer, awaited) = match command {
            Admin::Report(topic) => (Ok(self.machine.report().reply(*topic, audience)), None),
            Admin::Replicas(node) => (self.machine.report().replicas_reply(node, audience), None),
            _ => {
                let cx = AdminContext { keys: &key_stats, tls: audience.tls };
                let answer = self.machine.admin(unix_millis(), command, cx, &mut self.actions);
                (answer, self.machine.awaited_save())
            }
        };
        let may_depart = matches!(command, Admin::Replicate(_) | Admin::ReplicateNoOne);
        if answer.is_ok() && may_depart && self.machine.is_departing() {
            self.departing = waiting;
            return self.perform_after_change();
        }
        if let Some(number) = self.machine.awaited_command() {
            self.committing.insert(number, waiting);
            return self.perform_after_change();
        }
        self.perform_after_change();
        let answer = answer.map_err(|error| CmdError::owned(format!("ERR {error}")));
        match awaited {
            Some(save) => self.answers.push(Answer { save, waiting, answer }),
            None => answer_to(waiting, answer),
        }
    }

    /// Replies with the node's status, or runs a command if its token matches that status.
    pub(in crate::server) fn serve_autopilot(
        &mut self,
        request: AutopilotRequest,
        waiting: Option<ReplyHandle>,
    ) {
        let status = Status::of(&self.machine, request.local, unix_millis());
        match request.command {
            Some((token, command)) if status.accepts(token, &command) => {
                let keys = LocalKeyStats { keys_in_slot: 0, is_empty: !status.local.has_keys };
                self.admin(&command, keys, waiting);
            }
            Some(_) => answer_to(waiting, Err(CmdError::text(OUTDATED))),
            None => {
                let text = serde_json::to_vec(&status).expect("a status has no maps");
                answer_to(waiting, Ok(Value::Bulk(text.into())));
            }
        }
    }

    /// Replies to a CLUSTER REPLICATE whose wait has ended, after a save of the new role.
    pub(super) fn answer_departure(&mut self) {
        let Some(result) = self.machine.take_departure() else { return };
        let waiting = self.departing.take();
        match result {
            Ok(()) => self.admin(&Admin::SaveConfig, LocalKeyStats::default(), waiting),
            Err(error) => answer_to(waiting, Err(CmdError::owned(format!("ERR {error}")))),
        }
    }

    /// Replies to the commands that have waited for the shard's log.
    pub(super) fn answer_committed(&mut self) {
        for (number, reply) in self.machine.take_command_replies() {
            let refused = |error| CmdError::owned(format!("ERR {error}"));
            let waiting = self.committing.remove(&number).flatten();
            answer_to(waiting, reply.map(|()| Value::ok()).map_err(refused));
        }
    }

    /// Handles the end of a save: sends the deferred replies, then notifies the state machine,
    /// which releases its deferred frames.
    pub(super) fn saved(&mut self, number: u64, failure: Option<String>) {
        let is_over = |answer: &mut Answer| answer.save <= number;
        for Answer { waiting, answer, .. } in self.answers.extract_if(.., is_over) {
            let answer = match &failure {
                None => answer,
                Some(failure) => Err(CmdError::owned(format!(
                    "ERR error saving the cluster node config: {failure}"
                ))),
            };
            answer_to(waiting, answer);
        }
        self.step(Input::Saved { number, is_done: failure.is_none() });
    }
}
