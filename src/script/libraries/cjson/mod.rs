//! The `cjson` library: JSON encoding and decoding.

mod decode;
mod encode;
mod number;

use std::cell::Cell;

use super::change;
use crate::script::arguments::excerpt;
use crate::script::lua::{Frame, Kind, Outcome, Pushed, Raise, SETTINGS};

/// Indexes into the settings array.
mod setting {
    pub const SPARSE_CONVERT: usize = 0;
    pub const SPARSE_RATIO: usize = 1;
    pub const SPARSE_SAFE: usize = 2;
    pub const ENCODE_DEPTH: usize = 3;
    pub const DECODE_DEPTH: usize = 4;
    pub const PRECISION: usize = 5;
    pub const KEEP_BUFFER: usize = 6;
    pub const ENCODE_INVALID: usize = 7;
    pub const DECODE_INVALID: usize = 8;
    pub const MARK_ARRAYS: usize = 9;
}

/// The field of a metatable that makes `encode` write its table as an array, even an empty one.
const ARRAY_MARK: &str = "__is_cjson_array";

pub const DEFAULTS: [i32; SETTINGS] = [0, 2, 10, 1000, 1000, 14, 1, 0, 1, 0, 0, 0];
const PRECISION_MAX: i32 = 14;

/// Pushes the global instance of the library.
pub fn push(frame: &mut Frame<'_>) -> Pushed {
    frame.push_json_settings(DEFAULTS)?;
    instantiate(frame)
}

/// Replaces the settings on top by an instance of the library that uses them.
fn instantiate(frame: &mut Frame<'_>) -> Pushed {
    let settings = frame.top();
    frame.push_table(0, 16)?;
    let table = frame.top();
    bind(frame, "encode", encode::encode)?;
    bind(frame, "decode", decode::decode)?;
    bind(frame, "encode_sparse_array", |frame| {
        allow_arguments(frame, 3)?;
        choose(frame, 1, setting::SPARSE_CONVERT, &[])?;
        set_number(frame, 2, setting::SPARSE_RATIO, 0, i32::MAX)?;
        set_number(frame, 3, setting::SPARSE_SAFE, 0, i32::MAX)?;
        Ok(3)
    })?;
    bind(frame, "encode_max_depth", |f| number(f, setting::ENCODE_DEPTH, i32::MAX))?;
    bind(frame, "decode_max_depth", |f| number(f, setting::DECODE_DEPTH, i32::MAX))?;
    bind(frame, "encode_number_precision", |f| number(f, setting::PRECISION, PRECISION_MAX))?;
    bind(frame, "encode_keep_buffer", |f| choice(f, setting::KEEP_BUFFER, &[]))?;
    bind(frame, "encode_invalid_numbers", |f| {
        choice(f, setting::ENCODE_INVALID, &["off", "on", "null"])
    })?;
    bind(frame, "decode_invalid_numbers", |f| choice(f, setting::DECODE_INVALID, &["off", "on"]))?;
    bind(frame, "decode_array_with_array_mt", |f| choice(f, setting::MARK_ARRAYS, &["off", "on"]))?;
    frame.define(table, "new", |frame| {
        frame.push_settings(DEFAULTS)?;
        instantiate(frame)?;
        Ok(1)
    })?;
    frame.push_null()?;
    frame.set_field(table, "null")?;
    frame.describe(table, &[("_NAME", "cjson"), ("_VERSION", "2.1.0")])?;
    frame.replace(settings);
    Ok(())
}

/// Adds a function to the top table, bound to the settings just below that table.
fn bind<F>(frame: &mut Frame<'_>, name: &str, function: F) -> Pushed
where
    F: Fn(&mut Frame<'_>) -> Outcome + Copy,
{
    let table = frame.top();
    frame.push_bound(function, table - 1)?;
    frame.set_field(table, name)
}

/// Rejects more than `most` arguments, and pads missing ones with nil.
fn allow_arguments(frame: &mut Frame<'_>, most: usize) -> Result<(), Raise> {
    if frame.top() > most {
        return Err(Raise::argument(most + 1, "found too many arguments"));
    }
    while frame.top() < most {
        frame.push_nil()?;
    }
    Ok(())
}

fn number(frame: &mut Frame<'_>, index: usize, most: i32) -> Outcome {
    allow_arguments(frame, 1)?;
    set_number(frame, 1, index, 1, most)?;
    Ok(1)
}

fn choice(frame: &mut Frame<'_>, index: usize, words: &[&str]) -> Outcome {
    allow_arguments(frame, 1)?;
    choose(frame, 1, index, words)?;
    Ok(1)
}

/// Changes a numeric setting if the argument is given, and pushes its current value.
fn set_number(
    frame: &mut Frame<'_>,
    argument: usize,
    index: usize,
    least: i32,
    most: i32,
) -> Result<(), Raise> {
    if frame.kind(argument) != Kind::Nil {
        let value = frame.integer_argument(argument)? as i32;
        if !(least..=most).contains(&value) {
            let text = format!("expected integer between {least} and {most}");
            return Err(Raise::argument(1, text));
        }
        change(frame.settings(), index, value);
    }
    frame.push_number(f64::from(frame.settings().get()[index]))?;
    Ok(())
}

/// Changes a setting to false, true or one of several keywords, which stand for 0, 1 and so on.
/// Pushes its current value.
fn choose(
    frame: &mut Frame<'_>,
    argument: usize,
    index: usize,
    words: &[&str],
) -> Result<(), Raise> {
    match frame.kind(argument) {
        Kind::Nil => {}
        Kind::Boolean => change(frame.settings(), index, i32::from(frame.truth(argument))),
        _ => {
            frame.check_string(argument)?;
            let word = frame.text(argument);
            let chosen = words.iter().position(|known| known.as_bytes() == word);
            let chosen = chosen.ok_or_else(|| {
                let word = excerpt(word);
                Raise::argument(argument, format!("invalid option '{word}'"))
            })?;
            change(frame.settings(), index, chosen as i32);
        }
    }
    match Cell::get(frame.settings())[index] {
        value @ 0..=1 => frame.push_bool(value == 1)?,
        value => frame.push_bytes(words[value as usize].as_bytes())?,
    }
    Ok(())
}
