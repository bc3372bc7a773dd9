//! The size check of [`Plan::ByData`]: such commands share a batch if their values are small.
//!
//! Planning holds no locks and cannot see the values, so it assumes that they are small. If one is
//! not, the batch ends before that request, and the client's next such requests are planned alone.
//! That bounds the planning and locking that a pipeline of requests on large values wastes.

use crate::commands::{Ctx, Registered, Retry};
use crate::engine::plan::{Step, is_whole_document};
use crate::keyspace::Key;
use crate::spec::Flags;

/// The most bytes that the values of a request may take in all. A command needs at most some
/// microseconds for them.
const VALUE_BYTES_MAX: usize = 2048;
/// The number of requests that are planned alone after one with a large value.
const BACKOFF: u8 = 64;

/// Whether the request must leave its batch, in which it has the position `index` of `len`. If it
/// is the first, this asks for a retry without the others.
#[inline]
pub(super) fn must_leave(
    cx: &mut Ctx<'_>,
    step: &Step<'_>,
    keys: &[Key<'_>],
    (index, len): (usize, usize),
) -> bool {
    let depends_on_data = |command: &Registered| {
        command.spec.plan.depends_on_data() && !is_whole_document(command, step.request)
    };
    // A request that runs alone is checked too, because that updates the backoff.
    let is_large = step.command.is_some_and(depends_on_data)
        && (len > 1 || cx.client.unbatched > 0)
        && !step.queued
        && check(cx, step, &keys[step.first_key..step.end_key]);
    let leaves = is_large && len > 1;
    if leaves && index == 0 {
        cx.effects.retry = Some(Retry::Alone);
    }
    leaves
}

/// Whether the request's values are large, or it may block. Updates the client's backoff.
fn check(cx: &mut Ctx<'_>, step: &Step<'_>, keys: &[Key<'_>]) -> bool {
    let may_block = step.flags.contains(Flags::BLOCKING)
        && keys.first().is_some_and(|key| cx.db.peek(key).is_none());
    let bytes: usize =
        keys.iter().filter_map(|key| cx.db.peek(key)).map(|it| it.original_bytes()).sum();
    let is_large = may_block || bytes > VALUE_BYTES_MAX;
    cx.client.unbatched = if is_large { BACKOFF } else { cx.client.unbatched.saturating_sub(1) };
    is_large
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::Local;
    use crate::resp::Value;

    /// Runs a pipeline. Returns the replies, and how many more requests will run alone.
    fn run(local: &mut Local, pipeline: &str) -> (Vec<Value>, u8) {
        let replies = local.feed(pipeline.as_bytes());
        (replies, local.session.client.unbatched)
    }

    #[test]
    fn only_large_values_leave_the_batch_and_every_request_runs_once() {
        // With its header and key, the longer string is in the next size class.
        for (len, expected) in [(VALUE_BYTES_MAX - 64, 0), (VALUE_BYTES_MAX + 1, BACKOFF)] {
            for before in ["", "INCR n\r\n"] {
                let mut local = Local::default();
                local.run(&["SET", "k", &"a".repeat(len)]);
                let (replies, left) = run(&mut local, &format!("{before}BITCOUNT k\r\nINCR m\r\n"));
                let all = [1, 3 * len as i64, 1].map(Value::Int);
                assert_eq!(
                    (&replies[..], left),
                    (&all[usize::from(before.is_empty())..], expected)
                );
            }
        }
    }

    #[test]
    fn size_of_a_document_counts_only_below_its_root() {
        for (paths, expected) in [("", 0), ("$", 0), (".", 0), ("$[0]", BACKOFF), (". .", BACKOFF)]
        {
            let mut local = Local::default();
            local.run(&["JSON.SET", "k", "$", &format!("[{}1]", "1,".repeat(VALUE_BYTES_MAX))]);
            let (replies, left) = run(&mut local, &format!("JSON.GET k {paths}\r\nINCR n\r\n"));
            assert_eq!((replies.len(), left), (2, expected), "{paths}");
        }
    }

    #[test]
    fn requests_share_batches_again_after_the_backoff() {
        let mut local = Local::default();
        local.run(&["SET", "k", &"a".repeat(2 * VALUE_BYTES_MAX)]);
        run(&mut local, "BITCOUNT k\r\nPING\r\n");
        assert_eq!(run(&mut local, &"BITCOUNT none\r\n".repeat(usize::from(BACKOFF) - 1)).1, 1);
        assert_eq!(run(&mut local, "BITCOUNT none\r\nBITCOUNT none\r\n").1, 0);
    }

    #[test]
    fn blocking_command_holds_back_the_rest_of_its_pipeline() {
        let mut local = Local::default();
        let (replies, _) = run(&mut local, "RPUSH l a\r\nBLPOP l 0\r\nBLPOP l 0\r\nRPUSH l b\r\n");
        assert_eq!(replies.len(), 2);
        assert_eq!(local.another(1).run(&["LLEN", "l"]), Value::Int(0));
    }
}
