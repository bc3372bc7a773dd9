//! The coroutines on which a worker runs scripts and MIGRATE, so that it can suspend them.
//!
//! A turn starts on the worker's own stack. When it reaches such a request, the rest of the turn
//! runs on a coroutine. The session moves into the coroutine and back, so no other code can reach
//! it during a suspension. A turn that is never suspended pays for the move once, not for each
//! script.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use super::session::Session;
use super::stage::Stack;
use super::turn::Progress;
use super::worker::Worker;
use crate::base::{Millis, Rng};
use crate::commands::reply_limit;
use crate::commands::suspension::{BlockingTask, POLL_PERIOD, Pause, Suspender, TIME_SLICE};
use crate::keyspace::Signal;
use crate::resp::Value;
use crate::state::clients::client::Origin;
use crate::state::metrics::running;
use crate::state::{Client, ClientShared, Server};

/// The size of a coroutine's stack. The interpreter stops nested calls at 1.25 MiB.
const STACK_BYTES: usize = 2 << 20;
/// The number of idle stacks that a worker keeps.
const IDLE_MAX: usize = 4;
/// The longest time slice of a script on a busy worker.
const TIME_SLICE_MAX: Duration = Duration::from_millis(20);

/// What a coroutine owns.
struct Job {
    /// The connection's session, or a placeholder while the job is idle.
    session: Session,
    /// A second worker state with the same lane, because the thread's own stays in use.
    worker: Worker,
    server: Arc<Server>,
    /// The thread for blocking tasks. It starts on first use, and ends with the job.
    helper: OnceCell<Option<Sender<BlockingTask>>>,
}

type Turn = Coroutine<Duration, Pause, (Box<Job>, Progress), DefaultStack>;

/// A worker's pool of coroutine stacks.
#[derive(Default)]
pub struct Coroutines {
    idle: Vec<(DefaultStack, Box<Job>)>,
    /// When a script last returned control to the worker.
    script_ran: Option<Instant>,
}

/// A turn that is suspended in a script or MIGRATE. It owns the connection's session, and cannot
/// move to another thread.
pub struct Suspended {
    /// `None` once the turn has ended.
    turn: Option<Turn>,
    pause: Pause,
    client: Arc<ClientShared>,
    /// The number of messages in the connection's mailbox, and the bytes of their pushes.
    messages: usize,
    pushed_bytes: usize,
    is_over_limit: bool,
}

impl Coroutines {
    /// Like [`Session::run`], but suspends a script or MIGRATE instead of blocking the thread.
    ///
    /// # Errors
    /// If the turn was suspended. `session` is then a placeholder, which the caller must not use
    /// until [`Coroutines::resume`] has returned the turn's result.
    #[inline]
    pub fn run(
        &mut self,
        session: &mut Session,
        worker: &mut Worker,
    ) -> Result<Progress, Box<Suspended>> {
        match session.run_on(worker, Stack::Worker) {
            Some(progress) => Ok(progress),
            None => self.start(session, worker),
        }
    }

    #[inline(never)]
    fn start(
        &mut self,
        session: &mut Session,
        worker: &mut Worker,
    ) -> Result<Progress, Box<Suspended>> {
        let Some((stack, mut job)) = self.idle.pop().or_else(|| allocate(worker)) else {
            session.killed = true;
            return Ok(Progress::Closing);
        };
        let began = worker.clock.read();
        let client = Arc::clone(&session.client.shared);
        job.worker.clock = worker.clock.clone();
        std::mem::swap(session, &mut job.session);
        let mut turn: Turn = Coroutine::with_stack(stack, move |yielder, _| {
            let progress = job.run(yielder);
            (job, progress)
        });
        match turn.resume(TIME_SLICE) {
            CoroutineResult::Return((job, progress)) => {
                self.finish(turn, job, session);
                worker.assist_expiry(began);
                Ok(progress)
            }
            CoroutineResult::Yield(pause) => {
                self.script_ran = Some(worker.clock.read());
                Err(Box::new(Suspended {
                    turn: Some(turn),
                    pause,
                    client,
                    messages: 0,
                    pushed_bytes: 0,
                    is_over_limit: false,
                }))
            }
        }
    }

    /// Continues a suspended turn. Returns its result once it has ended. `session` is then the
    /// connection's session again, and the caller must run it.
    pub fn resume(
        &mut self,
        suspended: &mut Suspended,
        session: &mut Session,
        worker: &mut Worker,
    ) -> Option<Progress> {
        suspended.limit_pushes(worker);
        suspended.client.last_active.store(worker.clock.monotonic_now().0, Ordering::Relaxed);
        if suspended.client.is_killed() {
            worker.server.clients.confirm_kill(&suspended.client);
        }
        let mut turn = suspended.turn.take()?;
        // Scripts get as much time as the other connections have had since a script last ran.
        let elsewhere = self.script_ran.filter(|_| suspended.signal().is_none());
        let elsewhere = elsewhere.map(|then| worker.clock.read().saturating_duration_since(then));
        let result = turn.resume(elsewhere.unwrap_or_default().clamp(TIME_SLICE, TIME_SLICE_MAX));
        self.script_ran = Some(worker.clock.read());
        match result {
            CoroutineResult::Return((job, progress)) => {
                self.finish(turn, job, session);
                session.killed |= suspended.is_over_limit;
                Some(progress)
            }
            CoroutineResult::Yield(pause) => {
                suspended.turn = Some(turn);
                suspended.pause = pause;
                None
            }
        }
    }

    /// Returns the session to its connection, and the rest to the pool.
    fn finish(&mut self, turn: Turn, mut job: Box<Job>, session: &mut Session) {
        std::mem::swap(session, &mut job.session);
        if self.idle.len() < IDLE_MAX {
            self.idle.push((turn.into_stack(), job));
        }
    }
}

#[cold]
fn allocate(like: &Worker) -> Option<(DefaultStack, Box<Job>)> {
    let stack = DefaultStack::new(STACK_BYTES)
        .inspect_err(|error| tracing::error!(%error, "client closed: no stack for its script"));
    let server = Arc::clone(&like.server);
    let mut worker = Worker::new(like.index, Arc::clone(&server), Rng::from_entropy());
    worker.table = like.table;
    let placeholder = Arc::new(ClientShared::new(0, Origin::here(), Millis::ZERO));
    let session = Session::new(Client::new(placeholder, false));
    Some((stack.ok()?, Box::new(Job { session, worker, server, helper: OnceCell::new() })))
}

impl Job {
    fn run(&mut self, yielder: &Yielder<Duration, Pause>) -> Progress {
        let Job { session, worker, server, helper } = self;
        let suspender = OnCoroutine { yielder, server, helper, has_suspended: Cell::new(false) };
        session.run_on(worker, Stack::Coroutine(&suspender)).expect("it is on a coroutine")
    }
}

struct OnCoroutine<'a> {
    yielder: &'a Yielder<Duration, Pause>,
    server: &'a Arc<Server>,
    helper: &'a OnceCell<Option<Sender<BlockingTask>>>,
    has_suspended: Cell<bool>,
}

impl Suspender for OnCoroutine<'_> {
    fn suspend(&self, pause: Pause) -> Duration {
        self.has_suspended.set(true);
        let command = running::latest();
        let slice = self.yielder.suspend(pause);
        command.into_iter().for_each(|it| running::record(it.command, it.client));
        slice
    }

    fn has_suspended(&self) -> bool {
        self.has_suspended.get()
    }

    fn spawn(&self, task: BlockingTask) -> bool {
        let helper = self.helper.get_or_init(|| {
            let server = Arc::clone(self.server);
            let (sender, tasks) = channel::<BlockingTask>();
            let thread = std::thread::Builder::new().name("migrate".to_owned());
            let thread = thread.spawn(move || tasks.into_iter().for_each(|task| task(&server)));
            if let Err(error) = &thread {
                tracing::error!(%error, "could not start a thread for MIGRATE");
            }
            thread.ok().map(|_| sender)
        });
        helper.as_ref().is_some_and(|helper| helper.send(task).is_ok())
    }
}

impl Suspended {
    /// The signal that the turn waits for. The caller resumes the turn when the signal is set, and
    /// at least every [`POLL_PERIOD`]. Without a signal, it does so after its other work.
    #[must_use]
    pub fn signal(&self) -> Option<&Signal> {
        match &self.pause {
            Pause::Turn => None,
            Pause::Until(signal) => Some(signal),
        }
    }

    /// Applies the output limit to the pushes that wait in the connection's mailbox.
    fn limit_pushes(&mut self, worker: &mut Worker) {
        let before = self.pushed_bytes;
        let count = |value: &Value| self.pushed_bytes += pushed_bytes(value);
        self.messages = self.client.inspect_pushes(self.messages, count);
        if self.pushed_bytes == before {
            return;
        }
        let (_, refs) = worker.lend();
        if self.pushed_bytes
            > reply_limit::bytes_max(refs.server, refs.settings, self.client.flags())
        {
            reply_limit::record_excess(refs.server, &self.client);
            self.client.close_mailbox();
            self.is_over_limit = true;
        }
    }
}

/// An estimate of the memory of a push message.
fn pushed_bytes(value: &Value) -> usize {
    if let Value::EncodedPush { elements, .. } = value {
        return size_of::<Value>() + elements.len();
    }
    let items = value.items().unwrap_or_default().iter().map(pushed_bytes);
    size_of::<Value>() + value.text().map_or(0, <[u8]>::len) + items.sum::<usize>()
}

/// The stack of a suspended turn has the interpreter's C frames, so it cannot be unwound. The turn
/// runs to its end instead. A worker drops a suspended turn only when the process exits, and has
/// then killed all scripts.
impl Drop for Suspended {
    fn drop(&mut self) {
        let Some(turn) = &mut self.turn else { return };
        while let CoroutineResult::Yield(pause) = turn.resume(TIME_SLICE) {
            if let Pause::Until(signal) = pause {
                signal.wait_for(POLL_PERIOD);
            }
        }
    }
}
