//! A model client's cache, in which each hash tag stands for one key.

use super::checker::{Checker, Expected};
use super::cluster::TAGS;
use crate::resp::Value;

#[derive(Debug, Default)]
pub struct Cache {
    pub is_broadcast: bool,
    /// CLIENT TRACKING has been answered.
    is_on: bool,
    /// The oldest version of each tag that the client has seen since its last invalidation.
    versions: [Option<u64>; TAGS.len()],
}

impl Cache {
    pub fn new(is_broadcast: bool) -> Cache {
        Cache { is_broadcast, ..Cache::default() }
    }

    pub fn on_reply(&mut self, expected: &Expected, reply: &Value, checker: &Checker) {
        match expected {
            Expected::Tracking => self.is_on = true,
            Expected::One(outcome) if self.is_on && reply.error().is_none() => {
                for operation in &outcome.operations {
                    if let Some(tag) = operation.tag {
                        self.versions[tag].get_or_insert(checker.ran[operation]);
                    }
                }
            }
            _ => {}
        }
    }

    /// With BCAST, the client also caches what it reads on other connections.
    pub fn read_elsewhere(&mut self, tag: usize, checker: &Checker) {
        if self.is_on && self.is_broadcast {
            self.versions[tag].get_or_insert(checker.versions[tag]);
        }
    }

    /// Applies an invalidation, which has a tag's index or null.
    pub fn invalidate(&mut self, keys: &Value) {
        match keys {
            Value::Int(tag) => self.versions[*tag as usize] = None,
            _ => self.versions.fill(None),
        }
    }

    pub fn check(&self, tag: usize, checker: &Checker) {
        let is_current = self.versions[tag].is_none_or(|it| it == checker.versions[tag]);
        assert!(is_current, "the key {tag} stays stale in {self:?}");
    }
}
