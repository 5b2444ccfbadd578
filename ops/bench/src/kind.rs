//! The systems that can be measured.

/// A server, or a cluster of them, by its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Baseline for this machine: three processes that only append, sync and reply.
    Ideal,
    /// Three Weir nodes with default settings.
    Weir,
    /// Three Weir nodes with `--shards 1`.
    WeirOneShard,
    /// Three processes of an older build (`--before` or `--baseline`).
    #[value(skip)]
    Before,
    /// One Redis server with `appendfsync always`.
    RedisAlways,
    /// One Redis server without persistence.
    RedisMemory,
    /// A Redis primary and replica with `appendfsync always`; each append is followed by `WAIT 1`.
    RedisReplica,
    /// Three Valkey Cluster primaries with `appendfsync always` and no replicas.
    ValkeyCluster,
    /// Three Valkey Cluster primaries with one asynchronous replica each, all with `appendfsync always`.
    ValkeyReplicas,
    /// NATS JetStream: three streams with three replicas each and `sync_interval: always`.
    NatsAlways,
    /// The same, with each pipeline published as one atomic batch.
    NatsBatches,
    /// NATS JetStream with its default sync interval of two minutes.
    NatsDefault,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Ideal => "ideal, 3 copies",
            Kind::Weir => "weir, 3 copies",
            Kind::WeirOneShard => "weir, 1 shard",
            Kind::Before => "weir before",
            Kind::RedisAlways => "redis always",
            Kind::RedisMemory => "redis, no disk",
            Kind::RedisReplica => "redis always, WAIT 1",
            Kind::ValkeyCluster => "valkey always",
            Kind::ValkeyReplicas => "valkey 3+3 always",
            Kind::NatsAlways => "nats R3 always",
            Kind::NatsBatches => "nats R3 batches",
            Kind::NatsDefault => "nats R3 default",
        }
    }

    /// Whether this is the build under test, which has a column in the table of targets.
    pub(crate) fn is_weir(self) -> bool {
        matches!(self, Kind::Weir | Kind::WeirOneShard)
    }
}
