//! The read commands for sets.

use super::scan::scan_members;
use crate::base::{Draw, glob};
use crate::command::{Combine, Key, SetQuery};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, bulk, int};
use crate::values::{Collection, SetValue};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{borrow::Cow, string::ToString, vec, vec::Vec};
use bytes::Bytes;

impl Machine {
    pub(crate) fn read_sets(
        &self,
        now_ms: u64,
        keys: &[Key],
        query: &SetQuery,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let set = || self.keyspace.collection::<SetValue>(&keys[0]);
        let has = |set: Option<&SetValue>, member: &Bytes| {
            Reply::Int(set.is_some_and(|set| set.members.contains(member)).into())
        };
        match query {
            SetQuery::Members => {
                let set = set()?;
                let members = set.iter().flat_map(|set| set.members.iter());
                Ok(Reply::Set(meter.bulks(members.map(|(member, _)| member))))
            }
            SetQuery::Count => Ok(int(self.keyspace.len_of::<SetValue>(&keys[0])?.unwrap_or(0))),
            SetQuery::Has { member } => Ok(has(set()?.as_deref(), member)),
            SetQuery::HasEach { members } => {
                let set = set()?;
                Ok(Reply::Array(members.iter().map(|member| has(set.as_deref(), member)).collect()))
            }
            SetQuery::Draw { count } => Ok(draw(now_ms, set()?.as_deref(), *count, meter)),
            SetQuery::Combined { how } => {
                self.combined(keys, *how, |members| Reply::Set(meter.bulks(members)))
            }
            SetQuery::CombinedCount { how, limit } => {
                let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
                self.combined(keys, *how, |members| int(members.take(limit).count() as u64))
            }
            SetQuery::Scan { cursor, count, pattern } => {
                let Some(set) = set()? else { return Ok(scanned(0, Vec::new())) };
                let members = set.members.iter().map(|(member, _)| (member, ()));
                let (next, found) =
                    scan_members(members, *cursor, *count, keys.iter().all(|key| self.is_compact(key)));
                let fits =
                    |member: &&[u8]| pattern.as_ref().is_none_or(|pattern| glob::fits_key(pattern, member));
                Ok(scanned(next, meter.bulks(found.into_iter().map(|(member, ())| member).filter(fits))))
            }
        }
    }

    /// Computes a union, intersection or difference, and passes on its members in byte order.
    ///
    /// # Errors
    /// WRONGTYPE if any key holds something else.
    pub(crate) fn combined<R>(
        &self,
        keys: &[Key],
        how: Combine,
        then: impl FnOnce(&mut dyn Iterator<Item = &[u8]>) -> R,
    ) -> Result<R, Refusal> {
        // A repeated key adds work and memory but no members. Only subtracting the first set from itself has an effect.
        let mut seen = BTreeSet::new();
        let keys = keys.iter().take(1).chain(keys.iter().skip(1).filter(|key| seen.insert(*key)));
        let sets = keys.map(|key| self.keyspace.collection::<SetValue>(key));
        let sets: Vec<Option<Cow<'_, SetValue>>> = sets.collect::<Result<_, _>>()?;
        let sets: Vec<Option<&SetValue>> = sets.iter().map(Option::as_deref).collect();
        Ok(match how {
            Combine::Intersect => {
                let mut sets = sets.into_iter().collect::<Option<Vec<_>>>().unwrap_or_default();
                sets.sort_by_key(|set| set.len());
                let smallest = sets.iter().take(1).flat_map(|set| members(set));
                then(&mut smallest.filter(|member| sets[1..].iter().all(|set| set.members.contains(member))))
            }
            Combine::Unite => {
                let all: BTreeSet<&[u8]> = sets.into_iter().flatten().flat_map(members).collect();
                then(&mut all.into_iter())
            }
            Combine::Subtract => {
                let first = sets.first().copied().flatten().into_iter().flat_map(members);
                let others: Vec<&SetValue> = sets.iter().skip(1).copied().flatten().collect();
                then(&mut first.filter(|member| !others.iter().any(|set| set.members.contains(member))))
            }
        })
    }
}

fn members(set: &SetValue) -> impl Iterator<Item = &[u8]> {
    set.members.iter().map(|(member, _)| member)
}

pub(super) fn scanned(next: u64, members: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::Bulk(next.to_string().into()), Reply::Array(members)])
}

fn draw(now_ms: u64, set: Option<&SetValue>, count: Option<i64>, meter: &ReplyMeter) -> Reply {
    let Some(set) = set else {
        return if count.is_some() { Reply::Array(Vec::new()) } else { Reply::NilBulk };
    };
    let mut draw = Draw::new(now_ms, set.len());
    let Some(count) = count else {
        let drawn = set.members.at([draw.below(set.len())]).next();
        return drawn.map_or(Reply::NilBulk, |(member, _)| bulk(member));
    };
    if count >= 0 {
        let drawn = draw.some_below(count as u64, set.len());
        return Reply::Array(meter.bulks(set.members.at(drawn).map(|(member, _)| member)));
    }
    let drawn: Vec<u64> = (0..count.unsigned_abs()).map(|_| draw.below(set.len())).collect();
    let places: BTreeSet<u64> = drawn.iter().copied().collect();
    // However often a member is drawn, its bytes are copied once.
    let members: BTreeMap<u64, Reply> = places
        .iter()
        .copied()
        .zip(set.members.at(places.clone()).map_while(|(member, _)| meter.bulk(member)))
        .collect();
    Reply::Array(drawn.iter().filter_map(|place| members.get(place).cloned()).collect())
}
