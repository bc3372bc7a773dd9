//! The sandbox of scripts: read-only globals.

use super::arguments::excerpt;
use super::libraries::{bits, cjson, cmsgpack, load, math, os, redis, strings, structs};
use super::lua::{Frame, Guard, Kind, Outcome, Pushed, Raise};

/// Pushes a library's table.
type Push = fn(&mut Frame<'_>) -> Pushed;

/// The standard Lua functions that scripts get, each with its guard.
const BASE: &[(&str, Option<Guard>)] = &[
    ("assert", None),
    ("collectgarbage", None),
    ("error", None),
    ("gcinfo", None),
    ("getmetatable", Some(Guard::GetMetatable)),
    ("ipairs", None),
    ("next", Some(Guard::Reads)),
    ("pcall", Some(Guard::Pcall)),
    ("rawequal", None),
    ("rawget", Some(Guard::Reads)),
    ("rawset", Some(Guard::Writes)),
    ("select", None),
    ("setmetatable", Some(Guard::Writes)),
    ("tonumber", Some(Guard::ToNumber)),
    ("tostring", Some(Guard::ToString)),
    ("type", None),
    ("unpack", Some(Guard::Unpack)),
    ("xpcall", Some(Guard::Xpcall)),
    ("_VERSION", None),
];

/// The functions of `table` that would bypass read-only proxies.
const TABLE: &[(&str, Guard)] = &[
    ("foreach", Guard::Reads),
    ("insert", Guard::Insert),
    ("remove", Guard::Writes),
    ("setn", Guard::Writes),
    ("sort", Guard::Writes),
];

const COROUTINE: &[(&str, Guard)] = &[("resume", Guard::Resumes), ("wrap", Guard::Wraps)];

/// Replaces the globals of a new interpreter by the sandbox for EVAL scripts, or for functions if
/// `for_scripts` is false. Leaves the error handler on the stack, and above it the contents of the
/// globals, to which KEYS and ARGV are added.
pub fn set_up(frame: &mut Frame<'_>, for_scripts: bool) -> Pushed {
    frame.truncate(0);
    frame.push_globals()?;
    let old = frame.top();
    frame.push_table(0, 40)?;
    let new = frame.top();
    for (name, guard) in BASE {
        frame.push_field(old, name.as_bytes())?;
        if let Some(guard) = guard {
            frame.guard(*guard)?;
        }
        frame.set_field(new, name)?;
    }
    frame.push_field(old, b"next")?;
    frame.push_field(new, b"next")?;
    frame.push_nil()?;
    frame.guard_pairs();
    frame.set_field(new, "pairs")?;
    load::add(frame, new)?;

    patch(frame, old, "string", &[], strings::patch)?;
    patch(frame, old, "math", &[], math::patch)?;
    patch(frame, old, "table", TABLE, |_, _| Ok(()))?;
    patch(frame, old, "coroutine", COROUTINE, |_, _| Ok(()))?;
    show_string_metatable(frame, old)?;
    for name in ["string", "math", "table", "coroutine"] {
        frame.push_nil()?;
        frame.push_field(old, name.as_bytes())?;
        frame.protect()?;
        frame.set_field(new, name)?;
    }
    let libraries: [(&str, Push); 6] = [
        ("cjson", cjson::push),
        ("cmsgpack", cmsgpack::push),
        ("struct", structs::push),
        ("bit", bits::push),
        ("os", os::push),
        ("redis", redis::push),
    ];
    for (name, push) in libraries {
        frame.push_nil()?;
        push(frame)?;
        if for_scripts && name == "redis" {
            redis::add_debugging(frame)?;
        }
        frame.protect()?;
        frame.set_field(new, name)?;
    }
    add_server_alias(frame, new)?;
    if for_scripts {
        for name in ["__redis__err__handler", "__server__err__handler"] {
            frame.push_function(handle_error)?;
            frame.set_field(new, name)?;
        }
    }
    close(frame, new)
}

/// Makes the table `redis` available under Valkey's name for it.
pub fn add_server_alias(frame: &mut Frame<'_>, globals: usize) -> Pushed {
    frame.push_field(globals, b"redis")?;
    frame.set_field(globals, "server")
}

/// Installs the table at `new` as the read-only globals.
fn close(frame: &mut Frame<'_>, new: usize) -> Pushed {
    refuse_others(frame, new)?;
    frame.push_table(0, 1)?;
    let metatable = frame.top();
    frame.push_function(refuse_unknown)?;
    frame.set_field(metatable, "__index")?;
    frame.push_nil()?;
    frame.push_copy(metatable)?;
    frame.protect()?;
    frame.push_copy(new)?;
    frame.protect()?;
    let globals = frame.top();
    frame.push_copy(globals)?;
    frame.set_field(new, "_G")?;
    frame.set_globals();
    frame.truncate(new);
    frame.push_function(|frame| {
        // The handler allocates, and must also work for a script that has hit the memory limit.
        frame.lift_memory_limit();
        handle_error(frame)
    })?;
    frame.replace(new - 1);
    Ok(())
}

/// Makes reading a missing key of the table an error.
pub fn refuse_others(frame: &mut Frame<'_>, table: usize) -> Pushed {
    frame.push_table(0, 1)?;
    frame.push_function(refuse_unknown)?;
    frame.set_field(frame.top() - 1, "__index")?;
    frame.set_metatable(table);
    Ok(())
}

/// Replaces functions of one of Lua's own libraries.
fn patch(
    frame: &mut Frame<'_>,
    globals: usize,
    library: &str,
    guards: &[(&str, Guard)],
    replace: fn(&mut Frame<'_>, usize) -> Pushed,
) -> Pushed {
    frame.push_field(globals, library.as_bytes())?;
    let table = frame.top();
    for (name, guard) in guards {
        frame.push_field(table, name.as_bytes())?;
        frame.guard(*guard)?;
        frame.set_field(table, name)?;
    }
    replace(frame, table)?;
    frame.truncate(table - 1);
    Ok(())
}

/// Makes `getmetatable` return a read-only copy of the metatable that all strings share.
fn show_string_metatable(frame: &mut Frame<'_>, globals: usize) -> Pushed {
    frame.push_string_metatable()?;
    let metatable = frame.top();
    frame.push_nil()?;
    frame.push_table(0, 1)?;
    frame.push_nil()?;
    frame.push_field(globals, b"string")?;
    frame.protect()?;
    frame.set_field(frame.top() - 1, "__index")?;
    frame.protect()?;
    frame.set_field(metatable, "__metatable")?;
    frame.truncate(metatable - 1);
    Ok(())
}

fn refuse_unknown(frame: &mut Frame<'_>) -> Outcome {
    frame.make_string(2);
    let name = excerpt(frame.bytes(2).unwrap_or(b"(null)"));
    Err(Raise::here(format!("Script attempted to access nonexistent global variable '{name}'")))
}

/// The error handler: converts an error to a table, and records its location.
fn handle_error(frame: &mut Frame<'_>) -> Outcome {
    let is_plain_table = frame.kind(1) == Kind::Table && !frame.has_metatable(1)?;
    if !is_plain_table {
        let text = match frame.kind(1) {
            Kind::Table => {
                frame.push_field(1, b"err")?;
                frame.bytes(frame.top()).unwrap_or(b"ERR unknown error").to_vec()
            }
            Kind::Boolean => format!("ERR {}", frame.truth(1)).into_bytes(),
            _ if frame.make_string(1) => [b"ERR ", frame.text(1)].concat(),
            _ => format!("ERR {}", frame.type_name(1)).into_bytes(),
        };
        frame.truncate(0);
        redis::push_error(frame, &text)?;
    }
    frame.truncate(1);
    let place = frame.place(1).filter(|(source, _)| source != b"=[C]").or_else(|| frame.place(2));
    if let Some((source, line)) = place {
        frame.push_bytes(&source)?;
        frame.set_field(1, "source")?;
        frame.push_number(f64::from(line))?;
        frame.set_field(1, "line")?;
    }
    Ok(1)
}
