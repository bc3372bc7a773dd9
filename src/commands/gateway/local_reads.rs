//! Local reads: a replica's home sessions serve them under the node's read lease.
//!
//! The router only guesses that a read can run here. The admission check decides, under the slot
//! locks. A read that fails it is routed like any other, and so is refused with MOVED.

use crate::commands::{Ctx, Registered};
use crate::keyspace::Key;
use crate::spec::{CommandSpec, Flags, Plan, Properties, Route};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;
use crate::state::replication::leases::reads::Counts;
use crate::types::compact::prefetch;

/// The conditions under which a replica may not serve a client's read.
const OBSTACLES: Condition = Condition::LOADING
    .union(Condition::ASYNC_LOADING)
    .union(Condition::PAUSE_ALL)
    .union(Condition::CLUSTER_DOWN)
    .union(Condition::USERS_UNCONFIRMED);

/// Whether a command only reads the keys that it names, and gives the same reply on any node that
/// has their values.
#[must_use]
pub fn is_eligible(spec: &CommandSpec) -> bool {
    const EXCLUDED: Flags =
        Flags::BLOCKING.union(Flags::MAY_REPLICATE).union(Flags::NO_MANDATORY_KEYS);
    spec.flags.contains(Flags::READONLY)
        && !spec.flags.intersects(EXCLUDED)
        && !spec.keys.is_empty()
        && matches!(spec.route(), Some(Route::Keys | Route::Split(_)))
        && !matches!(spec.plan, Plan::Patterns | Plan::Script | Plan::AllSlots | Plan::Exclusive)
        && !spec.tips.contains(&"nondeterministic_output")
        // OBJECT, MEMORY and XINFO describe how one node stores a key.
        && spec.subcommand().is_none()
        // Its purpose is its effect on the primary's eviction, which a sample of names may miss.
        && !spec.has(Properties::ONLY_TOUCHES)
        // Each node has its own order of a set's members or a hash's fields. A program that pairs
        // HKEYS with HVALS, or shows a set page by page, needs one order.
        && (!lists_elements(spec) || spec.has(Properties::LISTS_PAIRS))
}

/// Whether a command's reply has the elements of its keys in their stored order.
#[must_use]
pub fn lists_elements(spec: &CommandSpec) -> bool {
    spec.tips.contains(&"nondeterministic_output_order")
}

/// Whether this replica serves a request of a gateway's session from its own data.
#[inline]
pub fn admit(cx: &mut Ctx<'_>, command: &Registered, keys: &[Key<'_>]) -> bool {
    if !command.is_local_read || cx.client.flags.contains(ClientFlags::MULTI) {
        return false;
    }
    let written = &cx.server.leases.written;
    if cx.effects.read_limits.is_none() && may_read_locally(cx) {
        cx.effects.read_limits = cx.server.leases.read_limits();
        cx.db.slots().for_each(|slot| prefetch(written.address(slot.index())));
    }
    let Some(limits) = cx.effects.read_limits else { return false };
    let horizon = limits.horizon.max(cx.now);
    let is_settled = |key: &Key<'_>| {
        written.of(key.slot.index()) <= limits.settled && !cx.db.expires_by(key, horizon)
    };
    keys.iter().all(is_settled) && (!command.lists_elements || has_insertion_order(cx, keys))
}

/// Whether the keys are small hashes without expiring fields, whose order a full sync keeps.
#[inline(never)]
fn has_insertion_order(cx: &Ctx<'_>, keys: &[Key<'_>]) -> bool {
    keys.iter().filter_map(|key| cx.db.peek(key)).all(|entry| entry.encoding() == "listpack")
}

fn may_read_locally(cx: &Ctx<'_>) -> bool {
    cx.settings.reads_locally()
        && !cx.conditions.intersects(OBSTACLES)
        && !cx.client.flags.contains(ClientFlags::TRACKING)
        && !cx.client.shared.is_gateway_link()
}

/// Moves the hits and misses of a batch's local reads into the report for the primary. Each item of
/// `reads` has the keys of one request.
pub fn report<'a, 'k: 'a>(cx: &mut Ctx<'_>, reads: impl Iterator<Item = &'a [Key<'k>]> + Clone) {
    cx.stats.local_reads.add(reads.clone().count() as u64);
    let lookups = cx.db.counters.take_lookups();
    let counts = Counts { db: cx.client.db, hits: lookups.hits, misses: lookups.misses };
    let touches = !cx.client.flags.contains(ClientFlags::NO_TOUCH);
    let is_hit = |key| counts.misses == 0 || cx.db.peek(key).is_some();
    let names = reads.flatten().take_while(|_| touches).map(|key| (key.bytes, is_hit(key)));
    let leases = &cx.server.leases;
    let has_new_miss = leases.reads.add(cx.lane, counts, names);
    // An adaptive policy learns from a miss only before the client has stored the key again.
    if has_new_miss && cx.settings.maxmemory_policy.is_adaptive() {
        leases.demand.wake_link();
    }
}
