//! Replacements for the `string` functions whose Lua versions can use unbounded time or memory:
//! pattern matching and `rep`.

mod pattern;

use super::change;
use crate::script::lua::{Buffer, Frame, Kind, Outcome, Pushed, Raise, SETTINGS};
use pattern::{Capture, Matcher};

/// Replaces functions of the library at `table`.
pub fn patch(frame: &mut Frame<'_>, table: usize) -> Pushed {
    frame.define(table, "find", |frame| search(frame, true))?;
    frame.define(table, "match", |frame| search(frame, false))?;
    frame.define(table, "gmatch", each_match)?;
    frame.define(table, "gfind", each_match)?;
    frame.define(table, "gsub", substitute)?;
    frame.define(table, "rep", repeat)
}

/// The metacharacters of Lua patterns.
const SPECIAL: &[u8] = b"^$*+?.([%-";

/// A pattern ends at its first NUL.
fn up_to_zero(pattern: &[u8]) -> &[u8] {
    pattern.split(|&byte| byte == 0).next().unwrap_or_default()
}

fn check_strings(frame: &Frame<'_>) -> Result<(), Raise> {
    frame.check_string(1)?;
    frame.check_string(2)
}

/// `find` and `match`.
fn search(frame: &mut Frame<'_>, finds: bool) -> Outcome {
    check_strings(frame)?;
    let first = frame.integer_or(3, 1)?;
    let is_plain = finds && frame.truth(4);
    let text = frame.text(1);
    let pattern = frame.text(2);
    let first = if first < 0 { first + text.len() as i64 + 1 } else { first };
    let first = (first.max(1) as usize - 1).min(text.len());
    let letters = up_to_zero(pattern);
    if is_plain || (finds && !letters.iter().any(|byte| SPECIAL.contains(byte))) {
        return match position(frame, &text[first..], pattern)? {
            Some(at) => {
                frame.push_number((first + at + 1) as f64)?;
                frame.push_number((first + at + pattern.len()) as f64)?;
                Ok(2)
            }
            None => nothing(frame),
        };
    }
    let (letters, is_anchored) = match letters.strip_prefix(b"^") {
        Some(rest) => (rest, true),
        None => (letters, false),
    };
    let mut matcher = Matcher::new(frame, text, letters);
    for at in first..=text.len() {
        if let Some(end) = matcher.match_at(at)? {
            if !finds {
                return push_captures(frame, text, matcher.captures(), Some((at, end)));
            }
            frame.push_number(at as f64 + 1.0)?;
            frame.push_number(end as f64)?;
            return Ok(2 + push_captures(frame, text, matcher.captures(), None)?);
        }
        if is_anchored {
            break;
        }
    }
    nothing(frame)
}

fn nothing(frame: &Frame<'_>) -> Outcome {
    frame.push_nil()?;
    Ok(1)
}

fn position(frame: &Frame<'_>, text: &[u8], part: &[u8]) -> Result<Option<usize>, Raise> {
    let Some((&first, rest)) = part.split_first() else { return Ok(Some(0)) };
    let mut from = 0;
    while let Some(skipped) = text[from..].iter().position(|&byte| byte == first) {
        let at = from + skipped;
        if text[at + 1..].starts_with(rest) {
            return Ok(Some(at));
        }
        frame.spend(skipped + 1 + rest.len() / 16)?;
        from = at + 1;
    }
    Ok(None)
}

/// Pushes the captures, or the whole match if the pattern has none.
fn push_captures(
    frame: &Frame<'_>,
    text: &[u8],
    captures: &[Capture],
    whole: Option<(usize, usize)>,
) -> Outcome {
    frame.ensure_stack(captures.len() + 1, "too many captures")?;
    if let ([], Some((start, end))) = (captures, whole) {
        frame.push_bytes(&text[start..end])?;
        return Ok(1);
    }
    for &capture in captures {
        push_capture(frame, text, capture)?;
    }
    Ok(captures.len())
}

fn push_capture(frame: &Frame<'_>, text: &[u8], capture: Capture) -> Result<(), Raise> {
    match capture {
        Capture::Open { .. } => return Err(Raise::here("unfinished capture")),
        Capture::Position(at) => frame.push_number(at as f64 + 1.0)?,
        Capture::Text { start, end } => frame.push_bytes(&text[start..end])?,
    }
    Ok(())
}

/// `gmatch`: a function that finds the next match at each call.
fn each_match(frame: &mut Frame<'_>) -> Outcome {
    check_strings(frame)?;
    frame.truncate(2);
    frame.push_settings([0; SETTINGS])?;
    frame.insert(1);
    frame.bind(next_match, 3);
    Ok(1)
}

/// The iterator of `gmatch`. Its search position is stored in the first two settings.
fn next_match(frame: &mut Frame<'_>) -> Outcome {
    frame.truncate(0);
    frame.push_bound_value(2)?;
    frame.push_bound_value(3)?;
    let [low, high, ..] = frame.settings().get();
    let from = (i64::from(high) << 31 | i64::from(low)) as usize;
    let text = frame.text(1);
    let mut matcher = Matcher::new(frame, text, up_to_zero(frame.text(2)));
    for at in from..=text.len() {
        if let Some(end) = matcher.match_at(at)? {
            let next = if end == at { end + 1 } else { end };
            change(frame.settings(), 0, (next & 0x7fff_ffff) as i32);
            change(frame.settings(), 1, (next >> 31) as i32);
            return push_captures(frame, text, matcher.captures(), Some((at, end)));
        }
    }
    Ok(0)
}

/// A match that is to be replaced.
struct Found {
    start: usize,
    end: usize,
    captures: Vec<Capture>,
}

/// `gsub`.
fn substitute(frame: &mut Frame<'_>) -> Outcome {
    check_strings(frame)?;
    match frame.kind(3) {
        Kind::Number => frame.check_string(3)?,
        Kind::String | Kind::Table | Kind::Function => {}
        _ => return Err(Raise::argument(3, "string/function/table expected")),
    }
    let len = frame.text(1).len();
    let most = frame.integer_or(4, len as i64 + 1)?;
    let is_anchored = frame.text(2).starts_with(b"^");
    let letters = usize::from(is_anchored)..up_to_zero(frame.text(2)).len();
    let mut out = frame.buffer();
    let mut at = 0;
    let mut count = 0;
    while count < most {
        let found = {
            let pattern = &frame.text(2)[letters.clone()];
            let mut matcher = Matcher::new(frame, frame.text(1), pattern);
            matcher.match_at(at)?.map(|end| Found {
                start: at,
                end,
                captures: matcher.captures().to_vec(),
            })
        };
        let end = found.as_ref().map(|found| found.end);
        if let Some(found) = found {
            count += 1;
            replace(frame, &mut out, &found)?;
        }
        match end {
            Some(end) if end > at => at = end,
            _ if at < len => {
                out.extend(&frame.text(1)[at..=at])?;
                at += 1;
            }
            _ => break,
        }
        if is_anchored {
            break;
        }
    }
    out.extend(&frame.text(1)[at..])?;
    frame.push_buffer(out)?;
    frame.push_number(count as f64)?;
    Ok(2)
}

/// Writes the replacement for one match.
fn replace(frame: &mut Frame<'_>, out: &mut Buffer<'_>, found: &Found) -> Result<(), Raise> {
    let base = frame.top();
    let whole = (found.start, found.end);
    match frame.kind(3) {
        Kind::Function => {
            frame.push_copy(3)?;
            let captures = push_captures(frame, frame.text(1), &found.captures, Some(whole))?;
            frame.call(captures, 1, 0)?;
        }
        Kind::Table => {
            frame.push_copy(3)?;
            let first = &found.captures[..found.captures.len().min(1)];
            push_captures(frame, frame.text(1), first, Some(whole))?;
            frame.index()?;
        }
        _ => return write_template(frame, out, found),
    }
    let result = frame.top();
    if !frame.truth(result) {
        out.extend(&frame.text(1)[found.start..found.end])?;
    } else if frame.make_string(result) {
        out.extend(frame.text(result))?;
    } else {
        let name = frame.type_name(result);
        return Err(Raise::here(format!("invalid replacement value (a {name})")));
    }
    frame.truncate(base);
    Ok(())
}

/// Writes the replacement, with `%0` to `%9` for what was matched.
fn write_template(frame: &Frame<'_>, out: &mut Buffer<'_>, found: &Found) -> Result<(), Raise> {
    let text = frame.text(1);
    let mut template = frame.text(3).iter();
    frame.spend(template.len())?;
    let whole = Capture::Text { start: found.start, end: found.end };
    while let Some(&byte) = template.next() {
        let digit = match byte {
            b'%' => template.next().copied().unwrap_or(0),
            _ => {
                out.extend(&[byte])?;
                continue;
            }
        };
        let capture = match digit {
            b'0' => whole,
            b'1' if found.captures.is_empty() => whole,
            b'1'..=b'9' => {
                let capture = found.captures.get(usize::from(digit - b'1'));
                *capture.ok_or_else(|| Raise::here("invalid capture index"))?
            }
            other => {
                out.extend(&[other])?;
                continue;
            }
        };
        match capture {
            Capture::Text { start, end } => out.extend(&text[start..end])?,
            Capture::Position(at) => out.extend((at + 1).to_string().as_bytes())?,
            Capture::Open { .. } => return Err(Raise::here("unfinished capture")),
        }
    }
    Ok(())
}

fn repeat(frame: &mut Frame<'_>) -> Outcome {
    frame.check_string(1)?;
    let times = frame.integer_argument(2)? as i32;
    let text = frame.text(1);
    let times = if text.is_empty() { 0 } else { times.max(0) as usize };
    // The result exists twice: in Rust and in the interpreter.
    frame.afford(text.len().saturating_mul(times).saturating_mul(2))?;
    frame.push_bytes(&text.repeat(times))?;
    Ok(1)
}
