//! The compiler, which accepts source text only: bytecode could corrupt the interpreter.

use mlua_sys as ffi;

use super::frame::{Frame, Kind};
use super::native::Raise;

/// Bytecode is replaced by the single byte 1 before it reaches the compiler. The resulting syntax
/// error ends with this text.
const STAND_IN: &[u8] = b"char(1)'";
/// The room on the stack that the compiler's result and its error texts take.
const COMPILER_VALUES: usize = 8;

impl Frame<'_> {
    /// Pops a source text and its chunk name. Pushes the compiled function and returns true, or
    /// pushes the compiler's error and returns false. Bytecode is refused like a text that begins
    /// with a control character.
    ///
    /// # Errors
    /// If there is no room on the stack, or no memory for the name.
    pub fn compile(&mut self) -> Result<bool, Raise> {
        let text = self.top() - 1;
        let name = self.top();
        assert!(self.kind(text) == Kind::String && self.kind(name) == Kind::String);
        // The compiler does not protect its copy of the name, up to the first NUL, from the garbage
        // collector. Keeping the same interned string on the stack protects it.
        self.push_bytes(self.text(name).split(|&byte| byte == 0).next().unwrap_or_default())?;
        if !self.reserve(COMPILER_VALUES) {
            return Err(Raise::here("stack overflow"));
        }
        let is_bytecode = self.text(text).first() == Some(&ffi::LUA_SIGNATURE[0]);
        let source = if is_bytecode { b"\x01" } else { self.text(text) };
        let name = self.text(name + 1).as_ptr().cast();
        self.shared.bounded.set(true);
        // SAFETY: both strings are on the stack, and Lua's strings are NUL-terminated. The call
        // catches all errors, and pushes one value.
        let status =
            unsafe { ffi::luaL_loadbuffer(self.state, source.as_ptr().cast(), source.len(), name) };
        self.shared.bounded.set(false);
        let error = self.bytes(self.top()).filter(|_| is_bytecode);
        if let Some(start) = error.and_then(|error| error.strip_suffix(STAND_IN)) {
            self.push_bytes(&[start, b"char(27)'"].concat())?;
        }
        self.replace(text);
        self.truncate(text);
        Ok(status == ffi::LUA_OK)
    }
}
