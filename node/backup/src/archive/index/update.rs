//! Brings the index up to date. Holds the listing of one hour at a time.

use super::{CATALOGS, Hour, Index, OVERLAP, ROOT, Totals, list_shards, log_in, page_name};
use crate::archive::inventory::Log;
use crate::archive::{DIRECTORY, Timeline, names};
use crate::object::Kind;
use crate::{Error, Store};
use std::collections::BTreeMap;

/// A smaller archive is listed in one request, and gets no index.
const OBJECTS_MIN: usize = 1000;

/// Creates or updates the index of an archive. `progress` gets the number of hours of log that have been summarized.
///
/// Concurrent updates are safe, because readers accept an index of any age.
pub async fn update_index(store: &Store, mut progress: impl FnMut(usize)) -> Result<(), Error> {
    let old = match Index::load(store).await? {
        Some(old) => old,
        None if store.has_at_least(DIRECTORY, OBJECTS_MIN).await? => Index::default(),
        None => return Ok(()),
    };
    let mut new = Index::default();
    new.add(store.list(CATALOGS).await?);
    for shard in list_shards(store).await? {
        let (directories, marks) = store.children(&names::shard_directory(shard)).await?;
        new.add(marks);
        for timeline in names::timelines(shard, &directories) {
            new.add_bases(store, &old, timeline).await?;
            new.add_log(store, &old, timeline, &mut progress).await?;
        }
    }
    if new != old {
        store.write(ROOT, Kind::Index, &new).await?;
    }
    let unused = old.hours.keys().filter(|key| !new.hours.contains_key(key));
    let unused: Vec<_> = unused.map(|&(timeline, hour)| page_name(timeline, hour)).collect();
    // The nodes may have no permission to delete.
    let _ = store.delete(unused).await;
    Ok(())
}

impl Index {
    async fn add_bases(&mut self, store: &Store, old: &Index, timeline: Timeline) -> Result<(), Error> {
        self.add(store.list(&format!("{timeline}/bases")).await?);
        let bases = self.bases(timeline);
        // Without a base, a reader lists the parts itself.
        if bases.is_empty() {
            return Ok(());
        }
        let parts = match old.parts.get(&timeline) {
            Some(parts) if bases == old.bases(timeline) => *parts,
            _ => Totals::of(&store.list(&format!("{timeline}/parts")).await?),
        };
        self.parts.insert(timeline, parts);
        Ok(())
    }

    async fn add_log(
        &mut self,
        store: &Store,
        old: &Index,
        timeline: Timeline,
        progress: &mut impl FnMut(usize),
    ) -> Result<(), Error> {
        let first_base = self.bases(timeline).first().map_or(u64::MAX, |base| base.index);
        let (mut settled, mut recent) = (old.settled_hours(timeline, first_base), 0);
        for directory in store.children(&format!("{timeline}/log")).await?.0.iter().rev() {
            let Some([hour]) = directory.rsplit('/').next().and_then(names::numbers) else { continue };
            if recent >= OVERLAP
                && let Some(summary) = settled.remove(&hour)
            {
                self.hours.insert((timeline, hour), summary.clone());
                continue;
            }
            let listing = store.list(directory).await?;
            let log = log_in(&listing);
            if recent < OVERLAP {
                recent += log.segments.len();
                self.add(listing);
            } else if !log.segments.is_empty() {
                let summary = Hour { runs: log.runs(), totals: Totals::of(&listing) };
                if old.hours.get(&(timeline, hour)) != Some(&summary) {
                    store.write(&page_name(timeline, hour), Kind::IndexPage, &log.segments).await?;
                }
                self.hours.insert((timeline, hour), summary);
                progress(self.hours.len());
            }
        }
        Ok(())
    }

    /// The hours that need no new listing. Those before the first base may have been pruned, and those next to a hole
    /// may have been repaired.
    fn settled_hours(&self, timeline: Timeline, first_base: u64) -> BTreeMap<u64, &Hour> {
        let mut segments = self.recent_segments(timeline);
        segments.extend(self.hours_of(timeline).flat_map(|(_, summary)| &summary.runs));
        segments.sort_unstable();
        let runs = Log { bases: Vec::new(), segments }.runs();
        let is_settled = |summary: &Hour| {
            summary.runs.iter().all(|run| {
                run.after >= first_base
                    && runs.windows(2).all(|pair| pair[0].last != run.last && pair[1].after != run.after)
            })
        };
        self.hours_of(timeline).filter(|(_, summary)| is_settled(summary)).collect()
    }
}
