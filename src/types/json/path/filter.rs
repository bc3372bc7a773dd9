//! Filters: the tests in `[?...]`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use regex_lite::{Regex, RegexBuilder};

use super::Segment;
use super::select::{Budget, Selection, VISIT_WORK};
use crate::types::json::{JsonError, JsonRef, JsonType};

/// The most bytes of a pattern, and of its compiled form.
const PATTERN_LEN_MAX: usize = 1024;
const REGEX_BYTES_MAX: usize = 64 * 1024;
/// The work of compiling a pattern.
const COMPILE_WORK: usize = 4 * REGEX_BYTES_MAX;
/// A search may visit each state for each byte. Only counted repetitions such as `a{9}` yield many
/// more states than the pattern has bytes.
const STATES_MAX: usize = REGEX_BYTES_MAX / 32;

#[derive(Debug)]
pub(super) enum Filter {
    /// `||` of `&&`.
    AnyOf(Vec<Vec<Filter>>),
    Exists(Operand),
    /// Holds if any pair of the operands' values is in the relation.
    Compare(Operand, Relation, Operand),
}

#[derive(Debug)]
pub(super) enum Operand {
    Path {
        is_from_root: bool,
        segments: Vec<Segment>,
    },
    /// The minimal text of a scalar.
    Literal(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    Equal,
    /// The negation of `Equal`, so it also holds if an operand has no value.
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Matches,
}

impl Filter {
    pub(super) fn accepts<'a>(
        &self,
        value: JsonRef<'a>,
        selection: &mut Selection<'a, '_>,
    ) -> Result<bool, JsonError> {
        selection.budget.spend(VISIT_WORK)?;
        match self {
            Filter::AnyOf(alternatives) => any(alternatives, |tests| {
                any(tests, |test| Ok(!test.accepts(value, selection)?)).map(|fails| !fails)
            }),
            Filter::Exists(operand) => Ok(!operand.values(value, selection)?.is_empty()),
            Filter::Compare(left, relation, right) => {
                let (left, right) =
                    (left.values(value, selection)?, right.values(value, selection)?);
                let Selection { budget, regexes, .. } = selection;
                let holds = any(&left, |left| {
                    any(&right, |right| relation.holds(*left, *right, regexes, budget))
                })?;
                Ok(holds != (*relation == Relation::NotEqual))
            }
        }
    }
}

fn any<T>(items: &[T], test: impl FnMut(&T) -> Result<bool, JsonError>) -> Result<bool, JsonError> {
    items.iter().map(test).find(|result| *result != Ok(false)).unwrap_or(Ok(false))
}

impl Operand {
    fn values<'a: 'v, 'v>(
        &'v self,
        current: JsonRef<'a>,
        selection: &mut Selection<'a, '_>,
    ) -> Result<Rc<[JsonRef<'v>]>, JsonError> {
        match self {
            Operand::Literal(text) => Ok(Rc::new([JsonRef::Text(text)])),
            Operand::Path { is_from_root: true, segments } => selection.values_from_root(segments),
            Operand::Path { segments, .. } => selection.values(current, segments),
        }
    }
}

impl Relation {
    /// `NotEqual` is tested as `Equal`.
    fn holds(
        self,
        left: JsonRef<'_>,
        right: JsonRef<'_>,
        regexes: &mut Regexes,
        budget: &mut Budget,
    ) -> Result<bool, JsonError> {
        budget.spend(VISIT_WORK + 4 * (left.text_len() + right.text_len()))?;
        Ok(match self {
            Relation::Matches => match (left.string(), right.string()) {
                (Some(text), Some(pattern)) => regexes.search(&pattern, &text, budget)?,
                _ => false,
            },
            Relation::Equal | Relation::NotEqual => {
                order(left, right).map_or_else(|| left.equals(right), Ordering::is_eq)
            }
            Relation::Less => order(left, right).is_some_and(Ordering::is_lt),
            Relation::AtMost => order(left, right).is_some_and(Ordering::is_le),
            Relation::Greater => order(left, right).is_some_and(Ordering::is_gt),
            Relation::AtLeast => order(left, right).is_some_and(Ordering::is_ge),
        })
    }
}

/// The order of two scalars of the same type.
fn order(left: JsonRef<'_>, right: JsonRef<'_>) -> Option<Ordering> {
    match (left.kind(), right.kind()) {
        (JsonType::Null, JsonType::Null) => Some(Ordering::Equal),
        (JsonType::Boolean, JsonType::Boolean) => Some(left.boolean().cmp(&right.boolean())),
        (JsonType::String, JsonType::String) => Some(left.string().cmp(&right.string())),
        _ => left.number()?.compare(right.number()?),
    }
}

/// The patterns that an evaluation has compiled. As in Redis, a malformed one matches nothing.
#[derive(Default)]
pub(super) struct Regexes(BTreeMap<Vec<u8>, Option<Regex>>);

impl Regexes {
    fn search(
        &mut self,
        pattern: &[u8],
        text: &[u8],
        budget: &mut Budget,
    ) -> Result<bool, JsonError> {
        /// Patterns can come from the document, so their number needs a bound.
        const KEPT_MAX: usize = 16;
        if !self.0.contains_key(pattern) {
            budget.spend(COMPILE_WORK)?;
            if self.0.len() == KEPT_MAX {
                self.0.clear();
            }
            self.0.insert(pattern.to_vec(), compile(pattern)?);
        }
        let states = if pattern.contains(&b'{') { STATES_MAX } else { pattern.len() };
        budget.spend((text.len() + 1) * states)?;
        Ok(self.0[pattern].as_ref().is_some_and(|it| it.is_match(&String::from_utf8_lossy(text))))
    }
}

/// # Errors
/// If Redis may accept the pattern, but this engine does not.
fn compile(pattern: &[u8]) -> Result<Option<Regex>, JsonError> {
    if pattern.len() > PATTERN_LEN_MAX {
        return Err(JsonError::Regex);
    }
    let mut builder = RegexBuilder::new(&String::from_utf8_lossy(pattern));
    builder.size_limit(REGEX_BYTES_MAX).build().map(Some).or_else(|error| {
        // The error has no other way to tell its kind.
        let text = error.to_string();
        let is_limit = ["limit", "nesting", "not supported"].iter().any(|it| text.contains(it));
        if is_limit { Err(JsonError::Regex) } else { Ok(None) }
    })
}
