//! `script-memory-max` for functions written in Rust.
//!
//! The allocator cannot refuse them memory, because a refusal is a long jump. So the methods of
//! [`Frame`] that allocate check the limit first, and a result that is built outside of the
//! interpreter goes into a [`Buffer`], which counts as memory of the interpreter.

use std::ops::Deref;

use mlua_sys::{LUA_GCCOLLECT, lua_State, lua_gc};

use super::frame::{Frame, Pushed};
use super::native::Raise;
use super::shared::Shared;

/// A buffer is charged this many bytes ahead, so that most writes need no check of the limit.
const CHARGE_STEP: usize = 1024;
/// After a collection at the limit, a script must allocate the limit divided by this number before
/// it may trigger another.
const COLLECTIONS_PER_LIMIT: usize = 16;

impl<'lua> Frame<'lua> {
    /// Checks that the interpreter may allocate `bytes` more.
    ///
    /// # Errors
    /// If that exceeds the limit even after a garbage collection.
    #[inline]
    pub fn afford(&self, bytes: usize) -> Pushed {
        if self.shared.fits(bytes) || !self.is_metered {
            return Ok(());
        }
        // SAFETY: the state is that of this frame.
        unsafe { collect_for(self.state, self.shared, bytes) }
    }

    /// The largest size of a command or a reply. These exist only briefly, so they are limited
    /// separately: a script can pass on any argument that it was given.
    #[inline]
    #[must_use]
    pub fn transfer_bytes_max(&self) -> usize {
        self.shared.limit.get().max(self.shared.used.get())
    }

    /// Lets this call allocate beyond the limit. Only for functions that scripts cannot call.
    pub fn lift_memory_limit(&mut self) {
        self.is_metered = false;
    }

    /// An empty buffer.
    #[must_use]
    pub fn buffer(&self) -> Buffer<'lua> {
        Buffer { bytes: Vec::new(), charged: 0, state: self.state, shared: self.shared }
    }

    /// Pushes the contents of a buffer as a string.
    pub fn push_buffer(&self, mut buffer: Buffer<'_>) -> Pushed {
        buffer.release();
        self.push_bytes(&buffer)
    }
}

/// Collects garbage to make room for `bytes`. Lua 5.1 has no emergency collection of its own.
///
/// # Safety
/// `state` belongs to the interpreter of `shared`, and a function in Rust is running on it.
#[cold]
unsafe fn collect_for(state: *mut lua_State, shared: &Shared, bytes: usize) -> Pushed {
    let limit = shared.limit.get();
    let allocated = shared.used.get().saturating_sub(shared.collected_to.get());
    if bytes <= limit && allocated >= limit / COLLECTIONS_PER_LIMIT {
        // SAFETY: no value has a finalizer, memory is not refused here, and the values that Rust
        // borrows are on the stack.
        unsafe { lua_gc(state, LUA_GCCOLLECT, 0) };
        shared.collected_to.set(shared.used.get());
    }
    if shared.fits(bytes) {
        return Ok(());
    }
    shared.was_refused.set(true);
    Err(Raise::NO_MEMORY)
}

/// Bytes that a function in Rust collects for a result. They count towards the memory limit while
/// the buffer exists, so nested calls share one limit.
pub struct Buffer<'lua> {
    bytes: Vec<u8>,
    /// How many bytes of [`Shared::used`] are this buffer's.
    charged: usize,
    state: *mut lua_State,
    shared: &'lua Shared,
}

impl Buffer<'_> {
    /// The contents, to which the caller may append up to `bytes`.
    ///
    /// # Errors
    /// If that exceeds the memory limit.
    #[inline]
    pub fn room(&mut self, bytes: usize) -> Result<&mut Vec<u8>, Raise> {
        let needed = self.bytes.len().saturating_add(bytes);
        if needed > self.charged {
            self.charge((needed - self.charged).saturating_add(CHARGE_STEP))?;
        }
        Ok(&mut self.bytes)
    }

    /// Appends bytes.
    ///
    /// # Errors
    /// If that exceeds the memory limit.
    #[inline]
    pub fn extend(&mut self, bytes: &[u8]) -> Pushed {
        self.room(bytes.len())?.extend_from_slice(bytes);
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Pushed {
        if !self.shared.fits(bytes) {
            // SAFETY: the buffer does not outlive the call whose frame made it.
            unsafe { collect_for(self.state, self.shared, bytes)? };
        }
        self.shared.used.set(self.shared.used.get() + bytes);
        self.charged += bytes;
        Ok(())
    }

    fn release(&mut self) {
        self.shared.used.set(self.shared.used.get() - std::mem::take(&mut self.charged));
    }
}

impl Deref for Buffer<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer<'_> {
    fn drop(&mut self) {
        self.release();
    }
}
