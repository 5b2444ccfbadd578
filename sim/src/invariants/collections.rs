//! The commands on each list, sorted set and hash are linearizable. A queue therefore returns each element once,
//! whichever client pops it and whichever leader replies.

use std::collections::{BTreeMap, VecDeque};

use weir_checker::check::Violation;

use super::search::{self, Model};

pub(crate) const NAME: &str = "collections";

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

/// A call. Members are numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Asked {
    /// LPUSH or RPUSH.
    Push { end: End, id: u64 },
    /// LPOP, RPOP, BLPOP, BRPOP.
    Pop { end: End },
    /// LMOVE or BLMOVE from the left of the first list to the right of the second.
    Move,
    /// LREM of the second list: what was moved is done.
    Finish { id: u64 },
    /// LRANGE of the first list, or of the second.
    Elements { second: bool },
    /// ZINCRBY.
    Score { id: u64, by: i64 },
    /// ZPOPMIN.
    Least,
    /// ZRANGE WITHSCORES.
    Ranked,
    /// HINCRBY.
    Count { field: u64, by: i64 },
    /// HDEL.
    Forget { field: u64 },
    /// HGETALL.
    Fields,
}

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Told {
    Number(i64),
    One(Option<u64>),
    Many(Vec<u64>),
    /// Members with scores, or fields with values, in the order in which they came.
    Pairs(Vec<(u64, i64)>),
    /// A reply of another shape: nothing explains it.
    Strange(String),
}

pub(crate) type Call = search::Call<Asked, Told>;

/// The collections of one hash tag. Each kind is checked separately, so only one of the fields is ever filled.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct State {
    lists: [VecDeque<u64>; 2],
    scores: BTreeMap<u64, i64>,
    counts: BTreeMap<u64, i64>,
}

impl State {
    fn pop(&mut self, end: End) -> Option<u64> {
        match end {
            End::Left => self.lists[0].pop_front(),
            End::Right => self.lists[0].pop_back(),
        }
    }

    /// The lowest score first, and of equal ones the member whose digits compare lower.
    fn ranked(&self) -> Vec<(u64, i64)> {
        let mut all: Vec<_> = self.scores.iter().map(|(id, score)| (*id, *score)).collect();
        all.sort_by_key(|(id, score)| (*score, id.to_string()));
        all
    }
}

impl Model for State {
    type Asked = Asked;
    type Told = Told;
    const STATES_MAX: usize = 60_000;

    fn apply(&self, asked: &Asked) -> (Self, Told) {
        let mut next = self.clone();
        let told = match asked {
            Asked::Push { end, id } => {
                match end {
                    End::Left => next.lists[0].push_front(*id),
                    End::Right => next.lists[0].push_back(*id),
                }
                Told::Number(next.lists[0].len() as i64)
            }
            Asked::Pop { end } => Told::One(next.pop(*end)),
            Asked::Move => {
                let moved = next.pop(End::Left);
                next.lists[1].extend(moved);
                Told::One(moved)
            }
            Asked::Finish { id } => {
                let before = next.lists[1].len();
                next.lists[1].retain(|other| other != id);
                Told::Number((before - next.lists[1].len()) as i64)
            }
            Asked::Elements { second } => {
                Told::Many(next.lists[usize::from(*second)].iter().copied().collect())
            }
            Asked::Score { id, by } => {
                let score = next.scores.entry(*id).or_default();
                *score += by;
                Told::Number(*score)
            }
            Asked::Least => {
                let least: Vec<_> = next.ranked().into_iter().take(1).collect();
                least.iter().for_each(|(id, _)| {
                    next.scores.remove(id);
                });
                Told::Pairs(least)
            }
            Asked::Ranked => Told::Pairs(next.ranked()),
            Asked::Count { field, by } => {
                let count = next.counts.entry(*field).or_default();
                *count += by;
                Told::Number(*count)
            }
            Asked::Forget { field } => Told::Number(i64::from(next.counts.remove(field).is_some())),
            Asked::Fields => Told::Pairs(next.counts.iter().map(|(field, count)| (*field, *count)).collect()),
        };
        (next, told)
    }
}

/// What was found, and how many collections the search gave up on.
pub(crate) fn check(calls: &[Call], names: &[String]) -> (Vec<Violation>, usize) {
    search::check(NAME, calls, names, &State::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(calls: Vec<(Asked, Told)>) -> usize {
        search::violations_of::<State>(calls)
    }

    #[test]
    fn an_element_that_comes_twice_or_gets_lost_is_seen() {
        let push = |id, length| (Asked::Push { end: End::Right, id }, Told::Number(length));
        let pop = |id| (Asked::Pop { end: End::Left }, Told::One(id));
        assert_eq!(violations(vec![push(1, 1), push(2, 2), pop(Some(1)), pop(Some(2)), pop(None)]), 0);
        assert_eq!(violations(vec![push(1, 1), push(2, 2), pop(Some(1)), pop(Some(1))]), 1);
        assert_eq!(violations(vec![push(1, 1), pop(None)]), 1);
        let moved = (Asked::Move, Told::One(Some(1)));
        let left = |ids: &[u64]| (Asked::Elements { second: true }, Told::Many(ids.to_vec()));
        assert_eq!(violations(vec![push(1, 1), moved.clone(), left(&[1])]), 0);
        assert_eq!(violations(vec![push(1, 1), moved, left(&[])]), 1);
    }

    #[test]
    fn a_count_that_is_lost_and_a_wrong_order_of_scores_are_seen() {
        let count = |by, now| (Asked::Count { field: 1, by }, Told::Number(now));
        assert_eq!(violations(vec![count(2, 2), count(3, 5)]), 0);
        assert_eq!(violations(vec![count(2, 2), count(3, 3)]), 1);
        let score = |id, by| (Asked::Score { id, by }, Told::Number(by));
        let ranked = |pairs: &[(u64, i64)]| (Asked::Ranked, Told::Pairs(pairs.to_vec()));
        assert_eq!(violations(vec![score(7, 2), score(9, 1), ranked(&[(9, 1), (7, 2)])]), 0);
        assert_eq!(violations(vec![score(7, 2), score(9, 1), ranked(&[(7, 2), (9, 1)])]), 1);
    }
}
