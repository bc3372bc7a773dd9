//! A command's declaration: its static properties.
//!
//! COMMAND and its subcommands, arity checks, key extraction, ACL categories, admission, batching
//! and the generated reference all derive from this.

use bitflags::bitflags;

use super::{Arg, Categories, Channels, Flags, Properties, Route};

/// One command or subcommand. Unset fields come from [`CommandSpec::BASE`].
#[derive(Debug)]
pub struct CommandSpec {
    /// Lower case; a subcommand is `container|name`.
    pub name: &'static str,
    pub summary: &'static str,
    pub since: &'static str,
    pub complexity: &'static str,
    pub group: Group,
    pub arity: Arity,
    pub flags: Flags,
    pub properties: Properties,
    /// The ACL categories in addition to those that the flags imply. They replace the group's
    /// category, which applies if this is `None`.
    pub categories: Option<Categories>,
    pub keys: &'static [KeySpec],
    pub channels: Channels,
    pub databases: DatabaseUse,
    pub args: &'static [Arg],
    /// Hints for clients and proxies, as COMMAND INFO prints them.
    pub tips: &'static [&'static str],
    pub history: &'static [(&'static str, &'static str)],
    pub deprecated: Option<Deprecated>,
    /// How the command differs from Redis, in a sentence or two of Markdown; empty if it does not.
    /// Only the generated reference prints it, so that COMMAND DOCS can match Redis.
    pub differs: &'static str,
    pub plan: Plan,
    /// Whether a short request can store a large value, as SETRANGE and SUNIONSTORE can.
    pub amplifies: bool,
    /// The route on the gateway, if [`CommandSpec::route`] would not derive it.
    pub gateway: Option<Route>,
}

impl CommandSpec {
    /// The defaults for the fields that a declaration omits.
    pub const BASE: CommandSpec = CommandSpec {
        name: "",
        summary: "",
        since: "1.0.0",
        complexity: "",
        group: Group::Generic,
        arity: Arity::AtLeast(1),
        flags: Flags::empty(),
        properties: Properties::empty(),
        categories: None,
        keys: &[],
        channels: Channels::None,
        databases: DatabaseUse::Selected,
        args: &[],
        tips: &[],
        history: &[],
        deprecated: None,
        differs: "",
        plan: Plan::Alone,
        amplifies: false,
        gateway: None,
    };

    /// Whether the command has one of these properties.
    #[inline]
    #[must_use]
    pub fn has(&self, properties: Properties) -> bool {
        self.properties.intersects(properties)
    }

    /// The container's name for a subcommand, the command's own otherwise.
    #[must_use]
    pub fn container(&self) -> &'static str {
        self.name.split('|').next().expect("split yields at least one part")
    }

    /// The subcommand's own name, if this is one.
    #[must_use]
    pub fn subcommand(&self) -> Option<&'static str> {
        self.name.split_once('|').map(|(_, sub)| sub)
    }

    /// ACL categories: declared or the group's, and those that flags imply.
    #[must_use]
    pub fn all_categories(&self) -> Categories {
        let mut all = self.categories.unwrap_or(self.group.category());
        let implied = [
            (Flags::WRITE, Categories::WRITE),
            (Flags::READONLY, Categories::READ),
            (Flags::ADMIN, Categories::ADMIN.union(Categories::DANGEROUS)),
            (Flags::PUBSUB, Categories::PUBSUB),
            (Flags::FAST, Categories::FAST),
            (Flags::BLOCKING, Categories::BLOCKING),
        ];
        for (flag, category) in implied {
            if self.flags.contains(flag) && !(category == Categories::READ && self.is_scripting()) {
                all |= category;
            }
        }
        if !self.flags.contains(Flags::FAST) {
            all |= Categories::SLOW;
        }
        all
    }

    /// Whether the command was added after Redis 7.0.
    #[must_use]
    pub fn is_newer_than_7_0(&self) -> bool {
        let mut parts = self.since.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        (parts.next(), parts.next()) > (Some(7), Some(0))
    }

    fn is_scripting(&self) -> bool {
        self.group == Group::Scripting
    }

    /// Whether the keys cannot be described by a fixed first index, last index and step.
    #[must_use]
    pub fn has_movable_keys(&self) -> bool {
        let fixed = |key: &KeySpec| {
            matches!((key.begin, key.find), (Begin::Index(_), Find::Range { .. }))
                && !key.flags.contains(KeyFlags::INCOMPLETE)
        };
        !self.keys.iter().all(fixed)
    }

    /// The legacy first key, last key (negative counts from the end) and step. All are 0 for a
    /// command without keys.
    #[must_use]
    pub fn legacy_range(&self) -> (i32, i32, i32) {
        let mut first = 0i32;
        let mut last = 0i32;
        let mut step = 0i32;
        let mut seen_open_end = false;
        for key in self.keys {
            let (Begin::Index(at), Find::Range { last_key, step: stride, .. }) =
                (key.begin, key.find)
            else {
                continue;
            };
            let at = i32::from(at);
            if first == 0 {
                first = at;
                step = i32::from(stride);
            } else if at != last + 1 {
                // Only adjacent ranges can be merged into one.
                continue;
            }
            let end = if last_key >= 0 { at + i32::from(last_key) } else { i32::from(last_key) };
            if !seen_open_end {
                last = end;
            }
            seen_open_end |= end < 0;
        }
        (first, last, step)
    }
}

/// The databases that a command accesses, for the ACL rules about databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseUse {
    /// The connection's database if the command works on data, otherwise none.
    Selected,
    /// The databases named by the arguments from this index on, and the connection's if the command
    /// has keys.
    NamedFrom(usize),
    /// The connection's, and those named after the word `DB` from this index on.
    DbOptionFrom(usize),
    All,
}

/// How many arguments a command takes, its own name included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    Exact(u16),
    AtLeast(u16),
}

impl Arity {
    #[inline]
    #[must_use]
    pub fn accepts(self, count: usize) -> bool {
        match self {
            Arity::Exact(n) => count == usize::from(n),
            Arity::AtLeast(n) => count >= usize::from(n),
        }
    }

    /// As COMMAND INFO prints it: negative for a minimum.
    #[must_use]
    pub fn number(self) -> i64 {
        match self {
            Arity::Exact(n) => i64::from(n),
            Arity::AtLeast(n) => -i64::from(n),
        }
    }
}

/// How the engine runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// Cheap for any arguments, so it may share a batch, with its locks and clock reading.
    Batch,
    /// Runs by itself, holding the locks of its keys (if it has any).
    Alone,
    /// Takes time proportional to its arguments' size. It runs by itself unless they are small.
    BySize,
    /// Takes time proportional to its arguments' size and its keys' values. It runs by itself
    /// unless both are small. If it is a blocking command, it must not block while its first key
    /// exists.
    ByData,
    /// Like [`Plan::ByData`], for a command with a JSON path after its key. If that path is the
    /// root or is missing, the command only copies a text, and the key's value does not count.
    ByPath,
    /// Uses a script interpreter, and may be suspended. It runs by itself unless its script has
    /// been fast in its recent runs.
    Script,
    /// Runs by itself, and is suspended while it waits for another node.
    Transfer,
    /// Like [`Plan::ByData`], and also locks its last key in the database that it names.
    TwoDatabases,
    /// Like [`Plan::ByData`], but needs the exclusive lock if an option contains `*`, because a key
    /// name is then built from each element.
    Patterns,
    /// Visits slots that it does not name, one at a time. It runs by itself and holds no key's
    /// lock. Inside a transaction or script, which holds slot locks, it needs the exclusive lock.
    AllSlots,
    /// Needs the exclusive keyspace lock.
    Exclusive,
    /// Begins or discards a transaction, and may share a batch. The requests that follow MULTI are
    /// planned as queued.
    Boundary,
    /// Runs the queued requests of the connection, holding the locks of all their keys.
    Transaction,
}

impl Plan {
    /// Whether the command shares a batch only if its keys' values are small.
    #[inline]
    #[must_use]
    pub const fn depends_on_data(self) -> bool {
        matches!(self, Plan::ByData | Plan::ByPath | Plan::TwoDatabases | Plan::Patterns)
    }

    /// Whether the command may lock slots that it does not name.
    #[must_use]
    pub const fn visits_all_slots(self) -> bool {
        matches!(self, Plan::AllSlots | Plan::Exclusive)
    }
}

/// The family a command belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Generic,
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Pubsub,
    Transactions,
    Connection,
    Server,
    Scripting,
    Hyperloglog,
    Cluster,
    Geo,
    Stream,
    Bitmap,
    Json,
    Bloom,
    Sentinel,
}

impl Group {
    /// As COMMAND DOCS prints it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Hash => "hash",
            Group::Pubsub => "pubsub",
            Group::Transactions => "transactions",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Scripting => "scripting",
            Group::Hyperloglog => "hyperloglog",
            Group::Cluster => "cluster",
            Group::Geo => "geo",
            Group::Stream => "stream",
            Group::Bitmap => "bitmap",
            Group::Json => "json",
            Group::Bloom => "bf",
            Group::Sentinel => "sentinel",
        }
    }

    /// The ACL category its members have unless they declare others.
    #[must_use]
    pub fn category(self) -> Categories {
        match self {
            Group::Generic => Categories::KEYSPACE,
            Group::String => Categories::STRING,
            Group::List => Categories::LIST,
            Group::Set => Categories::SET,
            Group::SortedSet => Categories::SORTED_SET,
            Group::Hash => Categories::HASH,
            Group::Pubsub | Group::Server | Group::Cluster | Group::Sentinel => Categories::empty(),
            Group::Transactions => Categories::TRANSACTION,
            Group::Connection => Categories::CONNECTION,
            Group::Scripting => Categories::SCRIPTING,
            Group::Hyperloglog => Categories::HYPERLOGLOG,
            Group::Geo => Categories::GEO,
            Group::Stream => Categories::STREAM,
            Group::Bitmap => Categories::BITMAP,
            Group::Json => Categories::JSON,
            Group::Bloom => Categories::BLOOM,
        }
    }
}

/// The version that deprecated a command, and its replacement.
#[derive(Clone, Copy, Debug)]
pub struct Deprecated {
    pub since: &'static str,
    pub replaced_by: &'static str,
}

/// A key spec: the position of some of a command's keys among its arguments.
#[derive(Clone, Copy, Debug)]
pub struct KeySpec {
    pub begin: Begin,
    pub find: Find,
    pub flags: KeyFlags,
    pub notes: &'static str,
}

/// Where the search for keys begins.
#[derive(Clone, Copy, Debug)]
pub enum Begin {
    /// At this argument.
    Index(u16),
    /// After this keyword, searching from argument `from` (if negative, backwards from the end).
    Keyword {
        word: &'static str,
        from: i16,
    },
    Unknown,
}

/// Which arguments are keys, relative to where the search begins.
#[derive(Clone, Copy, Debug)]
pub enum Find {
    /// Up to `last_key` after the first (negative: counted from the last argument), every
    /// `step`-th; with a `limit` of n > 1 only the first 1/n of the remaining arguments.
    Range {
        last_key: i16,
        step: u16,
        limit: u16,
    },
    /// The argument at `index` gives the number of keys, and the first key is at `first`.
    Count {
        index: u16,
        first: u16,
        step: u16,
    },
    Unknown,
}

impl KeySpec {
    /// The single key at argument `index`.
    #[must_use]
    pub const fn one(index: u16, flags: KeyFlags) -> KeySpec {
        KeySpec::range(index, 0, 1, flags)
    }

    /// The keys from argument `first` up to `last_key` after it (negative: from the end), every
    /// `step`-th.
    #[must_use]
    pub const fn range(first: u16, last_key: i16, step: u16, flags: KeyFlags) -> KeySpec {
        let find = Find::Range { last_key, step, limit: 0 };
        KeySpec { begin: Begin::Index(first), find, flags, notes: "" }
    }

    #[must_use]
    pub const fn notes(mut self, notes: &'static str) -> KeySpec {
        self.notes = notes;
        self
    }
}

bitflags! {
    /// What a command does to the keys of one [`KeySpec`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct KeyFlags: u16 {
        const RO = 1 << 0;
        const RW = 1 << 1;
        const OW = 1 << 2;
        const RM = 1 << 3;
        const ACCESS = 1 << 4;
        const UPDATE = 1 << 5;
        const INSERT = 1 << 6;
        const DELETE = 1 << 7;
        const NOT_KEY = 1 << 8;
        const INCOMPLETE = 1 << 9;
        const VARIABLE_FLAGS = 1 << 10;
    }
}

impl KeyFlags {
    const NAMES: &'static [(KeyFlags, &'static str)] = &[
        (KeyFlags::RO, "RO"),
        (KeyFlags::RW, "RW"),
        (KeyFlags::OW, "OW"),
        (KeyFlags::RM, "RM"),
        (KeyFlags::ACCESS, "access"),
        (KeyFlags::UPDATE, "update"),
        (KeyFlags::INSERT, "insert"),
        (KeyFlags::DELETE, "delete"),
        (KeyFlags::NOT_KEY, "not_key"),
        (KeyFlags::INCOMPLETE, "incomplete"),
        (KeyFlags::VARIABLE_FLAGS, "variable_flags"),
    ];

    /// The names of the set flags, in the order COMMAND INFO prints them.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        KeyFlags::NAMES.iter().filter(move |(flag, _)| self.contains(*flag)).map(|&(_, name)| name)
    }
}
