//! Scripting state: cached scripts, running scripts and function libraries.

pub mod functions;
pub mod scripts;
