//! The read commands for sorted sets.

use super::scan::scan_members;
use super::sets::scanned;
use crate::base::glob;
use crate::command::{Key, SortedSetQuery};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, bulk, int};
use crate::values::SortedSet;
use alloc::vec;
use bytes::Bytes;

/// Builds a reply from members, with or without their scores.
pub(crate) fn listed(members: impl IntoIterator<Item = (Bytes, f64)>, with_scores: bool) -> Reply {
    let members = members.into_iter();
    if with_scores {
        Reply::Pairs(members.map(|(member, score)| (Reply::Bulk(member), Reply::Double(score))).collect())
    } else {
        Reply::Array(members.map(|(member, _)| Reply::Bulk(member)).collect())
    }
}

/// Like [`listed`], for borrowed members.
fn shown<'a>(
    members: impl IntoIterator<Item = (&'a [u8], f64)>,
    with_scores: bool,
    meter: &ReplyMeter,
) -> Reply {
    listed(members.into_iter().map_while(|(member, score)| Some((meter.copy(member)?, score))), with_scores)
}

/// A score, or nil.
fn score(set: Option<&SortedSet>, member: &[u8]) -> Reply {
    set.and_then(|set| set.score(member)).map_or(Reply::NilBulk, Reply::Double)
}

impl Machine {
    pub(crate) fn read_sorted_sets(
        &self,
        now_ms: u64,
        keys: &[Key],
        query: &SortedSetQuery,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let one = || self.keyspace.collection::<SortedSet>(&keys[0]);
        Ok(match query {
            SortedSetQuery::Score { member } => score(one()?.as_deref(), member),
            SortedSetQuery::Scores { members } => {
                let set = one()?;
                Reply::Array(members.iter().map(|member| score(set.as_deref(), member)).collect())
            }
            SortedSetQuery::Length => int(self.keyspace.len_of::<SortedSet>(&keys[0])?.unwrap_or(0)),
            SortedSetQuery::Rank { member, reverse, with_score } => {
                match (one()?.and_then(|set| set.rank(member, *reverse)), with_score) {
                    (Some((rank, score)), true) => Reply::Array(vec![int(rank), Reply::Double(score)]),
                    (Some((rank, _)), false) => int(rank),
                    (None, true) => Reply::NilArray,
                    (None, false) => Reply::NilBulk,
                }
            }
            SortedSetQuery::Count(span) => int(one()?.map_or(0, |set| set.span_len(span, self.rules))),
            SortedSetQuery::Range { range, with_scores } => {
                let set = one()?;
                shown(set.iter().flat_map(|set| set.range(range, self.rules)), *with_scores, meter)
            }
            SortedSetQuery::Combined { combination, with_scores } => {
                self.keyspace.combine(keys, combination, |members| shown(members, *with_scores, meter))?
            }
            SortedSetQuery::Draw { count, with_scores } => {
                let set = one()?;
                let drawn =
                    set.as_deref().map(|set| set.drawn(now_ms, count.unwrap_or(1))).unwrap_or_default();
                match count {
                    Some(_) => shown(drawn, *with_scores, meter),
                    None => drawn.first().map_or(Reply::NilBulk, |(member, _)| bulk(member)),
                }
            }
            SortedSetQuery::Scan { cursor, count, pattern } => {
                let set = one()?;
                let members = set.iter().flat_map(|set| set.iter());
                let (next, found) =
                    scan_members(members, *cursor, *count, keys.iter().all(|key| self.is_compact(key)));
                let fits =
                    |member: &[u8]| pattern.as_ref().is_none_or(|pattern| glob::fits_key(pattern, member));
                let found = found.into_iter().filter(|(member, _)| fits(member));
                scanned(
                    next,
                    found.flat_map(|(member, score)| [bulk(member), Reply::DoubleText(score)]).collect(),
                )
            }
            SortedSetQuery::IntersectionLength { limit } => {
                int(self.keyspace.intersection_len(keys, *limit)?)
            }
        })
    }
}
