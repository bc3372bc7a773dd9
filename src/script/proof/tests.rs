use std::sync::Arc;

use sha1::{Digest, Sha1};

use super::statements::{DEPTH_MAX, PARAMETERS_MAX};
use super::*;
use crate::resp::OwnedRequest;
use crate::script::Interpreter;

/// GET and SET have one key, all arguments of DEL are keys, and SCAN visits unnamed keys.
struct Commands;

impl CommandKeys for Commands {
    fn key_positions(&self, call: CallSite<'_>) -> Option<Vec<usize>> {
        match call.args[0]? {
            b"get" | b"set" => Some(vec![1]),
            b"del" => Some((1..call.args.len()).collect()),
            b"scan" => None,
            _ => Some(Vec::new()),
        }
    }

    fn needs_whole_keyspace(&self, name: &[u8]) -> bool {
        name == b"scan"
    }

    fn cleanup_by(&self, _: &[u8]) -> Option<super::Cleanup> {
        None
    }
}

fn is_closed_with(source: &str, args: &[&str]) -> bool {
    Proof::of(source.as_bytes(), &Commands).is_closed(OwnedRequest::from_args(args).as_raw())
}

fn is_closed(source: &str) -> bool {
    is_closed_with(source, &["publish"])
}

/// Checks each line as a script. `GET(` abbreviates `redis.call('get', `.
#[track_caller]
fn check(expected: bool, scripts: &str) {
    let mut interpreter = Interpreter::new(usize::MAX, Arc::default());
    for script in scripts.lines().filter(|line| !line.trim().is_empty()) {
        let script = script.replace("GET(", "redis.call('get', ");
        // Without this check, a syntax error in a script would pass as a rejection.
        interpreter.compile(Sha1::digest(&script).into(), script.as_bytes()).expect(&script);
        assert_eq!(is_closed(&script), expected, "{script}");
    }
}

#[test]
fn scripts_that_use_only_declared_keys_are_closed() {
    check(
        true,
        r#"
        return 1
        return GET(KEYS[1]);
        return server.pcall("set", KEYS[#KEYS - 1], ARGV[1] .. 'x', unpack(ARGV, 2))
        return redis['call']([[del]], unpack(KEYS, 2, #KEYS))
        redis.call'time'
        return pcall(redis.call, 'get', KEYS[1])
        local job = {call = tostring} job.call('get', 'x')
        local call, key = redis.call, KEYS[1] return call('get', key)
        local r = redis local command = 'get' r.call(command, KEYS[1])
        local a, b, c = unpack(KEYS) redis.call('del', a, b, c)
        local keys, all = KEYS, unpack redis.call('del', all(keys))
        local key if ARGV[1] then key = KEYS[1] else key = KEYS[2] end GET(key)
        local a, b = KEYS[1], KEYS[2] a, b = b, a GET(a)
        GET(ARGV[1] == 'x' and KEYS[1] or KEYS[2])
        for _, key in ipairs(KEYS) do GET(key) end
        for i = 1, #KEYS, 2 do GET((KEYS[i])) end
        local function f(key, n) if n > 0 then f(key, n - 1) end GET(key) end f(KEYS[1], 2)
        local f = function(key) GET(key) end local function g(key) f(key) end g(KEYS[1])
        local key = KEYS[1] do local key = 'x' end GET(key)
        local key = KEYS[1] local t = {key = 'x', [key] = 1; f = function(key) end} GET(key)
        local key = KEYS[1] local t = {} t.key = 'x' function t:key() end GET(key)
        local key = KEYS[1] pcall(function() GET(key) end)
        local key = KEYS[1] repeat local n = key:len() until n while false do break end GET(key)
        GET(KEYS[1]) return table.concat(KEYS, ','), type(KEYS)
        table.remove(ARGV, 1) GET(KEYS[1])
        table.remove(KEYS, 1) redis.log(redis.LOG_NOTICE, 1e-3, 0xff, .5, 3 .. '')
        GET(KEYS[1]) -- GET('x')
        --[==[ ]] GET('x') ]==] return "\" GET('x')", [=[ ]] GET('x') ]=]
        "#,
    );
}

#[test]
fn key_that_is_not_an_element_of_keys_is_not_proved() {
    check(
        false,
        "
        GET('x')
        GET(1)
        GET(ARGV[1])
        GET(KEYS[1] .. ':lock')
        GET(KEYS[1] + 1)
        GET(-KEYS[1])
        GET(#KEYS)
        GET(KEYS[1]:upper())
        GET(KEYS[1] or 'x')
        GET(KEYS[1] and 'x')
        GET(ARGV[1] or ARGV[2] and KEYS[1])
        GET(GET(KEYS[1]))
        GET(table.concat(KEYS))
        GET(...)
        redis.call('del', KEYS[1], unpack(ARGV))
        redis.call('del', unpack(KEYS), 'x')
        redis.call('scan', 0)
        for index in ipairs(KEYS) do GET(index) end
        for _, key in ipairs(ARGV) do GET(key) end
        ",
    );
}

#[test]
fn variable_that_may_hold_another_value_is_not_a_key() {
    check(
        false,
        "
        local key = KEYS[1] key = key .. 'x' GET(key)
        local key = KEYS[1] for i = 1, 2 do GET(key) key = 'x' end
        local key, n = KEYS[1] n, key = 1, 'x' GET(key)
        local key, n = KEYS[1] n, key = string.find('a', 'a') GET(key)
        local first, second = KEYS[1], 'x' GET(second)
        local first, second = unpack(ARGV) GET(second)
        local a, b = KEYS[1], KEYS[2] for i = 1, 3 do GET(a) a = b b = 'x' end
        local a = KEYS[1] a = 'x' local b = a GET(b)
        local a = KEYS[1] a = 'x' GET(KEYS[2] or a)
        local key = KEYS[1] local function f() key = 'x' end f() GET(key)
        local key = KEYS[1] local key = 'x' GET(key)
        local key = 'x' local key = GET(key) and KEYS[1]
        local key = 'x' do local key = KEYS[1] end GET(key)
        local key = 'x' if ARGV[1] then local key = KEYS[1] else GET(key) end
        local key = KEYS[1] for key = 1, 2 do GET(key) end
        local key = KEYS[1] repeat local key = 'x' until GET(key)
        local arg = KEYS[1] local function f(...) arg = nil GET(arg) end
        local self, t = KEYS[1], {} function t:f() GET(self) end t.f('x')
        for _, key in ipairs(KEYS) do key = key .. 'x' GET(key) end
        ",
    );
}

#[test]
fn parameter_is_a_key_only_if_all_calls_are_known_to_pass_one() {
    check(
        false,
        "
        local function f(key) GET(key) end f(KEYS[1]) f('x')
        local function f(key) GET(key) end f'x'
        local function f(n, key) GET(key) end f(unpack(ARGV))
        local function f(key) GET(key) end local g = f g('x')
        local function f(key) GET(key) end pcall(f, 'x')
        local function f(key) GET(key) end local t = {f} t[1]('x')
        local function f(key) GET(key) return f end f(KEYS[1])('x')
        local function f(key) GET(key) end local g = ARGV[1] and f g('x')
        local function f(key) end function f(key) GET(key) end f('x')
        local f f = function(key) GET(key) end f('x')
        (function(key) GET(key) end)('x')
        string.gsub('x', '.', function(key) GET(key) end)
        ",
    );
    let with_parameters = |count: usize| {
        let others = "_, ".repeat(count - 1);
        is_closed(&format!("local function f({others} key) redis.call('get', key) end f()"))
    };
    assert!(with_parameters(PARAMETERS_MAX) && !with_parameters(PARAMETERS_MAX + 1));
}

#[test]
fn script_that_may_change_keys_is_not_proved() {
    check(
        false,
        "
        KEYS[1] = 'x' GET(KEYS[1])
        local n n, KEYS[1] = 1, 'x' GET(KEYS[1])
        local n KEYS[1], n = 'x', 1 GET(KEYS[1])
        for i = 1, 2 do GET(KEYS[1]); (KEYS)[1] = 'x' end
        KEYS.x = 'x' GET(KEYS.x)
        local keys = KEYS keys[1] = 'x' GET(KEYS[1])
        local keys = KEYS keys = ARGV GET(keys[1])
        local keys keys = KEYS keys[1] = 'x' GET(KEYS[1])
        local keys = KEYS or {} keys[1] = 'x' GET(KEYS[1])
        local t = {KEYS} t[1][1] = 'x' GET(KEYS[1])
        local t = {[KEYS] = 1} next(t)[1] = 'x' GET(KEYS[1])
        local t = {} t[KEYS] = 1 next(t)[1] = 'x' GET(KEYS[1])
        local function keys() return KEYS end keys()[1] = 'x' GET(KEYS[1])
        local function f(t) t[1] = 'x' end f(KEYS) GET(KEYS[1])
        table.insert(KEYS, 'x') GET(KEYS[1])
        rawset(KEYS, 1, 'x') GET(KEYS[1])
        setmetatable(KEYS, {__index = ARGV}) GET(KEYS[1])
        assert(KEYS)[1] = 'x' GET(KEYS[1])
        local _, keys = ipairs(KEYS) keys[1] = 'x' GET(KEYS[1])
        select(2, pairs(KEYS))[1] = 'x' GET(KEYS[1])
        for _ in rawset, KEYS, 1 do end GET(KEYS[1])
        local n = setmetatable({}, {__add = function(_, t) t[1] = 'x' end}) + KEYS GET(KEYS[1])
        local n = #KEYS ^ setmetatable({}, {__pow = function(t) t[1] = 'x' end}) GET(KEYS[1])
        local KEYS = ARGV GET(KEYS[1])
        local function f(KEYS) GET(KEYS[1]) end f(ARGV)
        ",
    );
}

#[test]
fn shadowed_or_replaced_builtins_are_not_trusted() {
    check(
        false,
        "
        local function unpack() return 'x' end redis.call('del', unpack(KEYS))
        local unpack = tostring redis.call('del', unpack(KEYS))
        local all = unpack all = tostring redis.call('del', all(KEYS))
        local function f(unpack) redis.call('del', unpack(KEYS)) end f(tostring)
        local function ipairs() return next, ARGV end for _, key in ipairs(KEYS) do GET(key) end
        local table = {concat = table.insert} table.concat(KEYS, 'x') GET(KEYS[1])
        local t = table t = {concat = table.insert} t.concat(KEYS, 'x') GET(KEYS[1])
        local name = 'concat' name = 'insert' table[name](KEYS, 'x') GET(KEYS[1])
        ",
    );
}

#[test]
fn indirect_calls_and_computed_names_are_not_proved() {
    check(
        false,
        r"
        pcall(redis.call, 'get', 'x')
        local p = pcall p = function(f) f('get', 'x') end p(redis.call, 'time')
        local name = 'call' name = 'log' local t = {redis[name]}
        local t = {redis.call} t[1]('get', 'x')
        local call call = redis.call call('get', 'x')
        local call = ARGV[1] and redis.call or redis.pcall call('get', 'x')
        local function f(...) return redis.call(...) end f('get', 'x')
        local function f(r) r.call('get', 'x') end f(redis)
        for _, f in pairs(redis) do pcall(f, 'get', 'x') end
        redis['ca' .. 'll']('get', 'x')
        redis['\99all']('get', 'x')
        redis[ARGV[1]]('get', 'x')
        local name = 'log' name = 'call' redis[name]('get', 'x')
        local name = 'time' name = 'get' redis.call(name, 'x')
        redis.call('g' .. 'et', 'x')
        redis.call('\103et', 'x')
        redis.call(KEYS[1], 'x')
        redis.call(unpack(ARGV))
        _G.redis.call('get', 'x')
        loadstring(ARGV[1])()
        load(function() end)()
        --[[ ]] GET('x')
        local text = '\\' GET('x') -- '
        local text = '--' GET('x')
        ",
    );
    for line_break in ["\n", "\r"] {
        assert!(!is_closed(&format!("--[= {line_break} redis.call('get', 'x') --]=]")));
        assert!(!is_closed(&format!("redis.call([[{line_break}get]], 'x')")));
    }
}

#[test]
fn command_name_in_argv_is_checked_for_each_call() {
    let script = "local name = ARGV[3] redis.call(ARGV[2], 'a', 1) redis.call(name, 'b', 1)";
    assert!(is_closed_with(script, &["del", "PUBLISH", "spublish"]));
    assert!(is_closed_with(script, &["del", "publish"]));
    assert!(!is_closed_with(script, &["publish", "del", "publish"]));
    assert!(!is_closed_with(script, &["publish", "publish", "del"]));
    check(
        false,
        "
        ARGV[1] = 'del' redis.call(ARGV[1], 'x')
        table.remove(ARGV, 1) redis.call(ARGV[1], 'x')
        local name = ARGV[1] name = 'del' redis.call(name, 'x')
        local n = 1 n = 2 redis.call(ARGV[n], 'x')
        redis.call(ARGV[#ARGV], 'x')
        redis.call(ARGV[1 + 1], 'x')
        ",
    );
}

#[test]
fn whole_keyspace_command_is_found_in_any_string_literal() {
    let names =
        |source: &str| Proof::of(source.as_bytes(), &Commands).names_whole_keyspace_command();
    assert!(names("_G.redis.call(ARGV[1] and 'scan' or 'get', 0)") && names("return [[scan]]"));
    assert!(!names("local scan = 'scanned' -- 'scan'"));
}

#[test]
fn deep_nesting_and_invalid_source_are_not_proved() {
    let nested = |depth: usize| format!("{}{}", "do ".repeat(depth), "end ".repeat(depth));
    assert!(is_closed(&nested(DEPTH_MAX)) && !is_closed(&nested(DEPTH_MAX + 1)));
    for opening in ["(", "{", "function() return ", "KEYS[", "type("] {
        assert!(!is_closed(&format!("return {}", opening.repeat(10_000))));
    }
    let script = "local function f(a, ...) return {[[x]], b = '\\'' .. 1e+3} end --[=[ ]=] f()";
    let closed = (0..=script.len()).filter(|&end| is_closed(&script[..end]));
    assert!(closed.count() < script.len() / 2);
    assert!(
        !is_closed("return 1 \0") && !Proof::default().is_closed(OwnedRequest::default().as_raw())
    );
}

#[test]
fn oversized_script_is_not_analyzed() {
    let proof = |bytes| Proof::of(&vec![b' '; bytes], &Commands);
    assert_eq!(proof(SOURCE_BYTES_MAX), proof(0));
    let oversized = proof(SOURCE_BYTES_MAX + 1);
    assert!(oversized.names_whole_keyspace_command() && oversized.command_args.is_none());
}

#[test]
fn any_sequence_of_tokens_is_analyzed_without_a_panic() {
    let tokens = "local function f ( ) end , = KEYS [ ] redis . call ' \\ [[ ]] -- 1e { } for do";
    let tokens = tokens.split(' ').collect::<Vec<_>>();
    let mut rng = crate::base::Rng::from_seed(1);
    let closed = (0..20_000).filter(|length| {
        let source: Vec<_> = (0..=length % 12).map(|_| tokens[rng.index(tokens.len())]).collect();
        is_closed(&source.join(" "))
    });
    assert!(closed.count() < 5_000);
}

#[test]
fn long_chains_take_no_stack() {
    let chain = "local key = key ".repeat(50_000);
    assert!(is_closed(&format!("local key = KEYS[1] {chain} redis.call('get', key)")));
    assert!(is_closed(&format!("return {} 1", "1 .. not not 2 or ".repeat(50_000))));
}
