//! Divides a group's memory for replayed entries among its ordering keys, so that blocked keys do not stop the others.

use super::{Budget, JOB_BYTES, Shortage};
use crate::machine::Machine;
use crate::stream::{Flow, Group};
use bytes::Bytes;
use weir_types::EntryId;

/// The most replayed entries that may run beside those of paused keys, once the share is used up.
const OVERTAKING_MAX: u64 = 32;
/// The most replayed entries that one decision examines.
const EXAMINED_MAX: u64 = 16_384;

/// One XGROUP REPLAY, and the memory that is available for it.
pub(super) struct ReplayRequest<'a> {
    group: &'a Group,
    id: EntryId,
    fields: &'a [Bytes],
    pub(super) bytes: u64,
    /// What earlier writes may still add.
    unapplied_bytes: u64,
    free_bytes: u64,
    /// What the group's replayed entries may take even if nothing is free.
    share_bytes: u64,
    /// Whether a group's only replayed entry may be larger than that.
    may_exceed_share: bool,
}

/// The group's replayed entries, as they concern one request.
struct Replayed {
    /// Those whose keys are not paused.
    open: u64,
    open_bytes: u64,
    /// Whether any has the request's key.
    has_own_key: bool,
    /// Whether another key is ahead in collecting its dead letters.
    has_other_collector: bool,
}

impl Budget {
    /// Finds the memory for a replay that has `weight` bytes in the log.
    pub(super) fn replay_request<'a>(
        &self,
        machine: &Machine,
        group: &'a Group,
        (id, fields): (EntryId, &'a [Bytes]),
        weight: usize,
        unapplied_bytes: u64,
    ) -> ReplayRequest<'a> {
        let bytes = weight as u64 + JOB_BYTES;
        let of_node = self.replayed_elsewhere + machine.bookkeeping().replayed_bytes;
        let of_others = of_node.saturating_sub(group.payload_bytes());
        // Few groups replay at once, so one may borrow from the shares of the others. It leaves as much as it takes.
        let borrowed = (self.pool_size() / 4).saturating_sub(of_others / 2).min(self.spare_bytes(machine));
        let fills_node = self.room(machine).is_some_and(|room| room <= bytes);
        let fits_reserve =
            self.memory.used_bytes(machine) + bytes <= self.memory.bytes_max.saturating_add(3 * self.part());
        ReplayRequest {
            group,
            id,
            fields,
            bytes,
            unapplied_bytes,
            free_bytes: self.free_bytes(machine),
            share_bytes: borrowed.max(self.share() / 4),
            may_exceed_share: of_others < self.part() || fits_reserve && !fills_node,
        }
    }
}

impl ReplayRequest<'_> {
    pub(super) fn shortage(&self) -> Option<Shortage> {
        let count = self.group.payloads().len();
        let held = self.group.payload_bytes() + count * JOB_BYTES;
        if held + self.unapplied_bytes == 0 && self.may_exceed_share {
            return None;
        }
        let flow = self.group.flow();
        let spare = match flow.and_then(|flow| flow.load_of_key(self.fields)) {
            // The key runs only once all its letters are back, so keys with fewer letters left must still find room.
            Some(key) if flow.is_some_and(|flow| flow.awaits_replay(self.id)) => {
                (held + self.bytes).saturating_mul(key.dead.saturating_sub(1))
            }
            // A key leaves as much room as it holds.
            Some(key) => self.bytes * key.pending.min(count),
            None => 0,
        };
        let room = self.free_bytes.max(self.share_bytes.saturating_sub(held));
        let shortage = match room.checked_sub(self.unapplied_bytes + self.bytes) {
            None => Shortage::Replays,
            Some(left) if left < spare => Shortage::KeyReplays,
            Some(_) => return None,
        };
        match flow.filter(|flow| flow.stats().paused_keys > 0) {
            Some(flow) => self.beside_paused_keys(flow, shortage),
            None => Some(shortage),
        }
    }

    /// Reconsiders a shortage, because no worker frees the room that paused keys hold.
    fn beside_paused_keys(&self, flow: &Flow, shortage: Shortage) -> Option<Shortage> {
        let own = flow.load_of_key(self.fields);
        let replayed = if self.group.payloads().len() <= EXAMINED_MAX {
            self.examine(flow)
        } else {
            self.estimate(flow)
        };
        let open_bytes = self.unapplied_bytes + replayed.open_bytes;
        if replayed.open > OVERTAKING_MAX
            || (open_bytes > 0 || !self.may_exceed_share) && open_bytes + self.bytes > self.share_bytes
        {
            return Some(shortage);
        }
        let may_overtake = match own {
            None => true,
            Some(key) if key.has_pause => false,
            // One key at a time collects its letters.
            Some(key) if flow.awaits_replay(self.id) => key.dead == 1 || !replayed.has_other_collector,
            // A second entry would be stuck too, if the first one died and paused the key.
            Some(key) => key.dead == 0 && !replayed.has_own_key,
        };
        (!may_overtake).then_some(Shortage::KeyReplays)
    }

    /// Visits the replayed entries, until too many of them are open.
    fn examine(&self, flow: &Flow) -> Replayed {
        let own = flow.load_of_key(self.fields);
        let (mut open, mut open_bytes) = (0, 0);
        let (mut has_own_key, mut collector) = (false, None);
        for (id, bytes) in self.group.payloads().sizes() {
            let key = flow.load_of_entry(id);
            has_own_key |= key == own;
            match key {
                _ if open > OVERTAKING_MAX => break,
                Some(key) if key.has_pause => {}
                Some(key) if key.dead > 0 => collector = collector.or(Some(key)),
                _ => (open, open_bytes) = (open + 1, open_bytes + bytes + JOB_BYTES),
            }
        }
        Replayed {
            open,
            open_bytes,
            has_own_key,
            has_other_collector: collector.is_some() && collector != own,
        }
    }

    /// Takes constant time, because it assumes that replays have the request's size, and that paused keys hold only replays.
    fn estimate(&self, flow: &Flow) -> Replayed {
        let open = self.group.payloads().len().saturating_sub(flow.paused_pending());
        let has_own_key = flow.load_of_key(self.fields).is_some_and(|key| key.pending > 0);
        Replayed {
            open,
            open_bytes: open * self.bytes,
            has_own_key,
            has_other_collector: !has_own_key && flow.awaits_letters(),
        }
    }
}
