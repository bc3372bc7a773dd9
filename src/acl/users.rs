//! The table of users.

use std::sync::Arc;

use super::selector::has_blanks;
use super::{Catalog, SetUserError, User};
use crate::base::SharedMap;

/// The user of a connection that has not authenticated.
pub const DEFAULT_USER: &[u8] = b"default";

/// All users by name. The default user always exists, with ID 0. Clones share their structure, so
/// cloning the table and changing one user are cheap even with many users.
#[derive(Clone, Debug)]
pub struct Users {
    by_name: SharedMap<Arc<User>>,
    default: Arc<User>,
    next_id: u64,
}

/// The defaults for new users and selectors.
#[derive(Clone, Copy, Debug)]
pub struct NewUsers<'a> {
    pub catalog: &'a Catalog,
    /// `acl-pubsub-default`: all channels are allowed.
    pub all_channels: bool,
}

impl Users {
    /// A table with only an unrestricted default user.
    #[must_use]
    pub fn new(catalog: &Catalog) -> Users {
        let default = Arc::new(User::unrestricted(catalog, 0, DEFAULT_USER));
        let mut by_name = SharedMap::default();
        by_name.insert(DEFAULT_USER, Arc::clone(&default));
        Users { by_name, default, next_id: 1 }
    }

    #[must_use]
    pub fn default_user(&self) -> &Arc<User> {
        &self.default
    }

    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// Every user, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Returns the table with rules applied to a user, which is created if it does not exist.
    ///
    /// # Errors
    /// [`SetUserError`] if the name or a rule is invalid.
    pub fn with_rules<R: AsRef<[u8]>>(
        &self,
        name: &[u8],
        rules: &[R],
        new: NewUsers<'_>,
    ) -> Result<Users, SetUserError> {
        // Names appear in logs and in CLIENT LIST, so new ones must not have control characters.
        let is_odd = self.get(name).is_none() && name.iter().any(u8::is_ascii_control);
        if has_blanks(name) || is_odd {
            return Err(SetUserError::InvalidName);
        }
        let mut users = self.clone();
        let mut user = match self.get(name) {
            Some(user) => User::clone(user),
            None => users.fresh(name, new),
        };
        user.apply_all(new.catalog, rules, new.all_channels)?;
        users.put(user);
        Ok(users)
    }

    /// The table with the default user's passwords replaced: `requirepass`.
    #[must_use]
    pub fn with_default_password(&self, password: Option<&[u8]>, new: NewUsers<'_>) -> Users {
        let rule = password.map_or(b"nopass".to_vec(), |password| [b">", password].concat());
        let rules = [b"resetpass".to_vec(), rule];
        self.with_rules(DEFAULT_USER, &rules, new).expect("both rules are valid")
    }

    /// Creates a user with the next ID, without adding it to the table.
    pub(super) fn fresh(&mut self, name: &[u8], new: NewUsers<'_>) -> User {
        self.next_id += 1;
        User::new(new.catalog, self.next_id, name, new.all_channels)
    }

    pub(crate) fn put(&mut self, user: User) {
        let user = Arc::new(user);
        if *user.name == *DEFAULT_USER {
            self.default = Arc::clone(&user);
        }
        self.by_name.insert(&user.name, Arc::clone(&user));
    }

    /// Returns the table without some users, and the number removed. The default user always stays.
    #[must_use]
    pub fn without<R: AsRef<[u8]>>(&self, names: &[R]) -> (Users, usize) {
        let mut users = self.clone();
        for name in names.iter().filter(|name| name.as_ref() != DEFAULT_USER) {
            users.by_name.remove(name.as_ref());
        }
        let removed = self.by_name.len() - users.by_name.len();
        (users, removed)
    }

    /// A table with only the default user, who requires `password` if given. Its user IDs continue
    /// after this table's.
    pub(super) fn emptied(&self, password: Option<&[u8]>, new: NewUsers<'_>) -> Users {
        let users = Users { next_id: self.next_id, ..Users::new(new.catalog) };
        match password {
            None => users,
            Some(password) => users.with_default_password(Some(password), new),
        }
    }
}
