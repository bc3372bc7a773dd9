//! The queue of notification and client-reconfig scripts. Scripts start in order, with limits on
//! their concurrency and run time.

use std::collections::VecDeque;

use super::event::Level;
use super::exchange::Action;
use super::timing::Timing;
use crate::base::Millis;

const QUEUE_MAX: usize = 256;
const RUNNING_MAX: usize = 16;
const RUNS_MAX: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId(pub u64);

/// How a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptEnd {
    Code(i32),
    Signal(i32),
    /// The script could not be started.
    Failed,
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    id: JobId,
    pub args: Vec<String>,
    /// When the script was started, or is due to start.
    pub at: Millis,
    pub is_running: bool,
    is_killed: bool,
    pub pid: u32,
    /// How often the script has been started.
    pub runs: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Scripts {
    pub jobs: VecDeque<Job>,
    next: u64,
}

/// An event about a script: its level, name and text.
pub(super) type ScriptEvent = (Level, &'static str, String);

impl Scripts {
    /// Queues a program with its arguments. If the queue is full, the oldest waiting job is
    /// dropped.
    pub fn schedule(&mut self, args: Vec<String>, now: Millis) {
        if self.jobs.len() >= QUEUE_MAX
            && let Some(oldest) = self.jobs.iter().position(|job| !job.is_running)
        {
            self.jobs.remove(oldest);
        }
        self.next += 1;
        let id = JobId(self.next);
        let is_running = false;
        let is_killed = false;
        self.jobs.push_back(Job { id, args, at: now, is_running, is_killed, pid: 0, runs: 0 });
    }

    pub fn running(&self) -> usize {
        self.jobs.iter().filter(|job| job.is_running).count()
    }

    /// Starts the scripts that are due, and kills those that have run too long.
    pub fn tick(
        &mut self,
        now: Millis,
        timing: &Timing,
        out: &mut Vec<Action>,
    ) -> Vec<ScriptEvent> {
        let mut events = Vec::new();
        let mut free = RUNNING_MAX.saturating_sub(self.running());
        for job in &mut self.jobs {
            if job.is_running {
                if !job.is_killed && now.since(job.at) > timing.script_max_runtime {
                    job.is_killed = true;
                    out.push(Action::KillScript { job: job.id });
                    let text = format!("{} {}", job.args[0], job.pid);
                    events.push((Level::Warning, "-script-timeout", text));
                }
            } else if free > 0 && job.at <= now {
                free -= 1;
                job.is_running = true;
                job.is_killed = false;
                job.at = now;
                job.runs += 1;
                out.push(Action::RunScript { job: job.id, argv: job.args.clone() });
            }
        }
        events
    }

    pub fn started(&mut self, id: JobId, pid: u32) -> Option<ScriptEvent> {
        let job = self.jobs.iter_mut().find(|job| job.id == id)?;
        job.pid = pid;
        Some((Level::Debug, "+script-child", pid.to_string()))
    }

    /// Handles the end of a script. After exit code 1 or a signal, it is retried with exponential
    /// backoff.
    pub fn ended(
        &mut self,
        id: JobId,
        end: ScriptEnd,
        now: Millis,
        timing: &Timing,
    ) -> Vec<ScriptEvent> {
        let Some(at) = self.jobs.iter().position(|job| job.id == id) else { return Vec::new() };
        let (signal, code) = match end {
            ScriptEnd::Code(code) => (0, code),
            ScriptEnd::Signal(signal) => (signal, 0),
            ScriptEnd::Failed => (99, 0),
        };
        let job = &mut self.jobs[at];
        let mut events =
            vec![(Level::Debug, "-script-child", format!("{} {code} {signal}", job.pid))];
        let is_retryable = end == ScriptEnd::Code(1) || matches!(end, ScriptEnd::Signal(_));
        if is_retryable && job.runs < RUNS_MAX {
            let delay = timing.script_retry_delay.0.saturating_mul(1 << (job.runs - 1));
            job.is_running = false;
            job.pid = 0;
            job.at = now + Millis(delay);
            return events;
        }
        if end != ScriptEnd::Code(0) {
            let text = format!("{} {signal} {code}", job.args[0]);
            events.push((Level::Warning, "-script-error", text));
        }
        self.jobs.remove(at);
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scripts(count: usize) -> Scripts {
        let mut scripts = Scripts::default();
        for number in 0..count {
            scripts.schedule(vec![format!("/s{number}")], Millis(0));
        }
        scripts
    }

    #[test]
    fn concurrency_is_limited_and_a_full_queue_drops_the_oldest_job() {
        let mut scripts = scripts(QUEUE_MAX + 3);
        let mut out = Vec::new();
        assert_eq!((scripts.jobs.len(), &*scripts.jobs[0].args[0]), (QUEUE_MAX, "/s3"));
        scripts.tick(Millis(1), &Timing::default(), &mut out);
        assert_eq!((out.len(), scripts.running()), (RUNNING_MAX, RUNNING_MAX));
        scripts.schedule(vec!["/new".into()], Millis(1));
        assert!(scripts.jobs.iter().any(|job| job.args[0] == "/s3"), "it runs");
        assert!(!scripts.jobs.iter().any(|job| job.args[0] == "/s19"), "it waited longest");
    }

    #[test]
    fn retryable_failure_is_retried_with_exponential_backoff() {
        let timing = Timing::default();
        let mut now = Millis(0);
        let mut scripts = scripts(1);
        for run in 1..=RUNS_MAX {
            let mut out = Vec::new();
            scripts.tick(now, &timing, &mut out);
            let [Action::RunScript { job, .. }] = out[..] else { panic!("run {run}: {out:?}") };
            let events = scripts.ended(job, ScriptEnd::Code(1), now, &timing);
            assert_eq!(events.len() == 2, run == RUNS_MAX, "an error in the end");
            let delay = Millis(30_000 << (run - 1));
            scripts.tick(now + Millis(delay.0 - 1), &timing, &mut out);
            assert_eq!(out.len(), 1, "not yet");
            now = now + delay;
        }
        assert!(scripts.jobs.is_empty());
    }

    #[test]
    fn script_that_runs_too_long_is_killed_once() {
        let timing = Timing::default();
        let mut out = Vec::new();
        let mut scripts = scripts(1);
        scripts.tick(Millis(0), &timing, &mut out);
        for late in [60_001, 60_101] {
            scripts.tick(Millis(late), &timing, &mut out);
        }
        let [Action::RunScript { job, .. }, Action::KillScript { .. }] = out[..] else {
            panic!("{out:?}")
        };
        scripts.ended(job, ScriptEnd::Signal(9), Millis(60_102), &timing);
        assert_eq!(scripts.jobs.len(), 1, "it is tried again");
        let events = scripts.ended(job, ScriptEnd::Code(2), Millis(60_102), &timing);
        assert_eq!(events[1].2, "/s0 0 2");
        assert!(scripts.jobs.is_empty());
    }
}
