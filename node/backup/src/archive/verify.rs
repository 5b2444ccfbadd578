//! Checks every object of an archive, in constant memory.

use super::inventory::Inventory;
use super::names::Name;
use super::replay::{read_base, read_catalog, read_segment};
use crate::object::Kind;
use crate::{Error, Fault, Store, parts};
use futures_util::{StreamExt, stream};

const OBJECTS_IN_FLIGHT_MAX: usize = 8;

/// Returns the faults of the archive. `progress` gets the number of objects checked so far.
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
    let checks = stream::iter(&inventory.objects).map(|(name, _)| check(store, *name));
    let mut checks = checks.buffered(OBJECTS_IN_FLIGHT_MAX).enumerate();
    while let Some((done, result)) = checks.next().await {
        progress(done + 1);
        match result {
            Err(fault @ Error::Bad { .. }) => faults.push(fault),
            other => other?,
        }
    }
    Ok(faults)
}

async fn check(store: &Store, name: Name) -> Result<(), Error> {
    match name {
        Name::Catalog(at_ms) => read_catalog(store, at_ms).await.map(drop),
        Name::Added(..) | Name::Removed(..) => {
            store.read::<u64>(&name.to_string(), Kind::Mark).await.map(drop)
        }
        // A part is checked with its base. One without a base is the remainder of an interrupted upload.
        Name::Part(..) => Ok(()),
        Name::Base(timeline, id) => {
            let base = read_base(store, timeline, id).await?;
            let mut parts = parts::read(store, timeline.parts_directory(id), Kind::Snapshot, base.parts);
            while parts.next().await.transpose()?.is_some() {}
            Ok(())
        }
        Name::Segment(timeline, id) => match read_segment(store, timeline, id).await {
            Ok(segment) => {
                segment.batches.iter().try_for_each(|(_, payload)| segment.decode(payload).map(drop))
            }
            // An idle shard keeps replacing its empty segment.
            Err(Error::Bad { fault: Fault::Missing, .. }) if id.after == id.last => Ok(()),
            Err(error) => Err(error),
        },
    }
}

impl Inventory {
    /// The faults that names alone reveal: missing segments, and shards without a base.
    pub fn holes(&self) -> Vec<Error> {
        self.holes_after(0)
    }

    /// Those [holes](Inventory::holes) that lie after the last base at or before a time.
    pub fn holes_after(&self, ms: u64) -> Vec<Error> {
        let mut holes = Vec::new();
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
