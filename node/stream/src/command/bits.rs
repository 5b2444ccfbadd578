//! The bit commands. Bit 0 is the most significant bit of a string's first byte.

use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A write to the bits of a string.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum BitEdit {
    /// SETBIT. Returns the previous bit.
    Set { offset: u32, bit: bool },
    /// BITFIELD with at least one write. Returns one integer or nil per field.
    Fields(Vec<(BitField, FieldAction)>),
    /// BITOP. The first key is the destination. Returns its length.
    Combine(BitOperation),
}

/// A read of the bits of a string.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum BitQuery {
    /// GETBIT.
    Get { offset: u32 },
    /// BITCOUNT.
    Count(BitRange),
    /// BITPOS.
    Position { bit: bool, range: BitRange },
    /// BITFIELD_RO, and BITFIELD without writes.
    Fields(Vec<BitField>),
}

/// An inclusive range. Negative positions count from the end. The default is the whole string.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitRange {
    /// The first position.
    pub start: i64,
    /// The last position, if the client gave one.
    pub end: Option<i64>,
    /// Whether positions count bits instead of bytes.
    pub in_bits: bool,
}

/// A big-endian integer within a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitField {
    /// The position of its most significant bit.
    pub offset: u32,
    /// 1 to 64 bits if signed, otherwise 1 to 63.
    pub width: u8,
    /// Two's complement.
    pub signed: bool,
}

/// A subcommand of BITFIELD.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldAction {
    /// GET.
    Get,
    /// SET. Returns the previous value.
    Set(i64, Overflow),
    /// INCRBY. Returns the new value.
    Increment(i64, Overflow),
}

/// How BITFIELD handles a value that does not fit its field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overflow {
    /// WRAP: keeps the low bits.
    Wrap,
    /// SAT: stores the minimum or maximum.
    Saturate,
    /// FAIL: stores nothing and returns nil.
    Fail,
}

/// The operation of BITOP. Shorter sources are padded with zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitOperation {
    /// Set in all sources.
    And,
    /// Set in any source.
    Or,
    /// Set in an odd number of sources.
    Xor,
    /// Clear in the only source.
    Not,
    /// Set in the first source and in no other.
    Diff,
    /// Clear in the first source and set in another.
    Diff1,
    /// Set in the first source and in another.
    AndOr,
    /// Set in exactly one source.
    One,
}

impl BitField {
    /// The length of the shortest string that contains the field.
    pub fn end_byte(self) -> u64 {
        (u64::from(self.offset) + u64::from(self.width)).div_ceil(8)
    }
}

impl BitEdit {
    /// The length to which SETBIT or BITFIELD pads a shorter string. 0 for BITOP.
    pub fn padded_len(&self) -> u64 {
        match self {
            BitEdit::Set { offset, .. } => u64::from(offset / 8) + 1,
            BitEdit::Fields(fields) => {
                let written = fields.iter().filter(|(_, action)| *action != FieldAction::Get);
                written.map(|(field, _)| field.end_byte()).max().unwrap_or(0)
            }
            BitEdit::Combine(_) => 0,
        }
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        match self {
            BitEdit::Fields(fields) => size_of_val(&fields[..]),
            BitEdit::Set { .. } | BitEdit::Combine(_) => 0,
        }
    }
}
