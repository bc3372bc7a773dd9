//! The configuration files of a node and of a sentinel. A rewritten file must have the same effect.

#![no_main]

use std::io;

use redpoll::base::{Millis, Rng};
use redpoll::config::file::{self, Loaded, Origin, Part};
use redpoll::config::{Settings, TABLE, rewrite};
use redpoll::fuzzing::sentinel::{Environment, Machine, conf};
use redpoll_fuzz::seeds;

fn load(text: &[u8]) -> Option<Loaded> {
    let part = Part { origin: Origin::StandardInput, text: text.to_vec() };
    file::load(&[part], &mut |_| Err(io::ErrorKind::NotFound.into())).ok()
}

fn load_sentinel(text: &[u8]) -> Option<Machine> {
    let environment = Environment { port: 26379, own_password: None, is_executable: |_| true };
    Machine::load(&conf::directives(text).ok()?, environment, Rng::from_seed(1), Millis(5)).ok()
}

fn plant() {
    let defaults = TABLE.iter().flat_map(|setting| setting.file_lines(&Settings::default()));
    let files = seeds::files("tests", "sentinel.conf");
    let literals = [seeds::literals("src/config/tests"), seeds::literals("src/sentinel/conf")];
    seeds::plant("config", defaults.chain(files).chain(literals.concat()));
}

libfuzzer_sys::fuzz_target!(init: plant(), |text: &[u8]| {
    if let Some(loaded) = load(text) {
        let rewritten = rewrite::rewrite(text, &loaded.settings, &[]);
        let again = load(&rewritten).expect("a rewritten file");
        for setting in TABLE {
            assert_eq!(setting.show(&again.settings), setting.show(&loaded.settings), "{}", setting.spec.name);
        }
    }
    if let Some(machine) = load_sentinel(text) {
        let lines = machine.lines();
        let again = load_sentinel(&conf::rewrite(text, &lines, &[])).expect("a rewritten file");
        assert_eq!(again.lines(), lines);
    }
});
