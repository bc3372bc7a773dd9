//! Runtime services for Rust functions: calling Lua functions, the host, and the limits on stack
//! depth and time.

use std::ffi::CStr;
use std::os::raw::c_int;

use mlua_sys as ffi;

use super::frame::{Frame, Pushed};
use super::native::Raise;
use super::shared::{Buffers, STEPS_PER_POLL};
use crate::resp::Proto;
use crate::script::random::Generator;
use crate::script::{Host, KILLED};

/// The room on the stack that Lua needs to format a location.
const LOCATION_VALUES: usize = 8;

impl Frame<'_> {
    /// Calls the function below the top `arguments` values, and replaces all of them by `results`
    /// values (at most one). An error is left at the top. `handler`, if not 0, is the index of the
    /// error handler, as for `lua_pcall`.
    ///
    /// # Errors
    /// [`Raise::Top`], or a stack overflow if calls are nested too deep.
    pub fn call(&mut self, arguments: usize, results: usize, handler: usize) -> Result<(), Raise> {
        assert!(arguments < self.top() && results <= 1, "the result takes the function's place");
        if self.shared.is_deep() {
            return Err(Raise::here("C stack overflow"));
        }
        let [arguments, results, handler] = [arguments, results, handler].map(|it| it as c_int);
        self.shared.bounded.set(true);
        // SAFETY: the function and its arguments are on the stack. The call catches errors.
        let status = unsafe { ffi::lua_pcall(self.state, arguments, results, handler) };
        self.shared.bounded.set(false);
        self.shared.running.set(self.state);
        if status == ffi::LUA_OK { Ok(()) } else { Err(Raise::Top) }
    }

    /// Pushes a text, prefixed with the location of the call in the script.
    pub fn push_located(&mut self, text: &[u8]) -> Pushed {
        self.ensure_stack(LOCATION_VALUES, "location")?;
        self.room()?;
        // SAFETY: there is room, and memory is not refused.
        unsafe { ffi::luaL_where(self.state, 1) };
        let top = self.top();
        self.push_bytes(&[self.text(top), text].concat())?;
        self.replace(top);
        Ok(())
    }

    /// The source name and current line of the function at stack `level`, if there is one. The line
    /// is -1 for a native function.
    #[must_use]
    pub fn place(&self, level: usize) -> Option<(Vec<u8>, i32)> {
        // SAFETY: the record is written before it is read; its text is a C string, which lives as
        // long as the function.
        unsafe {
            let mut record = std::mem::zeroed::<ffi::lua_Debug>();
            if ffi::lua_getstack(self.state, level as c_int, &raw mut record) == 0 {
                return None;
            }
            ffi::lua_getinfo(self.state, c"Sl".as_ptr(), &raw mut record);
            Some((CStr::from_ptr(record.source).to_bytes().to_vec(), record.currentline))
        }
    }

    /// The host of the running script.
    ///
    /// # Panics
    /// If no script is running.
    #[must_use]
    pub fn host(&mut self) -> &mut dyn Host {
        // SAFETY: `with_host` sets the pointer, and borrows the host while the script runs. Frames
        // never use it concurrently: an inner function is called through this frame's `&mut self`.
        unsafe { self.shared.host.get().expect("a script is running").as_mut() }
    }

    /// Counts work that Lua's instruction hook does not see; a step takes about a nanosecond. Every
    /// [`STEPS_PER_POLL`] steps, summed over all calls, it asks the host whether to continue.
    ///
    /// # Errors
    /// If the script is killed.
    #[inline]
    pub fn spend(&self, steps: usize) -> Result<(), Raise> {
        let Some(left) = self.shared.steps_left.get().checked_sub(steps) else {
            return self.poll();
        };
        self.shared.steps_left.set(left);
        Ok(())
    }

    #[cold]
    fn poll(&self) -> Result<(), Raise> {
        // SAFETY: the pointer is valid, as in `host`. No reference from `host` is alive, because
        // that would borrow this frame mutably.
        let should_continue = self
            .shared
            .host
            .get()
            .is_none_or(|mut host| unsafe { host.as_mut().should_continue() });
        if !should_continue {
            // A protected call may catch the error, so the next step raises it again.
            self.shared.steps_left.set(0);
            return Err(Raise::Plain(KILLED.into()));
        }
        self.shared.steps_left.set(STEPS_PER_POLL);
        Ok(())
    }

    /// Whether calls are nested as deep as they may be.
    #[inline]
    #[must_use]
    pub fn is_deep(&self) -> bool {
        self.shared.is_deep()
    }

    /// The RESP version of the replies that the script receives (`redis.setresp`).
    #[must_use]
    pub fn proto(&self) -> Proto {
        self.shared.proto.get()
    }

    pub fn set_proto(&mut self, proto: Proto) {
        self.shared.proto.set(proto);
    }

    /// Takes the reusable buffers for a command and its reply. The caller should put them back.
    #[must_use]
    pub fn take_buffers(&mut self) -> Box<Buffers> {
        self.shared.buffers.take().unwrap_or_default()
    }

    pub fn put_buffers(&mut self, buffers: Box<Buffers>) {
        self.shared.buffers.set(Some(buffers));
    }

    #[must_use]
    pub fn random(&self) -> &Generator {
        &self.shared.random
    }
}
