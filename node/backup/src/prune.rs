//! Decides which objects of a destination are no longer needed.

use crate::archive::{self, BaseId, Heartbeat, Inventory, Name, Timeline, Window};
use crate::{Error, Fault, Listed, Store, backup, parts};
use std::collections::{BTreeMap, BTreeSet};

/// An incomplete backup or base may still be in progress until nothing was added to it for this long.
const ABANDONED_MS: u64 = 3_600_000;
/// Objects that are deleted between two reports of progress.
const DELETE_BATCH: usize = 1000;

/// What to keep. Whatever either rule keeps is kept, and so are the newest backup and the archive's latest time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Policy {
    /// Keeps this many of the newest backups, and of each shard's newest bases.
    pub count: Option<usize>,
    /// Keeps everything that restores this time or a later one, in Unix milliseconds.
    pub since_ms: Option<u64>,
}

/// The objects to delete.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The IDs and sizes of the backups to delete.
    pub backups: Vec<(String, u64)>,
    /// The number of archive objects to delete.
    pub archive_objects: usize,
    /// Their size.
    pub archive_bytes: u64,
    /// The times that the archive can restore afterwards.
    pub windows: Vec<Window>,
    /// Deleted first, so that an interruption leaves nothing that looks complete and is not.
    manifests: Vec<String>,
    others: Vec<String>,
}

impl Plan {
    /// Lists the destination. Changes nothing.
    ///
    /// # Errors
    /// The store could not be read, or a base that would replace older ones is damaged.
    pub async fn new(store: &Store, policy: Policy, now_ms: u64) -> Result<Plan, Error> {
        let mut plan = Plan::default();
        plan.add_backups(store, policy, now_ms).await?;
        plan.add_archive(store, policy, now_ms).await?;
        Ok(plan)
    }

    /// The number of objects to delete.
    pub fn objects(&self) -> usize {
        self.manifests.len() + self.others.len()
    }

    /// Deletes the objects. `progress` gets the number deleted so far.
    pub async fn execute(&self, store: &Store, mut progress: impl FnMut(usize)) -> Result<(), Error> {
        let mut deleted = 0;
        for names in self.manifests.chunks(DELETE_BATCH).chain(self.others.chunks(DELETE_BATCH)) {
            store.delete(names.to_vec()).await?;
            deleted += names.len();
            progress(deleted);
        }
        Ok(())
    }

    async fn add_backups(&mut self, store: &Store, policy: Policy, now_ms: u64) -> Result<(), Error> {
        let mut kept = 0;
        for backup in backup::list(store).await?.into_iter().rev().filter(backup::Backup::is_nested) {
            let written_ms = backup.objects.iter().map(|object| object.modified_ms).max().unwrap_or(0);
            let wanted = |at_ms| {
                kept < policy.count.unwrap_or(1).max(1) || policy.since_ms.is_some_and(|since| at_ms >= since)
            };
            let keep = match backup.manifest(store).await {
                Ok(manifest) => {
                    let keep = wanted(manifest.at_ms);
                    kept += usize::from(keep);
                    keep
                }
                Err(Error::Bad { fault: Fault::Incomplete, .. }) => {
                    now_ms < written_ms.saturating_add(ABANDONED_MS)
                }
                Err(Error::Bad { fault: Fault::Newer(_), .. }) => true,
                // A damaged backup does not count as one of those to keep.
                Err(Error::Bad { .. }) => wanted(written_ms),
                Err(error) => return Err(error),
            };
            if !keep {
                self.backups.insert(0, (backup.id.clone(), backup.bytes()));
                let manifest = backup.manifest_name();
                for Listed { name, .. } in backup.objects {
                    if name == manifest { &mut self.manifests } else { &mut self.others }.push(name);
                }
            }
        }
        Ok(())
    }

    async fn add_archive(&mut self, store: &Store, policy: Policy, now_ms: u64) -> Result<(), Error> {
        let heartbeat = Heartbeat::load(store).await?;
        let listing = store.list(archive::DIRECTORY).await?;
        let inventory = Inventory::new(&listing).with_heartbeat(&heartbeat);
        let cutoff_ms = cutoff_ms(&inventory, policy);
        for reach in inventory.shards.values().filter_map(|shard| shard.reach_at(cutoff_ms?)) {
            let base = archive::read_base(store, reach.timeline, reach.base).await?;
            parts::check_sizes(&reach.timeline.parts_directory(reach.base), &base.parts, &listing)?;
        }
        let needed = cutoff_ms.map(|ms| Needed::new(&inventory, ms));
        let abandoned = abandoned_bases(&listing, now_ms);
        let is_unneeded = |name: &Name| {
            matches!(name, Name::Part(timeline, base, _) if abandoned.contains(&(*timeline, *base)))
                || needed.as_ref().is_some_and(|needed| !needed.includes(name))
        };
        let mut remaining = Vec::new();
        for object in listing {
            match Name::parse(&object.name).filter(is_unneeded) {
                Some(name) => {
                    self.archive_objects += 1;
                    self.archive_bytes += object.bytes;
                    if matches!(name, Name::Base(..)) { &mut self.manifests } else { &mut self.others }
                        .push(object.name);
                }
                None => remaining.push(object),
            }
        }
        self.windows = Inventory::new(&remaining).with_heartbeat(&heartbeat).windows();
        Ok(())
    }
}

/// The bases that have no manifest, and whose upload has stopped.
fn abandoned_bases(listing: &[Listed], now_ms: u64) -> BTreeSet<(Timeline, BaseId)> {
    let (mut written_ms, mut complete) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
    for object in listing {
        match Name::parse(&object.name) {
            Some(Name::Base(timeline, base)) => _ = complete.insert((timeline, base)),
            Some(Name::Part(timeline, base, _)) => {
                let newest = written_ms.entry((timeline, base)).or_default();
                *newest = object.modified_ms.max(*newest);
            }
            _ => {}
        }
    }
    written_ms.retain(|id, ms| !complete.contains(id) && now_ms >= ms.saturating_add(ABANDONED_MS));
    written_ms.into_keys().collect()
}

/// The earliest time that must stay restorable. `None` if no time is restorable, in which case only abandoned parts go.
fn cutoff_ms(inventory: &Inventory, policy: Policy) -> Option<u64> {
    let latest_ms = inventory.windows().last()?.until_ms;
    let by_count = policy.count.into_iter().flat_map(|count| {
        inventory.shards.values().filter(|shard| shard.removed_ms.is_none()).filter_map(move |shard| {
            shard.reaches().iter().rev().take(count).next_back().map(|reach| reach.base.at_ms)
        })
    });
    by_count.chain(policy.since_ms).chain([latest_ms]).min()
}

/// The objects that restore the times from a cutoff on, or that an archiver may still continue.
struct Needed {
    catalog_ms: u64,
    /// The oldest base to keep in each timeline that is kept.
    first_bases: BTreeMap<Timeline, BaseId>,
    bases: BTreeSet<(Timeline, BaseId)>,
}

impl Needed {
    fn new(inventory: &Inventory, cutoff_ms: u64) -> Needed {
        let (mut first_bases, mut bases) = (BTreeMap::new(), BTreeSet::new());
        for shard in
            inventory.shards.values().filter(|shard| shard.removed_ms.is_none_or(|ms| ms > cutoff_ms))
        {
            let anchor = shard.reach_at(cutoff_ms).map(|reach| (reach.timeline, reach.base));
            for (timeline, log) in &shard.timelines {
                let first = log
                    .bases
                    .iter()
                    .find(|base| base.at_ms > cutoff_ms || anchor == Some((*timeline, **base)));
                let is_open = shard.timelines.last_key_value().is_some_and(|(newest, _)| newest == timeline);
                let open =
                    is_open.then(|| log.bases.last().copied().unwrap_or(BaseId { index: 0, at_ms: 0 }));
                first_bases.extend(first.copied().or(open).map(|first| (*timeline, first)));
                bases.extend(log.bases.iter().map(|base| (*timeline, *base)));
            }
        }
        Needed { catalog_ms: inventory.catalog_at(cutoff_ms).unwrap_or(0), first_bases, bases }
    }

    fn includes(&self, name: &Name) -> bool {
        match name {
            Name::Catalog(at_ms) => *at_ms >= self.catalog_ms,
            Name::Added(..) | Name::Removed(..) => true,
            Name::Base(timeline, base) => self.first_bases.get(timeline).is_some_and(|first| base >= first),
            Name::Part(timeline, base, _) => {
                // Parts without a manifest may be an upload in progress, unless a later base is complete.
                let next = self.bases.range((*timeline, *base)..).next().filter(|(of, _)| of == timeline);
                self.includes(&Name::Base(*timeline, *base)) && next.is_none_or(|(_, next)| next == base)
            }
            Name::Segment(timeline, segment) => {
                self.first_bases.get(timeline).is_some_and(|first| segment.last >= first.index)
            }
        }
    }
}
