//! Functions in Rust that scripts can call.

use std::borrow::Cow;
use std::os::raw::c_int;
use std::ptr::NonNull;

use mlua_sys::{
    lua_State, lua_concat, lua_error, lua_insert, lua_tostring, luaL_argerror, luaL_where,
};

use super::frame::Frame;
use super::shared::Shared;

/// How many of the values on top of the stack a function returns, or the error it raises.
pub type Outcome = Result<usize, Raise>;

/// An error that a function raises.
#[derive(Debug)]
pub enum Raise {
    /// A text, behind the place in the script that called the function.
    Here(Cow<'static, str>),
    /// A text as it is.
    Plain(Cow<'static, str>),
    /// The argument of that number is wrong.
    Argument(usize, Cow<'static, str>),
    /// The value on top of the stack.
    Top,
}

impl Raise {
    /// The memory limit is reached.
    pub const NO_MEMORY: Raise = Raise::Plain(Cow::Borrowed("not enough memory"));

    #[must_use]
    pub fn here(text: impl Into<Cow<'static, str>>) -> Raise {
        Raise::Here(text.into())
    }

    #[must_use]
    pub fn argument(index: usize, text: impl Into<Cow<'static, str>>) -> Raise {
        Raise::Argument(index, text.into())
    }
}

/// What is left to do when nothing of the function in Rust remains.
enum Left {
    Return(c_int),
    Here,
    Argument(c_int),
    Raise,
}

/// What the interpreter calls for the function `F`.
///
/// # Safety
/// The interpreter calls it, one made by [`super::Lua`]; there is a value of `F`, which is `Copy`
/// and has no size.
pub(super) unsafe extern "C-unwind" fn call<F>(state: *mut lua_State) -> c_int
where
    F: Fn(&mut Frame<'_>) -> Outcome + Copy,
{
    const { assert!(size_of::<F>() == 0, "a function that scripts call captures nothing") };
    // SAFETY: a type without size is read from anywhere, and there is a value of it to copy.
    let function = unsafe { NonNull::<F>::dangling().read() };
    // SAFETY: the interpreter lives while it calls.
    let shared = unsafe { Shared::of(state) };
    shared.bounded.set(false);
    let left = {
        // SAFETY: as above; the frame is that of this call.
        let mut frame = unsafe { Frame::of_call(state, shared) };
        match function(&mut frame) {
            Ok(results) => Left::Return(results as c_int),
            Err(raise) => leave(&mut frame, raise),
        }
    };
    shared.bounded.set(true);
    // SAFETY: the text or value is on top of the stack; nothing here is to be dropped.
    unsafe {
        match left {
            Left::Return(results) => results,
            Left::Argument(index) => luaL_argerror(state, index, lua_tostring(state, -1)),
            Left::Here => {
                luaL_where(state, 1);
                lua_insert(state, -2);
                lua_concat(state, 2);
                lua_error(state)
            }
            Left::Raise => lua_error(state),
        }
    }
}

/// Replaces all values by an error's text.
#[cold]
fn leave(frame: &mut Frame<'_>, raise: Raise) -> Left {
    let (text, left) = match raise {
        Raise::Top => return Left::Raise,
        Raise::Plain(text) => (text, Left::Raise),
        Raise::Here(text) => (text, Left::Here),
        Raise::Argument(index, text) => (text, Left::Argument(index as c_int)),
    };
    frame.truncate(0);
    // SAFETY: the stack is empty, so it has the room that Lua leaves a function. The bytes are
    // copied, and memory is not refused.
    unsafe { mlua_sys::lua_pushlstring_(frame.state, text.as_ptr().cast(), text.len()) };
    left
}
