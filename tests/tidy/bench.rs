//! Tests of `scripts/bench` that start no server. They are written in Python, like the script.

use std::process::Command;

use crate::root;

#[test]
fn benchmark_covers_the_command_table_and_keeps_results_apart() {
    let output = Command::new("python3")
        .args(["-B", "tests/tidy/bench_test.py"])
        .current_dir(root())
        .env("PYTHONPATH", "scripts")
        .output()
        .expect("python3 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
