//! Declarations of the SENTINEL subcommands that report state.
//!
//! The sentinel machine implements them: see `sentinel::admin`.

use super::{ASKED, forward};
use crate::commands::Command;
use crate::spec::{Arg, Arity, CommandSpec, Deprecated};

pub const SENTINEL_CKQUORUM: Command = Command::new(
    CommandSpec {
        name: "sentinel|ckquorum",
        summary: "Check for a Sentinel quorum",
        since: "2.8.4",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_GET_MASTER_ADDR_BY_NAME: Command = Command::new(
    CommandSpec {
        name: "sentinel|get-master-addr-by-name",
        summary: "Get port and address of a master",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_INFO_CACHE: Command = Command::new(
    CommandSpec {
        name: "sentinel|info-cache",
        summary: "Get cached INFO from the instances in the deployment",
        since: "3.2.0",
        complexity: "O(N) where N is the number of instances",
        arity: Arity::AtLeast(3),
        args: &[Arg::string("nodename").multiple()],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_IS_MASTER_DOWN_BY_ADDR: Command = Command::new(
    CommandSpec {
        name: "sentinel|is-master-down-by-addr",
        summary: "Check if a master is down",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::Exact(6),
        args: &[
            Arg::string("ip"),
            Arg::int("port"),
            Arg::int("current-epoch"),
            Arg::string("runid"),
        ],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_MASTER: Command = Command::new(
    CommandSpec {
        name: "sentinel|master",
        summary: "Shows the state of a master",
        since: "2.8.4",
        complexity: "O(1)",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_MASTERS: Command = Command::new(
    CommandSpec {
        name: "sentinel|masters",
        summary: "List the monitored masters",
        since: "2.8.4",
        complexity: "O(N) where N is the number of masters",
        arity: Arity::Exact(2),
        ..ASKED
    },
    forward,
);

pub const SENTINEL_MYID: Command = Command::new(
    CommandSpec {
        name: "sentinel|myid",
        summary: "Get the Sentinel instance ID",
        since: "6.2.0",
        complexity: "O(1)",
        arity: Arity::Exact(2),
        ..ASKED
    },
    forward,
);

pub const SENTINEL_PENDING_SCRIPTS: Command = Command::new(
    CommandSpec {
        name: "sentinel|pending-scripts",
        summary: "Get information about pending scripts",
        since: "2.8.4",
        arity: Arity::Exact(2),
        ..ASKED
    },
    forward,
);

pub const SENTINEL_REPLICAS: Command = Command::new(
    CommandSpec {
        name: "sentinel|replicas",
        summary: "List the monitored replicas",
        since: "5.0.0",
        complexity: "O(N) where N is the number of replicas",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_SENTINELS: Command = Command::new(
    CommandSpec {
        name: "sentinel|sentinels",
        summary: "List the Sentinel instances",
        since: "2.8.4",
        complexity: "O(N) where N is the number of Sentinels",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        ..ASKED
    },
    forward,
);

pub const SENTINEL_SLAVES: Command = Command::new(
    CommandSpec {
        name: "sentinel|slaves",
        summary: "List the monitored slaves",
        since: "2.8.0",
        complexity: "O(N) where N is the number of slaves",
        arity: Arity::Exact(3),
        args: &[Arg::string("master-name")],
        deprecated: Some(Deprecated { since: "5.0.0", replaced_by: "`SENTINEL REPLICAS`" }),
        ..ASKED
    },
    forward,
);

// Valkey's names for the subcommands above.

pub const SENTINEL_GET_PRIMARY_ADDR_BY_NAME: Command = Command::new(
    CommandSpec {
        name: "sentinel|get-primary-addr-by-name",
        since: "8.0.0",
        ..SENTINEL_GET_MASTER_ADDR_BY_NAME.spec
    },
    forward,
);

pub const SENTINEL_IS_PRIMARY_DOWN_BY_ADDR: Command = Command::new(
    CommandSpec {
        name: "sentinel|is-primary-down-by-addr",
        since: "8.0.0",
        ..SENTINEL_IS_MASTER_DOWN_BY_ADDR.spec
    },
    forward,
);

pub const SENTINEL_PRIMARIES: Command = Command::new(
    CommandSpec { name: "sentinel|primaries", since: "8.0.0", ..SENTINEL_MASTERS.spec },
    forward,
);

pub const SENTINEL_PRIMARY: Command = Command::new(
    CommandSpec { name: "sentinel|primary", since: "8.0.0", ..SENTINEL_MASTER.spec },
    forward,
);
