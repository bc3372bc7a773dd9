//! Client writes and replication, for servers with the durability guarantee.

use redpoll::base::{Millis, NodeId};
use redpoll::shard::{MemberEvent, Term};

use super::{Event, Kind, World};
use crate::data::Data;
use crate::server::Place;
use crate::store::{Entry, Link};

impl World {
    pub(super) fn data(&mut self, place: Place) -> Option<&mut Data> {
        match &mut self.nodes[place].kind {
            Kind::Server(server) => server.data.as_mut(),
            Kind::Sentinel { .. } => None,
        }
    }

    fn runs(&self, place: Place) -> bool {
        self.nodes[place].is_up && self.paused(place).is_none()
    }

    /// One tick of a server with a log: a primary takes a write, and a replica replicates.
    pub(super) fn work(&mut self, place: Place) {
        let (now, follows) = (self.now, self.server(place).follows);
        self.writes += 1;
        let write = self.writes;
        let Some(data) = self.data(place) else { return };
        data.step(now, follows.is_none(), None);
        match follows {
            None if data.serves() => data.store.write(write),
            None if write.is_multiple_of(8) => data.store.log.push(Entry::Ping(write)),
            None => {}
            Some(primary) => self.copy(place, primary),
        }
        self.check_leader(place);
        let is_linked = self.data(place).is_some_and(|data| data.link.is_some());
        let Kind::Server(server) = &mut self.nodes[place].kind else { return };
        let data = server.data.as_ref().expect("looked up above");
        (server.offset, server.is_in_sync) = (data.store.log.len() as u64, is_linked);
        server.lost = if is_linked { None } else { server.lost.or(Some(now)) };
    }

    fn copy(&mut self, place: Place, primary: Place) {
        let incarnation = self.nodes[primary].incarnation;
        let passes = self.runs(primary)
            && self.reaches(place, primary)
            && self.reaches(primary, place)
            && primary != place;
        let link = self.data(place).and_then(|data| data.link);
        let link = link.filter(|link| link.primary == primary && link.incarnation == incarnation);
        let serves = self.server(primary).follows.is_none();
        let link = match link.filter(|_| serves) {
            Some(link) => Some(link),
            None if passes && serves => self.link(place, primary),
            None => None,
        };
        let at = self.data(place).expect("it has data").store.end();
        let batch = self.data(primary).expect("all have data").store.batch_after(at);
        let data = self.data(place).expect("it has data");
        data.link = link;
        let Some(link) = link.filter(|_| passes) else { return };
        let Some(offset) = data.store.receive(batch) else {
            data.link = None;
            return;
        };
        let from = data.me;
        let after = self.now + Millis(1 + self.rng.below(self.faults.delay_max.0 + 1));
        let (to, term) = (primary, link.term);
        self.at(after, Event::Acknowledged { to, incarnation, from, term, offset });
    }

    /// Opens a replication link, if both members accept the handshake.
    fn link(&mut self, place: Place, primary: Place) -> Option<Link> {
        let (now, incarnation) = (self.now, self.nodes[primary].incarnation);
        let identity = self.data(place)?.store.member.handshake_identity(true)?;
        let store = &mut self.data(primary)?.store;
        let reply = store.member.on_handshake(now, identity, true, store.log.len() as u64)?;
        let stream = store.log.clone();
        let data = self.data(place)?;
        data.store.member.accept_primary(reply, false).ok()?;
        data.step(now, false, None); // persists the hard state
        data.store.sync(stream);
        self.data(primary)?.store.notify(MemberEvent::ReplicaConnected);
        Some(Link { primary, incarnation, term: reply.term() })
    }

    /// Handles a replica's acknowledgement, and acknowledges the writes that are now committed.
    pub(super) fn acknowledged(&mut self, place: Place, link: (NodeId, Option<Term>), offset: u64) {
        let Some(data) = self.data(place) else { return };
        let Some((term, writes)) = data.store.on_acknowledged(link, offset) else { return };
        if data.store.guarantee() == Some("kept") {
            self.checkers.answered(term, &writes);
        }
    }

    /// Checks, once per term, that a new primary has every write that was acknowledged before.
    pub(super) fn check_leader(&mut self, place: Place) {
        let Some(data) = self.data(place) else { return };
        let Some(term) = data.store.member.leader_term() else { return };
        if data.seen_in.replace(term) == Some(term) {
            return;
        }
        let log = data.store.log.clone();
        self.log.push((self.now, place, format!("leads {term}")));
        let has = |write| log.contains(&Entry::Write(write));
        if let Err(lost) = self.checkers.leads(term, has) {
            panic!("server {place}: {lost}");
        }
    }

    /// Runs GIVE-UP-DATA if every primary is stuck. The checkers forget the acknowledged writes.
    pub fn give_up_if_stuck(&mut self) {
        let now = self.now;
        let primaries: Vec<Place> = self
            .servers()
            .into_iter()
            .filter(|place| self.server(*place).follows.is_none())
            .collect();
        // A primary that serves may still be unable to acknowledge writes.
        let is_stuck =
            |data: &mut Data| !data.serves() || data.store.guarantee() == Some("waiting");
        if primaries.iter().any(|place| !is_stuck(self.data(*place).expect("all have data"))) {
            return;
        }
        if let Some(place) = primaries.first() {
            self.checkers.given_up();
            let data = self.data(*place).expect("all have data");
            data.step(now, true, Some(redpoll::shard::Input::ForceLead));
        }
    }

    /// Whether exactly one primary reports the guarantee as active and acknowledges writes.
    pub fn is_guarantee_active(&mut self) -> bool {
        let servers = self.servers();
        let is_active = |world: &mut World, place: Place| {
            let leads = world.server(place).follows.is_none();
            let data = world.data(place).expect("all have data");
            leads && data.store.guarantee() == Some("kept") && data.store.waiting.len() < 20
        };
        servers.into_iter().filter(|place| is_active(self, *place)).count() == 1
    }
}
