//! The append-only file: its manifest and the format of its files.
//!
//! A directory holds a base (the dataset at one point in time), the writes since then in one or
//! several incremental files, and a [`Manifest`] that says which they are and in what order. A file
//! may begin with an RDB; the rest is commands as replicas get them, and annotations:
//!
//! ```text
//! #TS:1700000000 CRLF
//! *3 CRLF $3 CRLF SET CRLF $1 CRLF a CRLF $1 CRLF 1 CRLF
//! ```
//!
//! [`grammar`] parses one command or annotation. [`Scanner`] reads a whole file and finds where a
//! truncated or corrupt end begins. [`seal`] determines how much preallocated space was used.
//! [`Stream`] filters the replication log for the AOF, and [`position`] records how far the file
//! has got in that log. Input is untrusted: reading never panics, and never allocates on the basis
//! of a claimed length.

mod commands;
pub mod fingerprint;
pub mod grammar;
mod manifest;
pub mod position;
mod scan;
pub mod seal;
mod stream;

pub use commands::{CommandEncoder, select};
pub use grammar::{Fault, SyntaxError};
pub use manifest::{Kind, Manifest, ManifestError, Part, Rule};
pub use scan::{Item, ScanError, Scanner};
pub use stream::Stream;

#[cfg(test)]
mod tests;
