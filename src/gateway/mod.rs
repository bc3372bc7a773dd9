//! The gateway (layer 7): the state machine, without I/O, that shows a client the cluster as one
//! standalone server. `docs/internals/gateway.md` has the rules and their reasons.
//!
//! | module | job |
//! |---|---|
//! | `layout` | the primaries of a cluster view |
//! | `plan` | turns the client's requests into a round, by their routes |
//! | `round` | the requests in progress, and the order of their replies |
//! | `effect` | what a request changes in its connection |
//! | `reply`, `merge`, `info`, `every_node` | combine the replies of several nodes |
//! | `element_set` | finds the equal elements of those replies |
//! | `intersection` | the phases of a SINTER across slots |
//! | `scoped` | the parts of a request for all slots |
//! | `steps` | requests that run as a series of ordinary requests |
//! | `retry` | decides when and where to send a refused request again |
//! | `outcome` | the table of what happens to a request whose node does not answer |
//! | `outages` | since when each primary has been unavailable |
//! | `link`, `framer` | the protocol with one node's session |
//! | `links` | a connection's links, and which of them have changed |
//! | `pushes` | messages and invalidations from several nodes |
//! | `subscriptions` | the client's subscriptions, and their confirmations |
//! | `gap` | when a subscriber that may have missed messages is closed |
//! | `tracking` | the options of CLIENT TRACKING, which each link repeats |
//! | `router` | one connection: it joins the above |
//! | `trunk` | many links on one socket |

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
mod plan;
mod pushes;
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

pub(crate) use layout::Layout;
pub(crate) use outages::Outages;
pub(crate) use round::RoundPool;
pub(crate) use router::{CANCEL_WAIT, Closure, HOME, LinkFailure, Next, Router, Transport};

use std::time::Duration;

use crate::base::Millis;
use crate::commands::Table;
use crate::commands::scripting::stepwise::RunningScripts;
use crate::config::Settings;
use crate::resp::{BufferPool, Parsed};
use crate::state::metrics::incompatible::Conflict;
use crate::state::{Client, Server};

/// The server state that the I/O driver passes to a [`Router`] for one step.
pub(crate) struct Context<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub table: &'static Table,
    /// The client of the home session, which has the user, the database and the protocol.
    pub client: &'a mut Client,
    /// Appends a request to those that the home session has parsed. If that returns false, the
    /// request goes to the output of the home session's link instead.
    pub pass_home: &'a mut dyn FnMut(Parsed<'_>, &Client, &mut BufferPool) -> bool,
    pub buffers: &'a mut BufferPool,
    pub rounds: &'a mut RoundPool,
    /// The scripts that the worker runs in steps.
    pub scripts: &'a RunningScripts,
    pub rng: &'a mut crate::base::Rng,
    pub now: Millis,
    pub read_unix_clock: fn() -> Duration,
}

impl Context<'_> {
    /// Counts an error reply that the router writes itself.
    fn count_error(&self, text: &str) {
        let worker = self.client.shared.worker();
        self.server.stats.count_error(worker, text);
    }

    /// Records a request that sharding refuses, or that it would refuse if this single shard grew.
    #[cold]
    fn record_refusal(&self, conflict: Conflict) {
        self.server.stats.incompatible.record(conflict, self.client, self.settings, self.now);
    }
}
