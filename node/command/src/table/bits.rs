//! Rows of the bit commands.

use super::KeyUse::{Overwrite, Read, Update};
use super::*;
use crate::parse::bits;

const BITMAP: &str = "bitmap";
/// The keys of BITOP follow the operation.
const FROM_SECOND: Keys = Keys::Range { first: 2, last: -1, step: 1 };

pub(super) const ROWS: &[Row] = &[
    row("setbit", 4, WRITE | DENYOOM, ONE, Update, bits::setbit).doc(
        BITMAP,
        "2.2.0",
        "O(1), or O(N) if the string grows by N bytes",
        "Sets or clears a bit of a string and returns its previous value.",
        "key offset value",
    ),
    row("getbit", 3, READONLY | FAST, ONE, Read, bits::getbit).doc(
        BITMAP,
        "2.2.0",
        "O(1)",
        "Returns a bit of a string.",
        "key offset",
    ),
    row("bitcount", -2, READONLY, ONE, Read, bits::bitcount).doc(
        BITMAP,
        "2.6.0",
        "O(N), N being the length of the range",
        "Counts the set bits of a string.",
        "key [start end [BYTE|BIT]]",
    ),
    row("bitpos", -3, READONLY, ONE, Read, bits::bitpos).doc(
        BITMAP,
        "2.8.7",
        "O(N), N being the length of the range",
        "Finds the first set or clear bit of a string.",
        "key bit [start [end [BYTE|BIT]]]",
    ),
    row("bitop", -4, WRITE | DENYOOM, FROM_SECOND, Overwrite, bits::bitop).doc(
        BITMAP,
        "2.6.0",
        "O(N), N being the total length of the sources",
        "Stores a bitwise combination of strings and returns its length.",
        "AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE destkey key [key ...]",
    ),
    row("bitfield", -2, WRITE | DENYOOM, ONE, Update, bits::bitfield).doc(
        BITMAP,
        "3.2.0",
        "O(1) for each subcommand",
        "Reads, sets and increments integers of any width within a string.",
        "key [GET encoding offset] [OVERFLOW WRAP|SAT|FAIL] [SET encoding offset value] [INCRBY encoding offset increment]",
    ),
    row("bitfield_ro", -2, READONLY | FAST, ONE, Read, bits::bitfield_ro).doc(
        BITMAP,
        "6.0.0",
        "O(1) for each subcommand",
        "Reads integers of any width within a string.",
        "key [GET encoding offset]",
    ),
];
