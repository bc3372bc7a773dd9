//! The Lua stack as a Rust function sees it, with the function's arguments at the bottom.

use std::assert_matches;
use std::cell::Cell;
use std::os::raw::{c_int, c_void};
use std::{ptr, slice};

use mlua_sys as ffi;
use mlua_sys::lua_State;

use super::native::{self, Outcome, Raise};
use super::shared::Shared;
use super::state::Chunk;

/// The type of a Lua value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// There is no value there.
    None,
    Nil,
    Boolean,
    /// A light userdata. The only one that scripts can see is JSON's null.
    Address,
    Number,
    String,
    Table,
    Function,
    Userdata,
    Thread,
}

/// The result of adding a value: an error if the stack is full, the memory limit is reached or the
/// script is killed.
pub type Pushed = Result<(), Raise>;

/// The number of integer settings that a group of functions can share.
pub const SETTINGS: usize = 12;
/// Numbers that some functions share, see [`Frame::push_settings`].
pub type Settings = Cell<[i32; SETTINGS]>;

/// A safe view of the Lua stack of one call. Indexes start at 1; an index without a value has
/// [`Kind::None`].
///
/// Methods that only push values take `&self`, so a string's bytes can stay borrowed meanwhile.
pub struct Frame<'lua> {
    pub(super) state: *mut lua_State,
    pub(super) shared: &'lua Shared,
    /// The number of values that can be pushed before more stack space must be reserved.
    free: Cell<usize>,
    /// Whether the memory limit applies. It does not apply to values that the server itself pushes.
    pub(super) is_metered: bool,
}

/// The number of stack slots reserved at a time.
const ROOM: usize = 16;
/// The work of adding a value, in the steps of [`Frame::spend`].
const STEPS_PER_VALUE: usize = 16;
/// Bytes that a table takes for an element and for a field.
const ELEMENT_BYTES: usize = 16;
pub(super) const FIELD_BYTES: usize = 40;
/// The most elements and fields that a table is made with. Lua raises an error for more fields.
const PRESIZED_MAX: usize = 1 << 26;

impl<'lua> Frame<'lua> {
    /// The bottom frame, outside any script.
    ///
    /// # Safety
    /// `state` belongs to the interpreter of `shared`, and no other code uses it while the frame
    /// lives.
    pub(super) unsafe fn new(state: *mut lua_State, shared: &'lua Shared) -> Frame<'lua> {
        Frame { state, shared, free: Cell::new(0), is_metered: false }
    }

    /// The frame of a function that the interpreter has just called. Lua leaves it room for some
    /// values, however many arguments it has.
    ///
    /// # Safety
    /// As [`Frame::new`].
    pub(super) unsafe fn of_call(state: *mut lua_State, shared: &'lua Shared) -> Frame<'lua> {
        Frame { state, shared, free: Cell::new(ffi::LUA_MINSTACK as usize), is_metered: true }
    }

    /// The number of values on the stack.
    #[inline]
    #[must_use]
    pub fn top(&self) -> usize {
        // SAFETY: the state is valid, and the call only reads it.
        unsafe { ffi::lua_gettop(self.state) as usize }
    }

    #[inline]
    #[must_use]
    pub fn kind(&self, index: usize) -> Kind {
        // SAFETY: Lua accepts any positive index here, even one without a value.
        match unsafe { ffi::lua_type(self.state, index as c_int) } {
            ffi::LUA_TNIL => Kind::Nil,
            ffi::LUA_TBOOLEAN => Kind::Boolean,
            ffi::LUA_TLIGHTUSERDATA => Kind::Address,
            ffi::LUA_TNUMBER => Kind::Number,
            ffi::LUA_TSTRING => Kind::String,
            ffi::LUA_TTABLE => Kind::Table,
            ffi::LUA_TFUNCTION => Kind::Function,
            ffi::LUA_TUSERDATA => Kind::Userdata,
            ffi::LUA_TTHREAD => Kind::Thread,
            _ => Kind::None,
        }
    }

    /// The Lua name of the value's type.
    #[must_use]
    pub fn type_name(&self, index: usize) -> &'static str {
        match self.kind(index) {
            Kind::None => "no value",
            Kind::Nil => "nil",
            Kind::Boolean => "boolean",
            Kind::Address | Kind::Userdata => "userdata",
            Kind::Number => "number",
            Kind::String => "string",
            Kind::Table => "table",
            Kind::Function => "function",
            Kind::Thread => "thread",
        }
    }

    /// Whether the value counts as true.
    #[inline]
    #[must_use]
    pub fn truth(&self, index: usize) -> bool {
        // SAFETY: Lua accepts any positive index here, even one without a value.
        unsafe { ffi::lua_toboolean(self.state, index as c_int) != 0 }
    }

    /// The value as a number, if it is a number or a numeric string.
    #[inline]
    #[must_use]
    pub fn number(&self, index: usize) -> Option<f64> {
        // SAFETY: as above. The value stays as it is.
        unsafe {
            let number = ffi::lua_tonumber(self.state, index as c_int);
            let is_number = number != 0.0 || ffi::lua_isnumber(self.state, index as c_int) != 0;
            is_number.then_some(number)
        }
    }

    /// The value if its type is number. Unlike [`Frame::number`], it does not parse a string.
    #[inline]
    #[must_use]
    pub fn strict_number(&self, index: usize) -> Option<f64> {
        // SAFETY: as above.
        let read = || unsafe { ffi::lua_tonumber(self.state, index as c_int) };
        (self.kind(index) == Kind::Number).then(read)
    }

    /// The bytes of a string; `None` for any other value.
    #[inline]
    #[must_use]
    pub fn bytes(&self, index: usize) -> Option<&[u8]> {
        (self.kind(index) == Kind::String).then(|| {
            let mut len = 0;
            // SAFETY: a string's bytes stay where they are as long as it is on the stack, and
            // removing or changing a value there requires `&mut self`.
            unsafe {
                let start = ffi::lua_tolstring(self.state, index as c_int, &raw mut len);
                slice::from_raw_parts(start.cast(), len)
            }
        })
    }

    /// Converts a number to a string in place. Returns whether the value is now a string.
    #[inline]
    pub fn make_string(&self, index: usize) -> bool {
        match self.kind(index) {
            Kind::String => true,
            // SAFETY: the conversion only allocates, and allocations are not refused here.
            Kind::Number => unsafe {
                !ffi::lua_tolstring(self.state, index as c_int, ptr::null_mut()).is_null()
            },
            _ => false,
        }
    }

    /// Reserves stack space for `values` more values. Returns whether that succeeded.
    #[inline]
    #[must_use]
    pub fn reserve(&self, values: usize) -> bool {
        self.shared.bounded.set(self.is_metered);
        // SAFETY: this call catches a refusal of memory, and then returns zero.
        let has_room = unsafe { ffi::lua_checkstack(self.state, values as c_int) != 0 };
        self.shared.bounded.set(false);
        has_room
    }

    /// Makes room for one more value. Every method that adds a value calls this first.
    #[inline]
    pub(super) fn room(&self) -> Pushed {
        if self.free.get() == 0 {
            self.grow()?;
        }
        self.free.set(self.free.get() - 1);
        Ok(())
    }

    #[inline(never)]
    fn grow(&self) -> Pushed {
        if self.is_metered {
            self.spend(ROOM * STEPS_PER_VALUE)?;
        }
        let more = [ROOM, 1].into_iter().find(|&values| self.reserve(values));
        self.free.set(more.ok_or_else(|| Raise::here("stack overflow"))?);
        Ok(())
    }

    #[inline]
    pub fn push_nil(&self) -> Pushed {
        self.room()?;
        // SAFETY: `room` has reserved a stack slot.
        unsafe { ffi::lua_pushnil(self.state) };
        Ok(())
    }

    #[inline]
    pub fn push_bool(&self, value: bool) -> Pushed {
        self.room()?;
        // SAFETY: `room` has reserved a stack slot.
        unsafe { ffi::lua_pushboolean(self.state, c_int::from(value)) };
        Ok(())
    }

    #[inline]
    pub fn push_number(&self, value: f64) -> Pushed {
        self.room()?;
        // SAFETY: `room` has reserved a stack slot.
        unsafe { ffi::lua_pushnumber(self.state, value) };
        Ok(())
    }

    #[inline]
    pub fn push_bytes(&self, bytes: &[u8]) -> Pushed {
        self.afford(bytes.len())?;
        self.room()?;
        // SAFETY: there is room, and the bytes are copied.
        unsafe { ffi::lua_pushlstring_(self.state, bytes.as_ptr().cast(), bytes.len()) };
        Ok(())
    }

    /// Pushes a null light userdata, which is JSON's null.
    pub fn push_null(&self) -> Pushed {
        self.room()?;
        // SAFETY: `room` has reserved a stack slot.
        unsafe { ffi::lua_pushlightuserdata(self.state, ptr::null_mut()) };
        Ok(())
    }

    /// Pushes an empty table, presized for `elements` array elements and `fields` hash fields.
    #[inline]
    pub fn push_table(&self, elements: usize, fields: usize) -> Pushed {
        let elements = elements.min(PRESIZED_MAX);
        let fields = fields.min(PRESIZED_MAX);
        self.afford(elements * ELEMENT_BYTES + fields * FIELD_BYTES)?;
        self.room()?;
        // SAFETY: `room` has reserved a stack slot.
        unsafe { ffi::lua_createtable(self.state, elements as c_int, fields as c_int) };
        Ok(())
    }

    /// Pushes a copy of the value at `index`.
    #[inline]
    pub fn push_copy(&self, index: usize) -> Pushed {
        assert!(self.kind(index) != Kind::None, "there is a value to copy");
        self.room()?;
        // SAFETY: a stack slot is reserved, and there is a value at `index`.
        unsafe { ffi::lua_pushvalue(self.state, index as c_int) };
        Ok(())
    }

    /// Pushes a Rust function.
    pub fn push_function<F>(&self, function: F) -> Pushed
    where
        F: Fn(&mut Frame<'_>) -> Outcome + Copy,
    {
        let _ = function;
        self.room()?;
        // SAFETY: a stack slot is reserved, and a value of `F` exists, as `native::call` requires.
        unsafe { ffi::lua_pushcclosure(self.state, native::call::<F>, 0) };
        Ok(())
    }

    /// Pushes settings that several functions can share, see [`Frame::push_bound`].
    pub fn push_settings(&self, values: [i32; SETTINGS]) -> Pushed {
        self.afford(size_of::<Settings>())?;
        self.room()?;
        // SAFETY: there is room. The block is as large as asked for, and its alignment is more than
        // enough for `i32`.
        unsafe {
            let block = ffi::lua_newuserdata(self.state, size_of::<Settings>());
            block.cast::<Settings>().write(Cell::new(values));
        }
        Ok(())
    }

    /// Pushes the settings of the global `cjson` library, like [`Frame::push_settings`].
    pub fn push_json_settings(&self, values: [i32; SETTINGS]) -> Pushed {
        self.shared.json_settings.set(values);
        self.push_mark((&raw const self.shared.json_settings).cast())
    }

    /// Pushes a function that is bound to the settings at index `settings`.
    pub fn push_bound<F>(&mut self, function: F, settings: usize) -> Pushed
    where
        F: Fn(&mut Frame<'_>) -> Outcome + Copy,
    {
        self.push_copy(settings)?;
        self.bind(function, 1);
        Ok(())
    }

    /// Pops `values` values, the first of which must be the settings, and pushes a closure with
    /// them as upvalues.
    pub fn bind<F>(&mut self, function: F, values: usize)
    where
        F: Fn(&mut Frame<'_>) -> Outcome + Copy,
    {
        let _ = function;
        let first = self.top() + 1 - values;
        assert_matches!(self.kind(first), Kind::Userdata | Kind::Address, "settings come first");
        // SAFETY: there is a value of `F`, and the values are on top.
        unsafe { ffi::lua_pushcclosure(self.state, native::call::<F>, values as c_int) }
    }

    /// Pushes upvalue `number` of the running function.
    pub fn push_bound_value(&self, number: usize) -> Pushed {
        self.room()?;
        // SAFETY: there is room, and Lua accepts the index of a missing upvalue.
        unsafe {
            ffi::lua_pushvalue(self.state, ffi::lua_upvalueindex(number as c_int));
        }
        Ok(())
    }

    /// The settings that the running function was bound to.
    ///
    /// # Panics
    /// If the running function is not bound to settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        // SAFETY: the first upvalue is always the settings, which live as long as the running
        // function. A missing upvalue yields a null pointer.
        unsafe {
            let block = ffi::lua_touserdata(self.state, ffi::lua_upvalueindex(1));
            block.cast::<Settings>().as_ref().expect("the function is bound to settings")
        }
    }

    /// Pops the top value and stores it in the Lua registry.
    pub fn keep(&mut self) -> Chunk {
        assert!(self.top() > 0, "there is a value to keep");
        // SAFETY: the stack is not empty, and memory is not refused. Only the bottom frame keeps
        // values, and it has room for the temporary value that this call pushes.
        unsafe { Chunk(ffi::luaL_ref(self.state, ffi::LUA_REGISTRYINDEX)) }
    }

    /// Pushes a value from the Lua registry.
    #[inline]
    pub fn push_chunk(&self, chunk: Chunk) -> Pushed {
        self.room()?;
        // SAFETY: there is room. The reference came from this interpreter's registry.
        unsafe { ffi::lua_rawgeti_(self.state, ffi::LUA_REGISTRYINDEX, chunk.0) };
        Ok(())
    }

    /// Pops all values above index `top`.
    #[inline]
    pub fn truncate(&mut self, top: usize) {
        if top < self.top() {
            // SAFETY: the new top is below the current one.
            unsafe { ffi::lua_settop(self.state, top as c_int) }
        }
    }

    /// Pops the top value and stores it at `index`.
    pub fn replace(&mut self, index: usize) {
        assert!(index > 0 && index < self.top(), "there is a value to replace");
        // SAFETY: the assertion has checked that `index` is within the stack.
        unsafe { ffi::lua_replace(self.state, index as c_int) }
    }

    /// Moves the value on top below that at `index`.
    pub fn insert(&mut self, index: usize) {
        assert!(index > 0 && index <= self.top(), "there is a place to insert at");
        // SAFETY: the assertion has checked that `index` is within the stack.
        unsafe { ffi::lua_insert(self.state, index as c_int) }
    }

    #[inline]
    fn assert_table(&self, table: usize) {
        assert_eq!(self.kind(table), Kind::Table, "only tables have elements");
    }

    /// Pushes the element `number` of a table.
    #[inline]
    pub fn push_element(&self, table: usize, number: usize) -> Pushed {
        self.assert_table(table);
        self.room()?;
        // SAFETY: it is a table, and raw access calls no metamethod.
        unsafe { ffi::lua_rawgeti_(self.state, table as c_int, number as c_int) };
        Ok(())
    }

    /// Pushes the field `name` of a table.
    #[inline]
    pub fn push_field(&self, table: usize, name: &[u8]) -> Pushed {
        self.assert_table(table);
        self.push_bytes(name)?;
        // SAFETY: as above; the value replaces the name on the stack.
        unsafe { ffi::lua_rawget_(self.state, table as c_int) };
        Ok(())
    }

    /// Pops the top value into element `number` of a table.
    #[inline]
    pub fn set_element(&mut self, table: usize, number: usize) -> Pushed {
        self.assert_table(table);
        assert!(table < self.top(), "the value is above the table");
        // SAFETY: it is a table, and raw access calls no metamethod.
        unsafe { ffi::lua_rawseti_(self.state, table as c_int, number as c_int) };
        self.afford(0)
    }

    /// Pops a key and a value, and stores them in a table.
    ///
    /// # Errors
    /// If the key is nil or NaN, or the table outgrows the memory limit.
    pub fn set(&mut self, table: usize) -> Pushed {
        self.assert_table(table);
        let key = self.top() - 1;
        assert!(table < key, "key and value are above the table");
        match self.kind(key) {
            Kind::Nil => return Err(Raise::Plain("table index is nil".into())),
            Kind::Number if self.number(key).is_some_and(f64::is_nan) => {
                return Err(Raise::Plain("table index is NaN".into()));
            }
            _ => {}
        }
        // SAFETY: it is a table, raw access calls no metamethod, and the key is valid.
        unsafe { ffi::lua_rawset(self.state, table as c_int) };
        self.afford(0)
    }

    /// Pops the top value into the field `name` of a table.
    pub fn set_field(&mut self, table: usize, name: &str) -> Pushed {
        self.push_bytes(name.as_bytes())?;
        self.insert(self.top() - 1);
        self.set(table)
    }

    /// Pops a key, and pushes the table's next key and value. Returns false at the end. The
    /// iteration starts with nil as the key.
    ///
    /// No key may be added to the table during the iteration.
    #[inline]
    pub fn next(&mut self, table: usize) -> Result<bool, Raise> {
        self.assert_table(table);
        self.room()?;
        // SAFETY: it is a table, and the key is one of its keys or nil.
        Ok(unsafe { ffi::lua_next(self.state, table as c_int) != 0 })
    }

    /// Whether the value has a metatable.
    pub fn has_metatable(&self, index: usize) -> Result<bool, Raise> {
        self.room()?;
        // SAFETY: there is room, and the metatable, if any, is popped at once.
        unsafe {
            let has = ffi::lua_getmetatable(self.state, index as c_int) != 0;
            if has {
                ffi::lua_settop(self.state, -2);
            }
            Ok(has)
        }
    }

    pub(super) fn state(&self) -> *mut lua_State {
        self.state
    }

    /// Pushes an address as a light userdata, which no script can construct.
    pub(super) fn push_mark(&self, mark: *const c_void) -> Pushed {
        self.room()?;
        // SAFETY: `room` has reserved a stack slot.
        unsafe { ffi::lua_pushlightuserdata(self.state, mark.cast_mut()) };
        Ok(())
    }
}
