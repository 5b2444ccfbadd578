//! Writes runs of blocks to the current block file, and makes the state refer to them there.
//!
//! The records need no sync yet: until a snapshot refers to them, the log and the previous snapshot hold their entries.

use crate::payloads::{Payloads, StoreError, Stored};
use crate::state::Core;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_stream::cold::{Access, Extent, Load, Run, Stretch};

/// One job writes about this much. The fewer blocks it takes, the less likely a command changes one meanwhile.
const BATCH_BYTES: u64 = 2 << 20;
const BATCH_RUNS_MAX: usize = 256;

/// A block file could not be written, or the replica has stopped.
pub(super) struct Failed;

struct Written {
    extent: Extent,
    stored: Arc<Stored>,
    bytes: Bytes,
}

/// Writes one run to a block file. Returns `Ok(None)` if the run has an unreadable payload.
fn write(payloads: &Arc<Payloads>, run: &Run, load: Load<'_>) -> Result<Option<Written>, StoreError> {
    let Ok(packed) = run.pack(load) else { return Ok(None) };
    let blocks = if run.has_indexed_group() { packed.block_ranges() } else { Vec::new() };
    let stored = payloads.store(&packed.payload, &blocks)?;
    Ok(Some(Written { extent: packed.stored(stored.clone()), stored, bytes: packed.payload }))
}

/// Rewrites the next blocks of `stretches`, and removes the stretches that are done. Returns the runs that have an
/// unreadable payload.
pub(super) async fn next_batch(core: &Core, stretches: &mut VecDeque<Stretch>) -> Result<Vec<Run>, Failed> {
    let (payloads, runs) = (core.payloads.clone(), take_runs(core, stretches));
    let job = move || {
        let (mut written, mut unreadable) = (Vec::new(), Vec::new());
        for run in runs {
            match write(&payloads, &run, &mut |extent| extent.read(Access::Scan)) {
                Ok(Some(one)) => written.push((run, one)),
                Ok(None) => unreadable.push(run),
                Err(error) => return (written, Err(error)),
            }
        }
        (written, Ok(unreadable))
    };
    let (written, result) = core.payloads.blocking(job).await.ok_or(Failed)?;
    adopt(core, written);
    settle(core, result)
}

/// Rewrites a run with the blocks of other replicas. Returns `false` if none of them has some block.
pub(super) async fn repair(core: &Core, run: Run) -> Result<bool, Failed> {
    let payloads = core.payloads.clone();
    let Some(recovered) = payloads.recover_unreadable(run.extents().cloned().collect()).await else {
        return Ok(false);
    };
    let job = move || (write(&payloads, &run, &mut |extent| recovered.read(extent)), run);
    let (result, run) = core.payloads.blocking(job).await.ok_or(Failed)?;
    Ok(settle(core, result)?.map(|written| adopt(core, vec![(run, written)])).is_some())
}

/// Makes the state refer to the split copies of payloads, so that the originals can be deleted.
pub(super) async fn adopt_split_copies(core: &Core) {
    if !core.payloads.has_split_copies.swap(false, Ordering::AcqRel) {
        return;
    }
    let copy_of = |extent: &Extent| Stored::of(extent)?.split_copy.get().cloned();
    let machine = core.lock().machine.clone();
    let find = move || machine.cold_stretches(|extent| copy_of(extent).is_some());
    let adopt_next = |stretch: &mut Stretch| {
        let mut state = core.lock();
        let run = state.machine.next_run(stretch, 0)?;
        let replacement = run.extents().next().and_then(|extent| Some(extent.with_payload(copy_of(extent)?)));
        if let Some(extent) = replacement {
            state.lineage.end_epoch();
            state.machine.adopt(&run, extent);
        }
        Some(run)
    };
    for mut stretch in core.payloads.blocking(find).await.unwrap_or_default() {
        while adopt_next(&mut stretch).is_some() {
            tokio::task::yield_now().await;
        }
    }
}

fn take_runs(core: &Core, stretches: &mut VecDeque<Stretch>) -> Vec<Run> {
    let (extent_bytes, state) = (core.payloads.cache.extent_bytes(), core.lock());
    let (mut runs, mut bytes) = (Vec::new(), 0);
    for _ in 0..BATCH_RUNS_MAX {
        let Some(stretch) = stretches.front_mut().filter(|_| bytes < shrunk(BATCH_BYTES)) else { break };
        match state.machine.next_run(stretch, extent_bytes) {
            Some(run) => {
                bytes += run.bytes();
                runs.push(run);
            }
            None => drop(stretches.pop_front()),
        }
    }
    runs
}

/// Makes the state refer to the written records. A run that has changed in the meantime stays as it is, and
/// its record becomes dead space.
fn adopt(core: &Core, written: Vec<(Run, Written)>) {
    let (mut state, mut adopted) = (core.lock(), Vec::new());
    for (run, Written { extent, stored, bytes }) in written {
        if state.machine.adopt(&run, extent) {
            state.lineage.end_epoch();
            adopted.push((run, stored, bytes));
        }
    }
    core.payloads.observe(state.machine.stats());
    drop(state);
    for (run, stored, bytes) in adopted {
        match run.extents().next() {
            None => stored.cache_written(bytes),
            Some(_) => core.payloads.counters.compacted_bytes.add(bytes.len() as u64),
        }
    }
}

fn settle<T>(core: &Core, result: Result<T, StoreError>) -> Result<T, Failed> {
    let failed_before = core.payloads.set_cannot_write(result.is_err());
    core.payloads.cache.0.evicted.notify_waiters();
    result.map_err(|error| {
        if !failed_before && core.status.is_running() {
            let (shard, error) = (core.payloads.shard.0, error.to_string());
            mark!("block file cannot be written");
            tracing::warn!(shard, error, "cannot write a block file; stream entries stay in memory");
        }
        Failed
    })
}
