//! The command permissions of a selector: a bit per command, and the allowed first arguments of
//! commands that are otherwise denied.

use std::collections::BTreeMap;

use super::catalog::{Category, CommandSet};
use super::selector::has_blanks;
use super::{Catalog, RuleError, absent};
use crate::spec::Categories;

/// The commands that a selector allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Commands {
    allowed: CommandSet,
    /// Whether the latest `+@all` or `-@all` rule was `+@all`. The description starts with that
    /// rule.
    begins_with_all: bool,
    /// The first arguments with which an otherwise denied command is allowed.
    first_args: BTreeMap<usize, Vec<Box<[u8]>>>,
    /// The rules since the latest `+@all` or `-@all`, with only the latest rule for each name.
    rules: Vec<Rule>,
}

/// A rule about commands, as it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    allows: bool,
    name: Box<[u8]>,
    /// It names a command or category of another server, and changes nothing here.
    is_absent: bool,
}

/// How well a category describes the commands that no rule covers yet.
struct Fit<'a> {
    category: &'a Category,
    same: usize,
    different: usize,
}

impl Commands {
    /// All commands, or none.
    pub(super) fn new(catalog: &Catalog, all: bool) -> Commands {
        let allowed = CommandSet::new(catalog.len(), all);
        Commands { allowed, begins_with_all: all, first_args: BTreeMap::new(), rules: Vec::new() }
    }

    /// Whether every command is allowed.
    pub(super) fn are_all(&self, catalog: &Catalog) -> bool {
        self.begins_with_all && (0..catalog.len()).all(|index| self.allowed.get(index))
    }

    /// Whether the command may be run with this first argument.
    #[inline]
    pub(super) fn allow(&self, index: usize, first_arg: Option<&[u8]>) -> bool {
        self.allowed.get(index) || first_arg.is_some_and(|arg| self.allow_with(index, arg))
    }

    fn allow_with(&self, index: usize, first_arg: &[u8]) -> bool {
        let allowed = self.first_args.get(&index);
        allowed.is_some_and(|args| args.iter().any(|arg| arg.eq_ignore_ascii_case(first_arg)))
    }

    /// Allows or forbids a command with all its subcommands.
    fn change(&mut self, catalog: &Catalog, index: usize, on: bool) {
        self.allowed.set(index, on);
        self.first_args.remove(&index);
        for &sub in &catalog.entry(index).subcommands {
            self.allowed.set(sub, on);
        }
    }

    fn change_category(&mut self, category: &Category, on: bool) {
        self.allowed.set_all(&category.reach, on);
        self.first_args.retain(|index, _| !category.members.get(*index));
    }

    /// Applies a rule that begins with `+` or `-`. `rule` is the text after the sign.
    pub(super) fn apply(
        &mut self,
        catalog: &Catalog,
        rule: &[u8],
        on: bool,
    ) -> Result<(), RuleError> {
        if rule.eq_ignore_ascii_case(b"@all") {
            *self = Commands::new(catalog, on);
            return Ok(());
        }
        let mut name = rule.to_ascii_lowercase();
        let is_absent = names_absent(catalog, rule, on);
        if is_absent {
            // The rule has no effect, but is kept in case the ACL goes back to Redis or Valkey.
        } else if let Some(category) = name.strip_prefix(b"@") {
            let named = catalog.categories().iter().find(|known| known.name.as_bytes() == category);
            self.change_category(named.ok_or(RuleError::UnknownCommand)?, on);
        } else if let Some(index) = catalog.find(rule) {
            self.change(catalog, index, on);
        } else if on {
            self.allow_first_arg(catalog, rule)?;
            rule.clone_into(&mut name);
        } else {
            return Err(RuleError::UnknownCommand);
        }
        self.rules.retain(|earlier| *earlier.name != *name);
        self.rules.push(Rule { allows: on, name: name.into(), is_absent });
        Ok(())
    }

    /// Allows `command|argument`, where the argument is not a subcommand.
    fn allow_first_arg(&mut self, catalog: &Catalog, rule: &[u8]) -> Result<(), RuleError> {
        let bar = rule.iter().rposition(|&byte| byte == b'|').ok_or(RuleError::UnknownCommand)?;
        let command = &rule[..bar];
        let arg = &rule[bar + 1..];
        let index = catalog.find(command).ok_or(RuleError::UnknownCommand)?;
        let entry = catalog.entry(index);
        if entry.is_subcommand {
            return Err(RuleError::FirstArgOfSubcommand);
        }
        if arg.is_empty() || has_blanks(arg) {
            return Err(RuleError::Syntax);
        }
        if !entry.subcommands.is_empty() {
            return Err(RuleError::UnknownCommand);
        }
        let args = self.first_args.entry(index).or_default();
        if !args.iter().any(|known| **known == *arg) {
            args.push(arg.into());
        }
        Ok(())
    }

    /// Rules that allow exactly these commands: the summary that Redis 7.0 would list. The rules
    /// are listed as given instead if one names a command or category that this server lacks, or if
    /// the summary would name a command that Redis 7.0 does not know.
    pub(super) fn describe(&self, catalog: &Catalog) -> Vec<u8> {
        let has_absent = self.rules.iter().any(|rule| rule.is_absent);
        if !has_absent && let Some(summary) = self.summarize(catalog) {
            return summary;
        }
        let mut text = self.base_rule();
        for rule in &self.rules {
            text.extend_from_slice(if rule.allows { b" +" } else { b" -" });
            text.extend_from_slice(&rule.name);
        }
        text
    }

    fn base_rule(&self) -> Vec<u8> {
        if self.begins_with_all { b"+@all".to_vec() } else { b"-@all".to_vec() }
    }

    /// The rules, shortened greedily by using categories; `None` if a rule would name a newer
    /// command.
    ///
    /// As in Redis, the category with the fewest exceptions is chosen first, until no category
    /// shortens the list. A command covered by one category counts as an exception to the next.
    fn summarize(&self, catalog: &Catalog) -> Option<Vec<u8>> {
        let base = self.begins_with_all;
        let mut text = self.base_rule();
        let sign = |on: bool| if on { "+" } else { "-" };
        let mut covered = Commands::new(catalog, base);
        let mut left = self.clone();
        let mut used = Categories::NEWER;
        while let Some(fit) = left.best_category(catalog, used) {
            used |= fit.category.category;
            covered.change_category(fit.category, !base);
            left.change_category(fit.category, base);
            text.extend(format!(" {}@{}", sign(!base), fit.category.name).into_bytes());
        }
        for (index, entry) in catalog.top_level() {
            let with_subcommands = std::iter::once(index).chain(entry.subcommands.iter().copied());
            for index in with_subcommands {
                let on = self.allowed.get(index);
                if on != covered.allowed.get(index) {
                    if catalog.entry(index).is_newer {
                        return None;
                    }
                    covered.change(catalog, index, on);
                    text.extend(format!(" {}{}", sign(on), catalog.entry(index).name).into_bytes());
                }
            }
            // First arguments are redundant if the whole command is allowed.
            let first_args = self.first_args.get(&index).filter(|_| !self.allowed.get(index));
            for arg in first_args.into_iter().flatten() {
                text.extend(format!(" +{}|", entry.name).into_bytes());
                text.extend_from_slice(arg);
            }
        }
        Some(text)
    }

    /// The category that best covers the commands that differ from the base, if one has more such
    /// commands than exceptions.
    fn best_category<'a>(&self, catalog: &'a Catalog, used: Categories) -> Option<Fit<'a>> {
        let mut best: Option<Fit<'_>> = None;
        for category in catalog.categories() {
            if used.contains(category.category) {
                continue;
            }
            let allowed = self.allowed.common(&category.members);
            let forbidden = category.members.count() - allowed;
            let (different, same) =
                if self.begins_with_all { (allowed, forbidden) } else { (forbidden, allowed) };
            let is_better = best.as_ref().is_none_or(|best| {
                different < best.different || (different == best.different && same > best.same)
            });
            if same > different && is_better {
                best = Some(Fit { category, same, different });
            }
        }
        best
    }
}

/// Whether a rule names a category, a command or a command's first argument of another server.
fn names_absent(catalog: &Catalog, rule: &[u8], on: bool) -> bool {
    if let Some(category) = rule.strip_prefix(b"@") {
        return absent::is_category(category);
    }
    let is_absent = |name: &[u8]| absent::is_command(name) && catalog.find(name).is_none();
    let has_first_arg = |bar: usize| on && bar + 1 < rule.len() && is_absent(&rule[..bar]);
    let bar = rule.iter().position(|&byte| byte == b'|');
    is_absent(rule) || (bar.is_some_and(has_first_arg) && !has_blanks(rule))
}
