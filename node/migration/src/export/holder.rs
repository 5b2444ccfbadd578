//! The clones that open exports keep on this node.

use super::claims::Claims;
use super::error::Error;
use super::{CHUNK_WEIGHT, PAUSE_MAX, ShardCut};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use tokio::sync::{mpsc, oneshot};
use weir_cluster::ShardId;
use weir_env::time::{Duration, Instant, sleep_until, timeout_at};
use weir_env::{Env, in_place};
use weir_shard::ShardHandle;
use weir_stream::SlotRange;
use weir_stream::transfer::{self, Slice};

/// A clone keeps overwritten and deleted data in memory, so their number and idle time are bounded.
const EXPORTS_MAX: usize = 4;
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How many ended exports are remembered. Each waiting client adds about 30 per second.
const ENDED_MAX: usize = 1024;
/// Items that are freed between two yields.
const FREE_BUDGET: usize = 1000;

pub(super) struct Holder {
    env: Env,
    exports: Mutex<BTreeMap<u64, Export>>,
    claims: Claims,
    /// The exports that ended last. An `End` can overtake a `Pause`, which would otherwise last until it expires.
    ended: Mutex<VecDeque<u64>>,
}

struct Export {
    used: Instant,
    shards: BTreeMap<ShardId, mpsc::Sender<Call>>,
}

/// A request to the task that owns a clone. The task exits when its sender is dropped.
enum Call {
    Resume(oneshot::Sender<bool>),
    Read(u64, oneshot::Sender<Result<Option<Bytes>, Error>>),
}

impl Holder {
    pub(super) fn new(env: Env) -> Arc<Holder> {
        Arc::new(Holder {
            env,
            exports: Mutex::default(),
            claims: Claims::default(),
            ended: Mutex::default(),
        })
    }

    /// Pauses the shard's writes, for at most [`PAUSE_MAX`], and clones it. With `after`, only the keys with later
    /// versions are read. Fails at once if the shard cannot be claimed.
    pub(super) async fn pause(
        self: &Arc<Self>,
        id: u64,
        shard: ShardHandle,
        after: Option<Vec<(SlotRange, u64)>>,
    ) -> Result<ShardCut, Error> {
        let (number, until) = (shard.id(), Instant::now() + PAUSE_MAX);
        let claim = self.claims.claim(number)?;
        let (sender, mut calls) = mpsc::channel(1);
        self.register(id, number, sender)?;
        let paused = timeout_at!(until, shard.pause_writes()).await;
        let paused = paused.map_err(|_| Error::PauseTimedOut(number))?;
        let (pause, machine) = paused.ok_or(Error::NoLeader(number))?;
        let slots = machine.owned_slots();
        let slice = machine.slice(&slots);
        let (stats, swaps) = (slice.stats(), machine.swaps());
        let cut = ShardCut {
            shard: number.0,
            slots: slots.ranges().to_vec(),
            // A standby's data is as old as its last round, and the primary may have renewed keys since.
            time_ms: if machine.has_primary_time() { machine.last_stamp_ms() } else { shard.now_ms() },
            keys: stats.keys,
            bytes: stats.data_bytes(),
        };
        let task = async move {
            // Every other path drops the pause, which also resumes the writes.
            let resumed = async {
                let Some(Call::Resume(reply)) = calls.recv().await else { return false };
                let current = pause.end().await;
                claim.release(current);
                reply.send(current).is_ok() && current
            };
            if timeout_at!(until, resumed).await == Ok(true) {
                let changed =
                    after.map(|versions| in_place(|| slice.changed_or_swapped_after(&versions, &swaps)));
                serve_chunks(changed.as_ref().unwrap_or(&slice), &mut calls).await;
            }
            drop(calls);
            let mut garbage = slice.discard();
            while garbage.drop_slice(FREE_BUDGET) {
                tokio::task::yield_now().await;
            }
        };
        self.env.spawn.spawn("export", Box::pin(task));
        Ok(cut)
    }

    pub(super) async fn resume(&self, id: u64, shard: ShardId) -> Result<(), Error> {
        match self.ask(id, shard, Call::Resume).await {
            Some(true) => Ok(()),
            _ => Err(Error::CloneOutdated(shard)),
        }
    }

    pub(super) async fn read(&self, id: u64, shard: ShardId, chunk: u64) -> Result<Option<Bytes>, Error> {
        self.touch(id);
        let reply = self.ask(id, shard, |reply| Call::Read(chunk, reply)).await;
        reply.unwrap_or(Err(Error::Gone { shard, idle_s: IDLE_MAX.as_secs() }))
    }

    pub(super) fn touch(&self, id: u64) {
        if let Some(export) = self.exports.lock().get_mut(&id) {
            export.used = Instant::now();
        }
    }

    pub(super) fn end(&self, id: u64) {
        let mut exports = self.exports.lock();
        exports.remove(&id);
        let mut ended = self.ended.lock();
        ended.truncate(ENDED_MAX - 1);
        ended.push_front(id);
    }

    fn register(self: &Arc<Self>, id: u64, shard: ShardId, sender: mpsc::Sender<Call>) -> Result<(), Error> {
        let mut exports = self.exports.lock();
        if self.ended.lock().contains(&id) {
            return Err(Error::CloneOutdated(shard));
        }
        // The coordinator of a failed cut may have crashed before it could end it.
        exports.retain(|_, export| export.shards.values().any(|sender| !sender.is_closed()));
        if !exports.contains_key(&id) && exports.len() >= EXPORTS_MAX {
            return Err(Error::TooManyExports { max: EXPORTS_MAX, idle_s: IDLE_MAX.as_secs() });
        }
        let export = exports.entry(id).or_insert_with(|| {
            self.env.spawn.spawn("export-idle", Box::pin(end_when_idle(Arc::downgrade(self), id)));
            Export { used: Instant::now(), shards: BTreeMap::new() }
        });
        export.shards.insert(shard, sender);
        Ok(())
    }

    async fn ask<T>(
        &self,
        id: u64,
        shard: ShardId,
        call: impl FnOnce(oneshot::Sender<T>) -> Call,
    ) -> Option<T> {
        let sender = self.exports.lock().get(&id)?.shards.get(&shard)?.clone();
        let (reply, replied) = oneshot::channel();
        sender.send(call(reply)).await.ok()?;
        replied.await.ok()
    }
}

async fn end_when_idle(holder: Weak<Holder>, id: u64) {
    let deadline = || Some(holder.upgrade()?.exports.lock().get(&id)?.used + IDLE_MAX);
    while let Some(deadline) = deadline().filter(|deadline| *deadline > Instant::now()) {
        sleep_until(deadline).await;
    }
    if let Some(holder) = holder.upgrade() {
        holder.end(id);
    }
}

/// Serves the chunks of a clone in order. Keeps the latest chunk, in case its reply is lost.
async fn serve_chunks(slice: &Slice, calls: &mut mpsc::Receiver<Call>) {
    let mut chunks = slice.chunks(CHUNK_WEIGHT).fuse();
    let (mut next, mut latest) = (0, Ok(None));
    while let Some(Call::Read(number, reply)) = calls.recv().await {
        if number == next && latest.is_ok() {
            latest = in_place(|| {
                let chunk = chunks.next().transpose().map_err(Error::UnreadableChunk)?;
                Ok(chunk.map(|chunk| Bytes::from(transfer::encode(&chunk))))
            });
            next += 1;
        }
        let _ = reply.send(match next.checked_sub(1) == Some(number) {
            true => latest.clone(),
            false => Err(Error::OutOfOrder { next }),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pause_that_arrives_after_its_end_is_refused() {
        let holder = Holder::new(Env::system());
        let (sender, _calls) = mpsc::channel(1);
        holder.end(1);
        assert!(matches!(holder.register(1, ShardId(0), sender.clone()), Err(Error::CloneOutdated(_))));
        assert!(holder.register(2, ShardId(0), sender).is_ok());
    }
}
