//! The part of a full disk that is kept for finishing accepted work.

/// The space that remains on a full disk, apart from the headroom for snapshots.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskReserve {
    /// The size of the reserve.
    pub bytes: u64,
    /// The part that neither data nor admitted entries take. It exceeds `bytes` on a disk that is not full.
    pub left_bytes: u64,
}

impl DiskReserve {
    /// The use of the reserve is measured in this many parts. Nodes announce it in this unit, so it is permanent.
    pub const PARTS: u8 = 16;

    /// How many parts are used up.
    pub fn parts_used(self) -> u8 {
        let used = self.bytes.saturating_sub(self.left_bytes) * u64::from(Self::PARTS);
        used.checked_div(self.bytes).map_or(Self::PARTS, |parts| parts as u8)
    }

    /// By how much the state can grow until `parts` are used up. A byte counts twice, because a snapshot is written
    /// before its predecessor is deleted.
    pub fn room_bytes(self, parts: u8) -> u64 {
        let kept = self.bytes * u64::from(Self::PARTS - parts) / u64::from(Self::PARTS);
        self.left_bytes.saturating_sub(kept) / 2
    }
}
