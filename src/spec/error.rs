//! Error replies. `Display` gives the wire text without `-` and CRLF. Its first word is the code
//! that clients match on, and texts that Redis also has must equal Redis' byte for byte.

use std::borrow::Cow;

/// The result of a command.
pub type CmdResult<T> = Result<T, CmdError>;

/// An error reply to a client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CmdError {
    #[error("ERR syntax error")]
    Syntax,
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    #[error("ERR value is not a valid float")]
    NotFloat,
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    #[error("ERR value is out of range")]
    OutOfRange,
    #[error("ERR index out of range")]
    IndexOutOfRange,
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("ERR Invalid stream ID specified as stream command argument")]
    InvalidStreamId,
    #[error("ERR invalid cursor")]
    InvalidCursor,
    #[error("ERR DB index is out of range")]
    DbOutOfRange,
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    #[error("ERR increment would produce NaN or Infinity")]
    NanOrInfinity,
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    StringTooLong,
    /// `command` is the command's full name, `container|subcommand`.
    #[error("ERR invalid expire time in '{command}' command")]
    InvalidExpire { command: &'static str },
    #[error("ERR wrong number of arguments for '{command}' command")]
    WrongArity { command: &'static str },
    #[error("NOAUTH Authentication required.")]
    NoAuth,
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPass,
    /// The whole text, which names the user and the command.
    #[error("{0}")]
    NoPermCommand(Box<str>),
    #[error("NOPERM No permissions to access a key")]
    NoPermKey,
    #[error("NOPERM No permissions to access a channel")]
    NoPermChannel,
    #[error("NOPERM No permissions to access database")]
    NoPermDatabase,
    #[error("OOM command not allowed when used memory > 'maxmemory'.")]
    OutOfMemory,
    #[error("NOREPLICAS Not enough good replicas to write.")]
    FewReplicas,
    #[error("READONLY You can't write against a read only replica.")]
    ReadOnly,
    #[error("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.")]
    PrimaryDown,
    #[error("LOADING Redis is loading the dataset in memory")]
    Loading,
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    ExecAbort,
    #[error("BUSYKEY Target key name already exists.")]
    BusyKey,
    #[error("ERR This Redis command is not allowed from script")]
    NotFromScript,
    #[error("NOPROTO unsupported protocol version")]
    NoProto,
    #[error("ERR This instance has cluster support disabled")]
    ClusterDisabled,
    /// An error that only one place uses, which spells it out in full with its code.
    #[error("{0}")]
    Text(Cow<'static, str>),
    /// An error that quotes client input, which need not be UTF-8. See [`CmdError::echoing`].
    #[error("{}", String::from_utf8_lossy(.0))]
    Bytes(Box<[u8]>),
    /// See [`CmdError::unsupported`].
    #[error("{}", String::from_utf8_lossy(.0))]
    Unsupported(Box<[u8]>),
    /// A fixed text for arguments that another server may accept, with the effect of
    /// [`CmdError::unsupported`].
    #[error("{0}")]
    UnknownOption(&'static str),
    #[error("{}", .0.reply)]
    UnknownCommand(Box<UnknownCommand>),
}

/// A command or subcommand that this node does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownCommand {
    pub name: String,
    reply: CmdError,
}

impl CmdError {
    /// Whether this is an ACL denial.
    #[must_use]
    pub fn is_noperm(&self) -> bool {
        matches!(
            self,
            CmdError::NoPermCommand(_)
                | CmdError::NoPermKey
                | CmdError::NoPermChannel
                | CmdError::NoPermDatabase
        )
    }

    /// A fixed text that only one command uses, code included.
    #[must_use]
    pub const fn text(text: &'static str) -> CmdError {
        CmdError::Text(Cow::Borrowed(text))
    }

    /// A composed text that only one command uses, code included.
    #[must_use]
    pub fn owned(text: String) -> CmdError {
        CmdError::Text(Cow::Owned(text))
    }

    /// Concatenates `parts`, which may quote client input byte for byte. As with Redis' C strings,
    /// each part ends at its first zero byte.
    #[must_use]
    pub fn echoing(parts: &[&[u8]]) -> CmdError {
        let shown =
            |part: &&[u8]| part.split(|&byte| byte == 0).next().unwrap_or_default().to_vec();
        CmdError::Bytes(parts.iter().flat_map(shown).collect())
    }

    /// The same reply, for a request that another server may run but this node cannot. A write
    /// with such an error stops the primary's stream, or the load of an AOF.
    #[cold]
    #[must_use]
    pub fn unsupported(self) -> CmdError {
        CmdError::Unsupported(self.wire().into())
    }

    /// The same reply, for the unknown command or subcommand `name`.
    #[must_use]
    pub fn for_unknown_command(self, name: &[u8]) -> CmdError {
        let name = String::from_utf8_lossy(name).into_owned();
        CmdError::UnknownCommand(Box::new(UnknownCommand { name, reply: self }))
    }

    /// The error for a subcommand with an invalid combination of arguments. `typed` is its name as
    /// the client sent it.
    #[must_use]
    pub fn unknown_form(container: &str, typed: &[u8]) -> CmdError {
        CmdError::echoing(&[
            b"ERR unknown subcommand or wrong number of arguments for '",
            typed,
            b"'. Try ",
            container.to_ascii_uppercase().as_bytes(),
            b" HELP.",
        ])
        .unsupported()
    }

    /// The EXECABORT reply to an EXEC that was rejected with this error.
    #[must_use]
    pub fn of_exec(&self) -> CmdError {
        let text = self.to_string();
        let reason = text.strip_prefix("ERR ").unwrap_or(&text);
        CmdError::owned(format!("EXECABORT Transaction discarded because of: {reason}"))
    }

    /// The wire text, without `-` and CRLF.
    #[must_use]
    pub fn wire(&self) -> Cow<'_, [u8]> {
        match self {
            CmdError::Bytes(bytes) | CmdError::Unsupported(bytes) => Cow::Borrowed(bytes),
            CmdError::UnknownCommand(unknown) => unknown.reply.wire(),
            other => Cow::Owned(other.to_string().into_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_input_is_quoted_up_to_a_zero_byte() {
        let error = CmdError::echoing(&[b"ERR no '", b"\xff\xfe\0hidden", b"' here"]);
        assert_eq!(&*error.wire(), b"ERR no '\xff\xfe' here");
        assert_eq!(&*CmdError::Syntax.wire(), b"ERR syntax error");
    }
}
