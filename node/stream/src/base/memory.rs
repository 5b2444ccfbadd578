//! What things take of the allocator. Estimates have to follow from what is stored alone, so that all replicas tell the same.

use alloc::sync::Arc;
use core::mem::size_of;

/// What an allocation of `len` bytes takes: jemalloc has four sizes to each doubling, 16 bytes apart at least (its manual,
/// "Size classes").
pub(crate) const fn allocated(len: usize) -> u64 {
    let step = len.next_power_of_two() / 8;
    len.next_multiple_of(if step > 16 { step } else { 16 }) as u64
}

/// What a value of type `T` takes behind an [`Arc`], which has two counters.
pub(crate) const fn struct_bytes<T>() -> u64 {
    allocated(size_of::<Arc<T>>() * 2 + size_of::<T>())
}

/// These bytes, one after the other, in one allocation.
pub(crate) fn joined(parts: &[&[u8]]) -> Arc<[u8]> {
    let len = parts.iter().map(|part| part.len()).sum();
    let mut all: Arc<[u8]> = core::iter::repeat_n(0, len).collect();
    if let Some(bytes) = Arc::get_mut(&mut all) {
        fill(bytes, parts);
    }
    all
}

/// Puts these bytes one after the other from the start on.
pub(crate) fn fill(mut bytes: &mut [u8], parts: &[&[u8]]) {
    for part in parts {
        let (here, rest) = bytes.split_at_mut(part.len());
        here.copy_from_slice(part);
        bytes = rest;
    }
}
