//! A simulated server, as sentinels see it: its replies, its role and its replication offset.

use protocols::base::{Millis, ReplId, Rng};
use protocols::resp::Value;
use protocols::shard::MemberEvent;

use crate::sentinel::data::Data;
use crate::sentinel::hosts::Hosts;

/// The index of a simulated machine.
pub type Place = usize;

/// The state of a simulated server.
#[derive(Clone, Debug)]
pub struct Server {
    run_id: ReplId,
    pub follows: Option<Place>,
    /// The host that REPLICAOF named. `follows` is the machine that has this host now.
    primary_host: Option<String>,
    /// The primary's host as saved by CONFIG REWRITE. A restart restores it.
    pub saved_host: Option<String>,
    pub dataset: Dataset,
    /// A sentinel has promoted this process.
    pub is_elected: bool,
    pub offset: u64,
    pub is_in_sync: bool,
    /// Since when a replica's link to its primary has been down.
    pub lost: Option<Millis>,
    pub replicas: Vec<Place>,
    pub priority: u32,
    /// The log and shard member, if the server has the durability guarantee.
    pub data: Option<Data>,
}

/// The identity of a dataset, as replication copies it.
#[derive(Clone, Copy, Debug)]
pub struct Dataset {
    replid: ReplId,
    /// The previous replication ID, and the offset at the promotion.
    promoted_from: Option<(ReplId, u64)>,
    /// `None` while it has keys.
    pub empty_since: Option<Millis>,
}

impl Dataset {
    fn new(empty_since: Option<Millis>, rng: &mut Rng) -> Dataset {
        Dataset { replid: ReplId::random(rng), promoted_from: None, empty_since }
    }

    /// Replaces this dataset with that of a primary.
    pub fn copy(&mut self, source: Dataset, now: Millis) {
        let empty_since = source.empty_since.map(|_| self.empty_since.unwrap_or(now));
        *self = Dataset { replid: source.replid, promoted_from: None, empty_since };
    }
}

/// A command's side effects on other connections.
#[derive(Debug, Default)]
pub struct Effects {
    pub published: Option<Vec<u8>>,
    pub kills_subscribers: bool,
}

impl Server {
    pub fn new(follows: Option<Place>, hosts: &Hosts, rng: &mut Rng) -> Server {
        let primary_host = follows.map(|primary| hosts.host(primary));
        Server {
            run_id: ReplId::random(rng),
            follows,
            saved_host: primary_host.clone(),
            primary_host,
            dataset: Dataset::new(None, rng),
            is_elected: false,
            offset: 1,
            is_in_sync: false,
            lost: None,
            replicas: Vec::new(),
            priority: 100,
            data: None,
        }
    }

    /// Deletes the data of a stopped server, and also its configuration if it is reinstalled.
    pub fn wipe(&mut self, now: Millis, is_reinstalled: bool) {
        self.dataset.empty_since.get_or_insert(now);
        self.offset = 0;
        self.saved_host.take_if(|_| is_reinstalled);
    }

    /// Records that the server has become a primary.
    pub fn forget_primary(&mut self) {
        self.follows = None;
        self.primary_host = None;
    }

    /// Looks up the primary's host again.
    pub fn resolve(&mut self, hosts: &Hosts) {
        let place = |host: &String| hosts.place(host).expect("a host of this world");
        self.follows = self.primary_host.as_ref().map(place);
    }

    /// Restarts the server as a new process that loads its data.
    pub fn restart(&mut self, now: Millis, hosts: &Hosts, rng: &mut Rng) {
        self.run_id = ReplId::random(rng);
        self.primary_host.clone_from(&self.saved_host);
        self.resolve(hosts);
        self.dataset = Dataset::new(self.dataset.empty_since, rng);
        self.is_elected = false;
        self.is_in_sync = false;
        self.lost = Some(now);
        self.replicas.clear();
        if let Some(data) = &mut self.data {
            data.reopen(self.follows);
        }
    }

    pub fn run(
        &mut self,
        now: Millis,
        command: &[Vec<u8>],
        (hosts, rng): (&Hosts, &mut Rng),
        effects: &mut Effects,
    ) -> Value {
        let args: Vec<String> =
            command.iter().map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        match &args[..] {
            ["PING"] => Value::Simple("PONG".into()),
            ["INFO"] => Value::bulk(self.info(now, hosts).as_bytes()),
            ["PUBLISH", _, payload] => {
                effects.published = Some(payload.as_bytes().to_vec());
                Value::Int(1)
            }
            ["REPLCONF", "shard-errand", request] => {
                let data = self.data.as_mut().expect("only shard members get sentinel requests");
                data.serve(now, request)
            }
            ["SLAVEOF", ..] if self.data.as_ref().is_some_and(|data| data.store.is_loading()) => {
                Value::Error("LOADING the dataset".into())
            }
            ["SLAVEOF", "NO", "ONE"] => {
                let was_replica = self.follows.take().is_some();
                self.primary_host = None;
                self.is_elected = true;
                if was_replica {
                    let before = std::mem::replace(&mut self.dataset.replid, ReplId::random(rng));
                    self.dataset.promoted_from = Some((before, self.offset));
                }
                if let Some(data) = &mut self.data {
                    data.set_primary(None);
                }
                self.is_in_sync = false;
                self.lost = None;
                Value::ok()
            }
            ["SLAVEOF", host, _] => {
                let primary = Some(hosts.place(host).expect("a host of this world"));
                self.primary_host = Some((*host).to_owned());
                if let Some(data) = self.data.as_mut().filter(|_| self.follows != primary) {
                    // A sentinel can't take a member out of its group.
                    if data.store.member.report().and_then(|report| report.group).is_none() {
                        data.store.notify(MemberEvent::PrimaryNamed);
                    }
                    data.set_primary(primary);
                }
                self.follows = primary;
                self.is_in_sync = false;
                self.lost = Some(now);
                self.replicas.clear();
                Value::ok()
            }
            ["CONFIG", "REWRITE"] => {
                self.saved_host.clone_from(&self.primary_host);
                Value::ok()
            }
            ["CLIENT", "KILL", "TYPE", "pubsub"] => {
                effects.kills_subscribers = true;
                Value::Int(1)
            }
            ["CLIENT", ..] | ["MULTI"] | ["EXEC"] => Value::ok(),
            other => panic!("unexpected command for a server: {other:?}"),
        }
    }

    fn info(&self, now: Millis, hosts: &Hosts) -> String {
        let mut lines = vec![format!("run_id:{}", self.run_id)];
        match &self.primary_host {
            None => lines.push("role:master".to_owned()),
            Some(primary) => {
                lines.push("role:slave".to_owned());
                lines.push(format!("master_host:{primary}"));
                lines.push("master_port:6379".to_owned());
                let status = if self.is_in_sync { "up" } else { "down" };
                lines.push(format!("master_link_status:{status}"));
                if let Some(lost) = self.lost {
                    let seconds = now.since(lost).as_secs();
                    lines.push(format!("master_link_down_since_seconds:{seconds}"));
                }
                lines.push(format!("slave_priority:{}", self.priority));
                lines.push(format!("slave_repl_offset:{}", self.offset));
            }
        }
        if let Some(promise) = self.data.as_ref().and_then(|data| data.store.guarantee()) {
            lines.push(format!("shard_promise:{promise}"));
        }
        for (number, replica) in self.replicas.iter().enumerate() {
            let host = hosts.host(*replica);
            lines.push(format!("slave{number}:ip={host},port=6379,state=online,offset=1,lag=0"));
        }
        // A server with the durability guarantee has its dataset in `data`.
        if self.data.is_none() {
            lines.push(format!("master_replid:{}", self.dataset.replid));
            if let Some((replid, offset)) = self.dataset.promoted_from {
                lines.push(format!("master_replid2:{replid}\r\nsecond_repl_offset:{}", offset + 1));
            }
            lines.push("# Keyspace".to_owned());
            if self.dataset.empty_since.is_none() {
                lines.push("db0:keys=1,expires=0,avg_ttl=0".to_owned());
            }
        }
        lines.join("\r\n")
    }
}
