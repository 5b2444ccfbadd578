//! Writes a stream. Entries, pending lists and records are spooled; groups, consumers, released and queued IDs,
//! and replayed entries stay in memory.

use super::loss::Loss;
use super::output::{Output, malformed};
use super::spool::{Section, Spool};
use crate::Format;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use weir_stream::EntryId;
use weir_stream::delivery::{FlowRecord, FlowTable, JobRow, JobTopic};
use weir_stream::dump::types::StreamForm;
use weir_stream::dump::{
    BackLengths, Flattener, RELEASED_OWNER, default_deduplication, put_id, put_node, put_number, put_raw_id,
    put_string, put_time_ms,
};
use weir_stream::transfer::{Change, ConsumerInfo, Deduplication, EntryBlock, PendingEntry, StreamInfo};

pub(super) struct Stream {
    pub(super) form: StreamForm,
    back_lengths: BackLengths,
    for_valkey: bool,
    len: u64,
    first_id: EntryId,
    info: StreamInfo,
    deduplication: Option<Deduplication>,
    /// The index of each producer's section.
    producers: BTreeMap<Bytes, usize>,
    groups: BTreeMap<Bytes, Group>,
    is_ambiguous: bool,
    retains_bytes: bool,
    retains_unacked: bool,
    has_policies: bool,
    has_timers: bool,
    has_queued: bool,
    has_pauses: bool,
    has_priorities: bool,
    has_filters: bool,
    job_losses: BTreeSet<Loss>,
    flattener: Flattener,
    /// The number of nodes, if replayed entries have to be merged into the spooled ones.
    merged_nodes: Option<u64>,
}

struct Group {
    index: usize,
    last_delivered_id: EntryId,
    entries_read: Option<u64>,
    consumers: BTreeMap<u32, ConsumerInfo>,
    /// Each with its position in the order of release.
    released: BTreeSet<(u64, EntryId)>,
}

impl Stream {
    pub(super) fn new(format: Format) -> Stream {
        let form = match format.version {
            _ if format.valkey => StreamForm::Activity,
            ..=9 => StreamForm::First,
            10 => StreamForm::Counters,
            11 | 12 => StreamForm::Activity,
            13 => StreamForm::Producers,
            14.. => StreamForm::Released,
        };
        let back_lengths = if format.version >= 14 { BackLengths::Minimal } else { BackLengths::Padded };
        Stream {
            form,
            back_lengths,
            for_valkey: format.valkey,
            len: 0,
            first_id: EntryId::MIN,
            info: StreamInfo::default(),
            deduplication: None,
            producers: BTreeMap::new(),
            groups: BTreeMap::new(),
            is_ambiguous: false,
            retains_bytes: false,
            retains_unacked: false,
            has_policies: false,
            has_timers: false,
            has_queued: false,
            has_pauses: false,
            has_priorities: false,
            has_filters: false,
            job_losses: BTreeSet::new(),
            flattener: Flattener::new(back_lengths),
            merged_nodes: None,
        }
    }

    pub(super) fn add(&mut self, change: &Change, spool: &mut Spool) -> io::Result<()> {
        match change {
            Change::Block(block) => self.add_block(block, spool)?,
            Change::Stream(info) => self.info = *info,
            Change::RetainBytes(_) => self.retains_bytes = true,
            Change::RetainUnacked(scan) => self.retains_unacked = scan.is_some(),
            // These only have a meaning under RETAIN-UNACKED or a policy, whose loss is reported.
            Change::Ledger(_) | Change::Finished(_) | Change::Skipped(_) | Change::TimedOut { .. } => {}
            Change::Policy { state, .. } => self.has_policies |= state.is_some(),
            // A timer without fields has fired, and only its token is remembered.
            Change::Timers(timers) => self.has_timers |= timers.iter().any(|timer| !timer.fields.is_empty()),
            Change::Series(_) => self.has_timers = true,
            Change::Flow { group, record } => {
                self.flattener.add_flow(group, record);
                match record {
                    FlowRecord::State { state, .. } => self.has_pauses |= state.paused_until_ms > 0,
                    FlowRecord::Keys(keys) => {
                        self.has_pauses |= keys.iter().any(|key| key.paused_until_ms > 0)
                    }
                    FlowRecord::Lanes(keys) => {
                        self.has_pauses |= keys.iter().any(|key| key.paused_until_ms > 0)
                    }
                    FlowRecord::Rows { table, .. } => {
                        self.has_queued |= matches!(table, FlowTable::Queued | FlowTable::RankedQueued)
                    }
                    FlowRecord::Scheduler(state) => {
                        self.has_priorities |= state.selection.priority_field.is_some();
                        self.has_filters |= state.selection.filter.is_some();
                    }
                    FlowRecord::Deferred(_) => self.has_queued = true,
                    FlowRecord::RemoveKeys(_) | FlowRecord::Remove => {}
                }
            }
            Change::Jobs { rows, .. } => {
                for row in rows {
                    self.job_losses.extend(job_loss(row));
                    if let JobRow::Payload(id, Some(fields)) = row {
                        self.flattener.add_replayed(*id, fields.clone());
                    }
                }
            }
            Change::Records(_) | Change::DetailBlock(_) => _ = self.job_losses.insert(Loss::JobRecords),
            Change::Deduplication(settings) => self.deduplication = *settings,
            Change::Remember { producer, records } => {
                let next = self.producers.len();
                let section = Section::Records(*self.producers.entry(producer.clone()).or_insert(next));
                for record in records {
                    spool.push(section, |out| {
                        put_string(out, &record.iid);
                        put_id(out, record.id);
                    })?;
                }
            }
            &Change::Group { ref name, last_delivered_id, entries_read, .. } => {
                let (index, consumers, released) = (self.groups.len(), BTreeMap::new(), BTreeSet::new());
                let group = Group { index, last_delivered_id, entries_read, consumers, released };
                if self.groups.insert(name.clone(), group).is_some() {
                    return Err(malformed("a group comes twice"));
                }
            }
            Change::Consumers { group, consumers } => {
                self.group(group)?.consumers.extend(consumers.iter().map(|one| (one.number, one.clone())));
            }
            Change::Pending { group, entries } => {
                let group = self.group(group)?;
                entries.iter().try_for_each(|entry| group.add_pending(entry, spool))?;
            }
            _ => return Err(malformed("a change does not add to a stream")),
        }
        Ok(())
    }

    fn group(&mut self, name: &Bytes) -> io::Result<&mut Group> {
        self.groups.get_mut(name).ok_or_else(|| malformed("a group is missing"))
    }

    fn add_block(&mut self, block: &EntryBlock, spool: &mut Spool) -> io::Result<()> {
        let mut depends_on_style = None;
        spool.push(Section::Items, |out| depends_on_style = put_node(out, block, self.back_lengths))?;
        self.is_ambiguous |= depends_on_style.ok_or_else(|| malformed("a block is damaged"))?;
        if self.len == 0 {
            self.first_id = block.entries().and_then(|all| Some(all.first()?.0)).unwrap_or(block.first);
        }
        self.len += u64::from(block.live);
        Ok(())
    }

    /// Accounts for the replayed entries, and makes the overtaken ones pending. Call it after the last change.
    pub(super) fn flatten(&mut self, spool: &mut Spool) -> io::Result<()> {
        if !self.has_queued && !self.job_losses.contains(&Loss::ReplayedEntries) {
            return Ok(());
        }
        let flat = self.merge_nodes(spool, |_| Ok(()))?;
        self.merged_nodes = (flat.entries != self.len).then_some(flat.nodes);
        (self.len, self.first_id) = (flat.entries, flat.first_id.unwrap_or(EntryId::MIN));
        self.is_ambiguous |= flat.is_ambiguous;
        for (name, group) in &mut self.groups {
            if let Some((cursor, overtaken)) = flat.overtaken(name) {
                group.last_delivered_id = group.last_delivered_id.max(cursor);
                group.add_overtaken(overtaken, spool)?;
            }
        }
        Ok(())
    }

    /// Passes all nodes, with the replayed entries, to `take`.
    fn merge_nodes(
        &self,
        spool: &Spool,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Flattener> {
        let mut flat = self.flattener.clone();
        spool.replay(Section::Items, |nodes| {
            let mut merged = Vec::new();
            flat.put_nodes(&mut merged, nodes).map_err(|_| malformed("a block is damaged"))?;
            take(&merged)
        })?;
        let mut rest = Vec::new();
        flat.finish(&mut rest);
        take(&rest)?;
        Ok(flat)
    }

    pub(super) fn losses(&self) -> impl Iterator<Item = Loss> + use<> {
        let StreamInfo { max_deleted_id, entries_added, retain_entries, retain_s, .. } = self.info;
        let lacks = |form| self.form < form;
        let has_counters =
            max_deleted_id != EntryId::MIN || entries_added != self.len || !self.groups.is_empty();
        let has_released = self.groups.values().any(|group| !group.released.is_empty());
        let mut consumers = self.groups.values().flat_map(|group| group.consumers.values());
        let has_active_times = consumers.any(|consumer| consumer.active_ms != Some(consumer.seen_ms));
        let deduplicates = self.deduplication.is_some_and(|settings| settings != default_deduplication());
        [
            (Loss::Retention, retain_entries > 0 || retain_s > 0 || self.retains_bytes),
            (Loss::StreamCounters, has_counters && lacks(StreamForm::Counters)),
            (Loss::ActiveTimes, has_active_times && lacks(StreamForm::Activity)),
            (Loss::Idempotence, deduplicates && lacks(StreamForm::Producers)),
            (Loss::ReleasedEntries, has_released && lacks(StreamForm::Released)),
            (Loss::AmbiguousLength, self.is_ambiguous && self.back_lengths == BackLengths::Padded),
            (Loss::AmbiguousLengthInValkey, self.is_ambiguous && self.for_valkey),
            (Loss::GroupPolicies, self.has_policies),
            (Loss::Timers, self.has_timers),
            (Loss::RetainUnacked, self.retains_unacked),
            (Loss::KeyOrder, self.has_queued),
            (Loss::Pauses, self.has_pauses),
            (Loss::Priorities, self.has_priorities),
            (Loss::Filters, self.has_filters),
        ]
        .into_iter()
        .filter_map(|(loss, applies)| applies.then_some(loss))
        .chain(self.job_losses.clone())
    }

    pub(super) fn write(&self, spool: &Spool, output: &mut Output<impl Write>) -> io::Result<()> {
        // Redis refuses counters that contradict each other.
        let entries_added = self.info.entries_added.clamp(self.len, i64::MAX as u64);
        if let Some(count) = self.merged_nodes {
            output.put(|out| put_number(out, count))?;
            self.merge_nodes(spool, |nodes| output.put(|out| out.extend_from_slice(nodes)))?;
        } else {
            output.section(spool, Section::Items)?;
        }
        output.put(|out| {
            put_number(out, self.len);
            put_id(out, self.info.last_id);
            if self.form >= StreamForm::Counters {
                put_id(out, self.first_id);
                put_id(out, self.info.max_deleted_id);
                put_number(out, entries_added);
            }
            put_number(out, self.groups.len() as u64);
        })?;
        for (name, group) in &self.groups {
            output.put(|out| {
                put_string(out, name);
                put_id(out, group.last_delivered_id);
                if self.form >= StreamForm::Counters {
                    put_number(out, group.entries_read.map_or(u64::MAX, |read| read.min(entries_added)));
                }
            })?;
            group.write(self.form, spool, output)?;
        }
        if self.form >= StreamForm::Producers { self.write_idempotence(spool, output) } else { Ok(()) }
    }

    fn write_idempotence(&self, spool: &Spool, output: &mut Output<impl Write>) -> io::Result<()> {
        let settings = self.deduplication.unwrap_or_else(default_deduplication);
        output.put(|out| {
            put_number(out, settings.duration_s.into());
            put_number(out, settings.maxsize.into());
            put_number(out, self.producers.len() as u64);
        })?;
        for (producer, index) in &self.producers {
            output.put(|out| put_string(out, producer))?;
            output.section(spool, Section::Records(*index))?;
        }
        output.put(|out| {
            put_number(out, settings.added);
            put_number(out, settings.duplicates);
        })
    }
}

fn job_loss(row: &JobRow) -> Option<Loss> {
    match row.topic() {
        // The loss of the policy, and that of the receipts, are reported for themselves.
        JobTopic::Policy | JobTopic::Tokens => None,
        JobTopic::Receipts => Some(Loss::Receipts),
        JobTopic::ErrorTexts => Some(Loss::ErrorTexts),
        JobTopic::ReplayedEntries => Some(Loss::ReplayedEntries),
    }
}

impl Group {
    /// Releases those of `ids` that are not pending yet. Redis refuses a file in which an ID is pending twice.
    fn add_overtaken(&mut self, mut ids: BTreeSet<EntryId>, spool: &mut Spool) -> io::Result<()> {
        for (_, id) in &self.released {
            ids.remove(id);
        }
        for number in self.consumers.keys() {
            spool.replay(Section::Owned(self.index, *number), |owned| {
                for raw in owned.as_chunks::<16>().0 {
                    let id = u128::from_be_bytes(*raw);
                    ids.remove(&EntryId::new((id >> 64) as u64, id as u64));
                }
                Ok(())
            })?;
        }
        ids.into_iter().try_for_each(|id| {
            self.add_pending(&PendingEntry { id, owner: None, delivered_ms: u64::MAX, deliveries: 0 }, spool)
        })
    }

    fn add_pending(&mut self, entry: &PendingEntry, spool: &mut Spool) -> io::Result<()> {
        match entry.owner {
            Some(owner) if !self.consumers.contains_key(&owner) => {
                return Err(malformed("a consumer is missing"));
            }
            Some(owner) => spool.push(Section::Owned(self.index, owner), |out| put_raw_id(out, entry.id))?,
            None => _ = self.released.insert((entry.delivered_ms, entry.id)),
        }
        spool.push(Section::Pending(self.index), |out| {
            put_raw_id(out, entry.id);
            put_time_ms(out, Some(entry.owner.map_or(0, |_| entry.delivered_ms)));
            put_number(out, entry.deliveries);
        })
    }

    fn write(&self, form: StreamForm, spool: &Spool, output: &mut Output<impl Write>) -> io::Result<()> {
        output.section(spool, Section::Pending(self.index))?;
        let needs_owner = form < StreamForm::Released && !self.released.is_empty();
        // The owner exists already if the stream was exported and imported before. No real consumer has this number.
        let stand_in =
            ConsumerInfo { name: RELEASED_OWNER.into(), number: u32::MAX, seen_ms: 0, active_ms: None };
        let is_new = needs_owner && self.consumers.values().all(|consumer| consumer.name != RELEASED_OWNER);
        output.put(|out| put_number(out, self.consumers.len() as u64 + u64::from(is_new)))?;
        for consumer in self.consumers.values().chain(is_new.then_some(&stand_in)) {
            let section = Section::Owned(self.index, consumer.number);
            let adopts = needs_owner && consumer.name == RELEASED_OWNER;
            output.put(|out| {
                put_string(out, &consumer.name);
                put_time_ms(out, Some(consumer.seen_ms));
                if form >= StreamForm::Activity {
                    put_time_ms(out, consumer.active_ms);
                }
                put_number(out, spool.count(section) + if adopts { self.released.len() as u64 } else { 0 });
            })?;
            output.items(spool, section)?;
            if adopts {
                self.write_released(output)?;
            }
        }
        if form >= StreamForm::Released {
            output.put(|out| put_number(out, self.released.len() as u64))?;
            self.write_released(output)?;
        }
        Ok(())
    }

    fn write_released(&self, output: &mut Output<impl Write>) -> io::Result<()> {
        self.released.iter().try_for_each(|(_, id)| output.put(|out| put_raw_id(out, *id)))
    }
}
