//! L2: the RESP wire protocol. [`request`] parses requests, [`encoder`] writes replies, and
//! [`output`] queues them. [`client`] is the client side, for talking to peers. This module deals
//! only with bytes, not with commands or sockets.

pub mod batch;
pub mod buffer_pool;
pub mod client;
pub mod encoder;
pub mod error;
pub mod limits;
pub mod output;
pub mod request;
pub mod scanner;
pub mod value;
mod whole;

pub use batch::{Batch, OwnedRequest, Parsed, RawRequest, Span};
pub use buffer_pool::BufferPool;
pub use client::{ReplyDecoder, ReplyError, encode_command};
pub use encoder::{Encoder, Mark, Proto};
pub use error::ProtocolError;
pub use limits::{BIG_ARG, Limits};
pub use output::OutputQueue;
pub use request::Parser;
pub use value::Value;
