//! Function libraries, which belong to no slot: every primary of the target gets all of them.

use std::collections::{BTreeMap, BTreeSet};

use super::endpoint::Endpoint;
use crate::tools::client::{Address, Links, ToolError, reply};

/// The code of libraries, by name.
type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

/// The state of copying libraries. A version that an application loads into the target during the
/// import is not overwritten.
#[derive(Default)]
pub(super) struct LibraryCopier {
    /// The source's libraries when they were last read.
    current: Libraries,
    /// All versions that the source has had during the import.
    from_source: BTreeSet<Vec<u8>>,
    /// The versions that the target had at the start, which the source's versions replace.
    existing: Option<BTreeSet<Vec<u8>>>,
    /// The libraries that each primary of the target has been given, by node ID.
    given: BTreeMap<String, Libraries>,
    /// The names of libraries that changed on both sides.
    pub conflicts: BTreeSet<Vec<u8>>,
    /// The number of detected changes to the source's libraries.
    pub source_writes: u64,
    /// The number of commands that were sent to change the target.
    pub sent: u64,
}

impl LibraryCopier {
    pub(super) fn count(&self) -> usize {
        self.current.len()
    }

    /// Makes the next [`LibraryCopier::sync`] look at every primary, as it must after a failover.
    pub(super) fn forget_target(&mut self) {
        self.given.clear();
    }

    /// Applies the changes of the source's libraries to the target. Safe to repeat.
    ///
    /// # Errors
    /// If a node does not answer, or refuses.
    pub(super) fn sync(
        &mut self,
        source: &mut Endpoint,
        target: &mut Endpoint,
    ) -> Result<(), ToolError> {
        let mut current = Libraries::new();
        for libraries in list_all(source)? {
            for (name, code) in libraries {
                // While primaries disagree, the new version is the one that was not seen before.
                if !current.contains_key(&name) || !self.from_source.contains(&code) {
                    current.insert(name, code);
                }
            }
        }
        self.source_writes += u64::from(current != self.current);
        self.from_source.extend(current.values().cloned());
        self.current = current;
        if self.existing.is_none() {
            let all = match list_all(target) {
                // The target's user needs FUNCTION only if the source has libraries.
                Err(error) if error.is_forbidden() && self.current.is_empty() => Vec::new(),
                all => all?,
            };
            self.existing = Some(all.into_iter().flat_map(Libraries::into_values).collect());
        }
        if self.from_source.is_empty() {
            return Ok(());
        }
        for primary in &target.primaries.all {
            if self.given.get(&primary.id) != Some(&self.current) {
                self.update(target.router.links(), &primary.address, &primary.id)?;
                self.given.insert(primary.id.clone(), self.current.clone());
            }
        }
        Ok(())
    }

    fn update(&mut self, to: &mut Links, node: &Address, id: &str) -> Result<(), ToolError> {
        let present = list(to, node)?;
        for (name, code) in &present {
            if !self.current.contains_key(name) && self.from_source.contains(code) {
                self.sent += 1;
                to.query(node, &[b"FUNCTION".as_slice(), b"DELETE", name])?;
            }
        }
        let load = |to: &mut Links, code: &[u8]| {
            to.query(node, &[b"FUNCTION".as_slice(), b"LOAD", b"REPLACE", code]).map(drop)
        };
        let mut refused = Vec::new();
        for (name, code) in &self.current {
            let is_given = self.given.get(id).is_some_and(|given| given.get(name) == Some(code));
            let is_replaceable = |old: &Vec<u8>| {
                self.from_source.contains(old) || self.existing.iter().any(|it| it.contains(old))
            };
            match present.get(name) {
                old if is_given || old == Some(code) => {}
                Some(old) if !is_replaceable(old) => drop(self.conflicts.insert(name.clone())),
                _ => {
                    self.sent += 1;
                    refused.extend(load(to, code).err().map(|_| code));
                }
            }
        }
        // Retry the refused libraries. If a function has moved between libraries, its new library
        // loads only after the old one has been replaced.
        refused.into_iter().try_for_each(|code| load(to, code))
    }
}

fn list_all(side: &mut Endpoint) -> Result<Vec<Libraries>, ToolError> {
    side.primaries.all.iter().map(|it| list(side.router.links(), &it.address)).collect()
}

fn list(links: &mut Links, node: &Address) -> Result<Libraries, ToolError> {
    let reply = match links.query(node, &["FUNCTION", "LIST", "WITHCODE"]) {
        // Redis before 7 has no functions.
        Err(error) if error.is_reply("ERR unknown command") => return Ok(Libraries::new()),
        reply => reply?,
    };
    let owned = |(name, code): (&[u8], &[u8])| (name.to_vec(), code.to_vec());
    let libraries = reply::libraries(&reply).map(|all| all.into_iter().map(owned).collect());
    let node = node.clone();
    let command = "FUNCTION LIST".to_owned();
    libraries.ok_or(ToolError::Strange { node, command })
}
