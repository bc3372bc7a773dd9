//! The HTTP port: health probes, metrics and the console.
//!
//! One thread serves all HTTP connections. It takes neither the keyspace lock nor a slot lock, so
//! it answers while the workers are busy. `connection` bounds a request, `access` admits it, and
//! `routes` answers it.

mod access;
mod connection;
mod console;
#[cfg(any(test, fuzzing))]
pub(super) mod exercise;
mod login;
mod message;
mod routes;
mod scrape;

use std::io;
use std::rc::Rc;

use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;

pub use self::console::{ConsoleAccess, set_console_collector};
use self::routes::Routes;
use super::accept::Admitter;
use super::net::Listener;

/// A listening socket, and the flag that closes it together with its connections.
type Listen = (Listener, watch::Receiver<bool>);

/// A handle to the `http` thread, which starts with the first listening socket.
#[derive(Default)]
pub(super) struct HttpThread(Option<UnboundedSender<Listen>>);

impl HttpThread {
    /// Serves HTTP on `listener` until `stop` becomes true.
    pub(super) fn serve(
        &mut self,
        admitter: Admitter,
        listener: Listener,
        stop: watch::Receiver<bool>,
    ) {
        if self.0.as_ref().is_none_or(UnboundedSender::is_closed) {
            self.0 = spawn(admitter).inspect_err(log_start_failure).ok();
        }
        if let Some(listeners) = &self.0 {
            drop(listeners.send((listener, stop)));
        }
    }
}

fn spawn(admitter: Admitter) -> io::Result<UnboundedSender<Listen>> {
    let (sender, listeners) = unbounded_channel();
    std::thread::Builder::new().name("http".to_owned()).spawn(move || {
        match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
            Ok(runtime) => runtime.block_on(run(admitter, listeners)),
            Err(error) => log_start_failure(&error),
        }
    })?;
    Ok(sender)
}

fn log_start_failure(error: &io::Error) {
    tracing::error!(%error, "could not start the HTTP thread");
}

async fn run(admitter: Admitter, mut listeners: UnboundedReceiver<Listen>) {
    let routes = Rc::new(Routes::new(admitter));
    while let Some((listener, mut stop)) = listeners.recv().await {
        let routes = Rc::clone(&routes);
        tokio::task::spawn_local(async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|&stop| stop) => {}
                Err(error) = connection::accept_all(listener, routes) => {
                    tracing::error!(%error, "HTTP listening socket failed");
                }
            }
        });
    }
}
