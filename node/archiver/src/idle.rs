//! Advances the restorable time of an idle cluster with one upload for all shards.
//!
//! After any change in the cluster, every shard uploads a segment, so no write depends on the heartbeat. Without
//! changes, the uploaders pause for as long as the meta leader's heartbeat keeps their shards up to date.

use crate::context::{Context, is_retired};
use crate::log;
use crate::progress::Board;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use weir_backup::archive::{SegmentId, Timeline};
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_env::time::{Duration, sleep, timeout};

/// At this lag, a shard stops waiting for the heartbeat and uploads an empty segment.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(8);
/// A shard that cannot confirm its leader in this time does not delay the heartbeat of the others.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
pub(crate) const POLL: Duration = Duration::from_millis(200);

/// A shard whose uploader has paused.
#[derive(Clone, Copy)]
pub(crate) struct Paused {
    /// The term in which this node leads it.
    pub(crate) term: u64,
    pub(crate) timeline: Timeline,
    /// Its last stored segment.
    pub(crate) end: SegmentId,
    /// The value of [`Idle::changes`] before that segment was cut.
    pub(crate) changes: u64,
}

/// This node's view of whether the cluster is idle.
#[derive(Default)]
pub(crate) struct Idle {
    activity: Mutex<Activity>,
    paused: Mutex<BTreeMap<ShardId, Weak<Paused>>>,
}

#[derive(Default)]
struct Activity {
    changes: u64,
    /// The versions of the users and the functions.
    catalog: (u64, u64),
    /// The last index and the newest base of each shard.
    shards: Vec<(ShardId, Option<u64>, Option<u64>)>,
}

impl Idle {
    /// Checks whether anything that is archived has changed since the last call.
    pub(crate) fn observe(&self, context: &Context, board: &Board) {
        let map = context.topology.map();
        let state = |id| {
            let (report, replica) = (board.get(Some(id)), context.shards.get(id));
            (id, report.index.max(replica.map(|shard| shard.group().applied().get())), report.base_ms)
        };
        let shards: Vec<_> = map.shards.iter().map(|shard| state(shard.id)).collect();
        let (catalog, mut known) = ((map.users.version(), map.functions.version()), self.activity.lock());
        if known.catalog != catalog || known.shards != shards {
            *known = Activity { changes: known.changes + 1, catalog, shards };
        }
        self.paused.lock().retain(|_, paused| paused.strong_count() > 0);
    }

    /// The number of changes observed so far.
    pub(crate) fn changes(&self) -> u64 {
        self.activity.lock().changes
    }

    /// Includes a shard in the heartbeat until the result is dropped.
    pub(crate) fn pause(&self, shard: Paused) -> Arc<Paused> {
        let paused = Arc::new(shard);
        self.paused.lock().insert(ShardId(shard.timeline.shard), Arc::downgrade(&paused));
        paused
    }

    /// Returns when a shard has to upload again. Its last segment was cut after `changes` changes.
    pub(crate) async fn wait(&self, context: &Context, board: &Board, shard: ShardId, changes: u64) {
        let may_wait = || {
            let map = context.topology.map();
            map.level().has(Feature::Corrections)
                && !is_retired(&map, shard)
                && lag(context, board, shard) < LAG_MAX
        };
        while self.changes() == changes && may_wait() {
            sleep(POLL).await;
        }
    }

    fn paused(&self) -> Vec<Paused> {
        self.paused.lock().values().filter_map(|paused| Some(*paused.upgrade()?)).collect()
    }

    /// Returns the last segment of each paused shard, with its end time advanced to the present.
    pub(crate) async fn ends(&self, context: &Context, board: &Board) -> Vec<(Timeline, SegmentId)> {
        // As for a segment, the time is read before leadership is confirmed.
        let until_ms = context.clock.log_now_ms().saturating_sub(1);
        self.observe(context, board);
        let confirm = |Paused { timeline, end, changes, .. }| async move {
            let shard = context.shards.get(ShardId(timeline.shard))?;
            let committed = timeout(CONFIRM_TIMEOUT, log::committed(shard.group())).await.ok()??;
            (committed == end.last && changes == self.changes())
                .then_some((timeline, SegmentId { until_ms, ..end }))
        };
        let ends = futures_util::future::join_all(self.paused().into_iter().map(confirm)).await;
        ends.into_iter().flatten().collect()
    }

    /// Updates the progress of the paused shards with the segment ends in a heartbeat that has been stored.
    pub(crate) fn record(&self, board: &Board, stored: &[(Timeline, SegmentId)]) {
        for Paused { term, timeline, .. } in self.paused() {
            if let Some((_, end)) = stored.iter().find(|(of, _)| *of == timeline) {
                board.update(Some(ShardId(timeline.shard)), term, |progress| {
                    progress.archived_ms = progress.archived_ms.max(Some(end.until_ms));
                });
            }
        }
    }
}

pub(crate) fn lag(context: &Context, board: &Board, shard: ShardId) -> Duration {
    Duration::from_millis(
        context.clock.log_now_ms().saturating_sub(board.get(Some(shard)).archived_ms.unwrap_or(0)),
    )
}
