//! Routes fragments by slot and hands them, in batches, to one task per shard.

use super::target::Layout;
use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures_util::future::try_join_all;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use weir_stream::Database;
use weir_stream::transfer::{Change, Fragment};

/// The weight of a batch, which becomes one log entry.
const BATCH_WEIGHT: usize = 1 << 20;
/// With many shards, batches are smaller, so that one batch for each shard weighs no more than this.
const ALL_BATCHES_WEIGHT: usize = 16 << 20;
/// Merging this many keys delays a shard's other commands by a few milliseconds.
const MERGE_KEYS_MAX: usize = 4096;

/// Takes whole keys: a fragment that [starts a key](starts_key), directly followed by that key's other fragments.
///
/// Keys come in any order, but a change of database ends a batch. [`Change::Delete`] withdraws the key that is in progress.
pub(crate) trait Sink {
    async fn push(&mut self, fragment: Fragment) -> Result<()>;
}

pub(crate) fn starts_key(fragment: &Fragment) -> bool {
    matches!(fragment.changes.first(), Some(Change::Create(..)))
}

pub(crate) fn withdraws_key(fragment: &Fragment) -> bool {
    matches!(fragment.changes[..], [.., Change::Delete] | [.., Change::Delete, Change::Database(_)])
}

/// The work of one shard's task, in order.
pub(super) enum Job<M> {
    /// The fragments are of one database. `complete` if the last key has no further fragments.
    Batch {
        fragments: Vec<Fragment>,
        complete: bool,
    },
    Other(M),
}

/// Dropping it aborts the tasks. `M` is what else they can be asked.
pub(super) struct Lanes<M> {
    pub(super) layout: Layout,
    lanes: Vec<Lane<M>>,
    tasks: JoinSet<anyhow::Error>,
    batch_weight: usize,
    /// The key in progress.
    current: Option<(Database, Bytes)>,
}

struct Lane<M> {
    jobs: mpsc::Sender<Job<M>>,
    /// Of all unmerged keys.
    database: Database,
    fragments: Vec<Fragment>,
    /// Of `fragments`.
    weight: usize,
    /// Since the last complete batch.
    unmerged_weight: usize,
    unmerged_keys: usize,
}

impl<M> Lanes<M> {
    /// Spawns `work` for each of `workers`, which are in the order of the layout.
    pub(super) fn new<W, F>(layout: Layout, workers: Vec<W>, work: fn(W, mpsc::Receiver<Job<M>>) -> F) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (mut tasks, mut lanes) = (JoinSet::new(), Vec::new());
        for worker in workers {
            let (jobs, receiver) = mpsc::channel(1);
            let task = work(worker, receiver);
            tasks.spawn(async { task.await.err().unwrap_or_else(stopped) });
            lanes.push(Lane {
                jobs,
                database: Database::ZERO,
                fragments: Vec::new(),
                weight: 0,
                unmerged_weight: 0,
                unmerged_keys: 0,
            });
        }
        let batch_weight = BATCH_WEIGHT.min(ALL_BATCHES_WEIGHT / lanes.len().max(1));
        Lanes { layout, lanes, tasks, batch_weight, current: None }
    }

    pub(super) fn len(&self) -> usize {
        self.lanes.len()
    }

    pub(super) async fn push(&mut self, fragment: Fragment) -> Result<()> {
        let database = fragment.database();
        self.layout.require(&fragment)?;
        let (at, starts) = (self.layout.lane_of(database, &fragment.key), starts_key(&fragment));
        if starts {
            self.current = Some((database, fragment.key.clone()));
        }
        let continues = self.current.as_ref().is_some_and(|key| key.0 == database && key.1 == fragment.key);
        anyhow::ensure!(continues, "the source has an incomplete key");
        let lane = &self.lanes[at];
        let is_full = lane.unmerged_weight >= self.batch_weight || lane.unmerged_keys >= MERGE_KEYS_MAX;
        if starts && (is_full || (lane.unmerged_keys > 0 && lane.database != database)) {
            self.send_batch(at, true).await?;
        } else if lane.weight >= self.batch_weight {
            self.send_batch(at, false).await?;
        }
        let (lane, weight) = (&mut self.lanes[at], fragment.weight());
        lane.database = database;
        lane.weight += weight;
        lane.unmerged_weight += weight;
        lane.unmerged_keys += usize::from(starts);
        lane.fragments.push(fragment);
        Ok(())
    }

    /// Completes the keys pushed so far, then sends each task the message that `message` makes and awaits all replies.
    pub(super) async fn ask<T>(
        &mut self,
        mut message: impl FnMut(usize, oneshot::Sender<T>) -> M,
    ) -> Result<Vec<T>> {
        self.current = None;
        let mut replies = Vec::new();
        for at in 0..self.lanes.len() {
            if self.lanes[at].unmerged_keys > 0 {
                self.send_batch(at, true).await?;
            }
        }
        for at in 0..self.lanes.len() {
            let (reply, replied) = oneshot::channel();
            self.send(at, Job::Other(message(at, reply))).await?;
            replies.push(replied);
        }
        match try_join_all(replies).await {
            Ok(replies) => Ok(replies),
            Err(_) => Err(self.failure().await),
        }
    }

    pub(super) fn stop(&mut self) {
        self.tasks.abort_all();
    }

    /// Waits until a task fails.
    pub(super) async fn failure(&mut self) -> anyhow::Error {
        self.tasks.join_next().await.map_or_else(stopped, |ended| ended.unwrap_or_else(Into::into))
    }

    async fn send_batch(&mut self, at: usize, complete: bool) -> Result<()> {
        let lane = &mut self.lanes[at];
        let fragments = std::mem::take(&mut lane.fragments);
        lane.weight = 0;
        if complete {
            (lane.unmerged_weight, lane.unmerged_keys) = (0, 0);
        }
        self.send(at, Job::Batch { fragments, complete }).await?;
        // The tasks share this thread, and the source may never wait by itself.
        tokio::task::yield_now().await;
        Ok(())
    }

    async fn send(&mut self, at: usize, job: Job<M>) -> Result<()> {
        match self.lanes[at].jobs.send(job).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.failure().await),
        }
    }
}

fn stopped() -> anyhow::Error {
    anyhow!("the transfer has stopped")
}
