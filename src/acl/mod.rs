//! L3: access control lists (ACL): the commands, keys and channels that each user may access.
//!
//! [`Users`] is the immutable table of users. A change creates a new table, which shares the
//! unchanged users. A [`User`] has passwords and selectors; a request is allowed if one selector
//! allows its command, all its keys and all its channels. Permissions are computed when a user
//! changes, so a check costs a bit test and a scan of the patterns, and nothing for an unrestricted
//! user.
//!
//! The module does no I/O: the caller supplies the commands as a [`Catalog`], and reads and writes
//! the files. Rules, their order and all texts are those of Redis 7.0.15; the rules about databases
//! are those of Valkey 9.1.

mod absent;
mod catalog;
mod commands;
mod databases;
mod error;
mod file;
mod selector;
mod shared;
#[cfg(test)]
mod tests;
mod user;
mod users;

pub use catalog::{Catalog, Entry};
pub use databases::DatabaseAccess;
pub use error::{RuleError, SetUserError};
pub use file::FileError;
pub use selector::{Access, Denied, RequiredPermissions, Selector};
pub use shared::replication_user;
pub use user::{Digest, User};
pub use users::{DEFAULT_USER, NewUsers, Users};
