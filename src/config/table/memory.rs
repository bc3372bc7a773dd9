//! Memory settings: the limit, eviction, expiry and lazy freeing.

use crate::config::kind::{DatabasePolicy, choices};

choices! {
    /// The eviction policy that applies when `maxmemory` is reached.
    pub enum MaxmemoryPolicy {
        VolatileLru = "volatile-lru",
        VolatileLfu = "volatile-lfu",
        VolatileRandom = "volatile-random",
        VolatileTtl = "volatile-ttl",
        AllkeysLru = "allkeys-lru",
        AllkeysLfu = "allkeys-lfu",
        AllkeysRandom = "allkeys-random",
        NoEviction = "noeviction",
        AllkeysS3fifo = "allkeys-s3fifo",
        VolatileLrm = "volatile-lrm",
        AllkeysLrm = "allkeys-lrm",
        VolatileAdaptive = "volatile-adaptive",
        AllkeysAdaptive = "allkeys-adaptive",
    }
}

impl MaxmemoryPolicy {
    /// Whether entries store an access counter (LFU) instead of an access time.
    #[must_use]
    pub const fn is_lfu(self) -> bool {
        matches!(self, MaxmemoryPolicy::VolatileLfu | MaxmemoryPolicy::AllkeysLfu)
    }

    /// Whether entries store their last modification time, which reads do not update.
    #[must_use]
    pub const fn is_lrm(self) -> bool {
        matches!(self, MaxmemoryPolicy::VolatileLrm | MaxmemoryPolicy::AllkeysLrm)
    }

    /// Whether eviction learns which keys are reused.
    #[must_use]
    pub const fn is_adaptive(self) -> bool {
        matches!(self, MaxmemoryPolicy::VolatileAdaptive | MaxmemoryPolicy::AllkeysAdaptive)
    }

    /// Whether a key with or without a TTL may be evicted.
    #[must_use]
    pub const fn may_evict(self, has_ttl: bool) -> bool {
        !matches!(self, MaxmemoryPolicy::NoEviction) && (has_ttl || !self.is_volatile())
    }

    /// This policy as a database's own `policy` narrows it.
    #[must_use]
    pub const fn narrowed(self, own: Option<DatabasePolicy>) -> MaxmemoryPolicy {
        use MaxmemoryPolicy as Policy;
        match (own, self) {
            (None | Some(DatabasePolicy::AllKeys), _) => self,
            (Some(DatabasePolicy::NoEviction), _) => Policy::NoEviction,
            (_, Policy::AllkeysLru) => Policy::VolatileLru,
            (_, Policy::AllkeysLfu) => Policy::VolatileLfu,
            (_, Policy::AllkeysLrm) => Policy::VolatileLrm,
            (_, Policy::AllkeysRandom | Policy::AllkeysS3fifo) => Policy::VolatileRandom,
            (_, Policy::AllkeysAdaptive) => Policy::VolatileAdaptive,
            _ => self,
        }
    }

    /// Whether only keys that expire may be evicted.
    #[must_use]
    pub const fn is_volatile(self) -> bool {
        use MaxmemoryPolicy::{VolatileLfu, VolatileLrm, VolatileLru, VolatileRandom, VolatileTtl};
        matches!(self, VolatileLru | VolatileLrm | VolatileLfu | VolatileRandom | VolatileTtl)
            || matches!(self, MaxmemoryPolicy::VolatileAdaptive)
    }
}

macro_rules! memory {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Memory" {
            /// How much memory the data may use; beyond it keys are evicted or writes refused.
            ///
            /// Zero is no limit. A percentage, such as `75%`, is of the cgroup memory limit or of
            /// the machine's memory, whichever is lower, and follows changes of that limit. CONFIG
            /// GET returns bytes. The cgroup's `memory.high` counts as a limit too.
            ///
            /// If you lower it, the node evicts the excess gradually, and writes do not wait for
            /// that.
            maxmemory: u64 = 0, Memory::ANY, AtRuntime => $crate::config::maxmemory::or_percent;

            /// The container's memory limit, for platforms that hide it from the process, as ECS
            /// and Fargate can hide a task's limit. Zero declares none. Otherwise the least is
            /// `1mb`.
            ///
            /// The node treats it like a cgroup's limit, and the lower of the two applies. It
            /// compares this limit with its own resident size, so subtract what other processes in
            /// the task need.
            container_memory_limit: u64 = 0, Memory::ANY, AtStart + OURS
                => $crate::config::maxmemory::plausible_limit;

            /// The directory in which to look for the cgroup memory limit, in place of
            /// `/sys/fs/cgroup`. If it is empty, the node finds the cgroup mounts itself.
            cgroup_dir: Option<Vec<u8>> = None, OptionalText, AtStart + OURS;

            /// Turn off transparent huge pages for this process if the kernel's mode is `always`.
            ///
            /// A partly used huge page takes all of its 2 MB, so huge pages use up the room between
            /// `maxmemory` and a container's limit.
            disable_thp: bool = true, YesNo, AtStart;

            /// Which keys are evicted when `maxmemory` is reached.
            ///
            /// `volatile-…` evicts only keys with an expiry, `allkeys-…` any key. `lru` evicts the
            /// least recently used keys, `lfu` the least frequently used, and `ttl` those that
            /// expire soonest. `s3fifo` (S3-FIFO) keeps keys that are used again soon after their
            /// creation, so scans do not displace the working set; it costs about 30 bytes per key.
            /// `lrm` evicts the least recently modified keys: reads do not count. `adaptive` learns
            /// which keys are reused, and evicts those with the fewest expected hits per byte.
            /// `noeviction` rejects writes.
            ///
            /// The `adaptive` policies never evict a job queue, and spare small databases.
            maxmemory_policy: MaxmemoryPolicy = MaxmemoryPolicy::NoEviction, Choice, AtRuntime;

            /// A reserve, a limit or an own policy for databases, such as
            /// `0 policy=noeviction 2-15 limit=40%`. Amounts are percentages of each
            /// node's `maxmemory`. The lines of a file accumulate, and CONFIG SET replaces them.
            ///
            /// Below its `reserve`, a database loses keys only if no other has any to lose. A write
            /// above the `limit` evicts the database's own keys, or gets OOM. `policy=noeviction`
            /// keeps all its keys, `policy=volatile` those without a TTL, and `policy=allkeys` not
            /// even its queues. The reserves may total 75%.
            maxmemory_databases: Shares = Shares::default(), Clauses, AtRuntime + OURS;

            /// How many keys are sampled to choose one for eviction. More samples are more accurate
            /// and slower. Values above 64 act as 64. The `adaptive` policies sample three times as
            /// many, up to 64.
            maxmemory_samples: u32 = 5, Int(1..=INT_MAX), AtRuntime;

            /// How much time eviction may add to a request: 0 is the least, and 100 evicts until
            /// memory is below the limit.
            ///
            /// The write of a large value waits beyond that time, until enough small keys are
            /// evicted. Even a write that only replaces a value can wait, because the request
            /// itself takes memory.
            maxmemory_eviction_tenacity: u32 = 10, Int(0..=100), AtRuntime;

            /// How much memory the live values of one Lua interpreter may take. A script that needs
            /// more fails with an error. Garbage does not count, so an interpreter can briefly take
            /// twice as much.
            ///
            /// This memory is in addition to `maxmemory`. The limit also applies to a script's
            /// reply, to each command that it calls, and to that command's reply. A library from
            /// the primary or from a file is loaded even above the limit, and may take up to 1 GiB.
            script_memory_max: u64 = 256 << 20, Memory(1 << 20..=i64::MAX as u64), AtRuntime + OURS;

            /// How fast the use counters of the `lfu` policies saturate: higher is slower.
            lfu_log_factor: u32 = 10, Int(0..=INT_MAX), AtRuntime;

            /// After how many minutes without use such a counter is lowered by one. Zero never
            /// lowers it.
            lfu_decay_time: u32 = 1, Int(0..=INT_MAX), AtRuntime;

            /// How much CPU time active expiry may use while few keys have expired, in steps of 5
            /// percent of one core. A backlog of expired keys gets as much as it needs.
            ///
            /// If active expiry falls behind, writes also delete some expired keys and hash fields.
            /// Under a steady load, expired data therefore takes at most about a tenth of the
            /// dataset, or a few hundred kilobytes if that is more. No expired data is deleted
            /// during CLIENT PAUSE or a manual failover.
            active_expire_effort: u32 = 1, Int(1..=10), AtRuntime;

            /// Free evicted values on another thread.
            lazyfree_lazy_eviction: bool = false, YesNo, AtRuntime;

            /// Propagate expirations as UNLINK instead of DEL. Large expired collections are
            /// always freed on another thread.
            lazyfree_lazy_expire: bool = false, YesNo, AtRuntime;

            /// In Redis: free values that a command such as RENAME replaces on another thread.
            /// redpoll ignores this setting.
            lazyfree_lazy_server_del: bool = false, YesNo, AtRuntime + NO_EFFECT;

            /// In Redis: make DEL free values on another thread, as UNLINK does. redpoll ignores
            /// this setting.
            lazyfree_lazy_user_del: bool = false, YesNo, AtRuntime + NO_EFFECT;

            /// In Redis: make FLUSHALL and FLUSHDB asynchronous by default. redpoll ignores this
            /// setting.
            lazyfree_lazy_user_flush: bool = false, YesNo, AtRuntime + NO_EFFECT;

            /// Store strings and small hashes of 96 to 65,535 bytes, and JSON documents of 96 bytes
            /// to 16 KiB, compressed with a dictionary that the node learns from its own values.
            ///
            /// A change affects the values that are written or loaded later, and all values of a
            /// replica above 115% of `maxmemory`. Clients and files get the original bytes. Do not
            /// use it for tenants who distrust each other.
            value_compression: bool = false, YesNo, AtRuntime + OURS;

            /// Move data out of sparsely used pages, and return those pages to the system.
            ///
            /// Without it, resident memory can stay far above `maxmemory`.
            ///
            /// In Redis it is off by default, and has higher default thresholds and a lower
            /// `active-defrag-cycle-min`.
            activedefrag: bool = true, YesNo, AtRuntime;

            /// The fragmented bytes below which no defragmentation starts.
            ///
            /// This threshold and `active-defrag-threshold-lower` must both be reached. While
            /// resident memory exceeds `maxmemory` by more than 5% and 13 MB, 2.5% of `maxmemory`
            /// (at least 2 MiB) is enough.
            active_defrag_ignore_bytes: u64 = 4 << 20, Memory(1..=i64::MAX as u64), AtRuntime;

            /// The fragmentation below which no defragmentation starts, in percent of used memory.
            active_defrag_threshold_lower: u32 = 5, Int(0..=1_000), AtRuntime;

            /// The fragmentation at which defragmentation uses its maximum CPU share, in percent of
            /// used memory.
            active_defrag_threshold_upper: u32 = 100, Int(0..=1_000), AtRuntime;

            /// The defragmentation thread's share of one core at the lower threshold, in percent.
            active_defrag_cycle_min: u32 = 5, Int(1..=99), AtRuntime;

            /// The defragmentation thread's largest share of one core, in percent.
            ///
            /// If that is too little to keep resident memory near `maxmemory`, writers help.
            active_defrag_cycle_max: u32 = 25, Int(1..=99), AtRuntime;

            /// How long the defragmentation thread works between two pauses, in microseconds.
            active_defrag_cycle_us: u32 = 500, Int(0..=100_000), AtRuntime + NEWER;

            /// About how many allocations defragmentation examines in one step, during which it
            /// holds a slot's lock. Values above 100,000 act as 100,000.
            active_defrag_max_scan_fields: u64 = 1_000, Int(1..=i64::MAX), AtRuntime;

            /// Let background threads of the allocator return free memory to the system, within
            /// about ten seconds. Without them it is returned only during allocations, so an idle
            /// node keeps it until MEMORY PURGE.
            jemalloc_bg_thread: bool = true, YesNo, AtRuntime;
        } }
    };
}

pub(super) use memory;
