//! Mapping keys to hash slots.

/// The number of hash slots in a cluster.
pub const SLOTS: u16 = weir_types::SLOT_COUNT;

/// Returns the hash slot of a key, in the range `0..16384`.
///
/// The slot is the CRC16 of the key modulo [`SLOTS`]. If the key contains a non-empty *hash tag* in
/// braces, only the tag is hashed. All keys in a command must be in the same slot, so give related
/// keys the same tag.
///
/// # Examples
///
/// ```
/// use weir_client::key_slot;
/// assert_eq!(key_slot("123456789"), 0x31c3);
/// assert_eq!(key_slot("{orders}:1"), key_slot("orders"));
/// assert_ne!(key_slot("orders:1"), key_slot("orders:2"));
/// ```
pub fn key_slot(key: impl AsRef<[u8]>) -> u16 {
    weir_types::key_slot(key.as_ref()).0
}
