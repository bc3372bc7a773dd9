//! The grammar of a command's arguments, as COMMAND DOCS prints it.

use bitflags::bitflags;

/// One argument, or a group of them, in a command's grammar.
#[derive(Clone, Copy, Debug)]
pub struct Arg {
    pub name: &'static str,
    pub kind: ArgKind,
    /// The keyword that precedes the value, or that is the whole argument of a pure token.
    pub token: Option<&'static str>,
    pub since: Option<&'static str>,
    pub deprecated_since: Option<&'static str>,
    /// For an argument that only redpoll has, its description in the command reference.
    /// COMMAND DOCS omits such an argument, so that its reply stays comparable with Redis'.
    pub extension: Option<&'static str>,
    pub flags: ArgFlags,
    pub children: &'static [Arg],
}

/// The type of an argument's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgKind {
    /// A key, described by the key spec of this index.
    Key(u8),
    String,
    Integer,
    Double,
    Pattern,
    /// A pattern of names of keys, described by the key spec of this index.
    KeyPattern(u8),
    UnixTime,
    PureToken,
    OneOf,
    Block,
}

impl ArgKind {
    /// As COMMAND DOCS prints it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ArgKind::Key(_) => "key",
            ArgKind::String => "string",
            ArgKind::Integer => "integer",
            ArgKind::Double => "double",
            ArgKind::Pattern | ArgKind::KeyPattern(_) => "pattern",
            ArgKind::UnixTime => "unix-time",
            ArgKind::PureToken => "pure-token",
            ArgKind::OneOf => "oneof",
            ArgKind::Block => "block",
        }
    }
}

bitflags! {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ArgFlags: u8 {
        const OPTIONAL = 1 << 0;
        const MULTIPLE = 1 << 1;
        const MULTIPLE_TOKEN = 1 << 2;
    }
}

impl Arg {
    #[must_use]
    pub const fn new(name: &'static str, kind: ArgKind) -> Arg {
        Arg {
            name,
            kind,
            token: None,
            since: None,
            deprecated_since: None,
            extension: None,
            flags: ArgFlags::empty(),
            children: &[],
        }
    }

    /// A key that the command's first key spec describes.
    #[must_use]
    pub const fn key(name: &'static str) -> Arg {
        Arg::new(name, ArgKind::Key(0))
    }

    #[must_use]
    pub const fn string(name: &'static str) -> Arg {
        Arg::new(name, ArgKind::String)
    }

    #[must_use]
    pub const fn int(name: &'static str) -> Arg {
        Arg::new(name, ArgKind::Integer)
    }

    /// A pure token: a keyword without a value.
    #[must_use]
    pub const fn pure_token(name: &'static str, token: &'static str) -> Arg {
        Arg::new(name, ArgKind::PureToken).token(token)
    }

    #[must_use]
    pub const fn one_of(name: &'static str, children: &'static [Arg]) -> Arg {
        Arg { children, ..Arg::new(name, ArgKind::OneOf) }
    }

    #[must_use]
    pub const fn block(name: &'static str, children: &'static [Arg]) -> Arg {
        Arg { children, ..Arg::new(name, ArgKind::Block) }
    }

    #[must_use]
    pub const fn token(mut self, token: &'static str) -> Arg {
        self.token = Some(token);
        self
    }

    #[must_use]
    pub const fn since(mut self, version: &'static str) -> Arg {
        self.since = Some(version);
        self
    }

    #[must_use]
    pub const fn deprecated(mut self, version: &'static str) -> Arg {
        self.deprecated_since = Some(version);
        self
    }

    #[must_use]
    pub const fn extension(mut self, description: &'static str) -> Arg {
        self.extension = Some(description);
        self
    }

    #[must_use]
    pub const fn optional(mut self) -> Arg {
        self.flags = self.flags.union(ArgFlags::OPTIONAL);
        self
    }

    #[must_use]
    pub const fn multiple(mut self) -> Arg {
        self.flags = self.flags.union(ArgFlags::MULTIPLE);
        self
    }

    #[must_use]
    pub const fn multiple_token(mut self) -> Arg {
        self.flags = self.flags.union(ArgFlags::MULTIPLE).union(ArgFlags::MULTIPLE_TOKEN);
        self
    }
}
