//! The shared configuration on this node: the overlay that it forms, and the commands that edit it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::control::Secrets;
use crate::acl::{Catalog, DEFAULT_USER, NewUsers, User, Users, replication_user};
use crate::config::shared::{Document, SettingEntries, entries_for, swap_settings};
use crate::config::{Setting, Settings};
use crate::resp::Value;

/// The size to which a document may grow. The limit for ACL DELUSER is twice that, so that a full
/// document does not prevent a revocation. The document then still fits the lowest
/// `client-query-buffer-limit`.
const DOCUMENT_MAX: usize = 256 << 10;

/// The document in force, and the node's own values that it hides.
#[derive(Clone, Debug, Default)]
pub struct Overlay {
    pub document: Arc<Document>,
    pub own_settings: SettingEntries,
    pub own_users: BTreeMap<Vec<u8>, Option<Arc<User>>>,
    /// The names of the entries that this node cannot apply.
    pub invalid_settings: Vec<String>,
    pub invalid_users: Vec<String>,
}

impl Overlay {
    /// Applies the document. A setting that it no longer has gets the node's own value.
    pub fn apply_to_settings(&mut self, settings: &mut Settings) {
        swap_settings(settings, &self.own_settings);
        self.own_settings = swap_settings(settings, &self.document.settings);
        let names = self.document.settings.keys();
        self.invalid_settings =
            names.filter(|it| !self.own_settings.contains_key(*it)).cloned().collect();
    }

    /// Applies the document to `users`. A user that it no longer lists gets the node's own
    /// definition back, which happens only if the change that added it was not acknowledged.
    pub fn apply_to_users(&mut self, users: &Users, catalog: &Catalog) -> Users {
        let (mut before, mut users) = (std::mem::take(&mut self.own_users), users.clone());
        for name in self.document.users.keys().map(String::as_bytes) {
            let own = before.remove(name).unwrap_or_else(|| users.get(name).cloned());
            self.own_users.insert(name.to_vec(), own);
        }
        users = Overlay { own_users: before, ..Overlay::default() }.own(&users, catalog);
        (users, self.invalid_users) = users.with_entries(&self.document.users, catalog);
        users
    }

    /// Applies the document to the users that ACL LOAD has read. Shared users keep their IDs from
    /// `in_force`.
    pub fn apply_to_loaded(
        &mut self,
        loaded: &Users,
        in_force: &Users,
        catalog: &Catalog,
    ) -> Users {
        let mut users = loaded.clone();
        for name in self.document.users.keys().map(String::as_bytes) {
            self.own_users.insert(name.to_vec(), loaded.get(name).cloned());
            in_force.get(name).into_iter().for_each(|user| users.put(User::clone(user)));
        }
        self.apply_to_users(&users, catalog)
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
    pub fn overrides(&self) -> impl Iterator<Item = &String> {
        let differs = |(name, own): &(&String, &String)| {
            let default =
                Setting::find(name.as_bytes()).map(|it| it.argument(&Settings::default()));
            ![default.as_ref(), self.document.settings.get(*name)].contains(&Some(own))
        };
        self.own_settings.iter().filter(differs).map(|it| it.0)
    }
}

/// A command that changes the shared configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    SetUser,
    DelUser,
    Set,
    Unset,
}

#[derive(Debug)]
pub struct Edit {
    pub verb: Verb,
    /// The arguments after the subcommand. Their number is valid.
    pub args: Secrets,
    /// The client's user, and the document under which its permissions were checked.
    pub author: String,
    pub checked_under: Arc<Document>,
}

/// The settings and users in force on the editing node. A new shared entry starts from these.
pub struct Base<'a> {
    pub settings: &'a Settings,
    pub users: &'a Users,
    pub new: NewUsers<'a>,
}

impl Edit {
    /// Returns the edited document and the command's reply.
    ///
    /// # Errors
    /// The error reply.
    pub fn apply(
        &self,
        mut document: Document,
        base: &Base<'_>,
    ) -> Result<(Document, Value), String> {
        // Refuse the edit if its author's user has changed. Otherwise a revoked user could restore
        // itself on a node that has missed the revocation.
        if document.users.get(&self.author) != self.checked_under.users.get(&self.author) {
            return Err("ERR This connection's user has changed meanwhile: try again".to_owned());
        }
        let size = |it: &Document| serde_json::to_vec(it).map_or(usize::MAX, |it| it.len());
        let limit = size(&document).max(DOCUMENT_MAX << u8::from(self.verb == Verb::DelUser));
        let reply = self.change(&mut document, base)?;
        if size(&document) > limit {
            return Err(
                "ERR The shared configuration is full: keep more users in an aclfile".into()
            );
        }
        Ok((document, reply))
    }

    fn change(&self, document: &mut Document, base: &Base<'_>) -> Result<Value, String> {
        let (args, catalog) = (&self.args.0, base.new.catalog);
        let users = base.users.with_entries(&document.users, catalog).0;
        let mut share = |users: &Users, name: &[u8]| {
            if name == replication_user(base.settings) {
                return Err("ERR The replication user cannot be shared: change it on each node's \
                    own port, or give replication another user with primaryuser and primaryauth"
                    .to_owned());
            }
            let rules = users.get(name).map(|it| text(&it.describe(catalog).join(&b' ')));
            document.users.insert(text(name)?, rules.transpose()?);
            Ok(())
        };
        match self.verb {
            Verb::SetUser => {
                let users = users.with_rules(&args[0], &args[1..], base.new);
                share(&users.map_err(|error| format!("ERR {error}"))?, &args[0])?;
            }
            Verb::DelUser => {
                // An unknown name is recorded too, because another node's file may have it.
                let (users, count) = users.without(args);
                args.iter().try_for_each(|name| share(&users, name))?;
                return Ok(Value::Int(count as i64));
            }
            Verb::Set => {
                let pairs = args.chunks_exact(2).map(|it| (&it[0][..], &it[1][..]));
                let (passwords, pairs): (Vec<_>, Vec<_>) =
                    pairs.partition(|it| it.0.eq_ignore_ascii_case(b"requirepass"));
                for (_, password) in passwords {
                    let password = Some(password).filter(|it| !it.is_empty());
                    share(&users.with_default_password(password, base.new), DEFAULT_USER)?;
                }
                let mut settings = base.settings.clone();
                swap_settings(&mut settings, &document.settings);
                document
                    .settings
                    .extend(entries_for(settings, &pairs).map_err(|it| it.to_string())?);
            }
            Verb::Unset => {
                let known = |name| Setting::find(name).map(|it| it.spec.name.to_owned());
                let names = args.iter().filter_map(|it| known(it).or(text(it).ok()));
                let removed = names.filter_map(|name| document.settings.remove(&name));
                return Ok(Value::Int(removed.count() as i64));
            }
        }
        Ok(Value::ok())
    }
}

fn text(bytes: &[u8]) -> Result<String, String> {
    let text = String::from_utf8(bytes.to_vec());
    text.map_err(|_| "ERR The name and patterns of a shared user must be UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoked_author_cannot_edit_on_a_node_that_lags() {
        let catalog = &crate::commands::Table::get().catalog;
        let (settings, users) = (&Settings::default(), &Users::new(catalog));
        let base = Base { settings, users, new: NewUsers { catalog, all_channels: false } };
        let newest = Document { users: [("eve".to_owned(), None)].into(), ..Document::default() };
        for author in ["eve", "ann"] {
            let (args, checked_under) =
                (Secrets(vec![b"eve".into(), b"on".into()]), Arc::default());
            let edit = Edit { verb: Verb::SetUser, args, author: author.into(), checked_under };
            assert_eq!(edit.apply(newest.clone(), &base).is_ok(), author == "ann");
        }
    }
}
