//! The target and the payload of a *part*: the share of a request that runs on one node.

use std::sync::Arc;

use crate::base::{NodeId, Slot};
use crate::resp::Encoder;
use crate::state::scripting::scripts::CachedScript;

/// Ends the effect of a hint.
pub(super) const END_OF_HINT: &[u8] = b"*2\r\n$4\r\nPEER\r\n$6\r\nNARROW\r\n";

/// The node that runs a part. Each attempt resolves it with the latest layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Home,
    First,
    /// The first primary, unless the round has passed it over: see `Router::any_node`.
    Any,
    Slot(Slot),
    /// This primary. If it no longer has slots, as after a failover, the current owner of the given
    /// slot, which used to be one of them.
    Shard(NodeId, Slot),
    /// Only this node. If it refuses, the round's effect decides what happens: see
    /// `Router::refuse`.
    Node(NodeId),
    /// This node, if it answers soon. Otherwise the part is skipped.
    Optional(NodeId),
}

#[derive(Debug)]
pub(super) enum Payload {
    /// The client's request with this index in the parsed batch.
    Request(usize),
    /// The same for an EVALSHA whose script this node has.
    Call {
        request: usize,
        script: Arc<CachedScript>,
        /// A node has lacked the script, so each further attempt sends it.
        was_missing: bool,
    },
    /// An encoded request.
    Encoded(Vec<u8>),
    Transaction(Box<Block>),
    Narrowed(Box<Narrowed>),
    Scoped(Box<Scoped>),
}

/// Encoded requests from MULTI to EXEC. The reply to the last one is the part's reply.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub encoded: Encoder,
    pub count: usize,
    /// The scripts that it calls by their digests, as far as this node has them.
    pub scripts: Vec<Arc<CachedScript>>,
    /// It adds to a list or stream.
    pub pushes: bool,
    /// One of its keys has the name of a queue library's.
    pub names_queue: bool,
}

impl Payload {
    /// The scripts that must be sent ahead of the payload.
    #[inline]
    pub fn scripts(&self) -> &[Arc<CachedScript>] {
        match self {
            Payload::Call { script, was_missing: true, .. } => std::slice::from_ref(script),
            Payload::Transaction(block) => &block.scripts,
            _ => &[],
        }
    }

    /// A request without any effect. Its reply shows that the node has run all earlier requests.
    pub fn probe() -> Payload {
        Payload::Encoded(b"*2\r\n$4\r\nPEER\r\n$4\r\nACKS\r\n".to_vec())
    }

    #[inline]
    pub fn heap_bytes(&self) -> usize {
        match self {
            Payload::Request(_) | Payload::Call { .. } => 0,
            Payload::Encoded(bytes) => bytes.capacity(),
            Payload::Transaction(block) => block.encoded.heap_bytes(),
            Payload::Narrowed(it) => it.hint.capacity() + it.request.capacity(),
            Payload::Scoped(it) => it.hint.capacity() + it.request.capacity(),
        }
    }
}

/// One slot's encoded SINTER, with its encoded hint.
#[derive(Debug)]
pub(super) struct Narrowed {
    pub hint: Vec<u8>,
    pub request: Vec<u8>,
}

/// An encoded request, with the encoded hint that gives it its scope.
#[derive(Debug)]
pub(super) struct Scoped {
    pub hint: Vec<u8>,
    pub request: Vec<u8>,
}

/// The lesser of two values, of which either may be absent.
pub(super) fn least<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}
