//! XREAD. Blocking is handled by the server.

use super::Budget;
use crate::cold::Found;
use crate::command::{Key, ReadId, ReadLimits};
use crate::machine::Machine;
use crate::reply::{Entries, Refusal, Reply, ReplyMeter};
use crate::stream::EntryStore;
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

impl Machine {
    /// All keys are type-checked before anything is read. Streams with nothing new are left out.
    pub(crate) fn xread(
        &self,
        keys: &[(Key, ReadId)],
        count: Option<u64>,
        limits: ReadLimits,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let streams: Result<Vec<_>, _> = keys.iter().map(|(key, _)| self.keyspace.stream(key)).collect();
        let count = count.filter(|count| *count > 0).unwrap_or(u64::MAX);
        let mut answer = Vec::new();
        let mut budget = Budget::new(limits);
        for ((key, from), stream) in keys.iter().zip(streams?) {
            if budget.is_spent() || meter.is_exceeded() {
                break;
            }
            let list = stream.map(|stream| read(&stream.entries, *from, count, &mut budget, meter));
            answer.extend(list.filter(|list| !list.is_empty()).map(|list| (key.clone(), list)));
        }
        Ok(if answer.is_empty() { Reply::NilArray } else { Reply::Streams(answer) })
    }

    /// Resolves `$`, and `+` on an empty stream, to the IDs after which a blocked reader waits.
    pub fn resolve_read(&self, keys: &[(Key, ReadId)]) -> Vec<(Key, ReadId)> {
        let resolve = |(key, id): &(Key, ReadId)| {
            let stream = self.keyspace.stream(key).ok().flatten();
            let id = match (id, stream) {
                (ReadId::Last, stream) => {
                    ReadId::After(stream.map_or(EntryId::MIN, |stream| stream.entries.last_id))
                }
                (ReadId::LastEntry, Some(stream)) if stream.entries.len > 0 => ReadId::LastEntry,
                (ReadId::LastEntry, _) => ReadId::After(EntryId::MIN),
                (after, _) => *after,
            };
            (key.clone(), id)
        };
        keys.iter().map(resolve).collect()
    }
}

fn read(entries: &EntryStore, from: ReadId, count: u64, budget: &mut Budget, meter: &ReplyMeter) -> Entries {
    let mut list = Entries::new();
    let mut left = count;
    let (start, last_only) = match from {
        ReadId::After(id) => (id.next(), false),
        ReadId::Last => (None, false),
        ReadId::LastEntry => (Some(EntryId::MIN), true),
    };
    let Some(start) = start else { return list };
    let visit = |entry: Found<'_>| {
        if !meter.push_entry(&mut list, &entry) {
            return ControlFlow::Break(());
        }
        left -= 1;
        list.expect(left.min(entries.len));
        budget.spend(Some(&entry));
        if left > 0 && !last_only && !budget.is_spent() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    if last_only {
        entries.walk_back(start, EntryId::MAX, visit);
    } else if start <= entries.last_id {
        entries.walk(start, EntryId::MAX, visit);
        list.read_ahead(entries);
    }
    list
}
