//! Tables that scripts can read and not change, and the functions of Lua's own libraries that would
//! not respect them or are not safe.
//!
//! Such a table is an empty one whose metatable shows the contents and refuses changes. Functions
//! that look past metatables are replaced by ones that look for that first. What is not handed such
//! a table gets on to the original, in place.
//!
//! All functions here are called by the interpreter like its own: they have nothing to drop, so its
//! errors may pass over them.

use std::os::raw::{c_int, c_void};
use std::ptr;

use mlua_sys as ffi;
use mlua_sys::{lua_CFunction, lua_State};

use super::frame::{Frame, Kind, Pushed};
use super::native::Raise;
use super::numbers;
use super::shared::Shared;

/// Its address is the key under which a metatable has the contents.
static CONTENTS: u8 = 0;
const READONLY: &std::ffi::CStr = c"Attempt to modify a readonly table";
/// More values than this never fit on the stack.
const VALUES_MAX: i64 = 8_000;
/// The lowest position for `table.insert`. Lua moves every index from the position on, present or
/// not, in a loop that nothing can interrupt.
const POSITION_MIN: c_int = -(1 << 16);

/// What a function of Lua's own is replaced by.
#[derive(Clone, Copy)]
pub enum Guard {
    /// It may change the table it gets first.
    Writes,
    /// It looks into the table it gets first.
    Reads,
    /// It makes a function that resumes a coroutine.
    Wraps,
    /// It resumes a coroutine.
    Resumes,
    /// `table.insert`.
    Insert,
    GetMetatable,
    Pairs,
    Unpack,
    Pcall,
    Xpcall,
    ToNumber,
    ToString,
}

impl Guard {
    fn function(self) -> lua_CFunction {
        match self {
            Guard::Writes => writes,
            Guard::Reads => reads,
            Guard::Wraps => wraps,
            Guard::Resumes => resumes,
            Guard::GetMetatable => get_metatable,
            Guard::Pairs => pairs,
            Guard::Unpack => unpack,
            Guard::Insert => insert,
            Guard::Pcall => pcall,
            Guard::Xpcall => xpcall,
            Guard::ToNumber => numbers::to_number,
            Guard::ToString => numbers::to_string,
        }
    }
}

impl Frame<'_> {
    /// Replaces the function on top, one of Lua's own, by one that takes care.
    ///
    /// # Panics
    /// If it is none of Lua's own.
    pub fn guard(&mut self, guard: Guard) -> Pushed {
        let state = self.state();
        let top = self.top();
        // SAFETY: there is a function on top; its address takes the place of the function.
        unsafe {
            let original = ffi::lua_tocfunction(state, top as c_int).expect("a function in C");
            ffi::lua_settop(state, top as c_int - 1);
            self.push_mark(original as *const c_void)?;
            ffi::lua_pushcclosure(state, guard.function(), 1);
        }
        Ok(())
    }

    /// Replaces `pairs` on top; below it is the `next` that takes care, and `next` below that. All
    /// three go.
    pub fn guard_pairs(&mut self) {
        assert!(self.top() >= 3, "there are the functions to choose from");
        self.truncate(self.top() - 1);
        // SAFETY: both are on top.
        unsafe { ffi::lua_pushcclosure(self.state(), Guard::Pairs.function(), 2) }
    }

    /// Makes a read-only table of the one on top. What is below it, a table or nothing, is what
    /// scripts see as its metatable, and goes.
    pub fn protect(&mut self) -> Pushed {
        let contents = self.top();
        assert!(contents >= 2, "there is what scripts see as metatable");
        self.push_table(0, 0)?;
        self.push_table(0, 4)?;
        let metatable = self.top();
        self.push_copy(contents)?;
        self.set_field(metatable, "__index")?;
        self.room()?;
        // SAFETY: there is room, and a table at `metatable`.
        unsafe {
            ffi::lua_pushcclosure(self.state(), refuse, 0);
        }
        self.set_field(metatable, "__newindex")?;
        self.push_copy(contents - 1)?;
        self.set_field(metatable, "__metatable")?;
        self.push_mark((&raw const CONTENTS).cast())?;
        self.push_copy(contents)?;
        self.set(metatable)?;
        // SAFETY: the metatable is on top, the new table below it.
        unsafe { ffi::lua_setmetatable(self.state(), metatable as c_int - 1) };
        self.replace(contents - 1);
        self.truncate(contents - 1);
        Ok(())
    }

    /// Makes the table on top what scripts see as their globals.
    pub fn set_globals(&mut self) {
        assert!(self.top() > 0, "there is a table");
        // SAFETY: it is on top.
        unsafe { ffi::lua_replace(self.state(), ffi::LUA_GLOBALSINDEX) }
    }

    /// Has the read-only table of globals show what is in the table at `contents`.
    pub fn show_globals(&mut self, contents: usize) -> Pushed {
        self.push_globals()?;
        self.room()?;
        // SAFETY: the globals have a metatable since they are read-only.
        let has = unsafe { ffi::lua_getmetatable(self.state(), self.top() as c_int) != 0 };
        assert!(has, "the globals are read-only");
        let metatable = self.top();
        self.push_copy(contents)?;
        self.set_field(metatable, "__index")?;
        self.push_mark((&raw const CONTENTS).cast())?;
        self.push_copy(contents)?;
        self.set(metatable)?;
        self.truncate(metatable - 2);
        Ok(())
    }

    /// Adds the table of globals.
    pub fn push_globals(&self) -> Pushed {
        self.room()?;
        // SAFETY: there is room.
        unsafe { ffi::lua_pushvalue(self.state(), ffi::LUA_GLOBALSINDEX) };
        Ok(())
    }

    /// Replaces a table and a key, the two on top, by what the table says is there.
    ///
    /// # Errors
    /// What its metatable's function raises.
    pub fn index(&mut self) -> Result<(), Raise> {
        let table = self.top() - 1;
        if !self.has_metatable(table)? {
            // SAFETY: there are a table and a key.
            unsafe { ffi::lua_rawget_(self.state(), table as c_int) };
            self.replace(table);
            return Ok(());
        }
        self.room()?;
        // SAFETY: there is room for a function.
        unsafe { ffi::lua_pushcclosure(self.state(), index, 0) };
        self.insert(table);
        self.call(2, 1, 0)
    }

    /// Takes the table on top as the metatable of the value at `index`.
    pub fn set_metatable(&mut self, index: usize) {
        assert!(index < self.top(), "the metatable is above its value");
        assert_eq!(self.kind(index), Kind::Table, "values of other kinds would share it");
        // SAFETY: both are there.
        unsafe { ffi::lua_setmetatable(self.state(), index as c_int) };
    }

    /// Whether the value at `index` has a metatable in which `field` is true.
    pub fn is_marked(&mut self, index: usize, field: &str) -> Result<bool, Raise> {
        let top = self.top();
        self.room()?;
        // SAFETY: there is room for the metatable.
        if unsafe { ffi::lua_getmetatable(self.state(), index as c_int) } == 0 {
            return Ok(false);
        }
        self.push_field(top + 1, field.as_bytes())?;
        let is_marked = self.truth(top + 2);
        self.truncate(top);
        Ok(is_marked)
    }

    /// What the operator `#` returns for the table at `index`.
    #[must_use]
    pub fn table_len(&self, index: usize) -> usize {
        assert_eq!(self.kind(index), Kind::Table, "a number would be converted in place");
        // SAFETY: a table is there, and its length is read without calling anything.
        unsafe { ffi::lua_objlen(self.state(), index as c_int) }
    }

    /// Adds the metatable of all strings.
    pub fn push_string_metatable(&mut self) -> Pushed {
        self.push_bytes(b"")?;
        let text = self.top();
        self.room()?;
        // SAFETY: the string library gives strings a metatable.
        let has = unsafe { ffi::lua_getmetatable(self.state(), text as c_int) != 0 };
        assert!(has, "strings have a metatable");
        self.replace(text);
        Ok(())
    }
}

/// Adds the contents of the value at `index`, if it is a read-only table.
#[inline]
unsafe fn push_contents(state: *mut lua_State, index: c_int) -> bool {
    // SAFETY: the caller is called by the interpreter, which leaves room for some values.
    unsafe {
        if ffi::lua_type(state, index) != ffi::LUA_TTABLE
            || ffi::lua_getmetatable(state, index) == 0
        {
            return false;
        }
        ffi::lua_pushlightuserdata(state, (&raw const CONTENTS).cast_mut().cast());
        ffi::lua_rawget_(state, -2);
        ffi::lua_remove(state, -2);
        let has = ffi::lua_type(state, -1) == ffi::LUA_TTABLE;
        if !has {
            ffi::lua_settop(state, -2);
        }
        has
    }
}

/// Calls the function that the running one replaces, in its place. `upvalue` has its address.
#[inline]
pub(super) unsafe fn original(state: *mut lua_State, upvalue: c_int) -> c_int {
    // SAFETY: the address is that of a function, which `guard` or `wraps` took from the
    // interpreter.
    unsafe {
        let address = ffi::lua_touserdata(state, ffi::lua_upvalueindex(upvalue));
        let function = std::mem::transmute::<*mut c_void, lua_CFunction>(address);
        function(state)
    }
}

/// The end of a try to change a read-only table. Where that is an assignment, its place is said.
unsafe extern "C-unwind" fn refuse(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe { ffi::luaL_error(state, READONLY.as_ptr()) }
}

unsafe extern "C-unwind" fn index(state: *mut lua_State) -> c_int {
    // SAFETY: called with a table and a key.
    unsafe { ffi::lua_gettable_(state, 1) };
    1
}

unsafe extern "C-unwind" fn writes(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe {
        if push_contents(state, 1) {
            ffi::lua_pushstring_(state, READONLY.as_ptr());
            ffi::lua_error(state);
        }
        original(state, 1)
    }
}

unsafe extern "C-unwind" fn insert(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe {
        if ffi::lua_gettop(state) == 3 && (ffi::lua_tointeger_(state, 2) as c_int) < POSITION_MIN {
            return ffi::luaL_argerror(state, 2, c"position out of bounds".as_ptr());
        }
        writes(state)
    }
}

unsafe extern "C-unwind" fn reads(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe {
        if push_contents(state, 1) {
            ffi::lua_replace(state, 1);
        }
        original(state, 1)
    }
}

unsafe extern "C-unwind" fn get_metatable(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it. What is read-only always has a metatable.
    unsafe {
        if push_contents(state, 1) {
            ffi::lua_getmetatable(state, 1);
            ffi::lua_pushstring_(state, c"__metatable".as_ptr());
            ffi::lua_rawget_(state, -2);
            return 1;
        }
        original(state, 1)
    }
}

/// The `next` that takes care costs a call more, so only read-only tables get it.
unsafe extern "C-unwind" fn pairs(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let next = if push_contents(state, 1) { 2 } else { 1 };
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(next));
        ffi::lua_pushvalue(state, 1);
        ffi::lua_pushnil(state);
        3
    }
}

unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it. Room is made before values are pushed.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let first = ffi::luaL_optinteger(state, 2, 1) as c_int;
        let last = match ffi::lua_type(state, 3) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => ffi::lua_objlen(state, 1) as c_int,
            _ => ffi::luaL_checkinteger(state, 3) as c_int,
        };
        let count = i64::from(last) - i64::from(first) + 1;
        if count <= 0 {
            return 0;
        }
        if count >= VALUES_MAX || ffi::lua_checkstack(state, count as c_int) == 0 {
            return ffi::luaL_error(state, c"too many results to unpack".as_ptr());
        }
        for index in first..=last {
            ffi::lua_rawgeti_(state, 1, index);
        }
        count as c_int
    }
}

/// Ends the script if calls are nested too deep for the thread's stack: coroutines that resume each
/// other are not counted by the interpreter.
unsafe fn check_depth(state: *mut lua_State) {
    // SAFETY: the interpreter calls the caller.
    unsafe {
        if Shared::of(state).is_deep() {
            ffi::luaL_error(state, c"C stack overflow".as_ptr());
        }
    }
}

unsafe extern "C-unwind" fn resumes(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe {
        check_depth(state);
        original(state, 1)
    }
}

/// The function that `coroutine.wrap` returns, with its coroutine first and then its own address.
unsafe extern "C-unwind" fn resumes_wrapped(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it.
    unsafe {
        check_depth(state);
        original(state, 2)
    }
}

unsafe extern "C-unwind" fn wraps(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it; the original returns a function with its coroutine.
    unsafe {
        original(state, 1);
        let function = ffi::lua_tocfunction(state, -1);
        let address = function.map_or(ptr::null(), |function| function as *const c_void);
        ffi::lua_getupvalue(state, -1, 1);
        ffi::lua_pushlightuserdata(state, address.cast_mut());
        ffi::lua_pushcclosure(state, resumes_wrapped, 2);
        1
    }
}

/// Of an error that is a table, what it says is returned, if that is a string.
unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it. The place for the first result is below the function.
    unsafe {
        if ffi::lua_gettop(state) == 0 {
            return 0;
        }
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 1);
        let arguments = ffi::lua_gettop(state) - 2;
        if ffi::lua_pcall(state, arguments, ffi::LUA_MULTRET, 0) != ffi::LUA_OK {
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, 1);
            if ffi::lua_type(state, -1) == ffi::LUA_TTABLE {
                ffi::lua_pushstring_(state, c"err".as_ptr());
                ffi::lua_rawget_(state, -2);
                if ffi::lua_isstring(state, -1) != 0 {
                    ffi::lua_replace(state, -2);
                }
            }
        }
        ffi::lua_gettop(state)
    }
}

/// Calls the error handler of `xpcall`, unless the thread's stack is nearly used up. A handler runs
/// on top of the function that failed, and again if it fails itself. Lua counts those calls, but
/// not that some of its functions take 8 KiB of stack each.
unsafe extern "C-unwind" fn handles(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it with an error; `xpcall` has given it the handler.
    unsafe {
        if !Shared::of(state).is_deep() {
            ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
            ffi::lua_insert(state, 1);
            ffi::lua_call(state, 1, 1);
        }
        1
    }
}

/// Lua's own adds its first result last, when the others may have used up the room on the stack.
unsafe extern "C-unwind" fn xpcall(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it. The values are the first result, the handler and the
    // function. After an error there are three values again.
    unsafe {
        ffi::luaL_checkany(state, 2);
        ffi::lua_settop(state, 2);
        if ffi::lua_type(state, 2) == ffi::LUA_TFUNCTION {
            ffi::lua_pushcclosure(state, handles, 1);
        }
        ffi::lua_insert(state, 1);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 1);
        if ffi::lua_pcall(state, 0, ffi::LUA_MULTRET, 2) != ffi::LUA_OK {
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, 1);
        }
        ffi::lua_remove(state, 2);
        ffi::lua_gettop(state)
    }
}
