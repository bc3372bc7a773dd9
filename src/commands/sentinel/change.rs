//! Declarations of the SENTINEL subcommands that change the monitored primaries and their settings.
//!
//! The sentinel machine implements them: see `sentinel::admin`.

use super::{ASKED, forward};
use crate::commands::Command;
use crate::spec::{Arg, ArgKind, Arity, CommandSpec};

pub const SENTINEL_CONFIG: Command = Command::new(
    CommandSpec {
        name: "sentinel|config",
        summary: "Configure Sentinel",
        since: "6.2.0",
        complexity: "O(1)",
        arity: Arity::AtLeast(3),
        args: &[Arg::one_of(
            "set_or_get",
            &[
                Arg::block("set_param_value", &[Arg::string("parameter"), Arg::string("value")])
                    .token("SET")
                    .multiple(),
                Arg::string("parameter").token("GET").multiple(),
            ],
        )],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_DEBUG: Command = Command::new(
    CommandSpec {
        name: "sentinel|debug",
        summary: "List or update the current configurable parameters",
        since: "7.0.0",
        complexity: "O(N) where N is the number of configurable parameters",
        arity: Arity::AtLeast(2),
        args: &[Arg::block("parameter_value", &[Arg::string("parameter"), Arg::string("value")])
            .multiple()],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_FAILOVER: Command = Command::new(
    CommandSpec {
        name: "sentinel|failover",
        summary: "Force a failover",
        since: "2.8.4",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_FLUSHCONFIG: Command = Command::new(
    CommandSpec {
        name: "sentinel|flushconfig",
        summary: "Rewrite configuration file",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::Exact(2),
        ..ASKED
    },
    forward,
);

pub const SENTINEL_MONITOR: Command = Command::new(
    CommandSpec {
        name: "sentinel|monitor",
        summary: "Start monitoring",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::Exact(6),
        args: &[Arg::string("name"), Arg::string("ip"), Arg::int("port"), Arg::int("quorum")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_REMOVE: Command = Command::new(
    CommandSpec {
        name: "sentinel|remove",
        summary: "Stop monitoring",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_RESET: Command = Command::new(
    CommandSpec {
        name: "sentinel|reset",
        summary: "Reset masters by name pattern",
        since: "2.8.4",
        complexity: "O(N) where N is the number of monitored masters",
        arity: Arity::Exact(3),
        args: &[Arg::new("pattern", ArgKind::Pattern)],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_SET: Command = Command::new(
    CommandSpec {
        name: "sentinel|set",
        summary: "Change the configuration of a monitored master",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::AtLeast(5),
        args: &[
            Arg::string("master-name"),
            Arg::block("option_value", &[Arg::string("option"), Arg::string("value")]).multiple(),
        ],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_SIMULATE_FAILURE: Command = Command::new(
    CommandSpec {
        name: "sentinel|simulate-failure",
        summary: "Simulate failover scenarios",
        since: "3.2.0",
        arity: Arity::AtLeast(3),
        args: &[Arg::one_of(
            "mode",
            &[
                Arg::pure_token("crash-after-election", "CRASH-AFTER-ELECTION"),
                Arg::pure_token("crash-after-promotion", "CRASH-AFTER-PROMOTION"),
                Arg::pure_token("help", "HELP"),
            ],
        )
        .optional()
        .multiple()],
        ..ASKED
    },
    forward,
);
