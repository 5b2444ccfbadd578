//! SORT: sorts the elements of a list, set or sorted set, and returns them or the values of keys derived from them.

use crate::command::{Key, Sort};
use crate::machine::Machine;
use crate::reply::{ELEMENT_BYTES, Refusal, Reply, ReplyMeter};
use crate::values::{Hash, Value};
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;

impl Machine {
    pub(crate) fn sort(
        &self,
        now_ms: u64,
        key: &Key,
        sort: &Sort,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let rows = self.sorted(now_ms, key, sort, meter)?;
        Ok(Reply::Array(rows.into_iter().map(|row| row.map_or(Reply::NilBulk, Reply::Bulk)).collect()))
    }

    /// Computes the rows that SORT returns or stores.
    pub(crate) fn sorted(
        &self,
        now_ms: u64,
        key: &Key,
        sort: &Sort,
        meter: &ReplyMeter,
    ) -> Result<Vec<Option<Bytes>>, Refusal> {
        let Some(item) = self.keyspace.get(key) else { return Ok(Vec::new()) };
        let value = item.value();
        let mut elements: Vec<&[u8]> = match &value {
            Value::List(list) => list.elements.iter_from(0).collect(),
            Value::Set(set) => set.members.iter().map(|(member, _)| member).collect(),
            Value::SortedSet(set) => set.iter().map(|(member, _)| member).collect(),
            _ => return Err(Refusal::wrong_type()),
        };
        let by = |pattern: &Bytes, element| self.named(now_ms, pattern, element);
        let metered = |pattern: &Bytes, element| {
            let value = by(pattern, element);
            meter
                .add(ELEMENT_BYTES + value.as_ref().map_or(0, Bytes::len))
                .then(|| value.filter(|_| meter.copies()))
        };
        match &sort.by {
            // The members of a set are already in byte order, which Redis requires before it stores them.
            _ if sort.unsorted => {
                if sort.descending {
                    elements.reverse();
                }
            }
            Some(pattern) if sort.alpha => {
                let keyed =
                    elements.into_iter().map_while(|element| Some((metered(pattern, element)?, element)));
                elements = ordered(keyed.collect(), sort.descending, |a, b| a.0.cmp(&b.0));
            }
            None if sort.alpha => {
                elements = ordered(
                    elements.into_iter().map(|element| ((), element)).collect(),
                    sort.descending,
                    |a, b| a.1.cmp(b.1),
                );
            }
            pattern => {
                let score = |element| match pattern {
                    None => number(element),
                    Some(pattern) => by(pattern, element).map_or(Ok(0.0), |value| number(&value)),
                };
                let scored = elements.into_iter().map(|element| Ok((score(element)?, element)));
                elements =
                    ordered(scored.collect::<Result<_, Refusal>>()?, sort.descending, |a: &(f64, _), b| {
                        a.0.partial_cmp(&b.0).unwrap_or(Ordering::Equal).then(a.1.cmp(b.1))
                    });
            }
        }
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let chosen = elements.into_iter().skip(size(sort.offset)).take(sort.count.map_or(usize::MAX, size));
        Ok(match &sort.get[..] {
            [] => chosen.map_while(|element| meter.copy(element)).map(Some).collect(),
            get => chosen
                .flat_map(|element| get.iter().map(move |pattern| (pattern, element)))
                .map_while(|(pattern, element)| metered(pattern, element))
                .collect(),
        })
    }

    /// Substitutes `element` for the `*` in `pattern`, and returns the string at that key or, with `->field`, that
    /// field of a hash. An expired key counts as missing.
    fn named(&self, now_ms: u64, pattern: &[u8], element: &[u8]) -> Option<Bytes> {
        if pattern == b"#" {
            return Some(Bytes::copy_from_slice(element));
        }
        let star = pattern.iter().position(|byte| *byte == b'*')?;
        let (before, behind) = (&pattern[..star], &pattern[star + 1..]);
        let arrow = behind.windows(2).position(|pair| pair == b"->").filter(|at| at + 2 < behind.len());
        let (behind, field) = arrow.map_or((behind, None), |at| (&behind[..at], Some(&behind[at + 2..])));
        let item = self.keyspace.get(&[before, element, behind].concat())?;
        match field {
            _ if item.is_due(now_ms) => None,
            None => item.string_bytes(),
            Some(field) => {
                let hash = item.collection::<Hash>()?;
                let field = hash.get(field).filter(|field| field.end_ms.is_none_or(|end_ms| end_ms > now_ms));
                field.map(|field| Bytes::copy_from_slice(field.value))
            }
        }
    }
}

/// Sorts elements by their weights. The sort is stable.
fn ordered<'a, W>(
    mut keyed: Vec<(W, &'a [u8])>,
    descending: bool,
    compare: impl Fn(&(W, &'a [u8]), &(W, &'a [u8])) -> Ordering,
) -> Vec<&'a [u8]> {
    keyed.sort_by(|a, b| if descending { compare(b, a) } else { compare(a, b) });
    keyed.into_iter().map(|(_, element)| element).collect()
}

fn number(text: &[u8]) -> Result<f64, Refusal> {
    let number: Option<f64> = core::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    // A value that overflows or underflows is not a valid number, but an explicit infinity is.
    let digits = || text.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let fits = |number: &f64| match () {
        () if number.is_nan() => false,
        () if number.is_infinite() => !text.iter().any(u8::is_ascii_digit),
        () if *number == 0.0 => !digits().any(|byte| matches!(byte, b'1'..=b'9')),
        () => true,
    };
    number.filter(fits).ok_or_else(Refusal::unsortable)
}
