//! The command table's key specs, as the static analysis of scripts sees them.

use crate::base::number::parse_i64;
use crate::commands::{Registered, Table};
use crate::script::{CallSite, Cleanup, CommandKeys, Proof};
use crate::spec::{Begin, DatabaseUse, Find, Flags, KeyFlags, KeySpec};

/// Tries to prove that a script uses only its declared keys. This fails for invalid Lua.
#[must_use]
pub fn prove(table: &Table, body: &[u8]) -> Proof {
    Proof::of(body, table)
}

impl CommandKeys for Table {
    fn key_positions(&self, call: CallSite<'_>) -> Option<Vec<usize>> {
        let mut command = self.find((*call.args.first()?)?);
        if let Some(container) = command.filter(|command| !command.subcommands.is_empty()) {
            command = self.find_subcommand(container, (*call.args.get(1)?)?);
        }
        let mut positions = Vec::new();
        // An unknown or forbidden command accesses no keys, because `redis.call` rejects it.
        let Some(command) = command.filter(|command| is_callable(command)) else {
            return Some(positions);
        };
        if visits_unnamed_keys(command) || !matches!(command.spec.databases, DatabaseUse::Selected)
        {
            return None;
        }
        for spec in command.spec.keys.iter().filter(|it| !it.flags.contains(KeyFlags::NOT_KEY)) {
            positions.extend(positions_by_spec(spec, call)?);
        }
        Some(positions)
    }

    fn needs_whole_keyspace(&self, name: &[u8]) -> bool {
        self.find(name).is_some_and(|command| {
            let subcommands = command.subcommands.iter().filter_map(|&index| self.by_index(index));
            subcommands.chain([command]).any(|it| is_callable(it) && visits_unnamed_keys(it))
        })
    }

    fn cleanup_by(&self, name: &[u8]) -> Option<Cleanup> {
        self.find(name).and_then(super::stepwise::cleanup_by)
    }
}

fn is_callable(command: &Registered) -> bool {
    !command.flags.contains(Flags::NO_SCRIPT)
}

/// Whether the command scans the keyspace, or builds key names from patterns as SORT does.
fn visits_unnamed_keys(command: &Registered) -> bool {
    command.spec.plan.visits_all_slots()
        || command.spec.keys.iter().any(|spec| matches!(spec.begin, Begin::Unknown))
}

/// The indexes of the arguments that one key spec may describe. `None` if its keys follow a
/// keyword, which any unknown argument could be.
fn positions_by_spec(
    spec: &KeySpec,
    call: CallSite<'_>,
) -> Option<impl Iterator<Item = usize> + use<>> {
    let Begin::Index(begin) = spec.begin else { return None };
    let begin = usize::from(begin);
    let given = call.args.len();
    let (first, end, step) = match spec.find {
        Find::Range { last_key, step, .. } => {
            let end = match usize::try_from(last_key) {
                Ok(last) => begin + last + 1,
                Err(_) if call.is_variadic => usize::MAX,
                Err(_) => (given + 1).saturating_sub(usize::from(last_key.unsigned_abs())),
            };
            (begin, end, usize::from(step))
        }
        Find::Count { index, first, step } => {
            let first = begin + usize::from(first);
            let step = usize::from(step);
            let count = call.args.get(begin + usize::from(index)).copied().flatten();
            let count = count.and_then(parse_i64).and_then(|count| usize::try_from(count).ok());
            let span = count.map_or(usize::MAX, |count| count.saturating_mul(step));
            (first, first.saturating_add(span), step)
        }
        Find::Unknown => return None,
    };
    // One key position past the explicit arguments stands for all that a variadic call adds.
    let reach = if call.is_variadic { given.max(first) + step.max(1) } else { given };
    Some((first..end.min(reach)).step_by(step.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{FAMILIES, keys};
    use crate::resp::OwnedRequest;

    fn is_closed(table: &Table, call: &str) -> bool {
        let proof = prove(table, format!("return redis.call({call})").as_bytes());
        proof.is_closed(OwnedRequest::from_args(["publish"]).as_raw())
    }

    #[test]
    fn key_specs_decide_which_arguments_must_be_declared() {
        let table = Table::of(FAMILIES);
        for call in [
            "'SET', KEYS[1], unpack(ARGV)",
            "'del', unpack(KEYS)",
            "'mset', KEYS[1], ARGV[1], KEYS[2], ARGV[2]",
            "'blpop', KEYS[1], KEYS[2], 0",
            "'zunionstore', KEYS[1], 2, KEYS[2], KEYS[3], 'weights', unpack(ARGV)",
            "'sintercard', #KEYS, unpack(KEYS)",
            "'object', 'encoding', KEYS[1]",
            "'spublish', 'channel', 1",
            "ARGV[1], 'channel', 1",
            "'time'",
            "'no-such-command', 'key'",
        ] {
            assert!(is_closed(&table, call), "{call}");
        }
        for call in [
            "'rename', KEYS[1], 'other'",
            "'del', KEYS[1], unpack(ARGV)",
            "'mset', KEYS[1], unpack(ARGV)",
            "'blpop', KEYS[1], unpack(ARGV)",
            "'bitop', unpack(ARGV)",
            "'zunionstore', KEYS[1], 2, KEYS[2], 'weights', 1",
            "'zunionstore', KEYS[1], ARGV[1], KEYS[2], ARGV[2]",
            "'object', ARGV[1], 'key'",
            "'xread', 'streams', 'key', 0",
            "'georadius', KEYS[1], 0, 0, 1, 'm', ARGV[1], ARGV[2]",
            "'sort', KEYS[1], ARGV[1], ARGV[2]",
            "'select', 1",
            "'copy', KEYS[1], KEYS[2], 'db', 1",
            "'move', KEYS[1], 1",
            "'migrate', 'host', 1, KEYS[1], 0, 1",
            "'swapdb', 0, 1",
            "'randomkey'",
            "'flushall'",
        ] {
            assert!(!is_closed(&table, call), "{call}");
        }
    }

    #[test]
    fn positions_include_every_key_that_a_command_finds() {
        let table = Table::of(FAMILIES);
        let mut compared = 0;
        for command in table.all().iter().filter(|command| is_callable(command)) {
            let name: Vec<&str> = command.spec.name.split('|').collect();
            for length in (name.len()..10).filter(|&length| command.spec.arity.accepts(length)) {
                let args = name.iter().copied().chain(std::iter::repeat("2")).take(length);
                let request = OwnedRequest::from_args(args);
                let args: Vec<_> = request.as_raw().args().map(Some).collect();
                let call = CallSite { args: &args, is_variadic: false };
                let Some(positions) = table.key_positions(call) else { continue };
                for index in keys::in_order(command, request.as_raw()) {
                    assert!(positions.contains(&index), "{name:?}: {index} of {length}");
                    compared += 1;
                }
            }
        }
        assert!(compared > 500, "{compared}");
    }

    #[test]
    fn renamed_commands_are_judged_by_their_new_names() {
        let mut table = Table::of(FAMILIES);
        table.rename(&[(b"publish", b""), (b"del", b"publish"), (b"keys", b"all")]).unwrap();
        assert!(!is_closed(&table, "ARGV[1], 'channel', 1"));
        assert!(table.needs_whole_keyspace(b"all") && !table.needs_whole_keyspace(b"keys"));
    }

    #[test]
    fn whole_keyspace_commands_are_those_that_a_script_can_call() {
        let table = Table::of(FAMILIES);
        for name in ["KEYS", "scan", "randomkey", "flushall", "flushdb", "swapdb", "sort_ro"] {
            assert!(table.needs_whole_keyspace(name.as_bytes()), "{name}");
        }
        for name in ["get", "hscan", "debug", "function", ""] {
            assert!(!table.needs_whole_keyspace(name.as_bytes()), "{name}");
        }
    }
}
