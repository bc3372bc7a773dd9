//! The shared part of a client's state.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use parking_lot::Mutex;

use super::ClientFlags;
use super::mail::{Mail, Mailbox};
use crate::acl::DEFAULT_USER;
use crate::base::Millis;
use crate::cluster::{Audience, Network};
use crate::resp::{Proto, Value};
use crate::state::clients::census::{Census, Counted};
use crate::state::metrics::stats::Counter;

/// See [`ClientShared::existing`].
static EXISTING: AtomicUsize = AtomicUsize::new(0);

/// The state of a connection that other threads may read, and its mailbox.
#[derive(Debug)]
pub struct ClientShared {
    pub id: u64,
    /// `ip:port` of the other end, or the Unix socket's path with port 0.
    pub peer: String,
    /// On a gateway's link: the gateway's client.
    forwarded_for: OnceLock<Box<Principal>>,
    /// The connection has proved `cluster-secret`.
    is_peer: AtomicBool,
    /// The connection has the name [`OVERVIEW_NAME`].
    is_overview: AtomicBool,
    /// The connection has the name that a sentinel gives it.
    is_sentinel: AtomicBool,
    /// The census of the registry that lists the connection.
    pub(in crate::state::clients) census: OnceLock<Arc<Census>>,
    pub(in crate::state::clients) counted: Counted,
    /// `ip:port` of this end.
    pub local: Box<str>,
    pub fd: i32,
    worker: AtomicUsize,
    /// The other end is on this machine.
    pub loopback: bool,
    pub tls: bool,
    pub counting: Counting,
    /// The monotonic times of the connection's start and of its latest activity.
    pub created: Millis,
    pub last_active: AtomicU64,
    /// Number of the latest command in the command table.
    pub last_command: AtomicU32,
    pub flags: AtomicU32,
    /// For a gateway's client: further flags to show, whose state the router keeps.
    pub routed_flags: AtomicU32,
    pub query_bytes: AtomicU64,
    pub query_capacity: AtomicU64,
    pub output_bytes: AtomicU64,
    pub output_chunks: AtomicU64,
    /// The connection's charge to the memory account, or zero if it needs no review.
    pub charged: AtomicU64,
    /// The latest review has found that the client leaves its data unread or unsent.
    pub is_stalled: AtomicBool,
    /// Requests queued since MULTI, and their bytes.
    pub queued: AtomicU64,
    pub queued_bytes: AtomicU64,
    /// The client has taken a job from a queue that was near its bound.
    pub takes_jobs: AtomicBool,
    /// The number of watched keys.
    pub watched: AtomicU32,
    /// Totals since the connection opened. Only its own thread adds to them.
    pub commands: Counter,
    /// For a gateway's client: its requests, wherever they have run.
    pub routed_commands: Counter,
    pub net_in_bytes: Counter,
    pub net_out_bytes: Counter,
    /// CLIENT TRACKING REDIRECT: the target's ID (0 for none), whether the target has closed, and
    /// whether this client has been notified of that.
    pub redirect: AtomicU64,
    /// The [public ID](ClientShared::public_id) of that target.
    pub redirect_shown: AtomicU64,
    pub redirect_broken: AtomicBool,
    pub redirect_notified: AtomicBool,
    /// `redirect` is the public ID of a gateway's client, which may have no session here yet.
    pub redirect_is_relayed: AtomicBool,
    /// For a gateway's client: another client has redirected its invalidations to this one.
    pub is_redirect_target: AtomicBool,
    /// The memory that the registry has counted for this client, unless it is `is_uncounted`.
    pub(in crate::state) counted_memory: AtomicU64,
    pub(in crate::state) is_uncounted: AtomicBool,
    killed: AtomicBool,
    pub details: Mutex<ClientDetails>,
    pub(super) mailbox: Mailbox,
}

// With the counts of its `Arc`, it must fit this size class. The next costs each client 128 bytes.
const _: () = assert!(size_of::<ClientShared>() + 2 * size_of::<usize>() <= 512);

/// The gateway's client for which a link acts.
#[derive(Debug)]
struct Principal {
    address: Box<str>,
    id: u64,
}

/// The name of the connections with which the console and `redpoll top` query a node.
pub const OVERVIEW_NAME: &str = "redpoll-overview";

/// Whether a name is `sentinel-ID-cmd` or `sentinel-ID-pubsub`, as under Redis' sentinels too.
fn is_sentinel_name(name: &[u8]) -> bool {
    let parts = name.strip_prefix(b"sentinel-").and_then(|rest| rest.split_at_checked(8));
    parts.is_some_and(|(id, channel)| {
        id.iter().all(u8::is_ascii_hexdigit) && matches!(channel, b"-cmd" | b"-pubsub")
    })
}

/// Details that change rarely.
#[derive(Clone, Debug)]
pub struct ClientDetails {
    pub name: Box<[u8]>,
    pub user: Vec<u8>,
    pub db: u8,
    pub proto: Proto,
    pub lib_name: Box<[u8]>,
    pub lib_version: Box<[u8]>,
    /// Channels, patterns and shard channels subscribed to.
    pub subscriptions: [usize; 3],
}

/// Where a connection comes from, and which thread has it.
#[derive(Clone, Debug)]
pub struct Origin {
    pub peer: String,
    pub local: String,
    pub fd: i32,
    pub worker: usize,
    pub unix_socket: bool,
    pub tls: bool,
    /// The other end is on this machine.
    pub loopback: bool,
    pub counting: Counting,
}

/// How a connection relates to `maxclients`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counting {
    /// It is one of the `maxclients`.
    Regular,
    /// It is beyond `maxclients`, in the room that the node's own port keeps while gateway clients
    /// fill the node.
    Extra,
    /// It has found the node full or in protected mode, and may stay only if it is another node's.
    /// Otherwise it gets this reply.
    Reserved(&'static [u8]),
    /// It is a link on a trunk. Only the trunk counts.
    OnTrunk,
}

impl Origin {
    /// The origin of a session that has no socket.
    #[must_use]
    pub fn here() -> Origin {
        Origin {
            peer: String::new(),
            local: String::new(),
            fd: -1,
            worker: 0,
            unix_socket: false,
            tls: false,
            loopback: true,
            counting: Counting::Regular,
        }
    }
}

impl Drop for ClientShared {
    fn drop(&mut self) {
        if self.fd >= 0 {
            EXISTING.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl ClientShared {
    /// The number of the process's clients that have or had a socket, and are not freed yet.
    pub(in crate::state) fn existing() -> usize {
        EXISTING.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn new(id: u64, origin: Origin, now: Millis) -> ClientShared {
        if origin.fd >= 0 {
            EXISTING.fetch_add(1, Ordering::Relaxed);
        }
        let mut flags = ClientFlags::empty();
        flags.set(ClientFlags::UNIX_SOCKET, origin.unix_socket);
        let details = ClientDetails {
            name: Box::default(),
            user: DEFAULT_USER.to_vec(),
            db: 0,
            proto: Proto::Resp2,
            lib_name: Box::default(),
            lib_version: Box::default(),
            subscriptions: [0; 3],
        };
        ClientShared {
            id,
            peer: origin.peer,
            forwarded_for: OnceLock::new(),
            is_peer: AtomicBool::new(false),
            is_overview: AtomicBool::new(false),
            is_sentinel: AtomicBool::new(false),
            census: OnceLock::new(),
            counted: Counted::default(),
            routed_flags: AtomicU32::new(0),
            redirect_shown: AtomicU64::new(0),
            local: origin.local.into(),
            fd: origin.fd,
            worker: AtomicUsize::new(origin.worker),
            loopback: origin.loopback,
            tls: origin.tls,
            counting: origin.counting,
            created: now,
            last_active: AtomicU64::new(now.0),
            last_command: AtomicU32::new(u32::MAX),
            flags: AtomicU32::new(flags.bits()),
            query_bytes: AtomicU64::new(0),
            query_capacity: AtomicU64::new(0),
            output_bytes: AtomicU64::new(0),
            output_chunks: AtomicU64::new(0),
            charged: AtomicU64::new(0),
            is_stalled: AtomicBool::new(false),
            queued: AtomicU64::new(0),
            queued_bytes: AtomicU64::new(0),
            takes_jobs: AtomicBool::new(false),
            watched: AtomicU32::new(0),
            commands: Counter::default(),
            routed_commands: Counter::default(),
            net_in_bytes: Counter::default(),
            net_out_bytes: Counter::default(),
            redirect: AtomicU64::new(0),
            redirect_broken: AtomicBool::new(false),
            redirect_notified: AtomicBool::new(false),
            redirect_is_relayed: AtomicBool::new(false),
            is_redirect_target: AtomicBool::new(false),
            counted_memory: AtomicU64::new(0),
            is_uncounted: AtomicBool::new(false),
            killed: AtomicBool::new(false),
            details: Mutex::new(details),
            mailbox: Mailbox::default(),
        }
    }

    /// The address of the client, even if a gateway forwards its requests.
    #[must_use]
    pub fn address(&self) -> &str {
        self.forwarded_for.get().map_or(&self.peer, |principal| &principal.address)
    }

    /// The ID by which clients know the connection. A link has that of the gateway's client.
    #[must_use]
    pub fn public_id(&self) -> u64 {
        self.forwarded_for.get().map_or(self.id, |principal| principal.id)
    }

    /// Makes the connection a gateway's link for the client with this address and ID.
    pub(in crate::state::clients) fn forward_for(&self, address: &str, id: u64) {
        self.forwarded_for.get_or_init(|| Box::new(Principal { address: address.into(), id }));
        self.recount();
    }

    /// Records that the connection has proved `cluster-secret`.
    pub fn mark_peer(&self) {
        self.is_peer.store(true, Ordering::Relaxed);
        self.recount();
    }

    /// Sets the connection's name. An empty name clears it.
    pub fn set_name(&self, name: &[u8]) {
        self.details.lock().name = name.into();
        let is_direct = !self.flags().contains(ClientFlags::GATEWAY);
        self.is_overview.store(is_direct && name == OVERVIEW_NAME.as_bytes(), Ordering::Relaxed);
        self.is_sentinel.store(is_direct && is_sentinel_name(name), Ordering::Relaxed);
        self.recount();
    }

    /// Whether the other end is a node: a gateway, an autopilot, a replica, the primary, or the
    /// source of a migration.
    #[must_use]
    pub fn is_between_nodes(&self) -> bool {
        let roles = ClientFlags::PRIMARY.union(ClientFlags::REPLICA).union(ClientFlags::IMPORTS);
        self.is_gateway_link() || self.is_peer() || self.flags().intersects(roles)
    }

    /// Whether the connection is the cache's own, and no application's. Any client can take any
    /// name, so this may decide what is counted and listed, but not what is allowed.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.is_between_nodes() || self.is_overview() || self.is_sentinel.load(Ordering::Relaxed)
    }

    #[inline]
    #[must_use]
    pub fn is_peer(&self) -> bool {
        self.is_peer.load(Ordering::Relaxed)
    }

    #[inline]
    #[must_use]
    pub fn is_overview(&self) -> bool {
        self.is_overview.load(Ordering::Relaxed)
    }

    /// Updates the census after a change that may concern it.
    #[cold]
    pub(in crate::state::clients) fn recount(&self) {
        self.census.get().inspect(|census| census.update(self));
    }

    /// Publishes the number of watched keys.
    #[inline]
    pub(super) fn set_watched(&self, count: u32) {
        let was_watching = self.watched.load(Ordering::Relaxed) > 0;
        self.watched.store(count, Ordering::Relaxed);
        if was_watching != (count > 0) {
            self.recount();
        }
    }

    /// The flags that CLIENT LIST shows.
    #[must_use]
    pub fn shown_flags(&self) -> ClientFlags {
        self.flags() | ClientFlags::from_bits_truncate(self.routed_flags.load(Ordering::Relaxed))
    }

    #[must_use]
    pub fn is_gateway_link(&self) -> bool {
        self.forwarded_for.get().is_some()
    }

    /// Which of a cluster node's addresses this client is given.
    #[must_use]
    pub fn audience(&self) -> Audience {
        let network = match self.flags().contains(ClientFlags::INTERNAL_ADDRESSES) {
            true => Network::Internal,
            false if self.local.starts_with('[') => Network::Ipv6,
            false => Network::Ipv4,
        };
        Audience { network, tls: self.tls }
    }

    /// The worker that serves the connection.
    #[must_use]
    pub fn worker(&self) -> usize {
        self.worker.load(Ordering::Relaxed)
    }

    /// Records that the connection continues in a new task on another worker.
    pub(in crate::state) fn move_to(&self, worker: usize) {
        self.worker.store(worker, Ordering::Relaxed);
        self.mailbox.forget_waker();
    }

    /// The connection's memory usage as last published: its buffers, its queued transaction and
    /// this struct.
    #[must_use]
    pub fn memory(&self) -> u64 {
        let parts = [&self.query_capacity, &self.output_bytes, &self.queued_bytes];
        let buffers: u64 = parts.iter().map(|part| part.load(Ordering::Relaxed)).sum();
        buffers + size_of::<ClientShared>() as u64
    }

    /// The ID of the client that receives this one's invalidations: 0 without a redirect, -1 if
    /// tracking is off.
    #[must_use]
    pub fn redirects_to(&self) -> i64 {
        match self.shown_flags().contains(ClientFlags::TRACKING) {
            true => self.redirect_shown.load(Ordering::Relaxed) as i64,
            false => -1,
        }
    }

    /// Publishes the connection's latest command, by its index in the command table.
    #[inline]
    pub fn record_command(&self, index: usize) {
        self.last_command.store(index as u32, Ordering::Relaxed);
    }

    #[must_use]
    pub fn flags(&self) -> ClientFlags {
        ClientFlags::from_bits_truncate(self.flags.load(Ordering::Relaxed))
    }

    /// Sets [`ClientShared::is_killed`]. The caller must also post the mail that closes it.
    pub fn mark_killed(&self) {
        self.killed.store(true, Ordering::Release);
    }

    /// Whether another client has killed the connection; it starts no command from then on.
    #[inline]
    #[must_use]
    pub fn is_killed(&self) -> bool {
        self.killed.load(Ordering::Acquire)
    }

    /// Leaves a message and wakes the connection's task; a closed connection drops it.
    pub fn post(&self, mail: Mail) {
        self.mailbox.post(mail);
    }

    /// Wakes the connection's task without a message.
    pub fn wake(&self) {
        self.mailbox.wake();
    }

    /// Moves the messages that have arrived into `mail`, which is empty, and has `waker` woken by
    /// the next one. Without mail this is one load.
    #[inline]
    pub fn collect(&self, waker: &Waker, mail: &mut VecDeque<Mail>) {
        self.mailbox.collect(waker, mail);
    }

    /// Calls `each` on the pushes after the first `seen` messages, and leaves them in the mailbox.
    /// Returns the number of messages.
    pub fn inspect_pushes(&self, seen: usize, each: impl FnMut(&Value)) -> usize {
        self.mailbox.inspect_pushes(seen, each)
    }

    /// Takes the pushes that have arrived, and leaves other mail.
    #[must_use]
    pub fn take_pushes(&self) -> Vec<Arc<Value>> {
        self.mailbox.take_pushes()
    }

    /// Closes the mailbox and drops its messages.
    pub fn close_mailbox(&self) {
        self.mailbox.close();
    }
}
