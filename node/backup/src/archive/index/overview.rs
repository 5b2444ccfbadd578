//! Opens an archive from its index, plus one listing per shard for the newest segments.

use super::{CATALOGS, Index, OVERLAP, list_shards, log_in, page_name};
use crate::archive::inventory::{Reach, Shard};
use crate::archive::replay::chain;
use crate::archive::{
    Gap, Heartbeat, Inventory, Name, RestorePoint, SegmentId, Timeline, Window, names, read_base,
};
use crate::object::Kind;
use crate::{Error, Fault, Store};
use std::collections::BTreeSet;

/// The restorable times of an archive. Unlike an [`Inventory`], it need not know every object.
#[derive(Debug)]
pub struct Overview {
    /// With an index, each summarized run of segments appears as one segment.
    inventory: Inventory,
    index: Option<Index>,
}

impl From<Inventory> for Overview {
    fn from(inventory: Inventory) -> Overview {
        Overview { inventory, index: None }
    }
}

impl Overview {
    /// Lists the whole archive only if the index is missing, has been outdated by pruning, or shows missing segments.
    pub async fn load(store: &Store) -> Result<Overview, Error> {
        if let Some(mut index) = Index::load(store).await?
            && !index.is_pruned(store).await?
        {
            let heartbeat = Heartbeat::load(store).await?;
            index.add_newest(store).await?;
            index.add_timelines(store, &heartbeat).await?;
            let inventory = index.inventory().with_heartbeat(&heartbeat);
            if !inventory.holes().iter().any(|hole| matches!(hole, Error::Bad { fault: Fault::Gap(..), .. }))
            {
                return Ok(Overview { inventory, index: Some(index) });
            }
        }
        Ok(Inventory::load(store).await?.into())
    }

    /// The number of objects and their size. Bases that are newer than the index may be left out.
    pub fn size(&self) -> (usize, u64) {
        let Some(index) = &self.index else { return (self.inventory.objects.len(), self.inventory.bytes()) };
        let summarized = index.hours.values().map(|hour| &hour.totals).chain(index.parts.values());
        summarized.fold((index.objects.len(), index.objects.values().sum()), |(objects, bytes), totals| {
            (objects + totals.objects, bytes + totals.bytes)
        })
    }

    /// As [`Inventory::windows`].
    pub fn windows(&self) -> Vec<Window> {
        self.inventory.windows()
    }

    /// As [`Inventory::gaps`].
    pub fn gaps(&self) -> Vec<Gap> {
        self.inventory.gaps()
    }

    /// As [`Inventory::holes_after`].
    pub fn holes_after(&self, ms: u64) -> Vec<Error> {
        self.inventory.holes_after(ms)
    }

    /// As [`Inventory::restore_point`]. Reads the pages of the hours that are to be replayed.
    pub async fn restore_point(&self, store: &Store, at_ms: u64) -> Result<RestorePoint, Error> {
        let mut point = self.inventory.restore_point(at_ms)?;
        let Some(index) = &self.index else { return Ok(point) };
        for (reach, segments) in &mut point.shards {
            let (first, last) = (reach.base.index, self.last_needed(reach, at_ms));
            *segments = chain(&index.segments(store, reach.timeline, first, last).await?, first);
            // Pages that disagree with the root would end the replay early.
            if segments.last().map_or(first, |segment| segment.last) < last {
                return Inventory::load(store).await?.restore_point(at_ms);
            }
        }
        Ok(point)
    }

    /// An index up to which the log determines the state at a time.
    fn last_needed(&self, reach: &Reach, at_ms: u64) -> u64 {
        let log = &self.inventory.shards[&reach.timeline.shard].timelines[&reach.timeline];
        let segments = log.segments.iter().filter(|segment| segment.last >= reach.base.index);
        let covering =
            segments.clone().filter(|segment| segment.until_ms >= at_ms).map(|segment| segment.last);
        // The log of a vacant shard ends before its removal.
        covering.min().or_else(|| segments.map(|segment| segment.last).max()).unwrap_or(reach.base.index)
    }
}

impl Index {
    fn inventory(&self) -> Inventory {
        let named = self.objects.iter().filter_map(|(name, bytes)| Some((Name::parse(name)?, *bytes)));
        let runs = self.hours.iter().flat_map(|((timeline, _), hour)| {
            hour.runs.iter().map(|run| (Name::Segment(*timeline, *run), 0))
        });
        Inventory::from_objects(named.chain(runs).collect())
    }

    /// Whether the oldest base of a shard is gone. Pruning starts with those.
    async fn is_pruned(&self, store: &Store) -> Result<bool, Error> {
        for shard in self.inventory().shards.values() {
            let oldest =
                shard.timelines.iter().find_map(|(timeline, log)| Some((*timeline, *log.bases.first()?)));
            let Some((timeline, base)) = oldest else { continue };
            match read_base(store, timeline, base).await {
                Ok(_) => {}
                Err(Error::Bad { .. }) => return Ok(true),
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Adds the newest segments of the known timelines, and the newest catalogs.
    async fn add_newest(&mut self, store: &Store) -> Result<(), Error> {
        for shard in self.inventory().shards.values().filter(|shard| shard.removed_ms.is_none()) {
            // These differ if a deposed leader has started a timeline that its successor did not see.
            let (newest, latest) = (shard.timelines.keys().next_back().copied(), latest_reach(shard));
            for timeline in BTreeSet::from_iter(newest.into_iter().chain(latest.map(|reach| reach.timeline)))
            {
                self.add_segments(store, timeline).await?;
                if !self.parts.contains_key(&timeline) {
                    self.add(store.list(&format!("{timeline}/bases")).await?);
                    self.add(store.list(&format!("{timeline}/parts")).await?);
                }
            }
        }
        let known = self.names_in(CATALOGS).nth_back(OVERLAP).cloned();
        self.list_again(store, CATALOGS, known).await
    }

    async fn add_segments(&mut self, store: &Store, timeline: Timeline) -> Result<(), Error> {
        let directory = format!("{timeline}/log");
        let Some(from) = self.recent_segments(timeline).into_iter().rev().take(OVERLAP).next_back() else {
            return self.list_again(store, &directory, None).await;
        };
        let hour = timeline.hour_directory(from.hour());
        self.list_again(store, &directory, Some(format!("{hour}/{}", from.after))).await?;
        // Indexes in names are not padded, so 1000 sorts before 999.
        let is_longer = |segment: &SegmentId| segment.last.checked_ilog10() > from.after.checked_ilog10();
        if self
            .recent_segments(timeline)
            .iter()
            .any(|segment| segment.hour() == from.hour() && is_longer(segment))
        {
            self.list_again(store, &hour, None).await?;
        }
        Ok(())
    }

    /// Replaces the objects of a directory, or those after a name.
    async fn list_again(
        &mut self,
        store: &Store,
        directory: &str,
        after: Option<String>,
    ) -> Result<(), Error> {
        let listing = match &after {
            Some(name) => store.list_after(directory, name).await?,
            None => store.list(directory).await?,
        };
        let prefix = format!("{directory}/");
        self.objects.retain(|name, _| !name.starts_with(&prefix) || Some(name) <= after.as_ref());
        self.add(listing);
        Ok(())
    }

    /// Adds new shards, timelines and removals.
    async fn add_timelines(&mut self, store: &Store, heartbeat: &Heartbeat) -> Result<(), Error> {
        let known = self.inventory().with_heartbeat(heartbeat).shards;
        for shard in list_shards(store).await?.into_iter().filter(|shard| !known.contains_key(shard)) {
            self.add(store.list(&names::shard_directory(shard)).await?);
        }
        let mut live: Vec<_> = known.iter().filter(|(_, shard)| shard.removed_ms.is_none()).collect();
        let end_ms = |shard: &Shard| latest_reach(shard).map_or(0, |reach| reach.window.until_ms);
        live.sort_by_cached_key(|(_, shard)| end_ms(shard));
        for (id, shard) in live {
            let before = self.objects.len();
            let (directories, marks) = store.children(&names::shard_directory(*id)).await?;
            self.add(marks);
            for timeline in names::timelines(*id, &directories) {
                if Some(&timeline) > shard.timelines.keys().next_back() {
                    self.add(store.list(&timeline.to_string()).await?);
                }
            }
            // No time after the end of this shard can be restored, and the remaining shards reach at least as far.
            if self.objects.len() == before && end_ms(shard) > 0 {
                break;
            }
        }
        Ok(())
    }

    /// Sorted segments that include the entries after `first`, up to the one after `last`.
    async fn segments(
        &self,
        store: &Store,
        timeline: Timeline,
        first: u64,
        last: u64,
    ) -> Result<Vec<SegmentId>, Error> {
        let mut segments = self.recent_segments(timeline);
        for (hour, summary) in self.hours_of(timeline) {
            if summary.runs.iter().any(|run| run.last > first.max(run.after) && run.after <= last) {
                segments.extend(
                    match store.read_if_intact(&page_name(timeline, hour), Kind::IndexPage).await? {
                        Some(page) => page,
                        None => log_in(&store.list(&timeline.hour_directory(hour)).await?).segments,
                    },
                );
            }
        }
        segments.sort_unstable();
        Ok(segments)
    }
}

fn latest_reach(shard: &Shard) -> Option<Reach> {
    shard.reaches().into_iter().max_by_key(|reach| reach.window.until_ms)
}
