//! Writes to a replica's socket, with a timeout for stalls.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::base::Millis;
use crate::engine::monotonic_millis;
use crate::state::Server;

/// Bytes written at once.
const PIECE_BYTES: usize = 256 * 1024;
/// How often a stalled write is checked against the timeout.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The reason why a write to a replica failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsent {
    #[error("the connection broke")]
    Broken(#[from] io::Error),
    #[error("write timeout: the replica read nothing for repl-timeout")]
    Stalled,
}

/// Writes all of `bytes`. If the replica accepts nothing for `repl-timeout`, this fails unless
/// `is_kept`, called with that timeout, returns true.
pub(super) async fn send<S: AsyncWrite + Unpin>(
    server: &Server,
    stream: &mut S,
    mut bytes: &[u8],
    is_kept: impl Fn(Millis) -> bool,
) -> Result<(), Unsent> {
    let mut taken = monotonic_millis();
    while !bytes.is_empty() {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let Ok(written) = timeout(LOOK_EVERY, stream.write(piece)).await else {
            let time_limit = Millis::from_secs(u64::from(server.settings.load().repl_timeout));
            if monotonic_millis().since(taken) > time_limit && !is_kept(time_limit) {
                return Err(Unsent::Stalled);
            }
            continue;
        };
        let count = written?;
        if count == 0 {
            return Err(io::Error::from(io::ErrorKind::WriteZero).into());
        }
        taken = monotonic_millis();
        bytes = &bytes[count..];
        server.stats.net_repl_out_bytes.fetch_add(count as u64, Ordering::Relaxed);
    }
    Ok(())
}
