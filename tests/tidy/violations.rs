//! Tests that feed each rule a violation.

use super::{Source, check, check_words};

pub fn rules_broken(path: &str, text: &str) -> Vec<&'static str> {
    check(&Source::new(path, text)).into_iter().map(|breach| breach.rule).collect()
}

#[test]
fn imports_of_the_same_or_a_higher_layer_are_found() {
    let broken = |text| rules_broken("src/cluster/machine.rs", text);
    assert_eq!(broken("use crate::base::Slot;\nuse crate::keyspace::Key;"), [""; 0]);
    assert_eq!(broken("use super::machine::Machine;"), [""; 0]);
    assert_eq!(broken("use crate::server::Clock;"), ["layers"]);
    assert_eq!(broken("use crate::sentinel::Quorum;"), ["layers"]);
    assert_eq!(broken("use super::super::engine::Batch;"), ["layers"]);
    assert_eq!(broken("use crate::{\n    base::{Slot, engine},\n    engine::X,\n};"), ["layers"]);
    assert_eq!(broken("fn f() { crate::commands::run() }"), ["layers"]);
    assert_eq!(broken("#[cfg(test)]\nmod tests {\n    use crate::server::Clock;\n}"), [""; 0]);
    assert_eq!(rules_broken("src/unheard/mod.rs", ""), ["layers"]);
}

#[test]
fn imports_against_the_order_of_the_engine_are_found() {
    let broken = |text| rules_broken("src/engine/serve.rs", text);
    assert_eq!(broken("use super::stage::{self, Locks};\nuse super::Clock;"), [""; 0]);
    assert_eq!(broken("use super::batch::run;"), ["engine"]);
    assert_eq!(broken("use crate::engine::{stage, turn};"), ["engine"]);
    let deeper = |text| rules_broken("src/engine/batch/steps.rs", text);
    assert_eq!(deeper("use super::turn;\nuse crate::engine::serve;"), [""; 0]);
    assert_eq!(deeper("use crate::engine::turn::Progress;"), ["engine"]);
}

#[test]
fn long_lines_are_found() {
    assert_eq!(rules_broken("src/base/a.rs", &format!("//{}", "é".repeat(98))), [""; 0]);
    assert_eq!(rules_broken("src/base/a.rs", &format!("//{}", "é".repeat(99))), ["line length"]);
}

#[test]
fn banned_calls_are_found_in_code_only() {
    let broken = |text| rules_broken("src/types/set.rs", text);
    assert_eq!(broken("let t = Instant::now();"), ["banned call"]);
    assert_eq!(broken("let m = HashMap::new();"), ["banned call"]);
    assert_eq!(broken("let r = fastrand::u64(..);"), ["banned call"]);
    assert_eq!(broken("// Instant::now\nlet a = \"thread_rng\"; let b = r#\"todo!\"#;"), [""; 0]);
    assert_eq!(broken("let a = '\"'; todo!(); let b = '\"';"), ["unfinished"]);
    assert_eq!(broken("unsafe { f() }"), ["unsafe"]);
    assert_eq!(rules_broken("src/keyspace/entry/mod.rs", "unsafe { f() }"), [""; 0]);
    assert_eq!(rules_broken("src/engine/clock.rs", "Instant::now()"), [""; 0]);
    assert_eq!(rules_broken("tests/cluster/mod.rs", "thread::sleep(x)"), ["sleep"]);
    assert_eq!(rules_broken("tests/support/src/wait.rs", "thread::sleep(x)"), [""; 0]);
}

#[test]
fn sockets_outside_the_transport_are_found() {
    let broken = |path| rules_broken(path, "use tokio::net::{TcpSocket, UnixListener};");
    assert_eq!(broken("src/server/migrate_client.rs"), ["socket", "socket"]);
    assert_eq!(broken("src/server/net/dial.rs"), [""; 0]);
    assert_eq!(broken("tests/config/mod.rs"), [""; 0]);
    let in_test = "#[cfg(test)]\nmod tests {\n    use std::net::TcpListener;\n}";
    assert_eq!(rules_broken("src/server/migrate_client.rs", in_test), [""; 0]);
}

#[test]
fn reading_the_inputs_of_the_deployment_elsewhere_is_found() {
    let broken = |text| rules_broken("src/server/boot.rs", text);
    assert_eq!(broken("if settings.profile != Profile::None {}"), ["deployment"]);
    assert_eq!(broken("let gives_up = cx.settings.autopilot_give_up_lost;"), ["deployment"]);
    let in_script = |text| rules_broken("src/commands/scripting/eval.rs", text);
    assert_eq!(in_script("known.profile.is_quick()"), [""; 0]);
    assert_eq!(in_script("cx.settings.profile"), ["deployment"]);
    assert_eq!(rules_broken("src/config/deployment.rs", "self.autopilot_give_up_lost"), [""; 0]);
}

#[test]
fn test_of_a_commands_name_is_found() {
    let broken = |text| rules_broken("src/gateway/plan/keys.rs", text);
    for text in [
        r#"if command.spec.name != "keys" {}"#,
        r#"matches!(command.spec.name, "eval" | "evalsha")"#,
        "let kind = match spec.subcommand() {",
    ] {
        assert_eq!(broken(text), ["command-name"], "{text}");
    }
    assert_eq!(broken("all.find(|it| it.spec.name == name)"), [""; 0]);
    assert_eq!(broken(r#"setting.spec.name == "user""#), [""; 0]);
}

#[test]
fn forbidden_text_is_found() {
    let marks = |text| check_words("docs/a.md", text).len();
    assert_eq!(marks(concat!("// FIX", "ME: later")), 1);
    assert_eq!(marks(concat!("see /wo", "rk/notes")), 1);
    assert_eq!(marks(concat!("AXX", "XB and mktemp a.XX", "XXXX")), 0);
}
