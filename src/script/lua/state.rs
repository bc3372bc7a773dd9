//! The owned Lua state: creation, compilation and garbage collection.

use std::cell::Cell;
use std::os::raw::c_int;
use std::ptr::NonNull;
use std::sync::Arc;

use mlua_sys as ffi;
use mlua_sys::{lua_Debug, lua_State};

use super::frame::Frame;
use super::shared::{STEPS_PER_POLL, Shared, allocate};
use crate::resp::Proto;
use crate::script::{Host, KILLED, Random};

/// The number of Lua instructions between checks for a killed script: about a millisecond.
const PACE: c_int = 100_000;
/// A full collection runs after a script if the interpreter is larger than this, and twice as large
/// as after the last full collection.
const GARBAGE_MIN: usize = 1 << 20;
/// Lua's GC pause: the percentage of the live size to which the heap may grow before a collection.
/// A small heap consists mostly of the libraries, which should not be traversed every few scripts.
/// With a much longer pause, the strings no longer fit in the CPU caches.
const GROWTH: c_int = 200;
const GROWTH_IF_SMALL: c_int = 280;
/// Errors that Lua makes outside of any protected call, where a refusal of memory would end the
/// process. Strings are interned, so Lua needs no memory for a text that is kept.
const UNPROTECTED_ERRORS: [&str; 3] =
    ["error in error handling", "C stack overflow", "cannot resume non-suspended coroutine"];

/// Why adding a few values to the frame below all scripts cannot fail.
pub const BOTTOM_HAS_ROOM: &str = "the bottom frame is nearly empty and has no memory limit";

/// A reference to a value in the Lua registry, such as a compiled script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk(pub(super) c_int);

/// An interpreter of its own, with the functions of Lua's base, string, table, math and coroutine
/// libraries as globals.
pub struct Lua {
    state: *mut lua_State,
    shared: Box<Shared>,
    /// Bytes in use after the latest full collection.
    settled: usize,
}

// SAFETY: `Lua` exclusively owns the interpreter and its shared state, and neither uses
// thread-local data. Both are reached only through `&mut Lua`, except for counters in cells.
unsafe impl Send for Lua {}

impl Lua {
    /// An interpreter that is limited to `memory_max` bytes.
    #[must_use]
    pub fn new(memory_max: usize, random: Arc<Random>) -> Lua {
        let shared = Box::new(Shared {
            used: Cell::new(0),
            limit: Cell::new(memory_max),
            bounded: Cell::new(false),
            was_refused: Cell::new(false),
            collected_to: Cell::new(0),
            latest_bytes: Cell::new(0),
            steps_left: Cell::new(STEPS_PER_POLL),
            host: Cell::new(None),
            proto: Cell::default(),
            random,
            buffers: Cell::default(),
            stack_base: Cell::new(0),
        });
        // SAFETY: `shared` stays where it is as long as the interpreter lives. The libraries are
        // opened by a protected call, as they want to be.
        let state = unsafe {
            let state = ffi::lua_newstate(allocate, (&raw const *shared).cast_mut().cast());
            assert!(!state.is_null(), "memory is not refused here");
            for open in [ffi::luaopen_base, ffi::luaopen_string, ffi::luaopen_table] {
                open_library(state, open);
            }
            open_library(state, ffi::luaopen_math);
            ffi::lua_sethook(state, Some(pace), ffi::LUA_MASKCOUNT, PACE);
            state
        };
        let mut lua = Lua { state, shared, settled: 0 };
        for text in UNPROTECTED_ERRORS {
            lua.frame().push_bytes(text.as_bytes()).expect(BOTTOM_HAS_ROOM);
            lua.keep();
        }
        lua
    }

    /// The bytes allocated by the interpreter.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.shared.used.get()
    }

    #[must_use]
    pub fn memory_max(&self) -> usize {
        self.shared.limit.get()
    }

    pub fn set_memory_max(&mut self, bytes: usize) {
        self.shared.limit.set(bytes);
    }

    /// The bottom frame, outside any script.
    pub fn frame(&mut self) -> Frame<'_> {
        // SAFETY: the interpreter is this one's, and borrowed for as long as the frame lives.
        unsafe { Frame::new(self.state, &self.shared) }
    }

    /// Compiles a script and leaves it on top of the stack; `name` is what errors call it.
    ///
    /// # Errors
    /// The compiler's text.
    pub fn compile(&mut self, script: &[u8], name: &str) -> Result<(), Vec<u8>> {
        let mut frame = self.frame();
        frame.push_bytes(script).expect(BOTTOM_HAS_ROOM);
        frame.push_bytes(name.as_bytes()).expect(BOTTOM_HAS_ROOM);
        if frame.compile().expect(BOTTOM_HAS_ROOM) {
            return Ok(());
        }
        let text = frame.bytes(frame.top()).unwrap_or_default().to_vec();
        frame.truncate(0);
        self.collect_if_needed();
        Err(text)
    }

    /// Pops the top value and stores it in the Lua registry.
    pub fn keep(&mut self) -> Chunk {
        self.frame().keep()
    }

    pub fn forget(&mut self, chunk: Chunk) {
        // SAFETY: the number is one that `keep` gave.
        unsafe { ffi::luaL_unref(self.state, ffi::LUA_REGISTRYINDEX, chunk.0) };
        // The value may have held most of the live memory, so the size after the last collection no
        // longer applies.
        self.settled = 0;
    }

    /// Runs `work` with `host` available to the functions that it calls.
    pub fn with_host<R>(
        &mut self,
        host: &mut dyn Host,
        work: impl FnOnce(&mut Frame<'_>) -> R,
    ) -> R {
        let here = 0_u8;
        self.shared.stack_base.set(&raw const here as usize);
        // SAFETY: only the lifetime changes. The pointer is cleared below, before the borrow ends.
        // If `work` panics, the interpreter is never used again.
        let lasting = unsafe {
            std::mem::transmute::<NonNull<dyn Host + '_>, NonNull<dyn Host + 'static>>(host.into())
        };
        self.shared.host.set(Some(lasting));
        // SAFETY: this sets a number.
        unsafe { set_growth(self.state, &self.shared) };
        self.shared.proto.set(Proto::Resp2);
        self.shared.collected_to.set(0);
        self.shared.steps_left.set(STEPS_PER_POLL);
        let result = work(&mut self.frame());
        self.shared.host.set(None);
        result
    }

    /// Collects garbage if there may be much of it, or if it could leave the next script too little
    /// memory. Lua's own collector does not know the limit.
    pub fn collect_if_needed(&mut self) {
        let (used, settled) = (self.memory(), self.settled);
        let is_large = used > GARBAGE_MIN && used / 2 > settled;
        let tolerated = (self.memory_max().saturating_sub(settled) / 4).max(settled / 16);
        if is_large || used.saturating_sub(settled) > tolerated || self.shared.was_refused.get() {
            self.collect_garbage();
        }
    }

    /// Runs a full garbage collection.
    #[cold]
    pub fn collect_garbage(&mut self) {
        // SAFETY: a collection calls nothing of ours.
        unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOLLECT, 0) };
        self.settled = self.memory();
        self.shared.was_refused.set(false);
    }
}

impl Drop for Lua {
    fn drop(&mut self) {
        // SAFETY: this is the only owner, and `shared`, which the allocator needs, is dropped
        // later.
        unsafe { ffi::lua_close(self.state) }
    }
}

unsafe fn open_library(state: *mut lua_State, open: ffi::lua_CFunction) {
    // SAFETY: the caller's interpreter is new and has room.
    let status = unsafe {
        ffi::lua_pushcclosure(state, open, 0);
        let status = ffi::lua_pcall(state, 0, 0, 0);
        ffi::lua_settop(state, 0);
        status
    };
    assert_eq!(status, ffi::LUA_OK, "the interpreter's libraries open");
}

/// Sets the GC pause according to the interpreter's size.
///
/// # Safety
/// `state` belongs to the interpreter of `shared`.
unsafe fn set_growth(state: *mut lua_State, shared: &Shared) {
    let growth = if shared.used.get() < GARBAGE_MIN { GROWTH_IF_SMALL } else { GROWTH };
    // SAFETY: this sets a number.
    unsafe { ffi::lua_gc(state, ffi::LUA_GCSETPAUSE, growth) };
}

/// The instruction hook, called every [`PACE`] instructions. If the host has killed the script, it
/// raises an error, and from then on at every instruction, so that `pcall` cannot suppress it.
unsafe extern "C-unwind" fn pace(state: *mut lua_State, _: *mut lua_Debug) {
    // SAFETY: the interpreter calls this; one made here. Nothing is to be dropped when the error
    // is raised.
    unsafe {
        let shared = Shared::of(state);
        shared.bounded.set(false);
        set_growth(state, shared);
        let continues = shared.host.get().is_none_or(|mut host| host.as_mut().should_continue());
        let steps = if continues { PACE } else { 1 };
        if ffi::lua_gethookcount(state) != steps {
            ffi::lua_sethook(state, Some(pace), ffi::LUA_MASKCOUNT, steps);
        }
        if !continues {
            ffi::lua_pushlstring_(state, KILLED.as_ptr().cast(), KILLED.len());
        }
        shared.bounded.set(true);
        if !continues {
            ffi::lua_error(state);
        }
    }
}
