//! With RETRIES ALTERNATE, neither postponed nor healthy jobs can starve the other kind.

use super::*;
use crate::delivery::keyed;

const STARTS: u64 = 200;

/// Where the postponed jobs are, relative to the healthy ones.
#[derive(Debug, Clone, Copy)]
enum Layout {
    NoIndex,
    NoKeys,
    OwnKeys,
    /// Only the postponed jobs have keys.
    HealthyWithoutKey,
    OneWideKey,
}

const LAYOUTS: [Layout; 5] =
    [Layout::NoIndex, Layout::NoKeys, Layout::OwnKeys, Layout::HealthyWithoutKey, Layout::OneWideKey];

/// Has `count` due retries, and then more healthy jobs than a test starts.
fn with_postponed(layout: Layout, count: u64) -> Shard {
    let limits = match layout {
        Layout::NoIndex => Default::default(),
        Layout::OneWideKey => keyed(10_000, None),
        _ => keyed(1, None),
    };
    let mut shard = Shard::with_options(Rules::Level10, ack_wait(60_000), limits, Default::default());
    for n in 1..=count + STARTS {
        let fields = match layout {
            Layout::OwnKeys | Layout::HealthyWithoutKey if n <= count => format!("k {n}"),
            Layout::OwnKeys | Layout::OneWideKey => "k healthy".into(),
            _ => "no key".into(),
        };
        shard.run(xadd("s", &format!("{n}-0"), &fields));
        if n == count {
            shard.lead(0);
            let receipts = Vec::from_iter(shard.jobs(xtake("g", "a", count, None)).iter().map(receipt_of));
            shard.settle(SettleAction::Silent, &receipts);
        }
    }
    shard.lead(0);
    shard
}

/// Starts [`STARTS`] jobs. Those up to the millisecond `postponed` are due again at once, and the others succeed.
fn start_jobs(shard: &mut Shard, postponed: u64, take: impl Fn() -> Command) -> Vec<EntryId> {
    let mut started = Vec::new();
    while (started.len() as u64) < STARTS {
        let receipts = Vec::from_iter(shard.jobs(take()).iter().map(receipt_of));
        assert!(!receipts.is_empty());
        for receipt in receipts {
            let is_healthy = receipt.id.ms > postponed;
            shard.settle(if is_healthy { SettleAction::Done } else { SettleAction::Silent }, &[receipt]);
            started.push(receipt.id);
        }
    }
    started.truncate(STARTS as usize);
    started
}

fn healthy_starts(shard: &mut Shard, postponed: u64, take: impl Fn() -> Command) -> usize {
    start_jobs(shard, postponed, take).iter().filter(|id| id.ms > postponed).count()
}

#[test]
fn healthy_and_postponed_jobs_each_get_about_half_of_the_starts() {
    for layout in LAYOUTS {
        // One ordered key starts only one job per take.
        let counts: &[u64] = if matches!(layout, Layout::OwnKeys) { &[1] } else { &[1, 5] };
        for (postponed, count) in [30, 1000].into_iter().flat_map(|one| counts.iter().map(move |n| (one, *n)))
        {
            let mut shard = with_postponed(layout, postponed);
            let healthy = healthy_starts(&mut shard, postponed, || alternating(xtake("g", "a", count, None)));
            assert!(
                (80..=140).contains(&healthy),
                "{healthy} with {layout:?}, {postponed} postponed, COUNT {count}"
            );
        }
    }
}

#[test]
fn a_lane_with_a_retry_and_a_backlog_starves_neither_beside_postponed_keys() {
    for fields in ["k tenant", "no key"] {
        let mut shard =
            Shard::with_options(Rules::Level10, ack_wait(60_000), keyed(1000, None), Default::default());
        for n in 1..=50 {
            shard.run(xadd("s", &format!("{n}-0"), &format!("k {n}")));
        }
        shard.append("s", 51..=STARTS + 51, fields);
        shard.lead(0);
        // The lane's first job keeps failing too.
        let receipts = Vec::from_iter(shard.jobs(xtake("g", "a", 51, None)).iter().map(receipt_of));
        shard.settle(SettleAction::Silent, &receipts);
        let started = start_jobs(&mut shard, 51, || alternating(xtake("g", "a", 1, None)));
        let healthy = started.iter().filter(|id| id.ms > 51).count();
        let own_retries = started.iter().filter(|id| id.ms == 51).count();
        assert!(healthy >= 80 && own_retries >= 10, "{healthy} and {own_retries} with {fields}");
    }
}

#[test]
fn jobs_that_are_always_due_do_not_starve_the_later_retries_of_their_lane() {
    for layout in [Layout::NoIndex, Layout::NoKeys, Layout::OneWideKey] {
        let mut shard = with_postponed(layout, 30);
        let started = start_jobs(&mut shard, 30, || alternating(xtake("g", "a", 1, None)));
        let retries = Vec::from_iter(started.iter().map(|id| id.ms).filter(|ms| *ms <= 30).take(60));
        assert_eq!(retries, Vec::from_iter((1..=30).chain(1..=30)), "{layout:?}");
    }
}

#[test]
fn a_job_that_is_returned_unstarted_goes_ahead_of_the_postponed_ones() {
    for layout in [Layout::NoKeys, Layout::OneWideKey] {
        let mut shard = with_postponed(layout, 1000);
        let taken = Vec::from_iter(shard.jobs(alternating(xtake("g", "a", 10, None))).iter().map(receipt_of));
        let (healthy, postponed) = taken.into_iter().partition::<Vec<_>, _>(|receipt| receipt.id.ms > 1000);
        shard.settle(SettleAction::Silent, &postponed);
        shard.settle(SettleAction::Unstarted, &healthy);
        let started = start_jobs(&mut shard, 1000, || alternating(xtake("g", "a", 1, None)));
        assert!(healthy.iter().all(|receipt| started[..16].contains(&receipt.id)), "{layout:?}: {started:?}");
    }
}

#[test]
fn jobs_that_are_returned_unstarted_keep_the_order_of_their_ids() {
    let mut shard = with_postponed(Layout::OneWideKey, 0);
    let taken = Vec::from_iter(shard.jobs(alternating(xtake("g", "a", 5, None))).iter().map(receipt_of));
    for receipt in taken.iter().rev() {
        shard.settle(SettleAction::Unstarted, &[*receipt]);
    }
    let ids = Vec::from_iter(taken.iter().map(|receipt| receipt.id));
    let mut started = start_jobs(&mut shard, 0, || alternating(xtake("g", "a", 1, None)));
    started.retain(|id| ids.contains(id));
    assert_eq!((ids.len(), started), (5, ids));
}

#[test]
fn the_shares_do_not_depend_on_the_gaps_between_ids() {
    for gap in [19, 87, 89, 231, 500, 1000, 60_000] {
        let mut shard =
            Shard::with_options(Rules::Level10, ack_wait(60_000), Default::default(), Default::default());
        shard.append("s", (1..=STARTS).map(|n| n * gap), "f v");
        let healthy = healthy_starts(&mut shard, gap, || alternating(xtake("g", "a", 1, None)));
        assert!((80..=140).contains(&healthy), "{healthy} with a gap of {gap}");
    }
}

#[test]
fn takes_are_full_and_alternate_after_the_cursor_has_moved_back() {
    let mut shard = with_postponed(Layout::NoIndex, 30);
    let change = GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None };
    shard.run(Command::Xgroup { key: key("s"), group: key("g"), change });
    let mut last = EntryId::MIN;
    for _ in 0..20 {
        let receipts =
            Vec::from_iter(shard.jobs(alternating(xtake("g", "a", 10, None))).iter().map(receipt_of));
        assert_eq!(receipts.len(), 10);
        last = last.max(receipts[9].id);
        shard.settle(SettleAction::Silent, &receipts);
    }
    assert!(last.ms > 30, "{last}");
}

#[test]
fn a_take_without_the_option_keeps_its_order() {
    for layout in LAYOUTS {
        let mut shard = with_postponed(layout, 300);
        assert!(healthy_starts(&mut shard, 300, || xtake("g", "a", 1, None)) <= 1, "{layout:?}");
    }
}

#[test]
fn an_ordered_key_still_waits_for_its_retry() {
    let mut shard = Shard::with_ordered_jobs("x x");
    assert!(shard.run(alternating(xtake("g", "a", 1, None))).starts_with("!TRYAGAIN"));
    shard.run(Command::switch_rules(Rules::Level10));
    for _ in 0..10 {
        let receipts =
            Vec::from_iter(shard.jobs(alternating(xtake("g", "a", 2, None))).iter().map(receipt_of));
        assert_eq!(Vec::from_iter(receipts.iter().map(|receipt| receipt.id)), [id("1-0")]);
        shard.settle(SettleAction::Silent, &receipts);
    }
}
