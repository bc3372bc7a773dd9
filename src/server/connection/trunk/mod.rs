//! The I/O of trunks: the task that moves a trunk's bytes, and the handle of a link on it.
//!
//! A link's write wakes the trunk's task, which runs after the worker's other ready tasks. So the
//! requests or replies of many clients share one system call, without a timer.

mod budget;
pub(in crate::server) mod incoming;
pub(super) mod outgoing;

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::budget::TrunkBudget;
use super::{WorkerContext, yield_to_others};
use crate::config::Settings;
use crate::gateway::trunk::{End, LinkId, Trunk};
use crate::server::net::Stream;

/// The least time after which TCP gives up a peer that acknowledges nothing.
const SILENCE_MIN: Duration = Duration::from_secs(10);
const RECOUNT_EVERY: Duration = Duration::from_millis(100);

type Shared = Rc<RefCell<Trunk>>;

/// A link on a trunk. Dropping it closes the link.
pub(super) struct TrunkLink {
    trunk: Shared,
    id: LinkId,
    /// The node has nothing to do for the link, so its closing may wait for other output.
    pub is_quiet: bool,
    is_awaited: bool,
}

impl TrunkLink {
    fn new(trunk: &Shared, id: LinkId) -> TrunkLink {
        TrunkLink { trunk: Rc::clone(trunk), id, is_quiet: false, is_awaited: false }
    }

    #[inline]
    pub fn poll_read(&self, cx: &Context<'_>) -> Poll<Result<Vec<u8>, End>> {
        self.trunk.borrow_mut().read(self.id, cx.waker())
    }

    #[inline]
    pub fn poll_write(&self, cx: &Context<'_>, slices: &[IoSlice<'_>]) -> Poll<Result<usize, End>> {
        self.trunk.borrow_mut().write(self.id, slices, cx.waker())
    }

    pub fn unread(&self) -> usize {
        self.trunk.borrow_mut().unread(self.id)
    }

    /// See [`Trunk::set_awaited`].
    #[inline]
    pub fn set_awaited(&mut self, is_awaited: bool) {
        if std::mem::replace(&mut self.is_awaited, is_awaited) != is_awaited {
            self.trunk.borrow_mut().set_awaited(self.id, is_awaited);
        }
    }

    /// Whether the node is silent, and has left no replies to read.
    #[inline]
    pub fn is_silent(&self) -> bool {
        let is_silent = self.trunk.borrow().is_silent();
        is_silent && self.unread() == 0
    }

    pub fn trunk_name(&self) -> Option<i64> {
        self.trunk.borrow().name
    }

    pub fn abandon(&self) {
        self.trunk.borrow_mut().abandon(self.id);
    }

    pub fn has_credit(&self) -> bool {
        self.trunk.borrow_mut().has_credit(self.id)
    }

    pub fn has_ended(&self) -> bool {
        self.trunk.borrow_mut().has_ended(self.id)
    }

    pub fn is_abandoned(&self) -> bool {
        self.trunk.borrow_mut().is_abandoned(self.id)
    }
}

impl Drop for TrunkLink {
    fn drop(&mut self) {
        self.trunk.borrow_mut().close(self.id, !self.is_quiet);
    }
}

/// The time after which a link's socket fails if its peer acknowledges nothing. TCP measures it,
/// because its acknowledgements continue during a long command.
pub(super) fn silence_max(settings: &Settings) -> Duration {
    settings.cluster_node_timeout.to_duration().saturating_mul(2).max(SILENCE_MIN)
}

/// The time after which a silent trunk is given up, although TCP still gets acknowledgements, as it
/// does from a proxy that hangs. It is generous, because a long command looks the same.
fn stall_max(settings: &Settings) -> Duration {
    silence_max(settings).max(settings.gateway_timeout.to_duration())
}

/// Moves a trunk's bytes until it is finished or lost. Calls `after_input` after each read.
async fn drive(
    mut stream: Stream,
    trunk: &Shared,
    context: &WorkerContext,
    mut after_input: impl FnMut(),
) {
    let silence = silence_max(context.worker.borrow_mut().settings());
    drop(stream.keep_alive_within(silence).and_then(|()| stream.limit_retransmission(silence)));
    let mut budget = TrunkBudget::default();
    // Links take their bytes without waking this task, so it corrects its charge after a while.
    let mut recount = tokio::time::interval(RECOUNT_EVERY);
    recount.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let result = std::future::poll_fn(|cx| {
        trunk.borrow_mut().set_driver(cx.waker());
        let mut received = 0;
        let is_drained = read(&mut stream, trunk, context, cx, |bytes| {
            received += bytes;
            after_input();
        })?;
        context.replicate_before_replies();
        let mut trunk = trunk.borrow_mut();
        budget.follow(&mut trunk, &stream, received);
        write(&mut stream, &mut trunk, cx)?;
        while budget.settle(&trunk) && recount.poll_tick(cx).is_ready() {}
        match trunk.is_finished() {
            true => Poll::Ready(Ok(())),
            false if is_drained && !trunk.has_further_turns() => Poll::Pending,
            false => yield_to_others(cx).map(io::Result::Ok),
        }
    });
    if let Err(error) = result.await {
        let peer = stream.peer().map(|it| it.to_string()).unwrap_or_default();
        match error.kind() {
            io::ErrorKind::InvalidData => tracing::warn!(peer, %error, "trunk closed"),
            _ => tracing::debug!(peer, %error, "trunk closed"),
        }
        // The kernel must not deliver the unsent requests later: their clients may have written
        // newer values by then.
        stream.discard_unsent();
    }
    trunk.borrow_mut().lose();
}

/// Reads up to twice, which usually empties the socket. Returns whether it has.
fn read(
    stream: &mut Stream,
    trunk: &Shared,
    context: &WorkerContext,
    cx: &mut Context<'_>,
    mut after_input: impl FnMut(usize),
) -> io::Result<bool> {
    if trunk.borrow().is_lost() {
        return Err(io::Error::other("its node is marked as failing, or does not answer"));
    }
    for _ in 0..2 {
        let mut buffer = context.gateways.read_buffer();
        let mut buffer = ReadBuf::new(&mut buffer);
        if Pin::new(&mut *stream).poll_read(cx, &mut buffer)?.is_pending() {
            return Ok(true);
        }
        if buffer.filled().is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let received = trunk.borrow_mut().receive(buffer.filled());
        received.map_err(|violation| io::Error::new(io::ErrorKind::InvalidData, violation.0))?;
        after_input(buffer.filled().len());
    }
    Ok(false)
}

fn write(stream: &mut Stream, trunk: &mut Trunk, cx: &mut Context<'_>) -> io::Result<()> {
    let mut written = 0;
    while written < trunk.output().len() {
        match Pin::new(&mut *stream).poll_write(cx, &trunk.output()[written..])? {
            Poll::Pending => break,
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(count) => written += count,
        }
    }
    trunk.advance(written);
    Ok(())
}
