//! Converts flow control state to and from [`FlowRecord`]s, for snapshots and fragments.

use super::deferred::DeferredPosition;
use super::key::{KeyState, Lane};
use super::name::hash;
use super::paging::batch;
use super::tag::{KEY_END, Level, Tag, UNKNOWN, id_of};
use super::{Flow, level7};
use crate::command::{FILTER_PATTERNS_MAX, FlowRecord, FlowTable, KeyLanes, LaneRecord};
use crate::containers::{Tuple, TupleSet, pack, unpack};
use crate::stream::Group;
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use core::iter::{from_fn, once};

const TABLES: [FlowTable; 6] = [
    FlowTable::RankedQueued,
    FlowTable::RankedStarted,
    FlowTable::GroupUsage,
    FlowTable::KeyUsage,
    FlowTable::Grace,
    FlowTable::HashedUsage,
];
const TABLES_OF_LEVEL_7: [FlowTable; 4] =
    [FlowTable::Queued, FlowTable::Started, FlowTable::GroupUsage, FlowTable::KeyUsage];

/// The position of the next flow control record in a snapshot.
#[derive(Clone)]
pub(crate) enum FlowPosition {
    State,
    Scheduler,
    Keys { from: u64 },
    Rows { table: usize, from: Tuple },
    Deferred(DeferredPosition),
}

fn key_lanes(number: u64, key: &KeyState) -> KeyLanes {
    let record =
        |lane: &Lane| LaneRecord { priority: lane.level.priority(), turn: lane.turn, passed: lane.passed };
    let name = key.name.get().map(Bytes::copy_from_slice);
    KeyLanes {
        number,
        name,
        paused_until_ms: key.paused_until_ms,
        lanes: key.lanes.iter().map(record).collect(),
    }
}

/// Encodes rows of `table` in their stored form.
fn packed(table: FlowTable, mut rows: Vec<Tuple>) -> Bytes {
    if matches!(table, FlowTable::Queued | FlowTable::Started) {
        rows.iter_mut().for_each(|row| row[2] = Tag::decode(row[2]).map_or(0, level7::encode_tag));
    }
    let mut bytes = Vec::new();
    pack(&mut bytes, [0; 3], &rows);
    bytes.into()
}

/// The records that turn the flow control of `old` into that of `new`.
pub(crate) fn flow_changes<'a>(
    old: Option<&'a Group>,
    new: &'a Group,
) -> Box<dyn Iterator<Item = FlowRecord> + Send + 'a> {
    let old = old.and_then(|old| old.flow.as_deref());
    let Some(flow) = new.flow.as_deref() else {
        return Box::new(old.map(|_| FlowRecord::Remove).into_iter());
    };
    // No record undoes the conversion, so start afresh if the key was replaced by one from an older backup.
    let goes_back = flow.is_level7() && old.is_some_and(|old| !old.is_level7());
    let old = old.filter(|_| !goes_back);
    let keys = move || flow.keys.diff(old.map(|old| &old.keys));
    let mut put = keys().filter_map(|(number, (old, new))| {
        let [old, new] = [old, new].map(|key| key.map(|key| key_lanes(number, key)));
        new.filter(|new| old.as_ref() != Some(new))
    });
    let mut gone = keys().filter(|(_, (_, new))| new.is_none()).map(|(number, _)| number);
    let rows = move |present: bool| {
        flow.tables().iter().filter(move |_| present || old.is_some()).flat_map(move |&table| {
            let edits = flow.table(table).differences(old.map(|old| old.table(table)));
            let mut rows = edits.filter(move |(_, is_new)| *is_new == present).map(|(row, _)| row);
            from_fn(move || {
                let rows = packed(table, batch(&mut rows)?);
                let (removed, added) = if present { (Bytes::new(), rows) } else { (rows, Bytes::new()) };
                Some(FlowRecord::Rows { table, removed, added })
            })
        })
    };
    let (deferred, deferred_before) = (&flow.deferred, old.map(|old| &old.deferred));
    let records = (goes_back.then_some(FlowRecord::Remove).into_iter())
        .chain(once(new.state_record(flow)))
        .chain(flow.scheduler_record())
        .chain(rows(false))
        .chain(deferred.id_changes(deferred_before, false).map(FlowRecord::Deferred))
        .chain(from_fn(move || batch(&mut put).map(|keys| flow.keys_record(keys))))
        .chain(rows(true))
        .chain(deferred.id_changes(deferred_before, true).map(FlowRecord::Deferred))
        .chain(deferred.lane_changes(deferred_before).map(FlowRecord::Deferred))
        .chain(from_fn(move || batch(&mut gone).map(FlowRecord::RemoveKeys)));
    Box::new(records)
}

impl Group {
    fn state_record(&self, flow: &Flow) -> FlowRecord {
        let state = Box::new(flow.state.clone());
        FlowRecord::State { state, cursor: self.last_delivered_id, entries_read: self.entries_read }
    }

    /// Returns the snapshot record at `at` and the position of the next one, or `None` after the last record.
    pub(crate) fn flow_record(&self, at: FlowPosition) -> Option<(FlowRecord, FlowPosition)> {
        let flow = self.flow.as_deref()?;
        let (first_key, start_of) =
            (FlowPosition::Keys { from: 0 }, |table| FlowPosition::Rows { table, from: [0; 3] });
        Some(match at {
            FlowPosition::State => {
                (self.state_record(flow), if flow.is_level7() { first_key } else { FlowPosition::Scheduler })
            }
            FlowPosition::Scheduler => (flow.scheduler_record()?, first_key),
            FlowPosition::Keys { from } => {
                let mut keys = flow.keys.iter_from(from).map(|(number, key)| key_lanes(number, key));
                let record = flow.keys_record(batch(&mut keys).unwrap_or_default());
                (
                    record,
                    keys.next().map_or_else(|| start_of(0), |key| FlowPosition::Keys { from: key.number }),
                )
            }
            FlowPosition::Rows { table: index, from } => {
                // Older format levels cannot read a record of hashed usage, even an empty one.
                let is_stored = |table: &&_| **table != FlowTable::HashedUsage || flow.hashed_usage.len() > 0;
                let Some(&table) = flow.tables().get(index).filter(is_stored) else {
                    return self.flow_record(FlowPosition::Deferred(DeferredPosition::Start));
                };
                let mut rows = flow.table(table).iter_from(from);
                let added = packed(table, batch(&mut rows).unwrap_or_default());
                let next = rows
                    .next()
                    .map_or_else(|| start_of(index + 1), |from| FlowPosition::Rows { table: index, from });
                (FlowRecord::Rows { table, removed: Bytes::new(), added }, next)
            }
            FlowPosition::Deferred(at) => {
                let (record, next) = flow.deferred.record(at)?;
                (FlowRecord::Deferred(record), FlowPosition::Deferred(next))
            }
        })
    }

    /// Applies a record. `None` if it is malformed or out of order.
    pub(crate) fn restore_flow(&mut self, record: &FlowRecord) -> Option<()> {
        match record {
            FlowRecord::Remove => self.flow = None,
            FlowRecord::State { state, .. } if state.last_key >= KEY_END => return None,
            FlowRecord::State { state, cursor, entries_read } => {
                (self.last_delivered_id, self.entries_read) = (*cursor, *entries_read);
                let flow = self.flow.get_or_insert_default();
                flow.replace_limits(state.limits.clone());
                flow.state.clone_from(state);
            }
            FlowRecord::Scheduler(state) => {
                let patterns = state.selection.filter.as_ref().map_or(0, |filter| filter.patterns.len());
                let flow = self.flow.as_mut().filter(|_| patterns <= FILTER_PATTERNS_MAX)?;
                flow.convert();
                flow.scheduler = Some((**state).clone());
            }
            FlowRecord::Keys(keys) => {
                keys.iter().try_for_each(|key| self.flow.as_mut()?.restore_key(&level7::key_lanes(key)))?
            }
            FlowRecord::Lanes(keys) => {
                let flow = self.flow.as_mut().filter(|flow| !flow.is_level7())?;
                keys.iter().try_for_each(|key| flow.restore_key(key))?
            }
            FlowRecord::Rows { table, removed, added } => {
                for (rows, present) in [(removed, false), (added, true)] {
                    unpack([0; 3], rows)
                        .try_for_each(|row| self.flow.as_mut()?.restore_row(*table, row, present))?;
                }
                if matches!(table, FlowTable::Started | FlowTable::RankedStarted) {
                    self.note_causes(unpack([0; 3], added).map(id_of));
                }
            }
            FlowRecord::Deferred(record) => {
                self.flow.as_mut().filter(|flow| !flow.is_level7())?.deferred.restore(record)?
            }
            FlowRecord::RemoveKeys(numbers) => {
                for number in numbers {
                    self.flow.as_mut()?.change_key(*number, |key| key.paused_until_ms = 0);
                }
            }
        }
        Some(())
    }
}

impl Flow {
    fn tables(&self) -> &'static [FlowTable] {
        if self.is_level7() { &TABLES_OF_LEVEL_7 } else { &TABLES }
    }

    fn table(&self, table: FlowTable) -> &TupleSet {
        match table {
            FlowTable::Queued | FlowTable::RankedQueued => &self.queued,
            FlowTable::Started | FlowTable::RankedStarted => &self.started,
            FlowTable::GroupUsage => &self.group_usage,
            FlowTable::KeyUsage => &self.key_usage,
            FlowTable::Grace => &self.grace,
            FlowTable::HashedUsage => &self.hashed_usage,
        }
    }

    fn scheduler_record(&self) -> Option<FlowRecord> {
        self.scheduler.clone().map(|state| FlowRecord::Scheduler(Box::new(state)))
    }

    fn keys_record(&self, keys: Vec<KeyLanes>) -> FlowRecord {
        match self.is_level7() {
            true => FlowRecord::Keys(keys.into_iter().map(level7::key_record).collect()),
            false => FlowRecord::Lanes(keys),
        }
    }

    /// Adds or updates a key. A key's name and lanes may change, because a group that was destroyed and created again
    /// reuses the numbers. A lane that the record lacks must be empty by then.
    fn restore_key(&mut self, record: &KeyLanes) -> Option<()> {
        let number = Some(record.number).filter(|number| (1..KEY_END).contains(number))?;
        let known = self.keys.get(number);
        let lanes = record.lanes.iter().map(|lane| {
            let level = Level::of_priority(lane.priority)?;
            let old = known.and_then(|key| key.lane(level)).copied().unwrap_or_else(|| Lane::new(level, 0));
            Some(Lane { turn: lane.turn, passed: lane.passed, ..old })
        });
        let lanes = lanes.collect::<Option<Vec<_>>>()?;
        let is_sound = !lanes.is_empty() && lanes.is_sorted_by(|a, b| a.level < b.level);
        let name = record.name.as_deref();
        let mut new = KeyState::new(name, hash(name), is_sound.then_some(lanes)?.into());
        match known {
            None => self.insert_key(number, new.clone()),
            Some(known) if known.counts().total() != new.counts().total() => return None,
            Some(known) => {
                (new.used, new.in_flight) = (known.used, known.in_flight);
                self.by_name.remove(known.hash, number);
                self.by_name.insert(new.hash, number);
            }
        }
        self.update_key(number, |key| *key = KeyState { paused_until_ms: record.paused_until_ms, ..new });
        self.load_hashed_usage(number);
        Some(())
    }

    fn restore_row(&mut self, table: FlowTable, row: Tuple, present: bool) -> Option<()> {
        let more = if present { row[2] } else { row[2].wrapping_neg() };
        match table {
            FlowTable::Queued | FlowTable::Started => {
                self.restore_entry(row, level7::decode_tag(row[2])?, present)?
            }
            FlowTable::RankedQueued | FlowTable::RankedStarted => {
                self.restore_entry(row, Tag::decode(row[2])?, present)?
            }
            FlowTable::GroupUsage => {
                self.used = self.group_usage.set(row, present).then_some(more)?.wrapping_add(self.used)
            }
            FlowTable::KeyUsage => {
                self.key_usage.set(row, present).then_some(())?;
                self.update_key(row[1], |key| key.used = key.used.wrapping_add(more as u32));
            }
            FlowTable::Grace => self.grace.set(row, present).then_some(())?,
            FlowTable::HashedUsage => {
                (row[1] <= u32::MAX.into() && self.hashed_usage.set(row, present)).then_some(())?;
                self.count_hashed(row[1], more);
            }
        }
        Some(())
    }

    fn restore_entry(&mut self, row: Tuple, tag: Tag, present: bool) -> Option<()> {
        let has_lane = match tag.key {
            UNKNOWN => tag == Tag::unknown(tag.stage),
            number => self.keys.get(number).is_some_and(|key| key.lane(tag.level).is_some()),
        };
        has_lane.then(|| _ = self.set_tag(id_of(row), tag, present))
    }
}
