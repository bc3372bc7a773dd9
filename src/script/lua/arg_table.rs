//! The KEYS and ARGV tables. They are reused between scripts, because creating and collecting a
//! table takes longer than many scripts.

use std::os::raw::c_int;

use mlua_sys as ffi;

use super::frame::{Frame, Pushed};
use super::native::Raise;
use super::state::{BOTTOM_HAS_ROOM, Chunk};
use crate::resp::RawRequest;

/// A table that held more arguments than this is not reused, because it would keep its memory.
const KEPT_MAX: usize = 16;

/// A reusable global table of a script's keys or arguments.
pub struct ArgTable {
    name: &'static str,
    /// The contents of the read-only globals table.
    globals: Chunk,
    /// Always a table, and empty between scripts.
    table: Chunk,
}

impl ArgTable {
    pub fn new(frame: &mut Frame<'_>, globals: Chunk, name: &'static str) -> ArgTable {
        ArgTable::add(frame, globals, name).expect(BOTTOM_HAS_ROOM)
    }

    fn add(frame: &mut Frame<'_>, globals: Chunk, name: &'static str) -> Result<ArgTable, Raise> {
        frame.push_chunk(globals)?;
        let at = frame.top();
        frame.push_table(0, 0)?;
        frame.push_copy(at + 1)?;
        frame.set_field(at, name)?;
        let table = frame.keep();
        frame.truncate(at - 1);
        Ok(ArgTable { name, globals, table })
    }

    /// Fills the table with the arguments, and pushes it.
    #[inline]
    pub fn fill(&self, frame: &mut Frame<'_>, args: RawRequest<'_>) -> Pushed {
        frame.push_chunk(self.table)?;
        for (index, arg) in (1..).zip(args.args()) {
            frame.push_bytes(arg)?;
            // SAFETY: the table is just below the argument, and raw access calls no metamethod.
            unsafe { ffi::lua_rawseti_(frame.state, -2, index) };
        }
        Ok(())
    }

    /// Removes `count` arguments from the table, and empties the frame. If the script has added
    /// entries of its own, the table is replaced.
    #[inline]
    pub fn clear(&mut self, frame: &mut Frame<'_>, count: usize) {
        frame.truncate(0);
        assert!(frame.reserve(3), "{BOTTOM_HAS_ROOM}");
        let state = frame.state;
        // SAFETY: there is room for the table, a key and a value. No metamethod is called.
        let is_clean = count <= KEPT_MAX
            && unsafe {
                ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, self.table.0);
                for index in 1..=count as c_int {
                    ffi::lua_pushnil(state);
                    ffi::lua_rawseti_(state, -2, index);
                }
                ffi::lua_pushnil(state);
                ffi::lua_next(state, -2) == 0 && ffi::lua_getmetatable(state, -1) == 0
            };
        frame.truncate(0);
        if !is_clean {
            // SAFETY: the reference came from `keep`, and is replaced below.
            unsafe { ffi::luaL_unref(state, ffi::LUA_REGISTRYINDEX, self.table.0) };
            *self = ArgTable::new(frame, self.globals, self.name);
        }
    }
}
