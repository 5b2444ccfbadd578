//! Sorted sets large enough to lie in many runs, and what changes of them wake.

use crate::support::{Shard, key};
use bytes::Bytes;
use proptest::prelude::*;
use weir_stream::*;

fn edit(edit: SortedSetEdit) -> Command {
    Command::EditSortedSet { keys: vec![key("z")], edit }
}

fn look(query: SortedSetQuery) -> Query {
    Query::SortedSets { keys: vec![key("z")], query }
}

fn add(members: &[(f64, Bytes)]) -> Command {
    edit(SortedSetEdit::Add { members: members.to_vec(), only: AddOnly::default(), tells_changed: false })
}

/// As `show` writes members with their scores.
fn shown<'a>(members: impl Iterator<Item = &'a (f64, Bytes)>) -> String {
    let member = |(score, member): &(f64, Bytes)| format!("{}={score}", String::from_utf8_lossy(member));
    format!("{{{}}}", members.map(member).collect::<Vec<_>>().join(" "))
}

/// Members of a span of a list in order, found by looking at each.
fn expected(members: &[(f64, Bytes)], span: &Span, reverse: bool) -> Vec<(f64, Bytes)> {
    let mut walked = members.to_vec();
    if reverse {
        walked.reverse();
    }
    let above =
        |score: f64, bound: &ScoreBound| score > bound.score || (score == bound.score && !bound.excluded);
    let below =
        |score: f64, bound: &ScoreBound| score < bound.score || (score == bound.score && !bound.excluded);
    match span {
        Span::Ranks(first, last) => {
            let len = walked.len() as i64;
            let plain = |rank: i64| if rank < 0 { rank + len } else { rank };
            let (first, last) = (plain(*first), plain(*last));
            walked
                .into_iter()
                .zip(0..)
                .filter(|(_, at)| (first..=last).contains(at))
                .map(|(one, _)| one)
                .collect()
        }
        Span::Scores(first, last) => {
            walked.into_iter().filter(|(score, _)| above(*score, first) && below(*score, last)).collect()
        }
        Span::Members(..) => unreachable!("not drawn here"),
    }
}

fn any_span() -> impl Strategy<Value = Span> {
    let bound =
        || (0..50u8, any::<bool>()).prop_map(|(n, excluded)| ScoreBound { score: f64::from(n), excluded });
    prop_oneof![
        (-2100..2100i64, -2100..2100i64).prop_map(|(first, last)| Span::Ranks(first, last)),
        (bound(), bound()).prop_map(|(first, last)| Span::Scores(first, last)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn ranges_of_a_large_sorted_set_match_a_sorted_list(spans in prop::collection::vec((any_span(), any::<bool>()), 12), seed in any::<u32>()) {
        let mut shard = Shard::new();
        let mut members: Vec<(f64, Bytes)> = (0..2000u32)
            .map(|n| (f64::from(n.wrapping_mul(seed | 1) >> 8 & 63) - 9.0, Bytes::from(format!("member-{n}"))))
            .collect();
        shard.run(add(&members));
        members.sort_by(|left, right| left.partial_cmp(right).expect("numbers"));
        for (span, reverse) in spans {
            let part = expected(&members, &span, reverse);
            let range = MemberRange { span: span.clone(), reverse, skip: 0, limit: None };
            prop_assert_eq!(shard.ask(look(SortedSetQuery::Range { range, with_scores: true })), shown(part.iter()));
            let forward = expected(&members, &span, false);
            prop_assert_eq!(shard.ask(look(SortedSetQuery::Count(span.clone()))), forward.len().to_string());
            for (rank, (_, member)) in members.iter().enumerate().step_by(371) {
                let rank = if reverse { members.len() - 1 - rank } else { rank };
                let query = SortedSetQuery::Rank { member: member.clone(), reverse, with_score: false };
                prop_assert_eq!(shard.ask(look(query)), rank.to_string());
            }
            // A part of it goes, so that runs are cut and merged.
            if forward.len() < members.len() / 3 {
                prop_assert_eq!(shard.run(edit(SortedSetEdit::RemoveSpan(span))), forward.len().to_string());
                members.retain(|member| !forward.contains(member));
            }
        }
    }
}

#[test]
fn only_new_members_wake_blocked_clients() {
    let mut shard = Shard::new();
    shard.run(add(&[(1.0, key("a")), (2.0, key("b"))]));
    assert_eq!(shard.woken(), ["z"]);
    shard.run(add(&[(3.0, key("a"))]));
    assert!(shard.woken().is_empty());
    assert_eq!(shard.run(edit(SortedSetEdit::Pop { end: ScoreEnd::Min, count: None })), "[b 2]");
    assert!(shard.woken().is_empty());
    let keys = vec![key("copy"), key("z")];
    let range = MemberRange { span: Span::Ranks(0, -1), reverse: false, skip: 0, limit: None };
    assert_eq!(shard.run(Command::EditSortedSet { keys, edit: SortedSetEdit::StoreRange(range) }), "1");
    assert_eq!(shard.woken(), ["copy"]);
}

#[test]
fn a_refused_increment_leaves_no_key_and_no_change() {
    let mut shard = Shard::new();
    let increment = |by: f64, present| {
        let only = AddOnly { present, rising: None };
        edit(SortedSetEdit::Increment { by, member: key("a"), only })
    };
    assert_eq!(shard.run(increment(1.0, Some(true))), "nil");
    assert_eq!(shard.ask(Query::Exists { keys: vec![key("z")] }), "0");
    assert_eq!(shard.run(increment(f64::INFINITY, None)), "inf");
    let before = shard.machine.state_hash();
    assert_eq!(shard.run(increment(f64::NEG_INFINITY, None)), "!ERR resulting score is not a number (NaN)");
    assert_eq!(shard.machine.state_hash(), before);
}
