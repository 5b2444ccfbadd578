//! The stored form of a list of tuples. It is part of format level 7.
//!
//! Each tuple is three varints, relative to the tuple before it: differences up to the first number that differs, then
//! the remaining numbers in full.

use super::Tuple;
use crate::base::varint::{put_u64, take_u64};
use alloc::vec::Vec;

/// Decodes tuples. It accepts any bytes.
#[derive(Clone)]
pub(crate) struct Unpacked<'a> {
    last: Tuple,
    rest: &'a [u8],
}

impl Iterator for Unpacked<'_> {
    type Item = Tuple;

    #[inline]
    fn next(&mut self) -> Option<Tuple> {
        self.rest.first()?;
        let [a, b, c] = self.last;
        self.last = match [take_u64(&mut self.rest), take_u64(&mut self.rest), take_u64(&mut self.rest)] {
            [0, 0, z] => [a, b, c.wrapping_add(z)],
            [0, y, z] => [a, b.wrapping_add(y), z],
            [x, y, z] => [a.wrapping_add(x), y, z],
        };
        Some(self.last)
    }
}

pub(crate) fn unpack(base: Tuple, rest: &[u8]) -> Unpacked<'_> {
    Unpacked { last: base, rest }
}

/// Appends ascending tuples, none of which is below `base`.
pub(crate) fn pack(out: &mut Vec<u8>, mut base: Tuple, tuples: &[Tuple]) {
    for &[a, b, c] in tuples {
        let numbers = match base {
            [x, ..] if x != a => [a - x, b, c],
            [_, y, _] if y != b => [0, b - y, c],
            [.., z] => [0, 0, c - z],
        };
        numbers.into_iter().for_each(|number| put_u64(out, number));
        base = [a, b, c];
    }
}
