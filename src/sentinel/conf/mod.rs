//! The lines of a configuration file that begin with `sentinel`: what operators set, and what a
//! sentinel has to remember. It writes them into the same file.

mod rewrite;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::rewrite::rewrite;
use super::address::Address;
use super::context::{Context, EPOCH_MAX, Environment};
use super::event::Level;
use super::group::{Group, MEMBERS_MAX};
use super::instance::Kind;
use super::machine::Machine;
use super::options::{
    GLOBALS, GlobalOption, GroupOption, OPTIONS, Options, Sort, is_plain, rename,
};
use crate::base::words::{self, quote_if_needed};
use crate::base::{Epoch, Millis, NodeId, Rng};

/// One line, without the word `sentinel`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// Its number in the file, from 1.
    pub line: usize,
    pub words: Vec<Vec<u8>>,
}

/// What is wrong with a line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mistake {
    #[error("Unrecognized sentinel configuration statement.")]
    Unknown,
    #[error("Unbalanced quotes in configuration line")]
    Quotes,
    #[error("No such master with specified name.")]
    NoSuchPrimary,
    #[error("Duplicate master name.")]
    DuplicateName,
    #[error("A master's name has no blanks, commas or control characters.")]
    Name,
    #[error("Quorum must be 1 or greater.")]
    Quorum,
    #[error("Invalid port number.")]
    Port,
    #[error("Can't resolve instance hostname.")]
    Host,
    #[error("Malformed Sentinel id in myid option.")]
    Id,
    #[error("Invalid epoch.")]
    Epoch,
    #[error("Duplicate hostname and port for replica.")]
    DuplicateReplica,
    #[error("Duplicate runid for sentinel.")]
    DuplicateSentinel,
    #[error("Same command renamed multiple times with rename-command.")]
    RenamedTwice,
    #[error("{0} script seems non existing or non executable.")]
    Script(&'static str),
    #[error("Please specify yes or no for the {0} option.")]
    YesOrNo(&'static str),
    #[error("{0}")]
    Value(&'static str),
}

/// A mistake and the line that it is in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{mistake}")]
pub struct ConfError {
    pub line: usize,
    pub mistake: Mistake,
}

/// The directives in a file's text.
///
/// # Errors
/// If the quotes of one are not balanced.
pub fn directives(text: &[u8]) -> Result<Vec<Directive>, ConfError> {
    let mut found = Vec::new();
    for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
        let line_number = index + 1;
        match split(line) {
            Some(Ok(words)) => found.push(Directive { line: line_number, words }),
            Some(Err(mistake)) => return Err(ConfError { line: line_number, mistake }),
            None => {}
        }
    }
    Ok(found)
}

/// The words of a line after `sentinel`; `None` if it is another line. A comment may follow, but
/// for secrets, which may hold any character.
fn split(line: &[u8]) -> Option<Result<Vec<Vec<u8>>, Mistake>> {
    let mut bare = line.trim_ascii().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    if !bare.next()?.eq_ignore_ascii_case(b"sentinel") {
        return None;
    }
    let is_secret = bare.next().is_some_and(|name| {
        let name = name.to_ascii_lowercase();
        name.ends_with(b"-pass") || name.ends_with(b"-user")
    });
    let comment = if is_secret { None } else { words::find_comment(line) };
    let words = words::split(&line[..comment.unwrap_or(line.len())]);
    Some(words.map(|words| words.into_iter().skip(1).collect()).map_err(|_| Mistake::Quotes))
}

fn text(word: &[u8]) -> String {
    String::from_utf8_lossy(word).into_owned()
}

fn epoch(word: &[u8]) -> Result<Epoch, Mistake> {
    let epoch = text(word).parse().ok().map(Epoch).filter(|epoch| *epoch <= EPOCH_MAX);
    epoch.ok_or(Mistake::Epoch)
}

/// In which order lines are read, wherever they stand: the sentinel's own, groups, the rest.
fn pass_of(name: &[u8]) -> usize {
    match name {
        b"myid" | b"current-epoch" => 0,
        b"monitor" => 1,
        name if GlobalOption::find(name).is_some() => 0,
        _ => 2,
    }
}

impl Machine {
    /// The sentinel that the lines of a file describe. Without an id it gets one; its first step
    /// saves that.
    ///
    /// # Errors
    /// [`ConfError`] for the first line that is wrong.
    pub fn load(
        directives: &[Directive],
        environment: Environment,
        mut rng: Rng,
        now: Millis,
    ) -> Result<Machine, ConfError> {
        let my_id = NodeId::random(&mut rng);
        let mut loading =
            Loading { cx: Context::new(environment, my_id, rng), groups: BTreeMap::new() };
        for pass in 0..3 {
            for Directive { line, words } in directives {
                let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                let name = words.first().copied().unwrap_or_default().to_ascii_lowercase();
                if pass_of(&name) == pass {
                    let read = loading.line(&name, words.get(1..).unwrap_or_default());
                    read.map_err(|mistake| ConfError { line: *line, mistake })?;
                }
            }
        }
        let Loading { mut cx, groups } = loading;
        for group in groups.values() {
            let more = format!("quorum {}", group.quorum);
            group.tell_more(&mut cx, Level::Warning, "+monitor", group.primary, &more);
        }
        Ok(Machine::new(cx, groups, now))
    }

    /// Everything that the file has to say, as lines of it.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let globals = &self.cx.globals;
        let mut lines = vec![format!("sentinel myid {}", self.cx.my_id)];
        let default = super::options::Globals::default();
        for option in GLOBALS {
            let value = (option.show)(globals);
            if value != (option.show)(&default) {
                lines.push(line(&[option.name.as_bytes(), &value]));
            }
        }
        let epoch = self.cx.saves.epoch_to_write(self.cx.epoch);
        lines.push(format!("sentinel current-epoch {epoch}"));
        self.groups.values().for_each(|group| group.lines(&self.cx, &mut lines));
        lines
    }
}

/// Joins words into a line that reads as the same words.
fn line(words: &[&[u8]]) -> String {
    let mut line = String::from("sentinel");
    for word in words {
        line.push(' ');
        line.push_str(&text(&quote_if_needed(word)));
    }
    line
}

struct Loading {
    cx: Context,
    groups: BTreeMap<String, Group>,
}

impl Loading {
    fn line(&mut self, name: &[u8], words: &[&[u8]]) -> Result<(), Mistake> {
        match (name, words) {
            (b"myid", [id]) => {
                self.cx.my_id = NodeId::from_text(id).map_err(|_| Mistake::Id)?;
            }
            (b"current-epoch", [word]) => self.cx.epoch = self.cx.epoch.max(epoch(word)?),
            (b"monitor", [name, host, port, quorum]) => self.monitor(name, host, port, quorum)?,
            (_, [value]) if pass_of(name) == 0 => self.global(name, value)?,
            (_, [group, rest @ ..]) if pass_of(name) == 2 => {
                let group = self.groups.get_mut(&text(group)).ok_or(Mistake::NoSuchPrimary)?;
                read_for_group(&mut self.cx, group, name, rest)?;
            }
            _ => return Err(Mistake::Unknown),
        }
        Ok(())
    }

    fn global(&mut self, name: &[u8], value: &[u8]) -> Result<(), Mistake> {
        let option = GlobalOption::find(name).ok_or(Mistake::Unknown)?;
        let is_switch = (option.show)(&super::options::Globals::default());
        (option.read)(&mut self.cx.globals, value).ok_or(match &*is_switch {
            b"yes" | b"no" => Mistake::YesOrNo(option.name),
            _ => Mistake::Value("Invalid value."),
        })
    }

    fn monitor(
        &mut self,
        name: &[u8],
        host: &[u8],
        port: &[u8],
        quorum: &[u8],
    ) -> Result<(), Mistake> {
        let quorum = text(quorum).parse().ok().filter(|quorum| *quorum > 0);
        let quorum = quorum.ok_or(Mistake::Quorum)?;
        let address = address(&self.cx, host, port)?;
        let group = new_group(&mut self.cx, &self.groups, &text(name), address, quorum)?;
        self.groups.insert(group.name.clone(), group);
        Ok(())
    }
}

/// A group under a name that is free.
pub(super) fn new_group(
    cx: &mut Context,
    groups: &BTreeMap<String, Group>,
    name: &str,
    address: Address,
    quorum: u32,
) -> Result<Group, Mistake> {
    if groups.contains_key(name) {
        return Err(Mistake::DuplicateName);
    }
    if name.is_empty() || !is_plain(name.as_bytes()) {
        return Err(Mistake::Name);
    }
    Ok(Group::new(name, address, quorum, cx))
}

/// Where an instance is. Names are taken as they are: what they mean is found out later.
fn address(cx: &Context, host: &[u8], port: &[u8]) -> Result<Address, Mistake> {
    let port = text(port).parse().map_err(|_| Mistake::Port)?;
    let host = text(host);
    let is_usable = cx.globals.resolve_hostnames || cx.names.knows(&host);
    if !is_usable || host.is_empty() || !is_plain(host.as_bytes()) {
        return Err(Mistake::Host);
    }
    Ok(Address::new(host, port))
}

fn read_for_group(
    cx: &mut Context,
    group: &mut Group,
    name: &[u8],
    words: &[&[u8]],
) -> Result<(), Mistake> {
    match (name, words) {
        (b"config-epoch", [word]) => group.config_epoch = epoch(word)?,
        (b"leader-epoch", [word]) => group.leader_epoch = epoch(word)?,
        (b"needs-words", [b"yes"]) => group.needs_words = true,
        (b"rename-command", [command, called]) => {
            let key = text(command).to_ascii_uppercase();
            if group.options.renamed.contains_key(&key) {
                return Err(Mistake::RenamedTwice);
            }
            rename(&mut group.options, command, called);
        }
        (b"known-replica" | b"known-slave", [host, port]) => {
            let address = address(cx, host, port)?;
            let is_known = cx.names.is_same(&group.primary().address, &address)
                || group.replica_at(cx, &address).is_some();
            if is_known {
                return Err(Mistake::DuplicateReplica);
            }
            let replica = cx.new_instance(Kind::Replica, &group.name, address);
            group.add(replica);
        }
        (b"known-sentinel", [host, port, run_id]) => {
            let (address, run_id) = (address(cx, host, port)?, text(run_id));
            if group.sentinel(&run_id).is_some() {
                return Err(Mistake::DuplicateSentinel);
            }
            if group.of_kind(Kind::Sentinel).count() < MEMBERS_MAX {
                group.add(cx.new_sentinel(&run_id, address));
            }
        }
        (_, [value]) => {
            let option = GroupOption::find(name).ok_or(Mistake::Unknown)?;
            if let Sort::Script(which) = option.sort
                && !(cx.environment.is_executable)(&text(value))
            {
                return Err(Mistake::Script(which));
            }
            (option.read)(&mut group.options, value).ok_or(Mistake::Value(option.wrong))?;
        }
        _ => return Err(Mistake::Unknown),
    }
    Ok(())
}

impl Group {
    /// What is to be known of the group after a restart.
    fn lines(&self, cx: &Context, lines: &mut Vec<String>) {
        let name = self.name.as_bytes();
        let primary = self.address();
        let number = |number: u64| number.to_string().into_bytes();
        let quorum = number(self.quorum.into());
        let place =
            |address: &Address| (address.host.clone().into_bytes(), number(address.port.into()));
        let (host, port) = place(primary);
        lines.push(line(&[b"monitor", name, &host, &port, &quorum]));
        let default = Options::default();
        for option in OPTIONS {
            let value = (option.show)(&self.options);
            if value != (option.show)(&default) {
                lines.push(line(&[option.name.as_bytes(), name, &value]));
            }
        }
        for (command, called) in &self.options.renamed {
            lines.push(line(&[b"rename-command", name, command.as_bytes(), called]));
        }
        lines.push(line(&[b"config-epoch", name, &number(self.config_epoch.0)]));
        let leader_epoch = cx.saves.epoch_to_write(self.leader_epoch);
        lines.push(line(&[b"leader-epoch", name, &number(leader_epoch.0)]));
        if self.needs_words {
            lines.push(line(&[b"needs-words", name, b"yes"]));
        }
        for member in self.members.values() {
            let (host, port) = place(&member.address);
            let run_id = member.run_id.as_deref().unwrap_or_default().as_bytes();
            match member.kind {
                Kind::Sentinel => {
                    lines.push(line(&[b"known-sentinel", name, &host, &port, run_id]));
                }
                _ if cx.names.is_same(&member.address, primary) => {}
                _ => lines.push(line(&[b"known-replica", name, &host, &port])),
            }
        }
    }
}
