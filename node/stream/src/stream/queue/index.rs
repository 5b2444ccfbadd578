//! An index with totals and due times over a stream's groups, so that no command has to visit all groups.

mod validate;

use crate::containers::CowMap;
use crate::stream::{EntryStore, Group, Stream};
use alloc::sync::Arc;
use bytes::Bytes;
use smallvec::SmallVec;
use weir_types::EntryId;

/// What the index holds about one group with a policy or flow control.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GroupFacts {
    has_policy: bool,
    is_bounded: bool,
    has_quota: bool,
    pending: u64,
    has_letters: bool,
    waiting: u64,
    exhausted: u64,
    sweep_ms: Option<u64>,
    flow: FlowFacts,
    job_bytes: u64,
    replayed_bytes: u64,
}

/// The facts about a group's flow control. A group without any has the default value.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct FlowFacts {
    bytes: u64,
    /// The group's cursor, if it is indexed.
    cursor: Option<EntryId>,
    /// Whether the group is indexed, or still has queued entries.
    has_index: bool,
    needs_fields: bool,
    has_quota: bool,
    has_filter: bool,
    is_level7: bool,
}

/// A set of groups.
type Names = CowMap<Bytes, ()>;

#[derive(Clone, Default)]
pub(crate) struct GroupIndex {
    /// The number of groups with a policy.
    pub(crate) policies: u64,
    /// The number of groups with MAXPENDING or a quota.
    pub(crate) bounded: u64,
    /// The number of groups with a quota.
    pub(super) quotas: u64,
    /// The pending entries of the groups with a policy.
    pub(super) pending: u64,
    pub(crate) waiting: u64,
    pub(crate) exhausted: u64,
    /// The name of each group that will need a sweep, ordered by the time of that sweep.
    pub(super) sweeps: CowMap<(u64, Bytes), ()>,
    /// Groups with exhausted entries and a dead-letter stream.
    pub(crate) letters: Names,
    /// The groups with flow control.
    pub(crate) flows: Names,
    pub(super) flow_bytes: u64,
    /// The memory of receipts, error texts and held payloads.
    pub(crate) job_bytes: u64,
    /// The part of that in held payloads.
    pub(super) replayed_bytes: u64,
    /// The groups that are indexed, or still have queued entries.
    indexes: Names,
    /// The cursors of the indexed groups, with the number of groups at each.
    pub(super) cursors: CowMap<EntryId, u64>,
    /// The number of groups that have deferred entries, or entries with an unknown key.
    with_unknown_keys: u64,
    /// The number of groups with flow control and a quota.
    flow_quotas: u64,
    /// The number of groups with a filter.
    pub(super) filters: u64,
    /// The number of groups whose flow control follows the rules of format level 7.
    at_level7: u64,
}

impl Group {
    pub(crate) fn facts(&self) -> GroupFacts {
        let sweep_ms = self.flow.as_ref().and_then(|flow| flow.next_sweep_ms());
        let sweep_ms = sweep_ms.into_iter().chain(self.next_receipt_sweep_ms()).min();
        let job_bytes = self.jobs.as_ref().map_or(0, |jobs| jobs.memory_bytes());
        let replayed_bytes = self.payload_bytes();
        let flow = self.flow.as_ref().map_or_else(FlowFacts::default, |flow| FlowFacts {
            bytes: flow.memory_bytes(),
            cursor: flow.is_indexed().then_some(self.last_delivered_id),
            has_index: !self.reads_at_cursor(),
            needs_fields: flow.needs_fields(),
            has_quota: self.quota().is_some(),
            has_filter: self.has_filter(),
            is_level7: flow.is_level7(),
        });
        let (Some(policy), Some(stats)) = (self.policy(), self.policy_stats()) else {
            return GroupFacts { flow, sweep_ms, job_bytes, replayed_bytes, ..GroupFacts::default() };
        };
        GroupFacts {
            has_policy: true,
            is_bounded: policy.max_pending > 0 || self.quota().is_some(),
            has_quota: self.quota().is_some(),
            pending: self.pending().len(),
            has_letters: stats.exhausted > 0 && policy.dead_letter.is_some(),
            waiting: stats.waiting,
            exhausted: stats.exhausted,
            sweep_ms: [sweep_ms, self.next_timeout_ms(), self.next_consumer_check_ms()]
                .into_iter()
                .flatten()
                .min(),
            flow,
            job_bytes,
            replayed_bytes,
        }
    }
}

impl Stream {
    /// Updates the index after a group was added, changed or removed.
    pub(crate) fn reindex_group(&mut self, name: &[u8], before: GroupFacts, after: GroupFacts) {
        if before == after {
            return;
        }
        let index = &mut self.delivery_mut().groups;
        index.policies = index.policies + u64::from(after.has_policy) - u64::from(before.has_policy);
        index.bounded = index.bounded + u64::from(after.is_bounded) - u64::from(before.is_bounded);
        index.quotas = index.quotas + u64::from(after.has_quota) - u64::from(before.has_quota);
        index.pending = index.pending + after.pending - before.pending;
        index.waiting = index.waiting + after.waiting - before.waiting;
        index.exhausted = index.exhausted + after.exhausted - before.exhausted;
        index.job_bytes = index.job_bytes + after.job_bytes - before.job_bytes;
        index.replayed_bytes = index.replayed_bytes + after.replayed_bytes - before.replayed_bytes;
        if before.sweep_ms != after.sweep_ms {
            let name = Bytes::copy_from_slice(name);
            before.sweep_ms.map(|at_ms| index.sweeps.remove(&(at_ms, name.clone())));
            after.sweep_ms.map(|at_ms| index.sweeps.insert((at_ms, name), ()));
        }
        update_names(&mut index.letters, name, before.has_letters, after.has_letters);
        if before.flow != after.flow {
            index.update_flow(name, before.flow, after.flow);
        }
    }

    /// The memory of the flow control of all groups.
    pub(crate) fn flow_bytes(&self) -> u64 {
        self.delivery.as_ref().map_or(0, |delivery| delivery.groups.flow_bytes)
    }

    /// The number of [`Stream::index_groups`].
    pub(crate) fn index_count(&self) -> u64 {
        self.delivery.as_ref().map_or(0, |delivery| delivery.groups.indexes.len() as u64)
    }

    /// Whether any group has entries whose fields the leader must read.
    pub(crate) fn needs_admission(&self) -> bool {
        self.delivery.as_ref().is_some_and(|delivery| {
            let slowest = delivery.groups.cursors.first();
            delivery.groups.with_unknown_keys > 0
                || slowest.is_some_and(|(cursor, _)| self.entries.has_more_after(*cursor, 0))
        })
    }

    /// Whether the flow control of any group follows the rules of format level 7.
    pub(crate) fn has_level7_flows(&self) -> bool {
        self.delivery.as_ref().is_some_and(|delivery| delivery.groups.at_level7 > 0)
    }

    /// The groups with flow control.
    pub(crate) fn flow_groups(&self) -> impl Iterator<Item = (&Bytes, &Group)> {
        self.groups_in(|index| &index.flows)
    }

    /// The groups that are indexed, or still have queued entries.
    pub(crate) fn index_groups(&self) -> impl Iterator<Item = (&Bytes, &Group)> {
        self.groups_in(|index| &index.indexes)
    }

    /// Changes those of [`Stream::flow_groups`] that `select` accepts.
    pub(crate) fn change_flows(
        &mut self,
        select: impl Fn(&Group) -> bool,
        change: impl FnMut(&EntryStore, &mut Group),
    ) {
        self.change_groups_in(|index| &index.flows, select, change)
    }

    /// Changes those of [`Stream::index_groups`] that `select` accepts.
    pub(crate) fn change_indexes(
        &mut self,
        select: impl Fn(&Group) -> bool,
        change: impl FnMut(&EntryStore, &mut Group),
    ) {
        self.change_groups_in(|index| &index.indexes, select, change)
    }

    /// A shortcut for appends. If all indexed groups are at the cursor `from`, know all their keys and have no quota,
    /// calls `admit` on each and returns `true`.
    ///
    /// `admit` must move the cursor to `to`, and change no fact but the group's memory.
    pub(super) fn advance_current_indexes(
        &mut self,
        from: EntryId,
        to: EntryId,
        admit: impl Fn(&EntryStore, &mut Group),
    ) -> bool {
        let Some(delivery) = &mut self.delivery else { return true };
        let GroupIndex { cursors, indexes, with_unknown_keys, flow_quotas, .. } = &delivery.groups;
        if cursors.is_empty() {
            return true;
        } else if with_unknown_keys + flow_quotas > 0
            || cursors.first() != Some((&from, &(indexes.len() as u64)))
        {
            return false;
        }
        let index = &mut Arc::make_mut(delivery).groups;
        let bytes = |group: &Group| group.flow.as_ref().map_or(0, |flow| flow.memory_bytes());
        for (name, ()) in index.indexes.iter() {
            let Some(group) = self.groups.get_mut(name).map(Arc::make_mut) else { continue };
            index.flow_bytes -= bytes(group);
            admit(&self.entries, group);
            index.flow_bytes += bytes(group);
        }
        // This is the map's only key, so changing it keeps the order.
        index.cursors.get_pair_mut(&from).map(|(cursor, _)| *cursor = to).is_some()
    }

    fn groups_in(&self, names: fn(&GroupIndex) -> &Names) -> impl Iterator<Item = (&Bytes, &Group)> {
        let names = self.delivery.iter().flat_map(move |delivery| names(&delivery.groups).iter());
        names.filter_map(|(name, ())| Some((name, &**self.groups.get(name)?)))
    }

    fn change_groups_in(
        &mut self,
        names: fn(&GroupIndex) -> &Names,
        select: impl Fn(&Group) -> bool,
        mut change: impl FnMut(&EntryStore, &mut Group),
    ) {
        let selected = self.groups_in(names).filter(|(_, group)| select(group)).map(|(name, _)| name.clone());
        for name in SmallVec::<Bytes, 2>::from_iter(selected) {
            self.change_group(&name, &mut change);
        }
    }
}

impl GroupIndex {
    fn update_flow(&mut self, name: &[u8], before: FlowFacts, after: FlowFacts) {
        let recount = |count: &mut u64, before: bool, after: bool| {
            *count = *count + u64::from(after) - u64::from(before)
        };
        self.flow_bytes = self.flow_bytes + after.bytes - before.bytes;
        update_names(&mut self.flows, name, before.bytes > 0, after.bytes > 0);
        update_names(&mut self.indexes, name, before.has_index, after.has_index);
        recount(&mut self.with_unknown_keys, before.needs_fields, after.needs_fields);
        recount(&mut self.flow_quotas, before.has_quota, after.has_quota);
        recount(&mut self.filters, before.has_filter, after.has_filter);
        recount(&mut self.at_level7, before.is_level7, after.is_level7);
        if before.cursor == after.cursor {
            return;
        }
        if let Some(cursor) = after.cursor {
            self.cursors.insert(cursor, 1 + self.cursors.get(&cursor).unwrap_or(&0));
        }
        if let Some(cursor) = before.cursor {
            match self.cursors.get_mut(&cursor) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = self.cursors.remove(&cursor),
            }
        }
    }
}

/// Adds a group to a set or removes it, if its membership has changed from `before` to `after`.
fn update_names(names: &mut Names, name: &[u8], before: bool, after: bool) {
    match (before, after) {
        (false, true) => _ = names.insert(Bytes::copy_from_slice(name), ()),
        (true, false) => _ = names.remove(name),
        _ => {}
    }
}
