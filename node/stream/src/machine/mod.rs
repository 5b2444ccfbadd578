//! The replicated state machine: one match for writes, one for reads.

use crate::collection::Collection;
use crate::cow_map::Start;
use crate::databases::Databases;
use crate::delivery::Rules;
use crate::group::Group;
use crate::hash::Hash;
use crate::item::Item;
use crate::keyspace::{Keyspace, owned_keys};
use crate::scope::{Touch, Visitor};
use crate::slot_set::SlotSet;
use crate::snapshot::{Restore, Snapshot};
use crate::stream::Stream;
use crate::transfer::Transfers;
use crate::unit::Unit;
use crate::{
    Command, Database, EntryId, EventClass, Format, Key, Outcome, Query, ReadId, ReadLimits, ReadyAnswer,
    Refs, Refusal, Reply, ReplyLimit, ReplyMeter, Settings, Slot, SlotRange, Stamp,
};
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;
use core::slice;

/// The state of one shard. Cloning is O(1): clones share everything until one of them changes it.
///
/// A new machine owns no slots; [`Command::SetOwnedSlots`] is the first entry of a shard's log.
#[derive(Clone, Default)]
pub struct Machine {
    pub(crate) keyspace: Databases,
    pub(crate) owned: SlotSet,
    pub(crate) settings: Settings,
    pub(crate) last_stamp_ms: u64,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) rules: Rules,
}

/// Answer to a query.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// What the client is answered.
    Reply(Reply),
    /// These keys of the query are due. Propose [`Command::ExpireDue`] for them and ask again after commit: a
    /// read never hides a key by a local clock.
    Due(Vec<Key>),
}

/// What a shard holds, kept up to date by every command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Keys of any type.
    pub keys: u64,
    /// Keys that hold streams.
    pub streams: u64,
    /// Entries of all streams.
    pub entries: u64,
    /// Groups of all streams.
    pub groups: u64,
    /// Consumers of all groups.
    pub consumers: u64,
    /// Pending entries of all groups.
    pub pending: u64,
    /// Memory of keys and values in bytes, estimated.
    pub memory_bytes: u64,
    /// Keys that end by themselves.
    pub ending: u64,
    /// Hashes of which a field ends by itself.
    pub ending_in_part: u64,
    /// The part of `memory_bytes` in sealed stream blocks, which can be evicted.
    pub sealed_bytes: u64,
    /// The uncompressed length of the stream blocks that are on disk. They are not part of `memory_bytes`.
    pub cold_bytes: u64,
    /// Timers that have not fired.
    pub timers: u64,
    /// Pending entries that a policy will deliver again.
    pub retries: u64,
    /// Pending entries with no attempts left.
    pub exhausted: u64,
}

impl Stats {
    /// The size of the data, in memory and on disk.
    pub fn data_bytes(&self) -> u64 {
        self.memory_bytes + self.cold_bytes
    }
}

impl Machine {
    /// An empty machine that owns no slots.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies one command of the log. The same log makes the same state on every node, whatever `want_reply`
    /// says: it only spares building the reply where no client waits.
    ///
    /// Time is the stamp's, or the last one's if that was later. Keys of the command that are due by then are
    /// deleted first.
    pub fn apply(&mut self, stamp: Stamp, command: &Command, want_reply: bool) -> Outcome {
        self.apply_telling(stamp, command, want_reply, false)
    }

    /// As [`Machine::apply`]; with `want_events` what became of keys is among the effects.
    pub fn apply_telling(
        &mut self,
        stamp: Stamp,
        command: &Command,
        want_reply: bool,
        want_events: bool,
    ) -> Outcome {
        self.apply_within(stamp, command, want_reply.then_some(ReplyLimit::DEFAULT), want_events)
    }

    /// As [`Machine::apply_telling`], with a limit on the reply; `None` builds no reply. The limit has no effect on the
    /// state: past it the command is applied in full and the reply is [`Reply::too_large_after_write`].
    pub fn apply_within(
        &mut self,
        stamp: Stamp,
        command: &Command,
        limit: Option<ReplyLimit>,
        want_events: bool,
    ) -> Outcome {
        self.last_stamp_ms = self.last_stamp_ms.max(stamp.now_ms).max(command.stamp_floor_ms());
        let in_exec = matches!(
            command,
            Command::Exec(_) | Command::ExecWatched { .. } | Command::Script { .. } | Command::Checked { .. }
        );
        let mut unit = Unit::new(self.last_stamp_ms, limit, in_exec);
        unit.want_events = want_events;
        let result = match self.foreign_slot(|visit| command.visit(Database::ZERO, visit)) {
            // Expiry is housekeeping: what moved away in the meantime is passed over there.
            Some(slot) if !matches!(command.inner(), Command::ExpireDue { .. }) => {
                Err(Refusal::NotOwned(slot))
            }
            _ => {
                // A checked script expires its keys itself, as of its own time.
                if !matches!(command, Command::Checked { command, .. } if command.is_script()) {
                    self.expire_due(&mut unit, |visit| command.visit(Database::ZERO, visit));
                }
                self.with_database(&mut unit, command.database(), |machine, unit| {
                    if machine.reply_will_overflow(unit, command.inner()) {
                        unit.meter.exceed();
                    }
                    machine.execute(unit, command.inner())
                })
            }
        };
        let reply = unit.reply(|| match unit.meter.is_exceeded() {
            true => Reply::too_large_after_write(),
            false => result.unwrap_or_else(Reply::Error),
        });
        Outcome { reply, lookups: unit.lookups, effects: unit.finish(self) }
    }

    pub(crate) fn execute(&mut self, unit: &mut Unit, command: &Command) -> Result<Reply, Refusal> {
        if unit.want_reply {
            unit.lookups += self.source_lookups(self.keyspace.selected(), command);
        }
        match unit.want_events {
            true => self.execute_with_lifecycle(unit, command),
            false => self.dispatch(unit, command),
        }
    }

    pub(crate) fn dispatch(&mut self, unit: &mut Unit, command: &Command) -> Result<Reply, Refusal> {
        match command {
            Command::WithSettings { settings, command } => {
                self.execute_with_settings(unit, settings, command)
            }
            Command::Xadd(add) => self.xadd(unit, add, Refs::Keep),
            Command::Xdel { key, ids } => self.xdel(unit, key, ids),
            Command::Xtrim { key, trim } => self.xtrim(unit, key, trim, Refs::Keep),
            Command::Xsetid { key, last_id, entries_added, max_deleted_id } => {
                self.xsetid(unit, key, *last_id, *entries_added, *max_deleted_id)
            }
            Command::Xgroup { key, group, change } => {
                self.xgroup(unit, key, group, change).inspect(|_| self.settle_groups(unit, key, &[]))
            }
            Command::Xreadgroup(read) => self.xreadgroup(unit, read, None, ReadLimits::default()),
            Command::Xack { key, group, ids } => self.xack(unit, key, group, ids),
            Command::Xclaim(claim) => self.xclaim(unit, claim),
            Command::Xautoclaim { key, group, consumer, min_idle_ms, start, count, justid } => {
                self.xautoclaim(unit, (key, group, consumer), *min_idle_ms, *start, *count, *justid)
            }
            Command::Del { keys } => self.del(unit, keys),
            Command::Set(set) => self.set(unit, set),
            Command::EditString { key, edit } => self.edit_string(unit, key, edit),
            Command::EditBits { keys, edit } => self.edit_bits(unit, keys, edit),
            Command::EditHash { key, edit } => {
                self.telling(unit, slice::from_ref(key), edit, |machine, unit| {
                    machine.edit_hash(unit, key, edit)
                })
            }
            Command::EditSet { keys, edit } => {
                self.telling(unit, keys, edit, |machine, unit| machine.edit_set(unit, keys, edit))
            }
            Command::EditSortedSet { keys, edit } => {
                self.telling(unit, keys, edit, |machine, unit| machine.edit_sorted_set(unit, keys, edit))
            }
            Command::EditList { keys, edit } => {
                self.telling(unit, keys, edit, |machine, unit| machine.edit_list(unit, keys, edit))
            }
            Command::Sort { from, to, sort } => {
                self.telling(unit, slice::from_ref(to), sort, |machine, unit| {
                    machine.sort_to(unit, from, to, sort)
                })
            }
            Command::SetMany { pairs, only_if_absent } => self.set_many(unit, pairs, *only_if_absent),
            Command::SetManyIf(set) => self.set_many_if(unit, set),
            Command::Copy { from, to, replace } => Ok(self.copy(unit, from, (unit.database, to), *replace)),
            Command::Restore { key, value, ends, replace } => {
                self.restore_value(unit, key, value, *ends, *replace)
            }
            Command::Rename { from, to, only_if_absent } => self.rename(unit, from, to, *only_if_absent),
            Command::Expire { key, when, condition } => self.expire(unit, key, *when, *condition),
            Command::Persist { key } => self.persist(unit, key),
            Command::ExpireDue { .. } | Command::Receipts(_) => Ok(Reply::Ok),
            Command::Exec(ops) => Ok(self.exec(unit, ops)),
            Command::ExecWatched { watched, ops } => {
                let untouched = watched.iter().all(|(key, seen)| self.keyspace.version_of(key) == *seen);
                Ok(if untouched { self.exec(unit, ops) } else { Reply::NilArray })
            }
            Command::Script { at_ms, seen, ops } => Ok(self.script(unit, *at_ms, seen, ops)),
            Command::SetOwnedSlots { ranges } => self.set_owned_slots(unit, ranges),
            Command::Configure(settings) => {
                self.settings = *settings;
                Ok(Reply::Ok)
            }
            Command::Flush => self.flush(unit),
            Command::TouchConsumer { key, group, consumer } => {
                self.touch_consumer(unit, key, group, consumer);
                Ok(Reply::None)
            }
            Command::Xcfgset { key, duration_s, maxsize } => self.xcfgset(unit, key, *duration_s, *maxsize),
            Command::Retain { key, idmp: (duration_s, maxsize), maxlen, retain_s } => {
                self.xcfgset(unit, key, *duration_s, *maxsize)?;
                Ok(self.retain(unit, key, *maxlen, *retain_s, None))
            }
            Command::RetainBytes { key, idmp: (duration_s, maxsize), maxlen, retain_s, bytes } => {
                self.xcfgset(unit, key, *duration_s, *maxsize)?;
                Ok(self.retain(unit, key, *maxlen, *retain_s, Some(*bytes)))
            }
            Command::ExpireRecords { limit } => Ok(self.expire_records(unit, *limit)),
            Command::Xidmprecord { key, add, id } => self.xidmprecord(unit, key, add, *id),
            Command::WithRefs { refs, command } => {
                let reply = match &**command {
                    Command::Xadd(add) => self.xadd(unit, add, *refs),
                    Command::Xtrim { key, trim } => self.xtrim(unit, key, trim, *refs),
                    other => self.dispatch(unit, other),
                }?;
                command.keys().for_each(|key| self.settle_groups(unit, key, &[]));
                Ok(reply)
            }
            Command::Xdelex { key, refs, ids } => self.xdelex(unit, key, *refs, ids),
            Command::Xackdel { key, group, refs, ids } => self.xackdel(unit, key, group, *refs, ids),
            Command::Xnack(nack) => self.xnack(unit, nack),
            Command::XreadgroupWithin { read, claim_min_idle_ms, limits } => {
                self.xreadgroup(unit, read, *claim_min_idle_ms, *limits)
            }
            Command::Transfer(transfer) => {
                // Data of a shard that has switched must never be served under the original rules.
                if !self.rules.is_corrected() && command.format() >= Format::Corrections {
                    self.correct_rules(unit);
                }
                self.transfer(unit, transfer)
            }
            Command::InDatabase { database, command } => {
                self.with_database(unit, *database, |machine, unit| machine.execute(unit, command))
            }
            Command::Checked { conditions, command } => self.checked(unit, conditions, command),
            Command::Move { key, database } => Ok(self.move_key(unit, key, *database)),
            Command::CopyTo { from, to, database, replace } => {
                Ok(self.copy(unit, from, (*database, to), *replace))
            }
            Command::SwapDatabases(first, second) => Ok(self.swap_databases(unit, *first, *second)),
            Command::FlushAll => self.flush_all(unit),
            Command::Delivery(command) => self.apply_delivery(unit, command),
        }
    }

    /// Answers a query from the state as it is. `now_ms` is the caller's clock, used for idle times, TTLs and
    /// for telling which keys are due; time never reads below the last stamp.
    pub fn query(&self, now_ms: u64, query: &Query) -> Answer {
        self.query_within(now_ms, query, ReplyLimit::DEFAULT)
    }

    /// As [`Machine::query`]; past `limit` the reply is [`Reply::too_large`].
    pub fn query_within(&self, now_ms: u64, query: &Query, limit: ReplyLimit) -> Answer {
        let now_ms = now_ms.max(self.last_stamp_ms);
        let database = self.database_of(query);
        let mut due = query.keys().filter(|key| self.is_due_in(database, key, now_ms)).peekable();
        if due.peek().is_some() && self.foreign_slot(|visit| query.visit(database, visit)).is_none() {
            return Answer::Due(owned_keys(due));
        }
        Answer::Reply(self.query_as_logged_within(now_ms, query, limit))
    }

    /// Like [`Machine::query`], but shows keys that are due and whose expiry is not in the log yet: what a
    /// follower answers.
    pub fn query_as_logged(&self, now_ms: u64, query: &Query) -> Reply {
        self.query_as_logged_within(now_ms, query, ReplyLimit::DEFAULT)
    }

    /// As [`Machine::query_as_logged`]; past `limit` the reply is [`Reply::too_large`].
    pub fn query_as_logged_within(&self, now_ms: u64, query: &Query, limit: ReplyLimit) -> Reply {
        if let Some(slot) = self.foreign_slot(|visit| query.visit(self.keyspace.selected(), visit)) {
            return Reply::Error(Refusal::NotOwned(slot));
        }
        self.look_within(now_ms.max(self.last_stamp_ms), query, limit)
    }

    pub(crate) fn look_within(&self, now_ms: u64, query: &Query, limit: ReplyLimit) -> Reply {
        let mut meter = ReplyMeter::first_pass(limit);
        let mut reply = self.look(now_ms, query, &meter).unwrap_or_else(Reply::Error);
        if !meter.copies() && !meter.is_exceeded() {
            drop(reply);
            meter = ReplyMeter::new(limit);
            reply = self.look(now_ms, query, &meter).unwrap_or_else(Reply::Error);
        }
        // The meter stops the copying. Values that the reply shares with the state are measured afterwards.
        if meter.is_exceeded() || !limit.allows(&reply) { Reply::too_large() } else { reply }
    }

    fn look(&self, now_ms: u64, query: &Query, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        match query {
            Query::Xlen { key } => self.xlen(key),
            Query::Xrange { key, start, end, count, reverse } => {
                self.xrange(key, *start, *end, *count, *reverse, meter)
            }
            Query::Xread { keys, count } => self.xread(keys, *count, ReadLimits::default(), meter),
            Query::XreadWithin { keys, count, limits } => self.xread(keys, *count, *limits, meter),
            Query::Xpending { key, group, range } => self.xpending(now_ms, key, group, range.as_ref()),
            Query::XinfoStream { key, full: None } => self.xinfo_stream(key, meter),
            Query::XinfoStream { key, full: Some(count) } => self.xinfo_stream_full(key, *count, meter),
            Query::XinfoGroups { key } => self.xinfo_groups(key),
            Query::XinfoConsumers { key, group } => self.xinfo_consumers(now_ms, key, group),
            Query::Get { key } => self.get(key),
            Query::Hash { key, query } => self.look_at_hash(now_ms, key, query, meter),
            Query::Sets { keys, query } => self.look_at_sets(now_ms, keys, query, meter),
            Query::SortedSets { keys, query } => self.look_at_sorted_sets(now_ms, keys, query, meter),
            Query::List { key, query } => self.look_at_list(key, query, meter),
            Query::Draw { luck, query } if **query == Query::RandomKey => Ok(self.random_key(now_ms, *luck)),
            // A draw asks the time for nothing but its luck.
            Query::Draw { luck, query } => self.look(now_ms ^ luck.rotate_right(16), query, meter),
            Query::Sort { key, sort } => self.sort(now_ms, key, sort, meter),
            Query::Digest { key } => {
                let value = self.string(key)?;
                Ok(value.map_or(Reply::NilBulk, |value| Reply::Bulk(crate::write::set::digest(value).into())))
            }
            Query::Lcs { keys: (first, second), want } => self.lcs(first, second, *want),
            Query::GetMany { keys } => Ok(self.get_many(keys, meter)),
            Query::Strlen { key } => Ok(int(self.string(key)?.map_or(0, |value| value.len() as u64))),
            Query::GetRange { key, start, end } => self.get_range(key, *start, *end),
            Query::Bits { key, query } => self.read_bits(key, query),
            Query::Encoding { key } => Ok(self.encoding(key)),
            Query::RefCount { key } => Ok(self.keyspace.get(key).map_or(Reply::NilBulk, |_| Reply::Int(1))),
            Query::MemoryUsage { key } => Ok(self.keyspace.memory_of(key).map_or(Reply::NilBulk, int)),
            Query::DiskUsage { key } => {
                Ok(self.keyspace.get(key).map_or(Reply::NilBulk, |item| int(item.stats().cold_bytes)))
            }
            Query::Scan { cursor, count } => Ok(self.scan(now_ms, *cursor, *count)),
            Query::Exists { keys } => Ok(self.exists(keys)),
            Query::Versions { keys } => {
                let versions = keys.iter().map(|key| int(self.keyspace.version_of(key)));
                Ok(Reply::Array(versions.collect()))
            }
            Query::Type { key } => Ok(self.type_of(key)),
            Query::Ttl { key, seconds, absolute } => Ok(self.ttl(now_ms, key, *seconds, *absolute)),
            Query::Dump { key } => Ok(self.dump(key)),
            Query::CountKeysInSlot { slot } => Ok(self.count_keys_in_slot(*slot)),
            Query::GetKeysInSlot { slot, count } => Ok(self.get_keys_in_slot(*slot, *count)),
            Query::HaveGroup { keys, group } => self.have_group(keys.iter(), group).map(|()| Reply::Ok),
            Query::KeyCount => Ok(int(self.keyspace.stats().keys)),
            Query::OwnedSlots => Ok(self.owned.to_reply()),
            Query::WithSlots(query) => {
                Ok(Reply::Array(alloc::vec![self.owned.to_reply(), self.look(now_ms, query, meter)?]))
            }
            Query::InDatabase { database, query } => self.in_database(*database).look(now_ms, query, meter),
            Query::Keys { pattern } => Ok(self.keys_matching(now_ms, pattern, meter)),
            Query::ScanPage(page) => Ok(self.scan_page(now_ms, page, meter)),
            Query::RandomKey => Ok(self.random_key(now_ms, 0)),
            Query::Delivery(query) => self.query_delivery(query, meter),
        }
    }

    /// A read-only view of one database, for the methods that take or return keys. O(1).
    pub fn in_database(&self, database: Database) -> Cow<'_, Machine> {
        if database == self.keyspace.selected() {
            return Cow::Borrowed(self);
        }
        let (owned, transfers) = (self.owned.clone(), self.transfers.clone());
        Cow::Owned(Machine { keyspace: self.keyspace.only(database), owned, transfers, ..*self })
    }

    pub(crate) fn database_of(&self, query: &Query) -> Database {
        if let Query::InDatabase { database, .. } = query { *database } else { self.keyspace.selected() }
    }

    /// Resolves `$`, and `+` on a stream without entries, against the state: what a reader that parks waits
    /// behind.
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

    /// Time of the last command, Unix milliseconds.
    pub fn last_stamp_ms(&self) -> u64 {
        self.last_stamp_ms
    }

    /// Keys that are due at `now_ms`, or a part of them, the earliest first, for [`Command::ExpireDue`].
    pub fn due_keys(&self, now_ms: u64, limit: usize) -> Vec<Key> {
        if self.transfers.pauses_expiry_in(self.keyspace.selected()) {
            return Vec::new();
        }
        let due = self.keyspace.due(now_ms.max(self.last_stamp_ms));
        owned_keys(due.filter(|key| self.owned.contains(self.keyspace.selected().slot_of(key))).take(limit))
    }

    /// The earliest deadline of a key or a part of one in any database, Unix milliseconds.
    pub fn next_due_ms(&self) -> Option<u64> {
        let expiring =
            self.keyspace.in_use().filter(|(database, _)| !self.transfers.pauses_expiry_in(*database));
        expiring.filter_map(|(_, keys)| keys.next_deadline_ms()).min()
    }

    /// Whether this shard serves the slot.
    pub fn owns(&self, slot: Slot) -> bool {
        self.owned.contains(slot)
    }

    /// The slots that this shard serves.
    pub fn owned_ranges(&self) -> Vec<SlotRange> {
        self.owned.ranges().to_vec()
    }

    /// The replicated settings.
    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// What the shard serves of each database that has keys here. O(1).
    pub fn stats_by_database(&self) -> impl Iterator<Item = (Database, Stats)> + '_ {
        self.keyspace.in_use().map(|(database, keys)| (database, keys.stats()))
    }

    /// What the shard serves, in all databases. The sizes include keys that are staged or frozen. O(1).
    pub fn stats(&self) -> Stats {
        let mut stats = self.keyspace.total();
        for moving in self.transfers.slices().map(|slice| slice.stats()) {
            stats.memory_bytes += moving.memory_bytes;
            stats.sealed_bytes += moving.sealed_bytes;
            stats.cold_bytes += moving.cold_bytes;
        }
        stats
    }

    /// Keys of all slots behind `after`, in order of slot and key: up to `limit` of them, with whether each
    /// holds a stream. For SCAN and KEYS.
    pub fn keys_from(&self, slot: Slot, after: Option<&[u8]>, limit: usize) -> Vec<(Key, &'static str)> {
        let keys = self.keyspace.slots_from(slot.0).flat_map(|(at, keys)| match after {
            Some(after) if at == slot.0 => keys.iter_from(Start::Beyond(after)),
            _ => keys.iter(),
        });
        keys.take(limit).map(|(item, ())| (Key::copy_from_slice(item.key()), item.type_name())).collect()
    }

    /// Slots that hold keys, and how many.
    pub fn keys_by_slot(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        self.keyspace.slots_from(0).map(|(slot, keys)| (Slot(slot), keys.len() as u64))
    }

    /// A frozen view for a self-contained snapshot, which reads the cold blocks. O(1).
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(self.clone())
    }

    /// Gives the whole state up, to be freed in slices.
    pub fn discard(self) -> crate::Garbage {
        let moving = self.transfers.slices().map(|slice| slice.clone().discard());
        moving.fold(self.keyspace.discard(), crate::Garbage::and)
    }

    /// Builds a machine from the chunks of a snapshot.
    pub fn restore() -> Restore {
        Restore::new()
    }

    /// A hash over everything replicated. Replicas that applied the same index have the same. Walks the whole
    /// state: for checks, not for the path of a command.
    pub fn state_hash(&self) -> u64 {
        self.snapshot().hash()
    }

    /// The first slot that the shard does not serve, among those that `touches` visits.
    pub(crate) fn foreign_slot<'a>(
        &self,
        touches: impl FnOnce(Visitor<'a, '_>) -> ControlFlow<Slot>,
    ) -> Option<Slot> {
        if self.owned.is_all() {
            return None;
        }
        touches(&mut |touch| touch.find_slot(&mut |slot| !self.owned.contains(slot))).break_value()
    }

    pub(crate) fn is_due(&self, key: &[u8], now_ms: u64) -> bool {
        self.is_due_in(self.keyspace.selected(), key, now_ms)
    }

    pub(crate) fn is_due_in(&self, database: Database, key: &[u8], now_ms: u64) -> bool {
        // Most shards have no deadline that has passed; that is one look.
        let passed = |keys: &&Keyspace| keys.next_deadline_ms().is_some_and(|next| next <= now_ms);
        self.keyspace.database(database).filter(passed).is_some_and(|keys| {
            !self.transfers.pauses_expiry_in(database)
                && keys.get(key).and_then(Item::next_end_ms).is_some_and(|end| end <= now_ms)
        })
    }

    /// Deletes what is due of the keys that `touches` visits.
    pub(crate) fn expire_due<'a>(
        &mut self,
        unit: &mut Unit,
        touches: impl FnOnce(Visitor<'a, '_>) -> ControlFlow<Slot>,
    ) {
        let _ = touches(&mut |touch| {
            if let Touch::Key(database, key) = touch
                && self.is_due_in(database, key, unit.now_ms)
                && self.owned.contains(database.slot_of(key))
            {
                self.with_database(unit, database, |machine, unit| machine.remove_due(unit, key));
            }
            ControlFlow::Continue(())
        });
    }

    /// Deletes a key and tells so; false if it is not there.
    pub(crate) fn delete_key(&mut self, unit: &mut Unit, key: &Key) -> bool {
        let removed = self.remove_key(unit, key);
        if removed {
            unit.event(EventClass::Generic, "del", key);
        }
        removed
    }

    /// Deletes what of a key is due: fields of a hash, entries of a stream, or all of it.
    fn remove_due(&mut self, unit: &mut Unit, key: &Key) {
        let Some(item) = self.keyspace.get(key) else { return };
        if item.is_due(unit.now_ms) {
            let whole = item.deadline_ms().is_some_and(|deadline| deadline <= unit.now_ms);
            self.remove_key(unit, key);
            match whole {
                true => unit.event(EventClass::Expired, "expired", key),
                false => {
                    unit.event(EventClass::Hash, "hexpired", key);
                    unit.event(EventClass::Generic, "del", key);
                }
            }
            return;
        }
        if let Some(stream) = item.stream() {
            let (settings, awaits_restore) = (self.settings, self.awaits_restore(stream));
            self.keyspace.change_stream(key, |stream| stream.keep_bounds(unit, &settings));
            self.settle_removal(unit, key, &[]);
            if awaits_restore && self.rules.is_corrected() {
                self.keyspace.mark_as_loaded(key);
            }
            return unit.event(EventClass::Stream, "xtrim", key);
        }
        unit.event(EventClass::Hash, "hexpired", key);
        self.keyspace.change_collection(key, |hash: &mut Hash| hash.remove_due(unit.now_ms));
    }

    /// Takes a key out; false if it is not there.
    pub(crate) fn remove_key(&mut self, unit: &mut Unit, key: &Key) -> bool {
        match self.keyspace.remove(key) {
            Some(item) => {
                unit.removed(key, item);
                true
            }
            None => false,
        }
    }

    /// The group at `key`, with the refusal of XPENDING, XCLAIM and XAUTOCLAIM.
    pub(crate) fn group(&self, key: &[u8], group: &[u8]) -> Result<(&Stream, &Group), Refusal> {
        let found =
            self.keyspace.stream(key)?.and_then(|stream| Some((stream, &**stream.groups.get(group)?)));
        found.ok_or_else(|| Refusal::no_key_or_group(key, group))
    }
}

pub(crate) fn ready(answer: &ReadyAnswer) -> Reply {
    match answer {
        ReadyAnswer::Simple(text) if &text[..] == b"OK" => Reply::Ok,
        ReadyAnswer::Simple(text) if &text[..] == b"PONG" => Reply::Simple("PONG"),
        ReadyAnswer::Simple(text) | ReadyAnswer::Bulk(text) => Reply::Bulk(text.clone()),
        ReadyAnswer::Error(text) => Reply::Error(Refusal::Text(String::from_utf8_lossy(text).into_owned())),
    }
}

/// A count as an integer reply.
pub(crate) fn int(count: u64) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}
