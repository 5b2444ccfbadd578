//! SCAN, SSCAN, HSCAN and ZSCAN.
//!
//! Keys and members are returned in an order that depends only on their names. A cursor is a *position* in that
//! order, so it means the same on every node, whatever is added or removed between calls.

use crate::machine::Machine;
use crate::reply::{Reply, bulk, int};
use crate::values::Item;
use alloc::vec::Vec;
use weir_types::{SLOT_COUNT, key_slot};

/// The number of bits in a position that hold the hash of the name. The slot is above them.
const HASH_BITS: u32 = 48;
/// Each call visits a whole slot, so it returns at least one in this many of the slot's keys.
const SHARES: usize = 64;

/// The position of a key in the order of SCAN: its slot, followed by a hash of its name.
pub fn scan_position(key: &[u8]) -> u64 {
    (u64::from(key_slot(key).0) << HASH_BITS) | hash(key)
}

/// Low bits of a position that a short cursor omits.
const OMITTED_BITS: u32 = 16;

/// The cursor that the plain port returns for a position, rounded down. It has at most 14 digits, so that it survives
/// a conversion to a number and back in Lua and JavaScript.
pub fn short_cursor(position: u64) -> u64 {
    position >> OMITTED_BITS
}

/// The position of a [`short_cursor`]. A longer cursor is a position already.
pub fn cursor_position(cursor: u64) -> u64 {
    if cursor > short_cursor(u64::from(SLOT_COUNT) << HASH_BITS) { cursor } else { cursor << OMITTED_BITS }
}

/// Hashes a name to [`HASH_BITS`] bits.
fn hash(name: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    for byte in name {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    // The low bits of this hash are the weak ones.
    hash ^= hash >> 32;
    hash = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash >> (64 - HASH_BITS)
}

/// Returns the next cursor (0 at the end) and about `count` of `members`, starting at `cursor`.
///
/// A member that exists from the first call to the last is always returned. Each call examines all members, so it
/// returns at least a fixed share of them. As in Redis, a value that `is_compact` is returned in one call.
pub(crate) fn scan_members<'a, T>(
    members: impl Iterator<Item = (&'a [u8], T)>,
    cursor: u64,
    count: u64,
    is_compact: bool,
) -> (u64, Vec<(&'a [u8], T)>) {
    if is_compact {
        return (0, members.collect());
    }
    // Add 1, so that no member has position 0, which starts the scan.
    let placed = members.map(|(member, with)| (hash(member) + 1, member, with));
    let mut all = 0;
    let mut here: Vec<_> =
        placed.inspect(|_| all += 1).filter(|(position, ..)| *position >= cursor).collect();
    here.sort_unstable_by_key(|(position, ..)| *position);
    let wanted = usize::try_from(count).unwrap_or(usize::MAX).max(all / SHARES);
    // Members with the same position must be returned in the same call.
    let last = wanted.checked_sub(1).and_then(|last| here.get(last)).map_or(u64::MAX, |(last, ..)| *last);
    let taken = here.partition_point(|(position, ..)| *position <= last);
    let next = here.get(taken).map_or(0, |(position, ..)| *position);
    here.truncate(taken);
    (next, here.into_iter().map(|(_, member, with)| (member, with)).collect())
}

impl Machine {
    /// Returns the next cursor (0 at the end) and about `count` keys from `cursor` on, each followed by its type.
    /// Keys with the same position are returned together, and expired keys are omitted.
    pub(crate) fn scan(&self, now_ms: u64, cursor: u64, count: u64) -> Reply {
        let (next, items) = self.scan_items(now_ms, cursor, count, |position| position);
        let row = |item: &Item| [bulk(item.key()), Reply::Simple(item.type_name())];
        Reply::Array(core::iter::once(int(next)).chain(items.into_iter().flat_map(row)).collect())
    }

    /// The keys that a scan examines: each slot that it enters is sorted whole.
    pub(super) fn scan_steps(&self, cursor: u64, count: u64) -> u64 {
        /// More than this is a long read in any case.
        const ENOUGH: u64 = 1 << 13;
        let first = u16::try_from(cursor >> HASH_BITS).unwrap_or(SLOT_COUNT);
        let mut slots = self.keyspace.slots_from(first).map(|(_, keys)| keys.len() as u64);
        // The cursor may be at the end of the first slot, and the slot after the last key supplies the next cursor.
        let (start, mut passed) = (slots.next().unwrap_or(0), 0);
        while passed < count.min(ENOUGH)
            && let Some(keys) = slots.next()
        {
            passed += keys;
        }
        start + passed + slots.next().unwrap_or(0)
    }

    /// The next position and about `count` keys from the position `cursor` on. `round` coarsens the positions.
    pub(super) fn scan_items(
        &self,
        now_ms: u64,
        cursor: u64,
        count: u64,
        round: fn(u64) -> u64,
    ) -> (u64, Vec<&Item>) {
        let count = usize::try_from(count).unwrap_or(usize::MAX).max(1);
        let first = u16::try_from(cursor >> HASH_BITS).unwrap_or(SLOT_COUNT);
        let mut found: Vec<(u64, &Item)> = Vec::new();
        let mut next = 0;
        for (_, keys) in self.keyspace.slots_from(first) {
            let mut here: Vec<_> = keys
                .iter()
                .map(|(item, ())| (round(scan_position(item.key())), item))
                .filter(|(position, _)| *position >= cursor)
                .collect();
            if found.len() >= count {
                next = here.iter().map(|(position, ..)| *position).min().unwrap_or(0);
                if next > 0 {
                    break;
                }
                continue;
            }
            here.sort_unstable();
            let wanted = (count - found.len()).max(keys.len() / SHARES).min(here.len());
            let last = wanted.checked_sub(1).map_or(0, |last| here[last].0);
            let taken = here.partition_point(|(position, ..)| *position <= last);
            found.extend(here[..taken].iter().filter(|(_, item)| !item.is_due(now_ms)));
            if let Some((position, ..)) = here.get(taken) {
                next = *position;
                break;
            }
        }
        (next, found.into_iter().map(|(_, item)| item).collect())
    }
}
