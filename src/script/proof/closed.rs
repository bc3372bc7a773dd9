//! The proof that a script's calls name only declared keys.

use super::sites::{Calls, Site};
use super::value::{Kind, Value};
use super::{CallSite, CommandKeys, PUBLISHING};

/// If the script is closed, returns the indexes of the arguments that it uses as command names.
pub fn command_args(calls: &Calls<'_>, commands: &dyn CommandKeys) -> Option<Box<[usize]>> {
    let mut indexes = Vec::new();
    for site in &calls.sites {
        let is_closed_as = |name| has_only_declared_keys(site, name, commands);
        match site.args.first()?.kind {
            Kind::Literal(name) if is_closed_as(name) => {}
            // Check the keys even of PUBLISH and SPUBLISH, because `rename-command` can give their
            // names to other commands.
            Kind::Argument(index) if PUBLISHING.into_iter().all(is_closed_as) => {
                indexes.push(index);
            }
            _ => return None,
        }
    }
    indexes.sort_unstable();
    indexes.dedup();
    calls.is_complete().then(|| indexes.into())
}

/// Whether each key is an element of KEYS, if the site calls the command with this name.
fn has_only_declared_keys(site: &Site<'_>, name: &[u8], commands: &dyn CommandKeys) -> bool {
    let mut texts: Vec<_> = site.args.iter().map(Value::literal).collect();
    texts[0] = Some(name);
    let is_variadic = site.args.last().is_some_and(|last| last.is_variadic);
    let positions = commands.key_positions(CallSite { args: &texts, is_variadic });
    positions.is_some_and(|it| it.iter().all(|&at| Value::at(&site.args, at).kind == Kind::Key))
}
