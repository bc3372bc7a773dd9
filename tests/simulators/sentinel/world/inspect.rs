//! Commands that tests send to sentinels, and conditions that tests wait for.

use std::collections::BTreeSet;

use protocols::base::Millis;
use protocols::resp::Value;
use protocols::sentinel::{Input, Request, RequesterId};

use super::{Shape, World, group_name};
use crate::sentinel::server::Place;

impl World {
    /// A world in which every sentinel has discovered all servers and sentinels.
    pub fn settled(seed: u64, shape: &Shape) -> World {
        let mut world = World::new(seed, shape);
        world.await_discovery();
        world.run(Millis::from_secs(3));
        world
    }

    pub fn await_discovery(&mut self) {
        let shape = self.shape;
        self.run_until("all sentinels know each other", Millis::from_secs(20), |world| {
            let counts = format!("slaves={},sentinels={}", shape.servers - 1, shape.sentinels);
            world.sentinels().into_iter().all(|place| {
                let info = world.request(place, Request::Info { before: Default::default() });
                let info = info.expect("an answer");
                let info = String::from_utf8_lossy(info.text().expect("text")).into_owned();
                info.matches(&counts).count() == shape.groups
            })
        });
    }

    pub fn request(&mut self, place: usize, request: Request) -> Option<Value> {
        self.next += 1;
        self.answer = None;
        self.step(place, Input::Request { by: RequesterId(self.next), request });
        self.answer.take()
    }

    /// Sends a SENTINEL subcommand, as an operator would.
    pub fn ask(&mut self, place: usize, args: &[&str]) -> Option<Value> {
        let args = args.iter().map(|arg| arg.as_bytes().to_vec()).collect();
        self.request(place, Request::Sentinel(args))
    }

    /// The primary of the first group, according to the sentinel at `place`.
    pub fn primary_of(&mut self, place: usize) -> Option<Place> {
        self.primary_in(0, place)
    }

    pub fn primary_in(&mut self, group: usize, place: usize) -> Option<Place> {
        let answer = self.ask(place, &["get-master-addr-by-name", &group_name(group)])?;
        let host = answer.items()?.first()?.text()?;
        self.hosts.place(&String::from_utf8_lossy(host))
    }

    /// The primary that all running sentinels name.
    pub fn agreed_primary(&mut self, group: usize) -> Option<Place> {
        let mut sentinels = self.sentinels();
        sentinels.retain(|place| self.nodes[*place].is_up);
        let named: BTreeSet<Option<Place>> =
            sentinels.into_iter().map(|place| self.primary_in(group, place)).collect();
        named.first().copied().filter(|_| named.len() == 1).flatten()
    }

    /// Whether in each group all sentinels name the same server, that server is a primary, and the
    /// others are its in-sync replicas.
    pub fn has_converged(&mut self) -> bool {
        (0..self.shape.groups).all(|group| {
            let Some(primary) = self.agreed_primary(group) else { return false };
            self.members(group).all(|place| {
                let server = self.server(place);
                let follows = if place == primary { None } else { Some(primary) };
                server.follows == follows && (server.is_in_sync || place == primary)
            })
        })
    }

    /// How often sentinels have published an event.
    pub fn count(&self, event: &str) -> usize {
        self.log.iter().filter(|(.., text)| text.split(' ').next() == Some(event)).count()
    }

    /// The open connections from one machine to another.
    pub fn connections_between(&self, from: usize, to: usize) -> usize {
        self.connections
            .values()
            .filter(|it| (it.from, it.to, it.is_open) == (from, to, true))
            .count()
    }
}
