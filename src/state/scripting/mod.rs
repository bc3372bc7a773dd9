//! Scripting state: cached scripts, function libraries and long-running scripts.

pub mod functions;
pub mod long_scripts;
pub mod scripts;
