//! Starts and stops the uploads as the cluster map and the leaders change.

mod heartbeat;
mod indexer;

use crate::context::{Context, Metrics, is_retired, promptly};
use crate::error::CallError;
use crate::idle::Idle;
use crate::metadata::{self, Uploaded};
use crate::progress::{Board, Progress, Subject};
use crate::rpc::{Request, encode_reply};
use crate::uploader::Uploader;
use crate::{log, probe};
use bytes::Bytes;
use futures_util::future::{join, join_all, join3};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use weir_admin::{ArchiveStatus, ShardArchive};
use weir_backup::object::Kind;
use weir_backup::{Error, Location, Store, archive};
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::map::archive::{Archive, ArchiveChange};
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_env::{BoxFuture, TaskHandle};
use weir_raft::{Group, NodeId};

const TICK: Duration = Duration::from_millis(200);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the removal of a shard waits for the end of its log to be archived.
const RELEASE_AFTER: Duration = Duration::from_secs(60);
const DEFAULT_BASE_INTERVAL_MS: u64 = 6 * 3_600_000;

/// This node's part of the continuous archive.
pub struct Archiver {
    context: Context,
    metrics: Metrics,
    base_permit: Semaphore,
    run: Mutex<Option<Arc<Run>>>,
}

/// The state of one archive, from `weir backup start` to `weir backup stop`.
struct Run {
    archive: Archive,
    board: Board,
    idle: Idle,
    /// When this node first saw each shard while this archive was running.
    seen: Mutex<BTreeMap<ShardId, Instant>>,
}

/// Aborts its task when dropped.
struct Task(TaskHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Archiver {
    /// Creates the service. It does nothing until [`run`](Archiver::run) is called.
    pub fn new(context: Context) -> Arc<Archiver> {
        Arc::new(Archiver {
            context,
            metrics: Metrics::default(),
            base_permit: Semaphore::new(1),
            run: Mutex::default(),
        })
    }

    /// This node's counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Follows the cluster map. Without an archive it only waits.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut changed = self.context.topology.changed();
            loop {
                if let Some(run) = self.current() {
                    tracing::info!(url = run.archive.url, "archiving is on");
                    join(self.supervise(&run), self.publish(&run)).await;
                    self.context.shards.all().iter().for_each(|shard| shard.group().retain_log_after(None));
                    tracing::info!("archiving is off");
                } else if changed.changed().await.is_err() {
                    return;
                }
            }
        })
    }

    /// `None` if the cluster has no archive.
    pub fn status(&self) -> Option<ArchiveStatus> {
        let (run, map, now_ms) =
            (self.current()?, self.context.topology.map(), self.context.clock.log_now_ms());
        let shard = |id: ShardId| {
            let Progress { index, archived_ms, base_ms, log_error, base_error, .. } = run.board.get(Some(id));
            let waited = run.seen.lock().get(&id).map_or(Duration::ZERO, Instant::elapsed);
            let lag_ms = archived_ms.map_or(waited.as_millis() as u64, |ms| now_ms.saturating_sub(ms));
            ShardArchive { shard: id.0, index, archived_ms, base_ms, lag_ms, error: log_error.or(base_error) }
        };
        Some(ArchiveStatus {
            url: run.archive.url.clone(),
            started_ms: run.archive.started_ms,
            base_interval_ms: map.archive.as_ref()?.base_interval_ms,
            now_ms,
            error: run.board.get(None).log_error,
            shards: map.shards.iter().map(|entry| shard(entry.id)).collect(),
        })
    }

    /// Checks that all nodes can use a destination, and claims it. Returns the value for [`ArchiveChange::Start`].
    ///
    /// # Errors
    /// A message for the operator. It does not repeat a URL that may contain a secret.
    pub fn prepare<'a>(
        &'a self,
        url: &'a str,
        base_interval_ms: Option<u64>,
    ) -> BoxFuture<'a, Result<Archive, Error>> {
        Box::pin(async move {
            let (map, location) = (self.context.topology.map(), Location::from_url(url)?);
            map.level().require(Feature::DataMovement).map_err(Error::Refused)?;
            let url = location.to_string();
            match &map.archive {
                Some(running) if running.url == url => {
                    return Ok(Archive {
                        base_interval_ms: base_interval_ms.unwrap_or(running.base_interval_ms),
                        ..running.clone()
                    });
                }
                Some(running) => {
                    let why = format!(
                        "the cluster already archives to {}: run `weir backup stop` first",
                        running.url
                    );
                    return Err(Error::Refused(why));
                }
                None => {}
            }
            let store = Store::create(&self.context.env, &location).await?;
            promptly(&store, store.is_claimed_by(&map.cluster_id)).await?;
            self.probe(&map, &store).await?;
            promptly(&store, store.claim(&map.cluster_id, archive::DIRECTORY)).await?;
            Uploaded::default()
                .update(&self.context, &archive::Writer::new(store, map.cluster_id.clone()))
                .await?;
            Ok(Archive {
                url,
                started_ms: self.context.clock.log_now_ms(),
                base_interval_ms: base_interval_ms.unwrap_or(DEFAULT_BASE_INTERVAL_MS),
                first_added: self.context.topology.map().next_shard(),
                released: BTreeMap::new(),
            })
        })
    }

    /// Handles [`Rpc::Archive`](weir_cluster::rpc::Rpc::Archive) from a verified member.
    ///
    /// # Errors
    /// The request is malformed, or the probe failed.
    pub fn serve<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move { self.serve_request(payload).await.map_err(|error| error.to_string()) })
    }

    fn serve_request<'a>(&'a self, payload: &'a [u8]) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let run = |started_ms| self.current().filter(|run| run.archive.started_ms == started_ms);
            match Request::decode(payload)? {
                Request::Publish(started_ms, reports) => {
                    if let Some(run) = run(started_ms) {
                        run.board.accept(reports);
                    }
                }
                Request::IdleEnds(started_ms) => {
                    let run = run(started_ms).ok_or(CallError::NotRunning)?;
                    return Ok(encode_reply(&run.idle.ends(&self.context, &run.board).await));
                }
                Request::HeartbeatStored(started_ms, ends) => {
                    if let Some(run) = run(started_ms) {
                        run.idle.record(&run.board, &ends);
                    }
                }
                Request::ReadLog { shard, after, last } => {
                    let shard = self.context.shards.get(shard).ok_or(CallError::NoReplica)?;
                    return Ok(encode_reply(&log::read_local(shard.group(), after, last).await?));
                }
                Request::Probe { url, token } => {
                    probe::answer(&self.context, &url, token).await.map_err(CallError::Probe)?
                }
            }
            Ok(Bytes::new())
        })
    }

    /// The archive that the cluster map has now.
    fn current(&self) -> Option<Arc<Run>> {
        let mut run = self.run.lock();
        let map = self.context.topology.map();
        if run.as_ref().map(|run| run.archive.started_ms)
            != map.archive.as_ref().map(|archive| archive.started_ms)
        {
            *run = map.archive.clone().map(|archive| {
                Arc::new(Run {
                    archive,
                    board: Board::default(),
                    idle: Idle::default(),
                    seen: Mutex::default(),
                })
            });
        }
        run.clone()
    }

    fn is_running(&self, run: &Arc<Run>) -> bool {
        self.current().is_some_and(|current| Arc::ptr_eq(&current, run))
    }

    /// Keeps one task for each group that this node leads, and a pin in each replica's log.
    async fn supervise(self: &Arc<Self>, run: &Arc<Run>) {
        let mut tasks: BTreeMap<(Subject, u64), Task> = BTreeMap::new();
        let mut retired: BTreeMap<ShardId, Instant> = BTreeMap::new();
        while self.is_running(run) {
            let (map, shards) = (self.context.topology.map(), self.context.shards.all());
            run.board.retain(|id| map.shard(id).is_some());
            run.idle.observe(&self.context, &run.board);
            let seen = std::mem::take(&mut *run.seen.lock());
            let since = |id| seen.get(&id).copied().unwrap_or_else(Instant::now);
            *run.seen.lock() = map.shards.iter().map(|shard| (shard.id, since(shard.id))).collect();
            for shard in &shards {
                // Until a leader reports, the archive may need everything.
                let index =
                    run.board.get(Some(shard.id())).index.unwrap_or_else(|| shard.group().purged_index());
                shard.group().retain_log_after(Some(index));
            }
            let groups = shards
                .iter()
                .map(|shard| (Some(shard.id()), shard.group()))
                .chain([(None, &self.context.meta)]);
            let led: Vec<_> =
                groups.filter_map(|(subject, group)| Some((subject, self.leading_term(group)?))).collect();
            tasks.retain(|key, task| led.contains(key) && !task.0.is_finished());
            for &(subject, term) in &led {
                tasks.entry((subject, term)).or_insert_with(|| self.spawn(run, subject, term));
            }
            let waits = |id: ShardId| is_retired(&map, id) && map.awaits_archive(id);
            retired.retain(|id, _| waits(*id));
            for id in led.iter().filter_map(|(subject, _)| *subject).filter(|id| waits(*id)) {
                if retired.entry(id).or_insert_with(Instant::now).elapsed() >= RELEASE_AFTER {
                    tracing::warn!(
                        shard = id.0,
                        "removing a shard whose log is not fully archived; the archive will have a gap"
                    );
                    self.metrics.gaps.inc();
                    retired.remove(&id);
                    let release = ArchiveChange::Release(id, map.resharding.last_id);
                    (self.context.propose)(MetaCommand::ChangeArchive(release)).await;
                }
            }
            sleep(TICK).await;
        }
    }

    fn leading_term(&self, group: &Group) -> Option<u64> {
        let status = group.status();
        let status = status.borrow();
        (status.is_leader && status.ready && self.context.clock.is_known()).then_some(status.term)
    }

    fn spawn(self: &Arc<Self>, run: &Arc<Run>, subject: Subject, term: u64) -> Task {
        let (archiver, run) = (self.clone(), run.clone());
        let task = async move {
            let Archiver { context, metrics, base_permit, .. } = &*archiver;
            let Run { archive, board, idle, .. } = &*run;
            let Some(id) = subject else {
                let metadata = Box::pin(metadata::run(context, board, metrics, &archive.url, term));
                let heartbeats = Box::pin(heartbeat::run(&archiver, &run));
                join3(metadata, heartbeats, Box::pin(indexer::run(context, &run))).await;
                return;
            };
            if let Some(shard) = context.shards.get(id) {
                Box::pin(Uploader { context, board, idle, metrics, base_permit, archive, shard, term }.run())
                    .await;
            }
        };
        Task(self.context.env.spawn.spawn("archive", Box::pin(task)))
    }

    async fn publish(&self, run: &Arc<Run>) {
        while self.is_running(run) {
            let reports = run.board.take_unpublished();
            if !reports.is_empty() {
                let (view, request) =
                    (self.context.topology.view(), Request::Publish(run.archive.started_ms, reports));
                let others = view
                    .map
                    .nodes
                    .iter()
                    .map(|node| node.number)
                    .filter(|n| *n != view.me && view.reachable(*n));
                // A node that misses a report gets the next.
                join_all(others.map(|node| self.call(node, &request, PUBLISH_TIMEOUT))).await;
            }
            sleep(TICK).await;
        }
    }

    async fn probe(&self, map: &ClusterMap, store: &Store) -> Result<(), Error> {
        let token = self.context.env.rng.u64();
        store.prepare(archive::DIRECTORY).await?;
        store.write(&probe::name(token, 0), Kind::Probe, &()).await?;
        let request = &Request::Probe { url: store.location().to_string(), token };
        let check = |node: NodeId| async move {
            self.call(node, request, PROBE_TIMEOUT).await?;
            promptly(store, probe::expect(store, token, node)).await.map_err(CallError::Probe)
        };
        let results = join_all(map.nodes.iter().map(|node| check(node.number))).await;
        let names = map.nodes.iter().map(|node| node.number).chain([0]).map(|node| probe::name(token, node));
        // The nodes may have no permission to delete.
        let _ = promptly(store, store.delete(names.collect())).await;
        let Some((node, Err(why))) = map.nodes.iter().zip(results).find(|(_, result)| result.is_err()) else {
            return Ok(());
        };
        let need = match store.location() {
            Location::Folder(_) => "share this folder, for example through NFS",
            Location::S3 { .. } => "have the AWS_* variables for this bucket",
        };
        Err(Error::Refused(format!(
            "node {} cannot use {}: {why}. All nodes must be up and {need}",
            node.name,
            store.location()
        )))
    }

    async fn call(&self, node: NodeId, request: &Request, limit: Duration) -> Result<Bytes, CallError> {
        if node == self.context.peers.me() {
            return timeout(limit, self.serve_request(&request.encode()))
                .await
                .map_err(|_| CallError::TimedOut)?;
        }
        request.send(&self.context, node, limit).await
    }

    /// Calls this node and all that are reachable, and returns the replies that arrive in time.
    async fn broadcast(&self, request: &Request) -> Vec<Bytes> {
        let view = self.context.topology.view();
        let nodes =
            view.map.nodes.iter().map(|node| node.number).filter(|n| *n == view.me || view.reachable(*n));
        let calls: Vec<_> = nodes.map(|node| self.call(node, request, PUBLISH_TIMEOUT)).collect();
        join_all(calls).await.into_iter().flatten().collect()
    }
}
