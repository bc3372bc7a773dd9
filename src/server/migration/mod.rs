//! Bringing whole slots to another node: a thread for each migration from this one. What it may do
//! and when, `cluster::migration` decides.
//!
//! - [`link`]: the connection, and what goes over it in which order.
//! - [`words`]: what is said on it besides keys.
//! - [`portion`]: the keys of some slots at a time, as a walk has them.
//! - [`tail`]: what is written to the slots meanwhile, picked out of the log.
//! - [`functions`]: the function libraries, if the target asks for them.

mod end;
mod functions;
mod link;
mod pace;
mod portion;
mod tail;
mod words;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc::{Sender, UnboundedSender, unbounded_channel};

pub(super) use self::words::ask;
use super::bus::Event;
use super::net::Source;
use crate::base::JobId;
use crate::cluster::migration::{Errand, Told};
use crate::state::Server;

/// What a link needs of the process.
#[derive(Clone)]
pub(super) struct Ways {
    pub server: Arc<Server>,
    pub source: Source,
    pub events: Sender<Event>,
}

/// The migrations under way.
#[derive(Default)]
pub(super) struct Exports(BTreeMap<JobId, UnboundedSender<Errand>>);

impl Exports {
    /// Has the link of a job do something; the first errand starts its thread.
    pub(super) fn order(&mut self, job: JobId, errand: Errand, ways: Ways) {
        self.0.retain(|_, errands| !errands.is_closed());
        match errand {
            Errand::Begin(route) => {
                let (errands, received) = unbounded_channel();
                let link = link::Link::new(job, *route, ways.clone());
                let thread = std::thread::Builder::new().name("slot-export".to_owned());
                match thread.spawn(move || link.run(received)) {
                    Ok(_) => drop(self.0.insert(job, errands)),
                    Err(error) => {
                        let told = Told::Lost(format!("Failed to start snapshot: {error}"));
                        let events = ways.events;
                        tokio::task::spawn_local(async move {
                            drop(events.send(Event::Migration { job, told }).await);
                        });
                    }
                }
            }
            errand => {
                // A link that has ended has said so, or is about to.
                let _ended = self.0.get(&job).map(|errands| errands.send(errand));
            }
        }
    }
}
