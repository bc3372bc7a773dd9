//! A sentinel's connection to an instance: sends commands and reports the replies.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{Sender, UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use crate::resp::{ReplyDecoder, encode_command};
use crate::sentinel::{ConnectionId, Input};
use crate::server::net::{Dialer, Stream, log_rejection};

/// The connect timeout. When packets are dropped, a new attempt succeeds sooner than the system's
/// retransmissions with their growing backoff.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of a reply. No INFO reply comes near it.
const REPLY_MAX: usize = 16 * 1024 * 1024;
const READ_BYTES: usize = 4 * 1024;

/// A handle to a connection's task. Dropping it closes the connection.
pub(super) struct ConnectionHandle {
    /// The state machine limits its pending commands, so this queue stays short.
    commands: UnboundedSender<Vec<u8>>,
    task: JoinHandle<()>,
}

impl ConnectionHandle {
    /// Starts connecting. The outcome and all replies are reported through `events`.
    pub(super) fn begin(
        id: ConnectionId,
        host: String,
        port: u16,
        is_tls: bool,
        dialer: Dialer,
        events: Sender<Input>,
    ) -> ConnectionHandle {
        let (commands, orders) = unbounded_channel();
        let task = tokio::task::spawn_local(async move {
            let ended = match dialer.dial_link(&host, port, CONNECT_TIMEOUT, is_tls).await {
                Ok(stream) => converse(id, stream, orders, &events).await,
                Err(error) => Err(error),
            };
            if let Err(error) = ended {
                // Without this log line, a failed handshake would look like an outage.
                if is_tls && error.kind() == ErrorKind::InvalidData {
                    log_rejection(&format!("{host}:{port}"), &format!("TLS link failed: {error}"));
                }
                tracing::debug!(host, port, %error, "an instance's connection ended");
            }
            drop(events.send(Input::Closed { connection: id }).await);
        });
        ConnectionHandle { commands, task }
    }

    pub(super) fn send(&self, command: &[Vec<u8>]) {
        // If the task has ended, the state machine is about to get `Input::Closed`.
        drop(self.commands.send(encode_command(command)));
    }
}

impl Drop for ConnectionHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn converse(
    id: ConnectionId,
    stream: Stream,
    orders: UnboundedReceiver<Vec<u8>>,
    events: &Sender<Input>,
) -> io::Result<()> {
    let ip = |address: crate::server::net::Address| {
        address.ip().map(|ip| ip.to_string()).unwrap_or_default()
    };
    let local_ip = ip(stream.local()?);
    let peer_ip = ip(stream.peer()?);
    let (reader, writer) = tokio::io::split(stream);
    drop(events.send(Input::Connected { connection: id, local_ip, peer_ip }).await);
    tokio::select! {
        ended = read(id, reader, events) => ended,
        ended = write(writer, orders) => ended,
    }
}

async fn read(
    id: ConnectionId,
    mut stream: ReadHalf<Stream>,
    events: &Sender<Input>,
) -> io::Result<()> {
    let mut input = BytesMut::new();
    let mut decoder = ReplyDecoder::new();
    loop {
        input.reserve(READ_BYTES);
        if stream.read_buf(&mut input).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        while let Some(reply) = decoder.decode(&mut input).map_err(io::Error::other)? {
            drop(events.send(Input::Received { connection: id, reply }).await);
        }
        if input.len() > REPLY_MAX {
            return Err(io::Error::other("the reply is too large"));
        }
    }
}

async fn write(
    mut stream: WriteHalf<Stream>,
    mut orders: UnboundedReceiver<Vec<u8>>,
) -> io::Result<()> {
    while let Some(command) = orders.recv().await {
        stream.write_all(&command).await?;
    }
    Ok(())
}

/// Resolves a host name and reports the result through `events`.
pub(super) fn look_up(name: String, dialer: Dialer, events: Sender<Input>) {
    tokio::task::spawn_local(async move {
        let found = dialer.look_up(&name).await.unwrap_or_default();
        let ips = found.iter().map(|found| found.ip().to_canonical().to_string()).collect();
        drop(events.send(Input::Resolved { name, ips }).await);
    });
}
