use std::fs;

use super::*;
use crate::resp::encode_command;

const VALID: &[u8] = b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n#TS:100\r\n*1\r\n$5\r\nMULTI\r\n\
                       *2\r\n$4\r\nINCR\r\n$1\r\na\r\n*1\r\n$4\r\nEXEC\r\n\
                       #TS:101\r\n*2\r\n$4\r\nINCR\r\n$1\r\nb\r\n";

/// Runs the tool on `files` in a temporary directory. Returns its output, whether it succeeded, and
/// the files' contents afterwards.
fn run_tool(mode: &[&str], answer: &str, files: &[(&str, &[u8])]) -> (String, bool, Vec<Vec<u8>>) {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, bytes) in files {
        fs::write(directory.path().join(name), bytes).expect("a file");
    }
    let path = directory.path().join(files[0].0);
    let arguments: Vec<OsString> =
        mode.iter().map(OsString::from).chain([path.into_os_string()]).collect();
    let mut input = answer.as_bytes();
    let mut out = Vec::new();
    let succeeds = check(&arguments, &mut input, &mut out).is_ok();
    let output = String::from_utf8(out).expect("text");
    let output = output.replace(&format!("{}/", directory.path().display()), "");
    let left = files.iter().map(|(name, _)| fs::read(directory.path().join(name)).expect("a file"));
    (output, succeeds, left.collect())
}

fn corrupted(tail: &[u8]) -> Vec<u8> {
    [VALID, tail].concat()
}

#[test]
fn valid_file_is_reported_valid() {
    let (output, succeeds, _) = run_tool(&[], "", &[("x.aof", VALID)]);
    let size = VALID.len();
    assert!(succeeds);
    assert_eq!(
        output,
        format!(
            "Start checking Old-Style AOF\nAOF analyzed: filename=x.aof, size={size}, \
             ok_up_to={size}, ok_up_to_line=22, diff=0\nAOF x.aof is valid\n"
        )
    );
    assert!(run_tool(&[], "", &[("x.aof", b"")]).0.ends_with("AOF x.aof is empty\n"));
}

/// The texts are those of redis-check-aof 7.0.15 for the same bytes.
#[test]
fn errors_match_redis_check_aof() {
    let size = VALID.len();
    for (tail, expected) in [
        (&b"garbage\r\n"[..], "AOF x.aof format error".to_owned()),
        (b"*1\r\n$3\r\nfo", format!("0x{:16x}: Expected to read 5 bytes, got 2 bytes", size + 8)),
        (
            b"*1\r\n$5\r\nMULTI\r\n*1\r\n$1\r\na\r\n",
            format!("0x{:16x}: Reached EOF before reading EXEC for MULTI", size + 15 + 8),
        ),
        (b"*1\r\n$4\r\nEXEC\r\n", format!("0x{:16x}: Unexpected EXEC in AOF x.aof", size + 8)),
        (
            b"*1\r\n$5\r\nMULTI\r\n*1\r\n$5\r\nMULTI\r\n",
            format!("0x{:16x}: Unexpected MULTI in AOF x.aof", size + 15 + 8),
        ),
        (b"*2\r\n$3\r\nfoo\r\n", String::new()),
    ] {
        let bytes = corrupted(tail);
        let (output, succeeds, left) = run_tool(&[], "", &[("x.aof", &bytes)]);
        assert!(!succeeds);
        let lines: Vec<&str> = output.lines().filter(|line| !line.starts_with("Start")).collect();
        let [found @ .., analysis, verdict] = lines.as_slice() else { panic!("{output}") };
        assert_eq!(found.join(" "), expected);
        assert!(analysis.contains(&format!("ok_up_to={size}, ")), "{analysis}");
        assert!(analysis.ends_with(&format!("diff={}", tail.len())), "{analysis}");
        assert!(verdict.ends_with("Use the --fix option to try fixing it."));
        assert_eq!(left[0], bytes);
        let (output, succeeds, left) = run_tool(&["--fix"], "n\n", &[("x.aof", &bytes)]);
        assert!(!succeeds && output.ends_with("Continue? [y/N]: Aborting...\n"), "{output}");
        assert_eq!(left[0], bytes);
        let (output, succeeds, left) = run_tool(&["--fix"], "Y\n", &[("x.aof", &bytes)]);
        assert!(succeeds && output.ends_with("Successfully truncated AOF x.aof\n"), "{output}");
        assert_eq!(left[0], VALID);
    }
}

#[test]
fn file_is_truncated_to_a_timestamp() {
    let at = |time: &str| run_tool(&["--truncate-to-timestamp", time], "", &[("x.aof", VALID)]);
    let (output, succeeds, left) = at("100");
    assert!(succeeds);
    assert!(output.ends_with("Successfully truncated AOF x.aof to timestamp 100\n"), "{output}");
    assert!(left[0].ends_with(b"EXEC\r\n"));
    let (output, succeeds, left) = at("101");
    assert!(succeeds && left[0] == VALID);
    assert!(output.contains("Truncate nothing in AOF x.aof to timestamp 101\n"), "{output}");
    assert_eq!(at("x").0, "Invalid timestamp, aborting...\n");
    let early = b"#TS:100\r\n*1\r\n$4\r\nPING\r\n";
    let (output, succeeds, _) =
        run_tool(&["--truncate-to-timestamp", "99"], "", &[("x.aof", early)]);
    assert!(!succeeds);
    assert!(
        output.ends_with("AOF x.aof has nothing before timestamp 99, aborting...\n"),
        "{output}"
    );
}

#[test]
fn all_files_of_a_manifest_are_checked_and_only_the_last_is_truncated() {
    let manifest: &[u8] = b"file a seq 1 type b\nfile b seq 1 type i\nfile c seq 2 type i\n";
    let base: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    let files = |b, c| [("m", manifest), ("a", base), ("b", b), ("c", c)];
    let (output, succeeds, _) = run_tool(&[], "", &files(VALID, b""));
    assert!(succeeds, "{output}");
    for line in [
        "Start checking Multi Part AOF",
        "Start to check BASE AOF (RDB format).",
        "BASE AOF a is valid",
        "Start to check INCR files.",
        "INCR AOF b is valid",
        "INCR AOF c is empty",
        "All AOF files and manifest are valid",
    ] {
        assert!(output.lines().any(|printed| printed == line), "{line} is missing in {output}");
    }
    let cut = &VALID[..VALID.len() - 1];
    let (output, succeeds, _) = run_tool(&["--fix"], "y\n", &files(cut, VALID));
    assert!(!succeeds);
    assert!(output.ends_with("Failed to truncate AOF b because it is not the last file\n"));
    let (output, succeeds, left) = run_tool(&["--fix"], "y\n", &files(VALID, cut));
    assert!(succeeds && output.ends_with("All AOF files and manifest are valid\n"), "{output}");
    assert_eq!(left[3].len(), VALID.len() - 21);
    let broken = run_tool(&[], "", &[("m", b"file a seq 1 type x\n")]);
    assert!(!broken.1 && broken.0.ends_with("Unknown AOF file type\n"), "{}", broken.0);
}

fn commands(lines: &str) -> Vec<u8> {
    let encode = |line: &str| encode_command(&line.split_whitespace().collect::<Vec<_>>());
    lines.split(';').flat_map(encode).collect()
}

#[test]
fn command_that_a_node_refuses_fails_the_check_and_is_not_truncated() {
    for (before, refused) in [
        ("SET a 1", "SET k"),
        ("SET a 1", "SET k v FUTURE"),
        ("SET a 1", "RESTORE k 0 payload-of-a-later-version"),
        ("SET a 1", "SELECT 256"),
        ("HSET h f v", "HPEXPIREAT h 4102444800000 FUTURE FIELDS 1 f"),
        ("MULTI; SET k v; EXPIRE k 100 FUTURE", "EXEC"),
    ] {
        let bytes = commands(&format!("{before}; {refused}; SET b 1"));
        let (output, succeeds, left) = run_tool(&["--fix"], "y\n", &[("x.aof", &bytes)]);
        let finding = format!("0x{:16x}: Refused command in AOF x.aof", commands(before).len());
        assert!(!succeeds && output.contains(&finding), "{refused}: {output}");
        assert_eq!(left[0], bytes);
    }
}

#[test]
fn commands_that_a_node_skips_pass_the_check() {
    let bytes = commands("SET k text; INCR k; RENAME missing other; DEBUG SEGFAULT; FLUSHALL");
    let (output, succeeds, _) = run_tool(&[], "", &[("x.aof", &bytes)]);
    assert!(succeeds, "{output}");
    let bytes = commands("SET a 1; MULTI; SET k");
    let (output, succeeds, _) = run_tool(&["--fix"], "y\n", &[("x.aof", &bytes)]);
    assert!(succeeds, "the repair removes the refused command: {output}");
}

#[test]
fn database_beyond_the_default_gets_a_warning() {
    for (db, warns) in [(15, false), (16, true), (255, true)] {
        for command in ["SELECT", "MOVE k", "SWAPDB 0", "COPY k l REPLACE DB"] {
            let bytes = commands(&format!("SET k v; {command} {db}"));
            let (output, succeeds, _) = run_tool(&[], "", &[("x.aof", &bytes)]);
            let warning = format!("`databases {}`", db + 1);
            assert!(succeeds && output.contains(&warning) == warns, "{command}: {output}");
        }
    }
}

#[test]
fn base_with_a_repeated_key_fails_the_check() {
    let base: &[u8] = b"REDIS0010\0\x01k\x01a\0\x01k\x01b\xff\0\0\0\0\0\0\0\0";
    let (output, succeeds, _) = run_tool(&[], "", &[("x.aof", base)]);
    assert!(!succeeds && output.contains("occurs twice"), "{output}");
}
