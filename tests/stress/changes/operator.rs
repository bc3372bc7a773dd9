//! A cluster with the durability guarantee, and the planned changes that an operator makes to it.

use std::time::Duration;

use fastrand::Rng;
use support::formation::{Role, form};
use support::{TestServer, eventually, expect_ok, nodes_seen_by, until, wait_until_up};

use super::{LIBRARY, TAGS};
use crate::stress::{start, variable};

const MEMBERS: usize = 3;

/// Two shards that take turns to own the slots of [`TAGS`]. The first node of each is its primary.
pub struct Operator {
    /// The owner comes first.
    shards: [Vec<TestServer>; 2],
    /// A third primary, which only votes.
    voter: TestServer,
    pub rounds: u64,
}

fn reports(node: &TestServer, text: &str) -> bool {
    node.client().run("INFO replication").text().contains(text)
}

fn is_guaranteed(shard: &[TestServer]) -> bool {
    let info = shard[0].client().run("INFO replication").text();
    let members = info.lines().find(|line| line.starts_with("shard_members:"));
    let follows = format!("master_port:{}\r\nmaster_link_status:up", shard[0].port());
    info.contains("shard_promise:kept")
        && members.is_some_and(|line| line.split(',').count() == MEMBERS)
        && shard[1..].iter().all(|node| reports(node, &follows) && reports(node, "shard_whole:1"))
}

impl Operator {
    pub fn start() -> Operator {
        let usual = "--cluster-enabled yes --cluster-node-timeout 60000 --repl-diskless-sync-delay 0 \
                     --cluster-allow-replica-migration no --busy-reply-threshold 600000";
        let guarantee = " --min-replicas-to-ack 1 --min-replicas-ack-timeout 0";
        let node = |more: &str| start(&format!("{usual}{more}").split(' ').collect::<Vec<_>>());
        let shards = [(); 2].map(|()| (0..MEMBERS).map(|_| node(guarantee)).collect());
        let it = Operator { shards, voter: node(""), rounds: 0 };
        for primary in [&it.shards[0][0], &it.shards[1][0], &it.voter] {
            assert_eq!(primary.client().call(&["FUNCTION", "LOAD", LIBRARY]).text(), "bank");
        }
        let mut roles = vec![Role::Primary(0, 99)];
        roles.resize(MEMBERS, Role::ReplicaOf(0));
        roles.push(Role::Primary(100, 199));
        roles.resize(2 * MEMBERS, Role::ReplicaOf(MEMBERS));
        roles.push(Role::Primary(200, 16383));
        form(it.nodes(), &roles);
        wait_until_up(&it.nodes().collect::<Vec<_>>());
        it.settle();
        it
    }

    /// The port of a node that is the owner at first.
    pub fn port(&self) -> u16 {
        self.shards[0][0].port()
    }

    pub fn ports(&self) -> Vec<u16> {
        self.nodes().map(TestServer::port).collect()
    }

    fn nodes(&self) -> impl Iterator<Item = &TestServer> {
        self.shards.iter().flatten().chain([&self.voter])
    }

    /// Waits until both shards have the guarantee, and all nodes know the owner and the roles.
    fn settle(&self) {
        eventually("both shards have the guarantee", || {
            self.shards.iter().all(|shard| is_guaranteed(shard))
        });
        let primaries = [self.port(), self.shards[1][0].port(), self.voter.port()];
        let is_informed = |node| {
            nodes_seen_by(node).iter().all(|seen| {
                let owns = seen.slots.first().is_some_and(|it| it.starts_with("0-"));
                owns == (seen.port == primaries[0])
                    && seen.has_flag("master") == primaries.contains(&seen.port)
            })
        };
        eventually("all nodes know the owner and the roles", || self.nodes().all(is_informed));
    }

    /// Makes each kind of change once, in random order.
    pub fn make_every_change(&mut self, rng: &mut Rng) {
        let mut changes: [fn(&mut Operator, &mut Rng); 4] =
            [Self::fail_over, Self::fail_over, Self::migrate_atomically, Self::migrate_key_by_key];
        rng.shuffle(&mut changes);
        for change in changes {
            let owner = &self.shards[0][0];
            expect_ok(owner, &format!("ACL SETUSER default {}lolwut", ['+', '-'][rng.usize(..2)]));
            let mode = if rng.bool() { "WRITE" } else { "ALL" };
            expect_ok(owner, &format!("CLIENT PAUSE {} {mode}", rng.u8(..50)));
            change(self, rng);
            self.settle();
        }
        self.rounds += 1;
    }

    /// Stops a replica's process for a moment.
    fn stall(replica: &TestServer, rng: &mut Rng) {
        replica.pause();
        until(
            Duration::from_millis(rng.u64(..variable("REDPOLL_STRESS_STALL_MILLIS", 400))),
            || false,
        );
        replica.resume();
    }

    fn fail_over(&mut self, rng: &mut Rng) {
        let shard = &mut self.shards[0];
        let next = rng.usize(1..MEMBERS);
        expect_ok(&shard[MEMBERS - next], &format!("CLIENT PAUSE {} WRITE", rng.u8(..)));
        // A manual failover times out if the machine stalls.
        eventually("the replica takes over", || {
            shard[next].client().run("CLUSTER FAILOVER");
            Self::stall(&shard[rng.usize(1..MEMBERS)], rng);
            until(Duration::from_secs(10), || reports(&shard[next], "role:master"))
        });
        shard.swap(0, next);
    }

    fn migrate_atomically(&mut self, rng: &mut Rng) {
        let [source, target] = [0, 1].map(|index| &self.shards[index][0]);
        let start = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 1 NODE {}", target.id());
        let has_arrived = || !target.client().run(&format!("EXISTS {}", TAGS[0])).is_error();
        eventually("the slots arrive", || {
            source.client().run(&start);
            Self::stall(&self.shards[rng.usize(..2)][1], rng);
            until(Duration::from_secs(10), has_arrived)
        });
        self.shards.reverse();
    }

    fn migrate_key_by_key(&mut self, rng: &mut Rng) {
        let [source, target] = [0, 1].map(|index| &self.shards[index][0]);
        let from = source.id();
        let to = target.id();
        let port = target.port();
        let set = |node: &TestServer, slot, state: &str| {
            let line = format!("CLUSTER SETSLOT {slot} {state}");
            eventually(&line, || node.client().run(&line).is_ok());
        };
        for slot in 0..TAGS.len() {
            set(target, slot, &format!("IMPORTING {from}"));
            set(source, slot, &format!("MIGRATING {to}"));
            Self::stall(&self.shards[rng.usize(..2)][1], rng);
            let mut client = source.client();
            while let [key] = &client.run(&format!("CLUSTER GETKEYSINSLOT {slot} 1")).items()[..] {
                let reply = client.run(&format!("MIGRATE 127.0.0.1 {port} {} 0 60000", key.text()));
                assert!(!reply.is_error(), "{reply}");
            }
            set(target, slot, &format!("NODE {to}"));
            set(source, slot, &format!("NODE {to}"));
        }
        self.shards.reverse();
    }
}
