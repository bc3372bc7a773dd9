//! Lua pattern matching.
//!
//! Lua's own matcher can run without bound and overflow the thread's stack. This one periodically
//! checks whether the script was killed, and limits its recursion depth.

use crate::script::lua::{Frame, Raise};

/// The most captures in a pattern.
const CAPTURES_MAX: usize = 32;
/// The number of bytes that a greedy repetition scans between calls of `Frame::spend`.
const SCANNED_AT_ONCE: usize = 256;

/// The text matched by a parenthesized part of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capture {
    Open { start: usize },
    Position(usize),
    Text { start: usize, end: usize },
}

/// The state of matching one pattern against one text. The pattern ends at its first NUL.
pub struct Matcher<'a> {
    frame: &'a Frame<'a>,
    text: &'a [u8],
    pattern: &'a [u8],
    captures: [Capture; CAPTURES_MAX],
    level: usize,
}

type Matched = Result<Option<usize>, Raise>;

impl<'a> Matcher<'a> {
    #[must_use]
    pub fn new(frame: &'a Frame<'a>, text: &'a [u8], pattern: &'a [u8]) -> Matcher<'a> {
        let captures = [Capture::Position(0); CAPTURES_MAX];
        Matcher { frame, text, pattern, captures, level: 0 }
    }

    /// Matches the pattern at offset `at`, and returns the end of the match.
    ///
    /// # Errors
    /// If the pattern is malformed, or the script is killed.
    pub fn match_at(&mut self, at: usize) -> Matched {
        self.level = 0;
        self.run(at, 0)
    }

    /// The captures of the latest match.
    #[must_use]
    pub fn captures(&self) -> &[Capture] {
        &self.captures[..self.level]
    }

    /// The byte of the pattern at `at`, or zero past its end.
    #[inline]
    fn letter(&self, at: usize) -> u8 {
        self.pattern.get(at).copied().unwrap_or(0)
    }

    /// Matches the pattern from `p` on against the text from `s` on.
    fn run(&mut self, mut s: usize, mut p: usize) -> Matched {
        if self.frame.is_deep() {
            return Err(Raise::here("pattern too complex"));
        }
        loop {
            self.frame.spend(1)?;
            match (self.letter(p), self.letter(p + 1)) {
                (0, _) => return Ok(Some(s)),
                (b'(', b')') => return self.open(s, p + 2, Capture::Position(s)),
                (b'(', _) => return self.open(s, p + 1, Capture::Open { start: s }),
                (b')', _) => return self.close(s, p + 1),
                (b'$', 0) => return Ok((s == self.text.len()).then_some(s)),
                (b'%', b'b') => match self.balanced(s, p + 2)? {
                    Some(end) => (s, p) = (end, p + 4),
                    None => return Ok(None),
                },
                (b'%', b'f') => match self.frontier(s, p + 2)? {
                    Some(next) => p = next,
                    None => return Ok(None),
                },
                (b'%', digit @ b'0'..=b'9') => match self.again(s, digit)? {
                    Some(end) => (s, p) = (end, p + 2),
                    None => return Ok(None),
                },
                _ => {
                    let next = self.class_end(p)?;
                    let fits = s < self.text.len() && self.fits(self.text[s], p, next);
                    match self.letter(next) {
                        b'?' => {
                            if fits && let Some(end) = self.run(s + 1, next + 1)? {
                                return Ok(Some(end));
                            }
                            p = next + 1;
                        }
                        b'*' => return self.most(s, p, next),
                        b'+' if fits => return self.most(s + 1, p, next),
                        b'-' => return self.least(s, p, next),
                        b'+' => return Ok(None),
                        _ if !fits => return Ok(None),
                        _ => (s, p) = (s + 1, next),
                    }
                }
            }
        }
    }

    fn open(&mut self, s: usize, p: usize, capture: Capture) -> Matched {
        if self.level == CAPTURES_MAX {
            return Err(Raise::here("too many captures"));
        }
        self.captures[self.level] = capture;
        self.level += 1;
        let end = self.run(s, p)?;
        if end.is_none() {
            self.level -= 1;
        }
        Ok(end)
    }

    fn close(&mut self, s: usize, p: usize) -> Matched {
        let is_open = |capture: &Capture| matches!(capture, Capture::Open { .. });
        let index = self.captures[..self.level].iter().rposition(is_open);
        let index = index.ok_or_else(|| Raise::here("invalid pattern capture"))?;
        let Capture::Open { start } = self.captures[index] else { return Ok(None) };
        self.captures[index] = Capture::Text { start, end: s };
        let end = self.run(s, p)?;
        if end.is_none() {
            self.captures[index] = Capture::Open { start };
        }
        Ok(end)
    }

    /// `%bxy`: from an x to the y that balances it.
    fn balanced(&mut self, s: usize, p: usize) -> Matched {
        let (begin, end) = (self.letter(p), self.letter(p + 1));
        if begin == 0 || end == 0 {
            return Err(Raise::here("unbalanced pattern"));
        }
        if self.text.get(s) != Some(&begin) {
            return Ok(None);
        }
        let mut open = 1_usize;
        for (at, &byte) in self.text.iter().enumerate().skip(s + 1) {
            if byte == end {
                open -= 1;
                if open == 0 {
                    self.frame.spend(at - s)?;
                    return Ok(Some(at + 1));
                }
            } else if byte == begin {
                open += 1;
            }
        }
        self.frame.spend(self.text.len() - s)?;
        Ok(None)
    }

    /// `%f[set]`: matches between a byte that is not in the set and one that is. Returns where the
    /// pattern continues.
    fn frontier(&self, s: usize, p: usize) -> Matched {
        if self.letter(p) != b'[' {
            return Err(Raise::here("missing '[' after '%f' in pattern"));
        }
        let next = self.class_end(p)?;
        let before = if s == 0 { 0 } else { self.text[s - 1] };
        let after = self.text.get(s).copied().unwrap_or(0);
        let is_here = !self.in_set(before, p, next - 1) && self.in_set(after, p, next - 1);
        Ok(is_here.then_some(next))
    }

    /// `%1`: a back-reference to an earlier capture.
    fn again(&self, s: usize, digit: u8) -> Matched {
        let index = usize::from(digit).wrapping_sub(usize::from(b'1'));
        match self.captures().get(index) {
            Some(&Capture::Text { start, end }) => {
                self.frame.spend((end - start) / 16)?;
                let is_same = self.text[s..].starts_with(&self.text[start..end]);
                Ok(is_same.then_some(s + end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => Err(Raise::here("invalid capture index")),
        }
    }

    /// Greedy repetition, which backtracks until the rest of the pattern matches.
    fn most(&mut self, s: usize, p: usize, next: usize) -> Matched {
        let rest = &self.text[s.min(self.text.len())..];
        let mut count = 0;
        for part in rest.chunks(SCANNED_AT_ONCE) {
            let fitting = part.iter().take_while(|&&byte| self.fits(byte, p, next)).count();
            self.frame.spend(fitting * (next - p))?;
            count += fitting;
            if fitting < part.len() {
                break;
            }
        }
        loop {
            if let Some(end) = self.run(s + count, next + 1)? {
                return Ok(Some(end));
            }
            if count == 0 {
                return Ok(None);
            }
            count -= 1;
        }
    }

    /// Lazy repetition: as few bytes as let the rest of the pattern match.
    fn least(&mut self, mut s: usize, p: usize, next: usize) -> Matched {
        loop {
            if let Some(end) = self.run(s, next + 1)? {
                return Ok(Some(end));
            }
            self.frame.spend(next - p)?;
            if s >= self.text.len() || !self.fits(self.text[s], p, next) {
                return Ok(None);
            }
            s += 1;
        }
    }

    /// Where the single-byte class at `p` ends.
    fn class_end(&self, p: usize) -> Result<usize, Raise> {
        match self.letter(p) {
            b'%' if self.letter(p + 1) == 0 => {
                Err(Raise::here("malformed pattern (ends with '%')"))
            }
            b'%' => Ok(p + 2),
            b'[' => {
                let mut at = p + 1 + usize::from(self.letter(p + 1) == b'^');
                loop {
                    let byte = self.letter(at);
                    if byte == 0 {
                        return Err(Raise::here("malformed pattern (missing ']')"));
                    }
                    at += 1;
                    if byte == b'%' && self.letter(at) != 0 {
                        at += 1;
                    }
                    if self.letter(at) == b']' {
                        self.frame.spend(at - p)?;
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(p + 1),
        }
    }

    /// Whether a byte is of the class from `p` to `next`.
    #[inline]
    fn fits(&self, byte: u8, p: usize, next: usize) -> bool {
        match self.pattern[p] {
            b'.' => true,
            b'%' => is_class(byte, self.pattern[p + 1]),
            b'[' => self.in_set(byte, p, next - 1),
            other => other == byte,
        }
    }

    /// Whether a byte is in the set between the brackets at `p` and `end`.
    fn in_set(&self, byte: u8, p: usize, end: usize) -> bool {
        let is_negated = self.pattern[p + 1] == b'^';
        let mut at = p + 1 + usize::from(is_negated);
        while at < end {
            let found = match self.pattern[at] {
                b'%' => {
                    at += 1;
                    is_class(byte, self.letter(at))
                }
                low if self.pattern[at + 1] == b'-' && at + 2 < end => {
                    at += 2;
                    (low..=self.pattern[at]).contains(&byte)
                }
                other => other == byte,
            };
            if found {
                return !is_negated;
            }
            at += 1;
        }
        is_negated
    }
}

/// Whether a byte is in a class such as `%a`. An upper-case letter negates the class, and any other
/// byte matches itself.
fn is_class(byte: u8, class: u8) -> bool {
    let is_member = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_member != class.is_ascii_uppercase()
}
