//! The recipes of `docs/operating/operations.md`, run as printed. Each section with `sh` blocks runs in an
//! empty directory, in its own network namespace (so all ports are free) and its own PID namespace
//! (so its processes end with it).

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

use support::{Kind, may_unshare};

/// Shell setup for every recipe. Error replies fail the recipe, and `redis-cli` waits until a
/// server that was just started has loaded its data.
const PRELUDE: &str = r#"
set -euo pipefail
ip link set lo up
redis-cli() {
    local word last= port=6379 ports=()
    for word in "$@"; do
        [ "$last" != -p ] || port=$word
        [[ $word != 127.0.0.1:* ]] || ports+=("${word##*:}")
        last=$word
    done
    [ ${#ports[@]} != 0 ] || ports=("$port")
    for port in "${ports[@]}"; do
        until [[ $(command redis-cli -p "$port" PING 2>/dev/null) != @(|LOADING*) ]]; do sleep 0.1; done
    done
    command redis-cli -e "$@"
}
"#;

/// The sections, by title: the text of their `sh` blocks.
fn recipes(manual: &str) -> BTreeMap<&str, String> {
    let (mut title, mut is_recipe) = ("", false);
    let mut found: BTreeMap<&str, String> = BTreeMap::new();
    for line in manual.lines() {
        if line.starts_with("## ") || line.starts_with("### ") {
            title = line.trim_start_matches(['#', ' ']);
        } else if line.starts_with("```") {
            is_recipe = line == "```sh";
        } else if is_recipe {
            let text = found.entry(title).or_default();
            text.push_str(line);
            text.push('\n');
        }
    }
    found
}

/// Runs a recipe. On failure, the error holds its output.
fn run(recipe: &str) -> Result<(), String> {
    let directory = tempfile::tempdir().expect("a directory");
    let ours = Path::new(env!("CARGO_BIN_EXE_redpoll")).parent().expect("a directory");
    let path = format!("{}:{}", ours.display(), env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("timeout");
    shell.args(["300", "unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]);
    shell.args(["--mount-proc", "bash", "-c", &format!("{PRELUDE}{recipe}")]);
    shell.current_dir(directory.path()).env("PATH", path).stdin(Stdio::null());
    // Use files, not pipes: background processes would keep a pipe open.
    let log = directory.path().join("printed");
    let printed = fs::File::create(&log).expect("a file");
    shell.stdout(printed.try_clone().expect("a file")).stderr(printed);
    let ended = shell.status().expect("a shell");
    let printed = fs::read_to_string(&log).unwrap_or_default();
    if ended.success() { Ok(()) } else { Err(format!("{ended}\n{printed}")) }
}

#[test]
fn every_recipe_of_the_manual_works_as_printed() {
    if !Kind::Redis.is_installed() || !may_unshare("-rnpf") {
        return;
    }
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operating/operations.md");
    let manual = fs::read_to_string(manual).expect("the manual");
    let recipes = recipes(&manual);
    assert!(recipes.len() >= 7, "{:?}", recipes.keys());
    let only = env::var("REDPOLL_RECIPE").unwrap_or_default();
    for (title, recipe) in recipes.iter().filter(|(title, _)| title.to_lowercase().contains(&only))
    {
        if let Err(printed) = run(recipe) {
            panic!("{title}\n{recipe}\n--- printed\n{printed}");
        }
    }
}
