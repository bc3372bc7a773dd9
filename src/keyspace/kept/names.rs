//! The key names of well-known queue libraries.
//!
//! Types cannot tell these queues from caches: BullMQ's hashes look like Drupal's, and arq's sorted
//! set and expiring strings look like Laravel's tagged cache. Names match without their braces, so
//! a hash tag changes nothing.

use crate::types::Kind;
use Kind::{Hash, List, Set, Zset};
use Role::{Index, Job, Worker};

/// The purpose of a library's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It holds one job, and is kept even if it has a TTL.
    Job,
    /// It lists, counts or holds waiting jobs.
    Index,
    /// A worker must be able to write it, or it could not start, or would lose the job it has
    /// taken.
    Worker,
}

/// The names of one pattern, for some kinds of values.
struct Row {
    #[cfg_attr(not(test), expect(dead_code, reason = "only the manual shows it"))]
    library: &'static str,
    pattern: Pattern,
    kinds: &'static [Kind],
    role: Role,
}

const ANY: &[Kind] = &Kind::ALL;
/// The prefix of the only strings that are jobs. SET compares a new key with nothing else.
const STRING_JOB: &str = "arq:job:*";

const fn row(library: &'static str, text: &'static str, kinds: &'static [Kind], role: Role) -> Row {
    Row { library, pattern: Pattern::new(text), kinds, role }
}

/// The first row that matches applies.
const ROWS: [Row; 26] = [
    row("arq", STRING_JOB, &[Kind::String], Job),
    row("arq", "arq:*", ANY, Index),
    row("Bee-Queue", "bq:*", ANY, Index),
    row("Bull, BullMQ", "bull:*:meta", &[Hash], Worker),
    row("Bull, BullMQ", "bull:*:events", &[Kind::Stream], Worker),
    row("Bull, BullMQ", "bull:*", &[Hash], Job),
    row("Bull, BullMQ", "bull:*", ANY, Index),
    row("Celery", "*unacked", &[Hash], Worker),
    row("Celery", "*unacked_index", &[Zset], Worker),
    row("Celery", "*_kombu.*", &[Set], Worker),
    row("Celery", "celery*", ANY, Index),
    row("Dramatiq", "dramatiq:__*", ANY, Worker),
    row("Dramatiq", "dramatiq:*", ANY, Index),
    row("Laravel", "*queues:*:reserved", &[Zset], Worker),
    row("Laravel", "*queues:*:delayed", &[Zset], Index),
    row("Laravel", "*queues:*", &[List], Index),
    row("RQ", "rq:job:*", &[Hash], Job),
    row("RQ", "rq:queue:*", ANY, Index),
    row("RQ", "rq:scheduled:*", ANY, Index),
    row("RQ", "rq:deferred:*", ANY, Index),
    row("RQ", "rq:*", ANY, Worker),
    row("Sidekiq", "queue:*", ANY, Index),
    row("Sidekiq", "schedule", &[Zset], Index),
    row("Sidekiq", "retry", &[Zset], Worker),
    row("Sidekiq", "dead", &[Zset], Worker),
    row("Sidekiq", "queues", &[Set], Worker),
];

/// For each first byte of a name, and for each kind, one bit for each row that may match.
const CANDIDATES: ([u32; 256], [u32; Kind::ALL.len()]) = {
    let (mut by_byte, mut by_kind) = ([0; 256], [0; Kind::ALL.len()]);
    let mut index = 0;
    while index < ROWS.len() {
        let Row { pattern: Pattern { prefix, .. }, kinds, .. } = ROWS[index];
        let mut at = 0;
        while at < by_byte.len() {
            if prefix.is_empty() || prefix[0] as usize == at || is_brace(at as u8) {
                by_byte[at] |= 1 << index;
            }
            if at < kinds.len() {
                by_kind[kinds[at] as usize] |= 1 << index;
            }
            at += 1;
        }
        index += 1;
    }
    (by_byte, by_kind)
};

/// The role of a key with this name and kind, if it is a library's.
#[inline]
#[must_use]
pub fn role_of(name: &[u8], kind: Kind) -> Option<Role> {
    if kind == Kind::String && is_string_job(name) {
        return Some(Job);
    }
    // The first row is that of `is_string_job`.
    matching(name, CANDIDATES.1[kind as usize] & !1).next()
}

/// Whether a string with this name is a job.
#[inline(always)]
pub(super) fn is_string_job(name: &[u8]) -> bool {
    name.starts_with(const { Pattern::new(STRING_JOB).prefix })
}

/// Whether a key with this name is a library's, if it has the right kind.
#[must_use]
pub fn may_be_of_queue(name: &[u8]) -> bool {
    matching(name, u32::MAX).next().is_some()
}

/// Whether a key with this name is a job, if it has the right kind.
#[must_use]
pub fn may_be_job(name: &[u8]) -> bool {
    const JOB_KINDS: [Kind; 2] = [Kind::String, Hash];
    JOB_KINDS.into_iter().any(|kind| role_of(name, kind) == Some(Job))
}

/// Whether a job's text shows that a worker sends it, as a retry or from a running task. Celery's
/// and Dramatiq's workers send such a job on another connection than the one that has popped it.
#[must_use]
pub fn is_sent_by_worker(job: &[u8]) -> bool {
    let value_of = |field: &[u8]| {
        let at = job.windows(field.len()).position(|part| part == field)?;
        job[at + field.len()..].trim_ascii_start().first().copied()
    };
    matches!(value_of(b"\"retries\":"), Some(b'1'..=b'9'))
        || value_of(b"\"parent_id\":") == Some(b'"')
}

/// The roles of those `rows` whose patterns match.
#[inline]
fn matching(name: &[u8], rows: u32) -> impl Iterator<Item = Role> {
    let mut left = name.first().map_or(0, |first| rows & CANDIDATES.0[usize::from(*first)]);
    let candidates = std::iter::from_fn(move || {
        let row = ROWS.get(left.trailing_zeros() as usize)?;
        left &= left - 1;
        Some(row)
    });
    candidates.filter(move |row| row.pattern.matches(name)).map(|row| row.role)
}

/// A name with up to two `*`, each of which stands for any text.
#[derive(Clone, Copy)]
struct Pattern {
    text: &'static str,
    prefix: &'static [u8],
    infix: &'static [u8],
    suffix: &'static [u8],
}

impl Pattern {
    const fn new(text: &'static str) -> Pattern {
        let (prefix, rest) = split_at_star(text.as_bytes());
        let (infix, suffix) = match rest {
            None => (&[] as &[u8], &[] as &[u8]),
            Some(rest) => match split_at_star(rest) {
                (suffix, None) => (&[] as &[u8], suffix),
                (infix, Some(suffix)) => (infix, suffix),
            },
        };
        Pattern { text, prefix, infix, suffix }
    }

    #[inline]
    fn matches(&self, name: &[u8]) -> bool {
        if self.prefix.len() == self.text.len() {
            return without_braces(name).eq(self.prefix);
        }
        let ends = without_braces(name).rev().take(self.suffix.len());
        starts_with(name, self.prefix) && ends.eq(self.suffix.iter().rev()) && self.has_infix(name)
    }

    fn has_infix(&self, name: &[u8]) -> bool {
        let Some(first) = self.infix.first() else { return true };
        let is_at = |at: usize| name[at] == *first && starts_with(&name[at..], self.infix);
        name.contains(first) && (0..name.len()).any(is_at)
    }
}

const fn split_at_star(text: &[u8]) -> (&[u8], Option<&[u8]>) {
    let mut at = 0;
    while at < text.len() {
        if text[at] == b'*' {
            return (text.split_at(at).0, Some(text.split_at(at + 1).1));
        }
        at += 1;
    }
    (text, None)
}

const fn is_brace(byte: u8) -> bool {
    matches!(byte, b'{' | b'}')
}

fn without_braces(name: &[u8]) -> impl DoubleEndedIterator<Item = &u8> {
    name.iter().filter(|byte| !is_brace(**byte))
}

fn starts_with(name: &[u8], prefix: &[u8]) -> bool {
    without_braces(name).take(prefix.len()).eq(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_kind_decide_the_role_and_braces_do_not() {
        let cases = [
            ("bull:mail:17", Hash, Some(Job)),
            ("{bull}:mail:17", Hash, Some(Job)),
            ("bull:{mail}:meta", Hash, Some(Worker)),
            ("bull:mail:wait", List, Some(Index)),
            ("bulletin:1", Hash, None),
            ("arq:job:1", Kind::String, Some(Job)),
            ("arq:queue", Zset, Some(Index)),
            ("{celery}unacked", Hash, Some(Worker)),
            ("unacked:1", Hash, None),
            ("app_kombu.binding.celery", Set, Some(Worker)),
            ("shop_database_queues:{default}:delayed", Zset, Some(Index)),
            ("{queues}:default:reserved", Zset, Some(Worker)),
            ("shop_queues:default", Hash, None),
            ("shop_cache:tag:queues:entries", Zset, None),
            ("{retry}", Zset, Some(Worker)),
            ("retry:1", Zset, None),
            ("retry", Hash, None),
            ("{}", Hash, None),
            ("", Hash, None),
        ];
        for (name, kind, role) in cases {
            assert_eq!(role_of(name.as_bytes(), kind), role, "{name} {kind:?}");
        }
        assert!(may_be_job(b"rq:job:1") && !may_be_job(b"rq:queue:default"));
        assert!(may_be_of_queue(b"queue:default") && !may_be_of_queue(b"session:1"));
    }

    #[test]
    fn only_a_retry_or_a_child_task_is_a_workers() {
        let jobs = [
            r#""retries": 0, "parent_id": null"#,
            r#""retries":1"#,
            r#""parent_id": "a""#,
            r#""retries":"#,
        ];
        assert_eq!(jobs.map(|job| is_sent_by_worker(job.as_bytes())), [false, true, true, false]);
    }

    fn table() -> String {
        let mut table = "| library | jobs | other keys |\n|---|---|---|\n".to_owned();
        for rows in ROWS.chunk_by(|one, next| one.library == next.library) {
            let cell = |is_job: bool| {
                let rows = rows.iter().filter(|it| (it.role == Job) == is_job);
                let names: Vec<_> = rows.map(describe).collect();
                if names.is_empty() { "–".to_owned() } else { names.join(", ") }
            };
            table += &format!("| {} | {} | {} |\n", rows[0].library, cell(true), cell(false));
        }
        table
    }

    fn describe(row: &Row) -> String {
        let kinds: Vec<_> = row.kinds.iter().map(|kind| kind.name()).collect();
        let name = format!("`{}`", row.pattern.text);
        if row.kinds == ANY { name } else { format!("{name} ({})", kinds.join(", ")) }
    }

    #[test]
    fn generated_files_are_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/memory.md");
        let page = std::fs::read_to_string(path).unwrap();
        let start = page.find("| library |").unwrap();
        let end = start + page[start..].find("\n\n").unwrap() + 1;
        let expected = [&page[..start], &table(), &page[end..]].concat();
        if std::env::var_os("REDPOLL_REGEN").is_some() {
            std::fs::write(path, expected).unwrap();
        } else {
            assert!(page == expected, "the table of queue libraries is stale: run scripts/regen");
        }
    }
}
