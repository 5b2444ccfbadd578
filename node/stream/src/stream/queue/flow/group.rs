//! Applies flow control to a group's deliveries, pending list and cursor.

use super::batch::Started;
use super::gate::Gate;
use super::key::{Lane, Offer};
use super::tag::{Level, Stage, Tag, id_of};
use super::turns::{Demand, Reader, Rooms};
use super::{Flow, FlowDebris};
use crate::command::{Limits, Rule, Rules, Selection};
use crate::stream::queue::alternation::Preference;
use crate::stream::{EntryStore, Group, PendingRow, SuspectRoom};
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use core::iter::from_fn;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// Up to this many entries of closed keys are cheap enough to skip one by one in a search for claimable entries.
const CLOSED_FEW: u64 = 32;
/// The maximum number of old deliveries that a change of the limits removes from the rate windows. Sweeps remove the
/// rest.
const FORGOTTEN_MAX: usize = 1024;

const UNKNOWN_IN_FLIGHT: Tag = Tag::unknown(Stage::InFlight);

pub(super) fn stage_of(row: PendingRow) -> Stage {
    match row.place() {
        None => Stage::InFlight,
        Some(place) if place.is_parked() => Stage::Parked,
        Some(_) => Stage::Released,
    }
}

/// What a reader asks of [`Group::start_batch`].
pub(crate) struct BatchOptions {
    pub(crate) suspects: SuspectRoom,
    /// Whether to stop before a last attempt.
    pub(crate) is_for_buffer: bool,
    /// RETRIES ALTERNATE.
    pub(crate) alternates: bool,
}

/// What a change of a group's limits leaves for the caller to do.
#[derive(Default)]
pub(crate) struct Reconfigured {
    /// The dead-lettered entries that no longer block a key.
    pub(crate) freed: Vec<EntryId>,
    pub(crate) debris: Option<FlowDebris>,
}

impl Flow {
    /// Updates an entry's stage after its pending row has changed. `row` is `None` if the row was removed.
    pub(crate) fn row_changed(&mut self, id: EntryId, row: Option<PendingRow>) {
        if !self.is_indexed() {
            return;
        }
        let Some(stage) = row.map(stage_of) else { return self.finish(&[id]) };
        self.end_grace(id);
        let from = self.tag_of(id);
        self.retag(id, from, Some(Tag { stage, ..from.unwrap_or(UNKNOWN_IN_FLIGHT) }));
        self.note_cause(id, row);
    }

    /// Derives from its pending row whether a parked entry is a suspect, and its order in its lane.
    #[inline]
    pub(super) fn note_cause(&mut self, id: EntryId, row: Option<PendingRow>) {
        if let Some(place) = row.and_then(PendingRow::place).filter(|place| place.is_parked())
            && let Some(tag) = self.tag_of(id)
        {
            self.set_place(id, tag, place);
        }
    }

    /// Keeps a parked retry from the consumer at which it timed out until `until_ms`.
    pub(crate) fn begin_grace(&mut self, id: EntryId, until_ms: u64) {
        self.grace.insert([id.ms, id.seq, until_ms]);
    }

    #[inline]
    pub(super) fn end_grace(&mut self, id: EntryId) {
        if self.grace.len() > 0 {
            self.grace.take(id.ms, id.seq, |_| true);
        }
    }

    /// Under ONDEAD PAUSE, makes an entry that is being dead-lettered keep blocking its ordering key.
    pub(crate) fn dead_letter(&mut self, id: EntryId) {
        let has_field = |tag: &Tag| self.keys.get(tag.key).is_none_or(|key| key.name.is_some());
        if let Some(tag) = self.tag_of(id).filter(|tag| self.state.limits.pause_on_dead && has_field(tag)) {
            self.retag(id, Some(tag), Some(Tag { stage: Stage::Dead, ..tag }));
        }
    }

    /// The released entries whose place in their ordering key the delivery of `id` may have taken. The result may leave
    /// out those that are not among the `count` `candidates`.
    pub(crate) fn overtaken_by(
        &self,
        id: EntryId,
        count: u64,
        candidates: impl Iterator<Item = EntryId>,
    ) -> Vec<EntryId> {
        const RELEASED: [Stage; 2] = [Stage::Released, Stage::Parked];
        let may_overtake =
            |gate: &Gate<'_>| gate.is_overfull() && gate.counts.pending() > gate.counts.of(Stage::InFlight);
        let Some(gate) = self.tag_of(id).and_then(|tag| self.gate(tag.key)).filter(may_overtake) else {
            return Vec::new();
        };
        let key = gate.number;
        // Either set can be large, so search the smaller one.
        if count < gate.counts.pending() {
            let is_overtaken = |tag: Tag| tag.key == key && RELEASED.contains(&tag.stage);
            return candidates.filter(|id| self.tag_of(*id).is_some_and(is_overtaken)).collect();
        }
        let tags = gate
            .key
            .lanes
            .iter()
            .flat_map(|lane| RELEASED.map(|stage| Tag { key, level: lane.level, stage }));
        tags.flat_map(|tag| self.entries_with(tag)).collect()
    }

    /// Returns the entries in flight whose keys are open, if that is cheaper than finding them among all entries in
    /// flight.
    pub(crate) fn few_open_in_flight(&self) -> Option<impl Iterator<Item = EntryId> + '_> {
        let totals = self.summary.totals;
        let are_few = totals.closed_in_flight > CLOSED_FEW.max(totals.open_in_flight) && !self.is_level7();
        let gates =
            self.summary.running.as_ref().filter(|_| are_few)?.iter().filter_map(|row| self.gate(row[0]));
        Some(gates.flat_map(move |Gate { number, key, .. }| {
            let in_table = move |lane: &&Lane| {
                lane.count(Stage::InFlight) > key.inline(lane.level, Stage::InFlight).is_some().into()
            };
            let tags = key.lanes.iter().filter(in_table).map(move |lane| Tag {
                key: number,
                level: lane.level,
                stage: Stage::InFlight,
            });
            tags.flat_map(|tag| self.entries_with(tag)).chain(key.in_flight.0.get())
        }))
    }
}

impl Group {
    pub(crate) fn key_field(&self) -> Option<&Bytes> {
        self.flow.as_ref()?.state.limits.key_field.as_ref()
    }

    /// Calls [`Flow::note_cause`] for entries whose tags or pending rows were restored. Either can arrive without the other.
    pub(crate) fn note_causes(&mut self, ids: impl Iterator<Item = EntryId>) {
        let Some((flow, rows)) = self.flow_with_rows() else { return };
        for id in ids {
            flow.note_cause(id, rows.get(id));
        }
    }

    pub(crate) fn has_filter(&self) -> bool {
        self.flow.as_ref().is_some_and(|flow| flow.selection().filter.is_some())
    }

    /// Whether due retries wait for the turn of their lane, instead of going ahead of all new entries.
    pub(crate) fn schedules_retries(&self) -> bool {
        self.index().is_some_and(|flow| !flow.is_level7())
    }

    /// The number of entries below the cursor that were not delivered yet. Outside flow control, deferred entries count
    /// as queued.
    pub(crate) fn queued(&self) -> u64 {
        self.flow.as_ref().map_or(0, |flow| flow.undelivered())
    }

    pub(crate) fn first_queued(&self) -> Option<EntryId> {
        let flow = self.flow.as_ref()?;
        flow.queued.first().map(id_of).into_iter().chain(flow.deferred.ids.first()).min()
    }

    /// Whether flow control tracks the entry, because it is queued or occupies its ordering key.
    pub(crate) fn tracks(&self, id: EntryId) -> bool {
        self.flow.as_ref().is_some_and(|flow| flow.tag_of(id).is_some() || flow.deferred.contains(id))
    }

    /// The first entry from `from` on that is pending or [tracked](Group::tracks).
    pub(crate) fn next_held(&self, from: EntryId) -> Option<EntryId> {
        let tables = self.flow.iter().flat_map(|flow| [&flow.queued, &flow.started]);
        let tracked = tables.filter_map(|table| table.ceiling([from.ms, from.seq, 0])).map(id_of);
        let deferred = self.flow.as_ref().and_then(|flow| flow.deferred.ids.ceiling(from));
        tracked.chain(deferred).chain(self.pending().iter_from(from).next().map(|(id, _)| id)).min()
    }

    /// The queued entries from `from` on, in ID order.
    pub(crate) fn queued_from(&self, from: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        self.flow.iter().flat_map(move |flow| {
            let mut queued = flow.queued.iter_from([from.ms, from.seq, 0]).map(id_of).peekable();
            let mut deferred = flow.deferred.ids.iter_from(from).peekable();
            from_fn(move || {
                deferred.next_if(|id| queued.peek().is_none_or(|other| id < other)).or_else(|| queued.next())
            })
        })
    }

    /// The other [tracked](Group::tracks) entries from `from` on, in ID order.
    pub(crate) fn started_from(&self, from: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        self.flow.iter().flat_map(move |flow| flow.started.iter_from([from.ms, from.seq, 0])).map(id_of)
    }

    /// The `last-delivered-id` that clients see. All entries up to it have been delivered, whereas the cursor may be
    /// ahead of queued entries.
    pub(crate) fn position(&self, entries: &EntryStore) -> EntryId {
        let (Some(flow), Some(first)) = (&self.flow, self.first_queued()) else {
            return self.last_delivered_id;
        };
        let mut position = Some(flow.state.delivered_id).filter(|id| *id < first).unwrap_or(EntryId::MIN);
        entries.walk_back(position, first.prev().unwrap_or(EntryId::MIN), |entry| {
            position = entry.id();
            ControlFlow::Break(())
        });
        position
    }

    /// How many deliveries RATE and a pause allow now.
    pub(crate) fn allowance(&self) -> u64 {
        self.flow.as_deref().map_or(u64::MAX, Flow::allowance)
    }

    /// Whether new entries are delivered straight from the cursor, instead of from the index.
    pub(crate) fn reads_at_cursor(&self) -> bool {
        self.flow.as_ref().is_none_or(|flow| !flow.is_indexed() && flow.undelivered() == 0)
    }

    /// Whether a pending entry may be delivered again now.
    pub(crate) fn may_redeliver(&self, id: EntryId) -> bool {
        if self.predecessor_of(id).is_some() {
            return false;
        }
        let Some(flow) = self.flow.as_deref() else { return true };
        let allows =
            |tag: Tag| {
                let gate = flow.gate(tag.key);
                gate.is_some_and(|gate| {
                    if tag.stage == Stage::InFlight { gate.is_open() } else { gate.may_retry(id) }
                })
            };
        flow.allowance() > 0 && flow.tag_of(id).is_none_or(allows)
    }

    /// Whether XCLAIM and XAUTOCLAIM may deliver a pending entry. Without a policy they always may, even during a
    /// pause: workers then retry by claiming, and would mistake a refused claim for a deleted entry.
    pub(crate) fn may_claim(&self, id: EntryId) -> bool {
        self.policy.is_none() || self.may_redeliver(id)
    }

    /// Counts a delivery towards RATE and KEYRATE, and records that the entry's lane has had its turn.
    pub(crate) fn count_delivery(&mut self, id: EntryId, now_ms: u64, rules: Rules) {
        if let Some(flow) = self.flow.as_deref_mut() {
            let tag = flow.tag_of(id).unwrap_or(UNKNOWN_IN_FLIGHT);
            let turn = flow.spend(tag.key, now_ms, rules);
            flow.change_key(tag.key, |key| turn.apply(key, &[tag.level]));
        }
    }

    fn rooms(&self, suspects: Option<u64>) -> Rooms {
        Rooms {
            new: self.room(),
            new_after_failure: self.room_after_failure(),
            retries: self.room_for_retries(),
            skips_suspects: suspects == Some(0),
        }
    }

    /// How many new entries the quota allows the failing keys.
    pub(crate) fn room_after_failure(&self) -> u64 {
        self.quota().map_or(u64::MAX, |quota| {
            quota.failing_keys_pending_max.saturating_sub(self.pending_under_quota())
        })
    }

    /// Whether the index has an entry to deliver, apart from the limits that hold back all keys alike. Suspects do not
    /// count, because workers may be passing over them.
    pub(crate) fn has_ready_keys(&self) -> bool {
        let Some(flow) = self.index().filter(|flow| !flow.has_started_without_key()) else { return false };
        let is_offered =
            |offer| Level::ALL.into_iter().any(|level| flow.rings(level, offer, true).next().is_some());
        is_offered(Offer::New)
            || is_offered(Offer::Retry)
            || is_offered(Offer::NewAfterFailure) && self.room_after_failure() > 0
    }

    /// Calls `run` with what `reader` can take, given these [`Group::rooms`]. `None` stands for a consumer that can take
    /// any retry.
    fn with_demand<R>(
        &self,
        reader: Option<Reader>,
        rooms: Rooms,
        run: impl FnOnce(&Flow, Demand<'_>) -> R,
    ) -> Option<R> {
        let flow = self.flow.as_deref()?;
        let is_withheld = |id: EntryId| {
            reader.zip(self.grace_of(id)).is_some_and(|(reader, (consumer, until_ms))| {
                consumer == reader.consumer && until_ms > reader.now_ms
            })
        };
        let withholds = reader.is_some() && flow.grace.len() > 0;
        Some(run(
            flow,
            Demand {
                rooms,
                busy_lanes_keep_turns: false,
                preference: Preference::Usual,
                retries_in_order: false,
                is_withheld: withholds.then_some(&is_withheld),
            },
        ))
    }

    /// If a parked retry timed out, returns the consumer that had it, and the time from which it may have it again.
    fn grace_of(&self, id: EntryId) -> Option<(u32, u64)> {
        Some((*self.timed_out().get(&id)?, self.flow.as_ref()?.grace.get(id.ms, id.seq)?))
    }

    /// As [`Group::grace_of`], for the entry whose turn it is.
    pub(crate) fn next_grace(&self) -> Option<(u32, u64)> {
        self.index().filter(|flow| flow.grace.len() > 0)?;
        self.grace_of(self.with_demand(None, self.rooms(None), |flow, demand| flow.choose(&demand))??.id)
    }

    /// Takes queued entries and parked retries in their turn, and counts their deliveries. After each one, `wants_more`
    /// decides whether to go on. Adds them to `started` in ID order, with whether each is a retry. The caller then sets
    /// their pending rows with [`Group::deliver_all`], and calls again until this adds nothing.
    pub(crate) fn start_batch(
        &mut self,
        reader: Reader,
        rules: Rules,
        options: &mut BatchOptions,
        started: &mut Vec<(EntryId, bool)>,
        mut wants_more: impl FnMut(EntryId) -> bool,
    ) -> Option<()> {
        let mut rooms = self.rooms(options.suspects.left());
        let chosen = if self.index().is_none() {
            let id = self.flow.as_deref_mut().filter(|_| rooms.new > 0)?.take_unindexed()?;
            self.count_delivery(id, reader.now_ms, rules);
            wants_more(id);
            vec![(id, Tag::unknown(Stage::Queued))]
        } else {
            let mut batch = Started::default();
            let busy_lanes_keep_turns = rules.has(Rule::BusyLanesKeepTurns);
            let alternates = options.alternates;
            let choose = |flow: &Flow, demand: Demand<'_>| {
                let preference = if alternates { Preference::of(flow.state.turn) } else { Preference::Usual };
                flow.choose(&Demand {
                    busy_lanes_keep_turns,
                    preference,
                    retries_in_order: alternates,
                    ..demand
                })
            };
            while let Some(choice) = self.with_demand(Some(reader), rooms, choose)? {
                if options.is_for_buffer
                    && choice.tag.stage == Stage::Parked
                    && self.awaits_last_attempt(choice.id)
                {
                    break;
                }
                if self.flow.as_deref()?.is_suspect(choice.id, choice.tag) {
                    let is_admitted = options.suspects.admit(self, choice.id);
                    rooms.skips_suspects = options.suspects.left() == Some(0);
                    if !is_admitted {
                        continue;
                    }
                }
                let flow = self.flow.as_deref_mut()?;
                flow.start(&mut batch, &choice, reader.now_ms, rules);
                rooms.spend(choice.tag.stage == Stage::Queued, flow.allowance());
                if !wants_more(choice.id) || flow.is_level7() {
                    break;
                }
            }
            self.flow.as_deref_mut()?.end_batch(batch)
        };
        let first_queued = self.first_queued();
        let new = chosen.iter().filter(|(_, tag)| tag.stage == Stage::Queued).map(|(id, _)| *id);
        let passed = new.take_while(|id| first_queued.is_none_or(|first| *id < first)).last();
        let state = &mut self.flow.as_deref_mut()?.state;
        state.delivered_id = passed.map_or(state.delivered_id, |id| id.max(state.delivered_id));
        self.drop_unused_flow();
        started.extend(chosen.into_iter().map(|(id, tag)| (id, tag.stage == Stage::Parked)));
        Some(())
    }

    /// Estimates how many entries [`Group::start_batch`] could start. The estimate is 0 only if there are none.
    pub(crate) fn startable(&self, reader: Option<Reader>, suspects: Option<u64>) -> u64 {
        match self.index() {
            Some(_) => self
                .with_demand(reader, self.rooms(suspects), |flow, demand| flow.startable(&demand))
                .unwrap_or(0),
            None => self.queued().min(self.room()),
        }
    }

    /// Handles XNACK FORCE for an entry that is not pending, and returns whether it was queued again. Returns `None`
    /// if the caller should schedule a retry instead, because the entry still blocks its ordering key or the group
    /// is not indexed.
    pub(crate) fn requeue_finished(&mut self, id: EntryId) -> Option<bool> {
        let flow = self.flow.as_deref_mut()?;
        if let Some(tag) = flow.tag_of(id) {
            return (tag.stage == Stage::Queued).then_some(false);
        }
        if flow.deferred.contains(id) {
            return Some(false);
        }
        let was_delivered = flow.is_indexed().then_some(id <= self.last_delivered_id)?;
        flow.retag(id, None, was_delivered.then_some(Tag::unknown(Stage::Queued)));
        Some(was_delivered)
    }

    /// Whether the group has ordering keys and a consumer owns this row. Claims then keep the row even if its entry
    /// was deleted, so that the key stays blocked until the consumer is done.
    pub(crate) fn holds_key(&self, row: PendingRow) -> bool {
        self.key_field().is_some() && !row.is_released()
    }

    /// Removes the queued entries up to `last`, and those in `others`.
    pub(crate) fn drop_queued(
        &mut self,
        last: EntryId,
        others: impl Iterator<Item = EntryId>,
    ) -> Option<FlowDebris> {
        let flow = self.flow.as_deref_mut()?;
        let debris = flow.drop_queued(EntryId::MIN..=last);
        let mut deferred = Vec::new();
        for id in others {
            deferred.extend(flow.deferred.contains(id).then_some(id));
            flow.retag(id, flow.tag_of(id).filter(|tag| tag.stage == Stage::Queued), None);
        }
        deferred.sort_unstable();
        flow.deferred.ids.remove_through(last);
        flow.deferred.remove(&deferred);
        self.drop_unused_flow();
        debris
    }

    /// See [`Flow::advance`].
    pub(crate) fn advance_flow(&mut self, now_ms: u64, limit: usize) {
        self.flow.iter_mut().for_each(|flow| flow.advance(now_ms, limit));
        self.drop_unused_flow();
    }

    pub(super) fn drop_unused_flow(&mut self) {
        self.flow.take_if(|flow| flow.is_unused());
    }

    /// Returns the group's flow control under `rules`, and creates it if necessary.
    pub(super) fn flow_under(&mut self, rules: Rules) -> &mut Flow {
        let flow = self.flow.get_or_insert_default();
        if rules.has(Rule::FairScheduler) {
            flow.convert();
        }
        flow
    }

    /// Replaces the group's limits and selection.
    ///
    /// A change of KEYFIELD discards all known ordering keys and priorities. A change of the selection applies only to
    /// the entries that are admitted later. `epoch` must differ from its value at any earlier change.
    pub(crate) fn set_limits(
        &mut self,
        (limits, selection): (Limits, Selection),
        (rules, epoch): (Rules, u64),
        now_ms: u64,
    ) -> Reconfigured {
        let flow = self.flow_under(rules);
        let is_indexed = limits.key_field.is_some() || selection.is_active();
        let forgets_keys = limits.key_field != flow.state.limits.key_field || is_indexed != flow.is_indexed();
        let changes_order = (limits.per_key == 1) != (flow.state.limits.per_key == 1);
        let redefines_lanes =
            forgets_keys || changes_order || selection.priority_field != flow.selection().priority_field;
        let old_index = if redefines_lanes { flow.forget_bookmarks() } else { None };
        let old = flow.selection();
        if forgets_keys
            || (&old.priority_field, &old.filter) != (&selection.priority_field, &selection.filter)
        {
            flow.state.epoch = epoch;
        }
        if limits.key_rate.window_ms < flow.state.limits.key_rate.window_ms && !forgets_keys {
            flow.cap_hashed_times(now_ms);
        }
        let done = match forgets_keys {
            true => self.forget_keys(limits, is_indexed, now_ms),
            false => Reconfigured { freed: Vec::new(), debris: flow.replace_limits(limits) },
        };
        if let Some(scheduler) = self.flow.as_mut().and_then(|flow| flow.scheduler.as_mut()) {
            scheduler.selection = selection;
        }
        self.advance_flow(now_ms, FORGOTTEN_MAX);
        Reconfigured { debris: old_index.or(done.debris), ..done }
    }

    /// Replaces the index by one with `limits`, in which the keys of all entries are unknown.
    fn forget_keys(&mut self, limits: Limits, is_indexed: bool, now_ms: u64) -> Reconfigured {
        let old = self.flow.take().unwrap_or_default();
        let dead =
            old.started.iter().filter(|row| Tag::decode(row[2]).is_some_and(|tag| tag.stage == Stage::Dead));
        let freed = dead.map(id_of).filter(|id| self.pending().get(*id).is_none()).collect();
        self.unpark_retries(now_ms);
        let rows = self.pending().iter().take_while(|_| is_indexed).map(|(id, row)| (id, stage_of(row)));
        let flow = self.flow.insert(Box::new(old.without_keys(&Vec::from_iter(rows))));
        flow.state.limits = limits;
        Reconfigured { freed, debris: Some(old.into_debris()) }
    }

    /// Pauses the group, or only the ordering key `name`. An `until_ms` of 0 resumes it instead, and the result then
    /// lists the dead-lettered entries that were blocking the key.
    pub(crate) fn set_pause(
        &mut self,
        name: Option<&[u8]>,
        until_ms: u64,
        rules: Rules,
        now_ms: u64,
    ) -> Vec<EntryId> {
        let (flow, mut freed) = (self.flow_under(rules), Vec::new());
        if name.is_none() {
            flow.state.paused_until_ms = until_ms;
            self.drop_unused_flow();
            return freed;
        }
        let number = flow.find_or_add_key(name, Level::DEFAULT, now_ms);
        flow.change_key(number, |key| key.paused_until_ms = until_ms);
        while let Some((id, dead)) =
            flow.gate(number).filter(|_| until_ms == 0).and_then(|gate| gate.first(Stage::Dead))
        {
            flow.retag(id, Some(dead), None);
            freed.push(id);
        }
        freed
    }
}
