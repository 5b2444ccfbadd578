//! Divides a table among records of bounded size.

use alloc::vec::Vec;

/// The most keys or rows in a record.
const ELEMENTS_MAX: usize = 256;

pub(super) fn batch<T>(elements: &mut dyn Iterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(elements.take(ELEMENTS_MAX))).filter(|batch| !batch.is_empty())
}
