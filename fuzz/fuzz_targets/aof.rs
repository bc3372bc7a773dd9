//! The files of an AOF: its manifest, and its commands and annotations, with and without a seal.

#![no_main]

use std::io::Cursor;

use redpoll::persist::aof::fingerprint::Fingerprint;
use redpoll::persist::aof::position::Tracker;
use redpoll::persist::aof::seal::{self, Seal};
use redpoll::persist::aof::{Manifest, Scanner};
use redpoll_fuzz::seeds;

/// Reads all items. Returns the offset to which a loader would truncate the file, and whether the
/// file is whole.
fn scan(file: &[u8]) -> (usize, bool) {
    let mut scanner = Scanner::new(file, 0, file.len() as u64);
    let mut tracker = Tracker::default();
    let is_whole = loop {
        match scanner.next_item() {
            Ok(Some(item)) => {
                _ = (item.timestamp(), item.name(), Fingerprint::parse(&item), tracker.take(&item));
            }
            Ok(None) => break !scanner.is_in_transaction(),
            Err(_) => break false,
        }
    };
    _ = tracker.finish();
    (scanner.truncation_point() as usize, is_whole)
}

fn check(file: &[u8]) {
    let (kept, _) = scan(file);
    assert_eq!(scan(&file[..kept]), (kept, true), "a truncated file is whole");
    if let Ok(Some(ending)) = seal::ending(&mut Cursor::new(file), file.len() as u64) {
        std::hint::black_box(ending);
    }
}

fn plant() {
    let files = seeds::files("tests", ".aof");
    let starts = files.iter().map(|file| file[..file.len().min(2000)].to_vec());
    let others = [seeds::files("tests", ".manifest"), seeds::literals("src/persist/aof")];
    seeds::plant("aof", starts.chain(others.concat()));
}

libfuzzer_sys::fuzz_target!(init: plant(), |bytes: &[u8]| {
    // A manifest of comments names no file, and the server adds one before it writes it.
    if let Some(manifest) = Manifest::parse(bytes).ok().filter(|it| it.parts().next().is_some()) {
        assert_eq!(Manifest::parse(&manifest.encode()).ok(), Some(manifest));
    }
    check(bytes);
    let (sealed, torn) = bytes.split_at(bytes.len() - bytes.len() % 8);
    if !sealed.is_empty() {
        let mut file = sealed.to_vec();
        Seal::of(sealed).write(0, &mut file);
        file.extend_from_slice(torn);
        file.extend(seal::space(file.len() as u64, 1 << 15));
        check(&file);
    }
});
