//! The dataset of a simulated server with the durability guarantee. Its shard member runs through
//! the same [`Relay`] as in a real server.

use redpoll::base::{Millis, NodeId, Rng};
use redpoll::resp::Value;
use redpoll::shard::{HardState, Input, Relay, ServerStatus, Storage, Term};

use crate::store::{Link, Store};

/// `min-replicas-to-ack`.
const WANTED: usize = 1;

/// A disk that never fails.
#[derive(Clone, Debug)]
struct Disk(HardState);

impl Storage for Disk {
    fn saved(&self) -> &HardState {
        &self.0
    }

    fn save(&mut self, hard_state: &HardState) -> bool {
        self.0 = hard_state.clone();
        true
    }
}

#[derive(Clone, Debug)]
pub struct Data {
    pub me: NodeId,
    pub store: Store,
    relay: Relay<Disk>,
    pub link: Option<Link>,
    /// The latest term in which this server was checked as a primary.
    pub seen_in: Option<Term>,
}

impl Data {
    pub fn new(rng: &mut Rng) -> Data {
        Data::open(NodeId::random(rng), HardState::default(), rng)
    }

    fn open(me: NodeId, hard_state: HardState, rng: &mut Rng) -> Data {
        let store = Store::open(me, hard_state.clone(), rng.fork());
        Data { me, store, relay: Relay::new(me, Disk(hard_state)), link: None, seen_in: None }
    }

    /// Restarts the server with its saved hard state, and with its whole log or an older prefix.
    pub fn reopen(&mut self, rng: &mut Rng) {
        let mut log = std::mem::take(&mut self.store.log);
        log.truncate(if rng.chance(0.3) { log.len() } else { rng.index(log.len() + 1) });
        Data::new(rng); // the regression seeds in `seeds.txt` depend on these random draws
        *self = Data::open(self.me, self.relay.storage.saved().clone(), rng);
        self.store.log = log;
    }

    /// Ticks the member and passes it `input`, if any. Role changes take effect at once.
    pub fn step(&mut self, now: Millis, is_primary: bool, input: Option<Input>) {
        let (is_replica, is_linked) = (!is_primary, self.link.is_some());
        let status = ServerStatus { is_replica, is_linked, is_ready: true, wanted: WANTED };
        let changes = self.relay.step(now, &mut self.store, || status, input);
        if changes.disconnect {
            self.link = None;
        }
        if changes.promote {
            self.lead(false);
        }
    }

    /// Handles a sentinel request. The reply has the member's status and its outgoing shard
    /// messages.
    pub fn serve(&mut self, now: Millis, is_primary: bool, request: &str) -> Value {
        let input = self.relay.accept(now, request.parse().expect("a valid sentinel request"));
        self.step(now, is_primary, input);
        self.relay.reply(&mut self.store)
    }

    /// Promotes the server, and starts a new term if its member has a quorum of shard votes.
    pub fn lead(&mut self, was_replica: bool) {
        self.link = None;
        self.store.promote(was_replica);
    }

    /// Whether this server would serve clients as a primary.
    pub fn serves(&mut self) -> bool {
        self.relay.may_serve(&mut self.store)
    }
}
