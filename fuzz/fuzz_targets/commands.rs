//! The arguments of the commands for the core types. Each line is a command, and the examples'
//! keys exist. Afterwards each key must have a valid value.

#![no_main]

use std::cell::RefCell;

use redpoll::commands::Table;
use redpoll::engine::testing::Local;
use redpoll::spec::Group;
use redpoll_fuzz::{seeds, values};

const COMMANDS_MAX: usize = 4;
/// These wait for another node, visit all slots, or loop as long as the client asks.
const EXCLUDED: [&str; 10] = [
    "migrate",
    "wait",
    "waitaof",
    "keys",
    "scan",
    "randomkey",
    "pfselftest",
    "srandmember",
    "hrandfield",
    "zrandmember",
];

thread_local!(static SERVERS: RefCell<[Local; 2]> = RefCell::new([false, true].map(values::server)));

fn is_included(name: &[u8]) -> bool {
    use Group::{Bitmap, Generic, Geo, Hash, Hyperloglog, List, Set, SortedSet, Stream, String};
    let mut specs = Table::get().top_level().map(|it| &it.spec);
    specs.find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name)).is_some_and(|spec| {
        [Bitmap, Generic, Geo, Hash, Hyperloglog, List, Set, SortedSet, Stream, String]
            .contains(&spec.group)
            && !EXCLUDED.contains(&spec.name)
    })
}

fn run(local: &mut Local, commands: &[Vec<&[u8]>], is_small: bool) {
    let mut words = commands.concat();
    words.sort_unstable();
    words.dedup();
    for example in values::EXAMPLES.map(values::words) {
        if example.iter().any(|it| it.starts_with('@') && words.contains(&it.as_bytes())) {
            local.run(&example);
        }
    }
    // In a transaction no command blocks.
    local.run(&["MULTI"]);
    commands.iter().for_each(|command| _ = local.run(command));
    local.run(&["EXEC"]);
    let limits = values::limits(is_small);
    words.into_iter().for_each(|word| values::check_and_delete(local, word, &limits));
}

/// A line of `writes.txt`, with the choice number `choice` in each pair of braces.
fn choose(line: &str, choice: usize) -> Vec<u8> {
    let pieces = line.split(['{', '}']).map(|piece| piece.split('|').cycle().nth(choice));
    pieces.flatten().collect::<String>().into_bytes()
}

fn plant() {
    let lines = seeds::lines("tests/persistence/newer/writes.txt", "");
    let writes = lines.iter().flat_map(|line| (0..4).map(|choice| choose(line, choice)));
    let others = seeds::literals("src/commands").into_iter().filter(|text| {
        text.contains(&b' ') && text.split(|byte| *byte == b' ').next().is_some_and(is_included)
    });
    seeds::plant("commands", writes.chain(others));
}

libfuzzer_sys::fuzz_target!(init: plant(), |input: &[u8]| {
    let lines = input.split(|byte| *byte == b'\n').take(COMMANDS_MAX);
    let commands: Vec<Vec<&[u8]>> = lines
        .map(|line| line.split(|byte| *byte == b' ').filter(|it| !it.is_empty()).collect())
        .filter(|words: &Vec<_>| words.first().is_some_and(|name| is_included(name)))
        .collect();
    if !commands.is_empty() {
        let is_small = input.len() % 2 == 0;
        SERVERS.with_borrow_mut(|it| run(&mut it[usize::from(is_small)], &commands, is_small));
    }
});
