//! The autopilot, on clusters of processes.

mod fleet;
mod formation;
mod repair;
mod scaling;
mod shared;
mod shared_file;
