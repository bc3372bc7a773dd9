//! The generator of `docs/reference/commands.md`, the command reference.

use super::{Registered, Table};
use crate::spec::{Arg, ArgFlags, ArgKind, CommandSpec};

const HEAD: &str = "\
# Commands

This page is generated from the declarations in `src/commands/` (`scripts/regen`); do not edit it.

Commands behave as in Redis 8.8, apart from [the general differences](../differences.md) and what
an entry says under **Differs from Redis**.

Commands and arguments that Redis 7.0 lacks are marked **beyond 7.0**, with the Redis or Valkey
version that added them. Options marked **redpoll only** exist in neither, and `COMMAND DOCS` does
not list them. In the syntax, `[ ]` is optional, `|` separates alternatives, and `...` repeats.
";

/// The Redis version that redpoll uses as its compatibility baseline.
const BASE_VERSION: (u32, u32) = (7, 0);

/// The text of `docs/reference/commands.md`.
#[must_use]
pub fn page() -> String {
    let mut commands: Vec<&Registered> = Table::get().all().iter().collect();
    commands.sort_by_key(|command| (command.spec.group.name(), command.spec.name));
    let mut page = HEAD.to_owned();
    let mut group = "";
    for command in commands {
        if command.spec.group.name() != group {
            group = command.spec.group.name();
            page += &format!("\n## {group}\n");
        }
        page += &entry(command);
    }
    page
}

fn entry(command: &Registered) -> String {
    let spec = command.spec;
    let name = spec.name.replace('|', " ").to_uppercase();
    let mut syntax = name.clone();
    for arg in spec.args {
        syntax += &format!(" {}", shown(arg));
    }
    let mut properties = vec![format!("Since {}", spec.since)];
    if is_beyond(spec.since) {
        properties[0] += " (**beyond 7.0**)";
    }
    properties.extend(beyond(spec.args));
    if let Some(old) = spec.deprecated {
        properties.push(format!("deprecated since {}, use {}", old.since, old.replaced_by));
    }
    if !spec.complexity.is_empty() {
        properties.push(spec.complexity.trim_end_matches('.').to_owned());
    }
    properties.extend(flags(command));
    let summary = summary(spec);
    let mut text = format!("\n### {name}\n\n`{syntax}`\n\n{summary} {}.\n", properties.join(". "));
    if !spec.differs.is_empty() {
        text += &format!("\n**Differs from Redis:** {}\n", spec.differs);
    }
    text
}

fn summary(spec: &CommandSpec) -> String {
    let text = spec.summary.trim_end_matches('.');
    if text.is_empty() { String::new() } else { format!("{text}.") }
}

fn flags(command: &Registered) -> Option<String> {
    let names: Vec<&str> = command.flags.names().collect();
    (!names.is_empty()).then(|| format!("Flags: {}", names.join(", ")))
}

fn is_beyond(version: &str) -> bool {
    let mut parts = version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
    let version = (parts.next().unwrap_or(0), parts.next().unwrap_or(0));
    version > BASE_VERSION
}

/// The arguments, at any nesting depth, that Redis 7.0 does not have.
fn beyond(args: &[Arg]) -> Vec<String> {
    let mut found = Vec::new();
    for arg in args {
        if let Some(since) = arg.since.filter(|since| is_beyond(since)) {
            let name = arg.token.unwrap_or(arg.name);
            found.push(format!("{name} since {since} (**beyond 7.0**)"));
        }
        if let Some(description) = arg.extension {
            let name = arg.token.unwrap_or(arg.name);
            found.push(format!("{name} (**redpoll only**) {description}"));
        }
        found.extend(beyond(arg.children));
    }
    found
}

/// Formats an argument for a syntax line.
fn shown(arg: &Arg) -> String {
    let children = |between: &str| arg.children.iter().map(shown).collect::<Vec<_>>().join(between);
    let optional = arg.flags.contains(ArgFlags::OPTIONAL);
    let value = match arg.kind {
        ArgKind::PureToken => arg.token.unwrap_or_default().to_owned(),
        ArgKind::OneOf if optional => children(" | "),
        ArgKind::OneOf => format!("<{}>", children(" | ")),
        ArgKind::Block => children(" "),
        _ => arg.name.to_owned(),
    };
    let token = arg.token.filter(|_| arg.kind != ArgKind::PureToken);
    let with_token = |value: &str| match token {
        Some("") => format!("\"\" {value}"),
        Some(token) => format!("{token} {value}"),
        None => value.to_owned(),
    };
    let once = with_token(&value);
    let all = if arg.flags.contains(ArgFlags::MULTIPLE_TOKEN) {
        format!("{once} [{once} ...]")
    } else if arg.flags.contains(ArgFlags::MULTIPLE) {
        with_token(&format!("{value} [{value} ...]"))
    } else {
        once
    };
    if optional { format!("[{all}]") } else { all }
}

#[cfg(test)]
mod tests {
    use std::{env, fs, path::Path};

    use super::*;
    use crate::engine::testing::Local;

    fn syntax_of(name: &str) -> String {
        let command = Table::get().find_full(name.as_bytes()).expect("a command");
        command.spec.args.iter().map(shown).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn generated_files_are_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/commands.md");
        if env::var_os("REDPOLL_REGEN").is_some() {
            fs::write(&path, page()).expect("a writable tree");
        }
        let in_tree = fs::read_to_string(&path).unwrap_or_default();
        assert!(in_tree == page(), "docs/reference/commands.md is stale: run scripts/regen");
    }

    #[test]
    fn syntax_marks_optional_and_repeated_arguments() {
        assert_eq!(syntax_of("mset"), "key value [key value ...]");
        assert_eq!(syntax_of("lpos"), "key element [RANK rank] [COUNT num-matches] [MAXLEN len]");
        assert_eq!(syntax_of("hpersist"), "key FIELDS numfields field [field ...]");
        assert_eq!(syntax_of("linsert"), "key <BEFORE | AFTER> pivot element");
    }

    #[test]
    fn extensions_are_in_the_reference_but_not_in_command_docs() {
        for name in ["failover", "cluster|failover"] {
            let text = entry(Table::get().find_full(name.as_bytes()).expect("a command"));
            assert!(text.contains("GIVE-UP-DATA]"), "{text}");
            assert!(text.contains("GIVE-UP-DATA (**redpoll only**)"), "{text}");
            let docs = format!("{:?}", Local::default().run(&["COMMAND", "DOCS", name]));
            assert!(docs.contains("FORCE") && !docs.contains("GIVE-UP-DATA"), "{docs}");
        }
    }

    #[test]
    fn a_difference_is_in_the_reference_but_not_in_replies() {
        let command = Table::get().find(b"hlen").expect("a command");
        let differs = command.spec.differs;
        let text = entry(command);
        assert!(text.ends_with(&format!(".\n\n**Differs from Redis:** {differs}\n")), "{text}");
        for subcommand in ["DOCS", "INFO"] {
            let reply = format!("{:?}", Local::default().run(&["COMMAND", subcommand, "hlen"]));
            assert!(reply.contains("hlen") && !reply.contains(differs), "{reply}");
        }
        let text = entry(Table::get().find(b"get").expect("a command"));
        assert!(!text.contains("Differs from Redis"), "{text}");
    }

    #[test]
    fn additions_after_redis_7_0_are_marked() {
        assert!(is_beyond("7.2.0") && is_beyond("9.0.0") && !is_beyond("7.0.15"));
        let marked = entry(Table::get().find(b"delifeq").expect("a command"));
        assert!(marked.contains("Since 9.0.0 (**beyond 7.0**)"), "{marked}");
        let marked = entry(Table::get().find(b"zrank").expect("a command"));
        assert!(marked.contains("WITHSCORE since 7.2.0 (**beyond 7.0**)"), "{marked}");
    }
}
