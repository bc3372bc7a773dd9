//! The command table: lookup by name across a set of command families.
//!
//! The table defines which commands a process accepts. A data node's table has all families
//! ([`FAMILIES`]). A process without keys, such as a sentinel, uses fewer. Its keyspace takes no
//! memory as long as no command accesses it.

use std::sync::OnceLock;

use super::monitor::Secrets;
use super::server::Descriptions;
use super::{Command, Handler, KeyFinder};
use crate::acl::{Catalog, Entry};
use crate::resp::RawRequest;
use crate::spec::{
    Arg, ArgFlags, ArgKind, Begin, Categories, CommandSpec, Find, Flags, Group, KeyFlags, Plan,
    Route,
};

/// A group of related commands. A container must precede its subcommands.
pub type Family = &'static [&'static Command];

/// The command families of a data node.
pub const FAMILIES: &[Family] = &[
    super::connection::COMMANDS,
    super::cluster::COMMANDS,
    super::server::COMMANDS,
    super::acl::COMMANDS,
    super::generic::COMMANDS,
    super::hash::COMMANDS,
    super::list::COMMANDS,
    super::set::COMMANDS,
    super::string::COMMANDS,
    super::bitmap::COMMANDS,
    super::zset::COMMANDS,
    super::stream::COMMANDS,
    super::geo::COMMANDS,
    super::transactions::COMMANDS,
    super::pubsub::COMMANDS,
    super::replication::COMMANDS,
    super::monitor::COMMANDS,
    super::hyperloglog::COMMANDS,
    super::json::COMMANDS,
    super::bloom::COMMANDS,
    super::scripting::COMMANDS,
    super::gateway::COMMANDS,
];

/// A command in the table, with precomputed properties.
#[derive(Debug)]
pub struct Registered {
    pub spec: &'static CommandSpec,
    /// The lower-case name that clients use. It is the declared name unless `rename-command`
    /// changed it, and empty if that disabled the command.
    pub called: Vec<u8>,
    pub run: Handler,
    pub find_keys: Option<KeyFinder>,
    pub find_rights: Option<super::RightsFinder>,
    /// The position in the table, which also indexes the per-command counters.
    pub index: usize,
    pub flags: Flags,
    pub categories: Categories,
    /// Its route on the gateway.
    pub route: Route,
    pub is_subcommand: bool,
    /// The first key's index, the last key's offset from it (or from the end, if negative) and the
    /// step, if these fully describe the keys.
    pub key_range: Option<(u16, i16, u16)>,
    /// Whether it can have keys at all.
    pub has_keys: bool,
    /// Whether a replica's gateway may serve it under a read lease.
    pub is_local_read: bool,
    /// Whether its reply shows the order in which a node stores a key's elements.
    pub lists_elements: bool,
    /// The argument index of the first field or member that the command usually looks up, or else
    /// of the key. Used for prefetching. It is only a hint, since options may precede the element.
    pub element: Option<usize>,
    /// For a command that can share a batch, the index of the argument that gives its element
    /// count.
    pub count: Option<usize>,
    /// Indexes of its subcommands.
    pub subcommands: Vec<usize>,
    /// The arguments to redact in MONITOR and the slow log.
    pub(super) secrets: Secrets,
}

/// The commands that a process accepts, with an index by name.
#[derive(Debug)]
pub struct Table {
    commands: Vec<Registered>,
    /// The commands under their original names, for ACL rules, which `rename-command` does not
    /// affect.
    pub catalog: Catalog,
    /// An open-addressing index of the top-level commands by case-folded name. `u16::MAX` marks an
    /// empty bucket.
    by_name: Box<[u16; Table::BUCKETS]>,
    top_level_count: usize,
    /// The reply to COMMAND in RESP2 and in RESP3, encoded on first use.
    pub(super) descriptions: [OnceLock<Descriptions>; 2],
}

static TABLE: OnceLock<Table> = OnceLock::new();

/// The reason why a `rename-command` directive cannot be applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenameError {
    #[error("rename-command: no such command '{0}'")]
    Unknown(String),
    #[error("rename-command: the target command name '{0}' already exists")]
    Taken(String),
}

impl Table {
    /// A power of two well above the number of commands.
    const BUCKETS: usize = 2048;

    /// This process's table. It is the data node's table unless another was installed.
    #[must_use]
    pub fn get() -> &'static Table {
        TABLE.get_or_init(|| Table::of(FAMILIES))
    }

    /// Installs this table for the process.
    ///
    /// # Panics
    /// If [`Table::get`] has already been called.
    pub fn install(self) {
        TABLE.set(self).map_err(drop).expect("the table is installed before it is used");
    }

    /// The table of these families.
    #[must_use]
    pub fn of(families: &[Family]) -> Table {
        let declared = families.iter().copied().flatten().enumerate();
        let mut commands: Vec<Registered> =
            declared.map(|(index, command)| Registered::new(index, command)).collect();
        for index in 0..commands.len() {
            if commands[index].is_subcommand {
                let container = commands[index].spec.container();
                let parent = commands.iter_mut().find(|command| command.spec.name == container);
                parent.expect("a subcommand's container is declared").subcommands.push(index);
            }
        }
        let entry = |command: &Registered| Entry {
            name: command.spec.name,
            categories: command.categories,
            subcommands: command.subcommands.clone(),
            is_subcommand: command.is_subcommand,
            is_newer: command.spec.is_newer_than_7_0(),
        };
        let catalog = Catalog::new(commands.iter().map(entry).collect());
        let mut table = Table {
            top_level_count: commands.iter().filter(|command| !command.is_subcommand).count(),
            commands,
            catalog,
            by_name: Box::new([u16::MAX; Table::BUCKETS]),
            descriptions: Default::default(),
        };
        table.index_names();
        table
    }

    /// Renames commands. Each pair is an old name and a new name; an empty new name disables the
    /// command.
    ///
    /// # Errors
    /// If the command does not exist, or the new name is already in use.
    pub fn rename(&mut self, renames: &[(&[u8], &[u8])]) -> Result<(), RenameError> {
        for (from, to) in renames {
            let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
            let found = self.find(from).map(|command| command.index);
            if found.is_none() && Catalog::is_absent(from) {
                continue; // A Redis config may disable a command that redpoll does not have.
            }
            let index = found.ok_or_else(|| RenameError::Unknown(text(from)))?;
            if !to.is_empty() && self.find(to).is_some() {
                return Err(RenameError::Taken(text(to)));
            }
            self.commands[index].called = to.to_ascii_lowercase();
            self.index_names();
        }
        Ok(())
    }

    /// Rebuilds the index from the names that clients use.
    fn index_names(&mut self) {
        self.by_name.fill(u16::MAX);
        for command in self.commands.iter().filter(|command| !command.is_subcommand) {
            if command.called.is_empty() {
                continue;
            }
            let mut bucket = fold(&command.called) % Table::BUCKETS;
            while self.by_name[bucket] != u16::MAX {
                let other = &self.commands[usize::from(self.by_name[bucket])];
                assert!(other.called != command.called, "'{}' is declared twice", other.spec.name);
                bucket = (bucket + 1) % Table::BUCKETS;
            }
            self.by_name[bucket] = u16::try_from(command.index).expect("fewer than 65535 commands");
        }
    }

    /// Looks up a command by name, ignoring case. O(1), about 10 ns.
    #[inline]
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<&Registered> {
        let mut bucket = fold(name) % Table::BUCKETS;
        loop {
            let command = self.commands.get(usize::from(self.by_name[bucket]))?;
            if command.called.eq_ignore_ascii_case(name) {
                return Some(command);
            }
            bucket = (bucket + 1) % Table::BUCKETS;
        }
    }

    /// Looks up a subcommand of `container` by name, ignoring case.
    #[must_use]
    pub fn find_subcommand(&self, container: &Registered, name: &[u8]) -> Option<&Registered> {
        // The full name of a subcommand is `container|name`.
        let skipped = container.spec.name.len() + 1;
        let named = |index: &&usize| {
            self.commands[**index].spec.name.as_bytes()[skipped..].eq_ignore_ascii_case(name)
        };
        container.subcommands.iter().find(named).map(|&index| &self.commands[index])
    }

    /// The command or subcommand that a request names.
    #[must_use]
    pub fn find_named_in(&self, request: RawRequest<'_>) -> Option<&Registered> {
        let command = self.find(request.arg(0))?;
        match request.get(1) {
            Some(name) if !command.subcommands.is_empty() => self.find_subcommand(command, name),
            _ => Some(command),
        }
    }

    /// Looks up a command or subcommand by its full name: `get`, `client|list`.
    #[must_use]
    pub fn find_full(&self, name: &[u8]) -> Option<&Registered> {
        match name.iter().position(|&byte| byte == b'|') {
            None => self.find(name),
            Some(bar) => self.find_subcommand(self.find(&name[..bar])?, &name[bar + 1..]),
        }
    }

    #[inline]
    #[must_use]
    pub fn by_index(&self, index: usize) -> Option<&Registered> {
        self.commands.get(index)
    }

    /// Every command and subcommand.
    #[must_use]
    pub fn all(&self) -> &[Registered] {
        &self.commands
    }

    /// The number of commands without their subcommands.
    #[must_use]
    pub fn top_level_count(&self) -> usize {
        self.top_level_count
    }

    /// All commands except subcommands.
    pub fn top_level(&self) -> impl Iterator<Item = &Registered> {
        self.commands.iter().filter(|command| !command.is_subcommand)
    }
}

impl Registered {
    fn new(index: usize, command: &'static Command) -> Registered {
        let spec = &command.spec;
        let mut flags = spec.flags;
        flags.set(Flags::MOVABLE_KEYS, spec.has_movable_keys());
        Registered {
            spec,
            called: spec.name.as_bytes().to_vec(),
            run: command.run,
            find_keys: command.find_keys,
            find_rights: command.find_rights,
            index,
            flags,
            categories: spec.all_categories(),
            route: spec.route().unwrap_or(Route::Refused),
            is_subcommand: spec.subcommand().is_some(),
            key_range: key_range(command),
            has_keys: !spec.keys.is_empty() || command.find_keys.is_some(),
            is_local_read: super::gateway::local_reads::is_eligible(spec),
            lists_elements: super::gateway::local_reads::lists_elements(spec),
            element: usual_element(spec),
            count: count_argument(spec),
            subcommands: Vec::new(),
            secrets: Secrets::declared(spec.args),
        }
    }
}

/// The index of the argument that is usually the first field or member, or else of the key.
fn usual_element(spec: &CommandSpec) -> Option<usize> {
    let has_elements = matches!(
        spec.group,
        Group::Hash
            | Group::List
            | Group::Set
            | Group::SortedSet
            | Group::Stream
            | Group::Geo
            | Group::Json
            | Group::Bloom
    );
    if !has_elements || !matches!(spec.plan, Plan::Batch | Plan::ByData | Plan::ByPath) {
        return None;
    }
    let needed = spec.args.iter().filter(|arg| !arg.flags.contains(ArgFlags::OPTIONAL));
    let mut names = needed.flat_map(|arg| match arg.kind {
        ArgKind::Block => arg.children,
        _ => std::slice::from_ref(arg),
    });
    let at = names.position(|arg| matches!(arg.name, "field" | "member"));
    Some(at.map_or(1, |at| at + 1))
}

/// The index of a positional `count` argument.
fn count_argument(spec: &CommandSpec) -> Option<usize> {
    let is_count =
        |arg: &Arg| arg.name == "count" && arg.kind == ArgKind::Integer && arg.token.is_none();
    // The count may be the first argument of an optional block, as in HRANDFIELD.
    let is_count = |arg: &Arg| match arg.kind {
        ArgKind::Block => arg.token.is_none() && arg.children.first().is_some_and(is_count),
        _ => is_count(arg),
    };
    let at = spec.args.iter().position(is_count).filter(|_| spec.plan == Plan::Batch);
    at.map(|at| at + 1)
}

/// The command's keys as a single range, if they form one.
fn key_range(command: &Command) -> Option<(u16, i16, u16)> {
    let [only] = command.spec.keys else {
        return None;
    };
    if only.flags.contains(KeyFlags::NOT_KEY) {
        return None;
    }
    match (only.begin, only.find) {
        (Begin::Index(first), Find::Range { last_key, step, limit: 0 | 1 }) => {
            Some((first, last_key, step))
        }
        _ => None,
    }
}

/// A case-insensitive hash of a command name.
#[inline]
fn fold(name: &[u8]) -> usize {
    let mut hash = name.len() as u64;
    for &byte in name.iter().take(24) {
        hash = (hash ^ u64::from(byte | 0x20)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        hash ^= hash >> 29;
    }
    hash as usize
}
