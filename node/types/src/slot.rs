//! Hash slots: CRC16/XMODEM of the key or of its hash tag, modulo 16384 (Redis cluster specification).

use serde::{Deserialize, Serialize};

/// Number of hash slots in a cluster.
pub const SLOT_COUNT: u16 = 16384;

/// A hash slot, `0..16384`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slot(pub u16);

/// An inclusive range of slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotRange {
    /// First slot of the range.
    pub first: Slot,
    /// Last slot of the range.
    pub last: Slot,
}

impl SlotRange {
    /// Returns `true` if `slot` is in the range.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.first <= slot && slot <= self.last
    }
}

/// Returns the slot of `key`. Only its [`hash_tag`] is hashed.
#[inline]
pub fn key_slot(key: &[u8]) -> Slot {
    Slot(crc16::State::<crc16::XMODEM>::calculate(hash_tag(key)) % SLOT_COUNT)
}

/// Returns the part of `key` that determines its slot.
///
/// This is the text between the first `{` and the next `}`, or the whole key if that text is missing or empty.
#[inline]
pub fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = key.iter().position(|&b| b == b'{') else { return key };
    let rest = &key[open + 1..];
    match rest.iter().position(|&b| b == b'}') {
        Some(len) if len > 0 => &rest[..len],
        _ => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_stored_as_two_varints() {
        let range = SlotRange { first: Slot(1), last: Slot(16383) };
        assert_eq!(postcard::to_vec(&range).unwrap(), [0x01, 0xff, 0x7f]);
    }

    #[test]
    fn slots_follow_the_cluster_specification() {
        assert_eq!(key_slot(b"123456789"), Slot(0x31C3));
        assert_eq!(key_slot(b"foo"), Slot(12182));
        assert_eq!(key_slot(b"{user1000}.following"), key_slot(b"{user1000}.followers"));
        assert_eq!(
            key_slot(b"foo{}{bar}"),
            Slot(crc16::State::<crc16::XMODEM>::calculate(b"foo{}{bar}") % SLOT_COUNT)
        );
        assert_eq!(key_slot(b"foo{{bar}}zap"), key_slot(b"{bar"));
        assert_eq!(key_slot(b"foo{bar}{zap}"), key_slot(b"bar"));
    }
}
