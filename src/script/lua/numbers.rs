//! Fast paths of `tonumber` and `tostring` for integers, the common case. The C library, which
//! handles all other values, takes as long for one conversion as a whole command takes.

use std::os::raw::c_int;

use mlua_sys as ffi;
use mlua_sys::lua_State;

use super::guard::original;
use crate::base::number::parse_i64;

/// Lua prints 14 significant digits, so it prints numbers from this one on with an exponent.
const PLAIN_BELOW: f64 = 1e14;

pub(super) unsafe extern "C-unwind" fn to_number(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it. The bytes are those of a string on the stack.
    unsafe {
        if ffi::lua_gettop(state) == 1 && ffi::lua_type(state, 1) == ffi::LUA_TSTRING {
            let mut len = 0;
            let start = ffi::lua_tolstring(state, 1, &raw mut len);
            if let Some(number) = parse_i64(std::slice::from_raw_parts(start.cast(), len)) {
                ffi::lua_pushnumber(state, number as f64);
                return 1;
            }
        }
        original(state, 1)
    }
}

pub(super) unsafe extern "C-unwind" fn to_string(state: *mut lua_State) -> c_int {
    // SAFETY: the interpreter calls it. Nothing here has to be dropped if an allocation fails.
    unsafe {
        if ffi::lua_type(state, 1) == ffi::LUA_TNUMBER {
            let number = ffi::lua_tonumber(state, 1);
            // Comparing the bits distinguishes -0 from 0.
            if number.abs() < PLAIN_BELOW && (number as i64 as f64).to_bits() == number.to_bits() {
                let mut digits = itoa::Buffer::new();
                let text = digits.format(number as i64);
                ffi::lua_pushlstring_(state, text.as_ptr().cast(), text.len());
                return 1;
            }
        }
        original(state, 1)
    }
}
