//! Locates the bounds of a range by member (BYLEX) in a set that is ordered by score.
//!
//! Such a range is defined only if members and scores are in the same order. For any other set the result must still be
//! equal on all replicas, whose trees may have different shapes. So the search bisects the scores, not the tree.

use super::{Form, ShortScore, SortedSet, member_at, place_of, score_to_bytes};
use crate::command::{MemberBound, Rule, Rules};
use crate::containers::Start;
use alloc::vec::Vec;

/// Above the place of any member.
const ABOVE_ALL: [u8; 8] = [0xff; 8];

/// A score as an integer that has the same order.
fn ordinal(score: f64) -> u64 {
    u64::from_be_bytes(score_to_bytes(score))
}

/// Whether `member` is between the two bounds.
pub(super) fn is_between(member: &[u8], first: &MemberBound, last: &MemberBound) -> bool {
    let is_above_first = match first {
        MemberBound::First => true,
        MemberBound::Included(first) => member >= &first[..],
        MemberBound::Excluded(first) => member > &first[..],
        MemberBound::Last => false,
    };
    let is_below_last = match last {
        MemberBound::First => false,
        MemberBound::Included(last) => member <= &last[..],
        MemberBound::Excluded(last) => member < &last[..],
        MemberBound::Last => true,
    };
    is_above_first && is_below_last
}

/// The first possible member inside a range that starts at `bound` or, with `is_end`, after one that ends there.
fn edge(bound: &MemberBound, is_end: bool) -> Option<Vec<u8>> {
    let (mut member, excluded) = match bound {
        MemberBound::First | MemberBound::Last => return None,
        MemberBound::Included(member) => (member.to_vec(), false),
        MemberBound::Excluded(member) => (member.to_vec(), true),
    };
    if excluded != is_end {
        // The next possible member.
        member.push(0);
    }
    Some(member)
}

impl SortedSet {
    /// The first place inside a range that starts at `bound` or, with `is_end`, the first place after one that ends there.
    pub(super) fn place_of_member(&self, bound: &MemberBound, is_end: bool, rules: Rules) -> Vec<u8> {
        let Some(member) = edge(bound, is_end) else {
            return if matches!(bound, MemberBound::Last) { ABOVE_ALL.to_vec() } else { Vec::new() };
        };
        let lowest = self.lowest_score();
        let is_higher = self.is_past_lowest_score(bound, is_end, rules);
        place_of(if is_higher { self.last_score_below(&member, lowest) } else { lowest }, &member)
    }

    /// Whether `bound` is searched among the higher scores: it is above the members with the lowest score, and so is the
    /// first member of the next score. A set in which a few members were moved to another score thus keeps its ranges.
    pub(super) fn is_past_lowest_score(&self, bound: &MemberBound, is_end: bool, rules: Rules) -> bool {
        let Some(member) = edge(bound, is_end).filter(|_| rules.has(Rule::MemberRangesSpanScores)) else {
            return false;
        };
        let above_lowest = ordinal(self.lowest_score()) + 1;
        match (self.last_before(above_lowest), self.first_from(above_lowest)) {
            (Some((last, _)), Some((next, _))) => last < &member[..] && last < next,
            _ => false,
        }
    }

    fn lowest_score(&self) -> f64 {
        self.first_from(0).map_or(0.0, |(_, score)| score)
    }

    /// The highest score that has a member below `member`, or else `lowest`, the lowest score of the set.
    ///
    /// It takes at most 64 steps, and none if all scores are equal.
    fn last_score_below(&self, member: &[u8], lowest: f64) -> f64 {
        let (mut low, mut high) = (lowest, self.score_before(u64::MAX).unwrap_or(lowest));
        while ordinal(low) < ordinal(high) {
            let middle = ordinal(low) + (ordinal(high) - ordinal(low)).div_ceil(2);
            match self.first_from(middle) {
                Some((first, score)) if first < member => low = score,
                _ => high = self.score_before(middle).unwrap_or(low),
            }
        }
        low
    }

    /// The first member whose score has at least the [`ordinal`] `from`.
    fn first_from(&self, from: u64) -> Option<(&[u8], f64)> {
        match &self.form {
            Form::Few(members) => members
                .iter()
                .map(|(member, score)| (member, ShortScore::read(score)))
                .filter(|(_, score)| ordinal(*score) >= from)
                .min_by_key(|(member, score)| (ordinal(*score), *member)),
            Form::Many(members) => {
                let start = from.to_be_bytes();
                members.order.iter_from(Start::At(&start[..])).next().map(|(place, _)| member_at(place))
            }
        }
    }

    /// The highest score whose [`ordinal`] is below `end`.
    fn score_before(&self, end: u64) -> Option<f64> {
        self.last_before(end).map(|(_, score)| score)
    }

    /// The last member whose score has an [`ordinal`] below `end`.
    fn last_before(&self, end: u64) -> Option<(&[u8], f64)> {
        match &self.form {
            Form::Few(members) => members
                .iter()
                .map(|(member, score)| (member, ShortScore::read(score)))
                .filter(|(_, score)| ordinal(*score) < end)
                .max_by_key(|(member, score)| (ordinal(*score), *member)),
            Form::Many(members) => {
                let start = end.to_be_bytes();
                members
                    .order
                    .iter_back_from(Start::Beyond(&start[..]))
                    .next()
                    .map(|(place, _)| member_at(place))
            }
        }
    }
}
