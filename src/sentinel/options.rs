//! Sentinel options, global and per group. Each is declared once for the configuration file,
//! SENTINEL SET and SENTINEL CONFIG.

use std::collections::BTreeMap;

use crate::base::Millis;
use crate::config::kind::{Choice, Choices, Kind, Source};
use crate::config::table::LogLevel;

/// Settings of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// How long an instance may be unresponsive before this sentinel marks it SDOWN.
    pub down_after: Millis,
    pub failover_timeout: Millis,
    /// How many replicas change to a new primary at the same time.
    pub parallel_syncs: u32,
    pub notification_script: Vec<u8>,
    pub client_reconfig_script: Vec<u8>,
    pub auth_pass: Vec<u8>,
    pub auth_user: Vec<u8>,
    /// How long a restarted primary may take to load its data. Zero means no limit.
    pub reboot_down_after: Millis,
    /// The renamed commands of the instances, by their original names in upper case.
    pub renamed: BTreeMap<String, Vec<u8>>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            down_after: Millis::from_secs(30),
            failover_timeout: Millis::from_secs(180),
            parallel_syncs: 1,
            notification_script: Vec::new(),
            client_reconfig_script: Vec::new(),
            auth_pass: Vec::new(),
            auth_user: Vec::new(),
            reboot_down_after: Millis::ZERO,
            renamed: BTreeMap::new(),
        }
    }
}

impl Options {
    /// The name of a command on the group's instances.
    pub fn name_of(&self, command: &str) -> Vec<u8> {
        self.renamed.get(command).cloned().unwrap_or_else(|| command.as_bytes().to_vec())
    }
}

/// The special handling that an option needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OptionKind {
    Plain,
    /// A user name or password. A change reconnects to the servers.
    Credential,
    /// The path of a script, with the prefix of its error messages.
    Script(&'static str),
}

/// One option of a group.
pub(super) struct GroupOption {
    pub name: &'static str,
    pub sort: OptionKind,
    /// The error text for an invalid value in the configuration file.
    pub wrong: &'static str,
    pub read: fn(&mut Options, &[u8]) -> Option<()>,
    pub show: fn(&Options) -> Vec<u8>,
}

const NOT_POSITIVE: &str = "negative or zero time parameter.";

fn number<N: std::str::FromStr + PartialOrd>(text: &[u8], least: N) -> Option<N> {
    let number = std::str::from_utf8(text).ok()?.parse().ok()?;
    (number >= least).then_some(number)
}

/// Parses a duration. The limit of about 35,000 years keeps sums of durations from overflowing.
fn span(text: &[u8], least: u64) -> Option<Millis> {
    const LONGEST: u64 = 1 << 50;
    number(text, least).filter(|span| *span <= LONGEST).map(Millis)
}

fn put(place: &mut Vec<u8>, value: &[u8]) -> Option<()> {
    value.clone_into(place);
    Some(())
}

fn shown(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

pub(super) const OPTIONS: &[GroupOption] = &[
    GroupOption {
        name: "down-after-milliseconds",
        sort: OptionKind::Plain,
        wrong: NOT_POSITIVE,
        read: |options, value| span(value, 1).map(|span| options.down_after = span),
        show: |options| shown(options.down_after),
    },
    GroupOption {
        name: "failover-timeout",
        sort: OptionKind::Plain,
        wrong: NOT_POSITIVE,
        read: |options, value| span(value, 1).map(|span| options.failover_timeout = span),
        show: |options| shown(options.failover_timeout),
    },
    GroupOption {
        name: "parallel-syncs",
        sort: OptionKind::Plain,
        wrong: "parallel-syncs must be 1 or greater.",
        read: |options, value| number(value, 1).map(|number| options.parallel_syncs = number),
        show: |options| shown(options.parallel_syncs),
    },
    GroupOption {
        name: "notification-script",
        sort: OptionKind::Script("Notification"),
        wrong: "",
        read: |options, value| put(&mut options.notification_script, value),
        show: |options| options.notification_script.clone(),
    },
    GroupOption {
        name: "client-reconfig-script",
        sort: OptionKind::Script("Client reconfiguration"),
        wrong: "",
        read: |options, value| put(&mut options.client_reconfig_script, value),
        show: |options| options.client_reconfig_script.clone(),
    },
    GroupOption {
        name: "auth-pass",
        sort: OptionKind::Credential,
        wrong: "",
        read: |options, value| put(&mut options.auth_pass, value),
        show: |options| options.auth_pass.clone(),
    },
    GroupOption {
        name: "auth-user",
        sort: OptionKind::Credential,
        wrong: "",
        read: |options, value| put(&mut options.auth_user, value),
        show: |options| options.auth_user.clone(),
    },
    GroupOption {
        name: "master-reboot-down-after-period",
        sort: OptionKind::Plain,
        wrong: "negative time parameter.",
        read: |options, value| span(value, 0).map(|span| options.reboot_down_after = span),
        show: |options| shown(options.reboot_down_after),
    },
];

impl GroupOption {
    pub fn find(name: &[u8]) -> Option<&'static GroupOption> {
        let is_valkey_name = name.eq_ignore_ascii_case(b"primary-reboot-down-after-period");
        let name = if is_valkey_name { b"master-reboot-down-after-period" } else { name };
        OPTIONS.iter().find(|option| option.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

/// Records the instances' name for a command. Renaming a command to itself removes the entry.
pub(super) fn rename(options: &mut Options, command: &[u8], name: &[u8]) {
    let command = String::from_utf8_lossy(command).to_ascii_uppercase();
    if command.as_bytes().eq_ignore_ascii_case(name) {
        options.renamed.remove(&command);
    } else {
        options.renamed.insert(command, name.to_vec());
    }
}

/// Settings of the whole sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Globals {
    pub resolve_hostnames: bool,
    /// Announce host names instead of IP addresses to clients, sentinels and replicas.
    pub announce_hostnames: bool,
    /// The IP address in hellos. If empty, the connection's local address is used.
    pub announce_ip: Vec<u8>,
    /// The port in hellos. If 0, the listening port is used.
    pub announce_port: u16,
    pub sentinel_user: Vec<u8>,
    pub sentinel_pass: Vec<u8>,
    /// SENTINEL SET may not change scripts.
    pub deny_scripts_reconfig: bool,
    /// The process setting `loglevel`, which the driver applies and saves.
    pub log_level: LogLevel,
}

impl Default for Globals {
    fn default() -> Globals {
        Globals {
            resolve_hostnames: false,
            announce_hostnames: false,
            announce_ip: Vec::new(),
            announce_port: 0,
            sentinel_user: Vec::new(),
            sentinel_pass: Vec::new(),
            deny_scripts_reconfig: true,
            log_level: LogLevel::Notice,
        }
    }
}

/// Where a setting of the whole sentinel can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// In a `sentinel` line of the file only.
    File,
    /// With SENTINEL CONFIG only.
    Command,
    Both,
}

/// One setting of the whole sentinel.
pub(super) struct GlobalOption {
    pub name: &'static str,
    pub scope: Scope,
    pub read: fn(&mut Globals, &[u8]) -> Option<()>,
    pub show: fn(&Globals) -> Vec<u8>,
}

fn yes_or_no(text: &[u8]) -> Option<bool> {
    let is = |arg: &str| text.eq_ignore_ascii_case(arg.as_bytes());
    (is("yes") || is("no")).then(|| is("yes"))
}

fn shown_bool(value: bool) -> Vec<u8> {
    if value { b"yes".to_vec() } else { b"no".to_vec() }
}

/// Whether the text can be a field of a comma-separated hello and a token in a file.
pub(super) fn is_plain(text: &[u8]) -> bool {
    text.is_ascii() && !text.iter().any(|byte| *byte <= b' ' || matches!(byte, b',' | 0x7f))
}

const GLOBALS: &[GlobalOption] = &[
    GlobalOption {
        name: "resolve-hostnames",
        scope: Scope::Both,
        read: |globals, value| yes_or_no(value).map(|yes| globals.resolve_hostnames = yes),
        show: |globals| shown_bool(globals.resolve_hostnames),
    },
    GlobalOption {
        name: "announce-hostnames",
        scope: Scope::Both,
        read: |globals, value| yes_or_no(value).map(|yes| globals.announce_hostnames = yes),
        show: |globals| shown_bool(globals.announce_hostnames),
    },
    GlobalOption {
        name: "announce-ip",
        scope: Scope::Both,
        read: |globals, value| is_plain(value).then(|| globals.announce_ip = value.to_vec()),
        show: |globals| globals.announce_ip.clone(),
    },
    GlobalOption {
        name: "announce-port",
        scope: Scope::Both,
        read: |globals, value| number(value, 0).map(|port| globals.announce_port = port),
        show: |globals| shown(globals.announce_port),
    },
    GlobalOption {
        name: "sentinel-user",
        scope: Scope::Both,
        read: |globals, value| put(&mut globals.sentinel_user, value),
        show: |globals| globals.sentinel_user.clone(),
    },
    GlobalOption {
        name: "sentinel-pass",
        scope: Scope::Both,
        read: |globals, value| put(&mut globals.sentinel_pass, value),
        show: |globals| globals.sentinel_pass.clone(),
    },
    GlobalOption {
        name: "deny-scripts-reconfig",
        scope: Scope::File,
        read: |globals, value| yes_or_no(value).map(|yes| globals.deny_scripts_reconfig = yes),
        show: |globals| shown_bool(globals.deny_scripts_reconfig),
    },
    GlobalOption {
        name: "loglevel",
        scope: Scope::Command,
        read: |globals, value| {
            Choice.update(&[value], &mut globals.log_level, Source::Runtime).ok()
        },
        show: |globals| globals.log_level.keyword().into(),
    },
];

impl GlobalOption {
    /// The options that have a `sentinel` line in the file.
    pub fn in_file() -> impl Iterator<Item = &'static GlobalOption> {
        GLOBALS.iter().filter(|option| option.scope != Scope::Command)
    }

    /// The options of SENTINEL CONFIG.
    pub fn at_runtime() -> impl Iterator<Item = &'static GlobalOption> {
        GLOBALS.iter().filter(|option| option.scope != Scope::File)
    }

    pub fn is_called(&self, name: &[u8]) -> bool {
        self.name.as_bytes().eq_ignore_ascii_case(name)
    }

    /// The option that a `sentinel` line names.
    pub fn find(name: &[u8]) -> Option<&'static GlobalOption> {
        GlobalOption::in_file().find(|option| option.is_called(name))
    }
}
