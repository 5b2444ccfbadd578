//! Packs an ID without loss. Most generated IDs end in lowercase hexadecimal digits, two of which fit in a byte.
//!
//! The packed form is a count of digit pairs, the bytes before those pairs, and one byte per pair. Equal IDs have equal
//! packed forms, but their order is not preserved. The form is never persisted.

use smallvec::SmallVec;

/// An ID in either form. One of a usual length needs no allocation.
pub(crate) type Buffer = SmallVec<u8, 64>;

const DIGITS: &[u8; 16] = b"0123456789abcdef";
const NO_DIGIT: u8 = 0xff;
/// The value of each byte as a digit. A branch between letters and numerals would be unpredictable.
static VALUES: [u8; 256] = {
    let (mut values, mut value) = ([NO_DIGIT; 256], 0);
    while value < DIGITS.len() {
        values[DIGITS[value] as usize] = value as u8;
        value += 1;
    }
    values
};

pub(crate) fn pack(id: &[u8]) -> Buffer {
    let value = |digit: u8| VALUES[usize::from(digit)];
    let digits = id.iter().rev().take_while(|byte| value(**byte) != NO_DIGIT).count();
    let pairs = u8::try_from(digits / 2).unwrap_or(u8::MAX);
    let (head, tail) = id.split_at(id.len() - 2 * usize::from(pairs));
    let mut packed = smallvec::from_elem(pairs, 1 + head.len() + tail.len() / 2);
    let (literal, bytes) = packed[1..].split_at_mut(head.len());
    literal.copy_from_slice(head);
    for (at, byte) in bytes.iter_mut().enumerate() {
        *byte = value(tail[2 * at]) << 4 | value(tail[2 * at + 1]);
    }
    packed
}

/// The inverse of [`pack`].
pub(crate) fn unpack(packed: &[u8]) -> Buffer {
    let (pairs, rest) = (usize::from(packed[0]), &packed[1..]);
    let (head, tail) = rest.split_at(rest.len() - pairs);
    let mut id = smallvec::from_elem(0, head.len() + 2 * pairs);
    let (literal, digits) = id.split_at_mut(head.len());
    literal.copy_from_slice(head);
    for (at, byte) in tail.iter().enumerate() {
        digits[2 * at] = DIGITS[usize::from(byte >> 4)];
        digits[2 * at + 1] = DIGITS[usize::from(byte & 15)];
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_id_round_trips() {
        let long = "9f".repeat(300);
        for (id, len) in
            [("", 1), ("a", 2), ("job:00ff", 7), ("abc", 3), ("ABCD", 5), ("00é", 5), (&long, 346)]
        {
            let packed = pack(id.as_bytes());
            assert_eq!((packed.len(), &unpack(&packed)[..]), (len, id.as_bytes()));
        }
    }
}
