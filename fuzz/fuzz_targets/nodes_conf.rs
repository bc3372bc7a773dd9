//! `nodes.conf`, from which a node then starts, and the record in `nodes.conf.shared`.

#![no_main]

use redpoll::acl::Users;
use redpoll::base::{Millis, Rng};
use redpoll::commands::Table;
use redpoll::config::shared::{Record, swap_settings};
use redpoll::protocols::{Input, Machine, Settings, parse_nodes_conf};
use redpoll_fuzz::seeds;

const NOW: Millis = Millis(1_800_000_000_000);

fn start(text: &str) {
    let Ok(Some(saved)) = parse_nodes_conf(text, NOW, text.len() % 2 == 0) else { return };
    saved.table.check();
    let mut machine = Machine::new(Settings::default(), Some(saved), Rng::from_seed(1), NOW);
    machine.step(NOW, Input::Tick, &mut Vec::new());
    let again = parse_nodes_conf(&machine.saved_text(), NOW, false).expect("an own file");
    let again = again.expect("a node").table;
    assert!(again.shares().eq(machine.table().shares()));
    assert_eq!(again.ids(), machine.table().ids());
}

fn apply_shared(text: &str) {
    let Ok(mut record) = serde_json::from_str::<Record>(text) else { return };
    let written = serde_json::to_string(&record).expect("a record");
    assert_eq!(serde_json::from_str::<Record>(&written).expect("an own record"), record);
    let catalog = &Table::get().catalog;
    let document = &mut record.document;
    _ = Users::new(catalog).with_entries(&document.user_entries(["default"].into_iter()), catalog);
    swap_settings(&mut redpoll::config::Settings::default(), &document.settings);
    document.set_user("a".to_owned(), None);
    document.compact(&[]);
}

fn plant() {
    // Without the padding of the update lines.
    let files = seeds::files("tests", "nodes.conf").into_iter().map(|mut file| {
        file.dedup_by(|next, previous| *next == b' ' && *previous == b' ');
        file
    });
    seeds::plant("nodes_conf", files.chain(seeds::files("tests", "nodes.conf.shared")));
}

libfuzzer_sys::fuzz_target!(init: plant(), |bytes: &[u8]| {
    if let Ok(text) = str::from_utf8(bytes) {
        start(text);
        apply_shared(text);
    }
});
