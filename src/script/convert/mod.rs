//! Conversion between RESP replies and Lua values.

mod reply;
mod result;

pub use reply::push_reply;
pub use result::write_result;
