//! The memory account's check before each request: see [`crate::state::account::Pace`].
//!
//! A reply's size is unknown until its request has run, so the check estimates it from the values
//! of the request's keys. A script or KEYS, for example, can exceed that estimate, so an exhausted
//! account trusts it only for commands that cannot. A request that needs admission releases its
//! locks before it waits.

use crate::commands::{Ctx, Retry};
use crate::engine::plan::Step;
use crate::keyspace::{Key, StrRef};
use crate::spec::{Flags, Plan};

/// Whether the batch must end before this request, after `taken` others.
#[inline]
pub(super) fn ends_batch(
    cx: &mut Ctx<'_>,
    step: &Step<'_>,
    keys: &[Key<'_>],
    taken: usize,
) -> bool {
    let Some(pace) = &cx.client.pace else { return false };
    (taken > 0 && pace.ends_turn(cx.out.len()))
        || (pace.copied_max.is_some() && must_wait(cx, step, keys, taken))
}

#[cold]
fn must_wait(cx: &mut Ctx<'_>, step: &Step<'_>, keys: &[Key<'_>], taken: usize) -> bool {
    let (copied, may_copy_more) = copied_bytes(cx, step, &keys[step.first_key..step.routed_end]);
    let Some(pace) = &mut cx.client.pace else { return false };
    let is_large = pace.copied_max.is_some_and(|max| copied > max as usize);
    let waits = is_large || (may_copy_more && pace.is_strict);
    if waits && taken == 0 {
        pace.needs_admission = true;
        pace.is_uncertain = !is_large;
        cx.effects.retry = Some(Retry::Admitted);
    }
    waits
}

/// Estimates the bytes that the request's reply copies from the dataset. Also returns whether it
/// can copy more.
fn copied_bytes(cx: &Ctx<'_>, step: &Step<'_>, keys: &[Key<'_>]) -> (usize, bool) {
    let Some(command) = step.command.filter(|_| !step.queued && step.refusal.is_none()) else {
        return (0, false);
    };
    let is_fast = command.flags.contains(Flags::FAST);
    // A fast command without a count returns at most one element for each argument.
    let is_bounded = is_fast && command.count.is_none_or(|at| step.request.get(at).is_none());
    let may_read_more =
        matches!(command.spec.plan, Plan::Script | Plan::Transaction | Plan::Patterns)
            || (command.flags.contains(Flags::READONLY) && !is_bounded);
    let copied = keys.iter().filter_map(|key| cx.db.peek(key)).map(|entry| {
        let bytes = entry.original_bytes();
        match entry.string() {
            _ if !is_bounded => bytes,
            Some(StrRef::Big(_)) => 0,
            _ => bytes.min((bytes / entry.elements().max(1)).saturating_mul(step.request.len())),
        }
    });
    (copied.sum(), may_read_more)
}

#[cfg(test)]
mod tests {
    use crate::engine::testing::Local;
    use crate::state::account::{Balance, Pace, SMALL_MAX};

    /// Runs one turn with so many eighths charged. Returns whether it has ended to wait for
    /// admission.
    fn waits(local: &mut Local, requests: &str, eighths: usize, is_admitted: bool) -> bool {
        let balance = Balance { capacity: 1 << 40, charged: eighths << 37, clients: 1 };
        local.session.client.pace = Some(Pace::new(balance, is_admitted));
        local.session.parser().feed(format!("{requests}\r\n").as_bytes());
        local.session.run(&mut local.worker);
        local.session.needs_admission()
    }

    #[test]
    fn only_requests_that_may_copy_much_wait_and_then_run_once() {
        // Each request waits from this many eighths on.
        let cases = [
            ("PING", 8),
            ("DBSIZE", 8),
            ("GET small", 8),
            ("GET shared", 8),
            ("LPOP list", 8),
            ("MULTI\r\nGET small\r\nEXEC", 6),
            ("HGET hash field", 5),
            ("MGET small small", 5),
            ("GETRANGE shared 0 -1", 5),
            ("LPOP list 100", 5),
            ("LRANGE list 0 -1", 5),
            ("KEYS *", 6),
            ("SRANDMEMBER none -1000", 6),
            ("SORT none GET *", 6),
            ("SET small v", 8),
            ("EVAL return 0", 6),
            ("MULTI\r\nLRANGE list 0 -1\r\nEXEC", 5),
        ];
        for ((request, from), eighths) in
            cases.into_iter().flat_map(|it| [4, 5, 6].map(|at| (it, at)))
        {
            let mut local = Local::default();
            for (key, len) in [("small", 16_000), ("shared", 1 << 20)] {
                local.run(&["SET", key, &"v".repeat(len)]);
            }
            local.run(&["HSET", "hash", "field", &"v".repeat(SMALL_MAX + 1)]);
            (0..100).for_each(|_| drop(local.run(&["RPUSH", "list", &"v".repeat(1000)])));
            let requests = format!("INCR n\r\n{request}\r\nINCR n");
            assert_eq!(waits(&mut local, &requests, eighths, false), eighths >= from, "{request}");
            let is_uncertain = local.session.client.pace.is_some_and(|pace| pace.is_uncertain);
            assert_eq!(is_uncertain, (from, eighths) == (6, 6), "{request}");
            assert!(!waits(&mut local, "", eighths, true));
            assert_eq!(local.feed(b"").len(), requests.lines().count(), "{request}");
            local.check("GET n => \"2\"");
        }
    }
}
