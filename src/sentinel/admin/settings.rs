//! SENTINEL SET, CONFIG and DEBUG.

use super::super::conf::name_text;
use super::super::event::Level;
use super::super::group::Group;
use super::super::instance::Kind;
use super::super::machine::Machine;
use super::super::options::{GlobalOption, GroupOption, OptionKind, rename};
use super::{Answer, ErrorText, integer, saved, text, wrong};
use crate::base::{Millis, glob};
use crate::resp::Value;

const SCRIPTS_DENIED: &str = "Reconfiguration of scripts path is denied for security reasons. \
    Check the deny-scripts-reconfig configuration directive in your Sentinel configuration";

impl Machine {
    /// SENTINEL SET. Options are applied in order, and those before an invalid one stay applied.
    pub(super) fn set(&mut self, name: &[u8], mut args: &[&[u8]]) -> Answer {
        self.group(name)?;
        let group = name_text(name);
        while let Some((option, values)) = args.split_first() {
            let used = self.set_one(&group, option, values)?;
            args = &values[used..];
        }
        saved(Value::ok())
    }

    /// Sets one option. Returns the number of arguments that its value used.
    fn set_one(&mut self, name: &str, option: &[u8], values: &[&[u8]]) -> Result<usize, ErrorText> {
        let shown = text(option);
        let unknown = format!("Unknown option or number of arguments for SENTINEL SET '{shown}'");
        let invalid = |value: &[u8]| {
            wrong(format!("Invalid argument '{}' for SENTINEL SET '{shown}'", text(value)))
        };
        let group = self.groups.get_mut(name).expect("looked up before");
        let (used, logged) = match values {
            [command, called, ..] if option.eq_ignore_ascii_case(b"rename-command") => {
                if command.is_empty() || called.is_empty() {
                    return Err(invalid(if command.is_empty() { command } else { called }));
                }
                rename(&mut group.options, command, called);
                (2, format!("{} {}", text(command), text(called)))
            }
            [value, ..] if option.eq_ignore_ascii_case(b"quorum") => {
                let quorum = integer(value).ok().and_then(|quorum| u32::try_from(quorum).ok());
                let quorum = quorum.filter(|quorum| *quorum > 0);
                group.quorum = quorum.ok_or_else(|| invalid(value))?;
                (1, text(value))
            }
            [value, ..] => {
                let option = GroupOption::find(option).ok_or_else(|| wrong(&unknown))?;
                if let OptionKind::Script(which) = option.sort {
                    if self.cx.globals.deny_scripts_reconfig {
                        return Err(wrong(SCRIPTS_DENIED));
                    }
                    let can_run = (self.cx.environment.is_executable)(&text(value));
                    if !value.is_empty() && !can_run {
                        let text = format!("{which} script seems non existing or non executable");
                        return Err(wrong(text));
                    }
                }
                (option.read)(&mut group.options, value).ok_or_else(|| invalid(value))?;
                if option.sort == OptionKind::Credential {
                    reauthenticate(group, &mut self.cx);
                }
                (1, if option.name == "auth-pass" { "******".to_owned() } else { text(value) })
            }
            [] => return Err(wrong(unknown)),
        };
        let more = format!("{shown} {logged}");
        group.emit_with(&mut self.cx, Level::Warning, "+set", group.primary, &more);
        self.cx.must_save = true;
        Ok(used)
    }

    /// SENTINEL CONFIG GET and SET.
    pub(super) fn config(&mut self, args: &[&[u8]]) -> Answer {
        match args {
            [get, patterns @ ..] if get.eq_ignore_ascii_case(b"get") && !patterns.is_empty() => {
                let is_wanted = |option: &&GlobalOption| {
                    patterns.iter().any(|it| glob::matches(it, option.name.as_bytes(), true))
                };
                let wanted = GlobalOption::at_runtime().filter(is_wanted).map(|option| {
                    let value = (option.show)(&self.cx.globals);
                    (Value::bulk(option.name.as_bytes()), Value::bulk(&value))
                });
                Ok(Value::Map(wanted.collect()).into())
            }
            [set, pairs @ ..] if set.eq_ignore_ascii_case(b"set") && pairs.len() >= 2 => {
                self.config_set(pairs)
            }
            _ => Err(wrong(
                "Only SENTINEL CONFIG GET <option> / SET <option> <value> are supported.",
            )),
        }
    }

    /// Sets all options, or none if one is invalid.
    fn config_set(&mut self, pairs: &[&[u8]]) -> Answer {
        let mut globals = self.cx.globals.clone();
        let mut named: Vec<&str> = Vec::new();
        let mut pairs = pairs.iter();
        while let Some(name) = pairs.next() {
            let shown = text(name);
            let option = GlobalOption::at_runtime().find(|option| option.is_called(name));
            let option = option.ok_or_else(|| {
                wrong(format!("Invalid argument '{shown}' to SENTINEL CONFIG SET"))
            })?;
            if named.contains(&option.name) {
                return Err(wrong(format!("Duplicate argument '{shown}' to SENTINEL CONFIG SET")));
            }
            named.push(option.name);
            let missing = || wrong(format!("Missing argument '{shown}' value"));
            let value = pairs.next().ok_or_else(missing)?;
            (option.read)(&mut globals, value).ok_or_else(|| {
                let value = text(value);
                wrong(format!("Invalid value '{value}' to SENTINEL CONFIG SET '{shown}'"))
            })?;
        }
        self.cx.globals = globals;
        if named.iter().any(|name| matches!(*name, "sentinel-user" | "sentinel-pass")) {
            for group in self.groups.values() {
                let others = group.of_kind(Kind::Sentinel);
                others.for_each(|other| self.cx.reconnect(other.link));
            }
        }
        self.cx.must_save = true;
        saved(Value::ok())
    }

    /// SENTINEL DEBUG: shows all periods, or sets some of them.
    pub(super) fn debug(&mut self, args: &[&[u8]]) -> Answer {
        if args.is_empty() {
            let shown = |(name, value): (&str, Millis)| {
                (Value::bulk(name.as_bytes()), Value::bulk(value.to_string().as_bytes()))
            };
            return Ok(Value::Map(self.cx.timing.all().into_iter().map(shown).collect()).into());
        }
        for pair in args.chunks(2) {
            let name = text(pair[0]);
            let place = self.cx.timing.find(&name);
            let ([_, value], Some(place)) = (pair, place) else {
                let text =
                    format!("Unknown option or number of arguments for SENTINEL DEBUG '{name}'");
                return Err(wrong(text));
            };
            let span = integer(value).ok().filter(|span| (1..1 << 50).contains(span));
            let span = span.and_then(|span| u64::try_from(span).ok()).ok_or_else(|| {
                wrong(format!("Invalid argument '{}' for SENTINEL DEBUG '{name}'", text(value)))
            })?;
            *place = Millis(span);
        }
        Ok(Value::ok().into())
    }
}

/// Reconnects to a group's servers, so that the new credentials are used.
fn reauthenticate(group: &Group, cx: &mut super::super::context::Context) {
    let servers = group.members.values().filter(|member| member.kind != Kind::Sentinel);
    servers.for_each(|server| cx.reconnect(server.link));
}
