//! What a client remembers of its writes across connections: where they went, and which got no reply.
//!
//! A write without a reply may still be on its way. Before the next write to the same slot, the client therefore revokes the
//! session of the connection that carried it. See ADR 0056.

use crate::SLOTS;
use crate::command::{Cmd, Unit};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use weir_resp::Value;

const WORD_BITS: u16 = u64::BITS as u16;
/// Stands for the users, functions and settings in a list of slots.
pub(crate) const METADATA: u16 = SLOTS;
/// The most revocations that are sent at once.
const REVOCATIONS_MAX: usize = 1024;

/// The ID of a connection's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Session(u128);

impl Session {
    /// Reads the reply to `CLIENT SESSION`. Servers without sessions reply with an error.
    pub(crate) fn from_reply(reply: &Value) -> Option<Session> {
        let Value::Bulk(digits) = reply else { return None };
        u128::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok().map(Session)
    }

    pub(crate) fn revoke(self, slot: u16) -> Cmd {
        let cmd = Cmd::read("CLIENT REVOKE").arg(format!("{:032x}", self.0));
        if slot == METADATA { cmd } else { cmd.int(slot) }
    }
}

/// Shared by all clones of a client, and by the thread of its workers.
pub(crate) struct Writes {
    /// One bit for each slot that was written to.
    slots: Vec<AtomicU64>,
    /// The slots and sessions of the writes that got no reply. A slot's entries go before its next write is sent.
    unanswered: Mutex<BTreeSet<(u16, Session)>>,
    has_unanswered: AtomicBool,
    /// Held while a call revokes sessions in all slots, so that concurrent calls do not repeat that work.
    pub(crate) revoking_all: tokio::sync::Mutex<()>,
}

impl Default for Writes {
    fn default() -> Writes {
        let slots = (0..SLOTS / WORD_BITS).map(|_| AtomicU64::new(0)).collect();
        Writes {
            slots,
            unanswered: Mutex::default(),
            has_unanswered: AtomicBool::new(false),
            revoking_all: Default::default(),
        }
    }
}

impl Writes {
    /// Records a write that is about to be sent. It counts as unanswered unless [`SentWrite::settle`] is called.
    pub(crate) fn begin<'a>(&'a self, slots: &'a [u16], session: Option<Session>) -> SentWrite<'a> {
        for slot in slots.iter().filter(|slot| **slot != METADATA) {
            let (word, bit) = (&self.slots[usize::from(slot / WORD_BITS)], 1 << (slot % WORD_BITS));
            if word.load(Ordering::Relaxed) & bit == 0 {
                word.fetch_or(bit, Ordering::Relaxed);
            }
        }
        SentWrite { writes: self, slots, session }
    }

    /// Records a command without keys that may write anywhere, such as `FLUSHALL`.
    pub(crate) fn note_unknown_slots(&self) {
        self.slots.iter().for_each(|word| word.store(u64::MAX, Ordering::Relaxed));
    }

    /// Returns the next revocations that must precede a write to `slots`.
    pub(crate) fn to_revoke(&self, slots: &[u16]) -> Vec<(u16, Session)> {
        if !self.has_unanswered.load(Ordering::Acquire) {
            return Vec::new();
        }
        let unanswered = self.unanswered.lock();
        let of_slot = |slot: &u16| unanswered.range((*slot, Session(0))..=(*slot, Session(u128::MAX)));
        slots.iter().flat_map(of_slot).take(REVOCATIONS_MAX).copied().collect()
    }

    pub(crate) fn revoked(&self, slot: u16, session: Session) {
        let mut unanswered = self.unanswered.lock();
        unanswered.remove(&(slot, session));
        self.has_unanswered.store(!unanswered.is_empty(), Ordering::Release);
    }

    /// Ranges that cover the slots that were written to, with at most one range for 64 slots.
    pub(crate) fn slot_ranges(&self) -> Vec<(u16, u16)> {
        let words =
            (0..).step_by(WORD_BITS.into()).zip(self.slots.iter().map(|word| word.load(Ordering::Relaxed)));
        let range = |(first, word): (u16, u64)| {
            (first + word.trailing_zeros() as u16, first + (WORD_BITS - 1) - word.leading_zeros() as u16)
        };
        words.filter(|(_, word)| *word != 0).map(range).collect()
    }
}

/// Makes a `WAIT` or `WAITAOF` cover the writes to the slots in `ranges`.
pub(crate) fn adopting(ranges: &[(u16, u16)], wait: Unit) -> Unit {
    if ranges.is_empty() {
        return wait;
    }
    let adopt = ranges.iter().fold(Cmd::read("CLIENT ADOPT"), |cmd, (first, last)| cmd.int(first).int(last));
    Unit { frame: [adopt.unit().frame, wait.frame].concat().into(), replies: wait.replies + 1, ..wait }
}

/// A write in flight.
pub(crate) struct SentWrite<'a> {
    writes: &'a Writes,
    slots: &'a [u16],
    session: Option<Session>,
}

impl SentWrite<'_> {
    /// The write cannot take effect later, because it has a definite reply or was never sent.
    pub(crate) fn settle(mut self) {
        self.session = None;
    }
}

impl Drop for SentWrite<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.session {
            let mut unanswered = self.writes.unanswered.lock();
            unanswered.extend(self.slots.iter().map(|slot| (*slot, session)));
            self.writes.has_unanswered.store(!unanswered.is_empty(), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unanswered_write_has_its_session_revoked_and_only_for_its_slot() {
        let (writes, session) = (Writes::default(), Session(7));
        writes.begin(&[5], Some(session)).settle();
        assert_eq!(writes.to_revoke(&[5]), []);
        drop(writes.begin(&[5, METADATA], Some(session)));
        assert_eq!(writes.to_revoke(&[4, 5, 6]), [(5, session)]);
        writes.revoked(5, session);
        assert_eq!(writes.to_revoke(&[5, METADATA]), [(METADATA, session)]);
    }

    #[test]
    fn ranges_cover_the_written_slots() {
        let writes = Writes::default();
        for slot in [3, 9, 64, SLOTS - 1] {
            writes.begin(&[slot], None).settle();
        }
        assert_eq!(writes.slot_ranges(), [(3, 9), (64, 64), (SLOTS - 1, SLOTS - 1)]);
    }
}
