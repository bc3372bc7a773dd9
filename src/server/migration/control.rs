//! The handshake and control messages (`CLUSTER SYNCSLOTS`) between source and target.

use std::io;
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split,
};
use tokio::time::timeout;

use super::ExportContext;
use super::end::End;
use super::link::Link;
use crate::base::{ConfigEpoch, JobId, Slot};
use crate::cluster::Input;
use crate::cluster::migration::{ExportEvent, Route, Stage};
use crate::resp::client::encode_command;
use crate::server::bus_link::Event;
use crate::server::net::{Dialer, Stream};
use crate::shard::slots::TransferId;

/// The longest line accepted from a target.
const LINE_MAX: u64 = 64 * 1024;

pub(super) type Reader = BufReader<ReadHalf<Stream>>;
pub(super) type Writer = WriteHalf<Stream>;

/// Connects to another node's client port and authenticates as a replica would.
pub(super) async fn open(context: &ExportContext, route: &Route) -> Result<(Reader, Writer), End> {
    let settings = context.server.settings();
    let time_limit = repl_timeout(context);
    let dialer = Dialer::new(context.source.clone());
    let opened =
        dialer.dial_link(&route.host, route.port, time_limit, settings.tls_replication).await;
    let (read, mut write) = split(opened.map_err(End::Unreachable)?);
    let mut read = BufReader::new(read);
    if let Some(password) = settings.masterauth.as_deref().filter(|arg| !arg.is_empty()) {
        let user = settings.masteruser.as_deref().filter(|arg| !arg.is_empty());
        let args: Vec<&[u8]> =
            [Some(&b"AUTH"[..]), user, Some(password)].into_iter().flatten().collect();
        write.write_all(&encode_command(&args)).await?;
        expect_ok(&mut read, time_limit, End::AuthFailed).await?;
    }
    Ok((read, write))
}

fn repl_timeout(context: &ExportContext) -> Duration {
    Duration::from_secs(u64::from(context.server.settings.load().repl_timeout))
}

/// Asks the owner of the slots to migrate them to this node.
pub(in crate::server) async fn request_export(context: ExportContext, job: JobId, route: Route) {
    let asked = async {
        let (mut read, mut write) = open(&context, &route).await?;
        let mut args = vec!["CLUSTER".to_owned(), "MIGRATESLOTS".to_owned()];
        args.push("SLOTSRANGE".to_owned());
        args.extend(
            route.ranges.iter().flat_map(|(first, last)| [first, last]).map(Slot::to_string),
        );
        args.extend(["NODE".to_owned(), route.me.to_string()]);
        args.extend(["NAME".to_owned(), job.to_string()]);
        write.write_all(&encode_command(&args)).await?;
        expect_ok(&mut read, repl_timeout(&context), End::Refused).await
    };
    let event = match asked.await {
        Ok(()) => ExportEvent::Alive,
        Err(end) => ExportEvent::Lost(end.to_string()),
    };
    // The receiver is gone only if the process is exiting.
    drop(context.events.send(Event::Input(Input::Migration { job, event })).await);
}

/// The handshake.
impl Link {
    pub(super) async fn handshake(&self) -> Result<(Reader, Writer), End> {
        let (mut read, mut write) = open(&self.context, &self.route).await?;
        self.reach(Stage::SendingEstablish).await;
        let args = self.opening_request();
        write.write_all(&encode_command(&args)).await?;
        expect_ok(&mut read, repl_timeout(&self.context), End::EstablishRejected).await?;
        send_control(&mut write, "ACK").await?;
        Ok((read, write))
    }

    fn opening_request(&self) -> Vec<String> {
        let mut args = vec!["CLUSTER".to_owned(), "SYNCSLOTS".to_owned()];
        if let Some(version) = self.route.move_version {
            args.extend(["MOVE".to_owned(), version.to_string(), self.route.me.to_string()]);
            return args;
        }
        args.extend(["ESTABLISH".to_owned(), "SOURCE".to_owned(), self.route.me.to_string()]);
        args.extend(["NAME".to_owned(), self.job.to_string(), "SLOTSRANGE".to_owned()]);
        for (first, last) in &self.route.ranges {
            args.extend([first.to_string(), last.to_string()]);
        }
        args
    }

    /// In a move of a database, sends the watches of gateway clients on its keys.
    pub(super) async fn send_watches(&self, write: &mut Writer) -> io::Result<()> {
        if self.route.move_version.is_none() {
            return Ok(());
        }
        for watch in self.context.server.watches.export(&self.route.places) {
            let client = watch.client.to_string();
            let [existed, is_touched] =
                [watch.existed, watch.is_touched].map(|it| if it { b"1" } else { b"0" });
            let args: [&[u8]; _] = [
                b"CLUSTER",
                b"SYNCSLOTS",
                b"WATCH",
                client.as_bytes(),
                existed,
                is_touched,
                &watch.name.key,
            ];
            write.write_all(&encode_command(&args)).await?;
        }
        Ok(())
    }
}

/// Receiving the target's control messages.
impl Link {
    pub(super) async fn listen(&self, read: &mut Reader) -> End {
        loop {
            let args = match read_control(read).await {
                Ok(args) => args,
                Err(end) => return end,
            };
            match args[0].to_ascii_uppercase().as_str() {
                "ACK" => self.send_event(ExportEvent::Alive).await,
                "REQUEST-FUNCTIONS" => self.functions.request(),
                "REQUEST-PAUSE" => {
                    self.send_event(ExportEvent::WantsPause).await;
                    self.is_awaited.set(true);
                    self.wakeup.notify_one();
                }
                "REQUEST-FAILOVER" => self.send_event(ExportEvent::WantsSlots).await,
                "CAPA" if args.get(1).is_some_and(|name| name == "SLOT-LOG") => {
                    if let Some(log) = args.get(2).and_then(|id| id.parse().ok()) {
                        self.send_event(ExportEvent::TargetLog(log)).await;
                    }
                }
                _ => {} // a capability, or a message of a later version
            }
        }
    }
}

/// Reads a one-line reply. An error reply becomes `refused`.
async fn expect_ok(
    read: &mut Reader,
    limit: Duration,
    refused: fn(String) -> End,
) -> Result<(), End> {
    let reply = timeout(limit, line(read)).await.map_err(io::Error::from)??;
    if reply.starts_with('-') { Err(refused(reply)) } else { Ok(()) }
}

async fn line(read: &mut Reader) -> io::Result<String> {
    let mut line = Vec::new();
    read.take(LINE_MAX).read_until(b'\n', &mut line).await?;
    match line.last() {
        Some(b'\n') => Ok(String::from_utf8_lossy(&line).trim_end().to_owned()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

pub(super) async fn send_control(write: &mut Writer, arg: &str) -> io::Result<()> {
    write.write_all(&encode_command(&["CLUSTER", "SYNCSLOTS", arg])).await
}

/// Grants the slots, preceded by the epoch that the target's claim must exceed, and by the ID
/// of the ownership transfer. Both are sent as capabilities, which Valkey nodes ignore.
pub(super) async fn send_grant(
    write: &mut Writer,
    epoch: ConfigEpoch,
    transfer: Option<TransferId>,
) -> io::Result<()> {
    let epoch = epoch.to_string();
    let mut args = encode_command(&["CLUSTER", "SYNCSLOTS", "CAPA", "EPOCH", &epoch]);
    if let Some(id) = transfer.map(|id| id.to_string()) {
        args.extend(encode_command(&["CLUSTER", "SYNCSLOTS", "CAPA", "TRANSFER", &id]));
    }
    args.extend(encode_command(&["CLUSTER", "SYNCSLOTS", "FAILOVER-GRANTED"]));
    write.write_all(&args).await
}

/// Reads the target's next command and returns the arguments after `CLUSTER SYNCSLOTS`.
async fn read_control(read: &mut Reader) -> Result<Vec<String>, End> {
    let head = line(read).await?;
    if head.starts_with('-') {
        return Err(End::Refused(head));
    }
    let malformed = || End::Broken(io::ErrorKind::InvalidData.into());
    let count: usize = head.strip_prefix('*').and_then(|n| n.parse().ok()).ok_or_else(malformed)?;
    let mut args = Vec::new();
    for _ in 0..count.min(ARGS_MAX) {
        line(read).await?; // the length; these arguments contain no newline
        args.push(line(read).await?);
    }
    if args.len() > 2 { Ok(args.split_off(2)) } else { Err(malformed()) }
}

/// The most arguments read from one command of the target.
const ARGS_MAX: usize = 16;
