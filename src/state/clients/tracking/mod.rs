//! Client-side caching (CLIENT TRACKING): the table of cached keys, and invalidation messages.
//!
//! A key is recorded under its slot's lock right after it was read, and a writer checks the table
//! under the same lock. No invalidation is therefore missed. `tracking-table-max-keys` bounds the
//! table, and a key evicted from it is invalidated. As in Redis, the table ignores database
//! numbers. When no client tracks, a writer pays one atomic load.
//!
//! Clients in broadcasting mode are not in the table. They get an invalidation for every changed
//! key with one of their prefixes, once per batch.
//!
//! A *relayed* redirect names a gateway's client, and reaches whichever session that client has on
//! this node. Without one, the invalidation is dropped: the client's router reports that gap.

mod readers;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dashmap::DashMap;
use parking_lot::RwLock;

use crate::resp::{Proto, Value};
use crate::state::{Client, ClientFlags, ClientShared, Mail, Registry};
pub use readers::Ids;
use readers::Readers;

/// The channel on which RESP2 connections receive redirected invalidations.
const CHANNEL: &[u8] = b"__redis__:invalidate";
/// The maximum number of keys evicted from the table that one message invalidates.
const PUSHED_OUT_AT_ONCE: usize = 1024;

/// The kind of the push that reports that the target of a redirect has closed.
pub const BROKEN_PUSH: &[u8] = b"tracking-redir-broken";
/// The kind of the push that tells a router that another gateway has closed that target.
pub const LOST_PUSH: &[u8] = b"tracking-target-lost";

/// The client ID for changes that no client made, such as expiry and eviction.
pub const NO_CLIENT: u64 = 0;

/// A changed key, and the connection that changed it.
pub type Changed = (Box<[u8]>, u64);

/// Connections by their ids.
type Listeners = BTreeMap<u64, Arc<ClientShared>>;

/// The tracking table, the broadcast prefixes and the redirects.
#[derive(Debug, Default)]
pub struct Tracking {
    clients: AtomicUsize,
    readers: Readers,
    /// The broadcasting clients of each prefix.
    prefixes: RwLock<BTreeMap<Box<[u8]>, Listeners>>,
    /// The clients that redirect their invalidations, by the target's ID.
    redirecting: DashMap<u64, Listeners>,
}

/// The options of CLIENT TRACKING ON.
#[derive(Debug, Default)]
pub struct TrackingOptions {
    /// BCAST, OPTIN, OPTOUT and NOLOOP.
    pub flags: ClientFlags,
    /// The ID of the client that receives the invalidations instead, or 0.
    pub redirect: u64,
    pub is_relayed: bool,
    /// The recipient has missed this node's invalidations so far, and must drop its cache.
    pub ends_gap: bool,
    pub prefixes: Vec<Box<[u8]>>,
}

/// A function that sends a message to a client.
pub type Deliver<'a> = &'a dyn Fn(&Arc<ClientShared>, Arc<Value>);

/// What CLIENT TRACKING can set.
const FLAGS: ClientFlags = ClientFlags::TRACKING
    .union(ClientFlags::BROADCAST)
    .union(ClientFlags::OPT_IN)
    .union(ClientFlags::OPT_OUT)
    .union(ClientFlags::NO_LOOP);

impl Tracking {
    /// The number of connections with tracking on.
    #[inline]
    #[must_use]
    pub fn clients(&self) -> usize {
        self.clients.load(Ordering::Relaxed)
    }

    /// The numbers of tracked keys, of their readers and of prefixes.
    #[must_use]
    pub fn totals(&self) -> (usize, usize, usize) {
        let (keys, items) = self.readers.totals();
        (keys, items, self.prefixes.read().len())
    }

    /// Turns tracking on for a connection, or changes how it is done.
    pub fn start(&self, clients: &Registry, client: &mut Client, options: TrackingOptions) {
        let is_new = !client.flags.contains(ClientFlags::TRACKING);
        if is_new {
            self.clients.fetch_add(1, Ordering::AcqRel);
        }
        client.set(FLAGS, false);
        client.set(options.flags.union(ClientFlags::TRACKING), true);
        let shown = clients.get(options.redirect).map_or(options.redirect, |it| it.public_id());
        client.shared.redirect_shown.store(shown, Ordering::Relaxed);
        client.shared.redirect_is_relayed.store(options.is_relayed, Ordering::Relaxed);
        self.redirect(&client.shared, options.redirect);
        let needs_target = options.redirect != 0 && !options.is_relayed;
        if needs_target && target(clients, options.redirect).is_none() {
            // The target has just closed, possibly before it could see this redirect.
            redirect_is_broken(&client.shared);
        }
        if !options.prefixes.is_empty() {
            self.add_prefixes(client, options.prefixes);
        }
        if is_new && options.ends_gap {
            Invalidation::of_all().send(clients, &client.shared);
        }
    }

    fn add_prefixes(&self, client: &mut Client, prefixes: Vec<Box<[u8]>>) {
        let mut all = self.prefixes.write();
        for prefix in prefixes {
            if client.prefixes.insert(prefix.clone()) {
                let listeners = all.entry(prefix).or_default();
                listeners.insert(client.shared.id, Arc::clone(&client.shared));
            }
        }
    }

    /// Turns tracking off. The keys that the connection has read stay in the table until they
    /// change or are evicted from it.
    pub fn turn_off(&self, client: &mut Client) {
        if !client.flags.contains(ClientFlags::TRACKING) {
            return;
        }
        self.clients.fetch_sub(1, Ordering::AcqRel);
        client.set(FLAGS.union(ClientFlags::CACHING), false);
        self.redirect(&client.shared, 0);
        let own = std::mem::take(&mut client.prefixes);
        if own.is_empty() {
            return;
        }
        let mut all = self.prefixes.write();
        for prefix in own {
            let Some(listeners) = all.get_mut(&prefix) else { continue };
            listeners.remove(&client.shared.id);
            if listeners.is_empty() {
                all.remove(&prefix);
            }
        }
    }

    /// Redirects the invalidations of `client` to `target`. Zero ends the redirect.
    fn redirect(&self, client: &Arc<ClientShared>, target: u64) {
        let before = client.redirect.swap(target, Ordering::Relaxed);
        client.redirect_broken.store(false, Ordering::Relaxed);
        client.redirect_notified.store(false, Ordering::Relaxed);
        if before != 0 {
            if let Some(mut those) = self.redirecting.get_mut(&before) {
                those.remove(&client.id);
            }
            self.redirecting.remove_if(&before, |_, those| those.is_empty());
        }
        if target != 0 {
            let mut those = self.redirecting.entry(target).or_default();
            those.insert(client.id, Arc::clone(client));
        }
    }

    /// Handles a closing connection. Clients that redirect to it are notified, because their
    /// pending invalidations are lost.
    pub fn stop(&self, clients: &Registry, client: &mut Client) {
        // The session may end while the application keeps its connection, or does not notice.
        if client.flags.contains(ClientFlags::TRACKING) && is_relayed(&client.shared) {
            Invalidation::of_all().send(clients, &client.shared);
        }
        self.turn_off(client);
        client.set(ClientFlags::GONE, true);
        self.take_redirecting(client.shared.id).for_each(|other| redirect_is_broken(&other));
    }

    /// Handles a gateway's client that its gateway closes. One server would close the clients that
    /// redirect to it too, so their routers get a notice.
    pub fn lose_target(&self, client: &ClientShared) {
        if client.is_redirect_target.load(Ordering::Relaxed) {
            let readers = self.take_redirecting(client.id);
            readers.for_each(|other| match is_relayed(&other) {
                true => post_notice(&other, LOST_PUSH),
                false => redirect_is_broken(&other),
            });
        }
    }

    /// Removes the clients that redirect to this ID.
    fn take_redirecting(&self, id: u64) -> impl Iterator<Item = Arc<ClientShared>> {
        let those = self.redirecting.remove(&id).into_iter().flat_map(|it| it.1.into_values());
        those.filter(move |other| other.redirect.load(Ordering::Relaxed) == id)
    }

    /// Remembers that a connection has read a key. Call it with the key's slot locked.
    pub fn remember(&self, clients: &Registry, key: &[u8], reader: u64) {
        self.readers.add(key, reader, |id| clients.get(id).is_some());
    }

    /// Evicts one key if the table has more than `max` (0 means unlimited). The caller must send
    /// invalidations to the returned readers.
    #[must_use]
    pub fn take_surplus(&self, max: u64) -> Option<(Arc<[u8]>, Ids)> {
        if max == 0 { None } else { self.readers.take_surplus(max as usize) }
    }

    /// Evicts keys until at most `max` remain, and sends invalidations to their readers.
    pub fn shrink(&self, clients: &Registry, max: u64) {
        loop {
            let mut by_reader = BTreeMap::<u64, Vec<Arc<[u8]>>>::new();
            let surplus = std::iter::from_fn(|| self.take_surplus(max));
            for (key, readers) in surplus.take(PUSHED_OUT_AT_ONCE) {
                let each = readers.into_iter();
                each.for_each(|id| by_reader.entry(id).or_default().push(Arc::clone(&key)));
            }
            if by_reader.is_empty() {
                return;
            }
            for (reader, keys) in by_reader {
                let notice = Invalidation::of(keys.iter().map(|key| &**key));
                listeners(clients, [reader]).for_each(|client| notice.send(clients, &client));
            }
        }
    }

    /// Removes a key and returns its readers.
    #[must_use]
    pub fn take_readers(&self, key: &[u8]) -> Ids {
        self.readers.take(key)
    }

    /// Invalidates all keys for every tracking client. Call it under the exclusive lock.
    pub fn forget_all(&self, clients: &Registry) {
        if self.clients() == 0 {
            return;
        }
        self.clear();
        let notice = Invalidation::of_all();
        for client in clients.all() {
            if client.flags().contains(ClientFlags::TRACKING) {
                notice.send(clients, &client);
            }
        }
    }

    /// Forgets every key.
    pub fn clear(&self) {
        self.readers.clear();
    }

    /// Whether any client is in broadcasting mode.
    #[must_use]
    pub fn broadcasts(&self) -> bool {
        !self.prefixes.read().is_empty()
    }

    /// Sends invalidations for the changed keys to the clients that track their prefixes.
    pub fn broadcast(&self, clients: &Registry, changed: Vec<Changed>) {
        self.broadcast_with(clients, changed, &super::pubsub::post);
    }

    /// Like [`Tracking::broadcast`], but `deliver` sends each message.
    pub fn broadcast_with(
        &self,
        clients: &Registry,
        mut changed: Vec<Changed>,
        deliver: Deliver<'_>,
    ) {
        changed.sort_unstable();
        // Changes by `NO_CLIENT` sort first and survive, so that NOLOOP does not suppress them.
        changed.dedup_by(|one, other| one.0 == other.0);
        let all = self.prefixes.read();
        let mut by_prefix = BTreeMap::<&[u8], (&Listeners, Vec<&Changed>)>::new();
        for change in &changed {
            for (prefix, listeners) in prefixes_of(&all, &change.0) {
                let (_, changes) =
                    by_prefix.entry(prefix).or_insert_with(|| (listeners, Vec::new()));
                changes.push(change);
            }
        }
        for (listeners, changes) in by_prefix.into_values() {
            let notice = Invalidation::of(changes.iter().map(|(key, _)| &**key));
            for client in listeners.values() {
                if !changes.iter().any(|(_, by)| is_own_echo(client, *by)) {
                    notice.send_with(clients, client, deliver);
                    continue;
                }
                let others = changes.iter().filter(|(_, by)| !is_own_echo(client, *by));
                let others: Vec<&[u8]> = others.map(|(key, _)| &**key).collect();
                if !others.is_empty() {
                    Invalidation::of(others.into_iter()).send_with(clients, client, deliver);
                }
            }
        }
    }
}

/// The entries of `all` that are prefixes of `key`, longest first. This takes one lookup per match,
/// plus at most one per byte of the key.
fn prefixes_of<'a, T>(
    all: &'a BTreeMap<Box<[u8]>, T>,
    key: &'a [u8],
) -> impl Iterator<Item = (&'a [u8], &'a T)> {
    let mut last = Bound::Included(key);
    std::iter::from_fn(move || {
        loop {
            let (candidate, value) = all.range::<[u8], _>((Bound::Unbounded, last)).next_back()?;
            let same = candidate.iter().zip(key).take_while(|(one, other)| one == other).count();
            if same == candidate.len() {
                last = Bound::Excluded(&key[..same]);
                return Some((&**candidate, value));
            }
            last = Bound::Included(&key[..same]);
        }
    })
}

/// Whether NOLOOP suppresses the invalidation for a change made by client `by`.
#[must_use]
pub fn is_own_echo(client: &ClientShared, by: u64) -> bool {
    client.id == by && client.flags().contains(ClientFlags::NO_LOOP)
}

/// An invalidation message. Its RESP2 and RESP3 forms are each built once for all recipients.
#[derive(Debug)]
pub struct Invalidation {
    keys: Value,
    push: OnceCell<Arc<Value>>,
    message: OnceCell<Arc<Value>>,
}

impl Invalidation {
    #[must_use]
    pub fn of<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Invalidation {
        Invalidation::with_payload(Value::Array(keys.map(Value::bulk).collect()))
    }

    /// The invalidation of all keys.
    #[must_use]
    pub fn of_all() -> Invalidation {
        Invalidation::with_payload(Value::Null)
    }

    fn with_payload(keys: Value) -> Invalidation {
        Invalidation { keys, push: OnceCell::new(), message: OnceCell::new() }
    }

    /// Resolves a tracking client's redirect. Returns the recipient and the message in its
    /// protocol.
    #[must_use]
    pub fn address(
        &self,
        clients: &Registry,
        client: &Arc<ClientShared>,
    ) -> Option<(Arc<ClientShared>, Arc<Value>)> {
        let redirect = client.redirect.load(Ordering::Relaxed);
        if is_relayed(client) {
            // The target's router knows its protocol and subscriptions.
            let push = self.push.get_or_init(|| self.with(&[b"invalidate"]));
            return Some((clients.named(redirect)?, Arc::clone(push)));
        }
        let target =
            if redirect == 0 { Some(Arc::clone(client)) } else { target(clients, redirect) };
        let Some(target) = target else {
            redirect_is_broken(client);
            return None;
        };
        let message = if speaks_resp3(&target) {
            self.push.get_or_init(|| self.with(&[b"invalidate"]))
        } else if redirect != 0 && target.flags().contains(ClientFlags::SUBSCRIBED) {
            self.message.get_or_init(|| self.with(&[b"message", CHANNEL]))
        } else {
            return None;
        };
        Some((target, Arc::clone(message)))
    }

    fn with(&self, head: &[&'static [u8]]) -> Arc<Value> {
        let head = head.iter().map(|&arg| Value::Bulk(Bytes::from_static(arg)));
        Arc::new(Value::Push(head.chain([self.keys.clone()]).collect()))
    }

    /// Sends the invalidation to a tracking client, or to its redirect target.
    pub fn send(&self, clients: &Registry, client: &Arc<ClientShared>) {
        self.send_with(clients, client, &super::pubsub::post);
    }

    /// Like [`Invalidation::send`], but `deliver` sends the message.
    pub fn send_with(&self, clients: &Registry, client: &Arc<ClientShared>, deliver: Deliver<'_>) {
        if let Some((target, message)) = self.address(clients, client) {
            deliver(&target, message);
        }
    }
}

fn speaks_resp3(client: &ClientShared) -> bool {
    client.details.lock().proto == Proto::Resp3
}

/// The redirect target with this ID, unless it has closed.
fn target(clients: &Registry, id: u64) -> Option<Arc<ClientShared>> {
    clients.get(id).filter(|target| !target.flags().contains(ClientFlags::GONE))
}

fn is_relayed(client: &ClientShared) -> bool {
    client.redirect_is_relayed.load(Ordering::Relaxed)
}

/// Tells the gateway's client with this ID that it is the target of a redirect. Returns false if
/// this node's gateway has no such client.
#[must_use]
pub fn notify_target(clients: &Registry, id: u64) -> bool {
    let is_gateway_client =
        |it: &Arc<ClientShared>| it.flags().contains(ClientFlags::GATEWAY) && !it.is_gateway_link();
    let Some(client) = target(clients, id).filter(is_gateway_client) else { return false };
    if !client.is_redirect_target.swap(true, Ordering::Relaxed) {
        client.post(Mail::Recheck);
    }
    true
}

/// Marks a client's redirect as broken, and notifies it once if it uses RESP3 or has a router.
fn redirect_is_broken(client: &ClientShared) {
    client.redirect_broken.store(true, Ordering::Relaxed);
    let reads_pushes = speaks_resp3(client) || is_relayed(client);
    if reads_pushes && !client.redirect_notified.swap(true, Ordering::Relaxed) {
        post_notice(client, BROKEN_PUSH);
    }
}

/// Sends a client a push of this kind, with the ID of its redirect's target.
fn post_notice(client: &ClientShared, kind: &'static [u8]) {
    let target = client.redirect_shown.load(Ordering::Relaxed);
    let notice = vec![Value::Bulk(Bytes::from_static(kind)), Value::Int(target as i64)];
    client.post(Mail::Push(Arc::new(Value::Push(notice))));
}

/// The clients among `readers` that still track the keys that they read.
pub fn listeners(
    clients: &Registry,
    readers: impl IntoIterator<Item = u64>,
) -> impl Iterator<Item = Arc<ClientShared>> {
    readers.into_iter().filter_map(|id| clients.get(id)).filter(|client| {
        let flags = client.flags();
        flags.contains(ClientFlags::TRACKING) && !flags.contains(ClientFlags::BROADCAST)
    })
}

#[cfg(test)]
mod tests;
