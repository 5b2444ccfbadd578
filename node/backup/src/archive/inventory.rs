//! Works out from an archive's listing which times can be restored, and from which objects.

use super::names::{BaseId, Name, SegmentId, Timeline};
use super::{DIRECTORY, Heartbeat};
use crate::{Error, Listed, Store};
use serde::Serialize;
use std::collections::BTreeMap;

/// The objects of an archive.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// Each object with its stored size. Foreign files are left out.
    pub objects: Vec<(Name, u64)>,
    pub(crate) shards: BTreeMap<u32, Shard>,
    /// Ascending.
    pub(crate) catalogs: Vec<u64>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Shard {
    added_ms: Option<u64>,
    pub(crate) removed_ms: Option<u64>,
    pub(crate) timelines: BTreeMap<Timeline, Log>,
}

/// The objects of one timeline, each sorted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    pub(crate) bases: Vec<BaseId>,
    pub(crate) segments: Vec<SegmentId>,
}

/// A range of Unix milliseconds, with both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Window {
    /// The first.
    pub from_ms: u64,
    /// The last.
    pub until_ms: u64,
}

/// Times between two restorable windows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The last restorable time before it.
    pub after_ms: u64,
    /// The first restorable time after it.
    pub before_ms: u64,
    /// The shards that lack some of it.
    pub shards: Vec<u32>,
}

/// A base, and the times that the log after it reaches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reach {
    pub(crate) timeline: Timeline,
    pub(crate) base: BaseId,
    pub(crate) window: Window,
}

impl Window {
    /// Whether it includes the time.
    pub fn contains(&self, ms: u64) -> bool {
        (self.from_ms..=self.until_ms).contains(&ms)
    }
}

impl Log {
    /// Joins adjacent and overlapping segments. More than one result means that segments are missing.
    pub(crate) fn runs(&self) -> Vec<SegmentId> {
        let mut runs: Vec<SegmentId> = Vec::new();
        for segment in &self.segments {
            match runs.last_mut().filter(|run| segment.after <= run.last) {
                Some(run) => {
                    if (segment.last, segment.until_ms) >= (run.last, run.until_ms) {
                        run.vacant = segment.vacant;
                    }
                    (run.last, run.until_ms) =
                        (run.last.max(segment.last), run.until_ms.max(segment.until_ms));
                }
                None => runs.push(*segment),
            }
        }
        runs
    }
}

impl Shard {
    /// Oldest first.
    pub(crate) fn reaches(&self) -> Vec<Reach> {
        let mut reaches = Vec::new();
        for (timeline, log) in &self.timelines {
            let runs = log.runs();
            for base in &log.bases {
                let Some(run) = runs.iter().find(|run| (run.after..=run.last).contains(&base.index)) else {
                    continue;
                };
                let until_ms = self.removed_ms.filter(|_| run.vacant).unwrap_or(0).max(run.until_ms);
                reaches.push(Reach {
                    timeline: *timeline,
                    base: *base,
                    window: Window { from_ms: base.at_ms, until_ms },
                });
            }
        }
        reaches.retain(|reach| reach.window.from_ms <= reach.window.until_ms);
        reaches
    }

    /// The base with the shortest replay to a time.
    pub(crate) fn reach_at(&self, ms: u64) -> Option<Reach> {
        self.reaches().into_iter().rfind(|reach| reach.window.contains(ms))
    }

    /// The first time at which the shard is known to have existed.
    fn first_ms(&self) -> Option<u64> {
        let bases = self.timelines.values().flat_map(|log| &log.bases);
        bases.map(|base| base.at_ms).chain(self.added_ms).min()
    }

    pub(crate) fn exists_at(&self, ms: u64) -> bool {
        self.first_ms().is_some_and(|first| first <= ms) && self.removed_ms.is_none_or(|removed| ms < removed)
    }

    /// The times that this shard does not prevent from being restored.
    fn windows(&self) -> Vec<Window> {
        let mut all: Vec<Window> = self.reaches().iter().map(|reach| reach.window).collect();
        // An added shard starts with an empty base at time 0, which does not say when it was added.
        let bases = self.timelines.values().flat_map(|log| &log.bases);
        let seen_ms = bases.map(|base| base.at_ms).filter(|ms| *ms > 0).chain(self.added_ms).min();
        let Some(first_ms) = seen_ms.or_else(|| all.iter().any(|window| window.until_ms > 0).then_some(0))
        else {
            return vec![Window { from_ms: 0, until_ms: u64::MAX }];
        };
        all.extend(first_ms.checked_sub(1).map(|until_ms| Window { from_ms: 0, until_ms }));
        all.extend(self.removed_ms.map(|from_ms| Window { from_ms, until_ms: u64::MAX }));
        all.sort();
        all.dedup_by(|next, merged| {
            let touches = next.from_ms <= merged.until_ms.saturating_add(1);
            if touches {
                merged.until_ms = merged.until_ms.max(next.until_ms);
            }
            touches
        });
        all
    }
}

impl Inventory {
    /// Lists the archive of a destination. The result is empty if there is none.
    pub async fn load(store: &Store) -> Result<Inventory, Error> {
        let heartbeat = Heartbeat::load(store).await?;
        Ok(Inventory::new(&store.list(DIRECTORY).await?).with_heartbeat(&heartbeat))
    }

    /// Extends the timelines that still exist.
    pub(crate) fn with_heartbeat(mut self, heartbeat: &Heartbeat) -> Inventory {
        for (timeline, end) in &heartbeat.0 {
            if let Some(log) =
                self.shards.get_mut(&timeline.shard).and_then(|shard| shard.timelines.get_mut(timeline))
            {
                log.segments.insert(log.segments.partition_point(|segment| segment < end), *end);
            }
        }
        self
    }

    /// Interprets a listing.
    pub fn new(listing: &[Listed]) -> Inventory {
        let objects: Vec<_> =
            listing.iter().filter_map(|one| Some((Name::parse(&one.name)?, one.bytes))).collect();
        Inventory::from_objects(objects)
    }

    pub(super) fn from_objects(objects: Vec<(Name, u64)>) -> Inventory {
        let (mut shards, mut catalogs) = (BTreeMap::<u32, Shard>::new(), Vec::new());
        let lower = |known: &mut Option<u64>, ms: u64| *known = Some(known.map_or(ms, |known| known.min(ms)));
        for (name, _) in &objects {
            match *name {
                Name::Catalog(ms) => catalogs.push(ms),
                Name::Added(shard, ms) => lower(&mut shards.entry(shard).or_default().added_ms, ms),
                Name::Removed(shard, ms) => lower(&mut shards.entry(shard).or_default().removed_ms, ms),
                Name::Base(timeline, base) => log_of(&mut shards, timeline).bases.push(base),
                Name::Segment(timeline, segment) => log_of(&mut shards, timeline).segments.push(segment),
                Name::Part(timeline, ..) => _ = log_of(&mut shards, timeline),
            }
        }
        catalogs.sort_unstable();
        for log in shards.values_mut().flat_map(|shard| shard.timelines.values_mut()) {
            log.bases.sort_unstable();
            log.segments.sort_unstable();
        }
        Inventory { objects, shards, catalogs }
    }

    /// Its stored size.
    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|(_, bytes)| bytes).sum()
    }

    /// The times that can be restored, in ascending order.
    pub fn windows(&self) -> Vec<Window> {
        let from_ms = self.shards.values().filter_map(|shard| shard.added_ms).min();
        let until_ms = self.shards.values().flat_map(Shard::reaches).map(|reach| reach.window.until_ms).max();
        let mut windows: Vec<_> =
            until_ms.map(|until_ms| Window { from_ms: from_ms.unwrap_or(0), until_ms }).into_iter().collect();
        for shard in self.shards.values() {
            let allowed = shard.windows();
            let overlap = |a: &Window, b: &Window| Window {
                from_ms: a.from_ms.max(b.from_ms),
                until_ms: a.until_ms.min(b.until_ms),
            };
            let overlaps = windows.iter().flat_map(|a| allowed.iter().map(move |b| overlap(a, b)));
            windows = overlaps.filter(|window| window.from_ms <= window.until_ms).collect();
        }
        windows
    }

    /// The gaps between the windows.
    pub fn gaps(&self) -> Vec<Gap> {
        let gap = |pair: &[Window]| {
            let (after_ms, before_ms) = (pair[0].until_ms, pair[1].from_ms);
            let spans = |window: &Window| window.contains(after_ms) && window.contains(before_ms);
            let lacking = self.shards.iter().filter(|(_, shard)| !shard.windows().iter().any(spans));
            Gap { after_ms, before_ms, shards: lacking.map(|(id, _)| *id).collect() }
        };
        self.windows().windows(2).map(gap).collect()
    }

    /// The catalog that was in force at a time, or else the first.
    pub(crate) fn catalog_at(&self, ms: u64) -> Option<u64> {
        self.catalogs.iter().rfind(|at_ms| **at_ms <= ms).or_else(|| self.catalogs.first()).copied()
    }
}

fn log_of(shards: &mut BTreeMap<u32, Shard>, timeline: Timeline) -> &mut Log {
    shards.entry(timeline.shard).or_default().timelines.entry(timeline).or_default()
}
