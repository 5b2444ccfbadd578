//! Tests of the cluster clock, with wall clocks that are set by hand.

use super::*;
use std::sync::atomic::AtomicI64;

const HOUR_MS: u64 = 3_600_000;
const NOW_MS: u64 = 10 * HOUR_MS;

#[derive(Default)]
struct Hands {
    wall_ms: AtomicI64,
    mono_ms: AtomicI64,
}
impl Hands {
    fn at(wall_ms: u64) -> Arc<Self> {
        let hands = Arc::new(Self::default());
        hands.set(wall_ms);
        hands
    }
    fn set(&self, wall_ms: u64) {
        self.wall_ms.store(wall_ms as i64, Ordering::Relaxed);
    }
    fn pass(&self, ms: u64) {
        self.wall_ms.fetch_add(ms as i64, Ordering::Relaxed);
        self.mono_ms.fetch_add(ms as i64, Ordering::Relaxed);
    }
}
impl Clock for Hands {
    fn wall_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::Relaxed) as u64
    }
    fn mono(&self) -> Duration {
        Duration::from_millis(self.mono_ms.load(Ordering::Relaxed) as u64)
    }
}

#[test]
fn an_unconfirmed_forward_jump_gains_at_most_a_tenth() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 0);
    assert_eq!(clock.stamp_ms(), NOW_MS);
    hands.pass(1_000);
    hands.set(NOW_MS + 8 * HOUR_MS);
    assert_eq!(clock.now_ms(), NOW_MS + 1_100);
}

/// Runs node 0 for `seconds` while the wall clocks are off by `off_ms`; further nodes are down. Announcements take
/// `delay_ms`. Returns how far cluster time then is ahead of real time.
fn run(clock: &StampClock, hands: &Hands, off_ms: &[u64], delay_ms: u64, seconds: u64) -> i64 {
    let real_ms = || NOW_MS + hands.mono().as_millis() as u64;
    for _ in 0..seconds {
        hands.pass(1_000);
        hands.set(real_ms() + off_ms[0]);
        for (peer, off_ms) in (1..).zip(&off_ms[1..]) {
            let reading = if delay_ms == 0 { Reading::Measured } else { Reading::AtLeast };
            clock.heard(peer, reading(real_ms() + off_ms - delay_ms));
        }
        clock.now_ms();
    }
    clock.now_ms() as i64 - real_ms() as i64
}

/// A node that agrees with its peers and has never led.
fn follower(nodes: usize) -> (StampClock, Arc<Hands>) {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, nodes - 1);
    run(&clock, &hands, &vec![0; nodes], 0, 1);
    (clock, hands)
}

#[test]
fn a_step_is_followed_exactly_when_a_majority_of_all_nodes_made_it() {
    for nodes in 1..=5usize {
        for (up, stepped) in (1..=nodes).flat_map(|up| (0..1u64 << up).map(move |set| (up, set))) {
            let (clock, hands) = follower(nodes);
            let off_ms: Vec<u64> = (0..up).map(|node| (stepped >> node & 1) * 24 * HOUR_MS).collect();
            let ahead_ms = run(&clock, &hands, &off_ms, 0, 10);
            match stepped.count_ones() as usize * 2 > nodes {
                true => assert_eq!(ahead_ms, 24 * HOUR_MS as i64, "{nodes} nodes: {off_ms:?}"),
                false => assert!(ahead_ms <= 1_000, "{nodes} nodes: {off_ms:?}"),
            }
        }
    }
}

#[test]
fn slow_links_neither_block_the_start_nor_hide_a_step() {
    for delay_ms in [55, 150, 1_500] {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        run(&clock, &hands, &[0; 3], delay_ms, 1);
        assert!(clock.is_known());
        let behind_ms = HOUR_MS as i64 - run(&clock, &hands, &[HOUR_MS; 3], delay_ms, 3);
        assert!((0..=delay_ms as i64).contains(&behind_ms), "{behind_ms} ms behind");
    }
}

#[test]
fn an_old_reading_does_not_confirm_a_step() {
    let (clock, hands) = follower(3);
    run(&clock, &hands, &[0, 0, HOUR_MS], 0, 1);
    assert!(run(&clock, &hands, &[HOUR_MS, 0], 0, 6) <= 600);
}

#[test]
fn a_step_past_the_limit_stays_refused_until_the_limit_is_raised() {
    let (clock, hands) = follower(3);
    let step_ms = 24 * HOUR_MS + 10_000;
    assert_eq!(run(&clock, &hands, &[step_ms; 3], 0, 1_000), 100_000);
    assert_eq!(clock.refused_step_ms(), step_ms - 100_000);
    clock.set_step_ms_max(step_ms);
    assert_eq!(run(&clock, &hands, &[step_ms; 3], 0, 1), step_ms as i64);
    assert_eq!(clock.refused_step_ms(), 0);
}

#[test]
fn correcting_the_clocks_clears_the_alarm() {
    let (clock, hands) = follower(3);
    run(&clock, &hands, &[48 * HOUR_MS; 3], 0, 5);
    assert!(clock.refused_step_ms() > 0);
    assert_eq!(run(&clock, &hands, &[0; 3], 0, 5), 0);
    assert_eq!(clock.refused_step_ms(), 0);
}

#[test]
fn a_backward_jump_slows_the_clock_and_never_turns_it_back() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 0);
    clock.stamp_ms();
    hands.pass(1_000);
    hands.set(10);
    assert_eq!(clock.now_ms(), NOW_MS + 900);
    assert_eq!(clock.now_ms(), NOW_MS + 900);
}

#[test]
fn a_node_far_from_the_median_follows_the_median() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 2);
    clock.stamp_ms();
    for peer in [2, 3] {
        clock.heard(peer, Reading::Measured(NOW_MS - 10_000));
    }
    assert_eq!(clock.median_offset_ms(), -10_000);
    hands.pass(10_000);
    assert_eq!(clock.now_ms(), NOW_MS + 9_000);
}

#[test]
fn a_node_that_boots_an_hour_ahead_gives_its_first_stamp_by_the_median() {
    let clock = StampClock::new(Hands::at(NOW_MS + HOUR_MS), 500, 2);
    clock.heard(2, Reading::Measured(NOW_MS));
    clock.heard(3, Reading::Measured(NOW_MS + 5));
    assert_eq!(clock.stamp_ms(), NOW_MS + 5);
}

#[test]
fn one_wrong_clock_does_not_move_the_median() {
    for wrong in [NOW_MS + HOUR_MS, NOW_MS - HOUR_MS] {
        let clock = StampClock::new(Hands::at(NOW_MS), 500, 2);
        clock.heard(2, Reading::Measured(NOW_MS));
        clock.heard(3, Reading::Measured(wrong));
        assert_eq!(clock.stamp_ms(), NOW_MS);
    }
}

#[test]
fn of_two_clocks_that_differ_the_earlier_is_followed_so_that_no_key_ends_early() {
    for (own, peer) in [(NOW_MS + HOUR_MS, NOW_MS), (NOW_MS, NOW_MS + HOUR_MS)] {
        let clock = StampClock::new(Hands::at(own), 500, 2);
        clock.heard(2, Reading::Measured(peer));
        assert_eq!(clock.stamp_ms(), NOW_MS);
    }
}

#[test]
fn a_clock_behind_what_was_stamped_goes_on_from_there() {
    let hands = Hands::at(NOW_MS - HOUR_MS);
    let clock = StampClock::new(hands.clone(), 500, 2);
    clock.heard(2, Reading::Measured(NOW_MS));
    clock.saw(NOW_MS - 300);
    assert_eq!(clock.stamp_ms(), NOW_MS - 300);
    hands.pass(1_000);
    assert_eq!(clock.stamp_ms(), NOW_MS + 700);
}

#[test]
fn a_clock_that_is_behind_causes_no_step_when_missing_nodes_return() {
    for (nodes, present) in [(3, 2), (5, 3), (4, 3), (9, 5)] {
        for wrong in 0..present {
            let (clock, hands) = follower(nodes);
            let real_ms = || NOW_MS + hands.mono().as_millis() as u64;
            let shows_ms = |node| real_ms() - if node == wrong { 4_000 } else { 0 };
            for second in 0..40 {
                hands.pass(1_000);
                hands.set(shows_ms(0));
                for peer in 1..if second < 30 { present } else { nodes } {
                    clock.heard(peer as NodeId, Reading::Measured(shows_ms(peer)));
                }
                assert_eq!(clock.now_ms(), real_ms(), "{present} of {nodes} nodes, second {second}");
            }
        }
    }
}

#[test]
fn a_node_that_is_cut_off_slows_down_for_its_own_clock_but_not_for_one_old_reading() {
    for (own_behind_ms, peer_behind_ms, passed_ms) in [(60_000, 0, 9_000), (0, 60_000, 10_000)] {
        let (clock, hands) = follower(3);
        let before_ms = clock.now_ms();
        clock.heard(1, Reading::Measured(hands.wall_ms() - peer_behind_ms));
        hands.set(hands.wall_ms() - own_behind_ms);
        hands.pass(10_000);
        assert_eq!(clock.now_ms() - before_ms, passed_ms);
    }
}

#[test]
fn a_clock_that_loses_time_gradually_is_followed_only_within_the_tolerated_skew() {
    let (clock, hands) = follower(3);
    let real_ms = || NOW_MS + hands.mono().as_millis() as u64;
    for second in 0..60 {
        hands.pass(1_000);
        hands.set(real_ms() - second / 5 * 400);
        clock.heard(1, Reading::Measured(real_ms()));
        assert!(real_ms() - clock.now_ms() <= 500, "second {second}");
    }
}

#[test]
fn after_a_full_restart_a_time_that_is_ahead_runs_on_without_a_write() {
    let (hands, ahead_ms) = (Hands::at(NOW_MS), NOW_MS + HOUR_MS);
    let clock = StampClock::new(hands.clone(), 500, 1);
    clock.saw(ahead_ms);
    hands.pass(5_000);
    assert!(clock.announce().is_none());
    clock.heard(2, Reading::Measured(NOW_MS + 5_000));
    assert_eq!(clock.now_ms(), ahead_ms);
    hands.pass(1_000);
    assert_eq!(clock.now_ms(), ahead_ms + 900);
    assert_eq!(restart_beside(&clock, &hands).stamp_ms(), ahead_ms + 900);
}

/// Starts a node with an empty log, which hears `peer` and one node that announces no cluster time.
fn restart_beside(peer: &StampClock, hands: &Arc<Hands>) -> StampClock {
    let clock = StampClock::new(hands.clone(), 500, 2);
    clock.heard(2, Reading::Measured(hands.wall_ms()));
    clock.now_ms();
    clock.heard_time(1, peer.announce().unwrap());
    clock.heard(1, Reading::Measured(hands.wall_ms()));
    clock
}

#[test]
fn a_rolling_restart_keeps_a_time_that_differs_from_the_wall_clocks() {
    // Two corrected steps, and a refused one.
    for (first_ms, then_ms) in [(HOUR_MS, 0), (2_000, 0), (0, 48 * HOUR_MS)] {
        let (survivor, hands) = follower(3);
        run(&survivor, &hands, &[first_ms; 3], 0, 5);
        run(&survivor, &hands, &[then_ms; 3], 0, 5);
        let mut clock = restart_beside(&survivor, &hands);
        for _ in 0..3 {
            run(&clock, &hands, &[then_ms; 3], 0, 3);
            assert_eq!(clock.stamp_ms(), survivor.now_ms(), "clocks off by {first_ms}, then {then_ms}");
            assert_eq!(clock.refused_step_ms() > 0, then_ms > 0);
            assert_eq!(clock.steps_between(0, u64::MAX), []);
            clock = restart_beside(&clock, &hands);
        }
    }
}

#[test]
fn a_leader_catches_up_with_a_step_that_it_missed_but_not_with_tolerated_skew() {
    for (peer_ahead_ms, expected_ms) in [(400, 0), (HOUR_MS, HOUR_MS)] {
        let (clock, _) = follower(3);
        let before_ms = clock.stamp_ms();
        let peer = StampClock::new(Hands::at(before_ms + peer_ahead_ms), 500, 0);
        clock.set_peers([1, 2].into());
        clock.heard_time(3, peer.announce().unwrap());
        assert_eq!(clock.now_ms(), before_ms, "node 3 does not count");
        clock.heard_time(1, peer.announce().unwrap());
        assert_eq!(clock.now_ms(), before_ms + expected_ms);
        assert_eq!(clock.steps_between(0, u64::MAX).is_empty(), expected_ms == 0);
    }
}

#[test]
fn a_late_announcement_changes_nothing_even_after_a_promotion() {
    let (clock, hands) = follower(3);
    clock.saw(NOW_MS + HOUR_MS);
    let late = clock.announce().unwrap();
    hands.pass(1_000);
    clock.heard_time(1, late);
    assert_eq!(clock.now_ms(), NOW_MS + HOUR_MS + 900);

    let time_ms = NOW_MS - HOUR_MS;
    clock.start_at(ClockStart { epoch: 1, time_ms, wall_ms: hands.wall_ms(), log_ms: clock.now_ms() });
    clock.heard_time(1, late);
    assert_eq!(clock.now_ms(), time_ms);
    let joined = restart_beside(&clock, &hands);
    run(&joined, &hands, &[0; 3], 0, 5);
    assert_eq!(joined.stamp_ms(), time_ms + 5_500);
}

#[test]
fn the_offset_shows_a_corrected_step_but_not_one_wrong_clock() {
    let (clock, hands) = follower(3);
    for off_ms in [&[HOUR_MS, 0, 0][..], &[HOUR_MS], &[0, HOUR_MS]] {
        run(&clock, &hands, off_ms, 0, 10);
        assert_eq!(clock.time_offset_ms(), 0);
    }
    run(&clock, &hands, &[HOUR_MS; 3], 0, 5);
    run(&clock, &hands, &[0; 3], 0, 10);
    assert_eq!((clock.time_offset_ms(), clock.median_offset_ms()), (HOUR_MS as i64 - 1_000, 0));
}

#[test]
fn a_promotion_that_is_applied_late_loses_no_time_unless_it_is_replayed() {
    let hands = Hands::at(NOW_MS);
    let running = StampClock::new(hands.clone(), 500, 0);
    let start = ClockStart { epoch: 1, time_ms: NOW_MS + HOUR_MS, wall_ms: NOW_MS, log_ms: NOW_MS };
    hands.pass(2_000);
    let restarted = StampClock::new(hands.clone(), 500, 0);
    for (clock, passed_ms) in [(running, 1_800), (restarted, 0)] {
        clock.start_at(start);
        assert_eq!(clock.stamp_ms(), start.time_ms + passed_ms);
    }
}

#[test]
fn a_step_of_the_wall_clock_is_no_delay_of_a_promotion() {
    let hands = Hands::at(NOW_MS - 60_000);
    let clock = StampClock::new(hands.clone(), 500, 0);
    clock.stamp_ms();
    hands.pass(60_000);
    hands.set(NOW_MS + 30_000);
    clock.start_at(ClockStart { epoch: 1, time_ms: NOW_MS + HOUR_MS, wall_ms: NOW_MS, log_ms: NOW_MS });
    assert_eq!(clock.stamp_ms(), NOW_MS + HOUR_MS);
}

#[test]
fn a_promoted_cluster_continues_the_old_time_in_either_direction_and_slews_to_its_own() {
    for (offset_ms, after_a_minute_ms) in [(-600_000, -594_000), (600_000, 594_000)] {
        let hands = Hands::at(NOW_MS);
        let clock = StampClock::new(hands.clone(), 500, 0);
        clock.saw(clock.stamp_ms());
        let start = ClockStart {
            epoch: 2,
            time_ms: NOW_MS.saturating_add_signed(offset_ms),
            wall_ms: NOW_MS,
            log_ms: NOW_MS,
        };
        clock.start_at(start);
        clock.saw_since(0, NOW_MS + HOUR_MS);
        assert_eq!(clock.stamp_ms(), start.time_ms);
        assert_eq!(run(&clock, &hands, &[0], 0, 60), after_a_minute_ms);
        assert_eq!(clock.steps_between(0, u64::MAX), []);
        assert_eq!(clock.log_now_ms(), clock.now_ms().max(NOW_MS + 60_000));

        let restarted = StampClock::new(hands.clone(), 500, 0);
        restarted.start_at(start);
        restarted.saw_since(2, clock.stamp_ms());
        assert_eq!(restarted.stamp_ms(), clock.stamp_ms());
        assert_eq!(run(&clock, &hands, &[0], 0, 6000), 0);
    }
}

#[test]
fn a_restarted_clock_does_not_go_back_to_an_old_start() {
    let clock = StampClock::new(Hands::at(NOW_MS + HOUR_MS), 500, 0);
    clock.now_ms();
    clock.start_at(ClockStart { epoch: 1, time_ms: NOW_MS + 300, wall_ms: NOW_MS, log_ms: NOW_MS });
    assert_eq!(clock.stamp_ms(), NOW_MS + HOUR_MS);
}

#[test]
fn a_correction_of_the_wall_clocks_ends_the_offset_of_a_promotion_across_restarts() {
    let hands = Hands::at(NOW_MS + HOUR_MS);
    let (clock, restarted) = (StampClock::new(hands.clone(), 500, 0), StampClock::new(hands.clone(), 500, 0));
    let mut start = ClockStart { epoch: 1, time_ms: NOW_MS, wall_ms: NOW_MS + HOUR_MS, log_ms: 0 };
    clock.start_at(start);
    clock.stamp_ms();
    assert_eq!(clock.correction_ms(), Some(0));
    run(&clock, &hands, &[0], 0, 60);
    restarted.start_at(start);
    assert_eq!(restarted.now_ms(), NOW_MS);
    start.wall_ms -= clock.correction_ms().unwrap();
    restarted.start_at(start);
    assert!(restarted.stamp_ms().abs_diff(NOW_MS + 60_000) <= 1, "the correction is in whole milliseconds");
}

#[test]
fn a_correction_needs_a_majority_of_the_clocks_but_not_those_of_nodes_that_are_down() {
    for (up, is_recorded) in [(1, false), (2, true)] {
        let hands = Hands::at(NOW_MS + HOUR_MS);
        let clock = StampClock::new(hands.clone(), 500, 2);
        clock.start_at(ClockStart { epoch: 1, time_ms: NOW_MS, wall_ms: NOW_MS + HOUR_MS, log_ms: 0 });
        run(&clock, &hands, &[HOUR_MS; 3], 0, 2);
        run(&clock, &hands, &vec![0; up], 0, 7);
        assert_eq!(clock.correction_ms().unwrap() > HOUR_MS / 2, is_recorded, "{up} nodes are up");
    }
}

#[test]
fn a_clock_that_is_held_back_follows_corrections_and_further_steps_of_the_wall_clocks() {
    for (wall_ms, expected_ms) in [(0, 0), (2 * HOUR_MS, HOUR_MS as i64 + 1000)] {
        let hands = Hands::at(NOW_MS + HOUR_MS);
        let clock = StampClock::new(hands.clone(), 500, 0);
        clock.start_at(ClockStart { epoch: 2, time_ms: NOW_MS, wall_ms: NOW_MS + HOUR_MS, log_ms: NOW_MS });
        clock.stamp_ms();
        let ahead_ms = run(&clock, &hands, &[wall_ms], 0, 10);
        assert!((ahead_ms - expected_ms).abs() < 10, "{ahead_ms}");
    }
}

#[test]
fn a_jump_between_two_measurements_moves_no_first_stamp() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 2);
    for peer in [2, 3] {
        clock.heard(peer, Reading::Measured(NOW_MS));
    }
    hands.pass(200);
    hands.set(NOW_MS + HOUR_MS);
    assert_eq!(clock.stamp_ms(), NOW_MS + 200);
}

#[test]
fn a_measurement_outlasts_what_merely_came_by() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 1);
    clock.heard(2, Reading::AtLeast(NOW_MS - 3_000));
    assert_eq!(clock.median_offset_ms(), -3_000);
    clock.heard(2, Reading::Measured(NOW_MS - 10));
    clock.heard(2, Reading::AtLeast(NOW_MS - 3_000));
    assert_eq!(clock.median_offset_ms(), -10);
}

/// Returns the first timestamp of node `me` after it has started and heard the peers in the bit set `who`, or
/// `None` if it may not issue one. `off_ms` holds the error of each node's wall clock.
fn first_stamp(off_ms: &[i64], me: usize, who: usize) -> Option<u64> {
    let shows = |node: usize| NOW_MS.saturating_add_signed(off_ms[node]);
    let clock = StampClock::new(Hands::at(shows(me)), 500, off_ms.len() - 1);
    for peer in (0..off_ms.len()).filter(|peer| *peer != me && who >> peer & 1 == 1) {
        clock.heard(peer as NodeId, Reading::Measured(shows(peer)));
    }
    clock.everybody_asked();
    clock.is_known().then(|| clock.stamp_ms())
}

/// Returns the first timestamps of all nodes, for every set of peers that each could have heard. The nodes in
/// the bit set `wrong` have wrong clocks.
fn first_stamps(nodes: usize, wrong: usize, by_ms: i64) -> Vec<u64> {
    let off_ms: Vec<i64> =
        (0..nodes).map(|node| if wrong >> node & 1 == 1 { by_ms * (node as i64 + 1) } else { 0 }).collect();
    let all = (0..nodes).flat_map(|me| (0..1 << nodes).map(move |who| (me, who)));
    all.filter_map(|(me, who)| first_stamp(&off_ms, me, who)).collect()
}

#[test]
fn a_minority_of_clocks_moves_no_first_stamp_ahead_whoever_was_heard_and_a_majority_does() {
    for nodes in 1..=5usize {
        for wrong in 0..1usize << nodes {
            let minority = (wrong.count_ones() as usize) * 2 < nodes;
            let all = first_stamps(nodes, wrong, HOUR_MS as i64);
            assert!(!all.is_empty());
            let ahead = all.iter().any(|stamp| *stamp > NOW_MS + 500);
            let majority = wrong.count_ones() as usize * 2 > nodes;
            assert!(!(minority && ahead), "{nodes} nodes, wrong {wrong:b}");
            assert!(!majority || ahead, "{nodes} nodes, wrong {wrong:b}: not seen");
        }
    }
}

#[test]
fn clocks_that_are_wrong_one_after_another_move_no_first_stamp() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 2);
    // Node 2 reports a wrong time and is then cut off. Its clock may have been corrected since.
    clock.heard(2, Reading::Measured(NOW_MS + HOUR_MS));
    clock.heard(3, Reading::Measured(NOW_MS));
    hands.pass(6_000);
    hands.set(NOW_MS + 2 * HOUR_MS);
    clock.heard(3, Reading::Measured(NOW_MS + 6_000));
    assert_eq!(clock.stamp_ms(), NOW_MS + 6_000);
}

#[test]
fn a_node_that_was_alone_for_long_goes_by_the_earliest_clock_it_knows() {
    let hands = Hands::at(NOW_MS);
    let clock = StampClock::new(hands.clone(), 500, 2);
    clock.heard(2, Reading::Measured(NOW_MS + HOUR_MS));
    clock.heard(3, Reading::Measured(NOW_MS));
    hands.pass(6_000);
    hands.set(NOW_MS + 2 * HOUR_MS);
    assert_eq!(clock.stamp_ms(), NOW_MS + 6_000);
}

#[tokio::test]
async fn a_node_without_peers_knows_and_one_with_peers_waits_for_all_or_for_the_first_round() {
    let clock = |peers| StampClock::new(Hands::at(NOW_MS), 500, peers);
    assert!(clock(0).is_known());
    let all = clock(2);
    all.everybody_asked();
    assert!(!all.is_known(), "nobody has answered");
    all.heard(2, Reading::Measured(NOW_MS));
    assert!(!all.is_known(), "the other may yet answer");
    let (woken, ()) = tokio::join!(all.known(), async { all.heard(3, Reading::AtLeast(NOW_MS)) });
    assert_eq!((woken, all.is_known()), ((), true));
    let some = clock(2);
    some.heard(2, Reading::Measured(NOW_MS));
    some.everybody_asked();
    assert!(some.is_known());
}

#[test]
fn the_majority_follows_the_membership() {
    let (clock, hands) = follower(1);
    clock.set_peers([1, 2].into());
    assert!(run(&clock, &hands, &[HOUR_MS, 0, 0, HOUR_MS, HOUR_MS], 0, 10) <= 1_000, "3 and 4 do not count");
    clock.set_peers([2, 4].into());
    assert_eq!(run(&clock, &hands, &[HOUR_MS, 0, 0, 0, HOUR_MS], 0, 10), HOUR_MS as i64);
}

#[test]
fn a_majority_of_one_shard_starts_at_its_earliest_clock() {
    let clock = StampClock::new(Hands::at(NOW_MS + HOUR_MS), 500, 5);
    clock.accept_majority_of(&[1, 4, 9], 1);
    clock.heard(9, Reading::Measured(NOW_MS));
    clock.everybody_asked();
    assert!(!clock.is_known());
    clock.accept_majority_of(&[1, 4, 9], 1);
    assert!(clock.is_known());
    assert_eq!(clock.stamp_ms(), NOW_MS);
}

#[test]
fn a_gap_in_the_monotonic_clock_counts_only_as_far_as_a_peer_confirms_it() {
    // A pause, a jump of both clocks, and a jump of the monotonic clock alone.
    for (real_ms, wall_ms) in [(HOUR_MS, HOUR_MS), (0, HOUR_MS), (0, 0)] {
        let ((clock, hands), (peer, peer_hands)) = (follower(3), follower(3));
        let (before_ms, late, late_sent) = (clock.stamp_ms(), peer.announce(), hands.mono());
        clock.heard_reply(1, late, late_sent);
        hands.pass(HOUR_MS);
        hands.set(before_ms + wall_ms);
        peer_hands.pass(real_ms);
        assert!(!clock.is_running() && clock.announce().is_none());
        clock.heard_reply(1, late, late_sent);
        assert_eq!((clock.is_running(), clock.stamp_ms()), (false, before_ms));

        let ended = clock.gap_ended();
        clock.heard(1, Reading::Measured(peer_hands.wall_ms()));
        clock.heard_reply(1, peer.announce(), hands.mono());
        assert!(clock.is_running() && ended.has_changed().unwrap());
        assert_eq!(clock.stamp_ms(), before_ms + real_ms);
    }
}

#[test]
fn a_gap_counts_if_the_peers_were_paused_too_or_do_not_reply() {
    for replies in [true, false] {
        let (clock, hands) = follower(3);
        clock.heard_reply(1, None, hands.mono());
        hands.pass(HOUR_MS);
        assert!(!clock.is_running());
        match replies {
            true => clock.heard_reply(1, None, hands.mono()),
            false => hands.pass(2_000),
        }
        assert!(clock.is_running());
        assert_eq!(clock.stamp_ms(), hands.wall_ms());
    }
}
