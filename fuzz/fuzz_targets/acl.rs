//! The users file. The users must be the same after they were saved and loaded again.

#![no_main]

use redpoll::acl::{NewUsers, Users};
use redpoll::commands::Table;
use redpoll_fuzz::seeds;

fn plant() {
    let users = seeds::literals("src/acl").into_iter().map(|it| [b"user a ", &it[..]].concat());
    seeds::plant("acl", users.chain(seeds::files("tests", ".acl")));
}

libfuzzer_sys::fuzz_target!(init: plant(), |text: &[u8]| {
    let catalog = &Table::get().catalog;
    let load = |text: &[u8]| {
        let new = NewUsers { catalog, all_channels: false };
        Users::new(catalog).from_text(text, "users.acl", None, new)
    };
    if let Ok(users) = load(text) {
        let saved = users.to_text(catalog);
        assert_eq!(load(&saved).expect("an own file").to_text(catalog), saved);
        users.iter().for_each(|user| _ = user.allows_channel(b"news.a", false));
    }
});
