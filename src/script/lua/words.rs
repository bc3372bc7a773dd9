//! KEYS and ARGV. The next script gets the same table: to make it, and to collect it, takes longer
//! than many a script.

use std::os::raw::c_int;

use mlua_sys as ffi;

use super::frame::{Frame, Pushed};
use super::native::Raise;
use super::state::{BOTTOM_HAS_ROOM, Chunk};
use crate::resp::RawRequest;

/// A table that had more words is not kept.
const KEPT_MAX: usize = 16;

/// A global that holds a script's words.
pub struct WordTable {
    name: &'static str,
    /// The table behind the globals.
    globals: Chunk,
    /// Always a table, and empty between scripts.
    table: Chunk,
}

impl WordTable {
    pub fn new(frame: &mut Frame<'_>, globals: Chunk, name: &'static str) -> WordTable {
        WordTable::add(frame, globals, name).expect(BOTTOM_HAS_ROOM)
    }

    fn add(frame: &mut Frame<'_>, globals: Chunk, name: &'static str) -> Result<WordTable, Raise> {
        frame.push_chunk(globals)?;
        let at = frame.top();
        frame.push_table(0, 0)?;
        frame.push_copy(at + 1)?;
        frame.set_field(at, name)?;
        let table = frame.keep();
        frame.truncate(at - 1);
        Ok(WordTable { name, globals, table })
    }

    /// Puts words into the table, and adds it to the frame.
    #[inline]
    pub fn fill(&self, frame: &mut Frame<'_>, words: RawRequest<'_>) -> Pushed {
        frame.push_chunk(self.table)?;
        for (index, word) in (1..).zip(words.args()) {
            frame.push_bytes(word)?;
            // SAFETY: the table is below the word, and its metatable is not asked.
            unsafe { ffi::lua_rawseti_(frame.state, -2, index) };
        }
        Ok(())
    }

    /// Takes so many words out again. If the script has left something of its own there, the next
    /// one gets another table. Empties the frame.
    #[inline]
    pub fn clear(&mut self, frame: &mut Frame<'_>, count: usize) {
        frame.truncate(0);
        assert!(frame.reserve(3), "{BOTTOM_HAS_ROOM}");
        let state = frame.state;
        // SAFETY: there is room for the table, a key and a value. Its metatable is not asked.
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
            // SAFETY: the number is one that `keep` gave, and is replaced below.
            unsafe { ffi::luaL_unref(state, ffi::LUA_REGISTRYINDEX, self.table.0) };
            *self = WordTable::new(frame, self.globals, self.name);
        }
    }
}
