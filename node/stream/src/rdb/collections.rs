//! Decodes lists, sets and sorted sets, in every form that Redis has written since 5.

use super::listpack::{self, Element, signed};
use super::types::{
    INTSET, LISTPACK_SET, LISTPACK_SORTED_SET, LISTPACKS, SORTED_SET, ZIPLIST, ZIPLIST_SORTED_SET, ZIPLISTS,
};
use super::{DumpError, Input, Part, Visitor, ziplist};
use alloc::vec::Vec;

/// The two container types of a list node: one large element, or a listpack.
const PLAIN: u64 = 1;
const PACKED: u64 = 2;

pub(super) fn list(kind: u8, from: &mut impl Input, to: &mut impl Visitor) -> Result<(), DumpError> {
    let mut push = |element: Element<'_>| to.visit(Part::Element(&element.string()));
    if kind == ZIPLIST {
        return ziplist::walk(&from.string()?, &mut push);
    }
    for _ in 0..from.number()? {
        let packed = kind == LISTPACKS && from.number().and_then(is_packed)?;
        let string = from.string()?;
        match kind {
            ZIPLISTS => ziplist::walk(&string, &mut push)?,
            _ if packed => listpack::walk(&string, &mut push)?,
            _ => push(Element::Str(&string))?,
        }
    }
    Ok(())
}

fn is_packed(container: u64) -> Result<bool, DumpError> {
    match container {
        PLAIN => Ok(false),
        PACKED => Ok(true),
        _ => Err(DumpError::Value),
    }
}

pub(super) fn set(kind: u8, from: &mut impl Input, to: &mut impl Visitor) -> Result<(), DumpError> {
    let mut add = |member: Element<'_>| to.visit(Part::Member(&member.string()));
    match kind {
        LISTPACK_SET => listpack::walk(&from.string()?, &mut add),
        INTSET => {
            let bytes = from.string()?;
            let (head, members) = bytes.split_at_checked(8).ok_or(DumpError::Value)?;
            let (width, count) = (signed(&head[..4]), signed(&head[4..]));
            if ![2, 4, 8].contains(&width) || count.checked_mul(width) != i64::try_from(members.len()).ok() {
                return Err(DumpError::Value);
            }
            members.chunks(width as usize).try_for_each(|member| add(Element::Int(signed(member))))
        }
        _ => (0..from.number()?).try_for_each(|_| add(Element::Str(&from.string()?))),
    }
}

pub(super) fn sorted_set(kind: u8, from: &mut impl Input, to: &mut impl Visitor) -> Result<(), DumpError> {
    let mut add = |member: &[u8], score: f64| match score.is_nan() {
        true => Err(DumpError::Value),
        false => to.visit(Part::Score(member, score)),
    };
    // Packed, a member and its score are two elements.
    let mut member: Option<Vec<u8>> = None;
    let mut take = |element: Element<'_>| match member.take() {
        None => {
            member = Some(element.string().into_owned());
            Ok(())
        }
        Some(member) => add(&member, score(element)?),
    };
    match kind {
        LISTPACK_SORTED_SET => listpack::walk(&from.string()?, &mut take)?,
        ZIPLIST_SORTED_SET => ziplist::walk(&from.string()?, &mut take)?,
        _ => {
            for _ in 0..from.number()? {
                let member = from.string()?;
                let score =
                    if kind == SORTED_SET { f64::from_le_bytes(from.array()?) } else { text_score(from)? };
                add(&member, score)?;
            }
        }
    }
    if member.is_some() { Err(DumpError::Value) } else { Ok(()) }
}

fn score(element: Element<'_>) -> Result<f64, DumpError> {
    match element {
        Element::Int(score) => Ok(score as f64),
        Element::Str(text) => {
            core::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DumpError::Value)
        }
    }
}

/// Reads a score that is stored as text after its length. Special lengths stand for NaN and the infinities.
fn text_score(from: &mut impl Input) -> Result<f64, DumpError> {
    match from.array()? {
        [255] => Ok(f64::NEG_INFINITY),
        [254] => Ok(f64::INFINITY),
        [253] => Err(DumpError::Value),
        [len] => score(Element::Str(&from.bytes(len.into())?)),
    }
}
