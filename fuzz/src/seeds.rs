//! The first inputs of a target, which come from the project's tests and encoders.

use std::fs;
use std::path::{Path, PathBuf};

/// A longer input would slow the fuzzer down more than it helps.
const BYTES_MAX: usize = 20_000;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository")
}

/// Adds inputs to a target's corpus. libFuzzer reads the corpus after the target's `init`.
pub fn plant(target: &str, inputs: impl IntoIterator<Item = Vec<u8>>) {
    let corpus = root().join("fuzz/corpus").join(target);
    fs::create_dir_all(&corpus).expect("a writable corpus");
    let mut count = 0;
    for input in inputs.into_iter().filter(|input| input.len() <= BYTES_MAX) {
        fs::write(corpus.join(format!("seed-{count}")), input).expect("a writable corpus");
        count += 1;
    }
    assert!(count > 0, "{target} has no seeds");
}

fn walk(path: PathBuf) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(&path) else { return vec![path] };
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths.into_iter().flat_map(walk).collect()
}

/// The contents of the files at or below `path` whose names end with `suffix`.
pub fn files(path: &str, suffix: &str) -> Vec<Vec<u8>> {
    let paths = walk(root().join(path)).into_iter();
    let paths = paths.filter(|path| path.to_string_lossy().ends_with(suffix));
    paths.map(|path| fs::read(&path).unwrap_or_else(|it| panic!("{path:?}: {it}"))).collect()
}

/// The lines of those files.
pub fn lines(path: &str, suffix: &str) -> Vec<String> {
    let text = String::from_utf8_lossy(&files(path, suffix).concat()).into_owned();
    text.lines().map(str::to_owned).collect()
}

/// Roughly the string literals of the Rust files at or below `path`.
pub fn literals(path: &str) -> Vec<Vec<u8>> {
    let mut literals = Vec::new();
    for line in lines(path, ".rs") {
        let line = line.replace("\\\"", "\0");
        let texts = line.split('"').skip(1).step_by(2);
        let unescape = |it: &str| it.replace("\\r", "\r").replace("\\n", "\n").replace('\0', "\"");
        literals.extend(texts.map(|text| unescape(text).into_bytes()));
    }
    literals.sort();
    literals.dedup();
    literals
}

/// Texts of the shard protocol: those in the tests, with a fixed ID for each placeholder, and the
/// fields of the recorded files.
pub fn shard_texts() -> Vec<String> {
    let recorded = ["rdb", "aof", "conf"].map(|suffix| files("tests/persistence/recorded", suffix));
    let recorded = recorded.concat().concat();
    let fields = recorded.split(|byte| !(b' '..=b'~').contains(byte)).filter(|it| it.len() > 40);
    let literals = [literals("src/shard"), literals("src/cluster/frame")].concat();
    let texts = fields.chain(literals.iter().map(Vec::as_slice)).map(String::from_utf8_lossy);
    let with_ids = |text: &str| {
        let pieces = text.split(['{', '}']).enumerate();
        pieces.map(|(at, it)| if at % 2 == 0 { it.to_owned() } else { "a".repeat(40) }).collect()
    };
    texts.map(|text| with_ids(&text)).collect()
}
