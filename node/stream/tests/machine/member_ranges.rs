//! Ranges of sorted sets by member (BYLEX), under the rules of levels 7 and 8.

use crate::support::{Shard, key, through_a_snapshot};
use bytes::Bytes;
use proptest::prelude::*;
use std::ops::Range;
use weir_stream::MemberBound::{Excluded, First, Included, Last};
use weir_stream::*;

/// Ascending scores with gaps of every size.
const EXTREME_SCORES: [f64; 9] =
    [f64::NEG_INFINITY, -1e300, -1.0, -5e-324, 0.0, 5e-324, 1.5, f64::MAX, f64::INFINITY];

fn edit(keys: &[&str], edit: SortedSetEdit) -> Command {
    Command::EditSortedSet { keys: keys.iter().map(|name| key(name)).collect(), edit }
}

fn shard_with(rules: Rules, members: Vec<(f64, Bytes)>) -> Shard {
    let mut shard = Shard::new();
    shard.run(Command::switch_rules(rules));
    shard.run(edit(&["z"], SortedSetEdit::Add { members, only: AddOnly::default(), tells_changed: false }));
    shard
}

fn all_of(span: Span) -> MemberRange {
    MemberRange { span, reverse: false, skip: 0, limit: None }
}

fn list(shard: &Shard, name: &str, range: MemberRange) -> Vec<Bytes> {
    let query = Query::SortedSets {
        keys: vec![key(name)],
        query: SortedSetQuery::Range { range, with_scores: false },
    };
    let Reply::Array(members) = shard.machine.query_as_logged(0, &query) else { panic!("not an array") };
    members
        .into_iter()
        .map(|member| if let Reply::Bulk(member) = member { member } else { panic!("not a member") })
        .collect()
}

fn count(shard: &Shard, span: &Span) -> String {
    shard.ask(Query::SortedSets { keys: vec![key("z")], query: SortedSetQuery::Count(span.clone()) })
}

/// Members are in the order of their numbers. The first is empty, and each odd one directly follows the one before it.
fn member(number: usize) -> Bytes {
    match (number / 2, number % 2) {
        (0, zeros) => "\0".repeat(zeros).into(),
        (half, zeros) => format!("m{half:04}{}", "\0".repeat(zeros)).into(),
    }
}

fn is_inside(member: &Bytes, first: &MemberBound, last: &MemberBound) -> bool {
    let above = matches!(first, First)
        || matches!(first, Included(at) if member >= at)
        || matches!(first, Excluded(at) if member > at);
    let below = matches!(last, Last)
        || matches!(last, Included(at) if member <= at)
        || matches!(last, Excluded(at) if member < at);
    above && below
}

fn any_bound(numbers: Range<usize>) -> impl Strategy<Value = MemberBound> {
    prop_oneof![
        1 => Just(First),
        1 => Just(Last),
        5 => numbers.clone().prop_map(|number| Included(member(number))),
        5 => numbers.prop_map(|number| Excluded(member(number))),
    ]
}

/// The scores of a small or a large set, with `None` for a member that it lacks, and pairs of bounds.
fn any_case() -> impl Strategy<Value = (Vec<Option<f64>>, Vec<(MemberBound, MemberBound)>)> {
    (prop_oneof![1..12usize, 300..900usize], prop_oneof![Just(1), Just(4), Just(10_000i32)], 0..2u32)
        .prop_flat_map(|(len, scores, extremes)| {
            let extreme = prop::sample::select(&EXTREME_SCORES[..]);
            let score = (0..scores, extreme, 0..8u32).prop_map(move |(plain, extreme, draw)| {
                if draw < extremes { extreme } else { f64::from(plain) }
            });
            let bounds = (any_bound(0..len + 1), any_bound(0..len + 1));
            (prop::collection::vec(prop::option::weighted(0.8, score), len), prop::collection::vec(bounds, 8))
        })
}

fn members_of(scores: &[Option<f64>]) -> Vec<(f64, Bytes)> {
    scores.iter().enumerate().filter_map(|(number, score)| Some(((*score)?, member(number)))).collect()
}

#[test]
fn only_level_8_looks_beyond_the_lowest_score() {
    let span = Span::Members(Included(key("a2")), Excluded(key("a3")));
    for (rules, found) in [(Rules::Corrected, Vec::new()), (Rules::Level8, vec![key("a2")])] {
        let mut shard = shard_with(rules, vec![(1.0, key("a1")), (2.0, key("a2")), (3.0, key("a3"))]);
        assert_eq!(list(&shard, "z", all_of(span.clone())), found);
        let expected = found.len().to_string();
        assert_eq!(count(&shard, &span), expected);
        assert_eq!(
            shard.run(edit(&["part", "z"], SortedSetEdit::StoreRange(all_of(span.clone())))),
            expected
        );
        assert_eq!(shard.run(edit(&["z"], SortedSetEdit::RemoveSpan(span.clone()))), expected);
    }
}

#[test]
fn a_few_members_with_another_score_hide_no_range() {
    for size in [10, 1000] {
        let mut members: Vec<_> = (0..size).map(|n| (0.0, Bytes::from(format!("w{n:04}")))).collect();
        members[1].0 = 1.0;
        let shard = shard_with(Rules::Level8, members);
        let span = Span::Members(Included(key("w0005")), Included(key("w0007")));
        assert_eq!(list(&shard, "z", all_of(span)), ["w0005", "w0006", "w0007"]);
        let to_the_end = Span::Members(Included(key(&format!("w{:04}", size - 3))), Included(key("x")));
        assert_eq!(count(&shard, &to_the_end), "3");
        assert_eq!(list(&shard, "z", MemberRange { reverse: true, ..all_of(to_the_end) }).len(), 3);
    }
    let members = [(0.0, "a"), (0.0, "b"), (0.0, "c"), (1.0, "aa"), (1.0, "zz")];
    let shard = shard_with(Rules::Level8, members.map(|(score, member)| (score, key(member))).into());
    assert_eq!(list(&shard, "z", all_of(Span::Members(Included(key("b")), Last))), ["b", "c", "aa", "zz"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_range_is_exact_if_members_and_scores_have_the_same_order(
        (scores, bounds) in any_case(),
        reverse in any::<bool>(),
        (skip, limit) in (0..3usize, prop::option::of(0..200usize)),
    ) {
        let (mut scores, mut members): (Vec<f64>, Vec<Bytes>) = members_of(&scores).into_iter().unzip();
        scores.sort_by(f64::total_cmp);
        let mut shard = shard_with(Rules::Level8, scores.into_iter().zip(members.clone()).collect());
        for (first, last) in bounds {
            let span = Span::Members(first.clone(), last.clone());
            let mut inside: Vec<_> = members.iter().filter(|one| is_inside(one, &first, &last)).cloned().collect();
            prop_assert_eq!(count(&shard, &span), inside.len().to_string());
            if reverse {
                inside.reverse();
            }
            let mut page: Vec<_> = inside.iter().skip(skip).take(limit.unwrap_or(usize::MAX)).cloned().collect();
            let range = MemberRange { span: span.clone(), reverse, skip: skip as u64, limit: limit.map(|n| n as u64) };
            prop_assert_eq!(&list(&shard, "z", range.clone()), &page);
            shard.run(edit(&["part", "z"], SortedSetEdit::StoreRange(range)));
            page.sort();
            prop_assert_eq!(list(&shard, "part", all_of(Span::Ranks(0, -1))), page);
            if inside.len() <= members.len() / 3 {
                shard.run(edit(&["z"], SortedSetEdit::RemoveSpan(span)));
                members.retain(|one| !inside.contains(one));
                prop_assert_eq!(&list(&shard, "z", all_of(Span::Ranks(0, -1))), &members);
            }
        }
    }

    #[test]
    fn in_any_other_set_a_range_is_as_before_or_inside_its_bounds_and_ignores_the_layout((scores, bounds) in any_case()) {
        let shard = shard_with(Rules::Level8, members_of(&scores));
        let mut other = shard_with(Rules::Level8, members_of(&scores).into_iter().rev().collect());
        other.machine = through_a_snapshot(&other.machine, 4096);
        let level_7 = shard_with(Rules::Corrected, members_of(&scores));
        for (first, last) in bounds {
            let range = all_of(Span::Members(first.clone(), last.clone()));
            let found = list(&shard, "z", range.clone());
            prop_assert!(found == list(&level_7, "z", range.clone()) || found.iter().all(|one| is_inside(one, &first, &last)));
            prop_assert_eq!(list(&other, "z", range), found);
        }
    }
}
