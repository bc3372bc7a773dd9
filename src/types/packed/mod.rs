//! Redis' packed encodings, which hold small collections and the nodes of big ones, and shared
//! strings for values that are too long to pack.

pub mod admission;
pub mod intset;
pub mod listpack;
pub mod pack;
pub mod shared;

pub use intset::Intset;
pub use listpack::Listpack;
pub use pack::{Form, Pack};
pub use shared::Shared;

/// The error for untrusted bytes that are not a well-formed packed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed packed value")]
pub struct Malformed;
