//! The filter from the replication log to the AOF.
//!
//! The log also carries acknowledgement requests, pings, published messages and slot migration
//! events for replicas. They change no data, so they are not written to the AOF. The exception is a
//! ping that carries an entry of the shard's log, which is written in the form that
//! [`super::position`] describes.

use super::grammar::{self, Piece};
use super::position::{CARRIER, ENTRY_PREFIX};
use crate::resp::encode_command;

/// The commands that are sent to replicas but not written to the AOF.
const NOT_DATA: [&[u8]; 5] = [b"REPLCONF", b"PING", b"PUBLISH", b"SPUBLISH", b"CLUSTER"];

/// The filter's state. A command may arrive in any number of pieces.
#[derive(Debug, Default)]
pub struct Stream {
    /// The start of an incomplete command.
    partial: Vec<u8>,
    /// The time in the latest timestamp annotation.
    second: u64,
}

impl Stream {
    /// Filters the log's next bytes into `out`. If `second`, the Unix time, is given and has
    /// changed, a timestamp annotation precedes the commands.
    pub fn take(&mut self, bytes: &[u8], second: Option<u64>, out: &mut Vec<u8>) {
        if self.partial.is_empty() {
            let taken = self.copy(bytes, second, out);
            self.partial.extend_from_slice(&bytes[taken..]);
        } else {
            let mut all = std::mem::take(&mut self.partial);
            all.extend_from_slice(bytes);
            let taken = self.copy(&all, second, out);
            if taken > 0 {
                // Use a new buffer, to release the capacity that a large command needed.
                all = all.split_off(taken);
            }
            self.partial = all;
        }
    }

    /// The number of buffered bytes of an incomplete command.
    #[must_use]
    pub fn buffered_len(&self) -> usize {
        self.partial.len()
    }

    /// Copies all complete commands, and returns the number of bytes consumed.
    fn copy(&mut self, bytes: &[u8], second: Option<u64>, out: &mut Vec<u8>) -> usize {
        let mut at = 0;
        let mut copied = 0;
        if let Some(second) = second.filter(|&second| second != self.second) {
            self.second = second;
            out.extend_from_slice(format!("#TS:{second}\r\n").as_bytes());
        }
        while at < bytes.len() {
            match grammar::piece(&bytes[at..]) {
                Ok(Piece::Command(command)) => {
                    let name = &bytes[at..][command.args[0].clone()];
                    if NOT_DATA.iter().any(|other| other.eq_ignore_ascii_case(name)) {
                        out.extend_from_slice(&bytes[copied..at]);
                        copied = at + command.len;
                        if let [_, text] = &command.args[..]
                            && let text = &bytes[at..][text.clone()]
                            && name.eq_ignore_ascii_case(b"PING")
                            && text.starts_with(ENTRY_PREFIX)
                        {
                            out.extend_from_slice(&encode_command(&[CARRIER, text]));
                        }
                    }
                    at += command.len;
                }
                Ok(Piece::Annotation(len)) => at += len,
                Err(flaw) if flaw.is_end => break,
                // Unparsable bytes are copied unchanged: this filter does not validate the log.
                Err(_) => at = bytes.len(),
            }
        }
        out.extend_from_slice(&bytes[copied..at]);
        at
    }
}
