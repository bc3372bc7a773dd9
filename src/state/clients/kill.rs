//! Killing connections on behalf of a client: CLIENT KILL, and ACL commands that remove users.
//!
//! A killed connection is unlisted at once and starts no further command. Only its own thread can
//! close it, so the reply to the killing client is deferred until that thread has done so.

use std::sync::Arc;

use crate::resp::Value;
use crate::state::control::ReplyHandle;
use crate::state::{ClientShared, Mail, Server};

/// A reply that is sent when it is dropped. Each killed connection holds it until it is closed.
#[derive(Debug)]
pub struct DeferredReply(Option<(ReplyHandle, Value)>);

impl Drop for DeferredReply {
    fn drop(&mut self) {
        if let Some((waiting, reply)) = self.0.take() {
            waiting.reply(Ok(reply));
        }
    }
}

impl Server {
    /// Kills `victims`, and sends `reply` to `waiting` when all of them are closed.
    pub fn kill(&self, victims: &[Arc<ClientShared>], waiting: Option<ReplyHandle>, reply: Value) {
        let reply = Arc::new(DeferredReply(waiting.map(|waiting| (waiting, reply))));
        for victim in victims {
            victim.mark_killed();
            self.clients.unlist(victim, &reply);
            // A blocked client must not consume an element that it will never receive.
            let _ticket = self.waiters.cancel(victim.id);
            victim.post(Mail::Kill);
        }
    }
}
