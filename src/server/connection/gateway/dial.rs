//! The opening of a gateway link: the connection, the proof of `cluster-secret`, and the user.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::cluster::view::ViewNode;
use crate::gateway::LinkFailure;
use crate::resp::{Value, encode_command};
use crate::server::accept::descriptors;
use crate::server::net::{Dialer, Source, Stream};
use crate::server::peer::{LOGIN_REPLY_MAX, call, prove_secret};
use crate::state::{Client, Server};

/// The longest time for opening a link.
const TIME_LIMIT: Duration = Duration::from_secs(5);

pub(super) type Opening = Pin<Box<dyn Future<Output = Result<Opened, LinkFailure>>>>;

pub(super) struct Opened {
    pub stream: Stream,
    _descriptor: Descriptor,
}

/// Counts a link's socket against the file descriptors that clients may use, until it is dropped.
struct Descriptor(Arc<Server>);

impl Descriptor {
    fn take(server: &Arc<Server>) -> io::Result<Descriptor> {
        let links = server.stats.gateway.links.fetch_add(1, Ordering::Relaxed);
        let descriptor = Descriptor(Arc::clone(server));
        match server.clients.count() + links < descriptors::capacity() {
            true => Ok(descriptor),
            false => Err(io::Error::other("no file descriptor is free: increase 'ulimit -n'")),
        }
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        self.0.stats.gateway.links.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Opens a link to a node, as the client's user.
pub(super) fn open(server: &Arc<Server>, node: &ViewNode, client: &Client) -> Opening {
    // Refuse a login that may have been revoked, because the other node checks no password.
    if crate::commands::autopilot::may_be_revoked(server, client) {
        let reason = "this node waits for the other nodes, which may have newer users".to_owned();
        return Box::pin(async { Err(LinkFailure::Unreachable(reason)) });
    }
    let user = client.user.as_ref().expect("an accepted client has a user");
    let has_password: &[u8] = if user.no_password { b"0" } else { b"1" };
    let address = client.shared.peer.as_bytes();
    let act_as = encode_command(&[b"PEER", &b"AS"[..], &user.name[..], address, has_password]);
    let (server, node) = (Arc::clone(server), node.clone());
    Box::pin(async move {
        let limit = TIME_LIMIT.min(server.settings.load().gateway_timeout.to_duration());
        let opening = async {
            let mut opened = connect(&server, &node).await?;
            prove_secret(&server, Some(node.id), &mut opened.stream).await?;
            io::Result::Ok((call(&mut opened.stream, &act_as, LOGIN_REPLY_MAX).await?, opened))
        };
        let result = tokio::time::timeout(limit, opening).await;
        match result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok((Value::Error(text), _)) => {
                Err(LinkFailure::Denied([b"-", &text[..], b"\r\n"].concat()))
            }
            Ok((_, opened)) => Ok(opened),
            Err(error) => {
                let (ip, port) = (&node.ip, node.client_port(false));
                Err(LinkFailure::Unreachable(format!("no link to {ip}:{port}: {error}")))
            }
        }
    })
}

async fn connect(server: &Arc<Server>, node: &ViewNode) -> io::Result<Opened> {
    let (descriptor, settings) = (Descriptor::take(server)?, server.settings());
    let is_tls = settings.tls_cluster || node.port == 0;
    let dialer = Dialer::new(Source::new(&settings, Vec::new()));
    let stream = dialer.dial_link(&node.ip, node.client_port(is_tls), TIME_LIMIT, is_tls).await?;
    // Without keepalive, a firewall could drop the link of a blocked client unnoticed.
    let socket = stream.detach()?;
    if settings.tcp_keepalive > 0 {
        drop(socket.keep_alive(Duration::from_secs(settings.tcp_keepalive.into())));
    }
    Ok(Opened { stream: socket.attach()?, _descriptor: descriptor })
}
