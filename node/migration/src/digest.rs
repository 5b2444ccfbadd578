//! A digest of a key's logical content, computed from its fragments.
//!
//! It does not depend on versions, on consumer numbers, on the order of fields and members, or on how the key is divided
//! into fragments, blocks and runs. Each element is hashed on its own and the hashes are summed.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher13};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::Hasher as _;
use weir_stream::EntryId;
use weir_stream::delivery::{
    Cadence, DeferredRecord, FlowRecord, FlowTable, JobRow, Limits, PolicyState, Selection,
};
use weir_stream::transfer::{Change, Deduplication, Initial, StreamInfo};

/// Redis 6.2 replicates relative TTLs, so that its replicas compute slightly different deadlines.
const DEADLINE_TOLERANCE_MS: u64 = 1000;

/// Why a change cannot be hashed.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("{}", self.text())]
pub(crate) enum InvalidChange {
    MalformedList,
    MalformedBlock,
    MalformedIndex,
    /// A pending entry names a consumer that no earlier change has created.
    UnknownOwner,
    /// The change removes something, so it belongs to a difference between two states and not to a whole key.
    Removal,
}

impl InvalidChange {
    fn text(self) -> &'static str {
        match self {
            InvalidChange::MalformedList => "a list is malformed",
            InvalidChange::MalformedBlock => "a block of stream entries is malformed",
            InvalidChange::MalformedIndex => "the index of a consumer group is malformed",
            InvalidChange::UnknownOwner => "a pending entry has no owner",
            InvalidChange::Removal => "a key's fragments remove something",
        }
    }
}

/// A part of a key that is compared separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Aspect {
    /// As TYPE reports it.
    Type,
    /// The string, the elements, or a stream's entries, timers, job records, last ID and retention.
    Value,
    /// When the key or its hash fields expire.
    Deadline,
    /// A stream's `entries-added` and `max-deleted-entry-id`, and each group's `entries-read`.
    Counters,
    /// Consumer groups, their last delivered IDs, their policies and the names of their consumers.
    Groups,
    /// Pending entries, with their owners, delivery counts, receipts, error texts and held payloads, and the
    /// finished and skipped entries of RETAIN-UNACKED.
    Pending,
    /// When consumers were last seen and active, and when pending entries were delivered.
    Times,
    /// The settings and records of idempotent appends, and the settled receipts.
    Idempotence,
}

impl Aspect {
    /// The aspects that change without any write, or that Redis does not replicate.
    pub const VOLATILE: &[Aspect] = &[Aspect::Times, Aspect::Idempotence];

    const ALL: [Aspect; 8] = [
        Aspect::Type,
        Aspect::Value,
        Aspect::Deadline,
        Aspect::Counters,
        Aspect::Groups,
        Aspect::Pending,
        Aspect::Times,
        Aspect::Idempotence,
    ];
}

impl fmt::Display for Aspect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The content of one key. It is sent between nodes and to the CLI, and never stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    sums: [u128; Aspect::ALL.len()],
    deadline_ms: Option<u64>,
    expiring: bool,
    /// A stream's last ID, as milliseconds and sequence number.
    last_id: Option<(u64, u64)>,
}

impl Digest {
    /// Whether both keys are streams, and this one has the higher last ID.
    pub fn has_higher_last_id(&self, other: &Digest) -> bool {
        self.last_id.zip(other.last_id).is_some_and(|(one, other)| one > other)
    }

    /// The aspects in which two keys differ. Keys that both expire by the horizon do not differ.
    pub fn differences(&self, other: &Digest) -> Vec<Aspect> {
        if self.expiring && other.expiring {
            return Vec::new();
        }
        let same_deadline = match (self.deadline_ms, other.deadline_ms) {
            (Some(one), Some(other)) => one.abs_diff(other) <= DEADLINE_TOLERANCE_MS,
            (one, other) => one == other,
        };
        let differs = |aspect: &Aspect| {
            self.sums[*aspect as usize] != other.sums[*aspect as usize]
                || *aspect == Aspect::Deadline && !same_deadline
        };
        match differs(&Aspect::Type) {
            true => vec![Aspect::Type],
            false => Aspect::ALL.into_iter().filter(differs).collect(),
        }
    }
}

/// Finds out whether a key expires by a given time, without hashing it.
#[derive(Debug, Default)]
pub struct Lifetime {
    horizon_ms: u64,
    key_expires: bool,
    no_field_survives: bool,
}

impl Lifetime {
    /// `horizon_ms` is in Unix milliseconds.
    pub fn new(horizon_ms: u64) -> Lifetime {
        Lifetime { horizon_ms, ..Lifetime::default() }
    }

    /// Takes the key's next change.
    pub fn add(&mut self, change: &Change) {
        match change {
            Change::Create(header, initial) => {
                self.key_expires = self.expires(header.deadline_ms);
                self.no_field_survives = *initial == Initial::Hash;
            }
            Change::Header(header) => self.key_expires = self.expires(header.deadline_ms),
            Change::Fields(fields) if fields.iter().any(|field| !self.expires(field.deadline_ms)) => {
                self.no_field_survives = false;
            }
            _ => {}
        }
    }

    /// Whether nothing of the key is left at the horizon.
    pub fn is_over(&self) -> bool {
        self.key_expires || self.no_field_survives
    }

    fn expires(&self, deadline_ms: Option<u64>) -> bool {
        deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.horizon_ms)
    }
}

/// Computes a [`Digest`] from the changes of one whole key, in which each element occurs once.
#[derive(Debug, Default)]
pub struct Hasher {
    digest: Digest,
    lifetime: Lifetime,
    list_length: u64,
    retains_unacked: bool,
    stream: Option<StreamInfo>,
    deduplication: Option<Deduplication>,
    /// By group and number.
    consumers: BTreeMap<(Bytes, u32), Bytes>,
}

impl Hasher {
    /// Hash fields that expire by `horizon_ms` are left out, because one side may have removed them already.
    pub fn new(horizon_ms: u64) -> Hasher {
        Hasher { lifetime: Lifetime::new(horizon_ms), ..Hasher::default() }
    }

    /// Takes the key's next change.
    ///
    /// # Errors
    /// The change is malformed, or is not part of a whole key.
    pub fn add(&mut self, change: &Change) -> Result<(), &'static str> {
        self.add_change(change).map_err(InvalidChange::text)
    }

    /// As [`Hasher::add`], with a typed error.
    pub(crate) fn add_change(&mut self, change: &Change) -> Result<(), InvalidChange> {
        self.lifetime.add(change);
        match change {
            Change::Create(header, initial) => {
                self.digest.deadline_ms = header.deadline_ms;
                self.create(initial);
            }
            Change::Header(header) => self.digest.deadline_ms = header.deadline_ms,
            Change::Fields(fields) => {
                for field in fields {
                    if self.lifetime.expires(field.deadline_ms) {
                        continue;
                    }
                    self.put(Aspect::Value, [&field.name[..], &field.value], &[]);
                    if let Some(deadline_ms) = field.deadline_ms {
                        self.put(Aspect::Deadline, [&field.name[..]], &[deadline_ms]);
                    }
                }
            }
            Change::Members(members) => {
                members.iter().for_each(|one| self.put(Aspect::Value, [&one[..]], &[]))
            }
            Change::Scores(scores) => {
                for (member, score) in scores {
                    // Adding zero turns -0 into 0, as Redis does in small sorted sets.
                    self.put(Aspect::Value, [&member[..]], &[(score + 0.0).to_bits()]);
                }
            }
            Change::Elements(elements) => self.append(elements),
            Change::ListRun(run) => self.append(&run.elements().ok_or(InvalidChange::MalformedList)?),
            Change::Block(block) => {
                for (id, fields) in block.entries().ok_or(InvalidChange::MalformedBlock)? {
                    self.put(Aspect::Value, fields.iter().map(|field| &field[..]), &[id.ms, id.seq]);
                }
            }
            Change::Stream(info) => self.stream = Some(*info),
            Change::RetainBytes(bytes) => self.put(Aspect::Value, [], &[*bytes]),
            Change::Database(_) => {}
            other => return self.add_to_stream(other),
        }
        Ok(())
    }

    /// Returns the digest of the changes so far.
    pub fn finish(mut self) -> Digest {
        if let Some(info) = self.stream {
            let (EntryId { ms, seq }, deleted) = (info.last_id, info.max_deleted_id);
            self.digest.last_id = Some((ms, seq));
            self.put(Aspect::Value, [], &[ms, seq, info.retain_entries, info.retain_s.into()]);
            self.put(Aspect::Counters, [], &[info.entries_added, deleted.ms, deleted.seq]);
        }
        if let Some(settings) = self.deduplication {
            self.put(Aspect::Idempotence, [], &[settings.duration_s.into(), settings.maxsize.into()]);
        }
        Digest { expiring: self.lifetime.is_over(), ..self.digest }
    }

    fn create(&mut self, initial: &Initial) {
        let kind = match initial {
            Initial::String(value) => {
                self.put(Aspect::Value, [&value[..]], &[]);
                0
            }
            Initial::Stream => {
                self.stream = Some(StreamInfo::default());
                1
            }
            Initial::Hash => 2,
            Initial::Set => 3,
            Initial::SortedSet => 4,
            Initial::List => 5,
        };
        self.put(Aspect::Type, [], &[kind]);
    }

    fn append(&mut self, elements: &[Bytes]) {
        for element in elements {
            self.put(Aspect::Value, [&element[..]], &[self.list_length]);
            self.list_length += 1;
        }
    }

    fn add_to_stream(&mut self, change: &Change) -> Result<(), InvalidChange> {
        match change {
            Change::Policy { group, state: Some(PolicyState { policy, .. }) } => {
                let bounds =
                    [policy.ack_wait_ms, policy.max_deliver, policy.max_pending, policy.consumer_ttl_ms];
                let names = std::iter::once(&group[..]).chain(policy.dead_letter.as_deref());
                self.put(Aspect::Groups, names, &[&bounds[..], &policy.backoff_ms].concat());
            }
            Change::RetainUnacked(Some(_)) => {
                self.retains_unacked = true;
                self.put(Aspect::Value, [], &[]);
            }
            Change::Ledger(true) => {}
            Change::Flow { group, record } => self.add_flow(group, record)?,
            Change::Jobs { group, rows } => rows.iter().try_for_each(|row| self.add_job_row(group, row))?,
            Change::DetailBlock(block) => {
                for (id, fields) in block.entries().ok_or(InvalidChange::MalformedBlock)? {
                    let strings =
                        std::iter::once(&b"DETAIL"[..]).chain(fields.iter().map(|field| &field[..]));
                    self.put(Aspect::Value, strings, &[id.seq]);
                }
            }
            Change::Records(rows) => {
                for row in rows {
                    let value = row.value.as_deref().ok_or(InvalidChange::Removal)?;
                    self.put(Aspect::Value, [&b"JOB"[..], value], &[row.number]);
                }
            }
            Change::Series(series) => {
                for (token, repeat) in series {
                    let repeat = repeat.as_ref().ok_or(InvalidChange::Removal)?;
                    if let Some(series) = repeat.tracked().filter(|series| series.skips) {
                        let (ms, seq) = series.previous.map_or((0, 0), |id| (id.ms, id.seq));
                        self.put(
                            Aspect::Value,
                            [&token[..]],
                            &[series.skips.into(), ms, seq, series.skipped],
                        );
                    }
                    match repeat.cadence() {
                        Cadence::Every(ms) => self.put(Aspect::Value, [&token[..]], &[ms]),
                        Cadence::Cron(cron) => self.put(
                            Aspect::Value,
                            [token, cron.expression.as_bytes(), cron.zone.as_bytes()],
                            &[],
                        ),
                    }
                }
            }
            // Any stream with groups can have these, and must still equal its original in Redis.
            Change::Skipped(_) if !self.retains_unacked => {}
            Change::Finished(ranges) | Change::Skipped(ranges) => {
                let finished = matches!(change, Change::Finished(_)).into();
                for (first, last) in ranges {
                    let last = last.ok_or(InvalidChange::Removal)?;
                    self.put(Aspect::Pending, [], &[finished, first.ms, first.seq, last.ms, last.seq]);
                }
            }
            Change::TimedOut { group, rows } => {
                for (id, number) in rows {
                    if let Some(name) =
                        self.consumers.get(&(group.clone(), number.ok_or(InvalidChange::Removal)?)).cloned()
                    {
                        self.put(Aspect::Pending, [&group[..], &name], &[id.ms, id.seq]);
                    }
                }
            }
            Change::Timers(timers) => {
                for timer in timers {
                    let aspect = if timer.fields.is_empty() { Aspect::Idempotence } else { Aspect::Value };
                    let strings = std::iter::once(&timer.token).chain(&timer.fields);
                    self.put(aspect, strings.map(|string| &string[..]), &[timer.at_ms]);
                }
            }
            Change::Deduplication(settings) => self.deduplication = *settings,
            Change::Remember { producer, records } => {
                for record in records {
                    self.put(
                        Aspect::Idempotence,
                        [&producer[..], &record.iid],
                        &[record.id.ms, record.id.seq],
                    );
                }
            }
            Change::Group { name, last_delivered_id, entries_read, .. } => {
                self.put(Aspect::Groups, [&name[..]], &[last_delivered_id.ms, last_delivered_id.seq]);
                self.put(Aspect::Counters, [&name[..]], entries_read.as_slice());
            }
            Change::Consumers { group, consumers } => {
                for consumer in consumers {
                    let names = [&group[..], &consumer.name];
                    self.put(Aspect::Groups, names, &[]);
                    self.put(
                        Aspect::Times,
                        names,
                        &[consumer.seen_ms, consumer.active_ms.unwrap_or(u64::MAX)],
                    );
                    self.consumers.insert((group.clone(), consumer.number), consumer.name.clone());
                }
            }
            Change::Pending { group, entries } => {
                for entry in entries {
                    let name = |number| self.consumers.get(&(group.clone(), number)).cloned();
                    let owner = entry.owner.map(|number| name(number).ok_or(InvalidChange::UnknownOwner));
                    let owner = owner.transpose()?;
                    let names = std::iter::once(&group[..]).chain(owner.as_deref());
                    self.put(Aspect::Pending, names, &[entry.id.ms, entry.id.seq, entry.deliveries]);
                    if owner.is_some() {
                        self.put(
                            Aspect::Times,
                            [&group[..]],
                            &[entry.id.ms, entry.id.seq, entry.delivered_ms],
                        );
                    }
                }
            }
            _ => return Err(InvalidChange::Removal),
        }
        Ok(())
    }

    /// Leaves out the windows of the rates, and the keys that are kept only for them, since they change with time.
    ///
    /// A group without priorities or a filter has the same digest at format levels 7 and 8, and in every release.
    fn add_flow(&mut self, group: &[u8], record: &FlowRecord) -> Result<(), InvalidChange> {
        match record {
            FlowRecord::State { state, .. } => {
                let Limits { ref key_field, per_key, pause_on_dead, rate, key_rate } = state.limits;
                let names = [group, key_field.as_deref().unwrap_or_default()];
                self.put(Aspect::Groups, names, &[per_key, pause_on_dead.into(), state.paused_until_ms]);
                self.put(
                    Aspect::Groups,
                    names,
                    &[rate.count, rate.window_ms, key_rate.count, key_rate.window_ms],
                );
            }
            FlowRecord::Keys(keys) => {
                keys.iter().for_each(|key| self.add_pause(group, key.name.as_deref(), key.paused_until_ms))
            }
            FlowRecord::Lanes(keys) => {
                keys.iter().for_each(|key| self.add_pause(group, key.name.as_deref(), key.paused_until_ms))
            }
            FlowRecord::Scheduler(state) => self.add_selection(group, &state.selection),
            FlowRecord::Rows { table: FlowTable::Queued | FlowTable::Started, added, .. } => {
                self.put(Aspect::Pending, [group, added], &[])
            }
            FlowRecord::Rows { table: FlowTable::RankedQueued | FlowTable::RankedStarted, added, .. } => {
                let (rows, priorities) =
                    FlowRecord::split_priorities(added).ok_or(InvalidChange::MalformedIndex)?;
                self.put(Aspect::Pending, [group, &rows], &[]);
                for (id, priority) in priorities {
                    self.put(Aspect::Pending, [group, b"PRIORITY"], &[id.ms, id.seq, priority.into()]);
                }
            }
            FlowRecord::Deferred(DeferredRecord::Ids { first, steps, .. }) => {
                self.put(Aspect::Pending, [group, b"DEFERRED", steps], &[first.ms, first.seq])
            }
            FlowRecord::Rows { .. } | FlowRecord::Deferred(_) => {}
            FlowRecord::RemoveKeys(_) | FlowRecord::Remove => return Err(InvalidChange::Removal),
        }
        Ok(())
    }

    /// Leaves out `trim_checked`, which only saves work. An empty job state has the same digest as none.
    fn add_job_row(&mut self, name: &Bytes, row: &JobRow) -> Result<(), InvalidChange> {
        let group = &name[..];
        // A receipt may outlive its consumer.
        let consumer = |number| self.consumers.get(&(name.clone(), number)).cloned().unwrap_or_default();
        match row {
            JobRow::Header(Some(header)) => {
                if header.jitter_percent > 0 {
                    self.put(Aspect::Groups, [group, b"JITTER"], &[header.jitter_percent.into()]);
                }
                if header.last_fence > 0 {
                    self.put(Aspect::Pending, [group, b"FENCE"], &[header.last_fence]);
                }
            }
            JobRow::Lease(id, Some(lease)) => {
                let owner = consumer(lease.consumer);
                self.put(Aspect::Pending, [group, b"RECEIPT", &owner], &[id.ms, id.seq, lease.fence]);
            }
            JobRow::Error(id, Some(text)) => {
                self.put(Aspect::Pending, [group, b"ERROR", text], &[id.ms, id.seq])
            }
            JobRow::Payload(id, Some(fields)) => {
                let strings = [group, b"REPLAY"].into_iter().chain(fields.iter().map(|field| &field[..]));
                self.put(Aspect::Pending, strings, &[id.ms, id.seq]);
            }
            JobRow::LastTake(number, Some(take)) => {
                let owner = consumer(*number);
                for receipt in &take.receipts {
                    self.put(Aspect::Pending, [group, b"TOKEN", &owner, &take.token], &[receipt.fence]);
                }
            }
            JobRow::Follows(id, Some(other)) => {
                self.put(Aspect::Pending, [group, b"FOLLOWS"], &[id.ms, id.seq, other.ms, other.seq])
            }
            JobRow::Settled(row, true) => self.put(Aspect::Idempotence, [group, b"SETTLED"], row),
            JobRow::Expiry(row, true) => self.put(Aspect::Idempotence, [group, b"EXPIRY"], row),
            JobRow::Quota(_)
            | JobRow::Losses(_)
            | JobRow::WidenOnly(_)
            | JobRow::Suspect(..)
            | JobRow::Joint(..)
            | JobRow::JointSuccesses(_)
            | JobRow::Attempts(..)
            | JobRow::Aside(..) => {}
            JobRow::Header(None)
            | JobRow::Lease(_, None)
            | JobRow::Follows(_, None)
            | JobRow::Error(_, None)
            | JobRow::Payload(_, None)
            | JobRow::LastTake(_, None)
            | JobRow::Settled(_, false)
            | JobRow::Expiry(_, false) => return Err(InvalidChange::Removal),
        }
        Ok(())
    }

    fn add_pause(&mut self, group: &[u8], key: Option<&[u8]>, until_ms: u64) {
        if until_ms > 0 {
            self.put(Aspect::Groups, [group, key.unwrap_or_default()], &[until_ms]);
        }
    }

    fn add_selection(&mut self, group: &[u8], selection: &Selection) {
        if let Some(field) = &selection.priority_field {
            self.put(Aspect::Groups, [group, b"PRIORITYFIELD", field], &[selection.priority_ratio]);
        }
        if let Some(filter) = &selection.filter {
            for pattern in &filter.patterns {
                self.put(Aspect::Groups, [group, b"FILTER", &filter.field, pattern], &[]);
            }
        }
    }

    fn put<'a>(&mut self, aspect: Aspect, strings: impl IntoIterator<Item = &'a [u8]>, numbers: &[u64]) {
        let mut hasher = SipHasher13::new();
        hasher.write(&[numbers.len() as u8]);
        numbers.iter().for_each(|number| hasher.write(&number.to_le_bytes()));
        for string in strings {
            hasher.write(&(string.len() as u64).to_le_bytes());
            hasher.write(string);
        }
        let sum = &mut self.digest.sums[aspect as usize];
        *sum = sum.wrapping_add(hasher.finish128().as_u128());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::delivery::{Filter, JobsHeader, Lease, RecordRow, SchedulerState};
    use weir_stream::transfer::{ConsumerInfo, EntryBlock, HashField, Header, PendingEntry};

    fn digest(initial: Initial, deadline_ms: Option<u64>, changes: &[Change]) -> Digest {
        let mut hasher = Hasher::new(100);
        hasher.add(&Change::Create(Header { deadline_ms, version: changes.len() as u64 }, initial)).unwrap();
        changes.iter().for_each(|change| hasher.add(change).unwrap());
        hasher.finish()
    }

    fn strings(text: &'static str) -> Vec<Bytes> {
        text.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn order_matters_in_a_list_but_not_in_a_set() {
        let list = |parts: &[&'static str]| {
            digest(
                Initial::List,
                None,
                &parts.iter().map(|p| Change::Elements(strings(p))).collect::<Vec<_>>(),
            )
        };
        assert_eq!(list(&["a b c"]), list(&["a", "b c"]));
        assert_eq!(list(&["a b c"]).differences(&list(&["b a c"])), [Aspect::Value]);
        let set = |text| digest(Initial::Set, None, &[Change::Members(strings(text))]);
        assert_eq!(set("a b c"), set("c a b"));
        assert_eq!(set("a b c").differences(&list(&["a b c"])), [Aspect::Type]);
    }

    #[test]
    fn streams_are_compared_by_entries_and_consumer_names() {
        let stream = |blocks: &[&[u64]], number, deliveries| {
            let entry = |ms: &u64| (EntryId::new(*ms, 0), vec!["f", "v"]);
            let block = |ids: &&[u64]| EntryBlock::pack(&ids.iter().map(entry).collect::<Vec<_>>()).unwrap();
            let mut changes: Vec<_> = blocks.iter().map(block).map(Change::Block).collect();
            let consumers = vec![ConsumerInfo { name: "c".into(), number, seen_ms: 1, active_ms: None }];
            let pending =
                PendingEntry { id: EntryId::new(1, 0), owner: Some(number), delivered_ms: 1, deliveries };
            changes.push(Change::Consumers { group: "g".into(), consumers });
            changes.push(Change::Pending { group: "g".into(), entries: vec![pending] });
            digest(Initial::Stream, None, &changes)
        };
        let original = stream(&[&[1, 2, 3]], 0, 1);
        assert_eq!(original, stream(&[&[1], &[2, 3]], 7, 1));
        assert_eq!(original.differences(&stream(&[&[1, 3]], 0, 2)), [Aspect::Value, Aspect::Pending]);
    }

    #[test]
    fn finished_and_skipped_entries_count_under_retain_unacked() {
        let range = vec![(EntryId::new(1, 0), Some(EntryId::new(2, 0)))];
        let queue = |change| {
            digest(Initial::Stream, None, &[Change::RetainUnacked(Some(Default::default())), change])
        };
        let [finished, skipped] = [Change::Finished, Change::Skipped].map(|kind| queue(kind(range.clone())));
        assert_eq!(finished.differences(&skipped), [Aspect::Pending]);
        assert_eq!(skipped.differences(&queue(Change::Ledger(true))), [Aspect::Pending]);
        assert_eq!(
            digest(Initial::Stream, None, &[Change::Skipped(range)]),
            digest(Initial::Stream, None, &[])
        );
    }

    fn with_flow(records: impl IntoIterator<Item = FlowRecord>) -> Digest {
        let changes = records.into_iter().map(|record| Change::Flow { group: "g".into(), record });
        digest(Initial::Stream, None, &Vec::from_iter(changes))
    }

    fn scheduler(selection: Selection) -> FlowRecord {
        FlowRecord::Scheduler(Box::new(SchedulerState { selection, ..SchedulerState::default() }))
    }

    #[test]
    fn the_priority_of_an_entry_counts_but_the_format_level_does_not() {
        // The entry 5-1, queued under key 1. The last number is its tag.
        let rows =
            |table, tag: u8| FlowRecord::Rows { table, removed: Bytes::new(), added: vec![5, 1, tag].into() };
        let ranked = |priority: u8| {
            with_flow([scheduler(Selection::NONE), rows(FlowTable::RankedQueued, 64 + priority - 1)])
        };
        assert_eq!(ranked(3), with_flow([rows(FlowTable::Queued, 8)]));
        assert_eq!(ranked(3).differences(&ranked(1)), [Aspect::Pending]);
        assert_eq!(ranked(2).differences(&ranked(1)), [Aspect::Pending]);
    }

    #[test]
    fn each_option_of_priorities_and_filters_counts() {
        let priorities = |field: &'static str, priority_ratio| Selection {
            priority_field: Some(field.into()),
            priority_ratio,
            filter: None,
        };
        let filter = |field: &'static str, patterns| Selection {
            filter: Some(Filter { field: field.into(), patterns: strings(patterns) }),
            ..Selection::NONE
        };
        let selections = [
            Selection::NONE,
            priorities("p", 10),
            priorities("p", 0),
            priorities("q", 10),
            filter("p", "a"),
            filter("q", "a"),
            filter("p", "a b*"),
        ];
        let digests = selections.map(|selection| with_flow([scheduler(selection)]));
        for (at, one) in digests.iter().enumerate() {
            digests[..at].iter().for_each(|other| assert_eq!(one.differences(other), [Aspect::Groups]));
        }
    }

    #[test]
    fn job_records_count() {
        let with = |value: &'static str| {
            digest(
                Initial::Stream,
                None,
                &[Change::Records(vec![RecordRow { number: 1, value: Some(value.into()) }])],
            )
        };
        assert_eq!(with("a").differences(&with("b")), [Aspect::Value]);
    }

    #[test]
    fn job_state_counts_unless_it_is_empty() {
        let with =
            |row| digest(Initial::Stream, None, &[Change::Jobs { group: "g".into(), rows: vec![row] }]);
        let (none, id) = (digest(Initial::Stream, None, &[]), EntryId::new(1, 1));
        let empty = JobsHeader { trim_checked: id, ..JobsHeader::default() };
        assert_eq!(with(JobRow::Header(Some(empty))), none);
        for (row, aspect) in [
            (JobRow::Header(Some(JobsHeader { jitter_percent: 5, ..empty })), Aspect::Groups),
            (JobRow::Lease(id, Some(Lease { fence: 7, consumer: 0 })), Aspect::Pending),
            (JobRow::Error(id, Some("declined".into())), Aspect::Pending),
            (JobRow::Payload(id, Some(strings("f v"))), Aspect::Pending),
            (JobRow::Settled([28, 1, 1], true), Aspect::Idempotence),
        ] {
            assert_eq!(with(row).differences(&none), [aspect]);
        }
    }

    #[test]
    fn keys_and_fields_that_expire_by_the_horizon_are_not_compared() {
        let field =
            |name: &'static str, deadline_ms| HashField { name: name.into(), value: "v".into(), deadline_ms };
        let hash = |fields| digest(Initial::Hash, None, &[Change::Fields(fields)]);
        let plain = hash(vec![field("a", None)]);
        assert_eq!(plain, hash(vec![field("b", Some(100)), field("a", None)]));
        assert_eq!(plain.differences(&hash(vec![field("a", Some(101))])), [Aspect::Deadline]);
        let string = |value: &'static str, at| digest(Initial::String(value.into()), Some(at), &[]);
        assert_eq!(string("a", 50).differences(&string("b", 60)), []);
        assert_eq!(string("a", 500).differences(&string("a", 5000)), [Aspect::Deadline]);
    }
}
