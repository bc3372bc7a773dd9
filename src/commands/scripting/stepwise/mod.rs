//! Deleting scripts: the scripts that a gateway may run in steps, with each command as a request of
//! its own. This module decides which calls and commands qualify, and [`Suspendable`] runs them.

mod suspendable;

pub use self::suspendable::{Input, Output, Permit, RunningScripts, Suspendable};
pub use super::host::log;
use super::host::{denied_in_script, refusal};
use crate::base::Slot;
use crate::base::number::parse_i64;
use crate::commands::gateway::UNDECLARED_KEY;
use crate::commands::permission::{self, DenialLog};
use crate::commands::{Registered, Table};
use crate::resp::RawRequest;
use crate::script::Cleanup;
use crate::script::header::ScriptFlags;
use crate::spec::{CmdResult, Properties, Route};
use crate::state::scripting::scripts::CachedScript;

/// The index of a call's first key.
const FIRST_KEY: usize = 3;

/// What a command does in a deleting script, if it may be in one. None of these reads a value or
/// adds one, because a script that checks and then writes relies on isolation. Each replies alike
/// in RESP2 and RESP3, and each write replies with the number of things that it has removed.
#[must_use]
pub fn cleanup_by(command: &Registered) -> Option<Cleanup> {
    match command.spec {
        _ if command.route == Route::Scan => Some(Cleanup::Listing),
        spec if spec.has(Properties::MATCHES_KEYS) => Some(Cleanup::Listing),
        spec if spec.has(Properties::DELETES_KEYS) => Some(Cleanup::Deletion),
        spec if spec.has(Properties::REMOVES_MEMBERS) => Some(Cleanup::Removal),
        _ => None,
    }
}

/// The declared keys and the other arguments of an EVAL or EVALSHA. `None` if its number of keys is
/// invalid.
fn keys_and_args(call: RawRequest<'_>) -> Option<(RawRequest<'_>, RawRequest<'_>)> {
    let count = usize::try_from(parse_i64(call.get(FIRST_KEY - 1)?)?).ok()?;
    let end = FIRST_KEY.checked_add(count).filter(|&end| end <= call.len())?;
    Some((call.part(FIRST_KEY..end), call.part(end..call.len())))
}

/// Whether this EVAL or EVALSHA calls a deleting script that is not known to stay in one slot.
#[inline]
#[must_use]
pub fn needs_steps(script: &CachedScript, call: RawRequest<'_>) -> bool {
    script.proof.only_deletes()
        && script.flags.contains(ScriptFlags::UNDECLARED)
        && keys_and_args(call).is_some_and(|(keys, args)| !stays_in_one_slot(script, keys, args))
}

fn stays_in_one_slot(script: &CachedScript, keys: RawRequest<'_>, args: RawRequest<'_>) -> bool {
    common_slot(keys).is_some() && script.proof.is_closed(args)
}

fn common_slot(keys: RawRequest<'_>) -> Option<Slot> {
    let slot = Slot::of(keys.get(0)?);
    keys.args().all(|key| Slot::of(key) == slot).then_some(slot)
}

/// The slot of a call's declared keys, if a hash tag suggests that the script's author has arranged
/// for one slot. A key without a tag may be a pattern, or may be the only entry of a cache's tag.
#[must_use]
pub fn tagged_slot(call: RawRequest<'_>) -> Option<Slot> {
    let (keys, _) = keys_and_args(call)?;
    common_slot(keys).filter(|_| keys.args().any(Slot::has_hash_tag))
}

/// Checks a command that a script in steps has called. `log` has the script's client.
///
/// # Errors
/// The error that the script gets.
pub fn check_command(
    table: &'static Table,
    request: RawRequest<'_>,
    log: &DenialLog<'_>,
) -> CmdResult<(&'static Registered, Cleanup)> {
    let command = table.find_named_in(request).ok_or(refusal::UNKNOWN)?;
    if !command.spec.arity.accepts(request.len()) {
        return Err(refusal::ARITY);
    }
    let cleanup = cleanup_by(command).ok_or(UNDECLARED_KEY)?;
    permission::check(command, request, log.client).map_err(|denied| {
        log.add(command, request);
        denied_in_script(&denied)
    })?;
    Ok((command, cleanup))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::scripting::proof::prove;
    use crate::resp::{OwnedRequest, Proto};
    use crate::script::{Sha, header};
    use crate::state::scripting::scripts::Scripts;

    fn runs_in_steps(text: &str, keys: &str) -> bool {
        let (flags, start) = header::read(text.as_bytes()).unwrap();
        let mut script = CachedScript::new(Sha::default(), text.as_bytes(), flags, start);
        script.proof = prove(Table::get(), script.body());
        let call = OwnedRequest::from_args(["EVAL", text].into_iter().chain(keys.split(' ')));
        needs_steps(&script, call.as_raw())
    }

    #[test]
    fn every_call_of_a_deleting_script_names_a_listed_command() {
        for text in [
            "return redis.call('DEL', 'a')",
            "redis.replicate_commands() server.pcall(\"unlink\", 'a')",
            "redis.call('del', unpack(redis.call([[KEYS]], '*'))) -- redis.call('GET', 'a')",
            "redis.call('Scan', 0) redis.call('SREM', 'a', 1) redis . call ( 'ZREM' , 'a', 1)",
            "pcall(function() redis.call('HDEL', 'a', 'redis.call(get)') end)",
            "local call, name = redis.call, 'DEL' call(name, 'call')",
            "pcall(redis['call'], 'DEL', 'a')",
            "local job = {call = tostring} job.call('GET') redis.call('DEL', 'a')",
            "local function flush(r) r.call('DEL', 'a') end flush(redis)",
            "_G.redis.call('DEL', 'a')",
        ] {
            assert!(runs_in_steps(text, "0"), "{text}");
        }
        for text in [
            "return 1",
            "#!lua\nreturn redis.call('DEL', 'a')",
            "if redis.call('GET', 'a') then redis.call('DEL', 'a') end",
            "redis.call('DEL', unpack(redis.pcall('SMEMBERS', 'a')))",
            "redis.call('DEL', 'a') redis.call('SET', 'b', 1)",
            "redis.call('DEL', 'a') redis.call(ARGV[1], 'a')",
            "redis.call('DEL' .. 'EX', 'a')",
            "redis.call('DEL', 'a') local call = redis.call call('GET', 'a')",
            "redis.call('DEL', 'a') redis['call']('GET', 'a')",
            "redis.call('DEL', 'a') redis.call'TIME'",
            "redis.call('DEL', 'a') redis['ca' .. 'll']('GET', 'a')",
            "redis.call('DEL', 'a') pcall(redis.call, 'GET', 'a')",
            "redis.call('DEL', 'a') local t = {redis.call}",
            "redis.call('DEL', 'a') local t = {_G.redis.call}",
            "redis.call('DEL', 'a') _G.redis.call('GET', 'a')",
            "local name = 'DEL' name = 'GET' redis.call(name, 'a')",
        ] {
            assert!(!runs_in_steps(text, "0"), "{text}");
        }
    }

    /// Whether the script discards the reply of each command that it calls.
    fn discards(text: &str) -> Vec<bool> {
        let mut script =
            CachedScript::new(Sha::default(), text.as_bytes(), ScriptFlags::UNDECLARED, 0);
        script.proof = prove(Table::get(), script.body());
        let call = OwnedRequest::from_args(["EVAL", text, "0"]);
        let (lease, permit) = (Scripts::new(1).lend(0, 1 << 20), RunningScripts::default().admit());
        let mut script =
            Suspendable::new(script.into(), call, Proto::Resp2, lease, permit.unwrap()).unwrap();
        let mut found = Vec::new();
        loop {
            match script.resume(Input::Reply(Ok(b":1\r\n".to_vec()))) {
                Output::Call { request, site } => {
                    assert!(Table::get().find(request.as_raw().arg(0)).is_some(), "{text}");
                    found.push(site.is_some());
                }
                Output::End(result, _) => break assert!(result.is_ok(), "{text}"),
                _ => {}
            }
        }
        found
    }

    #[test]
    fn only_a_call_that_is_a_statement_needs_no_reply() {
        let cases: [(&str, &[bool]); _] = [
            ("DEL", &[true]),
            (
                "local n = 1 DEL n = n + DEL if n then DEL end return DEL",
                &[true, false, true, false],
            ),
            ("local t = {1; DEL} t = {DEL}; redis.pcall('unlink', 1)", &[false, false, true]),
            ("if DEL then repeat DEL until DEL end", &[false, true, false]),
            ("local function f() DEL end f() tostring(DEL)", &[true, false]),
            ("redis.call('del', DEL, (function() DEL return 1 end)())", &[false, true, true]),
            ("redis\r.call( --[[,]] ([[del]]),\n1) local n =\nDEL", &[true, false]),
            (
                "local call, name = redis.call, 'del' call(name, 1) return call(name, 1)",
                &[true, false],
            ),
            ("pcall(redis.call, 'del', 1) pcall(redis.call, 'zrem', 1, 1)", &[true, false]),
            ("local f = redis.call f = function(name) assert(name == 'del') end f('del')", &[]),
            ("local r = {redis} r[1].call('del', 1)", &[false]),
            ("ZREM\nredis.pcall('zrem', 1, 1)", &[true, false]),
            ("pcall(function() ZREM DEL end)", &[false, true]),
        ];
        for (text, expected) in cases {
            let text = text.replace("DEL", "redis.call('del', 1)");
            let text = text.replace("ZREM", "redis.call('zrem', 1, 1)");
            assert_eq!(discards(&text), expected, "{text}");
        }
    }

    #[test]
    fn call_that_is_known_to_stay_in_one_slot_needs_no_steps() {
        let closed = "return redis.call('DEL', unpack(KEYS))";
        let open = "return redis.call('DEL', KEYS[1], ARGV[1])";
        let cases = [
            ("1 a", false, true),
            ("1 {a}1", false, true),
            ("2 a {a}1", false, true),
            ("1 {}a", false, true),
            ("2 {a}1 {b}1", true, true),
            ("0 {a}1", true, true),
            // The primary reports an invalid number of keys.
            ("2 a", false, false),
            ("-1 a", false, false),
        ];
        for (keys, if_closed, if_open) in cases {
            assert_eq!(runs_in_steps(closed, keys), if_closed, "{keys}");
            assert_eq!(runs_in_steps(open, keys), if_open, "{keys}");
        }
    }
}
