//! Messages that are deferred until a script ends.
//!
//! A subscriber could react to a message by reading a key that the script has yet to lock and
//! write. It would then see only a part of the script's effects. Pub/sub messages, keyspace events
//! and MONITOR lines are therefore deferred until the script, or the transaction around it, ends.
//! They are then sent together, with no other client's message in between. They are sent earlier
//! only if they reach the limits below.

use bytes::Bytes;

use super::Ctx;
use super::observers::{Recipients, notify};
use super::pubsub::publish::deliver;
use crate::resp::{OwnedRequest, RawRequest};
use crate::spec::Event;
use crate::state::clients::watches::Name;

/// The limits on deferred messages.
const MESSAGES_MAX: usize = 10_000;
const BYTES_MAX: usize = 1 << 20;

enum Message {
    Event(Name, Event, Recipients),
    /// A line for MONITOR clients.
    Line(Vec<u8>),
    Published {
        channel: Bytes,
        message: Bytes,
        shard: bool,
        /// The command to propagate to replicas.
        request: Option<OwnedRequest>,
    },
}

/// The pub/sub messages, keyspace events and MONITOR lines that a running script has deferred.
#[derive(Default)]
pub struct DeferredMessages {
    messages: Vec<Message>,
    bytes: usize,
}

impl DeferredMessages {
    /// Whether a limit has been reached.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.messages.len() >= MESSAGES_MAX || self.bytes >= BYTES_MAX
    }

    fn keep(&mut self, message: Message, bytes: usize) {
        self.messages.push(message);
        self.bytes += bytes;
    }
}

impl Ctx<'_> {
    /// Publishes a keyspace event, or defers it while a script runs.
    #[cold]
    pub(super) fn notify(&mut self, name: Name, event: Event) {
        let recipients = self.recipients(event);
        match &mut self.effects.deferred_messages {
            Some(kept) => {
                let bytes = name.key.len();
                kept.keep(Message::Event(name, event, recipients), bytes);
            }
            None => notify(self.server, self.settings, &name, event, recipients),
        }
    }

    /// Sends a line to MONITOR clients, or defers it while a script runs.
    #[cold]
    pub(super) fn show_line(&mut self, line: Vec<u8>) {
        match &mut self.effects.deferred_messages {
            Some(kept) => {
                let bytes = line.len();
                kept.keep(Message::Line(line), bytes);
            }
            None => self.server.monitors.show(line),
        }
    }

    /// Defers a published message. Returns false if the caller must deliver it now. `request` is
    /// the command to propagate to replicas.
    pub(super) fn defer_publish(
        &mut self,
        (channel, message): (&Bytes, &Bytes),
        shard: bool,
        request: Option<RawRequest<'_>>,
    ) -> bool {
        let Some(kept) = &mut self.effects.deferred_messages else { return false };
        let channel = channel.clone();
        let message = message.clone();
        let bytes = channel.len() + message.len();
        let request = request.map(OwnedRequest::from);
        kept.keep(Message::Published { channel, message, shard, request }, bytes);
        true
    }

    /// Starts to defer messages, unless the batch does so already or holds the exclusive lock.
    /// Returns whether the caller must call [`Ctx::send_deferred`].
    #[inline]
    #[must_use]
    pub fn defer_messages(&mut self) -> bool {
        let starts = self.effects.deferred_messages.is_none() && !self.db.is_exclusive();
        if starts {
            self.effects.deferred_messages = Some(DeferredMessages::default());
        }
        starts
    }

    /// Sends all deferred messages and stops deferring.
    pub fn send_deferred(&mut self) {
        let kept = self.effects.deferred_messages.take().unwrap_or_default();
        let pubsub = &self.server.pubsub;
        let _order = (kept.messages.len() > 1 && !pubsub.is_unused()).then(|| pubsub.hold_order());
        for message in kept.messages {
            match message {
                Message::Event(name, event, recipients) => {
                    notify(self.server, self.settings, &name, event, recipients)
                }
                Message::Line(line) => self.server.monitors.show(line),
                Message::Published { channel, message, shard, request } => {
                    if let Some(request) = request {
                        let db = self.client.db;
                        self.effects.journal.add_request(db, request.as_raw());
                    }
                    deliver(self, channel, message, shard);
                }
            }
        }
    }
}
