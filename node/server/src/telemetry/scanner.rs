//! Decides when shards are scanned for a new [`Selection`].
//!
//! A small shard is scanned by every scrape. A scrape starts the scan of the large ones in the background, one after
//! the other, and later scrapes reuse the result for a multiple of the time that it took.

use super::selection::Selection;
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_env::Env;
use weir_shard::ShardHandle;
use weir_stream::Machine;

/// A shard is small if its scan takes at most this many steps: a few milliseconds.
const SMALL_STEPS_MAX: u64 = 10_000;
/// Results are reused for this multiple of their cost, which limits scans to 2% of one core.
const REUSE_FACTOR: u32 = 50;
const REUSE_MAX: Duration = Duration::from_secs(300);
/// How long a scrape waits for the scan that it has started. After that it uses the previous results.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A finished scan of one shard.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) selection: Selection,
    /// When the scan started, on the monotonic clock.
    pub(crate) started: Duration,
    pub(crate) took: Duration,
    limit: usize,
}

/// The latest scans of the large shards that this node leads.
#[derive(Debug, Default)]
pub(crate) struct Scanner(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Debug, Default)]
struct State {
    scans: BTreeMap<ShardId, Arc<Scan>>,
    running: bool,
    reuse_until: Duration,
}

impl Scanner {
    /// Returns the scans of `shards`, which must be all shards that this node leads. A large shard is missing until its
    /// first scan has finished. This function blocks the thread.
    pub(crate) fn scans(
        &self,
        env: &Env,
        shards: &[ShardHandle],
        limit: usize,
    ) -> BTreeMap<ShardId, Arc<Scan>> {
        let (small, large): (Vec<_>, Vec<_>) = shards.iter().cloned().partition(is_small);
        if self.claim_if_due(env.clock.mono(), &large, limit) {
            let (shared, own_env) = (self.0.clone(), env.clone());
            env.spawn.blocking("stream scan", Box::new(move || shared.scan_all(&own_env, &large, limit)));
            self.0.finished.wait_while_for(&mut self.0.state.lock(), |state| state.running, WAIT_MAX);
        }
        let mut scans = self.0.state.lock().scans.clone();
        scans.extend(small.iter().map(|shard| (shard.id(), scan(env, shard, limit))));
        scans
    }

    /// Forgets the shards that are not in `large`, and returns whether the caller must start a scan.
    fn claim_if_due(&self, now: Duration, large: &[ShardHandle], limit: usize) -> bool {
        let mut state = self.0.state.lock();
        state.scans.retain(|id, scan| scan.limit == limit && large.iter().any(|shard| shard.id() == *id));
        let outdated = now >= state.reuse_until || state.scans.len() < large.len();
        let due = outdated && !large.is_empty() && !state.running;
        state.running |= due;
        due
    }
}

impl Shared {
    fn scan_all(&self, env: &Env, shards: &[ShardHandle], limit: usize) {
        let mut took = Duration::ZERO;
        for shard in shards {
            let scan = scan(env, shard, limit);
            took += scan.took;
            self.state.lock().scans.insert(shard.id(), scan);
        }
        let mut state = self.state.lock();
        state.reuse_until = env.clock.mono() + (took * REUSE_FACTOR).min(REUSE_MAX);
        state.running = false;
        self.finished.notify_all();
    }
}

fn is_small(shard: &ShardHandle) -> bool {
    let stats = shard.machine(Machine::stats);
    let steps = stats.keys + stats.groups + stats.consumers + stats.pending;
    stats.streams == 0 || steps <= SMALL_STEPS_MAX
}

fn scan(env: &Env, shard: &ShardHandle, limit: usize) -> Arc<Scan> {
    let started = env.clock.mono();
    let machine = shard.machine(Machine::clone);
    let selection = Selection::scan(&machine, shard.now_ms(), limit);
    Arc::new(Scan { selection, started, took: env.clock.mono().saturating_sub(started), limit })
}
