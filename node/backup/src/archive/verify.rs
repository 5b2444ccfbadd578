//! Checks every object of an archive, and that it lacks no shard.

use super::inventory::Inventory;
use super::names::{Name, shard_directory};
use super::replay::{read_base, read_catalog, read_segment};
use super::{Heartbeat, Segment, heartbeat};
use crate::object::Kind;
use crate::{Error, Fault, Store, parts, time};
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use weir_stream::Command;
use weir_stream::transfer::Transfer;

const OBJECTS_IN_FLIGHT_MAX: usize = 8;
/// Shard numbers that a message offers as the missing one.
const CANDIDATES_MAX: usize = 8;

/// The source shard of a slot migration, and a time at which it had the slots.
type Donor = (u32, u64);

/// Returns the faults of the archive. `progress` gets the number of objects checked so far.
///
/// Replays the first and the last restorable time, so it needs as much memory as a restore.
///
/// A gap between timelines is not a fault: nothing that was stored has been lost. See [`Inventory::gaps`].
///
/// # Errors
/// The store could not be read.
pub async fn verify(
    store: &Store,
    inventory: &Inventory,
    mut progress: impl FnMut(usize),
) -> Result<Vec<Error>, Error> {
    let mut faults = inventory.holes();
    if inventory.catalogs.is_empty() && !inventory.objects.is_empty() {
        faults.push(Fault::Missing.of("archive/catalog"));
    }
    match store.read::<Heartbeat>(heartbeat::NAME, Kind::Heartbeat).await {
        Ok(_) | Err(Error::Bad { fault: Fault::Missing, .. }) => {}
        Err(fault @ Error::Bad { .. }) => faults.push(fault),
        Err(error) => return Err(error),
    }
    let checks = stream::iter(&inventory.objects).map(|(name, _)| check(store, *name));
    let mut checks = checks.buffered(OBJECTS_IN_FLIGHT_MAX).enumerate();
    let mut donors = Vec::new();
    while let Some((done, result)) = checks.next().await {
        progress(done + 1);
        match result {
            Err(fault @ Error::Bad { .. }) => faults.push(fault),
            other => donors.extend(other?),
        }
    }
    // A shard that was added and removed again leaves no other trace than the slots that it handed over.
    let windows = inventory.windows();
    donors.retain(|(shard, ms)| {
        !inventory.shards.contains_key(shard) && windows.iter().any(|window| window.contains(*ms))
    });
    let absent: BTreeSet<u32> = donors.into_iter().map(|(shard, _)| shard).collect();
    faults.extend(absent.into_iter().map(|shard| Fault::Missing.of(&shard_directory(shard))));
    if let ([], Some(first), Some(last)) = (&faults[..], windows.first(), windows.last()) {
        match check_slots(store, inventory, [last.until_ms, first.from_ms]).await {
            Err(fault @ Error::Bad { .. }) => faults.push(fault),
            other => other?,
        }
    }
    Ok(faults)
}

/// Fails unless the shards have all slots at these times. Their numbers prove nothing: the last one may be missing, and
/// others may have been removed before archiving started.
async fn check_slots(store: &Store, inventory: &Inventory, times: [u64; 2]) -> Result<(), Error> {
    for at_ms in times {
        let slots = inventory.restore_point(at_ms)?.missing_slots(store).await?;
        if !slots.is_empty() {
            let last = inventory.shards.keys().next_back().copied().unwrap_or(0);
            let absent = (0..last).filter(|shard| !inventory.shards.contains_key(shard));
            let mut candidates: Vec<String> = absent.take(CANDIDATES_MAX).map(shard_directory).collect();
            candidates.push(format!("one after {}", shard_directory(last)));
            let (at, candidates) = (time::format(at_ms), candidates.join(" or "));
            return Err(Fault::Missing.of(&format!("the shard with slots {slots} at {at} ({candidates})")));
        }
    }
    Ok(())
}

async fn check(store: &Store, name: Name) -> Result<Vec<Donor>, Error> {
    match name {
        Name::Catalog(at_ms) => _ = read_catalog(store, at_ms).await?,
        Name::Added(..) | Name::Removed(..) => _ = store.read::<u64>(&name.to_string(), Kind::Mark).await?,
        // A part is checked with its base. One without a base is the remainder of an interrupted upload.
        Name::Part(..) => {}
        Name::Base(timeline, id) => {
            let base = read_base(store, timeline, id).await?;
            let mut parts = parts::read(store, timeline.parts_directory(id), Kind::Snapshot, base.parts);
            while parts.next().await.transpose()?.is_some() {}
        }
        Name::Segment(timeline, id) => match read_segment(store, timeline, id).await {
            Ok(segment) => return donors(&segment),
            // An idle shard keeps replacing its empty segment.
            Err(Error::Bad { fault: Fault::Missing, .. }) if id.after == id.last => {}
            Err(error) => return Err(error),
        },
    }
    Ok(Vec::new())
}

/// Decodes every batch.
fn donors(segment: &Segment) -> Result<Vec<Donor>, Error> {
    let mut donors = Vec::new();
    for (_, payload) in &segment.batches {
        for command in segment.decode(payload)?.commands {
            if let Command::Transfer(Transfer::Activate { attempt, handover, .. }) = command {
                donors.push((attempt.source, handover.stamp_ms));
            }
        }
    }
    Ok(donors)
}

impl Inventory {
    /// The faults that names alone reveal: missing segments, and shards without a base.
    pub fn holes(&self) -> Vec<Error> {
        self.holes_after(0)
    }

    /// Those [holes](Inventory::holes) that lie after the last base at or before a time.
    pub fn holes_after(&self, ms: u64) -> Vec<Error> {
        let mut holes = Vec::new();
        if self.shards.is_empty() && !self.objects.is_empty() {
            holes.push(Fault::Missing.of("every archive/shard-N"));
        }
        for (id, shard) in &self.shards {
            for (timeline, log) in &shard.timelines {
                let base = log.bases.iter().rfind(|base| base.at_ms <= ms).or_else(|| log.bases.first());
                let Some(base) = base else { continue };
                let mut index = base.index;
                for run in log.runs().iter().filter(|run| run.last >= base.index) {
                    if run.after > index && run.until_ms >= ms {
                        holes.push(Fault::Gap(index + 1, run.after).of(&format!("{timeline}/log")));
                    }
                    index = run.last;
                }
            }
            let newest = shard.timelines.last_key_value();
            if shard.removed_ms.is_none() && newest.is_none_or(|(_, log)| log.bases.is_empty()) {
                holes.push(Fault::Incomplete.of(&format!("the base of shard {id}")));
            }
        }
        holes
    }
}
