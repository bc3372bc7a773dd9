//! The client IDs that a gateway's clients see.
//!
//! Each node numbers its own clients, and a request that names an ID runs on the first primary. So
//! every other node marks its IDs, which would otherwise name unrelated clients there.

use crate::base::number::parse_i64;
use crate::commands::Ctx;
use crate::state::ClientFlags;

/// The bit that marks an ID. No node counts this far, and a double still holds the result exactly.
pub const FOREIGN: u64 = 1 << 52;

/// The bits to set in each client ID of the current reply.
#[must_use]
pub fn mark(cx: &Ctx<'_>) -> u64 {
    let Some(view) = cx.view.filter(|_| cx.client.flags.contains(ClientFlags::GATEWAY)) else {
        return 0;
    };
    let first = view.runs().filter_map(|(_, _, owner)| owner).find(|owner| !owner.failed);
    if first.is_some_and(|first| first.id == view.my_id()) { 0 } else { FOREIGN }
}

/// Sets the bits of `mark` in the IDs of a line in the format of CLIENT LIST.
#[must_use]
pub fn mark_line(line: Vec<u8>, mark: u64) -> Vec<u8> {
    if mark == 0 {
        return line;
    }
    let fields = line.split(|&byte| byte == b' ').map(|field| {
        let marked = ["id=", "redir="].into_iter().find_map(|name| {
            let id = parse_i64(field.strip_prefix(name.as_bytes())?).filter(|&id| id > 0)?;
            Some(format!("{name}{}", id.unsigned_abs() | mark).into_bytes())
        });
        marked.unwrap_or_else(|| field.to_vec())
    });
    fields.collect::<Vec<_>>().join(&b' ')
}
