//! The listening sockets in use, which CONFIG SET can change while clients are connected.

use std::sync::Arc;

use tokio::sync::watch;

use super::accept::descriptors::Descriptors;
use super::accept::{Acceptor, Admitter};
use super::net::{Closer, Listener, listen};
use super::workers::{Order, WorkerHandle};
use crate::base::error::with_causes;
use crate::config::{SetError, Settings};
use crate::state::Server;

/// The worker that accepts for all.
const ACCEPTING_WORKER: usize = 0;

/// What the node listens on.
pub(super) struct Listeners {
    admitter: Admitter,
    descriptors: Descriptors,
    /// Setting this to true stops the current TCP acceptors.
    stop_tcp: watch::Sender<bool>,
    /// Handles that close the TCP sockets at once, even if the accepting worker is busy.
    tcp: Vec<Closer>,
    /// Never set: the Unix socket stays open for the life of the process.
    stop_unix: watch::Sender<bool>,
}

impl Listeners {
    /// Starts accepting on `listeners`. All files that the node needs from the start must be open
    /// by now, because `maxclients` is lowered to fit the remaining descriptors.
    pub(super) fn start(
        server: Arc<Server>,
        workers: Arc<[WorkerHandle]>,
        listeners: Vec<Listener>,
    ) -> Listeners {
        let descriptors = Descriptors::count(&server);
        let settings = server.settings.load_full();
        let (wanted, possible) =
            (settings.maxclients, descriptors.clients_max(settings.maxclients));
        if possible < wanted {
            let maxclients = possible.max(1);
            tracing::warn!(
                wanted,
                "maxclients has been reduced to {maxclients} to compensate for low ulimit: if you \
                 need more, increase 'ulimit -n'"
            );
            server.apply_settings(Arc::new(Settings { maxclients, ..Settings::clone(&settings) }));
        }
        let mut started = Listeners {
            admitter: Admitter { server, workers },
            descriptors,
            stop_tcp: watch::Sender::new(false),
            tcp: Vec::new(),
            stop_unix: watch::Sender::new(false),
        };
        let (tcp, unix): (Vec<_>, Vec<_>) = listeners.into_iter().partition(Listener::is_tcp);
        unix.into_iter()
            .for_each(|listener| started.accept_on(listener, started.stop_unix.subscribe()));
        started.accept_on_tcp(tcp);
        started
    }

    /// Applies a change of `maxclients`, `port` or `bind`. The old sockets are closed first,
    /// because an address cannot be bound twice.
    ///
    /// # Errors
    /// If the descriptor limit does not allow that many clients, or the new sockets cannot be
    /// opened. The old addresses are then reopened.
    pub(super) fn change(&mut self, before: &Settings, after: &Settings) -> Result<(), SetError> {
        self.descriptors
            .allow(before, after)
            .map_err(|cause| SetError::Value { name: "maxclients".to_owned(), cause })?;
        if (before.port, &before.bind) == (after.port, &after.bind) {
            return Ok(());
        }
        self.stop_tcp();
        match listen::open_tcp(after, after.port, after.tcp_backlog as i32) {
            Ok(listeners) => {
                self.accept_on_tcp(listeners);
                Ok(())
            }
            Err(error) => {
                tracing::warn!(error = %with_causes(&error), "could not bind new addresses");
                let port_changed = before.port != after.port;
                match listen::open_tcp(before, before.port, before.tcp_backlog as i32) {
                    Ok(listeners) => self.accept_on_tcp(listeners),
                    Err(error) => {
                        tracing::error!(error = %with_causes(&error), "could not listen again");
                    }
                }
                let argument = if port_changed { "port" } else { "bind" };
                let reason = if port_changed {
                    "Unable to listen on this port. Check server logs."
                } else {
                    "Failed to bind to specified addresses."
                };
                Err(SetError::not_applied(argument, reason))
            }
        }
    }

    fn stop_tcp(&mut self) {
        self.stop_tcp.send_replace(true);
        self.tcp.drain(..).for_each(Closer::close);
    }

    fn accept_on_tcp(&mut self, listeners: Vec<Listener>) {
        let (sender, stop) = watch::channel(false);
        self.stop_tcp = sender;
        self.tcp = listeners.iter().filter_map(Listener::closer).collect();
        listeners.into_iter().for_each(|listener| self.accept_on(listener, stop.clone()));
    }

    fn accept_on(&self, listener: Listener, stop: watch::Receiver<bool>) {
        let admitter = self.admitter.clone();
        let acceptor = Acceptor { listener, admitter, stop };
        self.admitter.workers[ACCEPTING_WORKER].order(Order::Accept(acceptor));
    }
}
