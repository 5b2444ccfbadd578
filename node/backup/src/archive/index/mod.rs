//! A cache of the archive's listing, so that the cost of opening an archive does not grow with its age.
//!
//! ```text
//! archive/index/root                              the listing, with a summary in place of each past hour of log
//! archive/index/shard-<n>-<term>-<index>-<hour>   a page: the segments of one such hour
//! ```
//!
//! The index is built from listings alone, so it works for the archive of any release and may be deleted at any time.
//! Readers list what was added since its last update. Pruning and verification do not rely on it.

mod overview;
mod update;

pub use overview::Overview;
pub use update::update_index;

use super::DIRECTORY;
use super::inventory::Log;
use super::names::{self, BaseId, Name, SegmentId, Timeline};
use crate::object::Kind;
use crate::{Error, Listed, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const ROOT: &str = "archive/index/root";
const CATALOGS: &str = "archive/catalog";
/// The newest segments and catalogs that are listed again. After a failover, an upload may sort before the last one.
const OVERLAP: usize = 8;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Index {
    /// The names and sizes of the objects that are not summarized.
    objects: BTreeMap<String, u64>,
    hours: BTreeMap<(Timeline, u64), Hour>,
    /// The parts of each timeline's bases.
    parts: BTreeMap<Timeline, Totals>,
}

/// The summary of one hour of a timeline's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Hour {
    /// Its segments, with adjacent ones joined.
    runs: Vec<SegmentId>,
    totals: Totals,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Totals {
    objects: usize,
    bytes: u64,
}

impl Totals {
    fn of(listing: &[Listed]) -> Totals {
        let own = listing.iter().filter(|object| Name::parse(&object.name).is_some());
        Totals { objects: own.clone().count(), bytes: own.map(|object| object.bytes).sum() }
    }
}

impl Index {
    async fn load(store: &Store) -> Result<Option<Index>, Error> {
        store.read_if_intact(ROOT, Kind::Index).await
    }

    fn add(&mut self, listing: Vec<Listed>) {
        let own = listing.into_iter().filter(|object| Name::parse(&object.name).is_some());
        self.objects.extend(own.map(|object| (object.name, object.bytes)));
    }

    /// The objects below a directory that are not summarized.
    fn names_in(&self, directory: &str) -> impl DoubleEndedIterator<Item = &String> + use<'_> {
        // `0` is the character after `/`.
        self.objects.range(format!("{directory}/")..format!("{directory}0")).map(|(name, _)| name)
    }

    /// Ascending.
    fn bases(&self, timeline: Timeline) -> Vec<BaseId> {
        log_of(self.names_in(&format!("{timeline}/bases"))).bases
    }

    /// The segments that are not summarized, ascending.
    fn recent_segments(&self, timeline: Timeline) -> Vec<SegmentId> {
        log_of(self.names_in(&format!("{timeline}/log"))).segments
    }

    fn hours_of(&self, timeline: Timeline) -> impl Iterator<Item = (u64, &Hour)> {
        self.hours.range((timeline, 0)..=(timeline, u64::MAX)).map(|((_, hour), summary)| (*hour, summary))
    }
}

fn log_of<'a>(names: impl Iterator<Item = &'a String>) -> Log {
    let mut log = Log::default();
    for name in names {
        match Name::parse(name) {
            Some(Name::Base(_, base)) => log.bases.push(base),
            Some(Name::Segment(_, segment)) => log.segments.push(segment),
            _ => {}
        }
    }
    log.bases.sort_unstable();
    log.segments.sort_unstable();
    log
}

fn log_in(listing: &[Listed]) -> Log {
    log_of(listing.iter().map(|object| &object.name))
}

fn page_name(Timeline { shard, term, index }: Timeline, hour: u64) -> String {
    format!("{DIRECTORY}/index/shard-{shard}-{term}-{index}-{hour}")
}

async fn list_shards(store: &Store) -> Result<Vec<u32>, Error> {
    Ok(names::shards(&store.children(DIRECTORY).await?.0))
}
