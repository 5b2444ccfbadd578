//! Proposes changes of the cluster map through the meta leader, and waits until they are visible.

use super::error::ChangeError;
use crate::routing::router::ELECTION_STEPS;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_cluster::rpc::Rpc;
use weir_cluster::topology::Topology;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::{Instant, sleep, timeout};
use weir_raft::{Group, Nonce, Peers, Storage};

/// How long a peer waits for a map epoch before it reports failure.
const HAS_MAP_MAX: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A change that has not appeared in the map within this time is proposed again. It is still applied at most once.
const REPROPOSE_AFTER: Duration = Duration::from_millis(500);
/// The pause between attempts while the meta group has no leader.
const NO_LEADER_PAUSE: Duration = Duration::from_millis(20);

/// The most script loads that one node has in flight.
pub(super) const LOADS_MAX: usize = 32;

/// Whether a change was submitted to the meta group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Submitted {
    /// The leader accepted the proposal. The change may still fail to be applied.
    Yes,
    /// The change was not proposed.
    No,
    /// The call to the leader failed, so the change may or may not have been proposed.
    Unknown,
}

/// This node's client of the meta group.
pub(crate) struct MetadataClient {
    pub(super) env: Env,
    pub(super) topology: Topology,
    peers: Peers,
    group: Group,
    write_timeout: Duration,
    /// Keeps the script loads in flight well below the library's capacity. Otherwise they would evict each other before
    /// their nodes had seen them, and be proposed again until they time out.
    pub(super) script_loads: Semaphore,
    /// Held while this node changes the function libraries. Concurrent changes would only invalidate each other.
    pub(crate) function_change: Mutex<()>,
    /// Held while this node changes the shared settings, for the same reason.
    pub(super) settings_change: Mutex<()>,
}

impl MetadataClient {
    pub(crate) fn new(
        env: Env,
        topology: Topology,
        peers: Peers,
        group: Group,
        write_timeout: Duration,
    ) -> Self {
        let script_loads = Semaphore::new(LOADS_MAX);
        let (function_change, settings_change) = (Mutex::default(), Mutex::default());
        MetadataClient {
            env,
            topology,
            peers,
            group,
            write_timeout,
            script_loads,
            function_change,
            settings_change,
        }
    }

    /// How long a change may take at the measured latency.
    pub(super) fn timeout(&self) -> Duration {
        self.write_timeout + self.peers.extra_latency() * ELECTION_STEPS
    }

    /// Asks the leader of the meta group to propose a change, once. Only the map shows whether the change was applied.
    pub(crate) async fn change_map(&self, command: &MetaCommand) -> Submitted {
        let payload = match command.encode_at(self.topology.map().level()) {
            Ok(payload) => Bytes::from(payload),
            Err(error) => {
                tracing::error!(error, "refused to propose a change of the cluster map");
                return Submitted::No;
            }
        };
        // Scripts are loaded as a side effect of running them, and a backup may have to end a migration.
        let is_of_client = matches!(
            command,
            MetaCommand::ChangeUsers(_) | MetaCommand::ChangeFunctions(_) | MetaCommand::ChangeSettings(_)
        );
        if is_of_client && self.group.storage() == Storage::LostByMajority {
            return Submitted::No;
        }
        let leader = self.group.status().borrow().leader;
        match leader {
            None => Submitted::No,
            Some(leader) if leader == self.peers.me() => {
                match self.group.propose(Nonce(self.env.rng.u64()), payload).await {
                    Ok(()) => Submitted::Yes,
                    Err(_) => Submitted::No,
                }
            }
            Some(leader) => {
                match self.peers.call(leader, Rpc::ChangeMap.number(), payload, CALL_TIMEOUT).await {
                    Ok(_) => Submitted::Yes,
                    Err(_) => Submitted::Unknown,
                }
            }
        }
    }

    /// Waits until this node's map has every change that was made before the call. Returns `false` if that cannot be
    /// confirmed in time.
    pub(crate) async fn catch_up(&self) -> bool {
        let caught_up = async {
            let index = match self.group.read_index().await {
                Ok(index) => index,
                Err(_) => self.group.leader_log_end().await?,
            };
            self.group.applied().reached(index).await;
            Some(())
        };
        timeout!(self.timeout(), caught_up).await.is_ok_and(|caught_up| caught_up.is_some())
    }

    /// Waits until every reachable node has the map of this epoch or a newer one. A node that takes too long is
    /// skipped.
    pub(crate) async fn wait_for_map(&self, epoch: u64) {
        let view = self.topology.view();
        let others = view.map.nodes.iter().map(|n| n.number).filter(|n| *n != view.me && view.reachable(*n));
        let payload = Bytes::copy_from_slice(&epoch.to_le_bytes());
        let asked = others.map(|to| self.peers.call(to, Rpc::HasMap.number(), payload.clone(), HAS_MAP_MAX));
        for answer in join_all(asked).await {
            if let Err(e) = answer {
                tracing::info!(error = %e, epoch, "a peer may not have the latest cluster map yet");
            }
        }
    }

    /// Proposes a change of the map, repeatedly if necessary, until `is_seen` is true of this node's map.
    ///
    /// # Errors
    /// The change was not seen by `until`. The error says whether it may still be applied.
    pub(crate) async fn propose_until_seen(
        &self,
        command: &MetaCommand,
        until: Instant,
        is_seen: impl Fn(&ClusterMap) -> bool,
    ) -> Result<(), ChangeError> {
        let mut may_be_applied = false;
        loop {
            let submitted = self.change_map(command).await;
            may_be_applied |= submitted != Submitted::No;
            let mut changed = self.topology.changed();
            let seen = async { while !is_seen(&self.topology.map()) && changed.changed().await.is_ok() {} };
            let pause = if submitted == Submitted::No {
                NO_LEADER_PAUSE
            } else {
                REPROPOSE_AFTER + self.peers.extra_latency() * 2
            };
            if timeout!(pause, seen).await.is_ok() {
                return Ok(());
            }
            if Instant::now() >= until {
                mark!("map change timed out");
                return Err(if may_be_applied { ChangeError::Unknown } else { ChangeError::NoLeader });
            }
            if submitted == Submitted::No {
                sleep(NO_LEADER_PAUSE).await;
            }
        }
    }

    /// The deadline of a change that was queued at this time and map epoch. The time in the queue counts only if the
    /// map has not changed since.
    pub(crate) fn deadline(&self, (queued, epoch): (Instant, u64)) -> Instant {
        let start = if self.topology.map().epoch == epoch { queued } else { Instant::now() };
        start + self.timeout()
    }
}

/// Why [`has_map`] failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HasMapError {
    #[error("the epoch must be eight bytes long")]
    MalformedEpoch,
    #[error("the cluster map has not reached the requested epoch")]
    TimedOut,
}

/// Serves [`Rpc::HasMap`]: waits until this node's map has reached the epoch in `payload`.
pub(crate) async fn has_map(topology: &Topology, payload: &[u8]) -> Result<Bytes, HasMapError> {
    let epoch = u64::from_le_bytes(payload.try_into().map_err(|_| HasMapError::MalformedEpoch)?);
    let mut changed = topology.changed();
    let reached = async { while topology.map().epoch < epoch && changed.changed().await.is_ok() {} };
    let in_time = timeout!(HAS_MAP_MAX, reached).await;
    in_time.map(|()| Bytes::new()).map_err(|_| HasMapError::TimedOut)
}
