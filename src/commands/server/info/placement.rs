//! INFO's Placement section: the databases that are whole, declared or moving.

use super::field::{Field, Lines, each, gauge};
use super::reading::Reading;
use crate::base::Slot;
use crate::cluster::placement::{Failure, Record};
use std::collections::BTreeMap;

pub(super) const FIELDS: &[Field] = &[
    gauge(
        "placement_version",
        "The version of the [placement](../operating/placement.md) that this node knows. Plain \
         INFO has this section unless it is 0.",
        |it| it.view.map(|view| view.placement.chosen.version).into(),
    ),
    gauge("placement_whole_databases", "The databases that are whole.", |it| {
        it.view.map(|view| view.placement.whole.iter().count()).into()
    }),
    gauge("placement_home", "1 if this node is the primary of the home shard.", |it| {
        it.view.map(|view| view.is_mine(Slot::HOME)).into()
    }),
    gauge(
        "placement_command_rate",
        "Recent commands of applications per second on this node, for comparing the shards.",
        |it| {
            it.view.map(|_| it.server.stats.rates.lock().application_operations.per_second()).into()
        },
    ),
    each(
        "placement_db<n>",
        "A database that has been placed, or is moving. `placement` is `whole` or `spread`, and \
         `moving` is 1 while that changes. `declared` is `no`, `operator` or `too-large`. `user` \
         and `command` have caused the placement. `moves` counts its finished moves. `failure` is \
         `none`, or the reason why its latest move was aborted: `flushed`, `primaries`, \
         `timed-out` or `copy`.",
        write,
    ),
];

/// The databases that have been placed, or are moving.
pub(super) fn records(reading: &Reading<'_>) -> BTreeMap<u8, Record> {
    let Some(placement) = reading.view.map(|view| &view.placement.chosen) else {
        return BTreeMap::new();
    };
    let mut records = placement.databases.clone();
    if let Some(db) = placement.moving() {
        records.entry(db).or_default();
    }
    records
}

fn write(lines: &mut Lines, reading: &Reading<'_>) {
    for (db, record) in records(reading) {
        let is_moving = reading.view.is_some_and(|view| view.placement.is_moving(db));
        let failure = Failure::NAMES.iter().find(|(failure, _)| Some(*failure) == record.failure);
        lines.put(
            &format!("placement_db{db}"),
            format_args!(
                "placement={},moving={},declared={},user={},command={},moves={},failure={}",
                record.name(),
                u8::from(is_moving),
                record.declared(),
                record.cause.user.as_str(),
                record.cause.command.as_str(),
                record.moves,
                failure.map_or("none", |(_, name)| name),
            ),
        );
    }
}
