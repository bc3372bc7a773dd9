//! The shared document in force, and the node's own values beside it.
//!
//! A command on the node's own port may change something that is shared. The overlay then hides no
//! own value of that entry. Such a *local change* lasts until the cluster sets the entry again.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::acl::{Catalog, User, Users};
use crate::config::shared::{Document, LocalDeletions, SettingEntries, swap_settings};
use crate::config::{Setting, Settings};

#[derive(Clone, Debug, Default)]
pub struct Overlay {
    pub document: Arc<Document>,
    /// The own values that the document hides.
    pub own_settings: SettingEntries,
    pub own_users: BTreeMap<Vec<u8>, Option<Arc<User>>>,
    /// The names of the entries that this node cannot apply.
    pub invalid_settings: Vec<String>,
    pub invalid_users: Vec<String>,
}

impl Overlay {
    /// Applies the document, which replaces `previous`. A setting that it no longer has gets the
    /// node's own value.
    pub fn apply_to_settings(&mut self, settings: &mut Settings, previous: &Document) {
        let mut entries = self.document.settings.clone();
        entries.retain(|name, _| {
            !self.hides_no_setting(name) || previous.setting(name) != self.document.setting(name)
        });
        swap_settings(settings, &self.own_settings);
        self.own_settings = swap_settings(settings, &entries);
        self.invalid_settings =
            entries.into_keys().filter(|it| !self.own_settings.contains_key(it)).collect();
    }

    fn hides_no_setting(&self, name: &String) -> bool {
        !self.own_settings.contains_key(name) && !self.invalid_settings.contains(name)
    }

    /// Applies the document, which replaces `previous`, to the users in force. A user that it no
    /// longer lists gets the node's own definition back. The filter of deleted users never applies
    /// to `replication_user`.
    pub fn apply_to_users(
        &mut self,
        users: &Users,
        previous: &Document,
        replication_user: &[u8],
        catalog: &Catalog,
    ) -> Users {
        let mut hidden = std::mem::take(&mut self.own_users);
        let own = hidden.iter().filter(|(_, own)| own.is_some()).map(|(name, _)| &name[..]);
        let names = users.iter().map(|user| &user.name[..]).chain(own);
        let names = names.filter(|name| *name != replication_user);
        let mut entries =
            self.document.user_entries(names.filter_map(|it| str::from_utf8(it).ok()));
        entries.retain(|name, _| {
            hidden.contains_key(name.as_bytes()) || previous.user(name) != self.document.user(name)
        });
        for name in entries.keys().map(String::as_bytes) {
            let own = hidden.remove(name).unwrap_or_else(|| users.get(name).cloned());
            self.own_users.insert(name.to_vec(), own);
        }
        let users = Overlay { own_users: hidden, ..Overlay::default() }.own(users, catalog);
        let (users, invalid) = users.with_entries(&entries, catalog);
        self.invalid_users = invalid;
        users
    }

    /// Applies the document to the users that a start or ACL LOAD has read. That ends the local
    /// changes, except `deletions`. Shared users keep their IDs from `in_force`.
    pub fn apply_to_loaded(
        &mut self,
        (loaded, in_force): (&Users, &Users),
        deletions: &LocalDeletions,
        replication_user: &[u8],
        catalog: &Catalog,
    ) -> Users {
        let mut users = loaded.clone();
        self.own_users.clear();
        for name in self.document.users.keys().map(String::as_bytes) {
            self.own_users.insert(name.to_vec(), loaded.get(name).cloned());
            in_force.get(name).into_iter().for_each(|user| users.put(User::clone(user)));
        }
        let users = self.apply_to_users(&users, &Document::default(), replication_user, catalog);
        let is_current = |(name, at): &(&String, &u64)| {
            self.document.user(name).is_some_and(|entry| entry.changed_at == **at)
        };
        let deleted: Vec<_> = deletions.iter().filter(is_current).map(|(name, _)| name).collect();
        deleted.iter().for_each(|name| drop(self.own_users.remove(name.as_bytes())));
        users.without(&deleted).0
    }

    /// The node's own users, given those in force.
    #[must_use]
    pub fn own(&self, users: &Users, catalog: &Catalog) -> Users {
        let mut users = users.clone();
        for (name, own) in &self.own_users {
            users.assign(name, own.as_deref().cloned(), catalog);
        }
        users
    }

    /// The shared settings whose local value differs from both the shared value and the default.
    pub fn overrides(&self, in_force: &Settings) -> impl Iterator<Item = &String> {
        let mut own = in_force.clone();
        swap_settings(&mut own, &self.own_settings);
        let defaults = own.defaults();
        let differs = move |(name, own): &(&String, &String)| {
            let default = Setting::find(name.as_bytes()).map(|it| it.argument(&defaults));
            ![default.as_ref(), self.document.settings.get(*name)].contains(&Some(own))
        };
        self.own_settings.iter().filter(differs).map(|it| it.0)
    }

    /// The users of the node's own configuration that the document changes or deletes.
    #[must_use]
    pub fn user_overrides(&self, in_force: &Users, catalog: &Catalog) -> Vec<String> {
        let unconfigured = Users::new(catalog).default_user().line(catalog);
        let differs = |own: &&Arc<User>| {
            let line = own.line(catalog);
            line != unconfigured
                && in_force.get(&own.name).is_none_or(|it| it.line(catalog) != line)
        };
        let own = self.own_users.values().flatten().filter(differs);
        own.map(|user| String::from_utf8_lossy(&user.name).into_owned()).collect()
    }

    /// The shared settings to which a local change has given another value.
    pub fn local_settings(&self, in_force: &Settings) -> impl Iterator<Item = &String> {
        let differs = move |(name, value): &(&String, &String)| {
            let setting = Setting::find(name.as_bytes()).filter(|_| self.hides_no_setting(name));
            setting.is_some_and(|it| it.argument(in_force) != **value)
        };
        self.document.settings.iter().filter(differs).map(|it| it.0)
    }

    /// The shared users that a local change has changed, deleted or created again.
    #[must_use]
    pub fn local_users(&self, in_force: &Users, catalog: &Catalog) -> Vec<String> {
        let names = in_force.iter().filter_map(|user| str::from_utf8(&user.name).ok());
        let mut entries = self.document.user_entries(names);
        entries.retain(|name, rules| {
            let local = || Some(in_force.get(name.as_bytes())?.describe(catalog).join(&b' '));
            !self.own_users.contains_key(name.as_bytes())
                && local().as_deref() != rules.as_ref().map(String::as_bytes)
        });
        entries.into_keys().collect()
    }

    /// The shared users that a local change has deleted.
    #[must_use]
    pub fn local_deletions(&self, in_force: &Users) -> LocalDeletions {
        let names = self.document.users.keys().filter(|name| {
            !self.own_users.contains_key(name.as_bytes()) && in_force.get(name.as_bytes()).is_none()
        });
        let entries = names.filter_map(|name| Some((name, self.document.user(name)?)));
        entries.map(|(name, entry)| (name.clone(), entry.changed_at)).collect()
    }
}
