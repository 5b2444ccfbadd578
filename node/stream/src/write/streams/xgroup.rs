//! XGROUP CREATE, SETID, DESTROY, CREATECONSUMER, DELCONSUMER.

use super::queue_change::QueueChange;
use crate::command::{GroupChange, GroupStart, Key, Rules};
use crate::keyspace::Garbage;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::stream::{Consumer, EntryStore, Group, IdRange, NO_IDS, Stream, ids_after};
use crate::values::Value;
use bytes::Bytes;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xgroup(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        group: &Bytes,
        change: &GroupChange,
    ) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?;
        let has_group = stream.is_some_and(|stream| stream.groups.contains_key(group));
        let may_create = matches!(change, GroupChange::Create { mkstream: true, .. });
        if stream.is_none() && !may_create {
            return Err(Refusal::xgroup_without_key());
        }
        match change {
            GroupChange::Create { .. } if has_group => return Err(Refusal::busy_group()),
            GroupChange::Create { .. } if stream.is_none() => {
                self.keyspace.put(key, Value::Stream(unit.new_stream()), None);
            }
            GroupChange::Create { .. } | GroupChange::Destroy => {}
            _ if !has_group => return Err(Refusal::no_group_for_key(key, group)),
            GroupChange::CreateConsumer { consumer } => self.notify_new_consumer(unit, key, group, consumer),
            GroupChange::SetId { .. } | GroupChange::DelConsumer { .. } => {}
        }
        let rules = self.rules;
        let reply = self.change_queue(unit, key, |stream, unit| {
            (apply_change(stream, unit, key, group, change, rules), QueueChange::GROUPS)
        });
        reply.ok_or_else(Refusal::xgroup_without_key)
    }

    /// Emits the `xgroup-createconsumer` event if the consumer does not exist yet. Call it before creating the
    /// consumer.
    pub(crate) fn notify_new_consumer(&self, unit: &mut Unit, key: &Key, group: &[u8], consumer: &[u8]) {
        if unit.want_events
            && let Ok((_, group)) = self.group(key, group)
            && !group.consumers().contains_key(consumer)
        {
            unit.event(EventClass::Stream, "xgroup-createconsumer", key);
        }
    }

    /// Updates the seen time of a blocked reader's consumer, and creates the consumer if necessary. Does nothing if
    /// the group does not exist.
    pub(crate) fn touch_consumer(&mut self, unit: &mut Unit, key: &Key, group: &[u8], consumer: &[u8]) {
        self.change_group(unit, key, group, |_, group, unit| {
            (group.see(consumer, unit.now_ms), QueueChange::NOTHING)
        });
    }
}

/// Applies a subcommand that [`Machine::xgroup`] has checked.
fn apply_change(
    stream: &mut Stream,
    unit: &mut Unit,
    key: &Key,
    name: &[u8],
    change: &GroupChange,
    rules: Rules,
) -> Reply {
    let skipped = skipped_by(change, stream, name).unwrap_or(NO_IDS);
    match change {
        GroupChange::Create { at, entries_read, .. } => {
            let new = Group::new(start(*at, &stream.entries), counter(*entries_read, &stream.entries));
            stream.skipping(rules, skipped, |stream| stream.add_group(Bytes::copy_from_slice(name), new));
            stream.post_jump(name);
            unit.event(EventClass::Stream, "xgroup-create", key);
            Reply::Ok
        }
        GroupChange::Destroy => {
            stream.rescan_without_ledger(rules);
            let Some(removed) = stream.skipping(rules, skipped, |stream| stream.remove_group(name)) else {
                return Reply::Int(0);
            };
            if removed.has_filter() {
                stream.stop_expecting_filtered();
            }
            stream.post_jump(name);
            unit.wake(key);
            unit.event(EventClass::Stream, "xgroup-destroy", key);
            unit.discard(Garbage::of_group(removed));
            Reply::Int(1)
        }
        GroupChange::SetId { at, entries_read } => {
            let set_id = |entries: &EntryStore, group: &mut Group| {
                group.last_delivered_id = start(*at, entries);
                group.entries_read = counter(*entries_read, entries);
                group.drop_queued(EntryId::MAX, core::iter::empty())
            };
            let debris = stream.skipping(rules, skipped, |stream| stream.change_group(name, set_id));
            unit.discard(Garbage::of_flow(debris.flatten()));
            stream.expect_filtered();
            stream.post_jump(name);
            stream.change_group(name, |entries, group| group.admit_open_block(entries, unit.now_ms));
            unit.event(EventClass::Stream, "xgroup-setid", key);
            Reply::Ok
        }
        GroupChange::CreateConsumer { consumer } => {
            let is_new = stream.change_group(name, |_, group| {
                let is_new = group.number_of(consumer).is_none();
                if is_new {
                    group.see(consumer, unit.now_ms);
                }
                is_new
            });
            int(u64::from(is_new == Some(true)))
        }
        GroupChange::DelConsumer { consumer } => {
            stream.rescan_without_ledger(rules);
            let pending = stream.removing_consumer(rules, (name, &consumer[..]), |stream| {
                stream.change_group(name, |entries, group| {
                    delete_consumer(entries, group, unit, key, consumer)
                })?
            });
            if pending.is_some() {
                unit.event(EventClass::Stream, "xgroup-delconsumer", key);
            }
            int(pending.unwrap_or(0))
        }
    }
}

/// Returns a range that covers the entries which a group will skip because of `change`, or `None` if the stream's
/// ledger has nothing to record.
fn skipped_by(change: &GroupChange, stream: &Stream, name: &[u8]) -> Option<IdRange> {
    let (group, retains) = (stream.groups.get(name), stream.unacked().is_some());
    match change {
        // A new group changes nothing for the ledger, because the existing groups still need the same entries.
        GroupChange::Create { .. } if retains && !stream.groups.is_empty() => None,
        GroupChange::Create { at, .. } => Some(ids_after(EntryId::MIN, start(*at, &stream.entries))),
        GroupChange::SetId { at, .. } => {
            Some((group?.first_queued().or(group?.last_delivered_id.next())?, start(*at, &stream.entries)))
        }
        GroupChange::Destroy => {
            let group = group.filter(|_| retains)?;
            Some((
                group.next_held(EntryId::MIN).into_iter().chain(group.last_delivered_id.next()).min()?,
                EntryId::MAX,
            ))
        }
        // `Stream::removing_consumer` finds its own ranges.
        GroupChange::DelConsumer { .. } | GroupChange::CreateConsumer { .. } => None,
    }
}

/// Removes a consumer, and returns how many pending entries it had. If the group has a policy, they are released for
/// a retry instead of being discarded.
fn delete_consumer(
    entries: &EntryStore,
    group: &mut Group,
    unit: &mut Unit,
    key: &Key,
    name: &[u8],
) -> Option<u64> {
    let Consumer { number, pending, .. } = *group.consumers().get(name)?;
    if group.policy().is_some() {
        group.release_owned(entries, number, unit.now_ms, usize::MAX);
        unit.wake(key);
    }
    group.withdraw_consumer(name);
    Some(pending)
}

fn start(at: GroupStart, entries: &EntryStore) -> EntryId {
    match at {
        GroupStart::Last => entries.last_id,
        GroupStart::Id(id) => id,
    }
}

/// Converts the ENTRIESREAD argument. A negative value means unknown, and a larger value than the number of entries
/// ever added is reduced to that number.
fn counter(given: Option<i64>, entries: &EntryStore) -> Option<u64> {
    given.and_then(|given| u64::try_from(given).ok()).map(|read| read.min(entries.entries_added))
}
