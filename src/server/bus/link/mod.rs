//! One connection of the cluster bus: a reader and a writer around a socket.

mod queue;

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, ReadHalf};
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use self::queue::SendQueue;
use crate::base::{JobId, NodeId};
use crate::cluster::ExpectedPrimary;
use crate::cluster::frame::frame_len;
use crate::cluster::link::LinkId;
use crate::cluster::migration::ExportEvent;
use crate::server::net::{Address, Listener, Stream};

/// The initial size of the read buffer, which grows for longer frames.
const READ_BYTES: usize = 64 * 1024;
/// The pause after a failed accept, which usually means that a resource is exhausted.
const EXHAUSTED_PAUSE: Duration = Duration::from_millis(50);

/// An event for the control loop, from a bus task or a helper thread.
pub(in crate::server) enum Event {
    Accepted {
        stream: Stream,
        peer: Address,
    },
    /// An outbound connection is open. `ip` and `bus_port` are the address that was dialled.
    Connected {
        node: NodeId,
        stream: Stream,
        ip: String,
        bus_port: u16,
    },
    ConnectFailed {
        node: NodeId,
    },
    Received {
        link: LinkId,
        frame: Bytes,
    },
    Closed {
        link: LinkId,
    },
    /// A link's send queue has drained enough to take more published messages.
    Drained,
    /// Writes are paused, and the replication log ends at `offset`.
    WritesPaused {
        offset: u64,
    },
    /// The replication link needs its peer identified. `done` fires only if that succeeds.
    ConfirmPrimary {
        expected: ExpectedPrimary,
        done: oneshot::Sender<()>,
    },
    /// Replication has switched to the primary role.
    Promoted,
    /// An event from the connection of an atomic slot migration.
    Migration {
        job: JobId,
        event: ExportEvent,
    },
    /// A save of `nodes.conf` has ended. `failure` is the reason if it failed.
    Saved {
        number: u64,
        failure: Option<String>,
    },
}

/// A connection's tasks; they end when this is dropped.
pub(super) struct LinkTasks {
    pub queue: SendQueue,
    reader: JoinHandle<()>,
    writer: JoinHandle<()>,
}

impl LinkTasks {
    pub(super) fn start(
        id: LinkId,
        stream: Stream,
        events: Sender<Event>,
        message_len_max: usize,
    ) -> LinkTasks {
        let (read, write) = tokio::io::split(stream);
        let (queue, sending) = SendQueue::new();
        let writer = tokio::task::spawn_local(sending.run(write, events.clone()));
        let reader = tokio::task::spawn_local(read_frames(id, read, events, message_len_max));
        LinkTasks { queue, reader, writer }
    }
}

impl Drop for LinkTasks {
    fn drop(&mut self) {
        self.reader.abort();
        self.writer.abort();
    }
}

/// Accepts bus connections for as long as the process lives.
pub(super) async fn accept(listener: Listener, events: Sender<Event>) {
    let listener = match listener.attach() {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "bus port cannot be used");
            return;
        }
    };
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                if events.send(Event::Accepted { stream, peer }).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "bus accept failed");
                tokio::time::sleep(EXHAUSTED_PAUSE).await;
            }
        }
    }
}

async fn read_frames(
    link: LinkId,
    mut socket: ReadHalf<Stream>,
    events: Sender<Event>,
    message_len_max: usize,
) {
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    loop {
        match next_frame(&mut socket, &mut buffer, message_len_max).await {
            Ok(Some(frame)) => {
                if events.send(Event::Received { link, frame }).await.is_err() {
                    return;
                }
            }
            Ok(None) => break,
            Err(error) => {
                tracing::debug!(link = link.0, %error, "bus link closed after a read error");
                break;
            }
        }
    }
    drop(events.send(Event::Closed { link }).await);
}

/// Reads the next complete frame; `None` if the peer closed the connection between frames.
async fn next_frame(
    socket: &mut ReadHalf<Stream>,
    buffer: &mut BytesMut,
    message_len_max: usize,
) -> io::Result<Option<Bytes>> {
    loop {
        if !buffer.is_empty()
            && let Some(len) = frame_len(buffer, message_len_max).map_err(io::Error::other)?
            && buffer.len() >= len
        {
            return Ok(Some(buffer.split_to(len).freeze()));
        }
        if socket.read_buf(buffer).await? == 0 {
            let clean = buffer.is_empty();
            return if clean { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
        }
    }
}

/// The IP of one end of a socket as text; empty if the connection is already closed.
pub(super) fn ip_text(end: io::Result<Address>) -> String {
    let ip = end.ok().and_then(|address| address.ip());
    ip.map(|ip| ip.to_string()).unwrap_or_default()
}
