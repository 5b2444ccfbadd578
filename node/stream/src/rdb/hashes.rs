//! Decodes hashes, in every form that Redis and Valkey write.
//!
//! Besides the plain form, there are packed forms for small hashes: zipmaps before Redis 2.6, ziplists before 7.0,
//! and listpacks since then. Redis 7.4 added expiring fields, and Valkey 9 added them in another form. HIMPORT in
//! Redis 8.10 added forms that store all field names before the values.

use super::listpack::{self, Element, Elements};
use super::primitives::Reader;
use super::types::{
    HASH, HASH_ENDING, HASH_ENDING_LISTPACK, HASH_ENDING_RC, HASH_LISTPACK, HASH_TEMPLATE,
    HASH_TEMPLATE_LISTPACK, HASH_TEMPLATE_LISTPACK_REF, HASH_TEMPLATE_REF, HASH_ZIPLIST, HASH_ZIPMAP,
};
use super::{Dialect, DumpError, Input, Part, Visitor, ziplist};
use alloc::vec::Vec;

/// The byte that ends a zipmap, and the byte that precedes a four-byte length.
const ZIPMAP_END: u8 = 0xff;
const ZIPMAP_LONG: u8 = 0xfe;

pub(super) fn hash(
    kind: u8,
    dialect: &Dialect,
    from: &mut impl Input,
    to: &mut impl Visitor,
) -> Result<(), DumpError> {
    match kind {
        HASH => (0..from.number()?).try_for_each(|_| add(to, &from.string()?, &from.string()?, 0)),
        HASH_ZIPMAP => zipmap(to, &from.string()?),
        HASH_ENDING_RC if dialect.valkey => (0..from.number()?).try_for_each(|_| {
            let (name, value) = (from.string()?, from.string()?);
            add(to, &name, &value, from.time_ms()?.unwrap_or(0))
        }),
        HASH_ENDING | HASH_ENDING_RC => {
            // Deadlines are relative to the earliest one, or absolute.
            let first = if kind == HASH_ENDING { from.time_ms()?.unwrap_or(0) } else { 1 };
            (0..from.number()?).try_for_each(|_| {
                let end_ms = match from.number()? {
                    0 => 0,
                    end => first.saturating_add(end - 1),
                };
                add(to, &from.string()?, &from.string()?, end_ms)
            })
        }
        HASH_TEMPLATE => values(&names(from)?, from, to),
        HASH_TEMPLATE_LISTPACK => packed_values(&names(from)?, &from.string()?, to),
        HASH_TEMPLATE_REF => values(dialect.template(from.number()?)?, from, to),
        HASH_TEMPLATE_LISTPACK_REF => {
            let packed = from.string()?;
            let id = u64::try_from(Elements::of(&packed)?.next()?.int()?).map_err(|_| DumpError::Value)?;
            packed_values(dialect.template(id)?, &packed, to)
        }
        _ => packed(kind, from, to),
    }
}

/// Passes one field to the visitor. An `end_ms` of 0 means no deadline.
fn add(to: &mut impl Visitor, name: &[u8], value: &[u8], end_ms: u64) -> Result<(), DumpError> {
    to.visit(Part::Field { name, value, deadline_ms: (end_ms > 0).then_some(end_ms) })
}

/// A ziplist or listpack of names and values, and in the newer types deadlines.
fn packed(kind: u8, from: &mut impl Input, to: &mut impl Visitor) -> Result<(), DumpError> {
    if kind == HASH_ENDING_LISTPACK {
        // The earliest deadline, which the listpack has too.
        from.time_ms()?;
    }
    let packed = from.string()?;
    let has_ends = !matches!(kind, HASH_ZIPLIST | HASH_LISTPACK);
    let mut strings: Vec<Vec<u8>> = Vec::new();
    let mut take = |element: Element<'_>| {
        match (&strings[..], has_ends) {
            ([name, value], true) => {
                add(to, name, value, u64::try_from(element.int()?).map_err(|_| DumpError::Value)?)?;
                strings.clear();
            }
            ([name], false) => {
                add(to, name, &element.string(), 0)?;
                strings.clear();
            }
            _ => strings.push(element.string().into_owned()),
        }
        Ok(())
    };
    match kind {
        HASH_ZIPLIST => ziplist::walk(&packed, &mut take)?,
        _ => listpack::walk(&packed, &mut take)?,
    }
    if strings.is_empty() { Ok(()) } else { Err(DumpError::Value) }
}

/// Decodes a zipmap. It starts with the number of fields, which is unreliable for large ones. Each name and value is
/// preceded by its length, and a value also by a count of unused bytes.
fn zipmap(to: &mut impl Visitor, bytes: &[u8]) -> Result<(), DumpError> {
    let mut from = Reader::new(bytes);
    from.take(1)?;
    loop {
        let name = match from.take(1)?[0] {
            ZIPMAP_END => return Ok(()),
            len => zipmap_string(&mut from, len, 0)?,
        };
        let len = from.take(1)?[0];
        let value = zipmap_string(&mut from, len, 1)?;
        add(to, name, value, 0)?;
    }
}

/// Reads a string of a zipmap. `free` is the size of the count of unused bytes, which lies between the length and the
/// string. The unused bytes follow the string.
fn zipmap_string<'a>(from: &mut Reader<'a>, len: u8, free: usize) -> Result<&'a [u8], DumpError> {
    let len = match len {
        ZIPMAP_END => return Err(DumpError::Value),
        ZIPMAP_LONG => {
            let len = from.take(4)?;
            u32::from_le_bytes([len[0], len[1], len[2], len[3]]) as usize
        }
        len => len.into(),
    };
    let unused = from.take(free)?.first().copied().unwrap_or(0);
    let string = from.take(len)?;
    from.take(unused.into())?;
    Ok(string)
}

/// The names of all fields, packed (0) or not (1).
fn names(from: &mut impl Input) -> Result<Vec<Vec<u8>>, DumpError> {
    match from.number()? {
        0 => {
            let mut names = Vec::new();
            listpack::walk(&from.string()?, &mut |name| {
                names.push(name.string().into_owned());
                Ok(())
            })?;
            Ok(names)
        }
        1 => (0..from.number()?).map(|_| from.string()).collect(),
        _ => Err(DumpError::Value),
    }
}

fn values(names: &[Vec<u8>], from: &mut impl Input, to: &mut impl Visitor) -> Result<(), DumpError> {
    names.iter().try_for_each(|name| add(to, name, &from.string()?, 0))
}

/// The listpack starts with the ID of the template.
fn packed_values(names: &[Vec<u8>], listpack: &[u8], to: &mut impl Visitor) -> Result<(), DumpError> {
    let mut values = Elements::of(listpack)?;
    values.next()?;
    names.iter().try_for_each(|name| add(to, name, &values.next()?.string(), 0))?;
    if values.is_at_end() { Ok(()) } else { Err(DumpError::Value) }
}
