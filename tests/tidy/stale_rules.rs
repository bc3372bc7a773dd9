//! A check of the rules themselves: a rename must not disable one unnoticed.

use std::fs;

use crate::{ENGINE, NOT_IN_COMMANDS, repository_files, root};

#[test]
fn rules_name_existing_modules_and_functions() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap();
    let engine = read("src/engine/mod.rs");
    for module in ENGINE {
        assert!(engine.contains(&format!("mod {module};")), "the engine has no module {module}");
    }
    let sources = repository_files().into_iter().filter(|file| file.starts_with("src/"));
    let code: String = sources.filter(|file| file.ends_with(".rs")).map(|it| read(&it)).collect();
    for call in NOT_IN_COMMANDS {
        assert!(code.contains(&format!("{call}(")), "nothing calls {call}");
    }
}
