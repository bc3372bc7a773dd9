//! Locking for a batch: takes the keyspace lock and the slot locks, builds the command context, and
//! afterwards applies the side effects and unlocks.

use std::sync::Arc;

use arc_swap::{ArcSwap, Cache};

use super::clock::{self, Clock};
use crate::base::{Millis, Rng};
use crate::cluster::ClusterView;
use crate::commands::{CallContext, Ctx, Effects, Observers, Table};
use crate::config::Settings;
use crate::keyspace::{
    Counters, Expiry, Key, KeyspaceGuard, LockedSlots, Place, Reservation, ReservationRequest,
    ReservationScope, Work,
};
use crate::resp::Encoder;
use crate::state::clients::transaction::Execution;
use crate::state::conditions::Condition;
use crate::state::{Client, ClientFlags, Lane, Mail, Server, WorkerStats};

/// The cluster as a worker last saw it.
pub(super) type View = Cache<Arc<ArcSwap<ClusterView>>, Arc<ClusterView>>;

/// References to the worker's state that commands use.
pub(super) struct WorkerRefs<'a> {
    pub lane: usize,
    pub server: &'a Server,
    pub table: &'static Table,
    pub settings: &'a Settings,
    pub view: Option<&'a mut View>,
    pub clock: &'a Clock,
    pub rng: &'a mut Rng,
    /// Node conditions that only this worker has detected.
    pub conditions: Condition,
    pub stay: LockDuration,
}

/// How long a thread may hold slot locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LockDuration {
    /// Briefly: other threads block on the locks.
    #[default]
    Short,
    /// For the duration of a long script, under a slot reservation.
    Long { work: Work },
}

/// The connection that commands run for.
pub(super) struct Caller<'a> {
    pub client: &'a mut Client,
    pub out: &'a mut Encoder,
    /// Its source of tickets.
    pub tickets: &'a mut u64,
    /// The transaction that EXEC runs.
    pub execution: Option<&'a Execution>,
    /// Collects the commands' side effects. It is borrowed because each move would copy a kilobyte.
    pub effects: &'a mut Effects,
}

/// The locks to take: the slots of some keys, or the whole keyspace.
pub(super) struct Locks<'k, 'a> {
    pub keys: &'k mut [Key<'a>],
    pub exclusive: bool,
}

/// Takes the keyspace lock. Fails with the conflicting reservation if a needed slot is reserved.
#[inline]
fn lock_keyspace<'a>(
    refs: &WorkerRefs<'a>,
    db: u8,
    locks: &Locks<'_, '_>,
) -> Result<KeyspaceGuard<'a>, Reservation> {
    let keyspace_lock = refs.server.keyspace.keyspace_lock();
    if let LockDuration::Long { work } = refs.stay {
        return reserve(refs, db, locks, work);
    }
    if locks.exclusive {
        return keyspace_lock.exclusive_unless_reserved();
    }
    let guard = keyspace_lock.enter(refs.lane, false);
    if keyspace_lock.reservations().any() {
        let mut places = locks.keys.iter().map(|key| Place { db, slot: key.slot });
        if let Some(reservation) = keyspace_lock.reservations().on(&mut places) {
            return Err(reservation);
        }
    }
    Ok(guard)
}

/// Reserves the needed slots. Waits for conflicting reservations until they end or exceed
/// `busy-reply-threshold`.
#[cold]
fn reserve<'a>(
    refs: &WorkerRefs<'a>,
    db: u8,
    locks: &Locks<'_, '_>,
    work: Work,
) -> Result<KeyspaceGuard<'a>, Reservation> {
    let mut places: Vec<Place> =
        locks.keys.iter().map(|key| Place { db, slot: key.slot }).collect();
    places.sort_unstable();
    places.dedup();
    let extent =
        if locks.exclusive { ReservationScope::All } else { ReservationScope::Places(places) };
    let looking = Lane::checking_reservations(refs.server.identity.worker_threads);
    let now = || refs.clock.time().0;
    let timeout = refs.settings.busy_reply_threshold;
    let is_too_long = |since| timeout > Millis::ZERO && now() >= since + timeout;
    let request = ReservationRequest { extent, work, now: &now, is_too_long: &is_too_long };
    refs.server.keyspace.keyspace_lock().reserve((refs.lane, looking), &request)
}

/// Locks the keys, binds them to their locks and runs `work`.
///
/// # Errors
/// Returns the conflicting reservation if a needed slot is reserved and this thread cannot wait for
/// it.
#[inline]
pub(super) fn enter<'a, 'b, R>(
    refs: WorkerRefs<'a>,
    caller: Caller<'a>,
    locks: Locks<'_, 'b>,
    work: impl FnOnce(&mut Ctx<'a>, &[Key<'b>]) -> R,
) -> Result<R, Reservation> {
    // Declared first, so that it is released last.
    let _guard = lock_keyspace(&refs, caller.client.db, &locks)?;
    let WorkerRefs { lane, server, table, settings, view, clock, rng, conditions, stay } = refs;
    let Caller { client, out, tickets, execution, effects } = caller;
    let Locks { keys, exclusive } = locks;
    let is_trusted = client.is_trusted();
    // Roles change under the exclusive lock, so conditions must be read after taking the lock.
    let conditions = server.conditions.load() | conditions;
    // The same holds for the cluster view. See `routing` for why it must not predate the lock.
    let view = view.filter(|_| !is_trusted).map(|view| view.load() as &Arc<ClusterView>);
    let began = clock.read();
    let unix_micros = clock.unix_micros(began);
    let now = Millis(unix_micros / 1000);
    let conditions = conditions | server.conditions.due(now);
    let mut cx = Ctx {
        lane,
        now,
        unix_micros,
        began,
        read_clock: clock::now,
        db: LockedSlots::new(&server.keyspace, client.db, now),
        out,
        client,
        server,
        table,
        settings,
        conditions,
        view,
        stats: server.stats.worker(lane),
        rng,
        effects,
        observers: Observers::empty(),
        execution,
        may_block: !is_trusted,
        may_offload: !is_trusted && stay == LockDuration::Short && server.long_scripts.are_served(),
        within: CallContext::TopLevel,
        woken_by: None,
        tickets,
    };
    let take = if exclusive { LockedSlots::take_all } else { LockedSlots::take_keys };
    take(&mut cx.db, keys);
    let shows_all = is_trusted || cx.client.flags.contains(ClientFlags::IMPORTS);
    cx.db.expiry = expiry(cx.db.expiry, shows_all, conditions);
    cx.observers = observers(server, settings, is_trusted, conditions);
    cx.observers.enable_side_effects(&mut cx.db, settings);
    let result = work(&mut cx, keys);
    close(&mut cx);
    Ok(result)
}

/// The observers to notify of this connection's changes.
#[inline]
fn observers(
    server: &Server,
    settings: &Settings,
    is_trusted: bool,
    conditions: Condition,
) -> Observers {
    let mut observers = Observers::of(server, settings);
    if is_trusted {
        // These commands are already in the replication log or the AOF, verbatim.
        observers.remove(Observers::LOGGED);
    } else if !settings.replica_read_only {
        observers.set(Observers::OWN_EXPIRY, conditions.contains(Condition::REPLICA));
    }
    observers
}

/// How to treat expired keys, given the `usual` mode. During a pause they are hidden, not deleted.
#[inline]
fn expiry(usual: Expiry, shows_all: bool, conditions: Condition) -> Expiry {
    match usual {
        _ if shows_all => Expiry::Show,
        Expiry::Delete if conditions.intersects(Condition::FROZEN) => Expiry::Hide,
        usual => usual,
    }
}

/// Appends to the replication log, sends the replies of served clients and releases the slot locks.
/// Then passes garbage to the background thread and updates the counters. The caller handles all
/// other side effects.
#[inline]
fn close(cx: &mut Ctx<'_>) {
    // Serving blocked clients can expire keys, and no later command would report that.
    if !cx.db.side_effects.is_empty() {
        cx.report_side_effects();
        cx.end_unit();
    }
    let Ctx { db, effects, server, stats, client, .. } = cx;
    // Append before unlocking, so that the log has the changes in the order in which they happened.
    if !effects.journal.is_empty() {
        effects.logged_to = Some(server.log.append(&effects.journal));
    }
    for served in effects.served.drain(..) {
        served.send(effects.logged_to);
    }
    // Invalidations that follow no reply, such as those of a script that is restarted.
    if !effects.pushes.is_empty() {
        effects.pushes.drain(..).for_each(|push| client.shared.post(Mail::Push(push)));
    }
    let garbage = std::mem::take(&mut db.garbage);
    let counters = db.unlock();
    if !garbage.is_empty() {
        server.garbage.enqueue(garbage);
    }
    if !effects.broadcast.is_empty() {
        server.tracking.broadcast(&server.clients, std::mem::take(&mut effects.broadcast));
    }
    count(stats, &counters, effects);
}

#[inline]
fn count(stats: &WorkerStats, counters: &Counters, effects: &Effects) {
    stats.hits.add(counters.hits);
    stats.misses.add(counters.misses);
    stats.expired_keys.add(counters.expired);
    stats.expired_subkeys.add(counters.expired_fields);
    stats.expiring_growth.add(counters.expiring_growth as u64);
    stats.dirty.add(effects.changes);
    stats.commands.add(effects.calls);
}
