//! The router's deterministic simulator. One seed drives several routers, on real trunks, against
//! model nodes. `docs/internals/simulators.md` describes it.

mod cache;
mod checker;
mod client;
mod cluster;
mod driver;
mod flushes;
mod placement;
mod session;
mod steps;
mod subscriber;
mod sweeps;
mod tests;
mod wire;
mod world;
