//! Size limits on a connection's requests.

use super::error::ProtocolError;

/// From this length on an argument gets a block of its own.
pub const BIG_ARG: usize = 32 * 1024;
/// The maximum length of a `*<count>` or `$<length>` line, and of an inline request.
pub(super) const LINE_MAX: usize = 64 * 1024;

/// The request limits of a connection. AUTH and CONFIG SET may change them between two parser
/// calls.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `proto-max-bulk-len`, in bytes.
    pub max_bulk_len: usize,
    /// The maximum number of arguments in a request.
    pub max_args: usize,
    /// The maximum length of an inline request.
    pub max_inline: usize,
    /// `client-query-buffer-limit`: bytes of an unfinished request.
    pub max_query_buffer: usize,
    /// While this is false, the next two limits apply as well.
    pub authenticated: bool,
    /// The maximum number of arguments before authentication.
    pub unauthenticated_args: usize,
    /// The maximum length of an argument before authentication.
    pub unauthenticated_bulk_len: usize,
}

impl Default for Limits {
    /// A server's defaults.
    fn default() -> Limits {
        Limits {
            max_bulk_len: 512 * 1024 * 1024,
            max_args: i32::MAX as usize,
            max_inline: LINE_MAX,
            max_query_buffer: 1024 * 1024 * 1024,
            authenticated: true,
            unauthenticated_args: 10,
            unauthenticated_bulk_len: 16 * 1024,
        }
    }
}

impl Limits {
    /// The limits for commands from this node's primary or AOF. These commands were accepted when
    /// clients sent them, and must not be refused now. Only sizes that cannot be represented are
    /// refused, and memory is allocated only for bytes that have arrived.
    pub const OF_DATASET: Limits = Limits {
        max_bulk_len: i64::MAX as usize,
        max_args: i32::MAX as usize,
        max_inline: LINE_MAX,
        max_query_buffer: usize::MAX,
        authenticated: true,
        unauthenticated_args: 0,
        unauthenticated_bulk_len: 0,
    };

    /// Whether a request may have `count` arguments.
    pub(super) fn check_args(&self, count: usize) -> Result<(), ProtocolError> {
        if count > self.max_args {
            return Err(ProtocolError::InvalidMultibulkLength);
        }
        if count > self.unauthenticated_args && !self.authenticated {
            return Err(ProtocolError::UnauthenticatedMultibulkLength);
        }
        Ok(())
    }

    /// Whether an argument may have `len` bytes.
    pub(super) fn check_bulk(&self, len: usize) -> Result<(), ProtocolError> {
        if len > self.max_bulk_len {
            return Err(ProtocolError::InvalidBulkLength);
        }
        if len > self.unauthenticated_bulk_len && !self.authenticated {
            return Err(ProtocolError::UnauthenticatedBulkLength);
        }
        Ok(())
    }

    /// The maximum argument count and length that the fast path may accept without further checks.
    #[inline]
    pub(super) fn for_small(&self) -> (usize, usize) {
        if self.authenticated {
            (self.max_args, self.max_bulk_len.min(BIG_ARG - 1))
        } else {
            let bulk = self.max_bulk_len.min(self.unauthenticated_bulk_len).min(BIG_ARG - 1);
            (self.max_args.min(self.unauthenticated_args), bulk)
        }
    }
}
