//! Change notification: WATCH, blocked clients, keyspace events, client-side caching and
//! propagation.
//!
//! Handlers report every change through [`Ctx::changed`]. Without observers, a change costs one
//! test of a few bits. These bits are read under the batch's locks, so every observer that
//! registered earlier for one of its keys is seen.

use std::sync::Arc;

use bitflags::bitflags;
use bytes::Bytes;

use super::{Ctx, tracking};
use crate::base::Millis;
use crate::base::Slot;
use crate::base::{DatabaseSet, Places};
use crate::config::Settings;
use crate::keyspace::samples::{KeyEvent, is_sample_due};
use crate::keyspace::{AllSlots, Key, LockedSlots, Place, SideEffectKind, Table};
use crate::replication::Journal;
use crate::resp::{OwnedRequest, Value};
use crate::spec::event::EventClass;
use crate::spec::{Event, Flags};
use crate::state::clients::pubsub;
use crate::state::clients::tracking::NO_CLIENT;
use crate::state::clients::watches::Name;
use crate::state::{ClientFlags, ClientShared, Mail, Server};

bitflags! {
    /// The kinds of observers that must be notified of changes.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Observers: u8 {
        /// A client watches a key.
        const WATCHED = 1 << 0;
        /// A client is blocked on a key.
        const AWAITED = 1 << 1;
        /// `notify-keyspace-events` is not empty.
        const NOTIFIED = 1 << 2;
        /// A client runs MONITOR.
        const MONITORED = 1 << 3;
        /// Changes are propagated to replicas or the AOF.
        const LOGGED = 1 << 4;
        /// A client uses client-side caching.
        const TRACKED = 1 << 5;
        /// A client of a writable replica may give keys an expiry.
        const OWN_EXPIRY = 1 << 6;
    }
}

impl Observers {
    /// The observers that are notified per changed key. Propagation happens per command instead.
    const BY_KEY: Observers = Observers::all().difference(Observers::LOGGED);

    /// The observers that get a push message.
    const PUSHED: Observers = Observers::NOTIFIED.union(Observers::TRACKED);

    /// The current observers. Call this while holding the locks of the keys that may change.
    #[inline]
    #[must_use]
    pub fn of(server: &Server, settings: &Settings) -> Observers {
        let mut observers = Observers::empty();
        observers.set(Observers::WATCHED, !server.watches.is_empty());
        observers.set(Observers::AWAITED, server.waiters.count() > 0);
        observers.set(Observers::TRACKED, server.tracking.clients() > 0);
        observers.set(Observers::LOGGED, server.log.wants_propagation());
        observers.set(Observers::MONITORED, server.monitors.count() > 0);
        observers.set(Observers::NOTIFIED, !settings.notify_keyspace_events.is_empty());
        observers
    }

    /// Makes the keyspace report key creations and misses if those events are enabled.
    #[inline]
    pub fn enable_side_effects(self, db: &mut LockedSlots<'_>, settings: &Settings) {
        if self.contains(Observers::NOTIFIED) {
            db.report_created = settings.notify_keyspace_events.contains(EventClass::NEW);
            db.report_missed = settings.notify_keyspace_events.contains(EventClass::KEY_MISS);
        }
    }

    /// Notifies WATCH and keyspace event subscribers of one change. Returns whether a client is
    /// blocked on the key.
    #[must_use]
    pub fn notify(self, server: &Server, settings: &Settings, name: &Name, event: Event) -> bool {
        if self.contains(Observers::WATCHED) {
            server.watches.touch(name.db, &name.key);
        }
        if self.contains(Observers::NOTIFIED) {
            notify(server, settings, name, event, Recipients::All);
        }
        self.contains(Observers::AWAITED) && server.waiters.awaits(name)
    }
}

impl Ctx<'_> {
    /// Reports that `key` was changed. This drives replication, the AOF, WATCH, keyspace events and
    /// the waking of blocked clients.
    #[inline]
    pub fn changed(&mut self, key: &Key<'_>, event: Event) {
        self.changed_by(key, event, 1);
    }

    /// As [`Ctx::changed`], but adds `count` to `rdb_changes_since_last_save`. Pass 0 for an event
    /// that accompanies a change that was already counted.
    #[inline]
    pub fn changed_by(&mut self, key: &Key<'_>, event: Event, count: usize) {
        self.effects.changes += count as u64;
        if is_sample_due() {
            self.sample_change(key, event, count);
        }
        if self.observers.intersects(Observers::BY_KEY) {
            self.report_change(key, event);
        }
    }

    /// Samples a change as a write or a deletion, unless the key only moves between nodes.
    #[cold]
    #[inline(never)]
    fn sample_change(&self, key: &Key<'_>, event: Event, count: usize) {
        let kind = match () {
            () if self.effects.is_migration => None,
            () if event == Event::DEL => Some(KeyEvent::Deletion),
            () => (count > 0).then_some(KeyEvent::Write),
        };
        self.db.record_sample(kind, key);
    }

    /// Reports a change to a key's metadata, such as a stream's consumer groups. The command is
    /// propagated, and `event` is published. WATCH and blocked clients are not notified.
    #[inline]
    pub fn metadata_changed(&mut self, key: &Key<'_>, event: Option<Event>) {
        self.metadata_changed_by(key, event, 1);
    }

    /// As [`Ctx::metadata_changed`], with a `count` as in [`Ctx::changed_by`].
    #[inline]
    pub fn metadata_changed_by(&mut self, key: &Key<'_>, event: Option<Event>, count: usize) {
        self.effects.changes += count as u64;
        if self.observers.contains(Observers::NOTIFIED)
            && let Some(event) = event
        {
            self.report_side_effects();
            let name = self.name_of(key);
            self.notify(name, event);
        }
    }

    /// Marks a key as ready, so that the clients blocked on it check it again.
    pub fn wake(&mut self, key: &Key<'_>) {
        let name = self.name_of(key);
        if self.observers.contains(Observers::AWAITED) && self.server.waiters.awaits(&name) {
            self.effects.ready.add(name);
        }
    }

    /// Propagates this command to replicas and the AOF instead of the original request. Each call
    /// adds one command.
    #[inline]
    pub fn propagate(&mut self, args: &[&[u8]]) {
        if self.observers.contains(Observers::LOGGED) {
            self.effects.rewritten.get_or_insert_default().push(OwnedRequest::from_args(args));
        }
    }

    /// Deletes a key of any database, and propagates a DEL instead of the request.
    pub fn delete_in(&mut self, db: u8, name: &[u8]) {
        self.propagate_nothing();
        let key = self.db.key_in(db, name);
        if !self.db.remove(&key) {
            return;
        }
        self.changed(&key, Event::DEL);
        self.propagate_deletion_in(db, name);
    }

    /// Propagates a DEL in any database, ahead of the command's other propagated commands.
    pub fn propagate_deletion_in(&mut self, db: u8, name: &[u8]) {
        if self.observers.contains(Observers::LOGGED) {
            self.effects.journal.add(db, [b"DEL", name].into_iter());
        }
    }

    /// Propagates the deletion of an expired key.
    pub fn propagate_removal(&mut self, key: &Key<'_>) {
        self.propagate(&[removal_verb(self.settings, Event::EXPIRED), key.bytes]);
    }

    /// Propagates a key's absolute expiry time.
    pub fn propagate_expiry(&mut self, key: &Key<'_>, at: Millis) {
        self.propagate(&[b"PEXPIREAT", key.bytes, itoa::Buffer::new().format(at.0).as_bytes()]);
    }

    /// Propagates the command even if it changes nothing.
    #[inline]
    pub fn propagate_always(&mut self) {
        self.effects.forced = true;
    }

    /// On a writable replica, makes a client's write delete expired keys first, as on a primary.
    /// Otherwise the write would have a different effect when the AOF is loaded. Reads leave the
    /// deletion to the primary.
    #[inline]
    pub fn expire_on_local_write(&mut self, flags: Flags) {
        if self.observers.contains(Observers::OWN_EXPIRY) {
            self.db.removes_expired = flags.contains(Flags::WRITE);
        }
    }

    /// Suppresses the propagation of the command.
    #[inline]
    pub fn propagate_nothing(&mut self) {
        if self.observers.contains(Observers::LOGGED) {
            self.effects.rewritten.get_or_insert_default();
        }
    }

    /// Runs a command that moves keys between nodes.
    pub fn as_migration<R>(&mut self, run: impl FnOnce(&mut Self) -> R) -> R {
        self.effects.is_migration = true;
        let result = run(self);
        self.report_side_effects();
        self.effects.is_migration = false;
        result
    }

    /// The subscribers that get an event of the running command.
    pub(super) fn recipients(&self, event: Event) -> Recipients {
        let is_expiry = event == Event::EXPIRED || event == Event::HASH_EXPIRED;
        let is_migration = (self.effects.is_migration && !is_expiry)
            || self.client.flags.contains(ClientFlags::IMPORTS);
        if is_migration { Recipients::NotGateways } else { Recipients::All }
    }

    /// A key with its database.
    pub(super) fn name_of(&self, key: &Key<'_>) -> Name {
        Name::new(self.db.place(key).db, key.bytes)
    }

    #[cold]
    fn report_change(&mut self, key: &Key<'_>, event: Event) {
        self.report_side_effects();
        let name = self.name_of(key);
        if self.observers.contains(Observers::OWN_EXPIRY) {
            let own = &self.server.own_expiries;
            match self.db.expiry_of(key) {
                Some(at) => own.note(name.clone(), at),
                None => own.forget(&name),
            }
        }
        self.notify_observers(name, event, self.client.shared.id);
    }

    /// Notifies all observers of one change. `by` is the ID of the client that caused it.
    fn notify_observers(&mut self, name: Name, event: Event, by: u64) {
        if self.observers.contains(Observers::TRACKED) {
            self.invalidate(&name.key, by);
        }
        let others = self.observers.difference(Observers::NOTIFIED);
        let is_awaited = others.notify(self.server, self.settings, &name, event);
        if self.observers.contains(Observers::NOTIFIED) {
            self.notify(name.clone(), event);
        }
        if is_awaited {
            self.effects.ready.add(name);
        }
    }

    /// Reports the side effects of lookups and insertions since the last call: expirations, key
    /// creations and misses.
    #[cold]
    pub fn report_side_effects(&mut self) {
        for side_effect in std::mem::take(&mut self.db.side_effects) {
            let name = Name { db: side_effect.place.db, key: side_effect.key };
            match side_effect.kind {
                SideEffectKind::Expired => {
                    if self.observers.contains(Observers::LOGGED) {
                        let verb = removal_verb(self.settings, Event::EXPIRED);
                        self.effects.journal.add(name.db, [verb, &*name.key].into_iter());
                    }
                    self.notify_observers(name, Event::EXPIRED, NO_CLIENT);
                }
                SideEffectKind::ElementsExpired(fields) => {
                    if self.observers.contains(Observers::LOGGED) {
                        let head: [&[u8]; 2] = [b"HDEL", &name.key];
                        let args: Vec<&[u8]> =
                            head.into_iter().chain(fields.iter().map(|field| &**field)).collect();
                        self.effects.journal.add(name.db, args.into_iter());
                    }
                    self.notify_observers(name, Event::HASH_EXPIRED, NO_CLIENT);
                }
                SideEffectKind::Emptied => self.notify_observers(name, Event::DEL, NO_CLIENT),
                SideEffectKind::Created => self.notify(name, Event::NEW),
                SideEffectKind::Missed => self.notify(name, Event::MISSED),
            }
        }
    }

    /// Reports that a whole database is about to be flushed or swapped.
    pub fn changing_all(&mut self, db: u8) {
        if self.observers.contains(Observers::WATCHED) {
            for name in self.server.watches.names(db) {
                let key = self.db.key_in(db, &name);
                if self.db.peek(&key).is_some() {
                    self.server.watches.touch(db, &name);
                }
            }
        }
        if self.observers.contains(Observers::AWAITED) {
            self.server.waiters.names(db).into_iter().for_each(|name| self.effects.ready.add(name));
        }
    }
}

/// The command that propagates an expiration or eviction.
fn removal_verb(settings: &Settings, event: Event) -> &'static [u8] {
    let lazily = match event {
        Event::EVICTED => settings.lazyfree_lazy_eviction,
        _ => settings.lazyfree_lazy_expire,
    };
    if lazily { b"UNLINK" } else { b"DEL" }
}

/// Reports a key that was expired or evicted outside any command. Call this with its slot locked.
pub fn removed(server: &Server, place: Place, key: &[u8], event: Event) {
    let kind = if event == Event::EVICTED { KeyEvent::Eviction } else { KeyEvent::Expiry };
    server.keyspace.sample(kind, (place.db, key));
    let settings = server.settings.load();
    let command = [removal_verb(&settings, event), key];
    report_background_change(server, &settings, (place, key), &command, event);
}

/// Like [`removed`] for an eviction, but adds the deletion to `journal`. The caller appends that to
/// the log before it unlocks the slot.
pub fn evicted(
    server: &Server,
    settings: &Settings,
    (place, key): (Place, &[u8]),
    journal: &mut Journal,
) {
    server.keyspace.sample(KeyEvent::Eviction, (place.db, key));
    if server.log.wants_propagation() {
        journal.add(place.db, [removal_verb(settings, Event::EVICTED), key].into_iter());
        journal.end_unit();
        // Under read leases, a push must follow the append. A deletion without one needs no write
        // offset: a miss on the primary hides no newer value than a replica's.
        let has_leases = settings.uses_read_leases() || server.leases.is_active();
        if has_leases && Observers::of(server, settings).intersects(Observers::PUSHED) {
            server.leases.note_write(place.slot, server.log.append(journal).offset);
            journal.clear();
        }
    }
    report_background_change(server, settings, (place, key), &[], Event::EVICTED);
}

/// Reports a key that is deleted because another node owns its slot. The deletion is propagated,
/// and WATCH and tracking clients are notified. No keyspace event is published. Call this with the
/// slot locked.
fn report_slot_key_deleted(server: &Server, observers: Observers, place: Place, key: &[u8]) {
    if observers.contains(Observers::LOGGED) {
        append_change(server, place, &[b"DEL", key]);
    }
    if observers.contains(Observers::TRACKED) {
        tracking::invalidate(server, key, &pubsub::post);
    }
    if observers.contains(Observers::WATCHED) {
        server.watches.touch(place.db, key);
    }
}

/// Empties the places of a set, and reports the deletion of their keys. `free` gets each table,
/// with its bytes. Returns the number of keys that were reported to an observer. No other command
/// may change those keys meanwhile.
pub fn delete_places(
    server: &Server,
    observers: Observers,
    all: &mut AllSlots<'_, '_>,
    places: &Places,
    mut free: impl FnMut(Table, u64),
) -> usize {
    let mut reported = 0;
    all.in_each_database(|all| {
        let db = all.db();
        let slots = match places.whole.contains(db) {
            true => all.keyspace().occupied_slots(db),
            false => places.slots.clone(),
        };
        for slot in slots.iter().filter(|slot| places.contains(db, *slot)) {
            reported += delete_selected(server, observers, all, slot, &mut free);
        }
    });
    reported
}

/// As [`delete_places`], for a slot of the databases that are not `skipped`.
pub fn delete_slot(
    server: &Server,
    observers: Observers,
    all: &mut AllSlots<'_, '_>,
    (slot, skipped): (Slot, DatabaseSet),
    mut free: impl FnMut(Table, u64),
) -> usize {
    let mut reported = 0;
    all.in_each_database(|all| {
        if !skipped.contains(all.db()) {
            reported += delete_selected(server, observers, all, slot, &mut free);
        }
    });
    reported
}

/// As [`delete_places`], for a slot of the selected database.
pub fn delete_selected(
    server: &Server,
    observers: Observers,
    all: &mut AllSlots<'_, '_>,
    slot: Slot,
    mut free: impl FnMut(Table, u64),
) -> usize {
    let (keys, bytes) = all.selected_size(slot);
    if keys == 0 {
        return 0;
    }
    let is_observed =
        observers.intersects(Observers::LOGGED | Observers::TRACKED | Observers::WATCHED);
    if is_observed {
        let place = Place { db: all.db(), slot };
        all.each_in_slot(slot, usize::MAX, |entry| {
            report_slot_key_deleted(server, observers, place, entry.key());
        });
    }
    free(all.flush_slot(slot), bytes);
    if is_observed { keys } else { 0 }
}

/// Reports expired elements that were removed from a collection. Call this with the key's slot
/// locked.
pub fn elements_expired(server: &Server, place: Place, key: &[u8], elements: &[Box<[u8]>]) {
    let command: Vec<&[u8]> =
        [b"HDEL", key].into_iter().chain(elements.iter().map(|element| &**element)).collect();
    report_background_change(
        server,
        &server.settings.load(),
        (place, key),
        &command,
        Event::HASH_EXPIRED,
    );
}

/// Reports a collection that was deleted with its last element, after that element's removal was
/// reported. Call this with the key's slot locked.
pub fn emptied(server: &Server, place: Place, key: &[u8]) {
    report_background_change(server, &server.settings.load(), (place, key), &[], Event::DEL);
}

/// Reports a change outside any command, and propagates `command` unless it is empty.
fn report_background_change(
    server: &Server,
    settings: &Settings,
    (place, key): (Place, &[u8]),
    command: &[&[u8]],
    event: Event,
) {
    let observers = Observers::of(server, settings);
    if observers.contains(Observers::LOGGED) && !command.is_empty() {
        append_change(server, place, command);
    }
    if !observers.intersects(Observers::BY_KEY) {
        return;
    }
    let name = Name::new(place.db, key);
    if observers.contains(Observers::TRACKED) {
        tracking::invalidate(server, key, &delivery(server, key, event));
    }
    if observers.notify(server, settings, &name, event) {
        // A deleted key has no data to serve, but clients blocked on a consumer group get an error.
        server.waiters.consumers(&name).iter().for_each(|waiter| waiter.client.post(Mail::Recheck));
    }
}

/// Appends a command that has changed the locked slot at `place`, outside any batch.
fn append_change(server: &Server, place: Place, command: &[&[u8]]) {
    let end = server.log.append_command(place.db, command);
    server.leases.note_write(place.slot, end.offset);
}

/// The function that sends the messages about an event on `key`.
fn delivery(
    server: &Server,
    key: &[u8],
    event: Event,
) -> impl Fn(&Arc<ClientShared>, Arc<Value>) + Copy {
    move |client, message| match event {
        Event::EVICTED => server.clients.eviction_notices.post(client, message, key),
        _ => pubsub::post(client, message),
    }
}

/// The subscribers that get a keyspace event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipients {
    All,
    /// The key only moves between nodes. For a gateway's clients, it does not change.
    NotGateways,
}

/// Publishes an event on its keyspace and keyevent channels.
#[cold]
pub(super) fn notify(
    server: &Server,
    settings: &Settings,
    name: &Name,
    event: Event,
    recipients: Recipients,
) {
    let classes = settings.notify_keyspace_events;
    if !classes.intersects(event.class) || server.pubsub.is_quiet() {
        return;
    }
    let Name { db, key } = name;
    let channel = |space: &str, name: &[u8]| {
        Bytes::from([format!("__{space}@{db}__:").as_bytes(), name].concat())
    };
    let post = delivery(server, key, event);
    let deliver = move |client: &Arc<ClientShared>, message| {
        if recipients == Recipients::All || !client.flags().contains(ClientFlags::GATEWAY) {
            post(client, message);
        }
    };
    let name = Bytes::from_static(event.name.as_bytes());
    let key = Bytes::copy_from_slice(key);
    if classes.contains(EventClass::KEYSPACE) {
        server.pubsub.publish(&channel("keyspace", &key), &name, deliver);
    }
    if classes.contains(EventClass::KEYEVENT) {
        server.pubsub.publish(&channel("keyevent", &name), &key, deliver);
    }
}

#[cfg(test)]
mod tests;
