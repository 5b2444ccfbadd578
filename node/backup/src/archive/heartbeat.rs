//! One object that advances the restorable time of all shards while the cluster is idle.

use super::{SegmentId, Timeline};
use crate::object::Kind;
use crate::{Error, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const NAME: &str = "archive/heartbeat";
/// Beyond this, the timeline that ended first is dropped.
const TIMELINES_MAX: usize = 4096;

/// Stands for one empty segment per timeline. It is overwritten in place, and no write depends on it: without it, the
/// restorable times end when the cluster became idle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat(pub(super) BTreeMap<Timeline, SegmentId>);

impl Heartbeat {
    /// Empty if it is missing or damaged. Load it before a listing, which then has every segment that it follows.
    pub async fn load(store: &Store) -> Result<Heartbeat, Error> {
        Ok(store.read_if_intact(NAME, Kind::Heartbeat).await?.unwrap_or_default())
    }

    /// Records that a timeline had no entry after `end.last` until `end.until_ms`.
    pub fn advance(&mut self, timeline: Timeline, end: SegmentId) {
        let empty = SegmentId { after: end.last, ..end };
        self.0.entry(timeline).and_modify(|known| *known = empty.max(*known)).or_insert(empty);
        if self.0.len() > TIMELINES_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, end)| end.until_ms)
        {
            self.0.remove(&oldest);
        }
    }

    /// Returns once it is durable.
    pub async fn save(&self, store: &Store) -> Result<(), Error> {
        store.write(NAME, Kind::Heartbeat, self).await
    }
}
