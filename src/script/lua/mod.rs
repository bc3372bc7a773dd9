//! The interpreter of Lua 5.1, behind a safe interface.
//!
//! [`Lua`] owns an interpreter. Functions written in Rust see it as a [`Frame`]: a stack of values
//! on which their arguments lie. All `unsafe` of scripts is in this folder.
//!
//! **Errors** of the interpreter are long jumps, which must not pass over Rust that has something
//! to drop. So no function of the interpreter that is called for a [`Frame`] can fail: tables are
//! read and written without their metatables, and memory is refused only while the interpreter
//! itself runs (see [`shared`]), whose own functions are made for it. A Rust function returns its
//! error as a [`Raise`]; it is raised when everything of that function is gone (see [`native`]).
//!
//! **Limits** hold by construction: every method that adds a value returns [`Pushed`], which is an
//! error when the stack is full, the memory limit is reached (see [`memory`]) or the script is to
//! end. Raising that error needs neither room on the stack nor memory within the limit.
#![expect(unsafe_code, reason = "the interpreter is a library in C")]

mod builder;
mod compile;
mod frame;
mod guard;
mod memory;
mod native;
mod numbers;
mod shared;
mod state;
mod words;
mod world;

pub use builder::Builder;
pub use frame::{Frame, Kind, Pushed, SETTINGS, Settings};
pub use guard::Guard;
pub use memory::Buffer;
pub use native::{Outcome, Raise};
pub use shared::Buffers;
pub use state::{BOTTOM_HAS_ROOM, Chunk, Lua};
pub use words::WordTable;
