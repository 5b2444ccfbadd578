//! Converts flow control state to and from [`FlowRecord`]s, for snapshots and fragments.

use super::keys::id_of;
use super::{Flow, KeyState, Tag, UNKNOWN};
use crate::command::{FlowRecord, FlowTable, KeyRecord, Limits};
use crate::containers::{Start, Tuple, TupleSet, pack, unpack};
use crate::stream::Group;
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::iter::{from_fn, once};

const TABLES: [FlowTable; 4] =
    [FlowTable::Queued, FlowTable::Started, FlowTable::GroupUsage, FlowTable::KeyUsage];
/// The most keys or rows in a record.
const ELEMENTS_MAX: usize = 256;
/// Key numbers must fit a [`Tag`].
const KEY_END: u64 = 1 << 60;

/// The position of the next flow control record in a snapshot.
#[derive(Clone, Copy)]
pub(crate) enum FlowPosition {
    State,
    Keys { from: u64 },
    Rows { table: usize, from: Tuple },
}

fn key_record(number: u64, key: &KeyState) -> KeyRecord {
    let KeyState { served, paused_until_ms, .. } = *key;
    KeyRecord { number, name: key.name.as_deref().map(Bytes::copy_from_slice), served, paused_until_ms }
}

fn packed(rows: &[Tuple]) -> Bytes {
    let mut bytes = Vec::new();
    pack(&mut bytes, [0; 3], rows);
    bytes.into()
}

fn batch<T>(elements: &mut dyn Iterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(elements.take(ELEMENTS_MAX))).filter(|batch| !batch.is_empty())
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
    let keys = move || flow.keys.diff(old.map(|old| &old.keys));
    let mut put = keys().filter_map(|pair| {
        let [old, new] = [pair.0, pair.1].map(|key| key.map(|(number, key)| key_record(*number, key)));
        new.filter(|new| old.as_ref() != Some(new))
    });
    let mut gone = keys().filter_map(|(old, new)| Some(old.filter(|_| new.is_none())?.0));
    let rows = TABLES.into_iter().flat_map(move |table| {
        let mut edits = flow.table(table).differences(old.map(|old| old.table(table)));
        from_fn(move || {
            let mut rows = [Vec::new(), Vec::new()];
            batch(&mut edits)?.into_iter().for_each(|(row, present)| rows[usize::from(present)].push(row));
            Some(FlowRecord::Rows { table, removed: packed(&rows[0]), added: packed(&rows[1]) })
        })
    });
    let records = once(new.state_record(flow)).chain(from_fn(move || batch(&mut put).map(FlowRecord::Keys)));
    Box::new(records.chain(rows).chain(from_fn(move || batch(&mut gone).map(FlowRecord::RemoveKeys))))
}

impl Group {
    fn state_record(&self, flow: &Flow) -> FlowRecord {
        let state = Box::new(flow.state.clone());
        FlowRecord::State { state, cursor: self.last_delivered_id, entries_read: self.entries_read }
    }

    /// Returns the snapshot record at `at` and the position of the next one, or `None` after the last record.
    pub(crate) fn flow_record(&self, at: FlowPosition) -> Option<(FlowRecord, FlowPosition)> {
        let flow = self.flow.as_deref()?;
        let start_of = |table| FlowPosition::Rows { table, from: [0; 3] };
        Some(match at {
            FlowPosition::State => (self.state_record(flow), FlowPosition::Keys { from: 0 }),
            FlowPosition::Keys { from } => {
                let mut keys =
                    flow.keys.iter_from(Start::At(&from)).map(|(number, key)| key_record(*number, key));
                let record = FlowRecord::Keys(batch(&mut keys).unwrap_or_default());
                (
                    record,
                    keys.next().map_or_else(|| start_of(0), |key| FlowPosition::Keys { from: key.number }),
                )
            }
            FlowPosition::Rows { table, from } => {
                let mut rows = flow.table(*TABLES.get(table)?).iter_from(from);
                let added = packed(&batch(&mut rows).unwrap_or_default());
                let next = rows
                    .next()
                    .map_or_else(|| start_of(table + 1), |from| FlowPosition::Rows { table, from });
                (FlowRecord::Rows { table: TABLES[table], removed: Bytes::new(), added }, next)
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
            FlowRecord::Keys(keys) => keys.iter().try_for_each(|key| self.flow.as_mut()?.restore_key(key))?,
            FlowRecord::Rows { table, removed, added } => {
                for (rows, present) in [(removed, false), (added, true)] {
                    unpack([0; 3], rows)
                        .try_for_each(|row| self.flow.as_mut()?.restore_row(*table, row, present))?;
                }
            }
            FlowRecord::RemoveKeys(numbers) => {
                for number in numbers {
                    self.flow.as_mut()?.change_key(*number, &|key| key.paused_until_ms = 0);
                }
            }
        }
        Some(())
    }
}

impl Flow {
    fn table(&self, table: FlowTable) -> &TupleSet {
        match table {
            FlowTable::Queued => &self.queued,
            FlowTable::Started => &self.started,
            FlowTable::GroupUsage => &self.group_usage,
            FlowTable::KeyUsage => &self.key_usage,
        }
    }

    pub(super) fn replace_limits(&mut self, limits: Limits) {
        let of_keys = |limits: &Limits| (limits.per_key, limits.key_rate.count);
        if of_keys(&core::mem::replace(&mut self.state.limits, limits)) != of_keys(&self.state.limits) {
            self.reindex_keys();
        }
    }

    /// Adds or updates a key. A key's name may change, because a group that was destroyed and created again reuses
    /// the numbers.
    fn restore_key(&mut self, record: &KeyRecord) -> Option<()> {
        let number = Some(record.number).filter(|number| (1..KEY_END).contains(number))?;
        let known = self.remove_key(number).unwrap_or_default();
        self.insert_key(number, KeyState { name: record.name.as_deref().map(Arc::from), ..known });
        self.reindex_key(number, &|key| {
            (key.served, key.paused_until_ms) = (record.served, record.paused_until_ms)
        });
        Some(())
    }

    fn restore_row(&mut self, table: FlowTable, row: Tuple, present: bool) -> Option<()> {
        let more = if present { row[2] } else { row[2].wrapping_neg() };
        match table {
            FlowTable::Queued | FlowTable::Started => {
                let tag = Tag::decode(row[2])
                    .filter(|tag| tag.key == UNKNOWN || self.keys.contains_key(&tag.key))?;
                self.set_tag(id_of(row), tag, present);
            }
            FlowTable::GroupUsage => {
                self.used = self.group_usage.set(row, present).then_some(more)?.wrapping_add(self.used)
            }
            FlowTable::KeyUsage => {
                self.key_usage.set(row, present).then_some(())?;
                self.reindex_key(row[1], &|key| key.used = key.used.wrapping_add(more as u32));
            }
        }
        Some(())
    }
}
