//! Helpers to estimate allocation sizes. An estimate may depend only on the stored data, so that all replicas report
//! the same.

use alloc::sync::Arc;
use core::mem::size_of;

/// The memory that an allocation of `len` bytes uses. jemalloc has four size classes per doubling, at least 16 bytes
/// apart (see "Size classes" in its manual).
pub(crate) const fn allocated(len: usize) -> u64 {
    let step = len.next_power_of_two() / 8;
    len.next_multiple_of(if step > 16 { step } else { 16 }) as u64
}

/// The memory that a `T` uses in an [`Arc`], including the two reference counts.
pub(crate) const fn struct_bytes<T>() -> u64 {
    allocated(size_of::<Arc<T>>() * 2 + size_of::<T>())
}

/// Concatenates `parts` into one allocation.
pub(crate) fn joined(parts: &[&[u8]]) -> Arc<[u8]> {
    let len = parts.iter().map(|part| part.len()).sum();
    let mut all: Arc<[u8]> = core::iter::repeat_n(0, len).collect();
    if let Some(bytes) = Arc::get_mut(&mut all) {
        fill(bytes, parts);
    }
    all
}

/// Copies `parts`, one after the other, to the start of `bytes`.
pub(crate) fn fill(mut bytes: &mut [u8], parts: &[&[u8]]) {
    for part in parts {
        let (here, rest) = bytes.split_at_mut(part.len());
        here.copy_from_slice(part);
        bytes = rest;
    }
}
