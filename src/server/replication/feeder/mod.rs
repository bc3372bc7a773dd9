//! Brings one replica up to date and keeps it so: from the log, or with a full copy before that.
//!
//! Four things go on at the same time, and the first that ends ends the feeding: mail for the
//! connection, a look at its limits ([`limits`]), what the replica says ([`listing`]), and what it
//! is sent ([`copy`], then [`stream`]).

mod copy;
mod limits;
mod listing;
mod stream;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{WriteHalf, split};
use tokio::sync::Notify;

use super::Replicator;
use super::sending::{Unsent, send};
use crate::acl::User;
use crate::base::Millis;
use crate::engine::{Session, unix_millis};
use crate::replication::room::Lag;
use crate::replication::sync::{Ask, Decision, Phase, decide};
use crate::replication::{Announced, LogReader};
use crate::server::net::Stream;
use crate::state::{ClientShared, Mail, Server};

/// Read at a time, from the log or from a file.
const CHUNK_BYTES: usize = 256 * 1024;
/// Who waits for a copy gets a sign of life this often; limits are looked at this often, too.
const TICK: Duration = Duration::from_secs(1);

/// Why a replica is no longer fed.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("the connection broke")]
    Broken(#[from] io::Error),
    #[error(transparent)]
    Unsent(#[from] Unsent),
    #[error("the replica closed the connection")]
    Closed,
    #[error("the replica sent what is no request")]
    Garbled,
    #[error("the connection was killed")]
    Killed,
    #[error("the replica's user is gone")]
    NoUser,
    #[error("the replica was silent for repl-timeout")]
    Silent,
    #[error("the replica is behind by more than its output limit")]
    Behind,
    #[error("this node has another history by now")]
    Replaced,
    #[error("no full copy could be made")]
    NoCopy,
    #[error("the copy was all that was wanted")]
    Served,
}

/// One replica's feeding.
struct Feeder<'a> {
    server: &'a Server,
    replicator: &'a Replicator,
    client: Arc<ClientShared>,
    /// Who has authenticated it.
    user: Option<Arc<User>>,
    announced: Announced,
    ask: Ask,
    /// When it last sent anything.
    heard: Cell<Millis>,
    /// Acknowledgements so far.
    acks: Cell<u64>,
    acked: Notify,
    /// Bytes of the history that were written to it; `None` before its stream is settled.
    sent: Cell<Option<u64>>,
    /// Bytes of the history that it has, as far as it has told.
    has: Cell<u64>,
    lag: Cell<Lag>,
    /// Keeps in the log what it may still need.
    place: RefCell<Option<LogReader>>,
    /// Bytes of the dataset when it came.
    dataset: u64,
}

/// Serves a connection that asked for the stream, until it ends.
pub(in crate::server) async fn feed(
    stream: Stream,
    mut session: Session,
    server: &Server,
    replicator: &Replicator,
) {
    let Some(ask) = session.client.sync.take() else { return };
    let client = Arc::clone(&session.client.shared);
    let feeder = Feeder {
        server,
        replicator,
        client: Arc::clone(&client),
        user: session.client.user.clone(),
        announced: *session.client.announced.clone(),
        ask,
        heard: Cell::new(unix_millis()),
        acks: Cell::new(0),
        acked: Notify::new(),
        sent: Cell::new(None),
        has: Cell::new(0),
        lag: Cell::default(),
        place: RefCell::default(),
        dataset: server.memory.load().allocated,
    };
    if let Err(error) = stream.set_nodelay(!server.settings.load().repl_disable_tcp_nodelay) {
        tracing::warn!(client = client.id, %error, "could not apply repl-disable-tcp-nodelay");
    }
    let (mut read, mut write) = split(stream);
    let end = tokio::select! {
        biased;
        end = feeder.watch_mail() => end,
        end = feeder.watch_limits() => end,
        end = feeder.listen(&mut read, &mut session) => end,
        end = feeder.bring(&mut write) => end,
    };
    tracing::info!(client = client.id, reason = %end, "replica disconnected");
    if matches!(end, End::Behind) {
        feeder.part();
    }
    feeder.leave();
}

impl Feeder<'_> {
    async fn watch_mail(&self) -> End {
        poll_fn(|cx| {
            let mut mail = VecDeque::new();
            self.client.collect(cx.waker(), &mut mail);
            let end = mail.iter().find_map(|mail| match mail {
                Mail::Kill => Some(End::Killed),
                Mail::UserChanged if self.user_is_gone() => Some(End::NoUser),
                _ => None,
            });
            end.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn user_is_gone(&self) -> bool {
        let Some(own) = &self.user else { return false };
        self.server.acl.users().get(&own.name).is_none_or(|user| user.id != own.id)
    }

    async fn bring(&self, write: &mut WriteHalf<Stream>) -> End {
        match self.try_bring(write).await {
            Ok(never) => match never {},
            Err(end) => end,
        }
    }

    async fn try_bring(&self, write: &mut WriteHalf<Stream>) -> Result<Infallible, End> {
        if matches!(self.ask, Ask::From { takes_over: true, .. }) {
            self.replicator.lead().await;
        }
        // Asked before anything else: if the history is replaced meanwhile, it has changed.
        let era = self.server.log.restarts();
        let (reader, era) = match self.resume() {
            Some(reader) => {
                let id = self.server.replication.lock().identity.id;
                let line = match self.announced.psync2 {
                    true => format!("+CONTINUE {id}\r\n"),
                    false => "+CONTINUE\r\n".to_owned(),
                };
                self.enter(Phase::Online);
                tracing::info!(
                    client = self.client.id,
                    offset = reader.offset(),
                    "replica goes on"
                );
                self.write(write, line.as_bytes()).await?;
                (reader, era)
            }
            None => self.copy(write).await?,
        };
        self.stream(write, &reader, era).await
    }

    /// The log from where the replica stopped, if it can go on there.
    fn resume(&self) -> Option<LogReader> {
        let stats = &self.server.stats;
        let standing = self.server.standing();
        let reader = match decide(&standing, &self.ask) {
            Decision::Continue { after } => self.server.log.reader(after).ok(),
            Decision::Full => None,
        };
        if reader.is_some() {
            stats.sync_partial_ok.fetch_add(1, Ordering::Relaxed);
        } else if let Ask::From { id: Some(asked), next, .. } = &self.ask {
            tracing::info!(
                client = self.client.id,
                asked = %asked,
                next,
                own = %standing.identity.id,
                kept_after = ?standing.kept_after,
                end = standing.end,
                "replica cannot go on: full copy"
            );
            stats.sync_partial_err.fetch_add(1, Ordering::Relaxed);
        }
        reader
    }

    /// Writes all of `bytes`. One that loads its copy reads nothing for as long as that takes: it
    /// is kept as long as it shows life, and no longer behind than its output limit allows.
    async fn write(&self, write: &mut WriteHalf<Stream>, bytes: &[u8]) -> Result<(), End> {
        let is_alive = |patience| unix_millis().since(self.heard.get()) <= patience;
        Ok(send(self.server, write, bytes, is_alive).await?)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::config::Settings;
    use crate::engine::testing::Local;
    use crate::server::net::Socket;
    use crate::server::replication::ReplicationThread;
    use crate::state::Client;
    use crate::state::client::Origin;

    #[test]
    fn replica_connection_follows_repl_disable_tcp_nodelay() {
        for disables in [false, true] {
            let settings = Settings { repl_disable_tcp_nodelay: disables, ..Settings::default() };
            let server = Local::with_settings(settings).server;
            let thread = ReplicationThread::start(Arc::clone(&server)).expect("a thread");
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
            let socket = TcpStream::connect(listener.local_addr().expect("bound")).expect("open");
            socket.set_nonblocking(true).and(socket.set_nodelay(disables)).expect("options");
            let observed = socket.try_clone().expect("a descriptor");
            let shared = Arc::new(ClientShared::new(9, Origin::here(), Millis(1)));
            shared.post(Mail::Kill);
            let mut session = Session::new(Client::new(shared, true));
            session.client.sync = Some(Ask::Legacy);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                let stream = Socket::Tcp(socket).attach().expect("attached");
                feed(stream, session, &server, thread.replicator()).await;
            });
            thread.stop();
            assert_eq!(observed.nodelay().expect("an option"), !disables);
        }
    }
}
