//! The number and kinds of clients in a run, as stored in a plan file.

use serde::{Deserialize, Serialize};

use super::{BadDay, FanOuts, Shortage};

/// How many clients of each kind, and how fast they are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Crowd {
    /// XADD alone, in pipelines and in transactions.
    pub(crate) producers: usize,
    /// XADD with IDMP, repeated until it is answered.
    #[serde(default)]
    pub(crate) repeaters: usize,
    /// XREADGROUP, XACK, XCLAIM and XAUTOCLAIM.
    pub(crate) consumers: usize,
    /// XREADGROUP NOACK with BLOCK.
    pub(crate) takers: usize,
    /// XREADGROUP with BLOCK, cut off while they wait.
    pub(crate) quitters: usize,
    /// XRANGE, XREVRANGE, XREAD BLOCK, half of them on followers.
    pub(crate) readers: usize,
    /// XADD and WAIT.
    pub(crate) waiters: usize,
    /// DEL, XGROUP CREATE and DESTROY, XLEN and more, on keys of their own.
    pub(crate) scratchers: usize,
    /// Transactions, references and released entries, on keys of their own.
    #[serde(default)]
    pub(crate) surface: usize,
    /// Which of these most.
    #[serde(default)]
    pub(crate) mix: Mix,
    /// SET with PX and GET, each setting a key of its own.
    #[serde(default)]
    pub(crate) timed: usize,
    /// Scripts and mixed pipelines on hashes and streams whose contents expire.
    #[serde(default)]
    pub(crate) expirers: usize,
    /// Queues, scores and counters, on keys of their own.
    #[serde(default)]
    pub(crate) collections: usize,
    /// SET NX PX, SET IFEQ and DELEX IFEQ, as locks do.
    #[serde(default)]
    pub(crate) leaseholders: usize,
    /// XADD with IDMP and a short duration, on a key of its own. At most one.
    #[serde(default)]
    pub(crate) deduplicators: usize,
    /// Scripts, transactions and pops in databases 1 and 2, through plain ports.
    #[serde(default)]
    pub(crate) tenants: usize,
    /// WEIR LOAD, on keys of its own. At most one.
    #[serde(default)]
    pub(crate) restorers: usize,
    /// CONFIG SET on plain ports. At most one.
    #[serde(default)]
    pub(crate) configurers: usize,
    /// Pipelines that mix writes, reads and scripts, on cluster and plain ports, and plain writes to the same keys.
    #[serde(default)]
    pub(crate) pipeliners: usize,
    /// Pairs of a producer that pipelines a job after its data, and a consumer. They need several shards.
    #[serde(default)]
    pub(crate) enqueuers: usize,
    /// XADDs that wake blocked readers and are then refused.
    #[serde(default)]
    pub(crate) false_wakers: usize,
    /// XADD, XDEL, XTRIM and reads, each on a stream of its own. Every second one sets RETAIN-BYTES instead of deleting.
    #[serde(default)]
    pub(crate) trimmers: usize,
    /// Job queues with a group policy and timers. Each has a producer, two consumers and an auditor.
    #[serde(default)]
    pub(crate) queues: usize,
    /// The consumers of one more queue, which has keys, rates, pauses and recurring timers.
    #[serde(default)]
    pub(crate) keyed_workers: usize,
    /// Also checks that queue's rates against simulated time. Only for plans whose only fault is a step of all clocks.
    #[serde(default)]
    pub(crate) true_time_rates: bool,
    /// The consumers of each step of a pipeline. They use XTAKE and guards, on cluster and plain ports.
    #[serde(default)]
    pub(crate) guarded_workers: usize,
    /// Those consumers use AHEAD and RUN, and pipeline their settlements.
    #[serde(default)]
    pub(crate) takes_ahead: bool,
    /// The consumers of a queue whose jobs have records, on cluster and plain ports.
    #[serde(default)]
    pub(crate) record_workers: usize,
    /// The database of all those queues.
    #[serde(default)]
    pub(crate) queue_database: u8,
    /// A queue in database 0 whose handlers fail for a while, and its neighbors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bad_day: Option<BadDay>,
    /// A queue in database 0 whose jobs submit more jobs than fit into memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fan_outs: Option<FanOuts>,
    /// Short command sequences with known results, on keys of their own. At most one set.
    #[serde(default)]
    pub(crate) drills: usize,
    /// Client-side caches on plain ports, each with keys of its own.
    #[serde(default)]
    pub(crate) cachers: usize,
    /// Workers that block on the plain port of each node, and get jobs only once it is silent. Only for plans in which a node
    /// that does not reply to clients is also silent to its peers.
    #[serde(default)]
    pub(crate) idle_workers: bool,
    /// Clients of each node that measure what a sick node costs. Only for plans without other faults.
    #[serde(default)]
    pub(crate) bystanders: bool,
    /// Clients that give up on requests, and workers that stay blocked throughout. Only for plans without crashes.
    #[serde(default)]
    pub(crate) late_requests: bool,
    /// The client library's producer, queue and workers.
    #[serde(default)]
    pub(crate) library: bool,
    /// Asks for the cluster's status during and after the faults.
    #[serde(default)]
    pub(crate) checks_status: bool,
    /// KEYS, SCAN and DBSIZE on a plain port.
    #[serde(default)]
    pub(crate) lists_keys: bool,
    /// The commands of operators and monitoring.
    #[serde(default)]
    pub(crate) does_chores: bool,
    /// Large entries, and pipelines that read them.
    #[serde(default)]
    pub(crate) writes_bulk: bool,
    /// Hosts whose clients send pipelines, and stop reading for a while.
    #[serde(default)]
    pub(crate) hoarders: usize,
    /// They also exceed the nodes' limits on clients and memory, so any client may get `ERR` or `OOM`.
    #[serde(default)]
    pub(crate) hoarders_exceed_limits: bool,
    /// One of them reads very slowly for the first 8 s.
    #[serde(default)]
    pub(crate) hoarder_trickles: bool,
    /// FLUSHALL and FLUSHDB. Only for plans without other clients.
    #[serde(default)]
    pub(crate) flushes: bool,
    /// One client per shard writes until it gets `OOM`. Only for plans without other clients or faults.
    #[serde(default)]
    pub(crate) fills_shards: bool,
    /// Those clients stop early, and keep their data until the end.
    #[serde(default)]
    pub(crate) fills_once: bool,
    /// One client per shard appends to this many streams in turn. Only for plans without other clients.
    #[serde(default)]
    pub(crate) small_streams: usize,
    /// Poll empty streams of their own.
    #[serde(default)]
    pub(crate) pollers: usize,
    /// XADD at any node, then XREVRANGE at every node, each on one stream.
    #[serde(default)]
    pub(crate) cross_checkers: usize,
    /// All but readers of followers know no cluster: they ask any node's plain port.
    #[serde(default)]
    pub(crate) plain: bool,
    /// Limits the timeouts of clients, so that a lost reply does not idle one for most of a short run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) patience_ms_max: Option<u64>,
    /// Longest pause between two calls of a client, in milliseconds.
    pub(crate) pause_ms_max: u64,
}

impl Crowd {
    /// Whether a client writes until it gets `OOM`.
    pub(super) fn fills_nodes(&self) -> bool {
        self.bad_day.is_some_and(|day| day.shortage != Shortage::Bookkeeping)
    }

    pub(crate) fn needs_plain_port(&self) -> bool {
        self.plain
            || self.bad_day.is_some()
            || self.expirers > 0
            || self.idle_workers
            || self.bystanders
            || self.lists_keys
            || self.flushes
            || self.does_chores
            || self.hoarders > 0
            || self.late_requests
            || self.queue_database > 0
            || self.enqueuers > 0
            || self.record_workers > 0
            || self.configurers
                + self.pipeliners
                + self.tenants
                + self.drills
                + self.cachers
                + self.guarded_workers
                > 0
    }
}

/// What clients of the surface do most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Mix {
    /// MULTI and WATCH.
    #[default]
    Transactions,
    /// KEEPREF, DELREF, ACKED.
    References,
    /// XNACK and CLAIM.
    Released,
}
