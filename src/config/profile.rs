//! The defaults that depend on other settings, above all on `profile`.
//!
//! They are applied once, after all directives have been read, to the settings that no directive
//! has named. So the position of the `profile` line does not matter. A later CONFIG SET of a
//! setting such as `cluster-single-shard` changes nothing else, and CONFIG REWRITE then writes the
//! values that are no longer defaults.

use super::deployment::Deployment;
use super::kind::{Choices, Source, choices};
use super::{Setting, Settings};

choices! {
    /// A named set of defaults.
    pub enum Profile {
        None = "none",
        Cache = "cache" | "cache-v2",
    }
}

/// A setting's name and value.
type Directive = (&'static str, String);

/// The defaults of a cache that depend on no other setting.
const CACHE: [(&str, &str); 13] = [
    ("maxmemory", "75%"),
    ("maxmemory-policy", "allkeys-adaptive"),
    ("cluster-require-full-coverage", "no"),
    ("gateway-local-reads", "yes"),
    ("gateway-outage-timeout", ""),
    ("gateway-split-transactions", "yes"),
    ("gateway-stepwise", "yes"),
    ("save", ""),
    ("repl-diskless-load", "flushdb"),
    ("repl-diskless-sync-delay", "0"),
    ("shutdown-on-sigterm", "failover"),
    ("cluster-node-timeout", "2000"),
    ("key-sampling", "yes"),
];

/// The fewest databases that a sharded cache serves by default.
const CACHE_DATABASES_MIN: u32 = 16;

impl Settings {
    /// Gives the dependent defaults to all settings except the `explicit` ones.
    pub(super) fn apply_profile(&mut self, explicit: &[&'static Setting]) {
        // The second pass corrects the defaults that depend on other defaults. For example, the
        // built-in save points are no request for persistence.
        for _ in 0..2 {
            self.set_defaults(self.dependent_defaults(), explicit);
        }
    }

    /// The value that each setting would have without its directive, if the node started with its
    /// other settings as they are now.
    #[must_use]
    pub fn defaults(&self) -> Settings {
        let mut defaults = Settings::default();
        defaults.set_defaults(self.dependent_defaults(), &[]);
        defaults
    }

    /// The profile's name for the server log, if the node has a profile.
    #[must_use]
    pub fn profile_name(&self) -> Option<&'static str> {
        (self.profile != Profile::None).then(|| self.profile.keyword())
    }

    /// The defaults that differ from the declared ones, as names and values.
    fn dependent_defaults(&self) -> Vec<Directive> {
        let mut directives = match self.profile {
            Profile::None => Vec::new(),
            Profile::Cache => self.cache_directives(),
        };
        if self.cluster_single_shard {
            // A library that detects a cluster refuses requests that a single shard would serve.
            directives.push(("gateway-cluster-commands", "no".to_owned()));
        }
        directives
    }

    fn cache_directives(&self) -> Vec<Directive> {
        let mut directives = Vec::from(CACHE.map(|(name, value)| (name, value.to_owned())));
        let databases = self.databases.max(CACHE_DATABASES_MIN);
        directives.push(("cluster-databases", databases.to_string()));
        let is_single_shard = self.cluster_single_shard && self.has_autopilot();
        if is_single_shard {
            directives.push(("min-replicas-to-ack", Deployment::acks_on_one_shard(0).to_string()));
        }
        let is_durable = self.min_replicas_to_ack > 0 && !is_single_shard;
        let gives_up = if self.has_persistence() || is_durable { "no" } else { "yes" };
        directives.push(("autopilot-give-up-lost", gives_up.to_owned()));
        directives
    }

    fn set_defaults(&mut self, directives: Vec<Directive>, explicit: &[&'static Setting]) {
        for (name, value) in directives {
            let setting = Setting::find(name.as_bytes()).expect("a profile names only settings");
            if !explicit.contains(&setting) {
                let result = setting.read(self, &[value.as_bytes()], Source::FirstLine);
                result.expect("a profile has only valid values");
            }
        }
    }
}
