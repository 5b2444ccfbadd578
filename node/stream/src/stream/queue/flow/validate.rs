//! Compares flow control with the pending list, and its derived state with a copy that is built from its records.

use super::group::stage_of;
use super::key::{KeyState, Offer};
use super::tag::{Level, Stage, Tag, id_of};
use super::{Flow, flow_changes};
use crate::base::{Inconsistency, Validity, require, same, same_rows};
use crate::stream::{EntryStore, Group};
use alloc::vec::Vec;
use weir_types::EntryId;

impl Group {
    pub(crate) fn validate_flow(&self, entries: &EntryStore) -> Validity {
        let Some(flow) = self.flow.as_deref() else { return Ok(()) };
        self.validate_queued(flow, entries)?;
        self.validate_started(flow)?;
        flow.validate_keys()?;

        let mut rebuilt = self.only_rows();
        for record in flow_changes(None, self) {
            require!(rebuilt.restore_flow(&record).is_some(), "{record:?} cannot be restored");
        }
        flow.compare(
            rebuilt.flow.as_deref().ok_or_else(|| Inconsistency::new("flow control has no records"))?,
        )
    }

    /// A queued or deferred entry is in the stream, below the cursor, and nowhere else.
    fn validate_queued(&self, flow: &Flow, entries: &EntryStore) -> Validity {
        let mut previous = None;
        for id in self.queued_from(EntryId::MIN) {
            require!(previous < Some(id), "{id} is queued twice");
            require!(entries.has(id), "{id} is queued, but its entry is gone");
            require!(id <= self.last_delivered_id, "{id} is both queued and ahead of the cursor");
            require!(self.pending().get(id).is_none(), "{id} is both queued and pending");
            require!(flow.started.get(id.ms, id.seq).is_none(), "{id} is both queued and started");
            previous = Some(id);
        }
        for row in flow.queued.iter() {
            require!(Tag::is_queued(row[2]), "{} is in the queue with another stage", id_of(row));
        }
        Ok(())
    }

    /// The index has each pending entry once, at the stage of its row. Its other started entries are dead letters.
    fn validate_started(&self, flow: &Flow) -> Validity {
        require!(flow.is_indexed() || flow.started.len() == 0, "entries are started without an index");
        let mut previous = None;
        let mut pending = 0;
        for row in flow.started.iter() {
            let id = id_of(row);
            require!(previous < Some(id), "{id} is started twice");
            let stage = Tag::decode(row[2]).map(|tag| tag.stage);
            let expected = self.pending().get(id).map_or(Stage::Dead, stage_of);
            require!(stage == Some(expected), "{id} has the stage {stage:?} instead of {expected:?}");
            pending += u64::from(expected != Stage::Dead);
            previous = Some(id);
        }
        if flow.is_indexed() {
            same("the number of pending entries in the index", pending, self.pending().len())?;
        }
        for id in flow.grace.iter().map(id_of) {
            let is_parked = flow.tag_of(id).is_some_and(|tag| tag.stage == Stage::Parked);
            require!(is_parked, "{id} prefers other consumers, but is not parked");
        }
        Ok(())
    }
}

impl Flow {
    /// Each entry of the tables by ID is either in `by_tag` or held by its key.
    fn validate_keys(&self) -> Validity {
        let mut by_tag = Vec::from_iter(self.by_tag.iter());
        for (number, key) in self.keys.iter() {
            same("the number of an ordering key", self.find_key(key.name.get()), Some(number))?;
            require!(
                key.counts().total() > 0 || key.has_restrictions(),
                "the ordering key {number} is unused"
            );
            for lane in key.lanes.iter() {
                for stage in [Stage::Queued, Stage::InFlight] {
                    let tag = Tag { key: number, level: lane.level, stage };
                    by_tag.extend(key.inline(lane.level, stage).map(|id| tag.row(id)));
                }
            }
        }
        let by_id = self.queued.iter().chain(self.started.iter());
        let mut by_id = Vec::from_iter(by_id.map(|[ms, seq, tag]| [tag, ms, seq]));
        by_id.sort_unstable();
        by_tag.sort_unstable();
        same_rows("the index by lane", by_tag.into_iter(), by_id.into_iter())
    }

    fn compare(&self, rebuilt: &Flow) -> Validity {
        same("the size of flow control", self.memory_bytes(), rebuilt.memory_bytes())?;
        same("the usage of RATE", self.used, rebuilt.used)?;
        same("the entries with an unknown key", self.unknown, rebuilt.unknown)?;
        same("the queued entries by priority", self.queued_by_level, rebuilt.queued_by_level)?;
        same("the totals of the ordering keys", self.summary.totals, rebuilt.summary.totals)?;
        same_rows("the index of ordinary retries", self.ordinary.iter(), rebuilt.ordinary.iter())?;
        same_rows("the order of parked retries", self.parked.rows(), rebuilt.parked.rows())?;
        same_rows("the places of parked retries", self.parked.places(), rebuilt.parked.places())?;
        same_rows("the index of pauses", self.summary.pauses.iter(), rebuilt.summary.pauses.iter())?;
        let derived = |(number, key): (u64, &KeyState)| {
            (
                number,
                key.used,
                key.hashed,
                Vec::from_iter(key.lanes.iter().map(|lane| (lane.counts, lane.next))),
            )
        };
        same_rows("an ordering key", self.keys.iter().map(derived), rebuilt.keys.iter().map(derived))?;
        for level in Level::ALL {
            for offer in Offer::ALL {
                let [own, other] = [self, rebuilt].map(|flow| flow.summary.ring(level, offer).iter());
                same_rows("a ring of ready lanes", own, other)?;
                let [own, other] =
                    [self, rebuilt].map(|flow| flow.summary.fallback_ring(level, offer).iter());
                same_rows("a ring of fallbacks", own, other)?;
                let [own, other] = [self, rebuilt].map(|flow| flow.summary.mixed_ring(level, offer).iter());
                same_rows("a ring of mixed lanes", own, other)?;
            }
        }
        if let Some(running) = &self.summary.running {
            let gates = self.keys.iter().map(|(number, key)| self.gate_of(number, key));
            let open = gates.filter(|gate| gate.is_open() && gate.counts.of(Stage::InFlight) > 0);
            same_rows("the index of running keys", running.iter(), open.map(|gate| [gate.number, 0, 0]))?;
        }
        Ok(())
    }
}
