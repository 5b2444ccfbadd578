//! Finds ranges of a sorted set by rank, score or member.

use super::member_bounds::is_between;
use super::{Form, SortedSet, in_order, member_at, score_to_bytes};
use crate::command::{MemberRange, Rules, ScoreBound, Span};
use crate::containers::Start;
use crate::values::Collection;
use alloc::{boxed::Box, vec::Vec};

/// The location of a range.
enum Found {
    /// `count` members, after skipping `skip`.
    Ranks { skip: u64, count: u64 },
    /// From the place `from` up to, but not including, `end`.
    Places { from: Vec<u8>, end: Vec<u8> },
}

/// Members with their scores.
pub(crate) type Members<'a> = Box<dyn Iterator<Item = (&'a [u8], f64)> + 'a>;

/// Resolves negative ranks. Returns how many members to skip, and how many to take.
fn ranks(len: u64, first: i64, last: i64) -> (u64, u64) {
    let plain = |rank: i64| if rank < 0 { len.checked_sub(rank.unsigned_abs()) } else { Some(rank as u64) };
    let first = plain(first).unwrap_or(0);
    let end = plain(last).map_or(0, |last| last.saturating_add(1).min(len));
    (first, end.saturating_sub(first))
}

/// The first place inside a range that starts at `bound` or, with `is_end`, the first place after one that ends
/// there.
fn place_of_score(bound: ScoreBound, is_end: bool) -> Vec<u8> {
    let number = u64::from_be_bytes(score_to_bytes(bound.score));
    // No score has the number 2^64 - 1.
    let place = number + u64::from(bound.excluded != is_end);
    place.to_be_bytes().to_vec()
}

/// Returns how many of `members` are before `from`, and how many more are before `end`.
fn stretch(members: &[(&[u8], f64)], from: &[u8], end: &[u8]) -> (u64, u64) {
    let before = |end: &[u8]| {
        let is_before = |(member, score): &(&[u8], f64)| score_to_bytes(*score).iter().chain(*member).lt(end);
        members.partition_point(is_before) as u64
    };
    let skip = before(from);
    (skip, before(end).saturating_sub(skip))
}

impl SortedSet {
    fn find(&self, span: &Span, rules: Rules) -> Found {
        let (from, end) = match span {
            Span::Ranks(first, last) => {
                let (skip, count) = ranks(self.len(), *first, *last);
                return Found::Ranks { skip, count };
            }
            Span::Scores(first, last) => (place_of_score(*first, false), place_of_score(*last, true)),
            Span::Members(first, last) => {
                (self.place_of_member(first, false, rules), self.place_of_member(last, true, rules))
            }
        };
        Found::Places { from, end }
    }

    /// The members of a range, in ascending or reverse order. Ranks count in that direction.
    pub(crate) fn span(&self, span: &Span, reverse: bool, rules: Rules) -> Members<'_> {
        let members = self.walk(span, reverse, rules);
        match span {
            // If members and scores are in different orders, members outside the range can lie between its bounds.
            Span::Members(first, last)
                if self.is_past_lowest_score(first, false, rules)
                    || self.is_past_lowest_score(last, true, rules) =>
            {
                let (first, last) = (first.clone(), last.clone());
                Box::new(members.take_while(move |(member, _)| is_between(member, &first, &last)))
            }
            _ => members,
        }
    }

    /// All members between the places of the bounds of `span`.
    fn walk(&self, span: &Span, reverse: bool, rules: Rules) -> Members<'_> {
        let most = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let order = match &self.form {
            Form::Many(members) => &members.order,
            Form::Few(members) => {
                let few = in_order(members);
                let (skip, count) = match self.find(span, rules) {
                    Found::Ranks { skip, count } if reverse => {
                        (self.len().saturating_sub(skip + count), count)
                    }
                    Found::Ranks { skip, count } => (skip, count),
                    Found::Places { from, end } => stretch(&few, &from, &end),
                };
                let stretch = few.into_iter().skip(most(skip)).take(most(count));
                return if reverse { Box::new(stretch.rev()) } else { Box::new(stretch) };
            }
        };
        match (self.find(span, rules), reverse) {
            (Found::Ranks { skip, count }, false) => {
                let places = order.iter_from_index(skip).take(most(count));
                Box::new(places.map(|(place, _)| member_at(place)))
            }
            (Found::Ranks { skip, count }, true) => {
                let places = order.iter_back_from_index(skip).take(most(count));
                Box::new(places.map(|(place, _)| member_at(place)))
            }
            (Found::Places { from, end }, false) => {
                let places = order.iter_from(Start::At(&from)).map(|(place, _)| place);
                Box::new(places.take_while(move |place| **place < end[..]).map(member_at))
            }
            (Found::Places { from, end }, true) => {
                let places = order.iter_back_from(Start::Beyond(&end)).map(|(place, _)| place);
                Box::new(places.take_while(move |place| **place >= from[..]).map(member_at))
            }
        }
    }

    /// The members that ZRANGE and similar commands return.
    pub(crate) fn range(&self, range: &MemberRange, rules: Rules) -> Members<'_> {
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let members = self.span(&range.span, range.reverse, rules).skip(count(range.skip));
        Box::new(members.take(range.limit.map_or(usize::MAX, count)))
    }

    /// The number of members in a range.
    pub(crate) fn span_len(&self, span: &Span, rules: Rules) -> u64 {
        let Form::Many(members) = &self.form else { return self.span(span, false, rules).count() as u64 };
        match self.find(span, rules) {
            Found::Ranks { count, .. } => count,
            Found::Places { from, end } => members.order.rank(&end).saturating_sub(members.order.rank(&from)),
        }
    }
}
