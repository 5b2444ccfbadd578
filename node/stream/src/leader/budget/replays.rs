//! Divides a group's memory for replayed entries among its ordering keys, so that blocked keys do not stop the others.

use super::{JOB_BYTES, Shortage};
use crate::stream::{Flow, Group};
use bytes::Bytes;
use weir_types::EntryId;

/// The most replayed entries that may run beside those of paused keys, once the share is used up.
const OVERTAKING_MAX: u64 = 32;
/// The most replayed entries that one decision examines. In a group with more, none overtakes.
const EXAMINED_MAX: u64 = 16_384;

/// One XGROUP REPLAY, and the memory that is available for it.
pub(super) struct ReplayRequest<'a> {
    pub(super) group: &'a Group,
    pub(super) id: EntryId,
    pub(super) fields: &'a [Bytes],
    pub(super) bytes: u64,
    /// What earlier writes may still add.
    pub(super) unapplied_bytes: u64,
    pub(super) free_bytes: u64,
    /// What the group's replayed entries may take even if nothing is free.
    pub(super) share_bytes: u64,
}

impl ReplayRequest<'_> {
    pub(super) fn shortage(&self) -> Option<Shortage> {
        let count = self.group.payloads().len();
        let held = self.group.payload_bytes() + count * JOB_BYTES;
        if held + self.unapplied_bytes == 0 {
            return None;
        }
        let flow = self.group.flow.as_deref();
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
        match flow.filter(|flow| flow.stats().paused_keys > 0 && count <= EXAMINED_MAX) {
            Some(flow) => self.beside_paused_keys(flow, shortage),
            None => Some(shortage),
        }
    }

    /// Reconsiders a shortage, because no worker frees the room that paused keys hold.
    fn beside_paused_keys(&self, flow: &Flow, shortage: Shortage) -> Option<Shortage> {
        let own = flow.load_of_key(self.fields);
        let (mut open, mut open_bytes) = (0, self.unapplied_bytes);
        let (mut holds_any, mut first_incomplete) = (false, None);
        for (id, bytes) in self.group.payloads().sizes() {
            let key = flow.load_of_entry(id);
            holds_any |= key == own;
            match key {
                Some(key) if key.has_pause => {}
                Some(key) if key.dead > 0 => first_incomplete = first_incomplete.or(Some(key)),
                _ if open == OVERTAKING_MAX => return Some(shortage),
                _ => (open, open_bytes) = (open + 1, open_bytes + bytes + JOB_BYTES),
            }
        }
        if open_bytes > 0 && open_bytes + self.bytes > self.share_bytes {
            return Some(shortage);
        }
        let may_overtake = match own {
            None => true,
            Some(key) if key.has_pause => false,
            // One key at a time collects its letters.
            Some(key) if flow.awaits_replay(self.id) => {
                key.dead == 1 || first_incomplete.is_none_or(|first| first == key)
            }
            // A second entry would be stuck too, if the first one died and paused the key.
            Some(key) => key.dead == 0 && !holds_any,
        };
        (!may_overtake).then_some(Shortage::KeyReplays)
    }
}
