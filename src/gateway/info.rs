//! INFO of the whole cluster, in the form of a standalone primary's. The declarations of the fields
//! decide which nodes the gateway asks, and how their values combine.

use std::sync::Arc;

use super::layout::Layout;
use super::merge::decode;
use crate::base::NodeId;
use crate::commands::server::info::{Scope, combine, has_only_figures, scope};
use crate::resp::{Encoder, RawRequest};
use crate::state::shared_info::{SharedInfo, Ticket};

/// The place where a reply is kept for other clients.
#[derive(Debug)]
pub(super) struct Sharing {
    pub replies: Arc<SharedInfo>,
    pub ticket: Ticket,
}

/// The primaries that the request's sections need. If one suffices, it is that of this node's own
/// shard, so that a health check does not wait for another shard.
pub(super) fn primaries(request: RawRequest<'_>, layout: &Layout) -> Vec<NodeId> {
    let all = layout.primaries.iter().map(|primary| primary.0);
    let view = &layout.view;
    let own = view.node(view.my_primary.unwrap_or(view.me)).id;
    match scope(request.args().skip(1)) {
        Scope::Home => Vec::new(),
        Scope::OnePrimary if layout.is_primary(own) => vec![own],
        Scope::OnePrimary => all.take(1).collect(),
        Scope::AllPrimaries => all.collect(),
    }
}

/// The other nodes that have neither slots nor a primary, if the request needs their gateways'
/// clients. No primary reports those.
pub(super) fn spares(request: RawRequest<'_>, layout: &Layout) -> Vec<NodeId> {
    let view = &layout.view;
    let others = view.nodes.iter().filter(|it| !(it.is_replica || it.is_suspected));
    let spares = others.map(|it| it.id).filter(|&id| id != view.my_id() && !layout.is_primary(id));
    spares.filter(|_| scope(request.args().skip(1)) == Scope::AllPrimaries).collect()
}

/// Writes the reply. `frames` are the replies of the spares and of those of the `asked` primaries
/// that have answered, followed by that of the gateway's own node.
pub(super) fn write(
    frames: &[Vec<u8>],
    asked: usize,
    sharing: Option<&Sharing>,
    out: &mut Encoder,
) {
    let Some((home, others)) = frames.split_last() else { return out.null() };
    let texts = others.iter().filter_map(|frame| text(frame));
    let (spares, primaries): (Vec<_>, Vec<_>) = texts.partition(|text| has_only_figures(text));
    let home = match text(home) {
        Some(text) => text,
        // BUSY concerns only this node. Any other error concerns the client.
        None if home.starts_with(b"-BUSY ") && !primaries.is_empty() => String::new(),
        None => return out.raw(home),
    };
    let text = combine(&primaries, asked, &spares, &home);
    if let Some(Sharing { replies, ticket }) = sharing {
        replies.store(*ticket, &text);
    }
    out.verbatim(*b"txt", &text);
}

fn text(frame: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(decode(frame)?.text()?).into_owned())
}
