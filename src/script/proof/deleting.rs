//! *Deleting scripts*: those that only list keys and remove data.
//!
//! A script can hide a call from this test, for example in code that it compiles. So the gateway
//! checks each command again when the script calls it.
//!
//! A call whose reply the script discards may wait for a batch. To recognize such a call, the
//! gateway runs a *marked* copy of the source, in which the call prefixes its command's name with
//! the number of its site. The marks add no line, so errors name the lines of the original.

use super::CommandKeys;
use super::sites::Calls;

/// Ends the number in a marked name. It is a control character, which no command's name has.
const MARK_END: u8 = 0x1f;

/// What a command of deleting scripts does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// SCAN or KEYS.
    Listing,
    /// DEL or UNLINK, which remove keys.
    Deletion,
    /// SREM, ZREM or HDEL, which remove members of one key.
    Removal,
}

/// The facts about a deleting script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deleting {
    /// For each call that needs no reply, the offset of its command's name in the source, in
    /// ascending order.
    discarding: Box<[usize]>,
    has_removal: bool,
}

impl Deleting {
    /// `None` unless the script has at least one call, and each names a command of deleting scripts
    /// with a literal.
    pub(super) fn of(calls: &Calls<'_>, commands: &dyn CommandKeys) -> Option<Deleting> {
        if calls.sites.is_empty() || calls.has_escaped_function {
            return None;
        }
        let mut discarding = Vec::new();
        let mut has_removal = false;
        for site in &calls.sites {
            let cleanup = commands.cleanup_by(site.name()?)?;
            has_removal |= cleanup == Cleanup::Removal;
            let may_wait = match cleanup {
                Cleanup::Listing => false,
                Cleanup::Deletion => true,
                // Only this kind has an error that a script may catch: WRONGTYPE.
                Cleanup::Removal => !(site.is_protected || calls.catches_errors),
            };
            // Another function than `redis.call` would see the mark.
            let needs_no_reply = may_wait && site.is_statement && site.is_certain();
            discarding.extend(site.name_at.filter(|_| needs_no_reply));
        }
        // The parser lists a call after the calls in its arguments.
        discarding.sort_unstable();
        Some(Deleting { discarding: discarding.into(), has_removal })
    }

    /// The marked copy of the `body` that these facts describe.
    #[must_use]
    pub fn mark(&self, body: &[u8]) -> Vec<u8> {
        let mut marked = Vec::with_capacity(body.len());
        let mut copied = 0;
        for (site, &at) in self.discarding.iter().enumerate() {
            marked.extend_from_slice(&body[copied..at]);
            marked.extend_from_slice(format!("'{site}{}'..", char::from(MARK_END)).as_bytes());
            copied = at;
        }
        marked.extend_from_slice(&body[copied..]);
        marked
    }

    /// Splits a marked name into the number of its site and the command's name.
    #[must_use]
    pub fn read_mark(name: &[u8]) -> Option<(usize, &[u8])> {
        let end = name.iter().position(|&byte| byte == MARK_END)?;
        Some((str::from_utf8(&name[..end]).ok()?.parse().ok()?, &name[end + 1..]))
    }

    /// Whether the script names a [`Cleanup::Removal`].
    #[must_use]
    pub fn has_removal(&self) -> bool {
        self.has_removal
    }
}
