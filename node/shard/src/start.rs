//! Starts one replica: its state machine, its Raft group, and the tasks that connect them.

use crate::background;
use crate::background::progress::Progress;
use crate::background::{fan_outs, held_jobs, payload_work::PayloadWork, sweeper};
use crate::handle::{Inner, Queues, ShardHandle};
use crate::memory::stream_cache::StreamCache;
use crate::metrics::ShardMetrics;
use crate::payloads::Payloads;
use crate::read::follower::Freshness;
use crate::read::reader::Reader;
use crate::request::limits::{Limits, Load};
use crate::scripts::cost::ScriptCost;
use crate::scripts::long::LongScripts;
use crate::scripts::queue::ScriptQueue;
use crate::scripts::round::ScriptRounds;
use crate::scripts::settlement::Settlement;
use crate::scripts::speculation::Trials;
use crate::state::Core;
use crate::state::capture::MARKER;
use crate::storage::tiering;
use crate::write::applier::Applier;
use crate::write::batcher::Batcher;
use crate::write::{admission, chunked};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use weir_cluster::ShardId;
use weir_cluster::clock::StampClock;
use weir_env::Env;
use weir_raft::{Group, GroupOptions, NodeId, Peers, RaftTimings};
use weir_stream::{Batch, Settings, SlotRange};

/// The options for starting a replica.
pub struct ShardOptions {
    /// The shard's ID.
    pub id: ShardId,
    /// This node's Raft ID.
    pub me: NodeId,
    /// The clock, network, disk, randomness and task spawner.
    pub env: Env,
    /// The heartbeat interval and the election timeouts.
    pub timings: RaftTimings,
    /// The shard's part of the node's WAL.
    pub log: weir_store::GroupLog,
    /// The store for the shard's snapshots and block files.
    pub snapshots: weir_store::SnapshotStore,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// A snapshot is taken after this many bytes of log.
    pub snapshot_log_bytes: u64,
    /// The cluster clock, which provides batch timestamps. All replicas of a node share it.
    pub clock: Arc<StampClock>,
    /// True while the disk is full except for its reserve.
    pub space_low: watch::Receiver<bool>,
    /// The initial members of the shard's Raft group.
    pub replicas: BTreeSet<NodeId>,
    /// The slots of a new shard. An existing shard takes its slots from its own log.
    pub slots: Vec<SlotRange>,
    /// The settings of a new shard.
    pub settings: Settings,
    /// The limits on queues, batches and blocked clients.
    pub limits: Limits,
    /// The metrics that the replica updates.
    pub metrics: Arc<ShardMetrics>,
    /// The script host, which all replicas of the node share.
    pub scripts: Arc<weir_script::Host>,
    /// A write gets `UNKNOWN` if its outcome is still not known after this long.
    pub write_timeout: Duration,
    /// The maximum age of the state that a follower read may return.
    pub follower_read_staleness_max: Duration,
}

/// Starts this node's replica of a shard. Its tasks exit when the last handle is dropped or the Raft group
/// shuts down.
///
/// # Errors
/// The Raft group cannot start, because its snapshot or log is damaged or the disk has failed.
pub async fn start(options: ShardOptions) -> Result<ShardHandle, weir_raft::Error> {
    start_above(options, None, StreamCache::default()).await
}

/// Starts a replica like [`start()`]. `floor` is passed to [`Group::start_above`], and `cache` decides when
/// stream entries move to disk.
///
/// # Errors
/// The same as for [`start()`].
pub async fn start_above(
    options: ShardOptions,
    floor: Option<weir_store::LogPosition>,
    cache: StreamCache,
) -> Result<ShardHandle, weir_raft::Error> {
    let (garbage, garbage_queue) = mpsc::unbounded_channel();
    let (full, space_low) = watch::channel(*options.space_low.borrow());
    let payloads = Arc::new(Payloads {
        shard: options.id,
        cache,
        files: options.snapshots.blocks().clone(),
        log: options.log.clone(),
        spawn: options.env.spawn.clone(),
        peers: options.peers.clone(),
        status: OnceLock::new(),
        client_memory: OnceLock::new(),
        stats: Default::default(),
        cannot_write: false.into(),
        has_split_copies: false.into(),
        evicting: Default::default(),
        counters: Default::default(),
    });
    let waiters_max = options.limits.waiters_max;
    let core = Arc::new(Core::new(options.clock, space_low, garbage, waiters_max, options.metrics, payloads));
    tiering::start(&core);
    // Start this task before the group, because replaying the log also produces values to free.
    let freeing = background::free_garbage(garbage_queue, options.env.spawn.clone(), core.metrics.clone());
    options.env.spawn.spawn("shard-garbage", Box::pin(freeing));
    let last_index = options.log.state().last.map_or(0, |last| last.index);
    let group = GroupOptions {
        id: options.id.group(),
        me: options.me,
        timings: options.timings,
        log: options.log,
        snapshots: options.snapshots,
        peers: options.peers,
        env: options.env.clone(),
        machine: Box::new(Applier { core: core.clone() }),
        founders: options.replicas,
        snapshot_log_bytes: options.snapshot_log_bytes,
    };
    let group = Group::start_above(group, floor).await?;
    core.attach(group.status());
    note_unapplied_time(&core, &group, last_index).await;
    let (writes, submissions) = mpsc::unbounded_channel();
    let (reads, requests) = mpsc::unbounded_channel();
    let spawn = &options.env.spawn;
    let staleness_max = options.follower_read_staleness_max;
    let freshness = Freshness { core: core.clone(), group: group.clone(), staleness_max };
    let (scripts, script_requests) = mpsc::unbounded_channel();
    let (placed, rounds) = mpsc::unbounded_channel();
    let part_max = options.limits.command_part_max;
    let trials = Arc::new(Trials {
        core: core.clone(),
        host: options.scripts,
        spawn: spawn.clone(),
        part_max,
        growing: Default::default(),
    });
    let settlement = Settlement::new(trials.clone(), reads.downgrade());
    spawn.spawn("shard-scripts", Box::pin(settlement.clone().run(rounds)));
    let long_scripts =
        LongScripts::new(trials.clone(), settlement.clone(), freshness.clone(), writes.downgrade());
    let queue = ScriptQueue::new(trials.clone(), long_scripts, script_requests);
    let batcher = Batcher {
        core: core.clone(),
        group: group.clone(),
        submissions,
        seals: tiering::start_sealing(&core),
        scripts: ScriptRounds {
            queue,
            trials,
            settlement,
            placed,
            freshness: freshness.clone(),
            cost: ScriptCost::default(),
            met_long_command: None,
        },
        carried: Default::default(),
        // The upper half is random, so that nonces do not match those from before a restart.
        next_nonce: options.env.rng.u64() << 32,
        limits: options.limits,
        write_timeout: options.write_timeout,
    };
    spawn.spawn("shard-batcher", Box::pin(batcher.run()));
    let reader = Reader {
        core: core.clone(),
        group: group.clone(),
        requests,
        writes: writes.downgrade(),
        spawn: spawn.clone(),
        freshness: freshness.clone(),
    };
    spawn.spawn("shard-reader", Box::pin(reader.run()));
    let progress = Progress::new(group.clone(), options.write_timeout);
    spawn.spawn(
        "shard-time",
        Box::pin(background::run_timeouts(core.clone(), group.clone(), progress, writes.downgrade())),
    );
    spawn.spawn(
        "shard-expiry",
        Box::pin(background::expire_keys(core.clone(), group.clone(), writes.downgrade())),
    );
    let records =
        crate::background::record_expiry::expire_records(core.clone(), group.clone(), writes.downgrade());
    tiering::start_reclaiming(&core, &group, writes.downgrade());
    spawn.spawn("shard-record-expiry", Box::pin(records));
    spawn.spawn("shard-sweeper", Box::pin(sweeper::run(core.clone(), writes.downgrade())));
    spawn.spawn(
        "shard-dead-letters",
        Box::pin(PayloadWork::DeadLetters.run(core.clone(), writes.downgrade())),
    );
    spawn.spawn("shard-admission", Box::pin(PayloadWork::Admission.run(core.clone(), writes.downgrade())));
    spawn.spawn("shard-held-jobs", Box::pin(held_jobs::run(core.clone(), writes.downgrade())));
    spawn.spawn("shard-fan-outs", Box::pin(fan_outs::run(core.clone(), writes.downgrade())));
    let disks =
        admission::watch_disks(core.clone(), group.status(), options.space_low, full, writes.downgrade());
    spawn.spawn("shard-disks", Box::pin(disks));
    let (long, long_commands) = mpsc::unbounded_channel();
    spawn.spawn(
        "shard-parts",
        Box::pin(chunked::run(
            long_commands,
            writes.downgrade(),
            options.limits.command_part_max,
            core.clone(),
        )),
    );
    let following = background::follow_leadership(
        core.clone(),
        group.status(),
        writes.downgrade(),
        options.slots,
        options.settings,
    );
    spawn.spawn("shard-leadership", Box::pin(following));
    let inner = Inner {
        id: options.id,
        core,
        group,
        queues: Some(Queues { writes, reads, scripts, long }).into(),
        load: Arc::new(Load::default()),
        limits: options.limits,
        tickets: AtomicU64::new(1),
        freshness,
    };
    Ok(ShardHandle(Arc::new(inner), None))
}

/// Passes the log's last timestamp to the cluster clock if its entry will be applied only after an election. Otherwise
/// the clock could jump at that point, and end the locks that other shards have granted since the restart.
async fn note_unapplied_time(core: &Core, group: &Group, last_index: u64) {
    for index in (core.applied.capture.index() + 1..=last_index).rev() {
        let Some(mut entries) = group.read_committed(index - 1, index, 1).await else { return };
        let Some((_, Some(payload))) = entries.pop() else { continue };
        // An entry that cannot be decoded is reported when it is applied.
        let Ok(batch) = Batch::decode_shared(&payload) else { return };
        if batch != MARKER {
            let state = core.lock();
            // If the entry was applied meanwhile, a promotion may have outdated its timestamp.
            if core.applied.capture.index() < index {
                core.note_time(&state.machine, batch.stamp.now_ms);
            }
            return;
        }
    }
}
