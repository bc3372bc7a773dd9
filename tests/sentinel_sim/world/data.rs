//! Client writes and replication, for servers with the durability guarantee.

use redpoll::base::{Millis, NodeId};
use redpoll::shard::{HandshakeReply, Term};

use super::{Event, Kind, World};
use crate::data::{Data, Entry, Link};
use crate::server::Place;

/// The most entries that a replica receives at once.
const TAKEN_MAX: usize = 8;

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
            None if data.serves() => {
                data.log.push(Entry::Write(write));
                data.waiting.insert(write, data.log.len());
            }
            None if write.is_multiple_of(8) => data.log.push(Entry::Ping(write)),
            None => {}
            Some(primary) => self.copy(place, primary),
        }
        self.check_leader(place);
        let is_linked = self.data(place).is_some_and(|data| data.link.is_some());
        let Kind::Server(server) = &mut self.nodes[place].kind else { return };
        let data = server.data.as_ref().expect("looked up above");
        (server.offset, server.is_in_sync) = (data.log.len() as u64, is_linked);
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
        let stream = self.data(primary).expect("all have data").log.clone();
        let data = self.data(place).expect("it has data");
        data.link = link;
        let Some(link) = link.filter(|_| passes) else { return };
        let at = data.log.len();
        for entry in stream.into_iter().skip(at).take(TAKEN_MAX) {
            if let Entry::Record(record) = &entry {
                data.member.apply_entry(record.clone());
            }
            data.log.push(entry);
        }
        let (from, offset) = (data.me, data.log.len() as u64);
        if data.member.acknowledges(offset).is_err() {
            data.link = None;
            return;
        }
        let after = self.now + Millis(1 + self.rng.below(self.faults.delay_max.0 + 1));
        let (to, term) = (primary, link.term);
        self.at(after, Event::Acknowledged { to, incarnation, from, term, offset });
    }

    /// Opens a replication link, if both members accept the handshake.
    fn link(&mut self, place: Place, primary: Place) -> Option<Link> {
        let (now, incarnation) = (self.now, self.nodes[primary].incarnation);
        let introduction = self.data(place)?.member.handshake_identity(true)?;
        let there = self.data(primary)?;
        let end = there.log.len() as u64;
        let greeting = there.member.on_handshake(now, introduction, end);
        let (word, stream) = (there.member.hard_state().voted_term, there.log.clone());
        let data = self.data(place)?;
        let term = match greeting {
            HandshakeReply::Leads(term) => Some(term),
            HandshakeReply::GuaranteeOff if data.member.trusts(word) => None,
            HandshakeReply::GuaranteeOff | HandshakeReply::Later => return None,
        };
        data.member.follow(term.map(|term| (term, end))).ok()?;
        data.step(now, false, None); // persists the hard state
        if stream.starts_with(&data.log) {
            data.member.on_partial_resync();
        } else {
            data.member.on_full_sync();
            data.log = stream;
        }
        let there = self.data(primary)?;
        if let Some(record) = there.member.leader_entry().cloned() {
            there.append(record);
        }
        Some(Link { primary, incarnation, term })
    }

    /// Handles a replica's acknowledgement, and acknowledges the writes that are now committed.
    pub(super) fn acknowledged(
        &mut self,
        place: Place,
        (from, term): (NodeId, Option<Term>),
        offset: u64,
    ) {
        let Some(data) = self.data(place) else { return };
        data.member.acknowledged(from, term, offset);
        let is_promised = data.promise() == Some("kept");
        let (Some(record), Some(kept)) = (data.member.leader_entry(), data.member.commit_offset())
        else {
            return;
        };
        let term = record.term;
        let is_answered = |at: usize| at as u64 <= kept;
        let waiting = data.waiting.iter().filter(|(_, at)| is_answered(**at));
        let answered: Vec<u64> = waiting.map(|(write, _)| *write).collect();
        data.waiting.retain(|_, at| !is_answered(*at));
        if is_promised {
            self.checkers.answered(term, &answered);
        }
    }

    /// Checks, once per term, that a new primary has every write that was acknowledged before.
    pub(super) fn check_leader(&mut self, place: Place) {
        let Some(data) = self.data(place) else { return };
        let Some(term) = data.member.leader_entry().map(|record| record.term) else { return };
        if data.seen_in.replace(term) == Some(term) {
            return;
        }
        let log = data.log.clone();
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
        let is_stuck = |data: &Data| !data.serves() || data.promise() == Some("waiting");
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
        let is_kept = |world: &mut World, place: Place| {
            let leads = world.server(place).follows.is_none();
            let data = world.data(place).expect("all have data");
            leads && data.promise() == Some("kept") && data.waiting.len() < 20
        };
        servers.into_iter().filter(|place| is_kept(self, *place)).count() == 1
    }
}
