//! Client settings: limits on buffers and requests.

macro_rules! clients {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "Client limits" {
            /// The output buffer limits at which a client that reads too slowly is disconnected.
            ///
            /// For each class: a hard limit, a soft limit, and for how many seconds the soft limit
            /// may be exceeded. Zero means no limit.
            ///
            /// Unlike in Redis, only output that the socket has not yet taken counts. So a client
            /// may receive a reply above the hard limit, or part of one before it is disconnected.
            client_output_buffer_limit: BufferLimits = BufferLimits {
                normal: BufferLimit { hard: 0, soft: 0, soft_seconds: 0 },
                replica: BufferLimit { hard: 256 * MIB, soft: 64 * MIB, soft_seconds: 60 },
                pubsub: BufferLimit { hard: 32 * MIB, soft: 8 * MIB, soft_seconds: 60 },
            }, PerClass, AtRuntime;

            /// The size of unprocessed input at which a client is disconnected. Unlike in Redis,
            /// the parsed arguments of an incomplete request count too.
            client_query_buffer_limit: u64 = 1 << 30, Memory(MIB..=i64::MAX as u64), AtRuntime;

            /// How much memory all clients' buffers together may use before the largest are
            /// disconnected.
            ///
            /// A percentage is of `maxmemory`. Zero is no limit.
            maxmemory_clients: ClientsMemory = ClientsMemory::Bytes(0), MemoryOrPercent, AtRuntime;

            /// The longest argument of a request, and so the longest value.
            proto_max_bulk_len: u64 = 512 * MIB, Memory(MIB..=i64::MAX as u64), AtRuntime;

            /// The most arguments of a request.
            proto_max_multibulk_len: u32 = 2_147_483_647, Int(1_024..=INT_MAX),
                AtRuntime + OURS + LOCAL;

            /// The longest argument of a request from a client that has not authenticated.
            unauthenticated_max_bulk_len: u64 = 16 * KIB, Memory(KIB..=MIB),
                AtRuntime + OURS + LOCAL;

            /// The most arguments of a request from a client that has not authenticated.
            unauthenticated_max_multibulk_len: u32 = 10, Int(10..=1_024), AtRuntime + OURS + LOCAL;

            /// How many keys are tracked for client-side caching. Zero means no limit.
            ///
            /// Above the limit, clients receive invalidations for keys that did not change. redpoll
            /// and Redis choose different keys for that.
            tracking_table_max_keys: u64 = 1_000_000, Int(0..=i64::MAX), AtRuntime;
        } }
    };
}

pub(super) use clients;
