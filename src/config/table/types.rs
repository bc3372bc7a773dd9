//! Encoding thresholds: the sizes up to which collections use a compact encoding, such as a
//! listpack, which is smaller but slower to search. And the defaults of new values.

macro_rules! types {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Data types" {
            /// The most fields of a listpack-encoded hash.
            hash_max_listpack_entries also "hash-max-ziplist-entries": usize
                = 512, Int(0..=i64::MAX), AtRuntime;

            /// The longest field or value of a listpack-encoded hash, in bytes.
            hash_max_listpack_value also "hash-max-ziplist-value": usize
                = 64, Memory::SIGNED, AtRuntime;

            /// If positive, the maximum number of elements in each listpack node of a list. -1 to
            /// -5 select a maximum size instead.
            ///
            /// -1 is 4 KiB, -2 is 8 KiB, -3 is 16 KiB, -4 is 32 KiB, -5 is 64 KiB.
            list_max_listpack_size also "list-max-ziplist-size": i32
                = -2, Int(INT_MIN..=INT_MAX), AtRuntime;

            /// In Redis: how many nodes at each end of a list stay uncompressed. redpoll does not
            /// compress lists in memory.
            list_compress_depth: u32 = 0, Int(0..=INT_MAX), AtRuntime + NO_EFFECT;

            /// The most members of a set that is stored as sorted integers.
            set_max_intset_entries: usize = 512, Int(0..=i64::MAX), AtRuntime;

            /// The most members of a listpack-encoded sorted set.
            zset_max_listpack_entries also "zset-max-ziplist-entries": usize
                = 128, Int(0..=i64::MAX), AtRuntime;

            /// The longest member of a listpack-encoded sorted set, in bytes.
            zset_max_listpack_value also "zset-max-ziplist-value": usize
                = 64, Memory::SIGNED, AtRuntime;

            /// The longest sparse HyperLogLog, in bytes; a longer one becomes dense.
            hll_sparse_max_bytes: usize = 3_000, Memory::SIGNED, AtRuntime;

            /// The longest node of a stream, in bytes. Zero is no limit.
            stream_node_max_bytes: usize = 4_096, Memory::SIGNED, AtRuntime;

            /// The most entries of a stream's node. Zero is no limit.
            stream_node_max_entries: usize = 100, Int(0..=i64::MAX), AtRuntime;

            /// For how many seconds a stream recognizes a repeated message of XADD IDMP or
            /// IDMPAUTO.
            ///
            /// A stream keeps the value that applied at its first IDMP or XCFGSET, not at its
            /// creation as in Redis. XNACK also makes it keep the value, unless both
            /// `stream-idmp-*` settings have their defaults. XCFGSET changes a stream's value.
            stream_idmp_duration: u32 = 100, Int(1..=86_400), AtRuntime + NEWER;

            /// How many messages of each producer a stream remembers for XADD IDMP and IDMPAUTO.
            ///
            /// A stream keeps the value that applied at its first IDMP or XCFGSET, not at its
            /// creation as in Redis. XNACK also makes it keep the value, unless both
            /// `stream-idmp-*` settings have their defaults. XCFGSET changes a stream's value.
            stream_idmp_maxsize: u32 = 100, Int(1..=10_000), AtRuntime + NEWER;

            /// The rate of false positives of a Bloom filter that is created without one. A rate
            /// above 0.25 counts as 0.25.
            bf_error_rate: f64 = 0.01, Probability, AtRuntime + NEWER;

            /// The capacity of a Bloom filter that is created without one.
            bf_initial_size: u64 = 100, Int(1..=1 << 30), AtRuntime + NEWER;

            /// The factor by which each new layer of a Bloom filter exceeds the previous one, for a
            /// filter that is created without one. With zero, a full filter takes no more items.
            bf_expansion_factor: u32 = 2, Int(0..=32_768), AtRuntime + NEWER;
        } }
    };
}

pub(super) use types;
