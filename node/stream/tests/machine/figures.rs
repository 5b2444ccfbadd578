//! The statistics of streams, groups and consumers that metrics and `weir doctor` use.

use crate::support::*;
use weir_stream::*;

/// Entries 1-1 .. `n`-1 and a group `g` that starts before them.
fn shard_with(n: u64) -> Shard {
    let mut shard = Shard::new();
    fill(&mut shard, n);
    shard
}

fn fill(shard: &mut Shard, n: u64) {
    shard.append("s", 1..=n, "f v");
    shard.run(xgroup_create("s", "g", "0"));
}

fn group(shard: &Shard) -> GroupStats {
    shard.machine.stream_stats(shard.now_ms, None, 10)[0].1.groups[0].clone()
}

fn read(shard: &mut Shard, count: u64) {
    let read = Xreadgroup { count: Some(count), ..xreadgroup_call("g", "c", "s", ">") };
    shard.run(Command::Xreadgroup(read));
}

#[test]
fn the_lag_is_counted_where_xinfo_does_not_know_it() {
    let mut shard = shard_with(500);
    read(&mut shard, 120);
    shard.run(xdel("s", "130-1 400-1 500-1"));
    assert!(shard.ask(xinfo_groups("s")).ends_with("lag=nil}]"));
    assert_eq!(group(&shard).lag, Some(377));
    read(&mut shard, 377);
    assert_eq!(group(&shard).lag, Some(0));
    // A group whose cursor was set explicitly, in a stream with a deleted entry.
    let middle = GroupChange::SetId { at: GroupStart::Id(id("250-0")), entries_read: None };
    shard.run(xgroup("s", "g", middle));
    assert!(shard.ask(xinfo_groups("s")).ends_with("lag=nil}]"));
    assert_eq!(group(&shard).lag, Some(249));
}

#[test]
fn a_lag_that_is_slow_to_count_is_omitted_until_the_group_advances() {
    let mut shard = Shard::new();
    // Each entry is a block, and these are some more than one call counts in.
    shard.run(Command::Configure(Settings { stream_node_max_entries: 1, stream_node_max_bytes: 0 }));
    fill(&mut shard, 16_400);
    read(&mut shard, 1);
    shard.run(xdel("s", "8000-1"));
    let behind = group(&shard);
    assert_eq!((behind.lag, behind.distance_ms), (None, 16_399));
    read(&mut shard, 20);
    assert_eq!(group(&shard).lag, Some(16_378));
}

#[test]
fn pending_entries_are_counted_by_age_and_consumers_report_their_times() {
    let mut shard = shard_with(10);
    assert_eq!(AGES_MS[..2], [60_000, 300_000]);
    read(&mut shard, 1);
    shard.wait_ms(250_000);
    read(&mut shard, 3);
    shard.wait_ms(60_000);
    read(&mut shard, 5);
    assert_eq!(group(&shard).pending_older, [4, 1, 0, 0]);
    // A released entry has no age.
    shard.run(Command::Xnack(xnack("s", "g", NackMode::Fail, "1-1 2-1")));
    assert_eq!(group(&shard).pending_older, [2, 0, 0, 0]);
    let seen_ms = shard.now_ms;
    shard.wait_ms(70);
    let consumer = ConsumerStats { name: key("c"), pending: 7, seen_ms, active_ms: Some(seen_ms) };
    assert_eq!(group(&shard).members, [consumer]);
}

#[test]
fn the_ages_of_very_many_old_entries_are_estimated_per_chunk() {
    let mut shard = shard_with(40_000);
    read(&mut shard, 30_000);
    shard.wait_ms(60_000);
    read(&mut shard, 10_000);
    let [minute, five, ..] = group(&shard).pending_older;
    assert!((29_500..=30_500).contains(&minute) && five == 0, "{minute} {five}");
}

#[test]
fn a_group_with_dangling_pending_entries_is_reported() {
    let mut shard = shard_with(4_000);
    read(&mut shard, 3_000);
    assert_eq!(shard.machine.ghosts(), []);
    shard.run(xtrim("s", minid("1400-0")));
    assert_eq!(shard.machine.ghosts(), [], "not most of them");
    shard.run(xtrim("s", minid("2900-0")));
    let named = Ghosts { key: key("s"), group: key("g"), pending: 3_000, gone: 2_899 };
    assert_eq!(shard.machine.ghosts(), [named]);
    shard.run(xtrim("s", maxlen(0)));
    assert_eq!(shard.machine.ghosts()[0].gone, 3_000);
    shard.run(xautoclaim("s", "g", "c", 0, "0", 9_000));
    assert_eq!(shard.machine.ghosts(), []);
}

#[test]
fn pending_entries_that_were_deleted_count_as_trimmed() {
    let trimmed = |shard: &Shard| {
        let groups = shard.machine.stream_summaries().flat_map(|stream| stream.group_views());
        groups.map(|group| group.pending_trimmed()).sum::<u64>()
    };
    for stream_node_max_entries in [1, 3, 100] {
        let mut shard = Shard::new();
        shard.run(Command::Configure(Settings { stream_node_max_entries, stream_node_max_bytes: 0 }));
        fill(&mut shard, 12);
        read(&mut shard, 12);
        shard.run(xack("s", "g", "7-1 8-1 9-1 10-1"));
        shard.run(xdel("s", "8-1"));
        assert_eq!(trimmed(&shard), 0);
        shard.run(xdel("s", "2-1 4-1 5-1 6-1 12-1"));
        assert_eq!(trimmed(&shard), 5);
        shard.run(xtrim("s", minid("3-0")));
        assert_eq!(trimmed(&shard), 6);
        shard.run(xack("s", "g", "5-1"));
        assert_eq!(trimmed(&shard), 5);
    }
}

#[test]
fn the_distance_of_a_group_that_never_read_starts_at_the_first_entry() {
    let mut shard = Shard::new();
    shard.append("s", 5_000..=5_007, "f v");
    shard.run(xgroup_create("s", "g", "0"));
    assert_eq!(group(&shard).distance_ms, 7);
    shard.run(xtrim("s", maxlen(0)));
    assert_eq!(group(&shard).distance_ms, 0);
}
