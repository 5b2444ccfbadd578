//! The order of deliveries at format level 7: retries go first, and a new key counts as served ten seconds ago.

use super::flow::{Key, PARKED, TURNS_PER_MS, Turn};
use super::{Group, Id};

pub(super) fn first_turn(now: u64) -> Turn {
    (now - 10_000) * TURNS_PER_MS
}

impl Group {
    /// The entry that a key can start, after its rank.
    fn next_of(&self, key: &Key) -> Option<(usize, Id)> {
        let (in_flight, others) = self.pending_of(key);
        let retry = others.iter().find(|id| self.pending[id].at == PARKED).filter(|id| self.may_retry(**id));
        let new = self.flow.of(key, &self.flow.queued).first().copied().filter(|_| self.has_room(key));
        retry.map(|id| (0, *id)).or_else(|| Some((1 + in_flight.len(), new?)))
    }

    /// The next parked retry or queued entry. At any level, a group that is no longer indexed goes by ID.
    pub(super) fn next_queued(&self) -> Option<Id> {
        let ready = self.flow.keys.iter().filter_map(|(key, state)| {
            self.next_of(key).map(|(rank, id)| (rank, state.lanes[&3].turn, state.born, id))
        });
        let id = if self.is_keyed() { ready.min()?.3 } else { *self.flow.queued.first()? };
        self.may_start(id).then_some(id)
    }
}
