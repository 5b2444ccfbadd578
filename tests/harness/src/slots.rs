//! Hash slots as the plain numbers that replies contain.

/// Number of hash slots in a cluster.
pub const SLOTS: u16 = weir_types::SLOT_COUNT;

/// The hash slot of a key.
pub fn slot_of(key: &[u8]) -> u16 {
    weir_types::key_slot(key).0
}
