//! The streaming decoder of values, for RESTORE and for RDB files.

use super::types::{Kind, StreamForm};
use super::{Dialect, DumpError, Input, Part, Visitor, collections, hashes, streams};

/// Reads one value of the type `number`.
///
/// It holds one string or listpack at a time, the names of groups and consumers, and one group's pending list. It does
/// not detect repeated members or fields.
///
/// # Errors
/// [`DumpError::Type`] if [`Kind::of`] does not know the type; nothing was read then. Otherwise the value is malformed,
/// or `from` or `to` failed.
pub fn decode(
    number: u8,
    dialect: &Dialect,
    from: &mut impl Input,
    to: &mut impl Visitor,
) -> Result<(), DumpError> {
    let unknown = DumpError::Type(number);
    match Kind::of(number).ok_or(unknown)? {
        Kind::String => to.visit(Part::String(from.string()?.into())),
        Kind::List => collections::list(number, from, to),
        Kind::Set => collections::set(number, from, to),
        Kind::SortedSet => collections::sorted_set(number, from, to),
        Kind::Hash => hashes::hash(number, dialect, from, to),
        Kind::Stream => streams::stream(StreamForm::of(number).ok_or(unknown)?, from, to),
    }
}
