//! Access to databases: Valkey's rules `alldbs`, `resetdbs` and `db=1,2`.

use std::collections::BTreeSet;

use super::{Denied, RuleError};

/// The databases that a request accesses.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatabaseAccess<'a> {
    /// The connection's database, if the command works on it.
    pub selected: Option<u32>,
    /// The databases that the arguments name.
    pub named: &'a [u32],
    /// The command works on every database.
    pub all: bool,
}

/// The databases that a selector allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Databases {
    All,
    Only(BTreeSet<u32>),
}

impl Databases {
    /// Parses the list after `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Databases, RuleError> {
        let number = |text: &[u8]| {
            let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok());
            let number = i32::try_from(number.ok_or(RuleError::Syntax)?).ok();
            number.and_then(|number| u32::try_from(number).ok()).ok_or(RuleError::DatabaseRange)
        };
        let numbers: Result<_, _> = list.split(|&byte| byte == b',').map(number).collect();
        numbers.map(Databases::Only)
    }

    #[inline]
    pub(super) fn check(&self, access: &DatabaseAccess<'_>) -> Result<(), Denied> {
        let Databases::Only(allowed) = self else { return Ok(()) };
        if let Some(&named) = access.named.iter().find(|named| !allowed.contains(named)) {
            return Err(Denied::Database(Some(named)));
        }
        match access.all || access.selected.is_some_and(|selected| !allowed.contains(&selected)) {
            true => Err(Denied::Database(None)),
            false => Ok(()),
        }
    }

    /// The rule that restricts the databases. `alldbs` is left out: Redis cannot read it.
    pub(super) fn describe(&self) -> Option<Vec<u8>> {
        let Databases::Only(allowed) = self else { return None };
        if allowed.is_empty() {
            return Some(b"resetdbs".to_vec());
        }
        let numbers: Vec<String> = allowed.iter().map(u32::to_string).collect();
        Some(format!("db={}", numbers.join(",")).into_bytes())
    }
}
