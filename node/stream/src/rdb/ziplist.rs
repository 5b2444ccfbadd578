//! Decodes ziplists, which preceded listpacks before Redis 7.
//!
//! A ziplist starts with its size (four bytes), the offset of its last element (four bytes) and its number of
//! elements (two bytes), all little-endian, and ends with `0xff`. Each element has the length of the previous one, an
//! encoding, and its data.

use super::DumpError;
use super::listpack::{Element, signed};

const HEAD: usize = 10;
const END: u8 = 0xff;
/// The byte that precedes a four-byte length.
const LONG: u8 = 0xfe;

/// Hands each element to `take`.
pub(super) fn walk(
    ziplist: &[u8],
    take: &mut dyn FnMut(Element<'_>) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    let (head, rest) = ziplist.split_at_checked(HEAD).ok_or(DumpError::Value)?;
    let size = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    let Some((&END, mut rest)) = rest.split_last() else { return Err(DumpError::Value) };
    if size as usize != ziplist.len() {
        return Err(DumpError::Value);
    }
    let mut before = 0;
    while !rest.is_empty() {
        let from = rest.len();
        let told = match cut(&mut rest, 1)? {
            [LONG] => signed(cut(&mut rest, 4)?) as u32 as usize,
            other => usize::from(other[0]),
        };
        if told != before {
            return Err(DumpError::Value);
        }
        take(element(&mut rest)?)?;
        before = from - rest.len();
    }
    Ok(())
}

fn element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, DumpError> {
    let first = cut(rest, 1)?[0];
    let len = match first {
        0..0x40 => usize::from(first),
        0x40..0x80 => usize::from(first & 0x3f) << 8 | usize::from(cut(rest, 1)?[0]),
        0x80 => {
            let len = cut(rest, 4)?;
            u32::from_be_bytes([len[0], len[1], len[2], len[3]]) as usize
        }
        0xc0 => return Ok(Element::Int(signed(cut(rest, 2)?))),
        0xd0 => return Ok(Element::Int(signed(cut(rest, 4)?))),
        0xe0 => return Ok(Element::Int(signed(cut(rest, 8)?))),
        0xf0 => return Ok(Element::Int(signed(cut(rest, 3)?))),
        0xfe => return Ok(Element::Int(signed(cut(rest, 1)?))),
        0xf1..=0xfd => return Ok(Element::Int(i64::from(first & 0x0f) - 1)),
        _ => return Err(DumpError::Value),
    };
    cut(rest, len).map(Element::Str)
}

fn cut<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], DumpError> {
    let (taken, left) = rest.split_at_checked(len).ok_or(DumpError::Value)?;
    *rest = left;
    Ok(taken)
}
