//! Rewriting of the `sentinel` lines in a configuration file. Other lines and comments are kept.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::super::options::{GlobalOption, Globals, GroupOption, Options};
use super::{Directive, line, split};

/// The line that precedes the appended lines.
const MARKER: &str = "# Written by the sentinel";

/// The arguments of a line after `sentinel`.
type Tokens = Vec<Vec<u8>>;

/// Returns the text with `lines` as its `sentinel` lines. Other `sentinel` lines are removed,
/// unless they set a default value.
///
/// `given` are the directives that the next start reads from other sources, such as included files.
/// An option that they set is written only if its value has changed since, and then at the end of
/// the text, where it overrides them. So a password from an included file is never copied.
///
/// O(n log n) in the number of lines.
#[must_use]
pub fn rewrite(text: &[u8], lines: &[String], given: &[Directive]) -> Vec<u8> {
    let mut given: BTreeMap<Tokens, Assignment> = given
        .iter()
        .filter_map(|directive| Assignment::of(&directive.args))
        .map(|assignment| (assignment.option.clone(), assignment))
        .collect();
    let is_given = |args: &Tokens| {
        !given.is_empty() && Assignment::of(args).is_some_and(|it| given.contains_key(&it.option))
    };
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    let old = text.split(|byte| *byte == b'\n').filter(|_| !text.is_empty());
    let old = old.map(|line| (line, words_of(line)));
    let old: Vec<_> = old.filter(|(_, args)| !args.as_ref().is_some_and(is_given)).collect();

    let mut wanted = Wanted::default();
    for line in lines {
        let Some(args) = words_of(line.as_bytes()) else { continue };
        let assignment = Assignment::of(&args);
        if !assignment.is_some_and(|it| given.remove(&it.option).as_ref() == Some(&it)) {
            wanted.add(args, line.clone());
        }
    }
    // The options left in `given` are at their defaults now. Write the default explicitly where
    // another source would set a different value.
    for Assignment { mut option, value, default } in given.into_values() {
        if value != default && wanted.has_group_of(&option) {
            option.push(default);
            let text = line(&option.iter().map(Vec::as_slice).collect::<Vec<_>>());
            wanted.add(option, text);
        }
    }
    merge(&old, wanted)
}

/// Keeps the old lines that are still true, replaces the others, and appends what is left.
fn merge(old: &[(&[u8], Option<Tokens>)], mut wanted: Wanted) -> Vec<u8> {
    let is_true = |args: &Option<Tokens>| args.as_ref().is_none_or(|it| wanted.take_equal(it));
    let is_kept: Vec<bool> = old.iter().map(|(_, args)| args).map(is_true).collect();
    let mut out = Vec::new();
    for ((line, args), is_kept) in old.iter().zip(is_kept) {
        let Some(stale) = args.as_ref().filter(|_| !is_kept) else {
            push(&mut out, line);
            continue;
        };
        let is_default = |it: Assignment| it.value == it.default && wanted.has_group_of(&it.option);
        let is_default = Assignment::of(stale).is_some_and(is_default);
        match wanted.take_replacement(stale) {
            Some(replacement) => push(&mut out, replacement.as_bytes()),
            None if is_default && !wanted.by_subject.contains_key(&subject(stale)) => {
                push(&mut out, line);
            }
            None => {}
        }
    }
    let mut rest = wanted.lines.into_iter().flatten().peekable();
    if rest.peek().is_some() && !old.iter().any(|(line, _)| line.trim_ascii() == MARKER.as_bytes())
    {
        if !out.is_empty() {
            out.push(b'\n');
        }
        push(&mut out, MARKER.as_bytes());
    }
    rest.for_each(|line| push(&mut out, line.as_bytes()));
    out
}

fn push(out: &mut Vec<u8>, line: &[u8]) {
    out.extend_from_slice(line);
    out.push(b'\n');
}

/// The arguments of a `sentinel` line, with the name of the directive in lower case.
fn words_of(line: &[u8]) -> Option<Tokens> {
    let mut args = split(line)?.ok()?;
    args.first_mut()?.make_ascii_lowercase();
    Some(args)
}

/// The subject of a line: its option, or else its directive and group.
fn subject(args: &Tokens) -> Tokens {
    let length = if args.len() > 2 { 2 } else { 1 };
    Assignment::of(args).map_or_else(|| args.iter().take(length).cloned().collect(), |it| it.option)
}

/// The lines that the new text must have, and that have no position in it yet.
#[derive(Default)]
struct Wanted {
    lines: Vec<Option<String>>,
    by_args: BTreeMap<Tokens, usize>,
    by_subject: BTreeMap<Tokens, VecDeque<usize>>,
    groups: BTreeSet<Vec<u8>>,
}

impl Wanted {
    fn add(&mut self, args: Tokens, line: String) {
        if let [name, group, ..] = &*args
            && name == b"monitor"
        {
            self.groups.insert(group.clone());
        }
        self.by_subject.entry(subject(&args)).or_default().push_back(self.lines.len());
        self.by_args.insert(args, self.lines.len());
        self.lines.push(Some(line));
    }

    /// Whether an option belongs to the whole sentinel or to a group that is still monitored.
    fn has_group_of(&self, option: &Tokens) -> bool {
        option.get(1).is_none_or(|group| self.groups.contains(group))
    }

    /// Removes the line with these arguments; false if there is none.
    fn take_equal(&mut self, args: &Tokens) -> bool {
        self.by_args.get(args).and_then(|index| self.lines[*index].take()).is_some()
    }

    /// Removes the next line with the same subject.
    fn take_replacement(&mut self, args: &Tokens) -> Option<String> {
        let indexes = self.by_subject.get_mut(&subject(args))?;
        std::iter::from_fn(|| indexes.pop_front()).find_map(|index| self.lines[index].take())
    }
}

/// A line that sets an option, in canonical form.
#[derive(PartialEq, Eq)]
struct Assignment {
    /// The arguments before the value.
    option: Tokens,
    value: Vec<u8>,
    default: Vec<u8>,
}

impl Assignment {
    fn of(args: &[Vec<u8>]) -> Option<Assignment> {
        match args {
            [name, value] => {
                let option = GlobalOption::find(name)?;
                let mut globals = Globals::default();
                let default = (option.show)(&globals);
                (option.read)(&mut globals, value)?;
                let value = (option.show)(&globals);
                Some(Assignment { option: vec![option.name.into()], value, default })
            }
            [name, group, value] => {
                let option = GroupOption::find(name)?;
                let mut options = Options::default();
                let default = (option.show)(&options);
                (option.read)(&mut options, value)?;
                let value = (option.show)(&options);
                Some(Assignment { option: vec![option.name.into(), group.clone()], value, default })
            }
            [name, group, command, called] if name.eq_ignore_ascii_case(b"rename-command") => {
                let default = command.to_ascii_uppercase();
                let is_renamed = !called.eq_ignore_ascii_case(command);
                let value = if is_renamed { called.clone() } else { default.clone() };
                let option = vec![name.to_ascii_lowercase(), group.clone(), default.clone()];
                Some(Assignment { option, value, default })
            }
            _ => None,
        }
    }
}
