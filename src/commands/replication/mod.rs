//! Replication commands: role changes, and the handshake between a replica and its primary.

mod failover;
mod replconf;
pub(super) mod role;
mod sync;

use super::Command;

pub(super) use failover::GIVE_UP_DATA;

pub const COMMANDS: &[&Command] = &[
    &failover::FAILOVER,
    &replconf::REPLCONF,
    &role::REPLICAOF,
    &role::ROLE,
    &role::SLAVEOF,
    &sync::PSYNC,
    &sync::SYNC,
];
