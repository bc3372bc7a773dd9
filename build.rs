//! The build script, which passes the commit to `redpoll --version` as `REDPOLL_COMMIT`.

use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The commit of the checkout. A source archive has none, even inside another repository.
fn checked_out_commit() -> Option<String> {
    if !Path::new(".git").exists() {
        return None;
    }
    // A debug build keeps the commit of its first build, so that committing causes no rebuild.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
        if Path::new(&reflog).exists() {
            println!("cargo::rerun-if-changed={reflog}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-env-changed=REDPOLL_COMMIT");
    let commit = std::env::var("REDPOLL_COMMIT").ok().or_else(checked_out_commit);
    println!("cargo::rustc-env=REDPOLL_COMMIT={}", commit.as_deref().unwrap_or("00000000"));
}
