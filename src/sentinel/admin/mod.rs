//! The sentinel's commands (SENTINEL, INFO, ROLE and PUBLISH), with the replies of
//! `redis-sentinel`.
//!
//! The driver has already checked each command's arity against its declaration.

mod change;
mod report;
mod settings;
#[cfg(test)]
mod tests;

use super::address::Address;
use super::conf::{name_bytes, name_text};
use super::election::{Verdict, verdict};
use super::exchange::{Action, Request, RequesterId};
use super::group::Group;
use super::machine::Machine;
use super::options::is_plain;
use crate::base::Epoch;
use crate::base::number::parse_i64;
use crate::resp::Value;

/// The reply to a command.
pub(super) struct Reply {
    pub value: Value,
    /// The reply to send instead, if `value` depends on a save that fails.
    pub unless_saved: Option<Value>,
}

impl From<Value> for Reply {
    fn from(value: Value) -> Reply {
        Reply { value, unless_saved: None }
    }
}

/// The text of an error reply, starting with its error code.
pub(super) type ErrorText = String;
pub(super) type Answer = Result<Reply, ErrorText>;

/// A reply that turns into an error if the configuration file cannot be saved.
pub(super) fn saved(value: Value) -> Answer {
    let failure = "ERR Failed to save config file. Check server logs.";
    Ok(Reply { value, unless_saved: Some(Value::Error(failure.into())) })
}

/// An error reply with the code `ERR`.
pub(super) fn wrong(text: impl std::fmt::Display) -> ErrorText {
    format!("ERR {text}")
}

pub(super) fn text(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg).into_owned()
}

pub(super) fn integer(arg: &[u8]) -> Result<i64, ErrorText> {
    parse_i64(arg).ok_or_else(|| wrong("value is not an integer or out of range"))
}

impl Machine {
    pub(super) fn on_request(&mut self, by: RequesterId, request: Request) {
        if let Some(name) = self.name_to_look_up(&request)
            && self.cx.look_up(&name)
        {
            self.waiting.push((name, by, request));
            return;
        }
        self.answer(by, &request);
    }

    pub(super) fn answer(&mut self, by: RequesterId, request: &Request) {
        let answer = match request {
            Request::Sentinel(args) => {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                self.sentinel(&args)
            }
            Request::Hello(payload) => {
                self.on_hello(payload);
                Ok(Value::Int(1).into())
            }
            Request::Info { before } => {
                let gap = if before.is_empty() { "" } else { "\r\n" };
                let text = [before, gap.as_bytes(), self.info_section().as_bytes()].concat();
                Ok(Value::Verbatim { format: *b"txt", text: text.into() }.into())
            }
            Request::Role => {
                let names = self.groups.keys().map(|name| Value::bulk(&name_bytes(name))).collect();
                Ok(Value::Array(vec![Value::bulk(b"sentinel"), Value::Array(names)]).into())
            }
        };
        let refused = |refusal: ErrorText| Value::Error(refusal.into()).into();
        let Reply { value: reply, unless_saved } = answer.unwrap_or_else(refused);
        self.cx.out.push(Action::Reply { to: by, reply, unless_saved });
    }

    /// The host of a SENTINEL MONITOR request, if it has to be resolved first.
    fn name_to_look_up(&self, request: &Request) -> Option<String> {
        let Request::Sentinel(args) = request else { return None };
        let [command, _, host, ..] = &args[..] else { return None };
        let host = text(host);
        let is_monitor = command.eq_ignore_ascii_case(b"monitor");
        (is_monitor && !self.cx.names.knows(&host)).then_some(host)
    }

    fn sentinel(&mut self, args: &[&[u8]]) -> Answer {
        let name = args.first().copied().unwrap_or_default().to_ascii_lowercase();
        let arguments = args.get(1..).unwrap_or_default();
        match (&*name, arguments) {
            (b"masters" | b"primaries", []) => Ok(self.report_groups().into()),
            (b"master" | b"primary", [name]) => Ok(self.report_primary(self.group(name)?).into()),
            (b"replicas" | b"slaves", [name]) => Ok(self.report_replicas(self.group(name)?).into()),
            (b"sentinels", [name]) => Ok(self.report_sentinels(self.group(name)?).into()),
            (b"get-master-addr-by-name" | b"get-primary-addr-by-name", [name]) => {
                Ok(self.report_address(name).into())
            }
            (
                b"is-master-down-by-addr" | b"is-primary-down-by-addr",
                [ip, port, epoch, candidate],
            ) => self.is_master_down_by_addr(ip, port, epoch, candidate),
            (b"myid", []) => Ok(Value::bulk(&self.cx.my_id.to_text()).into()),
            (b"ckquorum", [name]) => self.check_quorum(name),
            (b"info-cache", names) => Ok(self.report_info_cache(names).into()),
            (b"pending-scripts", []) => Ok(self.report_scripts().into()),
            (b"reset", [pattern]) => self.reset(pattern),
            (b"failover", [name]) => self.fail_over(name),
            (b"monitor", [name, host, port, quorum]) => self.monitor(name, host, port, quorum),
            (b"remove", [name]) => self.remove(name),
            (b"flushconfig", []) => {
                self.cx.must_save = true;
                saved(Value::ok())
            }
            (b"simulate-failure", flags) => self.simulate_failure(flags),
            (b"set", [name, options @ ..]) => self.set(name, options),
            (b"config", arguments) => self.config(arguments),
            (b"debug", arguments) => self.debug(arguments),
            _ => Err(wrong("syntax error")),
        }
    }

    pub(super) fn group(&self, name: &[u8]) -> Result<&Group, ErrorText> {
        let unknown = || wrong("No such master with that name");
        self.groups.get(&name_text(name)).ok_or_else(unknown)
    }

    /// SENTINEL IS-MASTER-DOWN-BY-ADDR: whether this sentinel sees the primary as down, and its
    /// vote if one is requested.
    fn is_master_down_by_addr(
        &mut self,
        ip: &[u8],
        port: &[u8],
        epoch: &[u8],
        candidate: &[u8],
    ) -> Answer {
        let port = integer(port)?;
        let epoch = integer(epoch)?;
        let address = Address::new(text(ip), u16::try_from(port).unwrap_or(0));
        let answer = |is_down: bool, leader: &str, epoch: Epoch| {
            let epoch = i64::try_from(epoch.0).unwrap_or(i64::MAX);
            let leader = Value::bulk(leader.as_bytes());
            Value::Array(vec![Value::Int(is_down.into()), leader, Value::Int(epoch)])
        };
        let none = |is_down| answer(is_down, "*", Epoch(0));
        // A sentinel ID has 40 characters. The limit keeps a client from making this sentinel store
        // more.
        let is_id = candidate.len() <= crate::base::id::ID_TEXT_LEN && is_plain(candidate);
        let candidate = text(candidate);
        let epoch = Epoch(u64::try_from(epoch).unwrap_or(0));
        let request = (is_id && candidate != "*").then_some((&*candidate, epoch));
        let Verdict { is_down, leader, leader_epoch } =
            verdict(&mut self.cx, self.groups.values_mut(), &address, request);
        let value = answer(is_down, leader.as_deref().unwrap_or("*"), leader_epoch);
        Ok(Reply { value, unless_saved: Some(none(is_down)) })
    }
}
