//! Construction of a sentinel from its directives.
//!
//! Operator settings are checked as Redis checks them. Saved state is read leniently, because a
//! sentinel must be able to restart from every state that it can reach.

use std::collections::{BTreeMap, BTreeSet};

use super::super::address::{Address, is_ip};
use super::super::context::{Context, EPOCH_MAX, Environment};
use super::super::election::Election;
use super::super::event::Level;
use super::super::group::{Group, MEMBERS_MAX};
use super::super::instance::Kind;
use super::super::machine::Machine;
use super::super::options::{GlobalOption, Globals, GroupOption, OptionKind, is_plain, rename};
use super::{ConfError, Directive, DirectiveError, SentinelId, Source, name_text, text};
use crate::base::{Epoch, Millis, Rng};

/// The order in which directives are applied, whatever their order in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Globals,
    Monitor(Source),
    Members(Source),
    Options,
}

impl Directive {
    fn name(&self) -> Vec<u8> {
        self.args.first().map(|name| name.to_ascii_lowercase()).unwrap_or_default()
    }

    fn pass(&self) -> Pass {
        match &*self.name() {
            b"myid" | b"current-epoch" => Pass::Globals,
            b"monitor" => Pass::Monitor(self.source),
            b"known-replica" | b"known-slave" | b"known-sentinel" => Pass::Members(self.source),
            name if GlobalOption::find(name).is_some() => Pass::Globals,
            _ => Pass::Options,
        }
    }
}

impl Machine {
    /// Builds a sentinel from its directives. If they have no ID, it generates one, which its first
    /// step saves.
    ///
    /// # Errors
    /// [`ConfError`] for the first invalid line.
    pub fn load(
        directives: &[Directive],
        environment: Environment,
        mut rng: Rng,
        now: Millis,
    ) -> Result<Machine, ConfError> {
        let my_id = SentinelId::random(&mut rng);
        let mut loading = Loading {
            cx: Context::new(environment, my_id, rng),
            groups: BTreeMap::new(),
            declared: BTreeSet::new(),
            has_saved_state: false,
        };
        // A bare `sentinel` only selects the mode.
        let mut ordered: Vec<_> = directives.iter().filter(|it| !it.args.is_empty()).collect();
        ordered.sort_by_cached_key(|directive| directive.pass());
        for directive in ordered {
            let applied = loading.apply(directive);
            applied.map_err(|mistake| ConfError { line: directive.line, mistake })?;
        }
        let Loading { mut cx, groups, .. } = loading;
        for group in groups.values() {
            // An election in an epoch that the group has already used cannot succeed.
            cx.epoch = cx.epoch.max(group.config_epoch).max(group.election.leader_epoch());
            let more = format!("quorum {}", group.quorum);
            group.emit_with(&mut cx, Level::Warning, "+monitor", group.primary, &more);
        }
        Ok(Machine::new(cx, groups, now))
    }
}

/// A sentinel under construction.
struct Loading {
    cx: Context,
    groups: BTreeMap<String, Group>,
    /// The groups, and their renamed commands, that each source has declared so far.
    declared: BTreeSet<(Source, String, Option<Vec<u8>>)>,
    /// A sentinel wrote some of the directives.
    has_saved_state: bool,
}

impl Loading {
    fn apply(&mut self, directive: &Directive) -> Result<(), DirectiveError> {
        let name = directive.name();
        let source = directive.source;
        let args: Vec<&[u8]> = directive.args.iter().skip(1).map(Vec::as_slice).collect();
        match (directive.pass(), &*args) {
            (Pass::Globals, [value]) => self.global(&name, value),
            (Pass::Monitor(_), [group, host, port, quorum]) => {
                let quorum = text(quorum).parse().ok().filter(|quorum| *quorum > 0);
                let quorum = quorum.ok_or(DirectiveError::Quorum)?;
                self.monitor(source, name_text(group), self.address(host, port)?, quorum)
            }
            (Pass::Members(_), [group, host, port, rest @ ..]) => {
                let group = name_text(group);
                let address = self.address(host, port)?;
                if self.is_saved_before(source, &group) {
                    return Ok(()); // the saved list of members is newer
                }
                self.member(&name, &group, address, rest)
            }
            (Pass::Options, [group, rest @ ..]) => {
                self.option(source, &name, name_text(group), rest)
            }
            _ => Err(DirectiveError::Unknown),
        }
    }

    fn global(&mut self, name: &[u8], value: &[u8]) -> Result<(), DirectiveError> {
        match name {
            b"myid" => {
                self.cx.my_id = SentinelId::from_text(value).map_err(|_| DirectiveError::Id)?
            }
            b"current-epoch" => {
                self.has_saved_state = true;
                raise(&mut self.cx.epoch, value)?;
            }
            _ => {
                let option = GlobalOption::find(name).ok_or(DirectiveError::Unknown)?;
                let mistake = match &*(option.show)(&Globals::default()) {
                    b"yes" | b"no" => DirectiveError::YesOrNo(option.name),
                    _ => DirectiveError::Value("Invalid value."),
                };
                (option.read)(&mut self.cx.globals, value).ok_or(mistake)?;
            }
        }
        Ok(())
    }

    fn monitor(
        &mut self,
        source: Source,
        name: String,
        address: Address,
        quorum: u32,
    ) -> Result<(), DirectiveError> {
        if !self.declared.insert((source, name.clone(), None)) {
            return Err(DirectiveError::DuplicateName);
        }
        if !self.groups.contains_key(&name) {
            let group = new_group(&mut self.cx, &self.groups, &name, address, quorum)?;
            self.groups.insert(name, group);
        }
        Ok(())
    }

    /// Whether a source that takes precedence over `source` has the saved state of a group.
    fn is_saved_before(&self, source: Source, group: &str) -> bool {
        let declares =
            |saved| saved < source && self.declared.contains(&(saved, group.into(), None));
        self.has_saved_state && (declares(Source::StateFile) || declares(Source::ConfigFile))
    }

    /// The address of an instance. Host names are resolved later. Saved state may have names from
    /// before `resolve-hostnames` was turned off.
    fn address(&self, host: &[u8], port: &[u8]) -> Result<Address, DirectiveError> {
        let port = text(port).parse().map_err(|_| DirectiveError::Port)?;
        let is_literal = is_ip(&text(host));
        let is_name = self.has_saved_state || (self.cx.globals.resolve_hostnames && is_plain(host));
        if host.is_empty() || !(is_literal || is_name) {
            return Err(DirectiveError::Host);
        }
        Ok(Address::new(text(host), port))
    }

    /// Adds a known replica or sentinel, unless the group already has it. Start scripts list every
    /// server and every sentinel, including the primary and this sentinel.
    fn member(
        &mut self,
        name: &[u8],
        group: &str,
        address: Address,
        rest: &[&[u8]],
    ) -> Result<(), DirectiveError> {
        let cx = &mut self.cx;
        let group = self.groups.get_mut(group).ok_or(DirectiveError::NoSuchPrimary)?;
        match (name, rest) {
            (b"known-replica" | b"known-slave", []) => {
                let is_known = cx.names.is_same(&group.primary().address, &address)
                    || group.replica_at(cx, &address).is_some();
                if !is_known {
                    let replica = cx.new_instance(Kind::Replica, &group.name, address);
                    group.add(replica);
                }
            }
            // Old versions wrote no ID. The sentinel is added when its next hello arrives.
            (b"known-sentinel", []) => {}
            (b"known-sentinel", [run_id]) => {
                let run_id = text(run_id);
                let is_known = group.sentinel(&run_id).is_some() || run_id == cx.my_id.to_string();
                if !is_known && group.of_kind(Kind::Sentinel).count() < MEMBERS_MAX {
                    group.add(cx.new_sentinel(&run_id, address));
                }
            }
            _ => return Err(DirectiveError::Unknown),
        }
        Ok(())
    }

    fn option(
        &mut self,
        source: Source,
        name: &[u8],
        group_name: String,
        args: &[&[u8]],
    ) -> Result<(), DirectiveError> {
        let is_superseded = self.is_saved_before(source, &group_name);
        let group = self.groups.get_mut(&group_name).ok_or(DirectiveError::NoSuchPrimary)?;
        match (name, args) {
            // Ignore this epoch: it belongs to a primary address that saved state has overridden.
            (b"config-epoch", [_]) if is_superseded => {}
            (b"config-epoch", [arg]) => raise(&mut group.config_epoch, arg)?,
            (b"leader-epoch", [arg]) => {
                let mut epoch = group.election.leader_epoch();
                raise(&mut epoch, arg)?;
                group.election = Election::after(epoch);
            }
            (b"needs-words", [b"yes"]) => group.needs_shard_votes = true,
            (b"rename-command", [command, called]) => {
                let renamed = (source, group_name, Some(command.to_ascii_uppercase()));
                if !self.declared.insert(renamed) {
                    return Err(DirectiveError::RenamedTwice);
                }
                rename(&mut group.options, command, called);
            }
            // Redis accepts 0 in the file. Use 1, or a failover could not reconfigure replicas.
            (b"parallel-syncs", [b"0"]) => group.options.parallel_syncs = 1,
            (_, [value]) => {
                let option = GroupOption::find(name).ok_or(DirectiveError::Unknown)?;
                if let OptionKind::Script(which) = option.sort
                    && !value.is_empty()
                    && !(self.cx.environment.is_executable)(&text(value))
                {
                    return Err(DirectiveError::Script(which));
                }
                (option.read)(&mut group.options, value)
                    .ok_or(DirectiveError::Value(option.wrong))?;
            }
            _ => return Err(DirectiveError::Unknown),
        }
        Ok(())
    }
}

/// Raises an epoch to the value of a directive, but not above the highest epoch that peers accept.
fn raise(epoch: &mut Epoch, value: &[u8]) -> Result<(), DirectiveError> {
    let value = text(value).parse().map(Epoch).map_err(|_| DirectiveError::Epoch)?;
    *epoch = value.min(EPOCH_MAX).max(*epoch);
    Ok(())
}

/// Creates a group with an unused name. The fields of a hello are separated by commas, and those of
/// an event by spaces, so a name can contain neither.
pub(in crate::sentinel) fn new_group(
    cx: &mut Context,
    groups: &BTreeMap<String, Group>,
    name: &str,
    address: Address,
    quorum: u32,
) -> Result<Group, DirectiveError> {
    if groups.contains_key(name) {
        return Err(DirectiveError::DuplicateName);
    }
    if name.is_empty() || name.contains(|c: char| c.is_ascii_control() || c == ' ' || c == ',') {
        return Err(DirectiveError::Name);
    }
    Ok(Group::new(name, address, quorum, cx))
}
