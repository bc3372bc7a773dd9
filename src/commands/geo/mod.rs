//! Geospatial commands, on sorted sets whose scores are geohashes.

mod add;
mod place;
mod radius;
mod request;
mod search;
mod shape;

use super::Command;
use crate::spec::{Arg, CmdError, CmdResult, KeyFlags, KeySpec};

pub const COMMANDS: &[&Command] = &[
    &add::GEOADD,
    &place::GEODIST,
    &place::GEOHASH,
    &place::GEOPOS,
    &radius::GEORADIUS,
    &radius::GEORADIUS_RO,
    &radius::GEORADIUSBYMEMBER,
    &radius::GEORADIUSBYMEMBER_RO,
    &search::GEOSEARCH,
    &search::GEOSEARCHSTORE,
];

const READ: &[KeySpec] = &[KeySpec::one(1, KeyFlags::RO.union(KeyFlags::ACCESS))];

const UNIT: Arg = Arg::one_of(
    "unit",
    &[
        Arg::pure_token("m", "M"),
        Arg::pure_token("km", "KM"),
        Arg::pure_token("ft", "FT"),
        Arg::pure_token("mi", "MI"),
    ],
);

/// The number of metres in a unit of length.
///
/// # Errors
/// If there is no such unit.
fn metres_per(unit: &[u8]) -> CmdResult<f64> {
    const UNKNOWN: CmdError =
        CmdError::text("ERR unsupported unit provided. please use M, KM, FT, MI");
    const UNITS: [(&[u8], f64); 4] =
        [(b"m", 1.0), (b"km", 1000.0), (b"ft", 0.3048), (b"mi", 1609.34)];
    let known = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
    known.map(|&(_, metres)| metres).ok_or(UNKNOWN)
}

#[cfg(test)]
mod tests;
