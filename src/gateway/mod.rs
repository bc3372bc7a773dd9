//! The gateway (layer 7): the state machine, without I/O, that shows a client the cluster as one
//! standalone server. `docs/internals/gateway.md` has the rules and their reasons.
//!
//! A module imports only those above it, which `tests/tidy` enforces.
//!
//! | module | job |
//! |---|---|
//! | `layout`, `outages` | the primaries of a cluster view, and since when each is unavailable |
//! | `part`, `remote` | what one node runs, and what it keeps for the client |
//! | `outcome` | the table of what happens to a part whose node does not answer |
//! | `retry` | decides when and where to send a refused part again |
//! | `wait_limit`, `tracking` | the limit of WAIT, and the options of CLIENT TRACKING |
//! | `pushes` | messages and invalidations from several nodes |
//! | `gap`, `subscriptions` | the client's subscriptions, and when a gap in them closes it |
//! | `effect` | what a request changes in its connection |
//! | `element_set`, `merge`, `info`, `every_node` | combine the replies of several nodes |
//! | `intersection`, `scoped` | the further parts of a SINTER, and of a request for all slots |
//! | `reply` | the rule for each request's reply |
//! | `round` | the requests in progress, and the order of their replies |
//! | `framer`, `link`, `links` | the protocol with one node's session, and a connection's links |
//! | `context` | the server state that a router is lent |
//! | `steps` | requests that run as a series of ordinary requests |
//! | `plan` | turns the client's requests into a round, by their routes |
//! | `router` | one connection: it joins the above |
//! | `trunk` | many links on one socket |

mod context;
mod effect;
mod element_set;
mod every_node;
mod framer;
mod gap;
mod info;
mod intersection;
mod layout;
mod link;
mod links;
mod merge;
mod outages;
mod outcome;
mod part;
mod plan;
mod pushes;
mod remote;
mod reply;
mod retry;
mod round;
mod router;
mod scoped;
#[cfg(test)]
mod simulator;
mod steps;
mod subscriptions;
mod tracking;
pub(crate) mod trunk;
mod wait_limit;

pub(crate) use context::Context;
pub(crate) use layout::Layout;
pub(crate) use outages::Outages;
pub(crate) use round::RoundPool;
pub(crate) use router::{CANCEL_WAIT, Closure, HOME, LinkFailure, Next, Router, Transport};
