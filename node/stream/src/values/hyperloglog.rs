//! HyperLogLog, in the string format of Redis so that values move between the two unchanged.
//!
//! A 16-byte header has `HYLL`, the encoding, three unused bytes and a cached estimate. The 16,384 registers follow, either
//! dense (six bits each, least significant first) or sparse, as runs:
//!
//! | Bits | Run |
//! |---|---|
//! | `00nnnnnn` | n + 1 zeros |
//! | `01nnnnnn nnnnnnnn` | n + 1 zeros |
//! | `1vvvvvnn` | n + 1 registers with the value v + 1 |

use crate::command::HYPERLOGLOG_BYTES;
use alloc::{vec, vec::Vec};

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
const RANK_MAX: usize = 65 - INDEX_BITS as usize;
const HEADER_BYTES: usize = 16;
/// The default of Redis' `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_VALUE_MAX: u8 = 32;

/// The work of one pass over the registers, in the steps by which long commands are recognized.
pub(crate) const STEPS: u64 = 512;

/// Why a string cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Invalid {
    Header,
    Runs,
}

/// A valid string.
pub(crate) struct HyperLogLog(Vec<u8>);

#[derive(Clone, Copy)]
struct Run {
    value: u8,
    len: usize,
}

impl Run {
    /// The first run in `bytes`, and the length of its encoding.
    fn read(bytes: &[u8]) -> Option<(Run, usize)> {
        let (value, more, bytes) = match *bytes {
            [first @ 0x80..=0xff, ..] => ((first >> 2 & 0x1f) + 1, usize::from(first & 3), 1),
            [first @ 0..0x40, ..] => (0, usize::from(first), 1),
            [first, second, ..] => (0, usize::from(first & 0x3f) << 8 | usize::from(second), 2),
            _ => return None,
        };
        Some((Run { value, len: more + 1 }, bytes))
    }

    fn write(self, out: &mut Vec<u8>) {
        match (self.value, self.len.checked_sub(1)) {
            (_, None) => {}
            (0, Some(more @ 0..64)) => out.push(more as u8),
            (0, Some(more)) => out.extend((0x4000 | more as u16).to_be_bytes()),
            (value, Some(more)) => out.push(0x80 | (value - 1) << 2 | more as u8),
        }
    }
}

fn runs(mut bytes: &[u8]) -> impl Iterator<Item = (Run, usize)> {
    core::iter::from_fn(move || Run::read(bytes).inspect(|(_, len)| bytes = &bytes[*len..]))
}

impl HyperLogLog {
    pub(crate) fn empty() -> HyperLogLog {
        let mut string = b"HYLL\x01".to_vec();
        string.resize(HEADER_BYTES, 0);
        Run { value: 0, len: REGISTERS }.write(&mut string);
        HyperLogLog(string)
    }

    pub(crate) fn parse(string: &[u8]) -> Result<HyperLogLog, Invalid> {
        match string.split_at_checked(HEADER_BYTES) {
            Some(([b'H', b'Y', b'L', b'L', 0, ..], _)) if string.len() == HYPERLOGLOG_BYTES => {}
            Some(([b'H', b'Y', b'L', b'L', 1, ..], body)) => {
                let add = |(registers, bytes), (run, len): (Run, usize)| (registers + run.len, bytes + len);
                if runs(body).take(REGISTERS).fold((0, 0), add) != (REGISTERS, body.len()) {
                    return Err(Invalid::Runs);
                }
            }
            _ => return Err(Invalid::Header),
        }
        Ok(HyperLogLog(string.to_vec()))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn cached_count(&self) -> Option<u64> {
        Some(u64::from_le_bytes(*self.0[8..].first_chunk()?)).filter(|count| count >> 63 == 0)
    }

    pub(crate) fn set_cached_count(&mut self, count: Option<u64>) {
        match count {
            Some(count) => self.0[8..HEADER_BYTES].copy_from_slice(&count.to_le_bytes()),
            None => self.0[HEADER_BYTES - 1] |= 0x80,
        }
    }

    /// Returns whether a register changed.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur64a(element);
        let rank = ((hash >> INDEX_BITS).trailing_zeros() + 1).min(RANK_MAX as u32);
        self.raise(hash as usize % REGISTERS, rank as u8)
    }

    pub(crate) fn merge(&mut self, union: &Union) {
        if union.has_dense {
            self.make_dense();
        }
        for (index, value) in union.registers.iter().enumerate().filter(|(_, value)| **value > 0) {
            self.raise(index, *value);
        }
    }

    fn is_dense(&self) -> bool {
        self.0[4] == 0
    }

    fn make_dense(&mut self) {
        if !self.is_dense() {
            let mut union = Union::new();
            union.add(self);
            self.0.truncate(HEADER_BYTES);
            self.0.resize(HYPERLOGLOG_BYTES, 0);
            self.0[4] = 0;
            self.merge(&union);
        }
    }

    fn raise(&mut self, index: usize, value: u8) -> bool {
        if !self.is_dense()
            && let Some(changed) = self.raise_sparse(index, value)
        {
            return changed;
        }
        self.make_dense();
        // Four registers fill three bytes.
        let group = &mut self.0[HEADER_BYTES..].as_chunks_mut::<3>().0[index / 4];
        let old = dense_register(*group, index % 4);
        let raised = word(*group) + (u32::from(value.saturating_sub(old)) << (index % 4 * 6));
        group.copy_from_slice(&raised.to_le_bytes()[..3]);
        value > old
    }

    /// Splits the run that holds the register. Returns `None` if the result needs the dense encoding.
    fn raise_sparse(&mut self, index: usize, value: u8) -> Option<bool> {
        let (mut previous, mut at, mut before) = (HEADER_BYTES, HEADER_BYTES, index);
        let (run, len) = loop {
            let (run, len) = Run::read(&self.0[at..]).filter(|_| value <= SPARSE_VALUE_MAX)?;
            if before < run.len {
                break (run, len);
            }
            (previous, at, before) = (at, at + len, before - run.len);
        };
        if run.value >= value {
            return Some(false);
        }
        let mut parts = Vec::new();
        for part in
            [Run { len: before, ..run }, Run { value, len: 1 }, Run { len: run.len - before - 1, ..run }]
        {
            part.write(&mut parts);
        }
        if parts.len() > len && self.0.len() + parts.len() - len > SPARSE_BYTES_MAX {
            return None;
        }
        self.0.splice(at..at + len, parts);
        self.join_runs(previous);
        Some(true)
    }

    /// Joins neighbours of equal value. Redis takes five steps from `at`, and the bytes are meant to match.
    fn join_runs(&mut self, mut at: usize) {
        for _ in 0..5 {
            let Some((run, len)) = Run::read(&self.0[at..]) else { return };
            match Run::read(&self.0[at + len..]) {
                Some((next, _)) if run.value > 0 && run.value == next.value && run.len + next.len <= 4 => {
                    self.0[at] += next.len as u8;
                    self.0.remove(at + 1);
                }
                _ => at += len,
            }
        }
    }
}

fn word([low, middle, high]: [u8; 3]) -> u32 {
    u32::from_le_bytes([low, middle, high, 0])
}

fn dense_register(group: [u8; 3], position: usize) -> u8 {
    (word(group) >> (position * 6)) as u8 & 0x3f
}

/// The maximum of each register over several HyperLogLogs.
pub(crate) struct Union {
    registers: Vec<u8>,
    has_dense: bool,
}

impl Union {
    pub(crate) fn new() -> Union {
        Union { registers: vec![0; REGISTERS], has_dense: false }
    }

    pub(crate) fn add(&mut self, other: &HyperLogLog) {
        let body = &other.0[HEADER_BYTES..];
        if other.is_dense() {
            self.has_dense = true;
            let groups = body.as_chunks::<3>().0;
            for (index, max) in self.registers.iter_mut().enumerate() {
                *max = dense_register(groups[index / 4], index % 4).max(*max);
            }
            return;
        }
        let mut index = 0;
        for (run, _) in runs(body) {
            self.registers[index..index + run.len].iter_mut().for_each(|max| *max = run.value.max(*max));
            index += run.len;
        }
    }

    /// Ertl's improved raw estimator, which Redis uses. It needs only basic operations, so all platforms agree.
    pub(crate) fn estimate(&self) -> u64 {
        let mut counts = [0u32; 64];
        self.registers.iter().for_each(|value| counts[usize::from(*value)] += 1);
        let (m, counts) = (REGISTERS as f64, counts.map(f64::from));
        let saturated = m * tau(1.0 - counts[RANK_MAX] / m);
        let sum = counts[1..RANK_MAX].iter().rfold(saturated, |sum, count| (sum + count) / 2.0);
        let estimate = core::f64::consts::LOG2_E / 2.0 * m * m / (sum + m * sigma(counts[0] / m));
        ((estimate + 0.5) as u64).min(i64::MAX as u64)
    }
}

/// The correction for empty registers: x + Σ x^(2^k) · 2^(k-1).
fn sigma(x: f64) -> f64 {
    let terms =
        core::iter::successors(Some((x * x, 1.0)), |(power, weight)| Some((power * power, weight * 2.0)));
    terms.take(64).fold(x, |sum, (power, weight): (f64, f64)| sum + power * weight)
}

/// The correction for saturated registers: (1 - x - Σ (1 - x^(2^-k))² · 2^-k) / 3.
fn tau(x: f64) -> f64 {
    if x <= 0.0 || x >= 1.0 {
        return 0.0;
    }
    // Newton's method, since `no_std` has no square root.
    let sqrt = |x: f64| (0..16).fold(1.0, |root: f64, _| root.midpoint(x / root));
    let terms =
        core::iter::successors(Some((sqrt(x), 0.5)), |(root, weight)| Some((sqrt(*root), weight / 2.0)));
    terms.take(64).fold(1.0 - x, |sum, (root, weight): (f64, f64)| sum - (1.0 - root) * (1.0 - root) * weight)
        / 3.0
}

/// MurmurHash64A, with the seed that the format prescribes.
fn murmur64a(data: &[u8]) -> u64 {
    let multiply = |n: u64| n.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |n: u64| n ^ n >> 47;
    let (words, tail) = data.as_chunks::<8>();
    let mut hash = 0xadc8_3b19 ^ multiply(data.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    }
    fold(multiply(fold(hash)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_encodings_agree_with_plain_registers() {
        let (mut sketch, mut model) = (HyperLogLog::empty(), vec![0; REGISTERS]);
        for n in 0..4000u32 {
            let hash = murmur64a(&n.to_le_bytes());
            let (index, value) =
                (hash as usize % if n < 900 { 300 } else { REGISTERS }, (hash >> 62) as u8 + 1);
            assert_eq!(sketch.raise(index, value), value > model[index]);
            model[index] = value.max(model[index]);
            if n % 100 == 0 {
                let mut union = Union::new();
                union.add(&HyperLogLog::parse(sketch.bytes()).unwrap());
                assert_eq!(union.registers, model);
            }
        }
        assert!(sketch.is_dense());
    }

    #[test]
    fn runs_must_cover_the_registers_exactly() {
        for body in [&[][..], &[0x7f], &[0x7f, 0xfe], &[0x7f, 0xff, 0], &[0x7f, 0xff, 0x40]] {
            let string = [&HyperLogLog::empty().0[..HEADER_BYTES], body].concat();
            assert_eq!(HyperLogLog::parse(&string).err(), Some(Invalid::Runs));
        }
    }
}
