//! A node's deployment, and the rules that depend on it.
//!
//! Only this module and `profile` read the settings `profile` and `autopilot-give-up-lost`, which
//! `tests/tidy` enforces. Other code asks [`Deployment`] for a rule by its name.
//! `docs/internals/deployments.md` has the table of those rules.

use super::kind::{Choices, ShutdownOn, choices};
use super::{Profile, Settings};

choices! {
    /// The kind of a deployment. Its keyword is INFO's `deployment`.
    pub enum Kind {
        Node = "node",
        PlainCluster = "plain-cluster",
        ShardedCache = "sharded-cache",
        SingleShardCache = "single-shard-cache",
        Durable = "durable",
    }
}

impl Kind {
    /// The kind with this keyword.
    #[must_use]
    pub fn named(keyword: &str) -> Option<Kind> {
        Kind::KEYWORDS.iter().find(|(known, _)| *known == keyword).map(|(_, kind)| *kind)
    }
}

/// The settings from which a deployment follows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inputs {
    pub is_cluster: bool,
    pub has_autopilot: bool,
    pub has_profile: bool,
    /// `autopilot-give-up-lost`, whether or not it is in force.
    pub asks_to_give_up: bool,
    /// The node has an AOF or save points.
    pub writes_data_files: bool,
    /// `cluster-single-shard`.
    pub is_single_shard: bool,
    /// `autopilot-shards` is 1. Without `cluster-single-shard`, a shrink is in progress.
    pub wants_one_shard: bool,
    /// `min-replicas-to-ack`.
    pub acks: u32,
}

impl Inputs {
    /// Whether another setting keeps the data that `autopilot-give-up-lost` would give up.
    fn keeps_data(self) -> bool {
        self.writes_data_files || (self.acks > 0 && !self.is_single_shard)
    }
}

/// The deployment that a node's settings describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deployment {
    pub kind: Kind,
    /// The number of replicas that must have a write before it is acknowledged.
    pub acks: u32,
    /// Whether the autopilot may give up a shard's data to serve again. Only a cache's may.
    pub gives_up_data: bool,
}

impl Deployment {
    pub const PLAIN_CLUSTER: Deployment = Deployment::of_cluster(0, false);
    /// The recommended sharded cache.
    pub const SHARDED_CACHE: Deployment = Deployment::of_cluster(0, true);

    #[must_use]
    pub fn of(inputs: Inputs) -> Deployment {
        let Inputs { acks, has_autopilot, .. } = inputs;
        // A shared `autopilot-give-up-lost` has no effect on a node whose own settings conflict
        // with it. A shrink to one shard suspends it too, but the cluster remains a cache.
        let would_give_up = inputs.asks_to_give_up && has_autopilot && !inputs.writes_data_files;
        let gives_up_data = would_give_up && !inputs.keeps_data();
        let is_cache = inputs.has_profile || would_give_up;
        let has_one_shard = inputs.is_single_shard || inputs.wants_one_shard;
        let kind = match acks {
            1.. if is_cache && has_one_shard => Kind::SingleShardCache,
            1.. => Kind::Durable,
            0 if !inputs.is_cluster && !has_autopilot => Kind::Node,
            0 if !is_cache => Kind::PlainCluster,
            0 if inputs.is_single_shard && !has_autopilot => Kind::SingleShardCache,
            0 => Kind::ShardedCache,
        };
        Deployment { kind, acks, gives_up_data }
    }

    /// The deployment of a cluster without a profile, for a caller that knows only these values.
    #[must_use]
    pub const fn of_cluster(acks: u32, gives_up_data: bool) -> Deployment {
        let kind = match (acks, gives_up_data) {
            (0, false) => Kind::PlainCluster,
            (0, true) => Kind::ShardedCache,
            (1.., false) => Kind::Durable,
            (1.., true) => Kind::SingleShardCache,
        };
        Deployment { kind, acks, gives_up_data }
    }

    /// The acknowledgements of a cache on one shard under the autopilot, given those it has. One
    /// shard can fail over only by its members' votes, so it needs at least one.
    #[must_use]
    pub fn acks_on_one_shard(acks: u32) -> u32 {
        acks.max(1)
    }

    fn is_sharded_and_gives_up(self) -> bool {
        self.gives_up_data && self.acks == 0
    }
}

/// Declares each rule as a method of [`Deployment`], and lists the rules for the manual's test.
macro_rules! rules {
    ($($(#[doc = $doc:literal])+ $name:ident: $applies:expr;)*) => {
        impl Deployment {
            $(
                $(#[doc = $doc])+
                #[inline]
                #[must_use]
                pub fn $name(self) -> bool {
                    let applies: fn(Deployment) -> bool = $applies;
                    applies(self)
                }
            )*
        }

        #[cfg(test)]
        pub(super) const RULES: &[(&str, fn(Deployment) -> bool)] =
            &[$((stringify!($name), Deployment::$name)),*];
    };
}

rules! {
    /// Slots can change owners without an election, and without their keys.
    gives_up_shards: Deployment::is_sharded_and_gives_up;
    /// A primary serves only while it reaches all primaries or half of all nodes.
    needs_node_majority: Deployment::is_sharded_and_gives_up;
    /// A primary announces a floor all the time, and a replica below it may not take over.
    enforces_floor: Deployment::is_sharded_and_gives_up;
    /// A node deletes keys that are below the floor, or that another shard may have replaced.
    drops_outdated_keys: Deployment::is_sharded_and_gives_up;
    /// No node waits for data that may never come, such as that of an empty replica.
    prefers_miss_to_wait: Deployment::is_sharded_and_gives_up;
    /// A replica takes over from a running primary that other primaries cannot reach.
    replaces_cut_off_primary: Deployment::is_sharded_and_gives_up;
    /// A primary that shuts down waits for its replicas, even in a SHUTDOWN NOW.
    awaits_replicas_at_shutdown: Deployment::is_sharded_and_gives_up;
    /// An isolated node closes its gateway connections after five node timeouts.
    releases_isolated_clients: |it| it.gives_up_data;
    /// The shard restarts empty if too many of its members have lost their data for an election.
    restarts_empty: |it| it.gives_up_data && it.acks > 0;
    /// The autopilot forgets a dead surplus node at once.
    forgets_dead_surplus: |it| it.gives_up_data;
    /// Reads wait for an expired lease, as writes do.
    pauses_reads_without_lease: |it| it.gives_up_data || it.acks > 0;
    /// A restarted primary compares its file with its replicas' data.
    compares_file_with_replicas: |it| !it.gives_up_data && it.acks == 0;
    /// Under the autopilot, a request that needs its database whole gathers it.
    gathers_databases: |it| it.kind == Kind::ShardedCache;
    /// Several shards have the durability guarantee, or would after one shard has grown.
    is_durable_when_sharded: |it| it.kind == Kind::Durable;
}

impl Settings {
    /// The error text for [`Settings::has_give_up_conflict`].
    pub const GIVE_UP_CONFLICT: &str = "it is for caches, and needs appendonly no, save \"\" and \
        min-replicas-to-ack 0 (or cluster-single-shard yes)";

    #[must_use]
    pub fn deployment(&self) -> Deployment {
        Deployment::of(self.deployment_inputs())
    }

    fn deployment_inputs(&self) -> Inputs {
        Inputs {
            is_cluster: self.cluster_enabled,
            has_autopilot: self.has_autopilot(),
            has_profile: self.profile != Profile::None,
            asks_to_give_up: self.autopilot_give_up_lost,
            writes_data_files: self.writes_data_files(),
            is_single_shard: self.cluster_single_shard,
            wants_one_shard: self.autopilot_shards == 1,
            acks: self.min_replicas_to_ack,
        }
    }

    /// Whether `autopilot-give-up-lost` is set together with a setting that keeps data.
    #[must_use]
    pub fn has_give_up_conflict(&self) -> bool {
        self.autopilot_give_up_lost && self.deployment_inputs().keeps_data()
    }

    /// Whether the snapshot file is a leftover, which neither a start loads nor a full sync
    /// replaces. Its values may have been changed or deleted since it was saved.
    #[must_use]
    pub fn ignores_snapshot(&self) -> bool {
        let has_profile_without_acks =
            self.profile != Profile::None && self.min_replicas_to_ack == 0;
        (has_profile_without_acks || self.deployment().restarts_empty()) && !self.has_persistence()
    }

    /// Whether a node without save points removes the file of a full sync. A cache that gives up
    /// lost shards must, or a node would restart with outdated values instead of empty.
    #[must_use]
    pub fn removes_sync_files(&self) -> bool {
        self.rdb_del_sync_files || self.autopilot_give_up_lost
    }

    pub(super) fn has_persistence(&self) -> bool {
        let on_signals = self.shutdown_on_sigterm | self.shutdown_on_sigint;
        self.writes_data_files() || on_signals.contains(ShutdownOn::SAVE)
    }

    fn writes_data_files(&self) -> bool {
        self.appendonly || !self.save.is_empty()
    }
}
