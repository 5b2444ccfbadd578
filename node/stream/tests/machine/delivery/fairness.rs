//! No ordering key and no priority level starves. Each test of keys also shows that the rules of level 7 fail it.

mod observer;

use super::random::Random;
use super::*;
use observer::{Observer, Options, Overtakes};

const TENANTS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Runs random arrivals, failures, timeouts and pauses under random limits. The observer checks every read.
fn random_traffic(rules: Rules, seed: u64, has_priorities: bool) -> Overtakes {
    let mut random = Random(seed);
    let options = Options {
        ack_wait_ms: 150,
        backoff_ms: random.pick(&[0, 0, 20]),
        per_key: random.pick(&[1, 3, 1000]),
        key_rate: random.pick(&[None, Some(Rate { count: 3, window_ms: 100 })]),
        rate: random.pick(&[None, None, Some(Rate { count: 12, window_ms: 100 })]),
        ratio: has_priorities.then(|| random.pick(&[0, 1, 3, 10])),
    };
    let (mut queue, mut taken) = (Observer::new(rules, seed, options), Vec::new());
    for step in 0..1000 {
        let level = if has_priorities { random.pick(&[1, 1, 2, 3, 5]) } else { 3 };
        match random.below(100) {
            0..15 => queue.add(random.pick(&TENANTS), level),
            15..22 => queue.add(&format!("once-{step}"), level),
            22..55 => taken.extend(queue.take()),
            55..86 if !taken.is_empty() => {
                let job = taken.swap_remove(random.below(taken.len() as u64) as usize);
                // The jobs of one tenant always fail. A job that is neither acknowledged nor failed times out.
                match random.below(8) {
                    0 => {}
                    outcome if outcome == 1 || job.fields.starts_with("k a ") => queue.fail(&job),
                    _ => queue.ack(&job),
                }
            }
            86 => queue.pause(random.pick(&TENANTS), 60),
            _ => queue.wait(random.pick(&[1, 5, 30])),
        }
    }
    queue.finish()
}

#[test]
fn no_ready_key_is_overtaken_twice_by_an_equal_key_or_once_by_a_new_key() {
    let mut before = Overtakes::default();
    for seed in 0..12 {
        assert_eq!(random_traffic(Rules::Level9, seed, false), Overtakes::default(), "seed {seed}");
        let overtakes = random_traffic(Rules::Level8, seed, false);
        assert_eq!((overtakes.repeated, overtakes.by_new_keys), (0, 0), "seed {seed}");
        before.of_busy_keys += overtakes.of_busy_keys;
        let overtakes = random_traffic(Rules::Corrected, seed, false);
        before.repeated += overtakes.repeated;
        before.by_new_keys += overtakes.by_new_keys;
    }
    assert!(before.repeated > 0 && before.by_new_keys > 0 && before.of_busy_keys > 0, "{before:?}");
}

#[test]
fn with_priorities_the_ratio_and_the_limits_of_keys_hold_and_each_level_is_fair() {
    for seed in 0..32 {
        assert_eq!(random_traffic(Rules::Level9, seed, true), Overtakes::default(), "seed {seed}");
    }
}

#[test]
fn busy_levels_share_the_deliveries_by_the_ratio_even_if_jobs_fail() {
    // Each level takes `ratio` of every `ratio + 1` deliveries that the levels above it have left.
    for (ratio, expected) in [(0, [484, 0, 0]), (1, [242, 121, 121]), (10, [440, 40, 4])] {
        let (limits, mut random) = (keyed(1000, None), Random(ratio));
        let mut shard = Shard::with_options(Rules::Level8, ack_wait(30_000), limits, priorities(ratio));
        let mut shares = [0; 3];
        for _ in 0..484 {
            for level in [5, 3, 1] {
                shard.run(xadd("s", "*", &format!("k {} p {level}", random.pick(&TENANTS))));
            }
            let job = shard.take(1).remove(0);
            shares[["1", "3", "5"].iter().position(|level| job.fields.ends_with(level)).unwrap()] += 1;
            if random.below(3) == 0 { shard.fail(&job) } else { shard.ack(&job) }
        }
        assert_eq!(shares, expected, "ratio {ratio}");
    }
}

#[test]
fn a_key_that_gives_urgent_turns_to_its_own_lower_lane_starves_no_other_level() {
    let mut shard = Shard::with_options(Rules::Level8, ack_wait(30_000), keyed(2, None), priorities(10));
    shard.append("s", 1..=3000, "k a p 1");
    shard.append("s", 3001..=3500, "k a p 5");
    shard.append("s", 3501..=3800, "k b p 3");
    shard.append("s", 3801..=3850, "k c p 4");
    shard.append("s", 3851..=3900, "k d p 5");
    // Each of two workers holds one job, so one of them reads while the other still has its job.
    let (mut held, mut served) = (shard.take(1).remove(0), Vec::new());
    for _ in 0..3000 {
        let next = shard.take(1).remove(0);
        shard.ack(&held);
        served.push(std::mem::replace(&mut held, next).fields);
    }
    for lane in ["k a p 1", "k a p 5", "k b p 3", "k c p 4", "k d p 5"] {
        assert!(served.iter().any(|fields| fields == lane), "{lane} got no delivery");
    }
}

#[test]
fn retries_that_use_up_perkey_inherit_the_priority_of_the_entry_that_waits_for_them() {
    let mut shard = Shard::with_options(Rules::Level8, ack_wait(30_000), keyed(2, None), priorities(0));
    shard.append("s", 1..=2, "k a p 5");
    let failed = shard.take(2);
    shard.append("s", 3..=20, "k b p 3");
    failed.iter().for_each(|job| shard.fail(job));
    shard.append("s", 21..=21, "k a p 1");
    // The second retry holds up nothing urgent, and so keeps its own priority.
    for expected in ["1-1", "21-1", "3-1", "4-1"] {
        let job = shard.take(1).remove(0);
        assert_eq!(job.id, expected);
        shard.ack(&job);
    }
}

#[test]
fn a_tenant_whose_jobs_always_fail_leaves_a_healthy_tenant_half_of_the_deliveries() {
    let healthy_of_200 = |rules, max_deliver| {
        let change = PolicyChange { max_deliver, ..ack_wait(30_000) };
        let mut shard = Shard::with_options(rules, change, keyed(1000, None), Default::default());
        shard.append("s", 1..=200, "k failing");
        shard.append("s", 201..=400, "k healthy");
        let mut healthy = 0;
        for _ in 0..200 {
            let job = shard.take(1).remove(0);
            if job.fields == "k healthy" {
                shard.ack(&job);
                healthy += 1;
            } else {
                shard.fail(&job);
            }
        }
        healthy
    };
    assert_eq!([Some(10), None].map(|limit| healthy_of_200(Rules::Level8, limit)), [100, 100]);
    assert_eq!([Some(10), None].map(|limit| healthy_of_200(Rules::Corrected, limit)), [18, 0]);
}

/// Four workers take 22 ms per job. Sixteen keys are always waiting, so a round takes 88 ms.
#[test]
fn a_steady_supply_of_one_off_keys_delays_a_key_with_a_backlog_by_one_round() {
    let longest_gap_ms = |rules| {
        let mut shard = Shard::with_options(rules, ack_wait(30_000), keyed(1, None), Default::default());
        shard.append("s", 1..=3, "k steady");
        let (mut one_offs, mut served_ms) = (0.., Vec::new());
        while served_ms.len() < 3 {
            while shard.counters("g")("ready-keys") < 16 {
                shard.run(xadd("s", "*", &format!("k {}", one_offs.next().unwrap())));
            }
            let jobs = shard.take(4);
            served_ms.extend(jobs.iter().filter(|job| job.fields == "k steady").map(|_| shard.now_ms));
            shard.wait_ms(22);
            jobs.iter().for_each(|job| shard.ack(job));
            assert!(one_offs.start < 10_000, "the key is never served");
        }
        (served_ms[1] - served_ms[0]).max(served_ms[2] - served_ms[1])
    };
    assert_eq!(longest_gap_ms(Rules::Level8), 88);
    assert!(longest_gap_ms(Rules::Corrected) >= 10_000);
}

#[test]
fn long_jobs_do_not_stop_their_lane() {
    let share_of_1000 = |rules, (lane, per_key): (&str, u64), long_jobs| {
        let mut shard = Shard::with_options(rules, ack_wait(30_000), keyed(per_key, None), priorities(10));
        shard.append("s", 1..=300, lane);
        shard.take(long_jobs);
        (301..=1500).for_each(|n| shard.append("s", n..=n, &format!("k {}", n % 8)));
        let mut share = 0;
        for _ in 0..1000 {
            let job = shard.take(1).remove(0);
            shard.ack(&job);
            shard.wait_ms(3);
            share += u64::from(job.fields == lane);
        }
        share
    };
    for lane in [("no key", 1), ("k busy", 100)] {
        assert_eq!(share_of_1000(Rules::Level8, lane, 1), 0);
        assert_eq!([1, 4, 50].map(|long_jobs| share_of_1000(Rules::Level9, lane, long_jobs)), [100, 40, 3]);
    }
}

#[test]
fn a_tenant_whose_jobs_take_fifty_times_as_long_leaves_another_a_quarter_of_the_workers() {
    let mut shard =
        Shard::with_options(Rules::Level9, ack_wait(30_000), keyed(100, None), Default::default());
    shard.append("s", 1..=100, "k slow");
    shard.append("s", 101..=2000, "k fast");
    let (mut workers, mut fast) = (Vec::from_iter(shard.take(16).into_iter().map(|job| (0, job))), 0);
    for now in 0..200 {
        for (until, job) in workers.iter_mut().filter(|(until, _)| *until <= now) {
            shard.ack(job);
            *job = shard.take(1).remove(0);
            *until = now + if job.fields == "k slow" { 50 } else { 1 };
            fast += u64::from(job.fields == "k fast");
        }
    }
    assert!(fast >= 16 / 4 * 200, "{fast}");
}

#[test]
fn under_a_quota_keys_with_many_failed_jobs_wait_first() {
    for lane in ["k failing", "no key"] {
        let change = PolicyChange { backoff_ms: Some(vec![100]), ..ack_wait(30_000) };
        let mut shard = Shard::with_options(Rules::Level9, change, keyed(100, None), Default::default());
        shard.run(set_quota("g", Some(Quota { pending_max: 70, failing_keys_pending_max: 66, ..NO_BOUNDS })));
        shard.append("s", 1..=80, lane);
        for (asked, expected) in [(64, 64), (9, 2), (9, 0)] {
            let ready = shard.machine.ready(shard.now_ms, &key("s"), &entries_for("g", None));
            let jobs = shard.take(asked);
            assert_eq!((jobs.len(), matches!(ready, Ready::For(_))), (expected, expected > 0));
            jobs.iter().for_each(|job| shard.fail(job));
        }
        shard.append("s", 81..=99, "k healthy");
        shard.take(1).iter().for_each(|job| shard.fail(job));
        assert_eq!(Vec::from_iter(shard.take(9).into_iter().map(|job| job.id)), ["82-1", "83-1", "84-1"]);
        shard.wait_ms(101);
        assert_eq!(shard.take(99).len(), 67);
    }
}
