//! The encoder's output for a gateway, which must tell replies, pushes and refusals apart.

use super::Encoder;
use crate::resp::RawRequest;
use crate::resp::scanner::{END_OF_PUSHES, REFUSAL};

impl Encoder {
    /// Makes pushes keep their own type byte in RESP2, and enables the gateway's frames.
    pub fn serve_gateway(&mut self) {
        self.serves_gateway = true;
    }

    #[must_use]
    pub fn serves_gateway(&self) -> bool {
        self.serves_gateway
    }

    /// Ends the pushes that answer a request, so that a gateway gets one reply for each request.
    pub fn end_pushes(&mut self) {
        if self.serves_gateway {
            self.raw(END_OF_PUSHES);
        }
    }

    /// Writes a refusal: the error text, the ID of the node that it redirects to (or nothing), and
    /// optionally the request that the gateway must send instead of the refused one.
    pub fn refusal(&mut self, reason: &[u8], node: &[u8], retry: Option<RawRequest<'_>>) {
        self.length(REFUSAL, 2 + usize::from(retry.is_some()));
        self.bulk(reason);
        self.bulk(node);
        if let Some(request) = retry {
            self.request(request.args());
        }
    }

    /// Writes a request with these arguments.
    #[inline]
    pub fn request<'a>(&mut self, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        self.array(args.len());
        args.for_each(|arg| self.bulk(arg));
    }

    /// Passes the output to `each`, piece by piece, and discards it.
    #[inline]
    pub fn drain(&mut self, each: impl FnMut(&[u8])) {
        self.for_each_piece(each);
        self.clear();
    }
}
