//! Random calls of library functions as Lua source, generated from a seed.

use fastrand::Rng;

pub const PRELUDE: &str = include_str!("prelude.txt");
const VALUES: &str = include_str!("values.txt");

/// Valid input of the libraries' parsers: JSON, MessagePack, formats, patterns and source text.
const TEXTS: &[&[u8]] = &[
    br#"{"a":[1,-2.5e3,true,null,"\ud83d\ude00\n"],"b":{"c":0x1p9999,"d":nan(x)}}"#,
    b"[-Infinity,1e-999,\"\\u0000\",[[]],0x.8p-1074]",
    b"\x93\x01\xa1x\x82\xc3\xcb\x7f\xf8\0\0\0\0\0\0\xd0\x80\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xdd\0\0\0\x02\xdb\0\0\0\x01x\xdf\0\0\0\x01\xca\0\0\0\0\xc0",
    b">!4bBhHi3I32lLTfd",
    b"<Bc0sc2x!i0 c2147483647",
    b"^(%a+)%s*=%s*([^%]%d-z]-)()%1$",
    b"%f[%w]%b()(.-)%z?[a-]*",
    b"%5.2f %-+ #099d %q %c %x %.99s %%",
    b"%1%0%%%9",
    b"local a, b = ... return function() return a .. [==[x]==], #b end",
];

/// Situations for a call: Lua expressions that call `GO`. `N` is a small number.
const CONTEXTS: &[&str] = &[
    "pcall(GO)",
    "nested(190 + N, GO)",
    "resumed(190 + N, GO)",
    "deep(19988 + N, GO)",
    "overflowed(GO)",
    "starved(0, GO)",
    "starved(4 ^ N % 100003, GO)",
    "coroutine.wrap(GO)()",
    "coroutine.resume(coroutine.create(GO))",
    "xpcall(GO, GO)",
    "xpcall(error, GO)",
    "tostring(hostile(GO))",
    "('ab'):gsub('.', GO)",
    "table.sort({1, 2, 3, 4}, GO)",
    "load(GO)",
];

fn pick<'a, T: ?Sized>(rng: &mut Rng, pool: &[&'a T]) -> &'a T {
    pool[rng.usize(..pool.len())]
}

/// A valid text with some bytes changed, repeated or removed, as a Lua literal.
fn damaged(rng: &mut Rng) -> String {
    let mut text = pick(rng, TEXTS).to_vec();
    for _ in 0..rng.usize(..4) {
        let at = rng.usize(..text.len());
        match rng.u8(..4) {
            0 => text[at] = rng.u8(..),
            1 => text.insert(at, text[rng.usize(..text.len())]),
            2 => text.truncate(at + 1),
            _ => drop(text.drain(..at)),
        }
    }
    let escaped: String = text.iter().map(|byte| format!("\\{byte}")).collect();
    format!("'{escaped}'")
}

/// Some arguments; without `has_globals`, only those that a library can make while it loads.
fn arguments(rng: &mut Rng, has_globals: bool) -> Vec<String> {
    let lines = VALUES.lines().take_while(|line| has_globals || *line != "--");
    let values: Vec<&str> = lines.filter(|line| !line.starts_with("--")).collect();
    let count = [0, 1, 1, 1, 2, 2, 2, 3, 3, 4][rng.usize(..10)];
    let draw = |_| if rng.u8(..4) == 0 { damaged(rng) } else { pick(rng, &values).to_owned() };
    (0..count).map(draw).collect()
}

/// Sometimes, a number of extra arguments that brings the stack close to its limit or beyond it.
fn padding(rng: &mut Rng) -> Option<usize> {
    (rng.u8(..6) == 0).then(|| rng.usize(7_976..8_000))
}

/// The body of a script or function that calls `function` and returns the results.
pub fn in_script(rng: &mut Rng, function: &str) -> String {
    let mut body = String::new();
    let mut names = Vec::new();
    for (index, value) in arguments(rng, true).iter().enumerate() {
        body += &format!("local a{index} = {value}\n");
        names.push(format!("a{index}"));
    }
    if let Some(count) = padding(rng) {
        let value = pick(rng, &["1", "'x'", names.last().map_or("{}", String::as_str)]);
        body += &format!("local padding = repeated({value}, {count})\n");
        names.push("unpack(padding)".to_owned());
    }
    let mut call = format!("follow({function}({}))", names.join(", "));
    for level in 0..[0, 0, 1, 1, 2, 3][rng.usize(..6)] {
        body += &format!("local function go{level}() return {call} end\n");
        let context = pick(rng, CONTEXTS).replace('N', &rng.u8(..13).to_string());
        call = context.replace("GO", &format!("go{level}"));
    }
    let resp = if rng.u8(..4) == 0 { "redis.setresp(3) " } else { "" };
    format!("{body}{resp}return {{{call}}}")
}

/// A statement that calls `function` while a library loads.
pub fn while_loading(rng: &mut Rng, function: &str) -> String {
    let mut arguments = arguments(rng, false);
    arguments.extend(padding(rng).map(|count| format!("('1'):rep({count}):byte(1, -1)")));
    let depth = if rng.u8(..4) == 0 { rng.u8(190..200) } else { 0 };
    format!(
        "local function go(depth)
           if depth == 0 then return {function}({}) end
           return ('x'):gsub('x', function() go(depth - 1) end)
         end
         go({depth})",
        arguments.join(", ")
    )
}
