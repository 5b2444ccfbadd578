//! Bit arithmetic on byte strings. Bits past the end of a string read as zero.

use super::StringView;
use crate::command::{BitField, BitOperation, BitRange, Overflow};
use alloc::{borrow::Cow, vec, vec::Vec};
use core::ops::{Range, RangeInclusive};

/// Strings are scanned in parts of this many bits, because a part with a changed page has to be copied.
const PART_BITS: u64 = 8 * (16 << 10);

impl BitField {
    /// The single bit at `offset`.
    pub(crate) fn bit(offset: u32) -> BitField {
        BitField { offset, width: 1, signed: false }
    }

    /// The positions of the up to nine bytes that hold it.
    pub(crate) fn bytes(self) -> Range<usize> {
        self.offset as usize / 8..self.end_byte() as usize
    }

    /// The number of bits after it in its last byte.
    fn shift(self) -> u64 {
        self.end_byte() * 8 - u64::from(self.offset) - u64::from(self.width)
    }

    fn window(self, byte_at: impl Fn(usize) -> u8) -> i128 {
        self.bytes().fold(0, |window, at| window << 8 | i128::from(byte_at(at)))
    }

    fn mask(self) -> i128 {
        (1 << self.width) - 1
    }

    fn min(self) -> i128 {
        if self.signed { -((1 << self.width) >> 1) } else { 0 }
    }

    fn wrap(self, value: i128) -> i64 {
        (((value - self.min()) & self.mask()) + self.min()) as i64
    }

    pub(crate) fn read(self, byte_at: impl Fn(usize) -> u8) -> i64 {
        self.wrap(self.window(byte_at) >> self.shift())
    }

    /// The positions and contents of its bytes once it holds `value`.
    pub(crate) fn write(
        self,
        value: i64,
        byte_at: &dyn Fn(usize) -> u8,
    ) -> impl Iterator<Item = (usize, u8)> + use<> {
        let others = self.window(byte_at) & !(self.mask() << self.shift());
        let window = others | (i128::from(value) & self.mask()) << self.shift();
        self.bytes().rev().zip(window.to_le_bytes())
    }

    /// The value to store for `value`, or `None` if it does not fit and `overflow` says to fail.
    pub(crate) fn fit(self, value: i128, overflow: Overflow) -> Option<i64> {
        let nearest = value.clamp(self.min(), self.min() + self.mask());
        match overflow {
            Overflow::Wrap => Some(self.wrap(value)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == value).then_some(nearest as i64),
        }
    }
}

impl BitRange {
    /// The bits that it covers in a string of `len` bytes, or `None` if there are none.
    pub(crate) fn resolve(self, len: usize) -> Option<RangeInclusive<u64>> {
        let unit_bits = if self.in_bits { 1 } else { 8 };
        let units = len as i64 * 8 / unit_bits;
        let absolute = |at: i64| if at < 0 { (at + units).max(0) } else { at };
        let (start, end) = (absolute(self.start), absolute(self.end.unwrap_or(-1)).min(units - 1));
        (start <= end).then(|| (start * unit_bits) as u64..=((end + 1) * unit_bits - 1) as u64)
    }
}

/// The bytes that hold `range`, and the masks of the bits outside it in the first and the last of them.
fn covering<'a>(string: StringView<'a>, range: &RangeInclusive<u64>) -> (Cow<'a, [u8]>, u8, u8) {
    let bytes = string.range((range.start() / 8) as usize..(range.end() / 8) as usize + 1);
    (bytes, !(0xff >> (range.start() % 8)), 0x7f >> (range.end() % 8))
}

fn parts(range: RangeInclusive<u64>) -> impl Iterator<Item = RangeInclusive<u64>> {
    let last = *range.end();
    range.step_by(PART_BITS as usize).map(move |first| first..=last.min(first + PART_BITS - 1))
}

/// The number of set bits in `range`, which must lie within the string.
pub(crate) fn count(string: StringView<'_>, range: RangeInclusive<u64>) -> u64 {
    parts(range).map(|part| count_in_part(string, part)).sum()
}

fn count_in_part(string: StringView<'_>, range: RangeInclusive<u64>) -> u64 {
    let (bytes, before, after) = covering(string, &range);
    let (words, rest) = bytes.as_chunks::<8>();
    let in_words: u64 = words.iter().map(|word| u64::from(u64::from_ne_bytes(*word).count_ones())).sum();
    let in_rest: u32 = rest.iter().map(|byte| byte.count_ones()).sum();
    let outside = (bytes[0] & before).count_ones() + (bytes[bytes.len() - 1] & after).count_ones();
    in_words + u64::from(in_rest) - u64::from(outside)
}

/// The position of the first `bit` in `range`, which must lie within the string.
pub(crate) fn position(string: StringView<'_>, bit: bool, range: RangeInclusive<u64>) -> Option<u64> {
    parts(range).find_map(|part| position_in_part(string, bit, part))
}

fn position_in_part(string: StringView<'_>, bit: bool, range: RangeInclusive<u64>) -> Option<u64> {
    let (bytes, before, _) = covering(string, &range);
    let other = if bit { 0 } else { 0xff };
    let (at, matches) = match (bytes[0] ^ other) & !before {
        0 => {
            let words = bytes[1..].as_chunks::<8>().0;
            let skipped = 1 + 8 * words.iter().take_while(|word| **word == [other; 8]).count();
            let at = skipped + bytes[skipped..].iter().position(|byte| *byte != other)?;
            (at, bytes[at] ^ other)
        }
        matches => (0, matches),
    };
    let found = (range.start() / 8 + at as u64) * 8 + u64::from(matches.leading_zeros());
    range.contains(&found).then_some(found)
}

/// BITOP. The result is as long as the longest source.
pub(crate) fn combine(operation: BitOperation, first: &[u8], others: &[&[u8]]) -> Vec<u8> {
    let len = others.iter().map(|other| other.len()).fold(first.len(), usize::max);
    let mut result = vec![0; len];
    let with_all = |result: &mut [u8]| others.iter().for_each(|other| merge(result, other, |a, b| a | b));
    match operation {
        BitOperation::And => {
            let shared = others.iter().map(|other| other.len()).fold(first.len(), usize::min);
            result[..shared].copy_from_slice(&first[..shared]);
            others.iter().for_each(|other| merge(&mut result[..shared], other, |a, b| a & b));
        }
        BitOperation::Or => {
            with_all(&mut result);
            merge(&mut result, first, |a, b| a | b);
        }
        BitOperation::Xor => {
            [first].iter().chain(others).for_each(|source| merge(&mut result, source, |a, b| a ^ b));
        }
        BitOperation::Not => merge(&mut result, first, |_, b| !b),
        BitOperation::Diff | BitOperation::AndOr => {
            let result = &mut result[..first.len()];
            with_all(result);
            let flip = if operation == BitOperation::Diff { 0xff } else { 0 };
            merge(result, first, |any, b| (any ^ flip) & b);
        }
        BitOperation::Diff1 => {
            with_all(&mut result);
            merge(&mut result, first, |any, b| any & !b);
        }
        BitOperation::One => {
            let mut repeated = vec![0; len];
            for source in [first].iter().chain(others) {
                for ((any, repeated), byte) in result.iter_mut().zip(&mut repeated).zip(*source) {
                    *repeated |= *any & byte;
                    *any |= byte;
                }
            }
            merge(&mut result, &repeated, |any, repeated| any & !repeated);
        }
    }
    result
}

fn merge(result: &mut [u8], source: &[u8], operation: impl Fn(u8, u8) -> u8) {
    result.iter_mut().zip(source).for_each(|(byte, other)| *byte = operation(*byte, *other));
}
