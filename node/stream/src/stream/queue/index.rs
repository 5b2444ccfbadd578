//! An index with totals and due times over a stream's groups, so that no command has to visit all groups.

use crate::containers::CowMap;
use crate::stream::{Group, Stream};
use alloc::vec::Vec;
use bytes::Bytes;

/// What the index holds about one group with a policy or flow control.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GroupFacts {
    has_policy: bool,
    is_bounded: bool,
    has_letters: bool,
    waiting: u64,
    exhausted: u64,
    sweep_ms: Option<u64>,
    /// The memory of the group's flow control, or 0 if it has none.
    flow_bytes: u64,
}

#[derive(Clone, Default)]
pub(crate) struct GroupIndex {
    /// The number of groups with a policy.
    pub(crate) policies: u64,
    /// The number of groups with MAXPENDING.
    pub(crate) bounded: u64,
    pub(crate) waiting: u64,
    pub(crate) exhausted: u64,
    /// The name of each group that will need a sweep, ordered by the time of that sweep.
    pub(super) sweeps: CowMap<(u64, Bytes), ()>,
    /// Groups with exhausted entries and a dead-letter stream.
    pub(crate) letters: CowMap<Bytes, ()>,
    /// The sorted names of the groups with flow control.
    pub(crate) flows: Vec<Bytes>,
    pub(super) flow_bytes: u64,
}

impl Group {
    pub(crate) fn facts(&self) -> GroupFacts {
        let (flow_bytes, sweep_ms) =
            self.flow.as_ref().map_or((0, None), |flow| (flow.memory_bytes(), flow.next_sweep_ms()));
        let (Some(policy), Some(stats)) = (self.policy(), self.policy_stats()) else {
            return GroupFacts { flow_bytes, sweep_ms, ..GroupFacts::default() };
        };
        GroupFacts {
            has_policy: true,
            is_bounded: policy.max_pending > 0,
            has_letters: stats.exhausted > 0 && policy.dead_letter.is_some(),
            waiting: stats.waiting,
            exhausted: stats.exhausted,
            sweep_ms: [sweep_ms, self.next_timeout_ms(), self.next_consumer_check_ms()]
                .into_iter()
                .flatten()
                .min(),
            flow_bytes,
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
        index.waiting = index.waiting + after.waiting - before.waiting;
        index.exhausted = index.exhausted + after.exhausted - before.exhausted;
        if before.sweep_ms != after.sweep_ms {
            let name = Bytes::copy_from_slice(name);
            before.sweep_ms.map(|at_ms| index.sweeps.remove(&(at_ms, name.clone())));
            after.sweep_ms.map(|at_ms| index.sweeps.insert((at_ms, name), ()));
        }
        index.flow_bytes = index.flow_bytes + after.flow_bytes - before.flow_bytes;
        match (index.flows.binary_search_by(|known| known[..].cmp(name)), after.flow_bytes) {
            (Ok(at), 0) => _ = index.flows.remove(at),
            (Err(at), 1..) => index.flows.insert(at, Bytes::copy_from_slice(name)),
            _ => {}
        }
        match (before.has_letters, after.has_letters) {
            (false, true) => _ = index.letters.insert(Bytes::copy_from_slice(name), ()),
            (true, false) => _ = index.letters.remove(name),
            _ => {}
        }
    }
}
