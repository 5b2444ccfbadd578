//! Starts a group: opens its storage, and spawns openraft and the background tasks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use weir_env::time::Instant;
use weir_env::{BoxFuture, Env};
use weir_store::{GroupId, GroupLog, LogPosition, SnapshotStore};

use super::config::config;
use super::{Group, Inner, PendingRequests};
use crate::apply::Raft;
use crate::apply::applier::Applier;
use crate::apply::machine::SharedMachine;
use crate::election::elector::Elector;
use crate::election::lease::Lease;
use crate::election::lost_tail::{LostTail, term_of};
use crate::group::publisher::Publisher;
use crate::group::read_index::ReadIndex;
use crate::log::compactor::Compactor;
use crate::log::store::{LogStore, META_LOG};
use crate::planted;
use crate::proposal::Waiting;
use crate::protocol::types::{Vote, log_id, why};
use crate::protocol::{runtime, wire};
use crate::replication::catch_up::CatchUp;
use crate::replication::contact::Contact;
use crate::replication::heartbeat::send_heartbeats;
use crate::replication::late_acks::LateAcks;
use crate::replication::network::Network;
use crate::replication::pacing::Pacing;
use crate::replication::pins::LogPins;
use crate::replication::reversion::Reversions;
use crate::replication::snapshot_receiver::Receiver;
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::policy::Compaction;
use crate::{Error, Fate, GroupStatus, NodeId, Nonce, Peers, RaftTimings, StateMachine, Watermark};

/// The parameters for starting a group.
pub struct GroupOptions {
    /// The group's number, the same on all nodes.
    pub id: GroupId,
    /// This node's number.
    pub me: NodeId,
    /// The heartbeat interval and election timeouts.
    pub timings: RaftTimings,
    /// The group's part of the node's log.
    pub log: GroupLog,
    /// The group's snapshots.
    pub snapshots: SnapshotStore,
    /// The client for calls to other nodes.
    pub peers: Peers,
    /// The clock, disk, randomness and task spawner.
    pub env: Env,
    /// The state machine, which must be empty.
    pub machine: Box<dyn StateMachine>,
    /// The group's initial voters. They are used only while the log contains no membership.
    pub founders: BTreeSet<NodeId>,
    /// A snapshot is taken after this many bytes of log, or after as many as the last snapshot has if that is more. It
    /// is taken earlier when disk space is short. The log is then purged, except for a tail of at most a quarter of
    /// this size.
    pub snapshot_log_bytes: u64,
}

impl Group {
    /// Restores the newest snapshot, applies the later entries that are known to be committed, and starts taking part
    /// in elections. A group that was never initialized waits until a leader contacts it.
    ///
    /// # Errors
    /// [`Error::Storage`]: the log or a snapshot cannot be read; this replica must not serve.
    pub async fn start(options: GroupOptions) -> Result<Group, Error> {
        Group::start_above(options, None).await
    }

    /// [`Group::start`] for a replica whose node may have held, and deleted, an earlier one. `floor` is a committed
    /// entry at or after that replica's removal. Older leaders and candidates may still count on what the deleted replica
    /// promised, so this one rejects them.
    ///
    /// # Errors
    /// As [`Group::start`].
    // An async body is compiled in each crate that awaits it. The box keeps all of openraft in this one.
    #[inline(never)]
    pub fn start_above(
        options: GroupOptions,
        floor: Option<LogPosition>,
    ) -> BoxFuture<'static, Result<Group, Error>> {
        Box::pin(Group::open(options, floor))
    }

    async fn open(options: GroupOptions, floor: Option<LogPosition>) -> Result<Group, Error> {
        let GroupOptions {
            id,
            me,
            timings,
            log,
            snapshots,
            peers,
            env,
            machine,
            founders,
            snapshot_log_bytes,
        } = options;
        runtime::seed_process(env.rng.u64());
        let config = config(id, timings, log.may_lose_tail())?;
        if let Some(floor) = floor.filter(|floor| floor.term > term_of(&log)) {
            // No node has the number 0, so this grants nothing.
            let vote = wire::encode_vote(&Vote::new(floor.term, 0));
            log.save_vote(vote).await.map_err(|error| Error::Storage(error.to_string()))?;
        }
        let (waiting, never_appended) = Waiting::new();
        peers.local().vitals.set_election_timeout_min(timings.election_min());
        let lease = Arc::new(Lease::new(timings, peers.clone()));
        // Pacing is off if the durability mode does not sync every batch. There would be few syncs to save, and each
        // additional copy of an entry matters more.
        let pacing = Pacing::new(id, id != META_LOG && !log.may_lose_tail(), lease.clone());
        let log_store = LogStore::new(
            log.clone(),
            waiting.clone(),
            lease.clone(),
            pacing.clone(),
            machine.always_synced(),
        );
        let compaction = Arc::new(Compaction::new(&log, snapshot_log_bytes, machine.offload()));
        let machine: SharedMachine = Arc::new(Mutex::new(machine));
        let applied = Watermark::new(0);
        let receiver =
            Arc::new(Receiver::new(env.clone(), me, machine.clone(), snapshots.clone(), compaction.clone()));
        SnapshotFile::check(&snapshots, log.state().purged)
            .await
            .map_err(|error| Error::Storage(error.to_string()))?;
        let applier = Applier::open(
            peers.clone(),
            env.clone(),
            machine.clone(),
            (log.clone(), snapshots.clone()),
            waiting.clone(),
            compaction.clone(),
            applied.clone(),
        )
        .await
        .map_err(|error| Error::Storage(error.to_string()))?;
        let lost_tail = LostTail::new(me, id, log.clone(), floor.map(log_id));
        let reversions =
            Arc::new(Reversions::new(id, log.may_lose_tail(), peers.rollback_suspects().clone()));
        let pins = Arc::new(LogPins::default());
        let late_acks = Arc::new(LateAcks::default());
        let copy_limit = Arc::<crate::replication::throttle::CopyLimit>::default();
        let network = Network {
            copy_limit: copy_limit.clone(),
            late_acks: late_acks.clone(),
            pins: pins.clone(),
            peers: peers.clone(),
            group: id,
            lease: lease.clone(),
            lost_tail: lost_tail.clone(),
            reversions: reversions.clone(),
            pacing: pacing.clone(),
        };
        let raft = Raft::new(me, Arc::new(config), network, log_store, applier)
            .await
            .map_err(|error| Error::Storage(why(&error)))?;
        if planted::resumes_old_term() {
            resume_old_term(&raft, me, &lease, &log).await;
        }

        let (status_sender, status) = watch::channel(GroupStatus::default());
        let (matched_sender, matched_version) = watch::channel(0);
        let matched = Arc::new(RwLock::new(Vec::new()));
        let reads = Arc::new(ReadIndex::default());
        let publisher = Publisher {
            me,
            lease: lease.clone(),
            pacing: pacing.clone(),
            log: log.clone(),
            applied: applied.clone(),
            status: status_sender,
            matched: matched.clone(),
            matched_version: matched_sender,
        };
        let spawn = |name, future| env.spawn.spawn(name, future);
        let end =
            PendingRequests { waiting: waiting.clone(), machine: machine.clone(), reads: reads.clone() };
        let (contact, last_tick) = (Arc::new(Contact::default()), Arc::new(Mutex::new(Instant::now())));
        let elector = Arc::new(Elector {
            challenged: Mutex::default(),
            first_members: std::sync::OnceLock::new(),
            group: id,
            me,
            raft: raft.clone(),
            lease: lease.clone(),
            lost_tail: lost_tail.clone(),
            status: status.clone(),
            rng: env.rng.clone(),
            rivals: Mutex::default(),
        });
        let compactor = Compactor {
            env: env.clone(),
            peers: peers.clone(),
            blocks: snapshots.blocks().clone(),
            raft: raft.clone(),
            log: log.clone(),
            shared: compaction.clone(),
            pacing: pacing.clone(),
            pins,
            status: status.clone(),
        };
        let caught_up = Arc::new(AtomicBool::new(false));
        let catch_up = CatchUp {
            peers: peers.clone(),
            caught_up: caught_up.clone(),
            contact: contact.clone(),
            applied: applied.clone(),
            receiver: receiver.clone(),
            status: status.clone(),
        };
        let tasks = vec![
            spawn("raft reads", Box::pin(reads.clone().run(raft.clone(), lease, late_acks))),
            spawn(
                "raft lost tail",
                Box::pin(lost_tail.clone().restore(
                    raft.clone(),
                    peers.clone(),
                    founders,
                    Duration::from_millis(timings.election_min_ms),
                )),
            ),
            spawn(
                "raft heartbeats",
                Box::pin(send_heartbeats(
                    raft.clone(),
                    status.clone(),
                    peers.clone(),
                    pacing.clone(),
                    Duration::from_millis(timings.heartbeat_ms),
                    last_tick.clone(),
                )),
            ),
            spawn("raft elections", Box::pin(elector.clone().run())),
            spawn("raft snapshots", Box::pin(compactor.run())),
            spawn("raft catch-up", Box::pin(catch_up.run())),
        ];
        // Shutdown does not abort these tasks. They exit on their own after openraft has stopped.
        spawn("raft fates", Box::pin(settle_never_appended(never_appended, machine.clone())));
        let publish = publisher.run(raft.metrics(), raft.server_metrics());
        env.spawn.spawn(
            "raft status",
            Box::pin(async move {
                publish.await;
                end.settle_all();
            }),
        );
        Ok(Group(Arc::new(Inner {
            id,
            timings,
            peers,
            raft,
            waiting,
            machine,
            status,
            matched,
            matched_version,
            log,
            compaction,
            caught_up,
            snapshots,
            applied,
            reads,
            receiver,
            lost_tail,
            reversions,
            contact,
            pacing,
            elector,
            last_tick,
            copy_limit,
            resigned_term: AtomicU64::new(0),
            tasks: Mutex::new(tasks),
        })))
    }
}

/// The planted bug `leader-restore`. A leader that crashed after replicating and before its own sync comes back without
/// those entries, and reuses their positions.
async fn resume_old_term(raft: &Raft, me: NodeId, lease: &Lease, log: &GroupLog) {
    if let Some(vote) = lease.vote().filter(|vote| vote.committed && vote.leader_id.voted_for == me) {
        let _ = raft.vote(openraft::raft::VoteRequest::new(vote, log.state().last.map(log_id))).await;
    }
}

async fn settle_never_appended(mut nonces: mpsc::UnboundedReceiver<Nonce>, machine: SharedMachine) {
    while let Some(nonce) = nonces.recv().await {
        machine.lock().settle(nonce, Fate::NotDone);
    }
}
