//! The counts of jobs that could start, and of those that trims have deleted.

use super::*;

fn view(shard: &Shard) -> GroupView<'_> {
    shard.machine.stream_summary(b"s").unwrap().group_view(b"g").unwrap()
}

fn ready(shard: &Shard) -> u64 {
    view(shard).ready(view(shard).lag(&mut 1000).unwrap(), shard.now_ms)
}

/// A backlog of 300 jobs that is not indexed yet. Every third has no key, and the others share ten.
fn backlog(rules: Rules, change: PolicyChange, limits: LimitsChange) -> Shard {
    let mut shard = Shard::with_jobs(0);
    shard.run(Command::switch_rules(rules));
    for n in 1..=300 {
        let field = if n % 3 == 0 { "n" } else { "k" };
        shard.run(xadd("s", &format!("{n}-0"), &format!("{field} {}", n % 10)));
    }
    shard.run(set_options("g", change, limits, SelectionChange::default()));
    shard
}

#[test]
fn a_rate_wants_as_many_slots_as_it_keeps_busy() {
    let rate = Some(Rate { count: 1, window_ms: 1000 });
    let wanted = |shard: &Shard, run_ms| {
        view(shard).wanted_slots(view(shard).lag(&mut 1000).unwrap(), shard.now_ms, run_ms)
    };
    let mut shard = backlog(Rules::Level10, ack_wait(600_000), LimitsChange { rate, ..Default::default() });
    assert_eq!((shard.take(9).len(), ready(&shard)), (1, 0));
    assert_eq!([0, 90_000, 900_000].map(|run_ms| wanted(&shard, run_ms)), [1, 90, 300]);

    // The 100 jobs without a key have no rate.
    let mut shard = backlog(Rules::Level10, ack_wait(600_000), keyed(5, rate));
    shard.lead(0);
    assert_eq!((shard.take(1000).len(), ready(&shard)), (110, 0));
    assert_eq!([0, 3000, 90_000].map(|run_ms| wanted(&shard, run_ms)), [110, 130, 150]);
    shard.run(pause_key("1", None));
    assert_eq!(wanted(&shard, 90_000), 146);
}

#[test]
fn as_many_jobs_are_ready_as_a_read_delivers() {
    let rate = Some(Rate { count: 4, window_ms: 60_000 });
    for limits in [LimitsChange::default(), keyed(1, None), keyed(5, None), keyed(5, rate)] {
        for max_pending in [0, 40] {
            let change = PolicyChange {
                backoff_ms: Some(vec![1000]),
                max_pending: Some(max_pending),
                ..ack_wait(60_000)
            };
            let mut shard = backlog(Rules::Level9, change, limits.clone());
            assert_eq!(ready(&shard), if max_pending == 0 { 300 } else { 40 });
            shard.lead(0);
            shard.take(7).iter().for_each(|job| shard.fail(job));
            shard.run(pause_key("1", None));
            for wait_ms in [0, 0, 2000] {
                shard.lead(wait_ms);
                assert_eq!(
                    ready(&shard),
                    shard.take(1000).len() as u64,
                    "{limits:?} {max_pending} {wait_ms}"
                );
            }
        }
    }
}

#[test]
fn a_trim_counts_the_jobs_that_were_never_delivered() {
    for (rules, lost) in [(Rules::Level8, 0), (Rules::Level9, 245)] {
        for (limits, taken) in [(LimitsChange::default(), 5), (keyed(1, None), 5), (keyed(1, None), 0)] {
            let mut shard = backlog(rules, ack_wait(1000), limits);
            if taken > 0 {
                shard.lead(0);
                assert_eq!(shard.take(taken).len(), 5);
            }
            shard.run(xdel("s", "100-0"));
            shard.run(xtrim("s", maxlen(297)));
            shard.run(xtrim("s", maxlen(54 - taken)));
            shard.machine = through_a_snapshot(&shard.machine, 4096);
            assert_eq!(view(&shard).lost(), lost, "{rules:?} {taken}");
            assert_eq!(view(&shard).last_loss_ms(), if lost > 0 { shard.now_ms } else { 0 });
        }
    }
}
