//! RENAME across slots: PEER ROOM probes the destination, PEER TAKE takes the value from the
//! source, and PEER PUT stores it.
//!
//! Taking before putting lets only one of two concurrent RENAMEs succeed, and loses no write in
//! between. If the last step fails, the value is lost: putting it back could undo a concurrent DEL,
//! such as a logout. So the source gives up only a value that may be evicted, and that is no larger
//! than the probe. Otherwise it replies with the value's size, and the probe is repeated with that.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::Verdict;
use super::{Action, Step, fail};
use crate::base::Slot;
use crate::commands::gateway::rename::{SMALL_VALUE, TOO_LARGE, size_max};
use crate::gateway::context::Context;
use crate::gateway::merge::{UNEXPECTED, may_have_run};
use crate::gateway::outcome::Class;
use crate::resp::{RawRequest, encode_command, scanner};

/// A value that outgrows so many probes is refused.
const PROBES_MAX: u32 = 4;

/// The sizes of the large values that this node's gateway carries, or is about to.
static RESERVED: AtomicUsize = AtomicUsize::new(0);

/// One value's part of [`RESERVED`].
#[derive(Default)]
struct Reservation(usize);

impl Reservation {
    fn new(bytes: usize) -> Reservation {
        RESERVED.fetch_add(bytes, Relaxed);
        Reservation(bytes)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        RESERVED.fetch_sub(self.0, Relaxed);
    }
}

enum Stage {
    Start,
    Probing,
    Taking,
    /// The source no longer has the value, or may no longer have it.
    Taken,
}

pub(in crate::gateway) struct Rename {
    source: Vec<u8>,
    destination: Vec<u8>,
    stage: Stage,
    probes: u32,
    /// The size of the latest probe's padding. A small value needs none.
    padding: Reservation,
    /// The largest padding that the destination accepts, by its reply to the latest probe.
    padding_max: usize,
}

impl Rename {
    pub fn new(request: RawRequest<'_>) -> Rename {
        Rename {
            source: request.arg(1).to_vec(),
            destination: request.arg(2).to_vec(),
            stage: Stage::Start,
            probes: 0,
            padding: Reservation::default(),
            padding_max: 0,
        }
    }

    pub(super) fn resume(&mut self, reply: Vec<u8>, cx: &Context<'_>) -> Action {
        match self.next_action(reply, cx) {
            Action::Reply(reply) if reply.starts_with(b"-CROSSSLOT ") => {
                Action::PlanAgain(Verdict::NotEvictable)
            }
            action => action,
        }
    }

    fn next_action(&mut self, reply: Vec<u8>, cx: &Context<'_>) -> Action {
        match self.stage {
            Stage::Start => self.probe(),
            Stage::Probing if reply[0] == b'-' => Action::Reply(reply),
            Stage::Probing => {
                self.stage = Stage::Taking;
                let accepted = scanner::integer(&reply).and_then(|it| usize::try_from(it).ok());
                self.padding_max = accepted.unwrap_or(0);
                let size = self.padding.0.max(SMALL_VALUE).to_string();
                step(Class::Write, &[b"PEER", b"TAKE", &self.source, size.as_bytes()])
            }
            Stage::Taking => self.on_taken(reply, cx),
            Stage::Taken => Action::Reply(reply),
        }
    }

    fn probe(&mut self) -> Action {
        self.stage = Stage::Probing;
        self.probes += 1;
        step(Class::Read, &[b"PEER", b"ROOM", &self.destination, &vec![0; self.padding.0]])
    }

    fn on_taken(&mut self, reply: Vec<u8>, cx: &Context<'_>) -> Action {
        match reply[0] {
            b':' => return self.probe_for(scanner::integer(&reply).unwrap_or(i64::MAX), cx),
            b'-' if !may_have_run(&reply) => return Action::Reply(reply),
            _ => self.stage = Stage::Taken,
        }
        if reply[0] == b'-' {
            return Action::Reply(reply);
        }
        let Some((value, expiry)) = read_taken(&reply) else {
            return Action::Reply(UNEXPECTED.to_vec());
        };
        step(Class::Write, &[b"PEER", b"PUT", &self.destination, expiry.as_bytes(), value])
    }

    /// Probes again for a value of this size, and for some growth.
    fn probe_for(&mut self, size: i64, cx: &Context<'_>) -> Action {
        self.padding = Reservation::default();
        let size_max = size_max(cx.settings, RESERVED.load(Relaxed)).min(self.padding_max);
        match usize::try_from(size) {
            Ok(size) if size <= size_max && self.probes < PROBES_MAX => {
                self.padding = Reservation::new((size + size / 16).min(size_max));
                self.probe()
            }
            _ => fail(&TOO_LARGE, cx),
        }
    }

    pub(super) fn has_effect(&self) -> bool {
        matches!(self.stage, Stage::Taken)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.source.capacity() + self.destination.capacity()
    }
}

/// The serialized value and the expiry in a reply to PEER TAKE.
fn read_taken(reply: &[u8]) -> Option<(&[u8], String)> {
    let mut fields = scanner::elements(reply);
    Some((scanner::text(fields.next()?), scanner::integer(fields.next()?)?.to_string()))
}

/// The step for a PEER subcommand, whose first argument is its key.
fn step(class: Class, args: &[&[u8]]) -> Action {
    Action::Run(Step::Internal { slot: Slot::of(args[2]), class, encoded: encode_command(args) })
}
