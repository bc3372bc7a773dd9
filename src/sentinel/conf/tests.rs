use super::super::context::{EPOCH_MAX, Environment};
use super::super::{Action, Input, Request, RequesterId};
use super::*;
use crate::base::{Millis, Rng};
use crate::resp::Value;

const ID: &str = "0e6396c7d6514c2af93504905764e8891d8f69a8";

fn environment() -> Environment {
    Environment { port: 26379, own_password: None, is_executable: |path| path.starts_with("/bin") }
}

fn load(text: &str) -> Result<Machine, ConfError> {
    let directives = directives(text.as_bytes())?;
    Machine::load(&directives, environment(), Rng::from_seed(1), Millis(5))
}

#[test]
fn saved_lines_load_in_any_order() {
    let text = format!(
        "port 1\nsentinel known-replica m 10.0.0.2 6380 # the second\n\
         sentinel auth-pass m \"a # b\"\nsentinel config-epoch m 3\nsentinel leader-epoch m 4\n\
         Sentinel MONITOR m 10.0.0.1 6379 2\nsentinel down-after-milliseconds m 5000\n\
         sentinel rename-command m config \"hidden one\"\nsentinel current-epoch 5\n\
         sentinel known-sentinel m 10.0.0.3 26379 {ID}\nsentinel announce-ip 1.2.3.4\n\
         sentinel notification-script m /bin/true\nsentinel resolve-hostnames yes\n\
         sentinel monitor other db-7 6379 1\n"
    );
    let machine = load(&text).expect("valid");
    let lines = machine.lines();
    for line in [
        "sentinel monitor m 10.0.0.1 6379 2",
        "sentinel monitor other db-7 6379 1",
        "sentinel auth-pass m \"a # b\"",
        "sentinel rename-command m CONFIG \"hidden one\"",
        "sentinel known-replica m 10.0.0.2 6380",
        "sentinel current-epoch 5",
    ] {
        assert!(lines.iter().any(|found| found == line), "{line}: {lines:#?}");
    }
    let again = load(&lines.join("\n")).expect("valid");
    assert_eq!(again.lines(), lines);
}

#[test]
fn errors_match_redis_sentinel() {
    let monitor = "sentinel monitor m 127.0.0.1 6379 1\n";
    let cases = [
        ("sentinel foo m 1", "Unrecognized sentinel configuration statement."),
        ("sentinel foo x 1", "No such master with specified name."),
        ("sentinel monitor m 127.0.0.1 6379 1", "Duplicate master name."),
        ("sentinel monitor x 127.0.0.1 6379 0", "Quorum must be 1 or greater."),
        ("sentinel monitor x 127.0.0.1 70000 1", "Invalid port number."),
        ("sentinel monitor x db-1 6379 1", "Can't resolve instance hostname."),
        ("sentinel monitor x 127.0.0.1 6379", "Unrecognized sentinel configuration statement."),
        ("sentinel down-after-milliseconds m 0", "negative or zero time parameter."),
        ("sentinel down-after-milliseconds y 1", "No such master with specified name."),
        ("sentinel myid x", "Malformed Sentinel id in myid option."),
        (
            "sentinel resolve-hostnames x",
            "Please specify yes or no for the resolve-hostnames option.",
        ),
        (
            "sentinel notification-script m /no/such",
            "Notification script seems non existing or non executable.",
        ),
        ("sentinel auth-pass m \"x", "Unbalanced quotes in configuration line"),
        ("sentinel current-epoch 99999999999999999999", "Invalid epoch."),
    ];
    for (line, text) in cases {
        let error = load(&format!("{monitor}{line}\n")).expect_err(line);
        assert_eq!((error.line, &*error.to_string()), (2, text), "{line}");
    }
}

#[test]
fn the_sample_file_is_read() {
    let text = include_str!("../../../configs/sentinel.conf");
    let lines = load(text).expect("valid").lines();
    assert!(lines.iter().any(|line| line == "sentinel monitor mymaster 127.0.0.1 6379 2"));
}

fn rewrite(text: &[u8], lines: &[String]) -> Vec<u8> {
    super::rewrite(text, lines, &[])
}

#[test]
fn rewrite_keeps_comments_and_appends_new_lines() {
    let text = "# mine\nport 26379\nsentinel monitor m 10.0.0.1 6379 2 # the shop's\n\
                sentinel parallel-syncs m 1\nsentinel known-replica m 10.0.0.2 6379\n\
                sentinel down-after-milliseconds gone 5\n# end\n";
    let lines = |primary: &str, replica: &str| {
        vec![
            format!("sentinel myid {ID}"),
            format!("sentinel monitor m {primary} 6379 2"),
            format!("sentinel known-replica m {replica} 6379"),
        ]
    };
    let first = rewrite(text.as_bytes(), &lines("10.0.0.1", "10.0.0.2"));
    let expected = format!(
        "# mine\nport 26379\nsentinel monitor m 10.0.0.1 6379 2 # the shop's\n\
         sentinel parallel-syncs m 1\nsentinel known-replica m 10.0.0.2 6379\n# end\n\n\
         # Written by the sentinel\nsentinel myid {ID}\n"
    );
    assert_eq!(String::from_utf8(first.clone()).expect("text"), expected);
    let second = rewrite(&first, &lines("10.0.0.2", "10.0.0.1"));
    let expected = expected
        .replace("monitor m 10.0.0.1 6379 2 # the shop's", "monitor m 10.0.0.2 6379 2")
        .replace("replica m 10.0.0.2", "replica m 10.0.0.1");
    assert_eq!(String::from_utf8(second.clone()).expect("text"), expected);
    assert_eq!(rewrite(&second, &lines("10.0.0.2", "10.0.0.1")), second, "nothing moves");
    assert_eq!(rewrite(b"", &["sentinel myid x".to_owned()]), format!("{HEAD}x\n").as_bytes());
}

const HEAD: &str = "# Written by the sentinel\nsentinel myid ";

/// Runs a SENTINEL subcommand; whether it succeeded.
fn ask(machine: &mut Machine, args: &[&[u8]]) -> bool {
    let request = Request::Sentinel(args.iter().map(|arg| arg.to_vec()).collect());
    let mut actions = Vec::new();
    machine.step(Millis(5), Input::Request { by: RequesterId(1), request }, &mut actions);
    let is_success =
        |action: &Action| matches!(action, Action::Reply { reply, .. } if reply.error().is_none());
    actions.iter().any(is_success)
}

/// Saves the machine into `text`, and checks that a restart from the result has the same state.
fn save_and_restart(machine: &Machine, text: &[u8], given: &[Directive]) -> Vec<u8> {
    let saved = super::rewrite(text, &machine.lines(), given);
    let shown = saved.escape_ascii();
    let all = [given, &directives(&saved).expect("balanced quotes")].concat();
    let restarted = Machine::load(&all, environment(), Rng::from_seed(2), Millis(5));
    let restarted = restarted.unwrap_or_else(|error| panic!("{error}: {shown}"));
    assert_eq!(restarted.lines(), machine.lines(), "{shown}");
    assert_eq!(super::rewrite(&saved, &machine.lines(), given), saved, "{shown}");
    saved
}

const ODD: &[&[u8]] = &[
    b"",
    b"1",
    b"yes",
    b"4294967295",
    b"1125899906842624",
    b"a b",
    b"#a",
    b"a #b",
    b"\"",
    b"it's",
    b"\\",
    b"a\nsentinel myid x",
    b"\r\0\t",
    b"caf\xc3\xa9",
    b"caf\xe9",
    b"\xf4\x8f\xbf\xbf",
    b"/bin/a \"b\" #\\\xff",
];

#[test]
fn every_option_and_group_name_survives_a_restart_whatever_its_bytes() {
    let mut machine = load("sentinel deny-scripts-reconfig no").expect("valid");
    let mut text = Vec::new();
    let mut accepted = 0;
    for name in ODD {
        assert_eq!(name_bytes(&name_text(name)), *name);
        if !ask(&mut machine, &[b"monitor", name, b"10.0.0.1", b"1", b"1"]) {
            continue;
        }
        let fields = machine.groups.keys().map(|name| Value::bulk(&name_bytes(name)));
        assert_eq!(fields.collect::<Vec<_>>(), [Value::bulk(name)]);
        for value in ODD {
            for option in OPTIONS {
                ask(&mut machine, &[b"set", name, option.name.as_bytes(), value]);
            }
            for option in GlobalOption::at_runtime() {
                ask(&mut machine, &[b"config", b"set", option.name.as_bytes(), value]);
            }
            ask(&mut machine, &[b"set", name, b"rename-command", value, name]);
            text = save_and_restart(&machine, &text, &[]);
        }
        assert!(ask(&mut machine, &[b"remove", name]));
        accepted += 1;
    }
    assert_eq!(accepted, 11, "all names without blanks, commas and control characters");
}

#[test]
fn the_largest_epochs_and_host_names_survive_a_restart() {
    let text = format!(
        "sentinel resolve-hostnames yes\nsentinel monitor m db-1 1 1\n\
         sentinel config-epoch m {}\nsentinel leader-epoch m {}",
        EPOCH_MAX.0 + 1,
        u64::MAX
    );
    let mut machine = load(&text).expect("valid");
    assert_eq!(machine.cx.epoch, EPOCH_MAX);
    assert!(ask(&mut machine, &[b"config", b"set", b"resolve-hostnames", b"no"]));
    save_and_restart(&machine, text.as_bytes(), &[]);
}

#[test]
fn lines_that_start_scripts_generate_are_accepted() {
    let id = "Pod-0_".repeat(7)[..40].to_owned();
    let text = format!(
        "sentinel\nsentinel myid {id}\nsentinel monitor m 10.0.0.1 1 2\n\
         sentinel known-replica m 10.0.0.1 1\nsentinel known-slave m 10.0.0.2 1\n\
         sentinel known-replica m 10.0.0.2 1\nsentinel known-sentinel m 10.0.0.3 2\n\
         sentinel known-sentinel m 10.0.0.4 2 {id}\nsentinel parallel-syncs m 0\n\
         SENTINEL primary-reboot-down-after-period m 7"
    );
    let machine = load(&text).expect("valid");
    let expected = [
        &format!("myid {id}"),
        "current-epoch 0",
        "monitor m 10.0.0.1 1 2",
        "master-reboot-down-after-period m 7",
        "config-epoch m 0",
        "leader-epoch m 0",
        "known-replica m 10.0.0.2 1",
    ];
    assert_eq!(machine.lines(), expected.map(|line| format!("sentinel {line}")));
    save_and_restart(&machine, text.as_bytes(), &[]);
}

#[test]
fn included_options_are_written_only_after_they_have_changed() {
    let included = "sentinel monitor m 10.0.0.1 1 2\nsentinel auth-pass m secret\n\
                    sentinel rename-command m config hidden\nsentinel resolve-hostnames YES\n\
                    sentinel notification-script m /bin/true\nsentinel deny-scripts-reconfig no";
    let mut given = directives(included.as_bytes()).expect("balanced quotes");
    given.iter_mut().for_each(|directive| directive.source = Source::Included);
    let mut machine =
        Machine::load(&given, environment(), Rng::from_seed(1), Millis(5)).expect("valid");
    let mut text = save_and_restart(&machine, b"sentinel auth-pass m overridden\n", &given);
    for copied in ["auth-pass", "hidden", "resolve-hostnames", "script"] {
        assert!(!super::text(&text).contains(copied), "{copied}");
    }
    for change in [
        "set m quorum 3",
        "set m auth-pass other",
        "set m auth-pass ",
        "set m notification-script ",
        "set m rename-command CONFIG config",
        "config set resolve-hostnames no",
    ] {
        assert!(ask(&mut machine, &change.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
        text = save_and_restart(&machine, &text, &given);
    }
}
