//! `load` and `loadstring`, which compile source text only.

use super::redis::push_error;
use crate::script::lua::{Frame, Kind, Outcome, Raise};

/// The work of one call of a reader, in the steps of [`Frame::spend`].
const STEPS_PER_PIECE: usize = 1024;

/// Sets both functions in the table at `table`.
pub fn add(frame: &mut Frame<'_>, table: usize) -> Result<(), Raise> {
    frame.define(table, "load", load)?;
    frame.define(table, "loadstring", load_string)
}

fn has_name(frame: &Frame<'_>) -> Result<bool, Raise> {
    match frame.kind(2) {
        Kind::None | Kind::Nil => Ok(false),
        _ => frame.check_string(2).map(|()| true),
    }
}

/// Compiles the source and chunk name on top of the stack. Returns the function, or nil and the
/// compiler's error.
fn compile(frame: &mut Frame<'_>) -> Outcome {
    if frame.compile()? {
        return Ok(1);
    }
    fail(frame)
}

/// Returns nil and the value on top.
fn fail(frame: &mut Frame<'_>) -> Outcome {
    frame.push_nil()?;
    frame.insert(frame.top() - 1);
    Ok(2)
}

fn load_string(frame: &mut Frame<'_>) -> Outcome {
    frame.check_string(1)?;
    let name = if has_name(frame)? { 2 } else { 1 };
    frame.truncate(2);
    frame.push_copy(1)?;
    frame.push_copy(name)?;
    compile(frame)
}

/// Compiles the pieces that a reader function returns.
fn load(frame: &mut Frame<'_>) -> Outcome {
    let has_name = has_name(frame)?;
    if frame.kind(1) != Kind::Function {
        return Err(frame.wrong_type(1, "function"));
    }
    frame.truncate(if has_name { 2 } else { 1 });
    if !has_name {
        frame.push_bytes(b"=(load)")?;
    }
    let mut text = frame.buffer();
    let piece = 3;
    loop {
        // Check here whether the script was killed. If the reader is a native function, it runs no
        // Lua instruction, so the instruction hook is never called.
        frame.spend(STEPS_PER_PIECE)?;
        frame.push_copy(1)?;
        match frame.call(0, 1, 0) {
            Err(Raise::Top) => return reader_failed(frame),
            result => result?,
        }
        if frame.kind(piece) == Kind::Nil || frame.bytes(piece) == Some(b"") {
            break;
        }
        if !frame.make_string(piece) {
            frame.push_located(b"reader function must return a string")?;
            return reader_failed(frame);
        }
        text.extend(frame.text(piece))?;
        frame.truncate(piece - 1);
    }
    frame.push_buffer(text)?;
    frame.push_copy(2)?;
    compile(frame)
}

/// Returns nil and the error on top of the stack. A string error is wrapped in an error table.
fn reader_failed(frame: &mut Frame<'_>) -> Outcome {
    if let Some(text) = frame.bytes(frame.top()) {
        let text = [b"ERR ", text].concat();
        push_error(frame, &text)?;
    }
    fail(frame)
}
