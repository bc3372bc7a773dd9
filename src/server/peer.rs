//! The client's side of the PEER commands, for the gateway and the autopilot.

use std::io;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::net::Stream;
use crate::base::NodeId;
use crate::cluster::security::Secret;
use crate::cluster::security::proof::{self, Exchange, Progress, Purpose};
use crate::resp::{ReplyDecoder, Value, encode_command};
use crate::state::Server;

/// The longest reply during the login, when the peer is not trusted yet.
pub(super) const LOGIN_REPLY_MAX: u64 = 4096;

/// Logs in with PEER LOGIN. Without an `expected` ID, the peer may be any node, including this one.
pub(super) async fn prove_secret(
    server: &Server,
    expected: Option<NodeId>,
    stream: &mut Stream,
) -> io::Result<()> {
    let secret = server.settings.load().peer_secret().and_then(Secret::new);
    let secret = secret.ok_or_else(|| io::Error::other("cluster-secret is not set"))?;
    let nonce = proof::random().ok_or_else(|| io::Error::other("no random numbers"))?;
    let process = expected.map(|_| proof::process_id(server.identity.run_id)).unwrap_or_default();
    let id = expected.map(|id| id.to_string()).unwrap_or_default();
    let mut message = Vec::new();
    let exchange = Exchange::dial(Purpose::Gateway, secret, &process, &nonce, &mut message);
    let mut progress = Progress::Waiting(exchange);
    while let Progress::Waiting(exchange) = progress {
        let login = encode_command(&[b"PEER", &b"LOGIN"[..], id.as_bytes(), &message]);
        let reply = call(stream, &login, LOGIN_REPLY_MAX).await?;
        if let Some(error) = reply.error() {
            // Cut at the first comma, after which an unknown-command error quotes binary arguments.
            let text = error.split(|&byte| byte == b',').next().unwrap_or_default();
            return Err(io::Error::other(String::from_utf8_lossy(text)));
        }
        message.clear();
        let step = exchange.step(reply.text().unwrap_or_default(), &mut message);
        progress = step.map_err(io::Error::other)?;
    }
    Ok(())
}

/// Sends one request, and reads its reply of up to `len_max` bytes.
pub(super) async fn call(stream: &mut Stream, request: &[u8], len_max: u64) -> io::Result<Value> {
    stream.write_all(request).await?;
    let mut input = BytesMut::with_capacity(256);
    let mut decoder = ReplyDecoder::new();
    let mut stream = stream.take(len_max);
    while stream.read_buf(&mut input).await? > 0 {
        if let Some(reply) = decoder.decode(&mut input).map_err(io::Error::other)? {
            return Ok(reply);
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}
