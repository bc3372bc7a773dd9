//! A running application, and the counts of its jobs.
//!
//! An application numbers its jobs. It prints `accepted N` when the library has confirmed a job,
//! `ran N` when a worker runs it, and `wrong …` for an incorrect reply. Any other line is an
//! error, unless it is indented, as in a stack trace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;
use support::{Client, Program, eventually};
use tempfile::TempDir;

/// Celery's warning when a failover closes its subscriptions. It then requeues its unacknowledged
/// tasks, so one that has just started can run twice.
const RESUBSCRIBING: &str = "WARNING/MainProcess] consumer: Connection to broker lost.";

/// A process or thread of an application. Calling it returns its output, and dropping it stops it.
pub type Part = Box<dyn Fn() -> String>;

pub fn process(args: &[String]) -> Part {
    let directory = TempDir::new().expect("a directory");
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let program = Program::start(directory.path(), &args);
    Box::new(move || {
        let _kept = &directory;
        program.output()
    })
}

/// Starts a thread that calls `submit` with successive job numbers. The lines that `submit` returns
/// are the thread's output.
pub fn thread(pause_millis: u64, mut submit: impl FnMut(usize) -> String + Send + 'static) -> Part {
    let output = Arc::new(Mutex::new(String::new()));
    let written = Arc::clone(&output);
    let (running, stop) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        let mut number = 0;
        let pause = Duration::from_millis(pause_millis);
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let lines = submit(number) + "\n";
            written.lock().push_str(&lines);
            number += 1;
        }
    });
    Box::new(move || {
        let _kept = &running;
        output.lock().clone()
    })
}

/// The evidence that a job ran.
#[derive(Clone, Copy)]
pub enum Jobs {
    /// A `ran` line. Each time its connections close, the worker may lose up to `pops` jobs that it
    /// was popping.
    Printed { pops: usize },
    /// Its number in one of the lists `{a}NAME:jobs`, `{b}NAME:jobs` and `{c}NAME:jobs`.
    Stored,
}

/// The accepted jobs and the errors of one phase.
#[derive(Default)]
struct Phase {
    name: &'static str,
    /// The number of events that may have closed the application's connections.
    disruptions: usize,
    accepted: Vec<usize>,
    errors: Vec<String>,
}

pub struct Application {
    name: &'static str,
    jobs: Jobs,
    /// Each part, and how many bytes of its output have been read.
    parts: Vec<(Part, usize)>,
    /// How often each job ran.
    runs: BTreeMap<usize, usize>,
    current: Phase,
    ended: Vec<Phase>,
}

impl Application {
    pub fn new(name: &'static str, jobs: Jobs, parts: Vec<Part>) -> Application {
        let parts = parts.into_iter().map(|part| (part, 0)).collect();
        let (runs, current, ended) = Default::default();
        Application { name, jobs, parts, runs, current, ended }
    }

    pub fn read_output(&mut self) {
        for (part, offset) in &mut self.parts {
            let output = part();
            let end = output.rfind('\n').map_or(0, |at| at + 1);
            for line in output[*offset..end].lines() {
                let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
                match (first, rest.parse()) {
                    ("accepted", Ok(job)) => self.current.accepted.push(job),
                    ("ran", Ok(job)) => *self.runs.entry(job).or_default() += 1,
                    ("wrong", _) => panic!("{}: {line}", self.name),
                    ("", _) => {}
                    _ => self.current.errors.push(line.to_owned()),
                }
            }
            *offset = end;
        }
    }

    /// Waits for the completion of a job that was submitted after the last `read_output`.
    pub fn wait_for_progress(&mut self) {
        // The next job may have been in flight already.
        let earlier = self.current.accepted.len() + 1;
        eventually(&format!("{} completes a new job", self.name), || {
            self.read_output();
            let is_done = |job| matches!(self.jobs, Jobs::Stored) || self.runs.contains_key(job);
            self.current.accepted.iter().skip(earlier).any(is_done)
        });
    }

    /// Ends a phase. The jobs of an undisrupted one must run now, before a later one can lose them.
    pub fn end_phase(&mut self, name: &'static str, disruptions: usize) {
        self.read_output();
        let phase = Phase { name, disruptions, ..std::mem::take(&mut self.current) };
        if disruptions == 0 && matches!(self.jobs, Jobs::Printed { .. }) {
            self.wait_for_jobs(&phase);
        }
        self.ended.push(phase);
    }

    fn lost(&self, phase: &Phase) -> usize {
        phase.accepted.iter().filter(|job| !self.runs.contains_key(job)).count()
    }

    fn may_lose(&self, phase: &Phase) -> usize {
        match self.jobs {
            Jobs::Printed { pops } => pops * phase.disruptions,
            Jobs::Stored => 0,
        }
    }

    fn wait_for_jobs(&mut self, phase: &Phase) {
        eventually(&format!("{} runs the jobs of: {}", self.name, phase.name), || {
            self.read_output();
            self.lost(phase) <= self.may_lose(phase)
        });
    }

    /// Prints the counts of each phase, and returns whether all are within their limits.
    pub fn report(&mut self, gateway: &mut Client) -> bool {
        let name = self.name;
        let phases = std::mem::take(&mut self.ended);
        if let Jobs::Stored = self.jobs {
            for tag in ["a", "b", "c"] {
                for job in gateway.run(&format!("LRANGE {{{tag}}}{name}:jobs 0 -1")).items() {
                    *self.runs.entry(job.text().parse().expect("a number")).or_default() += 1;
                }
            }
        } else {
            phases.iter().for_each(|phase| self.wait_for_jobs(phase));
        }
        let mut has_passed = true;
        for phase in &phases {
            let accepted = phase.accepted.len();
            let lost = self.lost(phase);
            let errors = phase.errors.len();
            let repeated = phase.accepted.iter().filter(|it| self.runs.get(it) > Some(&1)).count();
            let is_undisturbed = match &phase.errors[..] {
                [] => repeated == 0,
                lines => lines.iter().all(|line| line.contains(RESUBSCRIBING)),
            };
            let is_good = lost <= self.may_lose(phase) && (phase.disruptions > 0 || is_undisturbed);
            println!(
                "{name:16}{:22} accepted {accepted:4}, lost {lost}, repeated {repeated}, \
                 error lines {errors}{}",
                phase.name,
                if is_good { "" } else { "  FAILED" }
            );
            phase.errors.iter().take(3).for_each(|line| println!("    {line}"));
            has_passed &= is_good;
        }
        has_passed
    }
}
