//! Requests that run in *steps*: KEYS, a transaction with commands for every node, and with
//! `gateway-stepwise` also RENAME across slots and deleting scripts.
//!
//! A step is an ordinary request of the client, alone in its round. Its reply comes here instead of
//! going to the client, and decides the next step. Nothing is held on any node between two steps.

mod epilogue;
mod keys;
mod listing;
mod names;
mod rename;
mod script;

pub(super) use self::epilogue::Epilogue;
pub(super) use self::keys::Keys;
pub(super) use self::rename::Rename;
pub(super) use self::script::{DeletingScript, Rehearsal, Verdict};
use super::context::Context;
use super::merge::may_have_run;
use super::outcome::Class;
use super::reply::write_partial_failure;
use crate::base::Slot;
use crate::commands::Registered;
use crate::commands::gateway::cursor::Forms;
use crate::resp::{Encoder, OwnedRequest};
use crate::spec::CmdError;

/// What a request in steps needs next.
pub(super) enum Action {
    Run(Step),
    /// Its encoded reply goes to the client, which ends the request.
    Reply(Vec<u8>),
    /// It has had no effect, and the planner now knows how it must run.
    PlanAgain(Verdict),
}

pub(super) enum Step {
    Command(OwnedRequest),
    /// An encoded PEER subcommand, with a key in this slot.
    Internal {
        slot: Slot,
        class: Class,
        encoded: Vec<u8>,
    },
    /// No request, so that the worker can serve its other connections.
    Pause,
}

/// A request that runs in steps.
pub(super) enum Steps {
    Epilogue(Epilogue),
    Keys(Keys),
    Rename(Rename),
    Rehearsal(Rehearsal),
    Script(Box<DeletingScript>),
}

impl std::fmt::Debug for Steps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Steps::Epilogue(_) => "Epilogue",
            Steps::Keys(_) => "Keys",
            Steps::Rename(_) => "Rename",
            Steps::Rehearsal(_) => "Rehearsal",
            Steps::Script(_) => "Script",
        })
    }
}

impl Steps {
    /// Takes the reply of the latest step, which is empty after a pause. Each request except a
    /// transaction begins with a pause.
    pub fn resume(&mut self, reply: Vec<u8>, cx: &Context<'_>) -> Action {
        let action = match self {
            Steps::Epilogue(epilogue) => epilogue.resume(reply, cx),
            Steps::Keys(keys) => keys.resume(reply),
            Steps::Rename(rename) => rename.resume(reply, cx),
            Steps::Rehearsal(rehearsal) => rehearsal.resume(cx),
            Steps::Script(script) => script.resume(reply, cx),
        };
        match action {
            // Any other error would imply that nothing has changed.
            Action::Reply(error)
                if error[0] == b'-' && self.has_effect() && !may_have_run(&error) =>
            {
                let mut out = Encoder::default();
                cx.count_error("NOACK ");
                write_partial_failure(&error, &mut out);
                Action::Reply(out.into_bytes())
            }
            action => action,
        }
    }

    /// Whether a step has changed data, or may have.
    pub fn has_effect(&self) -> bool {
        match self {
            Steps::Epilogue(epilogue) => epilogue.has_effect(),
            Steps::Rename(rename) => rename.has_effect(),
            Steps::Keys(_) | Steps::Rehearsal(_) => false,
            Steps::Script(script) => script.has_effect(),
        }
    }

    /// Whether the next step must run even if the connection is closing, because it carries the
    /// only copy of a value.
    pub fn must_continue(&self) -> bool {
        matches!(self, Steps::Rename(rename) if rename.has_effect())
    }

    /// The memory of the names that a KEYS or a script's SCAN has found so far. `None` unless the
    /// latest step asks for a page of them.
    #[cold]
    #[inline(never)]
    pub fn listed_bytes(&self) -> Option<usize> {
        let listing = match self {
            Steps::Keys(keys) => Some(keys.listing()),
            Steps::Script(script) => script.listing(),
            Steps::Epilogue(_) | Steps::Rename(_) | Steps::Rehearsal(_) => None,
        };
        listing.map(listing::Listing::listed_bytes)
    }

    /// The approximate memory that the request keeps between its steps, apart from those names.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Steps::Epilogue(epilogue) => epilogue.heap_bytes(),
            Steps::Keys(keys) => keys.heap_bytes(),
            Steps::Rename(rename) => rename.heap_bytes(),
            Steps::Rehearsal(rehearsal) => rehearsal.heap_bytes(),
            Steps::Script(script) => script.heap_bytes(),
        }
    }
}

/// The command with this declared name, unless `rename-command` has disabled it.
fn find_command(name: &str, cx: &Context<'_>) -> Option<&'static Registered> {
    cx.table.top_level().find(|it| it.spec.name == name && !it.called.is_empty())
}

/// The forms of SCAN cursors that all nodes know.
fn cursor_forms(cx: &Context<'_>) -> Forms {
    cx.server.cluster.as_ref().map_or(Forms::Wide, |view| Forms::of(&view.load()))
}

fn encode(error: &CmdError) -> Vec<u8> {
    let mut out = Encoder::default();
    out.error(error.wire());
    out.into_bytes()
}

/// Counts and encodes an error that no node has counted.
fn counted(error: &CmdError, cx: &Context<'_>) -> Vec<u8> {
    cx.count_error(&error.to_string());
    encode(error)
}

/// Ends a request with such an error.
fn fail(error: &CmdError, cx: &Context<'_>) -> Action {
    Action::Reply(counted(error, cx))
}
