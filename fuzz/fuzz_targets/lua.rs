//! The parsers of Lua's libraries: JSON, MessagePack, `struct` formats and patterns. The first byte
//! selects the library, and a line break separates a format or pattern from its subject.

#![no_main]

use std::cell::RefCell;

use redpoll::config::Settings;
use redpoll::engine::testing::Local;
use redpoll_fuzz::seeds;

/// Each script returns 1, unless a value has changed in a round trip.
const SCRIPTS: [&str; 4] = [
    "local ok, value = pcall(cjson.decode, ARGV[3])
     local is_encoded, text = pcall(cjson.encode, value)
     return not (ok and is_encoded) or type(cjson.decode(text)) == type(value)",
    // As in Redis, `pack` writes nil for a table at level 17, even if that table is a key.
    "local function levels(value)
         if type(value) ~= 'table' then return 0 end
         local below = 0
         for key, item in pairs(value) do below = math.max(below, levels(key), levels(item)) end
         return below + 1
     end
     pcall(cmsgpack.unpack_limit, ARGV[3], 2, 1)
     local ok, value = pcall(cmsgpack.unpack, ARGV[3])
     if not ok then return 1 end
     local is_unpacked, again = pcall(cmsgpack.unpack, cmsgpack.pack(value))
     if not is_unpacked then return levels(value) > 16 end
     return type(again) == type(value)",
    "pcall(struct.size, ARGV[1])
     pcall(function() return struct.pack(ARGV[1], struct.unpack(ARGV[1], ARGV[2])) end)
     pcall(struct.pack, ARGV[1], 1, -2.5, ARGV[2], 2^63)
     return 1",
    "local pattern, subject = ARGV[1]:sub(1, 24), ARGV[2]:sub(1, 12)
     pcall(string.gsub, subject, pattern, subject)
     pcall(string.format, pattern, 1, subject)
     pcall(function() for _ in subject:gmatch(pattern) do end end)
     local ok, first, last = pcall(string.find, subject, pattern)
     return not (ok and first) or (first <= last + 1 and last <= #subject)",
];

fn server() -> Local {
    Local::with_settings(Settings { script_memory_max: 64 << 20, ..Settings::default() })
}

thread_local!(static SERVER: RefCell<Local> = RefCell::new(server()));

fn plant() {
    let texts =
        [seeds::literals("tests/scripts/libraries"), seeds::literals("src/script/libraries")];
    let mut inputs = Vec::new();
    for text in texts.concat() {
        // The inputs are the Lua strings in these texts.
        for string in text.split(|byte| *byte == b'\'').skip(1).step_by(2) {
            inputs.push([b"\0", string].concat());
            inputs.extend([2, 3].map(|library| [&[library], string, b"\nab (c) 12"].concat()));
        }
    }
    let packed = "return '\\1' .. cmsgpack.pack({1, -200, 2^40, 1.5, 'a', true, {b = {}}})";
    inputs.extend(server().run(&["EVAL", packed, "0"]).text().map(<[u8]>::to_vec));
    seeds::plant("lua", inputs);
}

libfuzzer_sys::fuzz_target!(init: plant(), |input: &[u8]| {
    let Some((library, text)) = input.split_first() else { return };
    let script = SCRIPTS[usize::from(*library) % SCRIPTS.len()].as_bytes();
    let mut parts = text.splitn(2, |byte| *byte == b'\n');
    let [first, second] = [(); 2].map(|()| parts.next().unwrap_or_default());
    let reply = SERVER.with_borrow_mut(|it| it.run(&[b"EVAL", script, b"0", first, second, text]));
    assert_eq!(reply.as_int(), Some(1), "{reply:?}");
});
