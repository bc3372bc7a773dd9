//! Directives that are stored verbatim for another module to parse, such as `user`.

use std::collections::BTreeMap;
use std::ops::{Deref, RangeInclusive};

use super::{Kind, Source, ValueError};
use crate::base::tokens::quote_if_needed;

/// The arguments of each line. The first argument names the line's subject.
#[derive(Clone, Debug, Default)]
pub struct Lines {
    lines: Vec<Vec<Vec<u8>>>,
    /// The index of the latest line for each name.
    by_name: BTreeMap<Vec<u8>, usize>,
    /// The number of lines when accumulation last restarted. A file overrides the lines of the
    /// files that it includes.
    earlier: usize,
}

impl Deref for Lines {
    type Target = [Vec<Vec<u8>>];

    fn deref(&self) -> &[Vec<Vec<u8>>] {
        &self.lines
    }
}

impl PartialEq for Lines {
    fn eq(&self, other: &Lines) -> bool {
        self.lines == other.lines
    }
}

impl FromIterator<Vec<Vec<u8>>> for Lines {
    fn from_iter<I: IntoIterator<Item = Vec<Vec<u8>>>>(lines: I) -> Lines {
        Lines { lines: lines.into_iter().collect(), ..Lines::default() }
    }
}

/// The kind of a directive whose lines are stored unparsed, each as one entry of `Lines`.
#[derive(Clone, Debug)]
pub struct KeptLines {
    /// The allowed number of arguments per line.
    pub args: RangeInclusive<usize>,
    /// Whether names that differ in case are the same.
    pub any_case: bool,
}

impl Kind<Lines> for KeptLines {
    fn read(&self, args: &[&[u8]], current: &Lines, source: Source) -> Result<Lines, ValueError> {
        let mut lines = current.clone();
        self.update(args, &mut lines, source)?;
        Ok(lines)
    }

    /// Updates in place, without cloning: there may be thousands of lines.
    fn update(&self, args: &[&[u8]], value: &mut Lines, source: Source) -> Result<(), ValueError> {
        let [name, ..] = args else { return Err(ValueError::BadDirective) };
        if !self.args.contains(&args.len()) {
            return Err(ValueError::BadDirective);
        }
        if source == Source::FirstLine {
            value.earlier = value.lines.len();
        }
        let name = if self.any_case { name.to_ascii_lowercase() } else { name.to_vec() };
        let line = args.iter().map(|arg| arg.to_vec()).collect();
        match value.by_name.get(&name) {
            Some(&index) if index < value.earlier => value.lines[index] = line,
            _ => {
                value.by_name.insert(name, value.lines.len());
                value.lines.push(line);
            }
        }
        Ok(())
    }

    fn show(&self, _: &Lines) -> Vec<u8> {
        Vec::new()
    }

    fn lines(&self, value: &Lines) -> Vec<Vec<u8>> {
        let line = |args: &Vec<Vec<u8>>| {
            let args: Vec<_> = args.iter().map(|arg| quote_if_needed(arg)).collect();
            args.join(&b' ')
        };
        value.iter().map(line).collect()
    }

    fn describe(&self) -> String {
        String::new()
    }

    fn takes_many_args(&self) -> bool {
        true
    }
}
