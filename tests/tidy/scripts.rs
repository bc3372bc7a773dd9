//! Tests of `scripts/bench`, `scripts/test`, `scripts/check-selections` and the `Dockerfile` that
//! start no server. They are written in Python, like the scripts.

use std::process::Command;

use crate::root;

#[track_caller]
fn run_python(file: &str) {
    let output = Command::new("python3")
        .args(["-B", file])
        .current_dir(root())
        .env("PYTHONPATH", "scripts")
        .output()
        .expect("python3 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn benchmark_covers_the_command_table_and_keeps_results_apart() {
    run_python("tests/tidy/bench_test.py");
}

#[test]
fn test_runner_reports_every_failure_skip_and_retry() {
    run_python("tests/tidy/runner_test.py");
}

#[test]
fn command_that_selects_a_missing_suite_test_or_step_is_found() {
    run_python("tests/tidy/selections_test.py");
}

#[test]
fn dockerfile_copies_what_the_build_needs_and_pins_the_compiler() {
    run_python("tests/tidy/image_test.py");
}
