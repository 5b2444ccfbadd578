//! A temporary set of numbers, for testing very many others against it.

use alloc::{vec, vec::Vec};

/// The most bits that the set uses for each of its numbers.
const BITS_PER_NUMBER: u64 = 256;

/// A bitmap over sorted numbers. If they are too far apart for it, bits are shared, and a hit is confirmed by a search.
pub(crate) struct NumberSet<'a> {
    numbers: &'a [u64],
    first: u64,
    span: u64,
    /// The number of bits less one. That number is a power of two.
    mask: u64,
    words: Vec<u64>,
}

impl<'a> NumberSet<'a> {
    /// `numbers` must ascend. Returns `None` if there are none.
    pub(crate) fn of(numbers: &'a [u64]) -> Option<Self> {
        let first = *numbers.first()?;
        let span = numbers.last()? - first;
        let mask = (span.min(numbers.len() as u64 * BITS_PER_NUMBER) + 1).next_power_of_two() - 1;
        let mut words = vec![0; (mask / 64 + 1) as usize];
        for bit in numbers.iter().map(|number| (number - first) & mask) {
            words[(bit / 64) as usize] |= 1 << (bit % 64);
        }
        Some(NumberSet { numbers, first, span, mask, words })
    }

    #[inline]
    pub(crate) fn contains(&self, number: u64) -> bool {
        let offset = number.wrapping_sub(self.first);
        let bit = offset & self.mask;
        let is_hit = (offset <= self.span) & (self.words[(bit / 64) as usize] >> (bit % 64) & 1 == 1);
        if self.span <= self.mask { is_hit } else { is_hit && self.numbers.binary_search(&number).is_ok() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_contains_exactly_its_numbers_however_far_apart_they_are() {
        for numbers in [&[7][..], &[3, 4, 70, 200], &[1, 5, 4000], &[9, u64::MAX]] {
            let set = NumberSet::of(numbers).unwrap();
            for number in (0..5000).chain([u64::MAX]) {
                assert_eq!(set.contains(number), numbers.contains(&number), "{number} in {numbers:?}");
            }
        }
    }
}
