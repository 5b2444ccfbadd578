//! Unions, intersections and differences of sorted sets and sets.

use crate::command::{Aggregate, Combination, Key, SetOperation};
use crate::keyspace::Keyspace;
use crate::reply::Refusal;
use crate::values::{Collection, Members, SetValue, SortedSet};
use alloc::{borrow::Cow, boxed::Box, collections::BTreeMap, collections::btree_map::Entry, vec::Vec};

/// One input of a combination.
enum Source<'a> {
    Nothing,
    Set(Cow<'a, SetValue>),
    SortedSet(Cow<'a, SortedSet>),
}

impl Source<'_> {
    fn len(&self) -> u64 {
        match self {
            Source::Nothing => 0,
            Source::Set(set) => set.len(),
            Source::SortedSet(set) => set.len(),
        }
    }

    fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            Source::Nothing => None,
            Source::Set(set) => set.members.contains(member).then_some(1.0),
            Source::SortedSet(set) => set.score(member),
        }
    }

    fn iter(&self) -> Members<'_> {
        match self {
            Source::Nothing => Box::new(core::iter::empty()),
            Source::Set(set) => Box::new(set.members.iter().map(|(member, _)| (member, 1.0))),
            Source::SortedSet(set) => set.iter(),
        }
    }
}

/// As in Redis, NaN counts as zero.
fn number(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl Aggregate {
    fn weighted(self, score: f64, weight: f64) -> f64 {
        if self == Aggregate::Count { weight } else { score * weight }
    }

    fn join(self, left: f64, right: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => number(left + right),
            Aggregate::Min if right < left => right,
            Aggregate::Max if right > left => right,
            Aggregate::Min | Aggregate::Max => left,
        }
    }
}

impl Keyspace {
    fn sources(&self, keys: &[Key]) -> Result<Vec<Source<'_>>, Refusal> {
        let source = |key: &Key| {
            let Some(item) = self.get(key) else { return Ok(Source::Nothing) };
            let set = item.collection().map(Source::Set);
            set.or_else(|| item.collection().map(Source::SortedSet)).ok_or_else(Refusal::wrong_type)
        };
        keys.iter().map(source).collect()
    }

    /// Computes a combination, and passes on its members with their scores in sorted set order.
    ///
    /// # Errors
    /// WRONGTYPE if a key holds neither a set nor a sorted set.
    pub(crate) fn combine<R>(
        &self,
        keys: &[Key],
        how: &Combination,
        then: impl FnOnce(Vec<(&[u8], f64)>) -> R,
    ) -> Result<R, Refusal> {
        let weights = how.weights.iter().copied().chain(core::iter::repeat(1.0));
        let mut sources: Vec<_> = self.sources(keys)?.into_iter().zip(weights).collect();
        // Start with the smallest set, as Redis does. The order of additions affects the last digits of a score.
        if how.operation != SetOperation::Difference {
            sources.sort_by_key(|(set, _)| set.len());
        }
        let mut members = match (how.operation, &sources[..]) {
            (_, []) => Vec::new(),
            (SetOperation::Difference, [(first, _), others @ ..]) => first
                .iter()
                .filter(|(member, _)| others.iter().all(|(set, _)| set.score(member).is_none()))
                .collect(),
            (SetOperation::Union, _) => union(&sources, how.aggregate),
            (SetOperation::Intersection, _) => intersection(&sources, how.aggregate).collect(),
        };
        members.sort_unstable_by(|(left, one), (right, other)| {
            (one + 0.0).total_cmp(&(other + 0.0)).then(left.cmp(right))
        });
        Ok(then(members))
    }

    /// How many members these keys have in common; counting stops at `limit`, unless it is 0.
    ///
    /// # Errors
    /// As [`Keyspace::combine`].
    pub(crate) fn intersection_len(&self, keys: &[Key], limit: u64) -> Result<u64, Refusal> {
        let mut sources: Vec<_> = self.sources(keys)?.into_iter().map(|set| (set, 1.0)).collect();
        sources.sort_by_key(|(set, _)| set.len());
        let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
        Ok(intersection(&sources, Aggregate::Sum).take(limit).count() as u64)
    }
}

fn union<'a>(sources: &'a [(Source<'_>, f64)], aggregate: Aggregate) -> Vec<(&'a [u8], f64)> {
    let mut scores = BTreeMap::new();
    for (set, weight) in sources {
        for (member, score) in set.iter() {
            let score = number(aggregate.weighted(score, *weight));
            match scores.entry(member) {
                Entry::Vacant(place) => {
                    place.insert(score);
                }
                Entry::Occupied(mut place) => {
                    let joined = aggregate.join(*place.get(), score);
                    place.insert(joined);
                }
            }
        }
    }
    scores.into_iter().collect()
}

fn intersection<'a>(
    sources: &'a [(Source<'_>, f64)],
    aggregate: Aggregate,
) -> impl Iterator<Item = (&'a [u8], f64)> {
    let members = sources.iter().take(1).flat_map(|(set, weight)| set.iter().zip(core::iter::repeat(weight)));
    members.filter_map(move |((member, score), weight)| {
        let score = number(aggregate.weighted(score, *weight));
        let joined = sources[1..].iter().try_fold(score, |joined, (set, weight)| {
            Some(aggregate.join(joined, aggregate.weighted(set.score(member)?, *weight)))
        });
        Some((member, joined?))
    })
}
