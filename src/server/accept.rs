//! The accept loop: admits connections and assigns each to the worker with the fewest.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::connection::order::Order;
use super::connection::reserved::Permit;
use super::descriptors;
use super::net::listen::Service;
use super::net::{AcceptPolicy, Handshakes, Listener, Port, Socket, tls};
use super::workers::WorkerHandle;
use crate::state::Server;
use crate::state::clients::census::Kind;
use crate::state::clients::client::{Counting, Origin};
use crate::state::clients::registry::FULL;
use crate::state::memory::account::ACCOUNT;

/// Pause after running out of file descriptors or memory, instead of spinning on the same error.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(50);

/// The longest time for which a starting node without data lets clients wait. If its disk stalls
/// for longer, they get LOADING, and an operator can reach the node.
const STARTUP_WAIT_MAX: Duration = Duration::from_secs(10);

/// The minimum interval between log lines about failed accepts.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);

const PROTECTED: &[u8] =
    b"-DENIED Redis is running in protected mode because protected mode is enabled and no \
    password is set for the default user. In this mode connections are only accepted from the \
    loopback interface. If you want to connect from external computers to Redis you may adopt \
    one of the following solutions: 1) Just disable protected mode sending the command 'CONFIG \
    SET protected-mode no' from the loopback interface by connecting to Redis from the same \
    host the server is running, however MAKE SURE Redis is not publicly accessible from \
    internet if you do so. Use CONFIG REWRITE to make this change permanent. 2) Alternatively \
    you can just disable the protected mode by editing the Redis configuration file, and \
    setting the protected mode option to 'no', and then restarting the server. 3) If you \
    started the server manually just for testing, restart it with the '--protected-mode no' \
    option. 4) Setup a an authentication password for the default user. NOTE: You only need to \
    do one of the above things in order for the server to start accepting connections from the \
    outside.\r\n";

/// A task that accepts from one listener until it is stopped.
pub(super) struct Acceptor {
    pub listener: Listener,
    pub admitter: Admitter,
    /// Becomes true when this listener is to close.
    pub stop: watch::Receiver<bool>,
    /// Until this is true, new connections wait in the kernel's queue.
    pub accepts_clients: watch::Receiver<bool>,
}

impl Acceptor {
    pub(super) async fn run(self) {
        let Acceptor { listener, admitter, mut stop, mut accepts_clients } = self;
        drop(timeout(STARTUP_WAIT_MAX, accepts_clients.wait_for(|&accepts| accepts)).await);
        tokio::select! {
            biased;
            _ = stop.wait_for(|&stop| stop) => {}
            result = admitter.accept_all(listener) => {
                if let Err(error) = result {
                    tracing::error!(%error, "listening socket failed");
                }
            }
        }
    }
}

/// Admits connections and distributes them to the workers.
#[derive(Clone)]
pub(super) struct Admitter {
    pub server: Arc<Server>,
    pub workers: Arc<[WorkerHandle]>,
}

impl Admitter {
    /// Connects the console's collector to this node, without a port or a handshake. The client
    /// must log in like any other, but may exceed `maxclients`. With `tls` it is told the TLS ports
    /// of other nodes.
    pub(super) fn connect(&self, tls: bool) -> io::Result<Socket> {
        let (dialled, accepted, fd) = Socket::pair()?;
        let peer = "console:0".to_owned();
        let local = "console:0".to_owned();
        let origin = Origin { peer, local, fd, unix_socket: true, tls, ..Origin::here() };
        let admitted =
            self.admit(&origin, descriptors::capacity()).inspect_err(|_| self.count_rejection());
        admitted.map_err(|reply| io::Error::other(String::from_utf8_lossy(&reply[1..]).trim()))?;
        self.server.stats.connections_received.fetch_add(1, Ordering::Relaxed);
        self.assign(accepted, origin, Order::Serve);
        Ok(dialled)
    }

    async fn accept_all(&self, listener: Listener) -> io::Result<()> {
        let is_tls = matches!(listener.service(), Some(Service::Tls | Service::GatewayTls));
        let is_gateway = matches!(listener.service(), Some(Service::Gateway | Service::GatewayTls));
        let inherited = listener.inherited_keepalive();
        let mut handshakes = Handshakes::new(listener.attach()?, Port::Clients);
        let policy = || {
            let context = is_tls.then(tls::current).and_then(Result::ok);
            let config = context.map(|context| Arc::clone(&context.clients));
            AcceptPolicy::new(&self.server.settings.load(), config, !is_tls)
        };
        let mut errors = AcceptErrors::default();
        loop {
            let per_cycle = self.server.settings.load().max_new_connections_per_cycle;
            for _ in 0..per_cycle {
                match handshakes.accept_detached(policy).await {
                    Ok((socket, peer)) => {
                        self.keep_alive(&socket, inherited);
                        let origin = socket.origin(&peer);
                        self.place(socket, origin, is_gateway);
                    }
                    Err(error) => errors.pause_after(&error).await,
                }
            }
            // The runtime polls all other sockets before it resumes this task.
            tokio::task::yield_now().await;
        }
    }

    /// Applies `tcp-keepalive`, unless the socket has inherited that value from its listener.
    fn keep_alive(&self, socket: &Socket, inherited: Duration) {
        let wanted = Duration::from_secs(u64::from(self.server.settings.load().tcp_keepalive));
        if wanted != inherited
            && let Err(error) = socket.keep_alive(wanted)
        {
            tracing::debug!(%error, "keepalive not set");
        }
    }

    /// Admits a connection and hands it to a worker, or sends an error and closes it. A TLS
    /// connection has completed its handshake, so the client can read the error.
    fn place(&self, mut socket: Socket, mut origin: Origin, is_gateway: bool) {
        let settings = self.server.settings.load();
        let max = descriptors::capacity().min(settings.maxclients as usize);
        let admitted = self.admit(&origin, max).or_else(|reply| match is_gateway {
            true => Err(reply),
            false => self.admit_extra(&mut origin, max),
        });
        let Err(reply) = admitted else {
            self.server.stats.connections_received.fetch_add(1, Ordering::Relaxed);
            let serve = if is_gateway { Order::ServeGateway } else { Order::Serve };
            return self.assign(socket, origin, serve);
        };
        let has_peers = settings.cluster_enabled && settings.peer_secret().is_some();
        let may_be_node = has_peers && !is_gateway && !origin.unix_socket;
        if let Some(permit) = may_be_node.then(Permit::take).flatten()
            && descriptors::may_keep(origin.fd)
            && self.server.clients.admit(usize::MAX)
        {
            origin.counting = Counting::Reserved(reply);
            return self
                .assign(socket, origin, |it, origin| Order::ServeReserved(it, origin, permit));
        }
        self.count_rejection();
        // The peer may be gone already.
        drop(socket.write_all(reply));
    }

    /// Admits a connection to the node's own port beyond `max`, in place of a gateway client. An
    /// application that leaks connections then locks out neither an operator nor a replica.
    fn admit_extra(&self, origin: &mut Origin, max: usize) -> Result<(), &'static [u8]> {
        let gateway_clients = self.server.clients.census.count(Kind::GatewayClient);
        self.admit(origin, max + gateway_clients.min(descriptors::EXTRA_MAX))?;
        origin.counting = Counting::Extra;
        Ok(())
    }

    fn count_rejection(&self) {
        self.server.stats.connections_rejected.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a connection as a client unless there are `max`, or returns the error reply for it.
    fn admit(&self, origin: &Origin, max: usize) -> Result<(), &'static [u8]> {
        let Server { settings, acl, clients, .. } = &*self.server;
        let open = settings.load().protected_mode && acl.users().default_user().no_password;
        let lacks_memory = ACCOUNT.refuses_clients.load(Ordering::Relaxed);
        if lacks_memory || !descriptors::may_keep(origin.fd) || !clients.admit(max) {
            return Err(FULL);
        }
        if open && !origin.loopback {
            clients.dismiss();
            return Err(PROTECTED);
        }
        Ok(())
    }

    fn assign(
        &self,
        socket: Socket,
        mut origin: Origin,
        serve: impl FnOnce(Socket, Origin) -> Order,
    ) {
        origin.worker = self.server.clients.assign();
        self.workers[origin.worker].order(serve(socket, origin));
    }
}

/// Rate limiting for the log lines about accept errors.
#[derive(Default)]
pub(super) struct AcceptErrors {
    logged_at: Option<Instant>,
}

impl AcceptErrors {
    /// Backs off after an error such as running out of descriptors or memory, so that other
    /// connections can close. A client that aborted before it was accepted causes no pause.
    pub(super) async fn pause_after(&mut self, error: &io::Error) {
        if error.kind() == io::ErrorKind::ConnectionAborted {
            return;
        }
        if self.logged_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            tracing::warn!(%error, "accept failed");
        }
        tokio::time::sleep(EXHAUSTED_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::engine::testing::Local;

    #[test]
    fn refused_client_is_not_counted() {
        let server = Arc::clone(&Local::default().server);
        let admitter = Admitter { server: Arc::clone(&server), workers: Arc::new([]) };
        let (ours, mut theirs) = UnixStream::pair().expect("two ends");
        let before = server.clients.count();
        admitter.place(
            Socket::Unix(ours),
            Origin { fd: 0, loopback: false, ..Origin::here() },
            false,
        );
        let mut reply = String::new();
        theirs.read_to_string(&mut reply).expect("the end");
        assert!(reply.starts_with("-DENIED "), "{reply}");
        assert_eq!(server.clients.count(), before);
    }
}
