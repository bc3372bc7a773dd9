//! The metrics of a node's primary, of each of its replicas, and of its shard member.

use std::collections::BTreeMap;

use super::exposition::{Exposition, Kind, Number};
use crate::commands::server::info::reading::Reading;
use crate::replication::Phase;
use crate::replication::sync::Replica;
use crate::shard::Problem;
use crate::state::Server;

/// The states of the durability guarantee, as `shard_promise` shows them.
const GUARANTEES: [&str; 5] = ["kept", "starting", "acknowledged", "waiting", "ending"];

/// The address of this node's primary.
pub(super) struct Primary {
    host: String,
    port: String,
}

impl Primary {
    pub(super) fn labels(&self) -> [(&str, &str); 2] {
        [("master_host", &self.host), ("master_port", &self.port)]
    }
}

pub(super) fn primary_of(server: &Server) -> Option<Primary> {
    let role = server.replication.lock();
    role.upstream.as_ref().map(|it| Primary { host: it.host.clone(), port: it.port.to_string() })
}

pub(super) fn write(out: &mut Exposition, reading: &Reading<'_>, primary: Option<&Primary>) {
    if let Some([host, port]) = primary.map(Primary::labels) {
        let read_only = ("read_only", if reading.settings.replica_read_only { "1" } else { "0" });
        let mut family = out.family("slave_info", Kind::Gauge, "This replica's primary.");
        family.sample(&[host, port, read_only], true);
    }
    write_replicas(out, reading);
    write_shard(out, reading.server);
}

fn write_replicas(out: &mut Exposition, reading: &Reading<'_>) {
    // Two links may have the same labels, such as a replica's old and new one. The later one wins.
    let mut replicas = BTreeMap::new();
    for it in reading.server.replication.lock().replicas.values().filter(|it| !it.rdb_only) {
        replicas.insert((it.ip.clone(), it.port.to_string(), it.phase.name()), it.clone());
    }
    let mut write = |name, help, value: &dyn Fn(&Replica) -> Number| {
        let mut family = out.family(name, Kind::Gauge, help);
        for ((ip, port, state), replica) in &replicas {
            let labels = [("slave_ip", &**ip), ("slave_port", &**port), ("slave_state", *state)];
            family.sample(&labels, value(replica));
        }
    };
    write("connected_slave_offset_bytes", "The offset that a replica has acknowledged.", &|it| {
        if it.phase == Phase::WaitStart { 0 } else { it.acknowledged }.into()
    });
    write("connected_slave_lag_seconds", "Time since a replica last sent something.", &|it| {
        it.lag_secs(reading.monotonic).into()
    });
    write("replica_lag_bytes", "Bytes that a replica has not acknowledged.", &|it| {
        it.lag.bytes.into()
    });
    let help = "Age of the oldest write that a replica has not acknowledged.";
    write("replica_lag_seconds", help, &|it| (it.lag.time.0 as f64 / 1e3).into());
}

/// Writes the parts of the shard's state that INFO has as text.
fn write_shard(out: &mut Exposition, server: &Server) {
    let Some(shard) = server.member().and_then(|member| member.monitoring_report()) else { return };
    let help = "1 for the current state of the durability guarantee (INFO shard_promise).";
    let mut family = out.family("shard_guarantee", Kind::Gauge, help);
    for state in GUARANTEES {
        family.sample(&[("state", state)], state == shard.guarantee);
    }
    let help = "1 for the shard's current problem; INFO has shard_reason and shard_remedy.";
    let mut family = out.family("shard_problem", Kind::Gauge, help);
    for problem in Problem::NAMES {
        family.sample(&[("problem", problem)], problem == shard.problem_name());
    }
    if let Some(term) = shard.term {
        out.gauge("shard_term", "The term that this node leads, follows or voted in.", term.number);
    }
    out.gauge("shard_members", "Nodes on the shard's member list.", shard.members.len());
    let help = "Replicas that must catch up before the guarantee starts.";
    out.gauge("shard_pending_replicas", help, shard.pending_replicas.len());
    let help = "1 while this node lacks the shard votes to serve as primary.";
    out.gauge("shard_lacks_votes", help, shard.waiting_for.is_some());
}
