//! Tests of scripts on an interpreter without a server. The expected replies are those of Redis.

mod resources;
mod soundness;

use std::sync::Arc;

use super::*;
use crate::resp::client::ReplyDecoder;
use crate::resp::{Proto, Value};

/// A mock host that echoes each command as an array, and returns some given replies verbatim.
struct Echo {
    logged: Vec<Vec<u8>>,
    /// The arguments of all commands, without their names.
    arguments: Vec<Vec<u8>>,
    audience: Vec<PropagationTargets>,
    /// The number of polls after which the script is killed.
    polls_left: usize,
    /// The container's free memory before the script.
    room: Option<usize>,
}

impl Host for Echo {
    fn call(&mut self, request: &OwnedRequest, reply: &mut Encoder) -> Result<(), CmdError> {
        let request = request.as_raw();
        self.arguments.extend(request.args().skip(1).map(<[u8]>::to_vec));
        match request.arg(0) {
            b"fail" => return Err(CmdError::WrongType),
            b"null" => reply.null(),
            b"ok" => reply.ok(),
            b"number" => reply.double(3.25),
            b"yes" => reply.bool(true),
            b"text" => reply.verbatim(*b"txt", b"hi"),
            b"map" => {
                reply.map(1);
                reply.bulk(b"k");
                reply.int(5);
            }
            b"set" => {
                reply.set(1);
                reply.bulk(b"m");
            }
            _ => {
                reply.array(request.len());
                request.args().for_each(|arg| reply.bulk(arg));
            }
        }
        Ok(())
    }

    fn clock(&mut self) -> std::time::Duration {
        std::time::Duration::from_millis(1500)
    }

    fn may_run(&mut self, request: &OwnedRequest) -> Result<bool, InvalidCall> {
        match request.as_raw().arg(0) {
            b"unheard" => Err(InvalidCall::UnknownCommand),
            _ => Ok(request.as_raw().len() == 1),
        }
    }

    fn log(&mut self, _: ScriptLogLevel, text: &[u8]) {
        self.logged.push(text.to_vec());
    }

    fn set_propagation(&mut self, audience: PropagationTargets) {
        self.audience.push(audience);
    }

    fn charge(&mut self, bytes: usize) -> usize {
        self.room.map_or(usize::MAX, |room| room.saturating_sub(bytes))
    }

    fn should_continue(&mut self) -> bool {
        self.polls_left = self.polls_left.saturating_sub(1);
        self.polls_left > 0
    }
}

struct Bench {
    interpreter: Interpreter,
    host: Echo,
}

const MEMORY: usize = 32 << 20;

impl Bench {
    fn new() -> Bench {
        let interpreter = Interpreter::new(MEMORY, Arc::default());
        let host = Echo {
            logged: Vec::new(),
            arguments: Vec::new(),
            audience: Vec::new(),
            polls_left: 10_000,
            room: None,
        };
        Bench { interpreter, host }
    }

    fn run(&mut self, script: &str, proto: Proto) -> String {
        let (flags, start) = header::read(script.as_bytes()).expect("a good header");
        let _ = flags;
        let mut out = Encoder::new(proto);
        let sha = <sha1::Sha1 as sha1::Digest>::digest(script).into();
        let args = OwnedRequest::from_args(["k1", "k2", "a1"].into_iter().map(str::as_bytes));
        let script = Script {
            sha,
            body: &script.as_bytes()[start..],
            keys: args.as_raw().part(0..2),
            args: args.as_raw().part(2..3),
        };
        if let Err(error) = self.interpreter.run(&script, &mut self.host, &mut out, &mut |_| {}) {
            out.clear();
            out.error(error.text);
        }
        let mut bytes = bytes::BytesMut::from(&out.into_bytes()[..]);
        let reply = ReplyDecoder::new().decode(&mut bytes).expect("a good reply");
        assert!(bytes.is_empty(), "one reply");
        show(&reply.expect("a whole reply"))
    }
}

fn show(value: &Value) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let list = |items: &[Value]| items.iter().map(show).collect::<Vec<_>>().join(" ");
    match value {
        Value::Simple(status) => format!("+{}", text(status)),
        Value::Error(error) => format!("-{}", String::from_utf8_lossy(error)),
        Value::Int(value) => format!(":{value}"),
        Value::Bulk(bytes) => format!("\"{}\"", text(bytes)),
        Value::Null | Value::NullArray => "nil".to_owned(),
        Value::Array(items) => format!("[{}]", list(items)),
        Value::Set(items) => format!("~[{}]", list(items)),
        Value::Map(pairs) => {
            let pairs = pairs.iter().map(|(key, value)| format!("{} {}", show(key), show(value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

fn check(cases: &[(&str, &str)]) {
    let mut bench = Bench::new();
    for (script, expected) in cases {
        let shown = bench.run(script, Proto::Resp2);
        let shown = shown.split(" script: ").next().unwrap_or_default();
        match *expected {
            "OOM" => assert!(shown.ends_with("exceeds script-memory-max"), "{script}: {shown}"),
            "NESTED" => assert!(shown.contains("stack overflow ("), "{script}: {shown}"),
            "DEEP" => assert!(shown.ends_with(": C stack overflow"), "{script}: {shown}"),
            expected => assert_eq!(shown, expected, "{script}"),
        }
    }
}

#[test]
fn command_gets_a_number_in_its_shortest_form() {
    let mut bench = Bench::new();
    for (number, expected) in [
        ("19.99", "19.99"),
        ("0.1 + 0.2", "0.30000000000000004"),
        ("-1e-5", "-0.00001"),
        ("1.5e-9", "1.5e-9"),
        ("1e15", "1000000000000000"),
        ("2^62", "4611686018427387904"),
        ("5e18", "5000000000000000000"),
        ("2^64", "18446744073709552000"),
        ("-1/0", "-inf"),
    ] {
        let shown = bench.run(&format!("return redis.call('x', {number})[2]"), Proto::Resp2);
        assert_eq!(shown, format!("\"{expected}\""), "{number}");
    }
}

#[test]
fn values_become_replies() {
    check(&[
        ("return {1,-2.9,'x',{3},nil,4}", "[:1 :-2 \"x\" [:3]]"),
        (
            "return {redis.call('null'),true,false,{ok='fine'},{err='BAD x'}}",
            "[nil :1 nil +fine -BAD x]",
        ),
        ("return {KEYS[1],ARGV[1],#KEYS,#ARGV}", "[\"k1\" \"a1\" :2 :1]"),
        ("return {math.random(1000),math.random(1000)}", "[:397 :841]"),
        (
            "return redis.pcall('fail')",
            "-WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        (
            "return {pcall(redis.call,'fail')}",
            "[nil \"WRONGTYPE Operation against a key holding the wrong kind of value\"]",
        ),
        ("return redis.error_reply('CODE')", "-ERR CODE"),
        ("return redis.error_reply('-CODE text')", "-CODE text"),
        ("return {err='-CODE text'}", "--CODE text"),
        ("local t = {} t[1] = t return #redis.pcall('x', 'y')", ":2"),
        ("return {redis.call('ok').ok, redis.call('map')}", "[\"OK\" [\"k\" :5]]"),
        ("return", "nil"),
    ]);
}

#[test]
fn scripts_can_request_resp3_replies() {
    let mut bench = Bench::new();
    for (script, expected) in [
        (
            "return {true,false,{double=1.5},{map={a=1}},{set={b=true}}}",
            "[:1 nil Double(1.5) {\"a\" :1} ~[\"b\"]]",
        ),
        ("redis.setresp(3) return {true,false,redis.call('null')}", "[Bool(true) Bool(false)]"),
        ("redis.setresp(3) return redis.call('map')", "{\"k\" :5}"),
        (
            "redis.setresp(3) return {redis.call('number').double, \
             redis.call('text').verbatim_string.string}",
            "[:3 \"hi\"]",
        ),
        ("return redis.call('number')", "\"3.25\""),
    ] {
        assert_eq!(bench.run(script, Proto::Resp3), expected, "{script}");
    }
}

#[test]
fn errors_include_their_location() {
    let mut bench = Bench::new();
    let name = "4c4072b2b44689260a81bb26a459f4463cfbb09e";
    let expected = format!("-ERR user_script:1: boo script: {name}, on @user_script:1.");
    assert_eq!(bench.run("error('boo')", Proto::Resp2), expected);
    check(&[
        ("error()", "-ERR nil"),
        ("error({err='MY boo'})", "-MY boo"),
        ("error({})", "-ERR unknown error"),
        ("x=1", "-ERR user_script:1: Attempt to modify a readonly table"),
        (
            "\nreturn y",
            "-ERR user_script:2: Script attempted to access nonexistent global variable 'y'",
        ),
        (
            "return +",
            "-ERR Error compiling script (new function): user_script:1: unexpected symbol near '+'",
        ),
        ("redis.log(1)", "-ERR redis.log() requires two arguments or more."),
        (
            "redis.call('fail')",
            "-WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
    ]);
}

#[test]
fn the_sandbox_has_no_way_out() {
    check(&[
        ("return loadstring('return 7')()", ":7"),
        (
            "return select(2, loadstring(string.dump(function() end), '=x'))",
            "\"x:1: unexpected symbol near \\'char(27)\\'\"",
        ),
        ("return rawget(_G, 'foo')", "nil"),
        ("rawset(_G, 'x', 1)", "-ERR Attempt to modify a readonly table"),
        ("setmetatable(_G, {})", "-ERR Attempt to modify a readonly table"),
        ("getmetatable(_G).__index = 1", "-ERR user_script:1: Attempt to modify a readonly table"),
        ("getmetatable('').__index = 1", "-ERR user_script:1: Attempt to modify a readonly table"),
        ("table.insert(redis, 1)", "-ERR Attempt to modify a readonly table"),
        (
            "for k, v in pairs(redis) do redis[k] = 1 end",
            "-ERR user_script:1: Attempt to modify a readonly table",
        ),
        (
            "local _, t = pairs(redis) t.call = 1",
            "-ERR user_script:1: Attempt to modify a readonly table",
        ),
        ("string.len = 1", "-ERR user_script:1: Attempt to modify a readonly table"),
        ("return getmetatable(string)", "nil"),
        ("local n = 0 for k in pairs(math) do n = n + 1 end return n", ":31"),
        ("return {pcall(error, redis)}", "[nil []]"),
        ("error(redis)", "-ERR unknown error"),
        ("return redis.source", "nil"),
        ("return ('x'):rep(3)", "\"xxx\""),
    ]);
    for name in [
        "print", "dofile", "loadfile", "require", "module", "package", "io", "debug", "getfenv",
        "setfenv", "newproxy", "arg", "jit", "ffi",
    ] {
        let script = format!("return {name}");
        let text = format!(
            "-ERR user_script:1: Script attempted to access nonexistent global variable '{name}'"
        );
        check(&[(&script, &text)]);
    }
}

#[test]
fn greedy_scripts_end_in_an_error() {
    check(&[
        ("return #string.rep('x', 2^31 - 1)", "OOM"),
        ("local t = {} for i = 1, 1e7 do t[i] = {i} end", "OOM"),
        ("local s = 'x' while true do s = s .. s end", "OOM"),
        ("local function f() return 1 + f() end f()", "-ERR user_script:1: stack overflow"),
        ("local f f = function() return coroutine.wrap(f)() end f()", "DEEP"),
        ("local s = ('('):rep(300) return loadstring('return ' .. s)", "nil"),
        ("return unpack({}, 0, 2147483647)", "-ERR user_script:1: too many results to unpack"),
        ("return unpack({}, 1, 8000)", "-ERR user_script:1: too many results to unpack"),
        ("return #cjson.encode({[1]=1})", ":3"),
        ("return 1", ":1"),
    ]);
    let mut bench = Bench::new();
    bench.run("local t = {} for i = 1, 1e5 do t[i] = {i} end", Proto::Resp2);
    bench.run("return 1", Proto::Resp2);
    assert!(bench.interpreter.memory() < 1 << 20, "garbage is given back");
}

#[test]
fn endless_scripts_can_be_killed() {
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local co = coroutine.create(function() while true do end end) while true do \
         coroutine.resume(co) end",
        "return ('a'):rep(50):find(('a?'):rep(50) .. ('a'):rep(50))",
        "return ('x'):rep(30000):gsub('.-.-.-.-b', '')",
    ] {
        let mut bench = Bench::new();
        bench.host.polls_left = 5;
        let reply = bench.run(script, Proto::Resp2);
        assert!(reply.contains("Script killed by user with SCRIPT KILL..."), "{script}: {reply}");
        bench.host.polls_left = 10;
        assert_eq!(bench.run("return 1", Proto::Resp2), ":1");
    }
}

#[test]
fn json_is_encoded_and_decoded() {
    check(&[
        ("return cjson.encode({[1]=1,[3]='a/b'})", "\"[1,null,\\\"a\\\\/b\\\"]\""),
        ("return cjson.decode('{\"a\":[1,null,2.5]}').a", "[:1 nil :2]"),
        ("return cjson.encode({})", "\"{}\""),
        (
            "return cjson.encode({1/3, 123456789012345, 1e100, -0.5, 1e-7})",
            "\"[0.33333333333333,1.2345678901234e+14,1e+100,-0.5,1e-07]\"",
        ),
        (
            "return cjson.encode({[1]=1,[100]=1})",
            "-ERR user_script:1: Cannot serialise table: excessively sparse array",
        ),
        (
            "return cjson.encode(print or 1)",
            "-ERR user_script:1: Script attempted to access nonexistent global variable 'print'",
        ),
        (
            "return cjson.encode(function() end)",
            "-ERR user_script:1: Cannot serialise function: type not supported",
        ),
        (
            "return cjson.encode({[true]=1})",
            "-ERR user_script:1: Cannot serialise boolean: table key must be a number or string",
        ),
        (
            "local t = {} t[1] = t return cjson.encode(t)",
            "-ERR user_script:1: Cannot serialise, excessive nesting (1001)",
        ),
        (
            "return cjson.decode(('['):rep(1001))",
            "-ERR user_script:1: Found too many nested data structures (1001) at character 1001",
        ),
        (
            "return cjson.decode('[1')",
            "-ERR user_script:1: Expected comma or array end but found T_END at character 3",
        ),
        ("return cjson.decode('\"\\\\ud83d\\\\ude00\"')", "\"\\xf0\\x9f\\x98\\x80\""),
        (
            "return cjson.decode('\"\\\\ud83d\"')",
            "-ERR user_script:1: Expected value but found invalid unicode escape code at \
             character 2",
        ),
        (
            "return {cjson.decode('[0x10,01,1e999]')[1], cjson.encode(cjson.decode('[1]'))}",
            "[:16 \"[1]\"]",
        ),
        ("return {cjson.encode_number_precision(3), cjson.encode(1/3)}", "[:3 \"0.333\"]"),
        ("return cjson.encode(1/3)", "\"0.333\""),
        ("return cjson.new().encode(1/3)", "\"0.33333333333333\""),
        (
            "return cjson.decode()",
            "-ERR user_script:1: bad argument #1 to 'decode' (expected 1 argument)",
        ),
        (
            "return cjson.encode_max_depth(0)",
            "-ERR user_script:1: bad argument #1 to 'encode_max_depth' (expected integer \
             between 1 and 2147483647)",
        ),
    ]);
}

#[test]
fn messages_are_packed_as_short_as_they_can_be() {
    check(&[
        ("return {cmsgpack.unpack(cmsgpack.pack(1,{2},'z'))}", "[:1 [:2] \"z\"]"),
        (
            "return cmsgpack.pack(128, 2^32, 1.5, 0.1, -33, -1)",
            "\"\\xcc\\x80\\xcf\\x00\\x00\\x00\\x01\\x00\\x00\\x00\\x00\\xca?\\xc0\\x00\
             \\x00\\xcb?\\xb9\\x99\\x99\\x99\\x99\\x99\\x9a\\xd0\\xdf\\xff\"",
        ),
        ("return cmsgpack.pack({}, {1,nil,3})", "\"\\x90\\x82\\x01\\x01\\x03\\x03\""),
        ("local t = {} t[1] = t return #cmsgpack.pack(t)", ":17"),
        ("return {cmsgpack.unpack_limit(cmsgpack.pack(1,2,3), 2)}", "[:2 :1 :2]"),
        ("return {cmsgpack.unpack_one(cmsgpack.pack(1), 0)}", "[:-1 :1]"),
        ("return cmsgpack.unpack('\\217')", "-ERR user_script:1: Missing bytes in input."),
        ("return cmsgpack.unpack('\\196\\1a')", "-ERR user_script:1: Bad data format in input."),
        (
            "return cmsgpack.pack()",
            "-ERR user_script:1: bad argument #0 to 'pack' (MessagePack pack needs input.)",
        ),
        ("return cmsgpack.unpack(('\\145'):rep(100000))", "NESTED"),
    ]);
}

#[test]
fn structs_and_bits() {
    check(&[
        ("return {struct.unpack('>HBc0',struct.pack('>HBc0',258,2,'abc'))}", "[:258 \"ab\" :6]"),
        (
            "return struct.pack('>i3!4 i<h', 1, -2, 300)",
            "\"\\x00\\x00\\x01\\x00\\xff\\xff\\xff\\xfe,\\x01\"",
        ),
        (
            "return struct.pack('z', 1)",
            "-ERR user_script:1: bad argument #1 to 'pack' (invalid format option 'z')",
        ),
        (
            "return struct.pack('c5', 'ab')",
            "-ERR user_script:1: bad argument #3 to 'pack' (string too short)",
        ),
        (
            "return struct.unpack('i', 'ab')",
            "-ERR user_script:1: bad argument #2 to 'unpack' (data string too short)",
        ),
        (
            "return {struct.size('!8bd'), struct.size('i33')}",
            "-ERR user_script:1: integral size 33 is larger than limit of 32",
        ),
        ("return struct.size('!8bd')", ":16"),
        ("return bit.tohex(bit.bnot(15),-4)", "\"FFF0\""),
        (
            "return {bit.tobit(2^31), bit.bor(1, 6, 8), bit.arshift(-8, 1), bit.rol(1, 33), \
             bit.tobit(2.5)}",
            "[:-2147483648 :15 :-4 :2 :2]",
        ),
        (
            "return bit.tobit('x')",
            "-ERR user_script:1: bad argument #1 to 'tobit' (number expected, got string)",
        ),
    ]);
}

#[test]
fn patterns_match_as_in_lua() {
    check(&[
        ("return {('key=value'):find('(%w+)=(%w+)')}", "[:1 :9 \"key\" \"value\"]"),
        ("return {('hello world'):gsub('o', '0', 1)}", "[\"hell0 world\" :1]"),
        ("return ('abc'):gsub('%w', '%0%0')", "\"aabbcc\""),
        ("return ('abc'):gsub('%w', {a = '1', b = true and 'x'})", "\"1xc\""),
        ("return ('a b'):gsub('%w', function(c) return c:upper() end)", "\"A B\""),
        ("return ('THE (quick) fox'):find('%((%a+)%)')", ":5"),
        ("return {('x'):match('()'), ('f(a(b)c)d'):match('%b()')}", "[:1 \"(a(b)c)\"]"),
        ("return ('THE (quick) fox'):gsub('%f[%a]%a+', 'w')", "\"w (w) w\""),
        (
            "local r = {} for k, v in ('a=1, b=2'):gmatch('(%w+)=(%w+)') do r[#r+1] = k .. v \
             end return r",
            "[\"a1\" \"b2\"]",
        ),
        ("return ('abc'):find('b', 1, true)", ":2"),
        ("return ('a.b'):find('.', 2, true)", ":2"),
        ("return ('x'):find('[')", "-ERR user_script:1: malformed pattern (missing ']')"),
        ("return ('x'):gsub('x', '%2')", "-ERR user_script:1: invalid capture index"),
        ("return ('abc'):gsub('', '-')", "\"-a-b-c-\""),
        ("return ('  trim '):match('^%s*(.-)%s*$')", "\"trim\""),
        ("return ('abab'):match('(ab)%1')", "\"ab\""),
        ("return ('x'):gsub('x', function() error('in') end)", "-ERR user_script:1: in"),
    ]);
}

#[test]
fn scripts_talk_to_the_host() {
    let mut bench = Bench::new();
    bench.run(
        "redis.log(redis.LOG_WARNING, 'a', 5, {}, 'b') redis.set_repl(redis.REPL_AOF)",
        Proto::Resp2,
    );
    assert_eq!(bench.host.logged, [b"a 5 b"]);
    assert_eq!(bench.host.audience, [PropagationTargets { file: true, replicas: false }]);
    check(&[
        ("return {redis.acl_check_cmd('a'), redis.acl_check_cmd('a', 'b')}", "[:1 nil]"),
        (
            "return redis.acl_check_cmd('unheard')",
            "-ERR Invalid command passed to redis.acl_check_cmd()",
        ),
        ("return redis.sha1hex('')", "\"da39a3ee5e6b4b0d3255bfef95601890afd80709\""),
        (
            "return redis.call()",
            "-ERR Please specify at least one argument for this redis lib call",
        ),
        (
            "return redis.call('x', {})",
            "-ERR Lua redis lib command arguments must be strings or integers",
        ),
    ]);
}

/// The KEYS and ARGV tables are reused, so they must be cleared between scripts.
#[test]
fn changes_to_keys_and_argv_do_not_reach_the_next_script() {
    const SEEN: &str = "local all = {} for k, v in pairs(KEYS) do all[#all+1] = k..v end \
                        return {#KEYS, #ARGV, KEYS.x == nil, getmetatable(ARGV) == nil, all}";
    const EXPECTED: &str = "[:2 :1 :1 :1 [\"1k1\" \"2k2\"]]";
    check(&[
        ("KEYS.x = 1 return KEYS", "[\"k1\" \"k2\"]"),
        (SEEN, EXPECTED),
        ("for n = 1, 9 do table.insert(KEYS, 1, 'z') end return #KEYS", ":11"),
        (SEEN, EXPECTED),
        ("table.remove(KEYS) KEYS[1] = nil return #KEYS", ":0"),
        (SEEN, EXPECTED),
        ("setmetatable(ARGV, {__index = function() return 'z' end}) return ARGV[7]", "\"z\""),
        (SEEN, EXPECTED),
        ("KEYS = nil", "-ERR user_script:1: Attempt to modify a readonly table"),
        (SEEN, EXPECTED),
    ]);
}

#[test]
fn headers_are_read() {
    let flags = |text: &str| header::read(text.as_bytes()).map(|(flags, _)| flags);
    let error = |text| flags(text).expect_err("a bad header").to_string();
    assert_eq!(flags("return 1"), Ok(header::ScriptFlags::UNDECLARED));
    assert_eq!(
        flags("#!lua flags=no-writes,allow-stale flags=\n").map(|f| f.names().count()),
        Ok(2)
    );
    assert_eq!(error("#!lua"), "ERR Invalid script shebang");
    assert_eq!(error("#!js\n"), "ERR Unexpected engine in script shebang: #!js");
    assert_eq!(error("#!lua flags=x\n"), "ERR Unexpected flag in script shebang: x");
    assert_eq!(error("#!lua name=x\n"), "ERR Unknown lua shebang option: name=x");
}
