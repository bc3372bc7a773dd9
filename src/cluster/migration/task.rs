//! Import tasks (Redis' `CLUSTER MIGRATION`): the operator names slots on the target, which retries
//! until it owns them.
//!
//! The target asks the slots' owner to export them, with the task's ID as the job name. It retries
//! a failed attempt, with the new owner if the slots have moved since.

use std::collections::VecDeque;

use super::export;
use crate::base::{JobId, Millis, NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::error::{AdminError, JobError};
use crate::cluster::io::{ExportEvent, Order, Stage};
use crate::cluster::jobs::{Job, Jobs, Side};
use crate::cluster::topology::nodes_conf::{join_ranges, ranges};
use crate::resp::Value;

const RETRY: Millis = Millis(1000);
/// How long the owner may take to start the export.
const START_TIMEOUT: Millis = Millis(10_000);
/// How many finished tasks are remembered.
const TASKS_MAX: usize = 32;

/// An import requested with `CLUSTER MIGRATION IMPORT`. Each attempt is one migration job.
#[derive(Clone, Debug, Default)]
struct Task {
    id: JobId,
    slots: SlotSet,
    source: NodeId,
    created: Millis,
    /// When the next request to the owner is due, or when the pending one was sent.
    asks_at: Millis,
    is_asked: bool,
    ended: Option<Millis>,
    is_cancelled: bool,
    retries: u64,
    last_error: String,
}

/// The running and recently finished tasks.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    /// The newest first.
    list: VecDeque<Task>,
}

impl Tasks {
    pub fn rewind(&mut self, now: Millis) {
        self.list.iter_mut().for_each(|task| task.asks_at = task.asks_at.min(now + RETRY));
    }

    /// Whether CLUSTER MIGRATION IMPORT has started this job.
    pub(super) fn contains(&self, id: JobId) -> bool {
        self.list.iter().any(|task| task.id == id)
    }

    /// CLUSTER MIGRATION IMPORT.
    pub(super) fn import_slots(
        &mut self,
        cx: &mut Context,
        jobs: &Jobs,
        slots: &SlotSet,
    ) -> Result<Value, AdminError> {
        if cx.table.me().is_replica() {
            return Err(JobError::NotOnReplica.into());
        }
        if cx.settings.single_shard {
            return Err(JobError::SingleShard.into());
        }
        if !cx.table.open().importing.is_empty() || !cx.table.open().migrating.is_empty() {
            return Err(JobError::NotStable.into());
        }
        let overlaps = |task: &&Task| task.slots.iter().any(|slot| slots.contains(slot));
        let open = self.list.iter().filter(|task| task.ended.is_none()).find(overlaps);
        if let Some((first, last)) = open.and_then(|task| ranges(&task.slots).first().copied()) {
            return Err(JobError::ImportExists(first, last).into());
        }
        let source = one_owner(cx, slots)?;
        if source == cx.my_id() {
            return Err(JobError::OwnerAlready.into());
        }
        if jobs.running().next().is_some() {
            return Err(JobError::TaskInProgress.into());
        }
        let id = JobId::random(&mut cx.rng);
        let now = cx.now;
        let task = Task { id, slots: slots.clone(), source, ..Task::default() };
        self.list.push_front(Task { created: now, asks_at: now, ..task });
        self.tick(cx, jobs);
        Ok(Value::bulk(&id.to_text()))
    }

    /// Updates the tasks from their jobs' outcomes, and starts the attempts that are due.
    pub fn tick(&mut self, cx: &mut Context, jobs: &Jobs) {
        let now = cx.now;
        let me = cx.my_id();
        for task in &mut self.list {
            let job = jobs.iter().find(|job| job.id == task.id && job.is_import());
            let is_running = job.is_some_and(|job| !job.stage.is_over());
            if task.ended.is_some() || is_running {
                continue;
            }
            let failure = job.filter(|job| job.since >= task.asks_at && task.is_asked);
            let failure = failure.map(|job| job.message.clone());
            let is_late = task.is_asked && now.since(task.asks_at) > START_TIMEOUT;
            let owner = one_owner(cx, &task.slots);
            if owner == Ok(me) {
                task.ended = Some(now);
            } else if let Some(reason) = failure {
                task.fail(now, reason);
            } else if is_late {
                task.fail(now, "the slots' owner did not start the export in time".to_owned());
            } else if !task.is_asked && now >= task.asks_at {
                match owner {
                    Ok(owner) => {
                        task.source = owner;
                        task.is_asked = true;
                        task.asks_at = now;
                        let route = export::route_to(cx, owner, ranges(&task.slots));
                        cx.order(Order::RequestExport(task.id, Box::new(route.expect("an owner"))));
                    }
                    Err(error) => task.fail(now, error.to_string()),
                }
            }
        }
        let mut over = 0;
        self.list.retain(|task| {
            over += usize::from(task.ended.is_some());
            task.ended.is_none() || over <= TASKS_MAX
        });
    }

    /// Handles the outcome of a request to the owner. Returns whether such a task is running.
    pub(super) fn on_event(&mut self, cx: &Context, id: JobId, event: &ExportEvent) -> bool {
        let now = cx.now;
        let is_it = |task: &&mut Task| task.id == id && task.ended.is_none();
        let Some(task) = self.list.iter_mut().find(is_it) else { return false };
        if let ExportEvent::Refused(reason) | ExportEvent::Lost(reason) = event {
            task.fail(now, reason.clone());
        }
        true
    }

    /// CLUSTER MIGRATION CANCEL. Returns the cancelled tasks, whose jobs the caller must end.
    pub(super) fn cancel(&mut self, now: Millis, name: Option<&str>) -> Vec<JobId> {
        let mut cancelled = Vec::new();
        for task in self.list.iter_mut().filter(|task| task.ended.is_none()) {
            if name.is_none_or(|name| task.id.to_string() == name) {
                task.ended = Some(now);
                task.is_cancelled = true;
                cancelled.push(task.id);
            }
        }
        cancelled
    }

    /// CLUSTER MIGRATION STATUS: this node's import tasks and exports.
    pub(super) fn report(&self, cx: &Context, jobs: &Jobs, name: Option<&str>) -> Value {
        let is_wanted = |id: JobId| name.is_none_or(|name| id.to_string() == name);
        let me = cx.my_id();
        let tasks = self.list.iter().filter(|task| is_wanted(task.id));
        let tasks = tasks.map(|task| task.describe(me, jobs));
        let exports = jobs.iter().filter(|job| job.side == Side::Export && is_wanted(job.id));
        Value::Array(tasks.chain(exports.map(describe_export)).collect())
    }
}

impl Task {
    /// Records a failed attempt and schedules the next.
    fn fail(&mut self, now: Millis, reason: String) {
        tracing::info!(task = %self.id, reason, "slot import failed, retrying");
        self.is_asked = false;
        self.asks_at = now + RETRY;
        self.retries += 1;
        self.last_error = reason;
    }

    fn describe(&self, me: NodeId, jobs: &Jobs) -> Value {
        let job = jobs.iter().find(|job| job.id == self.id && job.is_import());
        let state = match (self.ended, job.map(|job| job.stage)) {
            (Some(_), _) if self.is_cancelled => "canceled",
            (Some(_), _) => "completed",
            (None, Some(Stage::WaitingForAck)) => "init-rdbchannel",
            (None, Some(Stage::ReceivingSnapshot | Stage::WaitingForGuarantee)) => {
                "accumulate-buffer"
            }
            (None, Some(Stage::WaitingForPaused)) => "streaming-buffer",
            (None, Some(Stage::Requested | Stage::Acquiring)) => "wait-stream-eof",
            (None, _) if self.is_asked => "connecting",
            (None, _) => "none",
        };
        let created = Some(self.created);
        let times = [created, self.is_asked.then_some(self.asks_at).or(created), self.ended];
        let status = TaskStatus {
            id: self.id,
            slots: &self.slots,
            nodes: [self.source, me],
            operation: "import",
            state,
            last_error: &self.last_error,
            retries: self.retries,
            times,
            write_pause: Millis::ZERO,
        };
        status.value()
    }
}

fn describe_export(job: &Job) -> Value {
    let state = match job.stage {
        Stage::WaitingToSnapshot => "wait-bgsave-start",
        Stage::Snapshotting => "send-bulk-and-stream",
        Stage::Replicating | Stage::WaitingToPause => "send-stream",
        Stage::Paused => "handoff-prep",
        Stage::Granted => "handoff",
        Stage::Success => "completed",
        Stage::Cancelled => "canceled",
        Stage::Failed => "failed",
        _ => "wait-rdbchannel",
    };
    let ended = job.stage.is_over().then_some(job.since);
    let status = TaskStatus {
        id: job.id,
        slots: &job.slots,
        nodes: [job.source, job.target],
        operation: "migrate",
        state,
        last_error: &job.message,
        retries: 0,
        times: [Some(job.created), Some(job.created), ended],
        write_pause: job.write_pause,
    };
    status.value()
}

/// The fields that STATUS reports for a task.
struct TaskStatus<'a> {
    id: JobId,
    slots: &'a SlotSet,
    nodes: [NodeId; 2],
    operation: &'a str,
    state: &'a str,
    last_error: &'a str,
    retries: u64,
    /// When the task was created, started and ended.
    times: [Option<Millis>; 3],
    write_pause: Millis,
}

impl TaskStatus<'_> {
    fn value(&self) -> Value {
        let text = |text: &str| Value::bulk(text.as_bytes());
        let number = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
        let time = |at: Option<Millis>| at.map_or(Value::Int(-1), |at| number(at.0));
        let [created, started_at, ended] = self.times;
        let fields = [
            ("id", text(&self.id.to_string())),
            ("slots", text(&join_ranges(&ranges(self.slots), " "))),
            ("source", text(&self.nodes[0].to_string())),
            ("dest", text(&self.nodes[1].to_string())),
            ("operation", text(self.operation)),
            ("state", text(self.state)),
            ("last_error", text(self.last_error)),
            ("retries", number(self.retries)),
            ("create_time", time(created)),
            ("start_time", time(started_at)),
            ("end_time", time(ended)),
            ("write_pause_ms", number(self.write_pause.0)),
        ];
        Value::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
    }
}

fn one_owner(cx: &Context, slots: &SlotSet) -> Result<NodeId, JobError> {
    let error = |slot: Option<Slot>| slot.map_or(JobError::SeveralSources, JobError::NoOwner);
    export::one_owner(cx, slots).map_err(error)?.ok_or(JobError::NoRanges)
}
