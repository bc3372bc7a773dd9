//! The memory state that threads share. `server/memory/` has the threads that measure and act.
//!
//! | module | contents | limit |
//! |---|---|---|
//! | [`growth`] | the counter that decides when memory is measured again | both |
//! | [`account`] | the charges and grants of the connections' buffers | the container's |
//! | [`sampler`] | the latest sample of the allocator and the system | `maxmemory` |
//! | `exempt` | the bounds of the memory that evicts no keys | `maxmemory` |
//! | [`allowance`] | the bound on the unsent output of slow readers | `maxmemory` |

pub mod account;
pub mod allowance;
pub mod databases;
mod exempt;
pub mod growth;
pub mod sampler;
