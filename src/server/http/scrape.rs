//! The driver of `/metrics`. It asks the control plane for the state that is not shared.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use crate::cluster::Admin;
use crate::cluster::migration::Command;
use crate::commands::server::info::metrics::{
    self, ControlReplies, GroupReplies, SentinelReplies, field_of,
};
use crate::engine::{monotonic_millis, unix_millis, unix_time};
use crate::resp::Value;
use crate::sentinel;
use crate::state::clients::client::Origin;
use crate::state::control::{LocalKeyStats, ReplyHandle};
use crate::state::{ClientShared, ControlRequest, Mail, Request, Server};

/// After this time, a scrape stops waiting for the control plane's replies.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(2);

/// The text of `/metrics`.
pub(super) async fn scrape(server: &Server) -> String {
    let replies = timeout(CONTROL_TIMEOUT, control_replies(server)).await.unwrap_or_default();
    metrics::render(server, unix_time().as_micros() as u64, monotonic_millis(), &replies)
}

async fn control_replies(server: &Server) -> ControlReplies {
    let mut replies = ControlReplies::default();
    if server.cluster.as_ref().is_some_and(|view| view.load().is_exporting) {
        // The report does not depend on the keys.
        let key_stats = LocalKeyStats { keys_in_slot: 0, is_empty: false };
        let request = Request::Cluster { command: Admin::Migration(Command::Report), key_stats };
        replies.migrations = Some(call(server, request).await);
    }
    if server.identity.is_sentinel {
        replies.sentinel = Some(sentinel_replies(server).await);
    }
    replies
}

async fn sentinel_replies(server: &Server) -> SentinelReplies {
    let info = sentinel::Request::Info { before: Bytes::new() };
    let info = call(server, Request::Sentinel(info)).await;
    let primaries = query(server, &[b"masters"]).await;
    let mut groups = Vec::new();
    for primary in primaries.items().unwrap_or_default() {
        let name = field_of(primary, "name").and_then(Value::text).unwrap_or_default();
        groups.push(GroupReplies {
            primary: primary.clone(),
            replicas: query(server, &[b"replicas", name]).await,
            sentinels: query(server, &[b"sentinels", name]).await,
            quorum: query(server, &[b"ckquorum", name]).await,
        });
    }
    SentinelReplies { info, groups }
}

/// Runs a subcommand of SENTINEL.
async fn query(server: &Server, args: &[&[u8]]) -> Value {
    let args = args.iter().map(|arg| arg.to_vec()).collect();
    call(server, Request::Sentinel(sentinel::Request::Sentinel(args))).await
}

/// Posts a control request as a client that is not registered, and waits for the reply.
async fn call(server: &Server, request: Request) -> Value {
    let client = Arc::new(ClientShared::new(0, Origin::here(), unix_millis()));
    let from = Some(ReplyHandle { client: Arc::clone(&client), ticket: 0 });
    server.control.post(ControlRequest { request, from });
    poll_fn(|cx| {
        let mut mail = VecDeque::new();
        client.collect(cx.waker(), &mut mail);
        match mail.pop_front() {
            Some(Mail::Reply { answer, .. }) => {
                Poll::Ready(answer.unwrap_or_else(|error| Value::Error(error.to_string().into())))
            }
            _ => Poll::Pending,
        }
    })
    .await
}
