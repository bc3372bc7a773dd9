//! Paths and values in all JSON commands. Each line is a command: its first byte selects the name,
//! and tabs separate the arguments after the key.

#![no_main]

use std::cell::RefCell;

use redpoll::commands::Table;
use redpoll::config::Settings;
use redpoll::engine::testing::Local;
use redpoll::resp::Value;

const MEMBERS: &str = r#""a":[1,2.5,"s",null,[true,{"a":{}}]],"b":{"a":9007199254740993,"c":"é"}"#;
/// More lines would mostly repeat each other's work.
const COMMANDS_MAX: usize = 4;

struct Rig {
    local: Local,
    names: Vec<&'static str>,
    /// One is stored as text, and one is large enough to be split.
    documents: [String; 2],
}

impl Rig {
    fn new() -> Rig {
        let settings =
            Settings { proto_max_bulk_len: 1 << 20, save: Vec::new(), ..Settings::default() };
        let names = Table::get().top_level().map(|it| it.spec.name);
        let padding = format!(r#","pad":["{}"]"#, "x".repeat(17_000));
        Rig {
            local: Local::with_settings(settings),
            names: names.filter(|name| name.starts_with("json.")).collect(),
            documents: ["", &padding].map(|padding| format!("{{{MEMBERS}{padding}}}")),
        }
    }

    fn document(&mut self, key: &str) -> Value {
        self.local.run(&["JSON.GET", key])
    }

    fn run(&mut self, form: u8, lines: &[u8]) {
        self.local.run(&["JSON.SET", "k", "$", &self.documents[usize::from(form % 2)]]);
        for line in lines.split(|byte| *byte == b'\n').take(COMMANDS_MAX) {
            let Some((name, rest)) = line.split_first() else { continue };
            let mut args = vec![self.names[usize::from(*name) % self.names.len()].as_bytes(), b"k"];
            args.extend(rest.split(|byte| *byte == b'\t'));
            let before = self.document("k");
            if self.local.run(&args).error().is_some() {
                assert_eq!(self.document("k"), before, "a refused edit changes nothing");
            }
        }
        if let Some(payload) = self.local.run(&["DUMP", "k"]).text() {
            let reply = self.local.run(&[&b"RESTORE"[..], b"copy", b"0", payload, b"REPLACE"]);
            assert_eq!(reply.error(), None);
            assert_eq!(self.document("copy"), self.document("k"));
        }
        // JSON.MSET can create other keys.
        if self.local.run(&["DBSIZE"]).as_int() > Some(2) {
            let keys = self.local.run(&["KEYS", "*"]);
            for key in keys.items().expect("an array") {
                self.local.run(&[b"DEL", key.text().expect("a name")]);
            }
        }
    }
}

thread_local!(static RIG: RefCell<Rig> = RefCell::new(Rig::new()));

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Some((form, lines)) = bytes.split_first() {
        RIG.with_borrow_mut(|rig| rig.run(*form, lines));
    }
});
