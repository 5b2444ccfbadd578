//! The read commands for hashes.

use super::scan::scan_members;
use crate::base::{Draw, glob};
use crate::command::{HashQuery, Key};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};
use crate::values::{Collection, Field, Hash};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::ToString, vec, vec::Vec};
use bytes::Bytes;

fn bulk(bytes: &[u8]) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(bytes))
}

/// The value of a field, if it is there.
pub(crate) fn value_or_nil(field: Option<Field<'_>>) -> Reply {
    field.map_or(Reply::NilBulk, |field| bulk(field.value))
}

/// As [`value_or_nil`], without copying a value that exceeds the reply limit.
pub(crate) fn metered_value(field: Option<Field<'_>>, meter: &ReplyMeter) -> Reply {
    field.and_then(|field| meter.bulk(field.value)).unwrap_or(Reply::NilBulk)
}

impl Machine {
    pub(crate) fn read_hash(
        &self,
        now_ms: u64,
        key: &Key,
        query: &HashQuery,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let hash = self.keyspace.collection::<Hash>(key)?;
        let hash = hash.as_deref();
        let get = |field: &Bytes| hash.and_then(|hash| hash.get(field));
        let all = || hash.into_iter().flat_map(Hash::iter);
        Ok(match query {
            HashQuery::Get { field } => metered_value(get(field), meter),
            HashQuery::GetMany { fields } => {
                Reply::Array(fields.iter().map(|field| metered_value(get(field), meter)).collect())
            }
            HashQuery::All => Reply::Map(
                all().map_while(|(name, field)| meter.bulk(name).zip(meter.bulk(field.value))).collect(),
            ),
            HashQuery::Fields => Reply::Array(meter.bulks(all().map(|(name, _)| name))),
            HashQuery::Values => Reply::Array(meter.bulks(all().map(|(_, field)| field.value))),
            HashQuery::Count => int(hash.map_or(0, Collection::len)),
            HashQuery::Has { field } => Reply::Int(get(field).is_some().into()),
            HashQuery::Strlen { field } => int(get(field).map_or(0, |field| field.value.len() as u64)),
            HashQuery::Draw { count, values } => draw(now_ms, hash, *count, *values, meter),
            HashQuery::Scan { cursor, count, pattern, values } => {
                let (next, found) = scan_members(all(), *cursor, *count, self.is_compact(key));
                let mut rows = Vec::new();
                for (name, field) in found {
                    if pattern.as_ref().is_some_and(|pattern| !glob::fits_key(pattern, name)) {
                        continue;
                    }
                    rows.extend(meter.bulk(name));
                    rows.extend(values.then(|| metered_value(Some(field), meter)));
                }
                Reply::Array(vec![Reply::Bulk(next.to_string().into()), Reply::Array(rows)])
            }
            HashQuery::Ends { fields, seconds, absolute } => {
                let end = |field: &Bytes| match get(field).map(|field| field.end_ms) {
                    None => Reply::Int(-2),
                    Some(None) => Reply::Int(-1),
                    Some(Some(end_ms)) => {
                        let ms = if *absolute { end_ms } else { end_ms.saturating_sub(now_ms) };
                        int(if *seconds { ms.div_ceil(1000) } else { ms })
                    }
                };
                Reply::Array(fields.iter().map(end).collect())
            }
        })
    }
}

fn draw(now_ms: u64, hash: Option<&Hash>, count: Option<i64>, values: bool, meter: &ReplyMeter) -> Reply {
    let Some(hash) = hash else {
        return if count.is_some() { Reply::Array(Vec::new()) } else { Reply::NilBulk };
    };
    let mut draw = Draw::new(now_ms, hash.len());
    let Some(count) = count else {
        let drawn = hash.at([draw.below(hash.len())]).next();
        return drawn.map_or(Reply::NilBulk, |(name, _)| bulk(name));
    };
    let drawn: Vec<u64> = match u64::try_from(count) {
        Ok(count) => draw.some_below(count, hash.len()).into_iter().collect(),
        Err(_) => (0..count.unsigned_abs()).map(|_| draw.below(hash.len())).collect(),
    };
    let places: BTreeSet<u64> = drawn.iter().copied().collect();
    // However often a field is drawn, its bytes are copied once.
    let pairs = hash
        .at(places.clone())
        .map_while(|(name, field)| Some((meter.bulk(name)?, metered_value(values.then_some(field), meter))));
    let pairs: BTreeMap<u64, (Reply, Reply)> = places.into_iter().zip(pairs).collect();
    let drawn = drawn.iter().filter_map(|place| pairs.get(place).cloned());
    match values {
        true => Reply::Pairs(drawn.collect()),
        false => Reply::Array(drawn.map(|(name, _)| name).collect()),
    }
}
