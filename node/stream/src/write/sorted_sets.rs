//! The write commands for sorted sets.

use super::events::EditEvents;
use crate::command::{AddOnly, Key, ScoreEnd, SetOperation, SortedSetEdit, Span};
use crate::machine::{EventClass, Machine, Unit};
use crate::read::listed;
use crate::reply::{Refusal, Reply, int};
use crate::values::{Collection, SortedSet};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use core::iter;

/// The members removed from a sorted set, with their scores.
type Taken = Vec<(Bytes, f64)>;

impl AddOnly {
    /// Whether a member that has the score `old` may get the score `new`.
    fn allows(self, old: Option<f64>, new: f64) -> bool {
        let fits = |old| match self.rising {
            None => true,
            Some(true) => new > old,
            Some(false) => new < old,
        };
        self.present.is_none_or(|present| present == old.is_some()) && old.is_none_or(fits)
    }
}

impl Machine {
    pub(crate) fn edit_sorted_set(
        &mut self,
        unit: &mut Unit,
        keys: &[Key],
        edit: &SortedSetEdit,
    ) -> Result<Reply, Refusal> {
        let key = &keys[0];
        match edit {
            SortedSetEdit::Add { members, only, tells_changed } => {
                let add = |set: &mut SortedSet, score: f64, member: &Bytes| {
                    let old = set.score(member);
                    let may = only.allows(old, score);
                    if may {
                        set.replace_score(member, old, score);
                    }
                    may && (old.is_none() || (*tells_changed && old != Some(score)))
                };
                let count = self.edit(unit, key, |set| {
                    members.iter().filter(|(score, member)| add(set, *score, member)).count()
                })?;
                Ok(int(count as u64))
            }
            SortedSetEdit::Increment { by, member, only } => {
                self.edit(unit, key, |set| increment(set, *by, member, *only))?
            }
            SortedSetEdit::Remove { members } => {
                let count = self.edit(unit, key, |set: &mut SortedSet| {
                    members.iter().filter(|member| set.remove(member)).count()
                })?;
                Ok(int(count as u64))
            }
            SortedSetEdit::RemoveSpan(span) => {
                Ok(int(self.take_out(unit, key, span, false, u64::MAX)?.len() as u64))
            }
            SortedSetEdit::Pop { end, count } => {
                let taken = self.pop_scored(unit, key, *end, count.unwrap_or(1))?;
                Ok(unit.reply(|| match count {
                    Some(_) => listed(taken, true),
                    None => Reply::Array(
                        taken
                            .into_iter()
                            .flat_map(|(m, score)| [Reply::Bulk(m), Reply::Double(score)])
                            .collect(),
                    ),
                }))
            }
            SortedSetEdit::PopFirst { end, count } => {
                for key in keys {
                    if self.keyspace.collection::<SortedSet>(key)?.is_some() {
                        let taken = self.pop_scored(unit, key, *end, count.unwrap_or(1))?;
                        return Ok(unit.reply(|| taken_from(key, taken, count.is_some())));
                    }
                }
                Ok(Reply::NilArray)
            }
            SortedSetEdit::StoreRange(range) => {
                let from = self.keyspace.collection::<SortedSet>(&keys[1])?;
                let made = from.map(|set| SortedSet::of(set.range(range, self.rules))).unwrap_or_default();
                Ok(self.store_scored(unit, key, made))
            }
            SortedSetEdit::StoreCombined(how) => {
                let made = self.keyspace.combine(&keys[1..], how, |members| SortedSet::of(members))?;
                Ok(self.store_scored(unit, key, made))
            }
        }
    }

    fn store_scored(&mut self, unit: &mut Unit, key: &Key, set: SortedSet) -> Reply {
        let count = set.len();
        self.store(unit, key, set);
        int(count)
    }

    fn pop_scored(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        end: ScoreEnd,
        count: u64,
    ) -> Result<Taken, Refusal> {
        self.take_out(unit, key, &Span::Ranks(0, -1), end == ScoreEnd::Max, count)
    }

    /// Removes up to `limit` members of a range, starting at either end.
    fn take_out(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        span: &Span,
        reverse: bool,
        limit: u64,
    ) -> Result<Taken, Refusal> {
        let rules = self.rules;
        self.edit(unit, key, |set: &mut SortedSet| {
            let members = set.span(span, reverse, rules).take(usize::try_from(limit).unwrap_or(usize::MAX));
            let taken: Taken =
                members.map(|(member, score)| (Bytes::copy_from_slice(member), score)).collect();
            for (member, score) in &taken {
                set.remove_with_score(member, *score);
            }
            taken
        })
    }
}

/// Builds the reply of a pop: the key, followed by a list of pairs or by the single member and its score.
fn taken_from(key: &Key, taken: Taken, in_list: bool) -> Reply {
    let pairs = taken.into_iter().map(|(member, score)| [Reply::Bulk(member), Reply::Double(score)]);
    let key = Reply::Bulk(key.clone());
    Reply::Array(match in_list {
        true => vec![key, Reply::Array(pairs.map(|pair| Reply::Array(pair.into())).collect())],
        false => iter::once(key).chain(pairs.flatten()).collect(),
    })
}

fn increment(set: &mut SortedSet, by: f64, member: &[u8], only: AddOnly) -> Result<Reply, Refusal> {
    let old = set.score(member);
    // A new member gets `by` itself instead of `0 + by`, which would turn -0 into 0.
    let new = old.map_or(by, |old| old + by);
    if only.present.is_some_and(|present| present != old.is_some()) {
        return Ok(Reply::NilBulk);
    }
    if new.is_nan() {
        return Err(Refusal::score_is_no_number());
    }
    if !only.allows(old, new) {
        return Ok(Reply::NilBulk);
    }
    set.insert(member, new);
    Ok(Reply::Double(new))
}

impl EditEvents for SortedSetEdit {
    const CLASS: EventClass = EventClass::SortedSet;

    fn events(&self, _place: usize, _now_ms: u64) -> &'static [&'static str] {
        match self {
            SortedSetEdit::Add { .. } => &["zadd"],
            SortedSetEdit::Increment { .. } => &["zincr"],
            SortedSetEdit::Remove { .. } => &["zrem"],
            SortedSetEdit::RemoveSpan(Span::Ranks(..)) => &["zremrangebyrank"],
            SortedSetEdit::RemoveSpan(Span::Scores(..)) => &["zremrangebyscore"],
            SortedSetEdit::RemoveSpan(Span::Members(..)) => &["zremrangebylex"],
            SortedSetEdit::Pop { end, .. } | SortedSetEdit::PopFirst { end, .. } => match end {
                ScoreEnd::Min => &["zpopmin"],
                ScoreEnd::Max => &["zpopmax"],
            },
            SortedSetEdit::StoreRange(_) => &["zrangestore"],
            SortedSetEdit::StoreCombined(combination) => match combination.operation {
                SetOperation::Union => &["zunionstore"],
                SetOperation::Intersection => &["zinterstore"],
                SetOperation::Difference => &["zdiffstore"],
            },
        }
    }

    fn replaces(&self) -> bool {
        matches!(self, SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_))
    }
}
