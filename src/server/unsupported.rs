//! Rejection of settings for unsupported features. A node that ignored them could lose data or
//! admit clients against its operator's intent.

use crate::config::kind::ShutdownOn;
use crate::config::table::{CertificateUser, LogFormat};
use crate::config::{Settings, TABLE};
use crate::spec::config::ConfigFlags;
use crate::spec::event::EventClass;

/// An unsupported setting, and the reason.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub(super) struct Unsupported {
    pub setting: &'static str,
    pub reason: &'static str,
}

/// A setting's name, a test of whether it requests the feature, and the reason for rejecting it.
type Rule = (&'static str, fn(&Settings) -> bool, &'static str);

const RULES: &[Rule] = &[
    (
        "replicaof",
        |s| s.replicaof.is_some() && s.cluster_enabled,
        "replicaof directive not allowed in cluster mode",
    ),
    ("tls-port", |s| s.tls_port != 0, NO_TLS),
    ("tls-cluster", |s| s.tls_cluster, NO_TLS),
    ("tls-replication", |s| s.tls_replication, NO_TLS),
    ("tls-auth-clients-user", |s| s.tls_auth_clients_user != CertificateUser::Off, NO_TLS),
    ("cluster-bus-port-protected-mode", |s| s.cluster_bus_port_protected_mode, NO_TLS),
    (
        "cluster-databases",
        |s| s.cluster_databases > 1 && s.cluster_enabled,
        "a cluster has only database 0: move the keys of the others there, then set it to 1",
    ),
    ("cluster-announce-client-ipv4", |s| !s.cluster_announce_client_ipv4.is_empty(), ONE_ADDRESS),
    ("cluster-announce-client-ipv6", |s| !s.cluster_announce_client_ipv6.is_empty(), ONE_ADDRESS),
    ("cluster-announce-client-port", |s| s.cluster_announce_client_port != 0, ONE_ADDRESS),
    ("cluster-announce-client-tls-port", |s| s.cluster_announce_client_tls_port != 0, ONE_ADDRESS),
];

/// Values that are accepted with a warning, although a part of what they ask for is missing.
const PARTLY_FOLLOWED: &[Rule] = &[
    (
        "notify-keyspace-events",
        |s| s.notify_keyspace_events.intersects(EventClass::UNPUBLISHED),
        "the events of o, c, S, T, I and V are not published",
    ),
    ("shutdown-on-sigterm", |s| s.shutdown_on_sigterm.contains(ShutdownOn::FAILOVER), NO_FAILOVER),
    ("shutdown-on-sigint", |s| s.shutdown_on_sigint.contains(ShutdownOn::FAILOVER), NO_FAILOVER),
    ("log-format", |s| s.log_format == LogFormat::Logfmt, "logfmt is written as text"),
];

const NO_FAILOVER: &str = "a signal starts no failover: run CLUSTER FAILOVER on a replica first";
const NO_TLS: &str = "there is no TLS in this version";
const ONE_ADDRESS: &str =
    "the same address is announced to clients and nodes, see cluster-announce-ip";

/// Rejects unsupported features that `settings` request, unless `before` already did.
///
/// # Errors
/// The first such setting.
pub(super) fn check(settings: &Settings, before: Option<&Settings>) -> Result<(), Unsupported> {
    let asked = |(_, asks, _): &&Rule| asks(settings) && !before.is_some_and(asks);
    match RULES.iter().find(asked) {
        Some(&(setting, _, reason)) => Err(Unsupported { setting, reason }),
        None => Ok(()),
    }
}

/// Logs the values that are followed only in part, unless `before` had them already.
pub(super) fn warn_of_partial_effect(settings: &Settings, before: Option<&Settings>) {
    for (setting, asks, reason) in PARTLY_FOLLOWED {
        if asks(settings) && !before.is_some_and(asks) {
            tracing::warn!("{setting}: {reason}");
        }
    }
}

/// Logs the settings that were given but have no effect in redpoll.
pub(super) fn log_ineffective(settings: &Settings) {
    warn_of_partial_effect(settings, None);
    let defaults = Settings::default();
    let given = TABLE.iter().filter(|setting| {
        setting.spec.flags.contains(ConfigFlags::NO_EFFECT) && !setting.is_same(settings, &defaults)
    });
    let names: Vec<&str> = given.map(|setting| setting.spec.name).collect();
    if !names.is_empty() {
        tracing::info!(settings = %names.join(" "), "settings without effect");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Caller;

    #[test]
    fn unsupported_setting_is_rejected_by_name() {
        assert_eq!(check(&Settings::default(), None), Ok(()));
        let settings = Settings { tls_port: 1, ..Settings::default() };
        assert_eq!(check(&settings, None).map_err(|refusal| refusal.setting), Err("tls-port"));
        assert_eq!(check(&settings, Some(&settings)), Ok(()));
    }

    /// Every setting that turns encryption on must be rejected. A new one needs a rule or an entry
    /// here.
    #[test]
    fn no_setting_promises_tls() {
        // These configure TLS without turning it on.
        let details = ["tls-prefer-server-ciphers", "tls-session-caching"];
        for setting in TABLE.iter().filter(|setting| setting.spec.name.starts_with("tls-")) {
            let mut settings = Settings::default();
            let name = setting.spec.name.as_bytes();
            let is_switch = settings.set(&[(name, b"yes")], Caller::Local).is_ok()
                && setting.show(&settings) == b"yes"
                && setting.describe() == "`yes` or `no`";
            if is_switch && !details.contains(&setting.spec.name) {
                let refusal = check(&settings, None).expect_err(setting.spec.name);
                assert_eq!(refusal.setting, setting.spec.name);
            }
        }
    }
}
