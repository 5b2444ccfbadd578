//! The floating-point arithmetic of INCRBYFLOAT, HINCRBYFLOAT and INCREX.
//!
//! Redis adds in the 80-bit `long double` of x86, and prints 17 decimal places. This module emulates that with
//! integers, so that every replica gets the same result on any processor.

use alloc::string::{String, ToString};
use alloc::{format, vec, vec::Vec};
use core::cmp::Ordering;
use serde::{Deserialize, Serialize};

/// An 80-bit float with the value `mantissa * 2^exponent`. The mantissa's highest bit is set unless the value is
/// zero. That includes the infinities.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(into = "(bool, u64, i32)", try_from = "(bool, u64, i32)")]
pub struct Extended {
    negative: bool,
    mantissa: u64,
    exponent: i32,
}

/// The text of a number must be shorter than this.
const TEXT_BYTES: usize = 5 * 1024;
/// A little more than the number of decimal digits in the largest finite value.
const DIGITS_MAX: i64 = 4_950;
/// The exponent of the lowest bit that any number can have.
const EXPONENT_MIN: i32 = -16_445;
/// The exponent of the largest finite numbers.
const EXPONENT_MAX: i32 = 16_320;
/// The exponent of the smallest positive number, once its single bit is shifted to the top of the mantissa.
const EXPONENT_LOW: i32 = EXPONENT_MIN - 63;
const INFINITE: i32 = i32::MAX;
/// The number of decimal places that are printed.
const PLACES: usize = 17;

impl Extended {
    /// Zero.
    pub const ZERO: Extended = Extended { negative: false, mantissa: 0, exponent: 0 };
    /// The largest number that is not infinite.
    pub const MAX: Extended = Extended { negative: false, mantissa: u64::MAX, exponent: EXPONENT_MAX };

    /// Parses a number as Redis does: decimal or hexadecimal, with an optional exponent, or an infinity. Returns
    /// `None` if the text is invalid, overflows, or underflows to zero.
    pub fn parse(text: &[u8]) -> Option<Extended> {
        if text.len() >= TEXT_BYTES {
            return None;
        }
        let (negative, text) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        if text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity") {
            return Some(Extended { negative, exponent: INFINITE, ..Extended::MAX });
        }
        let number = match text {
            [b'0', b'x' | b'X', rest @ ..] => hexadecimal(rest)?,
            _ => decimal(text)?,
        };
        (!number.is_infinite()).then_some(Extended { negative, ..number })
    }

    /// Whether the number is positive or negative infinity.
    pub fn is_infinite(self) -> bool {
        self.exponent == INFINITE
    }

    /// Returns the sum. If both numbers are infinite, returns `self`.
    pub fn plus(self, other: Extended) -> Extended {
        let (large, small) = if self.size() >= other.size() { (self, other) } else { (other, self) };
        if small.mantissa == 0 || large.is_infinite() {
            return large;
        }
        // Leave two bits for the carry. Bits that are shifted out can then affect only the rounding of the last bit.
        const ROOM: u32 = 62;
        let shift = large.exponent.abs_diff(small.exponent);
        let bits = u128::from(small.mantissa) << ROOM;
        let shifted = bits.checked_shr(shift).unwrap_or(0);
        let lost = shift >= 128 || shifted << shift != bits;
        let (large_bits, small_bits) = (u128::from(large.mantissa) << ROOM, shifted | u128::from(lost));
        let sum = match large.negative == small.negative {
            true => large_bits + small_bits,
            false => large_bits - small_bits,
        };
        let negative = large.negative && sum != 0;
        Extended { negative, ..rounded(sum, large.exponent - ROOM as i32, false) }
    }

    /// Returns the number with the opposite sign.
    pub fn negated(self) -> Extended {
        Extended { negative: !self.negative, ..self }
    }

    /// A sort key for the absolute value.
    fn size(self) -> (bool, i32, u64) {
        (self.mantissa != 0, self.exponent, self.mantissa)
    }

    /// Formats the number as Redis does.
    pub fn text(self) -> String {
        if self.is_infinite() {
            return if self.negative { "-inf" } else { "inf" }.to_string();
        }
        let digits = match u32::try_from(self.exponent) {
            Ok(exponent) => {
                let mut number = Big::from(self.mantissa);
                number.times_two_to(exponent);
                number.text()
            }
            Err(_) => fraction(self.mantissa, self.exponent.unsigned_abs()),
        };
        if self.negative && digits != "0" { format!("-{digits}") } else { digits }
    }
}

impl From<Extended> for (bool, u64, i32) {
    fn from(number: Extended) -> Self {
        (number.negative, number.mantissa, number.exponent)
    }
}

impl TryFrom<(bool, u64, i32)> for Extended {
    type Error = &'static str;

    fn try_from((negative, mantissa, exponent): (bool, u64, i32)) -> Result<Self, Self::Error> {
        let is_usual = match mantissa {
            0 => exponent == 0,
            _ => {
                mantissa >> 63 == 1
                    && (exponent == INFINITE || (EXPONENT_LOW..=EXPONENT_MAX).contains(&exponent))
            }
        };
        if is_usual {
            Ok(Extended { negative, mantissa, exponent })
        } else {
            Err("not the usual form of a number")
        }
    }
}

impl Ord for Extended {
    fn cmp(&self, other: &Self) -> Ordering {
        let is_below = |number: &Extended| number.negative && number.mantissa != 0;
        match (is_below(self), is_below(other)) {
            (true, true) => other.size().cmp(&self.size()),
            (false, false) => self.size().cmp(&other.size()),
            (below, _) => {
                if below {
                    Ordering::Less
                } else {
                    Ordering::Greater
                }
            }
        }
    }
}

impl PartialOrd for Extended {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Extended {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Extended {}

/// Formats a number below 2^64 with at most [`PLACES`] decimal places. Ties round to the even digit.
fn fraction(mantissa: u64, down: u32) -> String {
    const ONE: u128 = 10u128.pow(PLACES as u32);
    let scaled = u128::from(mantissa) * ONE;
    let kept = scaled.checked_shr(down).unwrap_or(0);
    let up = match (scaled.checked_shr(down - 1).unwrap_or(0) & 1, scaled.trailing_zeros() == down - 1) {
        (0, _) => 0,
        (_, true) => kept & 1,
        _ => 1,
    };
    let scaled = kept + up;
    let text = format!("{}.{:0places$}", scaled / ONE, scaled % ONE, places = PLACES);
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

/// Returns the number nearest to `bits * 2^exponent`. Ties round to the even mantissa. `more` means that nonzero bits
/// follow `bits`, which must then have more than 64 bits.
fn rounded(bits: u128, exponent: i32, more: bool) -> Extended {
    let width = 128 - bits.leading_zeros() as i32;
    let dropped = (width - 64).max(EXPONENT_MIN - exponent).max(0);
    let (mut kept, mut exponent) = (bits, exponent);
    if dropped > 0 {
        kept = bits.checked_shr(dropped as u32).unwrap_or(0);
        let half = 1u128.checked_shl(dropped as u32 - 1).unwrap_or(0);
        let rest = bits & half.wrapping_mul(2).wrapping_sub(1);
        if half != 0 && (rest > half || rest == half && (more || kept & 1 == 1)) {
            kept += 1;
        }
        exponent += dropped;
    }
    if kept == 0 {
        return Extended::ZERO;
    }
    // A carry may have made it one bit longer; that bit is zero.
    let shift = 64 - kept.leading_zeros() as i32;
    let mantissa = if shift > 0 { kept >> shift } else { kept << -shift } as u64;
    exponent += shift;
    let exponent = if exponent > EXPONENT_MAX { INFINITE } else { exponent };
    Extended { negative: false, mantissa, exponent }
}

/// Parses digits with at most one point, and an exponent after `mark`. Returns the digits without the point, how many
/// of them follow it, and the exponent.
fn parts(text: &[u8], mark: u8) -> Option<(Vec<u8>, i64, i64)> {
    let at = text.iter().position(|byte| byte.eq_ignore_ascii_case(&mark));
    let (digits, exponent) = match at {
        Some(at) => (&text[..at], exponent(&text[at + 1..])?),
        None => (text, 0),
    };
    let point = digits.iter().position(|byte| *byte == b'.');
    let behind = point.map_or(0, |point| digits.len() - point - 1);
    let digits: Vec<u8> =
        digits.iter().enumerate().filter(|(at, _)| Some(*at) != point).map(|(_, digit)| *digit).collect();
    (!digits.is_empty()).then_some((digits, behind as i64, exponent))
}

/// Parses an exponent with an optional sign. A value that is far out of range is clamped.
fn exponent(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let size = digits.iter().fold(0, |n: i64, digit| (n * 10 + i64::from(digit - b'0')).min(1_000_000));
    Some(if negative { -size } else { size })
}

fn hexadecimal(text: &[u8]) -> Option<Extended> {
    let (digits, behind, exponent) = parts(text, b'p')?;
    let mut exponent = exponent - 4 * behind;
    let (mut bits, mut more) = (0u128, false);
    for digit in digits {
        let digit = u128::from(char::from(digit).to_digit(16)?);
        if bits >> 124 == 0 {
            bits = bits << 4 | digit;
        } else {
            more |= digit != 0;
            exponent += 4;
        }
    }
    let number = rounded(bits, i32::try_from(exponent).ok()?, more);
    (bits == 0 || number.mantissa != 0).then_some(number)
}

fn decimal(text: &[u8]) -> Option<Extended> {
    let (digits, behind, exponent) = parts(text, b'e')?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
    let digits = &digits[zeros..];
    if digits.is_empty() {
        return Some(Extended::ZERO);
    }
    let exponent = exponent - behind;
    // Handle extreme magnitudes here, so that the big integers below stay small.
    if (digits.len() as i64 + exponent).abs() > DIGITS_MAX {
        return None;
    }
    let mut number = Big::from(0);
    for some in digits.chunks(9) {
        let value = some.iter().fold(0, |value, digit| value * 10 + u32::from(digit - b'0'));
        number.grow(10u32.pow(some.len() as u32), value);
    }
    let mut divisor = Big::from(1);
    if exponent < 0 { &mut divisor } else { &mut number }.times_ten_to(exponent.unsigned_abs());
    let (bits, exponent, more) = number.divided(divisor);
    let number = rounded(bits, exponent, more);
    (number.mantissa != 0).then_some(number)
}

/// An unsigned integer of any size, lowest word first. The last word is never zero.
struct Big(Vec<u32>);

impl Big {
    fn from(number: u64) -> Big {
        let mut big = Big(vec![number as u32, (number >> 32) as u32]);
        big.trim();
        big
    }

    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    fn width(&self) -> i32 {
        self.0.last().map_or(0, |last| self.0.len() as i32 * 32 - last.leading_zeros() as i32)
    }

    /// Becomes `self * by + more`.
    fn grow(&mut self, by: u32, more: u32) {
        let mut carry = u64::from(more);
        for word in &mut self.0 {
            carry += u64::from(*word) * u64::from(by);
            *word = carry as u32;
            carry >>= 32;
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
    }

    fn times_ten_to(&mut self, power: u64) {
        (0..power / 9).for_each(|_| self.grow(1_000_000_000, 0));
        self.grow(10u32.pow((power % 9) as u32), 0);
    }

    fn times_two_to(&mut self, power: u32) {
        self.grow(1 << (power % 32), 0);
        if !self.0.is_empty() {
            self.0.splice(0..0, core::iter::repeat_n(0, (power / 32) as usize));
        }
    }

    /// Subtracts `other` unless it is larger, and returns whether it did.
    fn take(&mut self, other: &Big) -> bool {
        let order =
            self.0.len().cmp(&other.0.len()).then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()));
        if order == Ordering::Less {
            return false;
        }
        let mut borrowed = false;
        for (at, word) in self.0.iter_mut().enumerate() {
            let (less, first) = word.overflowing_sub(other.0.get(at).copied().unwrap_or(0));
            let (less, second) = less.overflowing_sub(u32::from(borrowed));
            (*word, borrowed) = (less, first || second);
        }
        self.trim();
        true
    }

    /// Returns the quotient as `bits * 2^exponent`, with more bits than a mantissa has, and whether there is a
    /// remainder.
    fn divided(mut self, mut by: Big) -> (u128, i32, bool) {
        const BITS: i32 = 68;
        let exponent = self.width() - by.width();
        if exponent < 0 { &mut self } else { &mut by }.times_two_to(exponent.unsigned_abs());
        let mut bits = 0;
        for _ in 0..BITS {
            bits = bits << 1 | u128::from(self.take(&by));
            self.grow(2, 0);
        }
        (bits, exponent + 1 - BITS, !self.0.is_empty())
    }

    fn text(mut self) -> String {
        let mut nines = Vec::new();
        while !self.0.is_empty() {
            let mut rest = 0;
            for word in self.0.iter_mut().rev() {
                let here = rest << 32 | u64::from(*word);
                *word = (here / 1_000_000_000) as u32;
                rest = here % 1_000_000_000;
            }
            nines.push(rest);
            self.trim();
        }
        let highest = nines.pop().unwrap_or(0);
        nines.iter().rev().fold(highest.to_string(), |text, nine| text + &format!("{nine:09}"))
    }
}

/// Parses an integer that is written in canonical form.
pub(crate) fn canonical_int(text: &[u8]) -> Option<i64> {
    let number: i64 = core::str::from_utf8(text).ok()?.parse().ok()?;
    (format!("{number}").as_bytes() == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<Extended> {
        Extended::parse(text.as_bytes())
    }

    /// The expected values are the replies of Redis 8.10 on x86.
    #[test]
    fn sums_match_80_bit_floating_point() {
        for (old, by, sum) in [
            ("0.1", "0.2", "0.3"),
            ("10.6", "5.0e3", "5010.60000000000000009"),
            ("5010.60000000000000009", "1e20", "100000000000000005008"),
            ("100000000000000005008", "-1e20", "5008"),
            ("0.00000000000000001", "0.000000000000000004", "0.00000000000000001"),
            ("0", "0.123456789012345678", "0.12345678901234568"),
            ("0", "-0.0000000000000000001", "0"),
            ("-0", "-0", "0"),
            ("18446744073709551617", "0", "18446744073709551616"),
            ("0x10", "0x1p-3", "16.125"),
            ("5.", ".5", "5.5"),
            ("1e30", "1", "1000000000000000000024696061952"),
            ("3", "1e-4950", "3"),
            ("1", "-1", "0"),
            ("1e4932", "inf", "inf"),
            ("-1.1e4932", "-1.1e4932", "-inf"),
        ] {
            let sum_of = |a: &str, b: &str| read(a).unwrap().plus(read(b).unwrap()).text();
            assert_eq!(sum_of(old, by), sum, "{old} + {by}");
            assert_eq!(sum_of(by, old), sum, "{by} + {old}");
        }
        assert!(
            Extended::MAX.text().starts_with("1189731495357231765021263853030970205169063322294624200440")
        );
        assert_eq!(Extended::MAX.text().len(), 4933);
    }

    #[test]
    fn invalid_and_out_of_range_numbers_are_rejected() {
        let long = "0".repeat(TEXT_BYTES);
        for text in [
            "",
            "x",
            " 1",
            "1 ",
            ".",
            "-",
            "+-1",
            "1e",
            "1e+",
            "e1",
            "nan",
            "1.2.3",
            "0x",
            "0x1p",
            "0xg",
            "1e4933",
            "-1e4933",
            "1e-5000",
            "1e99999999999999999999",
            "0x1p-99999",
            "0x1p99999",
            &long,
        ] {
            assert_eq!(read(text), None, "{text:.20}");
        }
    }

    #[test]
    fn numbers_are_ordered() {
        let order = ["-inf", "-2", "-1.5", "-1e-9", "0", "1e-9", "1", "1.5", "1e40", "inf"];
        assert!(order.map(|text| read(text).unwrap()).is_sorted_by(|a, b| a < b));
        assert_eq!(read("-0"), read("0"));
    }
}
