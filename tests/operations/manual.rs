//! The recipes of the pages in `docs/operating/`, run as printed. Each section with `sh` blocks
//! runs in an empty directory, in its own network namespace (so all ports are free) and its own PID
//! namespace (so its processes end with it). The tutorial runs as one such recipe.

use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

use support::{Kind, client_libraries, may_unshare};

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

/// The title and the joined `sh` blocks of each section that has any.
fn recipes(page: &str) -> Vec<(&str, String)> {
    let mut sections = vec![("", String::new())];
    let mut open_fence = None;
    for line in page.lines() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            open_fence = open_fence.is_none().then_some(language);
        } else if open_fence == Some("sh") {
            let (_, text) = sections.last_mut().expect("a section");
            text.push_str(line);
            text.push('\n');
        } else if open_fence.is_none() && line.starts_with('#') {
            sections.push((line.trim_start_matches(['#', ' ']), String::new()));
        }
    }
    sections.retain(|(_, text)| !text.is_empty());
    sections
}

/// The recipes of all pages, sorted by their names, which have the form `node.md: One node`.
fn all_recipes() -> Vec<(String, String)> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operating");
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("the manual") {
        let path = entry.expect("an entry").path();
        if path.extension().is_some_and(|extension| extension == "md") {
            let file = path.file_name().expect("a name").to_string_lossy();
            let page = fs::read_to_string(&path).expect("a page");
            for (title, text) in recipes(&page) {
                found.push((format!("{file}: {title}"), text));
            }
        }
    }
    found.sort();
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
#[ignore = "needs namespaces"]
fn every_recipe_of_the_manual_works_as_printed() {
    if !Kind::Redis.is_installed() || !may_unshare("-rnpf") {
        return;
    }
    let mut recipes = all_recipes();
    assert!(recipes.len() >= 12, "{recipes:?}");
    let only = env::var("REDPOLL_RECIPE").unwrap_or_default();
    recipes.retain(|(name, _)| name.to_lowercase().contains(&only));
    assert!(!recipes.is_empty(), "no recipe's name contains {only:?}");
    for (name, recipe) in &recipes {
        if let Err(printed) = run(recipe) {
            panic!("{name}\n{recipe}\n--- printed\n{printed}");
        }
    }
}

#[test]
#[ignore = "needs an idle machine"]
fn tutorial_works_as_printed() {
    support::run_alone();
    let Some(tools) = client_libraries() else { return };
    if !Kind::Redis.is_installed() || !may_unshare("-rnpf") {
        return;
    }
    let check = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/operations/tutorial/check.py");
    if let Err(printed) = run(&format!("'{}/venv/bin/python' '{check}'", tools.display())) {
        panic!("{printed}");
    }
}

/// Delays the creation of the AOF, during which a node accepts no client.
const SLOW_FIRST_AOF: &str = r#"
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
int mkdir(const char *path, mode_t mode) {
    if (strstr(path, "appendonlydir") && access(path, F_OK)) sleep(1);
    return mkdirat(AT_FDCWD, path, mode);
}
"#;

#[test]
#[ignore = "needs namespaces"]
fn cluster_is_created_from_nodes_that_are_still_starting() {
    if !Kind::Redis.is_installed() || !may_unshare("-rnpf") {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let preload = support::preload(directory.path(), SLOW_FIRST_AOF);
    let found = all_recipes().into_iter().find(|(name, _)| name.contains("A cluster by hand"));
    let (_, recipe) = found.expect("the recipe");
    assert_eq!(run(&format!("export '{preload}'\n{recipe}")), Ok(()));
}
