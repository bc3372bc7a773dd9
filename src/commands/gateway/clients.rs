//! The forms of CLIENT LIST, KILL and UNBLOCK that a gateway sends to all nodes.
//!
//! A gateway's client also has a link on each primary that it uses. LIST and KILL spare the
//! connections between nodes, so that only the client's own node lists, kills and counts it. They
//! do so with the filter `NOT-IP link`.

use std::collections::BTreeSet;

use crate::base::number::parse_i64;
use crate::resp::{RawRequest, encode_command};

/// The value of the IP filter that matches the connections between nodes.
pub const LINK: &[u8] = b"link";

/// A request for each node.
pub struct Broadcast {
    pub encoded: Vec<u8>,
    /// The most clients that can match, if the request names them.
    pub named: Option<usize>,
}

/// The request for each node, from a client's CLIENT LIST, KILL or UNBLOCK.
#[must_use]
pub fn broadcast(request: RawRequest<'_>) -> Broadcast {
    let mut args: Vec<&[u8]> = request.args().collect();
    let mut named = None;
    if args[1].eq_ignore_ascii_case(b"unblock") {
        return Broadcast { encoded: encode_command(&args), named };
    }
    if is_kill_by_address(request) {
        args.splice(2..2, [&b"SKIPME"[..], b"no", b"ADDR"]);
        named = Some(1);
    }
    let mut at = 2;
    while at + 1 < args.len() {
        let name = args[at].to_ascii_uppercase();
        let more = args[at + 2..].iter().take_while(|it| parse_i64(it).is_some()).count();
        let end = at + 2 + if name.ends_with(b"ID") { more } else { 0 };
        if name == b"ID" {
            named = Some(args[at + 1..end].iter().collect::<BTreeSet<_>>().len());
        }
        at = end;
    }
    args.splice(2..2, [&b"NOT-IP"[..], LINK]);
    Broadcast { encoded: encode_command(&args), named }
}

/// Whether a request is `CLIENT KILL ip:port`, whose reply is no count.
#[must_use]
pub fn is_kill_by_address(request: RawRequest<'_>) -> bool {
    request.len() == 3 && request.arg(1).eq_ignore_ascii_case(b"kill")
}
