//! What an interpreter shares with the functions it calls: its account of memory, and the host of
//! the script that runs.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error, realloc};
use std::cell::Cell;
use std::os::raw::c_void;
use std::ptr::{self, NonNull};
use std::sync::Arc;

use mlua_sys::{lua_State, lua_getallocf};

use crate::resp::{Encoder, OwnedRequest, Proto};
use crate::script::{Host, Random};

/// Blocks are aligned for everything that the interpreter keeps in them.
const ALIGN: usize = 16;
/// How much of the thread's stack nested calls may take.
const STACK_BYTES_MAX: usize = 1280 * 1024;

/// See the module's head.
pub(super) struct Shared {
    /// Bytes that the interpreter has.
    pub used: Cell<usize>,
    /// How many it may have.
    pub limit: Cell<usize>,
    /// The interpreter itself runs, which can bear that there is no memory.
    pub bounded: Cell<bool>,
    /// Whose script runs.
    pub host: Cell<Option<NonNull<dyn Host>>>,
    /// The protocol whose replies the script wants.
    pub proto: Cell<Proto>,
    pub random: Arc<Random>,
    /// Memory for the next call of a command.
    pub buffers: Cell<Option<Box<Buffers>>>,
    /// Where the thread's stack was when the script began.
    pub stack_base: Cell<usize>,
}

/// A command and its reply.
#[derive(Default)]
pub struct Buffers {
    pub request: OwnedRequest,
    pub reply: Encoder,
}

impl Shared {
    /// That of a running function's interpreter.
    ///
    /// # Safety
    /// `state` belongs to an interpreter made by [`super::Lua`], which lives for `'lua`.
    #[inline]
    pub(super) unsafe fn of<'lua>(state: *mut lua_State) -> &'lua Shared {
        let mut shared = ptr::null_mut();
        // SAFETY: this reads two fields of the interpreter; the pointer is what `Lua` gave it, a
        // block that it owns, and whose fields are all cells.
        unsafe {
            lua_getallocf(state, &raw mut shared);
            &*shared.cast::<Shared>()
        }
    }

    /// Whether calls are nested as deep as the thread's stack bears.
    #[inline]
    pub(super) fn is_deep(&self) -> bool {
        let here = 0_u8;
        self.stack_base.get().abs_diff(&raw const here as usize) > STACK_BYTES_MAX
    }
}

/// Gives, moves and takes back the interpreter's blocks.
///
/// # Safety
/// As the interpreter calls it: `shared` is what it was made with, and `block` null or a block of
/// `old` bytes from here.
pub(super) unsafe extern "C" fn allocate(
    shared: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: see above. Sizes are below `isize::MAX`: they are those of blocks that exist, or are
    // refused by `from_size_align`.
    unsafe {
        let shared = &*shared.cast::<Shared>();
        let old = if block.is_null() { 0 } else { old };
        let used = shared.used.get() - old + new;
        if new > old && shared.bounded.get() && used > shared.limit.get() {
            return ptr::null_mut();
        }
        let Ok(wanted) = Layout::from_size_align(new, ALIGN) else { return ptr::null_mut() };
        let given = match (old, new) {
            (0, 0) => ptr::null_mut(),
            (0, _) => alloc(wanted),
            (_, 0) => {
                dealloc(block.cast(), Layout::from_size_align_unchecked(old, ALIGN));
                ptr::null_mut()
            }
            _ => realloc(block.cast(), Layout::from_size_align_unchecked(old, ALIGN), new),
        };
        if new > 0 && given.is_null() {
            handle_alloc_error(wanted);
        }
        shared.used.set(used);
        given.cast()
    }
}
