//! The names of an archive's objects. They are permanent.
//!
//! ```text
//! archive/catalog/<ms>
//! archive/shard-<n>/added-<ms>
//! archive/shard-<n>/removed-<ms>
//! archive/shard-<n>/<term>-<index>/bases/<index>-<ms>
//! archive/shard-<n>/<term>-<index>/parts/<index>-<ms>/part-000000
//! archive/shard-<n>/<term>-<index>/log/<hour>/<after>-<last>-<term>-<ms>[-vacant]
//! ```

use super::DIRECTORY;
use crate::parts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Segments are grouped by the hour, so that a new leader finds the last one with a short listing.
const HOUR_MS: u64 = 3_600_000;

/// Identifies an unbroken stretch of a shard's log. Later timelines of a shard sort higher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timeline {
    /// The shard.
    pub shard: u32,
    /// The term of the leader that started it.
    pub term: u64,
    /// It has the entries after this index.
    pub index: u64,
}

/// Identifies a base within its timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BaseId {
    /// The last log entry that it includes.
    pub index: u64,
    /// The earliest time that can be restored from it, in Unix milliseconds.
    pub at_ms: u64,
}

/// Identifies a segment within its timeline. One without entries only advances the time of an idle shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SegmentId {
    /// It has the entries after this index.
    pub after: u64,
    /// The index of its last entry.
    pub last: u64,
    /// The term of the entry at `last`.
    pub term: u64,
    /// The log up to `last` determines the state at this time and earlier, in Unix milliseconds.
    pub until_ms: u64,
    /// The shard has given up all its slots and is about to be removed.
    pub vacant: bool,
}

/// An object of an archive. Times are Unix milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Name {
    /// The users and functions from this time on.
    Catalog(u64),
    /// The shard existed at this time.
    Added(u32, u64),
    /// The shard no longer existed at this time.
    Removed(u32, u64),
    /// The manifest of a base.
    Base(Timeline, BaseId),
    /// A numbered part of a base.
    Part(Timeline, BaseId, usize),
    /// A segment of the log.
    Segment(Timeline, SegmentId),
}

pub(super) fn shard_directory(shard: u32) -> String {
    format!("{DIRECTORY}/shard-{shard}")
}

/// The shards among the directories of an archive.
pub(super) fn shards(directories: &[String]) -> Vec<u32> {
    directories.iter().filter_map(|directory| parse_shard(directory.rsplit('/').next()?)).collect()
}

/// The timelines among the directories of a shard.
pub(super) fn timelines(shard: u32, directories: &[String]) -> BTreeSet<Timeline> {
    let found = directories.iter().filter_map(|directory| numbers(directory.rsplit('/').next()?));
    found.map(|[term, index]| Timeline { shard, term, index }).collect()
}

fn parse_shard(directory: &str) -> Option<u32> {
    directory.strip_prefix("shard-")?.parse().ok()
}

pub(super) fn numbers<const N: usize>(text: &str) -> Option<[u64; N]> {
    text.split('-').map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()?.try_into().ok()
}

impl SegmentId {
    pub(super) fn hour(&self) -> u64 {
        self.until_ms / HOUR_MS
    }
}

impl Timeline {
    pub(super) fn hour_directory(&self, hour: u64) -> String {
        format!("{self}/log/{hour:07}")
    }

    pub(crate) fn parts_directory(&self, base: BaseId) -> String {
        format!("{self}/parts/{}-{}/", base.index, base.at_ms)
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}-{}", shard_directory(self.shard), self.term, self.index)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Name::Catalog(ms) => write!(f, "{DIRECTORY}/catalog/{ms}"),
            Name::Added(shard, ms) => write!(f, "{}/added-{ms}", shard_directory(shard)),
            Name::Removed(shard, ms) => write!(f, "{}/removed-{ms}", shard_directory(shard)),
            Name::Base(timeline, base) => write!(f, "{timeline}/bases/{}-{}", base.index, base.at_ms),
            Name::Part(timeline, base, number) => {
                f.write_str(&parts::name(&timeline.parts_directory(base), number))
            }
            Name::Segment(timeline, id @ SegmentId { after, last, term, until_ms, vacant }) => {
                let (hour, suffix) =
                    (timeline.hour_directory(id.hour()), if vacant { "-vacant" } else { "" });
                write!(f, "{hour}/{after}-{last}-{term}-{until_ms}{suffix}")
            }
        }
    }
}

impl Name {
    /// Returns `None` for a foreign file.
    pub fn parse(text: &str) -> Option<Name> {
        let base = |text| numbers(text).map(|[index, at_ms]| BaseId { index, at_ms });
        let name = match text.split('/').collect::<Vec<_>>()[..] {
            [_, "catalog", ms] => Name::Catalog(ms.parse().ok()?),
            [_, shard, mark] => match mark.split_once('-')? {
                ("added", ms) => Name::Added(parse_shard(shard)?, ms.parse().ok()?),
                (_, ms) => Name::Removed(parse_shard(shard)?, ms.parse().ok()?),
            },
            [_, shard, timeline, ref rest @ ..] => {
                let [term, index] = numbers(timeline)?;
                let timeline = Timeline { shard: parse_shard(shard)?, term, index };
                match *rest {
                    ["bases", id] => Name::Base(timeline, base(id)?),
                    ["parts", id, part] => {
                        Name::Part(timeline, base(id)?, part.strip_prefix("part-")?.parse().ok()?)
                    }
                    ["log", _, id] => {
                        let [after, last, term, until_ms] = numbers(id.trim_end_matches("-vacant"))?;
                        let segment =
                            SegmentId { after, last, term, until_ms, vacant: id.ends_with("-vacant") };
                        (after <= last).then_some(Name::Segment(timeline, segment))?
                    }
                    _ => return None,
                }
            }
            _ => return None,
        };
        (name.to_string() == text).then_some(name)
    }
}
