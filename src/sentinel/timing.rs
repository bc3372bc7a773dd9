//! The sentinel's periods and timeouts, which SENTINEL DEBUG shows and changes.

use crate::base::Millis;

/// Declares the struct, its defaults and the names that SENTINEL DEBUG uses.
macro_rules! timing {
    ($($(#[$doc:meta])* $field:ident = $name:literal, $default:literal;)*) => {
        /// The current values of the sentinel's periods and timeouts.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Timing {
            $($(#[$doc])* pub $field: Millis,)*
        }

        impl Default for Timing {
            fn default() -> Timing {
                Timing { $($field: Millis($default),)* }
            }
        }

        impl Timing {
            /// Every name with its value, in the order of SENTINEL DEBUG's reply.
            #[must_use]
            pub fn all(&self) -> Vec<(&'static str, Millis)> {
                vec![$(($name, self.$field)),*]
            }

            /// The value with this name, compared case-insensitively.
            pub fn find(&mut self, name: &str) -> Option<&mut Millis> {
                $(if name.eq_ignore_ascii_case($name) {
                    return Some(&mut self.$field);
                })*
                None
            }
        }
    };
}

timing! {
    /// The interval between INFO requests. It drops to a second or less while a group needs
    /// attention.
    info_period = "INFO-PERIOD", 10_000;
    ping_period = "PING-PERIOD", 1_000;
    /// The interval at which other sentinels are asked whether a primary is down.
    ask_period = "ASK-PERIOD", 1_000;
    /// The interval between hello messages.
    publish_period = "PUBLISH-PERIOD", 2_000;
    default_down_after = "DEFAULT-DOWN-AFTER", 30_000;
    default_failover_timeout = "DEFAULT-FAILOVER-TIMEOUT", 180_000;
    /// A longer gap between two ticks starts TILT mode.
    tilt_trigger = "TILT-TRIGGER", 2_000;
    /// The duration of TILT mode.
    tilt_period = "TILT-PERIOD", 30_000;
    /// How long a replica may take to report the new primary after REPLICAOF.
    replica_reconf_timeout = "SLAVE-RECONF-TIMEOUT", 10_000;
    /// The minimum age of a connection before it is reopened for being silent.
    min_link_reconnect_period = "MIN-LINK-RECONNECT-PERIOD", 15_000;
    election_timeout = "ELECTION-TIMEOUT", 10_000;
    script_max_runtime = "SCRIPT-MAX-RUNTIME", 60_000;
    script_retry_delay = "SCRIPT-RETRY-DELAY", 30_000;
}
