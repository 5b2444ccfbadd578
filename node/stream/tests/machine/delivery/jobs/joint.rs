//! With TOGETHER, suspects and batches are retried jointly, and only a job that fails alone spends further attempts.

use super::*;
use crate::delivery::keyed;
use SettleAction::*;
use std::collections::BTreeMap;

/// Queues of `count` jobs: without an index, with one lane, and with one lane per job.
pub(super) fn queues(count: u64, attempts: u64) -> [Shard; 3] {
    [(Default::default(), "other"), (keyed(1, None), "other"), (keyed(1, None), "k")].map(
        |(limits, field)| {
            let policy =
                PolicyChange { max_deliver: Some(attempts), backoff_ms: Some(vec![0]), ..ack_wait(LEASE_MS) };
            let mut shard = Shard::with_options(Rules::Level10, policy, limits, Default::default());
            for n in 1..=count {
                shard.run(xadd("s", &format!("{n}-0"), &format!("{field} {n}")));
            }
            shard.lead(0);
            shard
        },
    )
}

fn take(consumer: &str, slots: u32) -> Command {
    with_retries(xtake("g", consumer, slots.into(), None), RetryOptions { alternates: true, together: slots })
}

fn together(action: SettleAction, jobs: u32) -> SettleAction {
    action.with(RetryTerms { batch: Some(jobs), ..RetryTerms::default() }).unwrap()
}

/// The state of a job, and its counted attempts.
pub(super) fn state_of(shard: &Shard, id: &str) -> String {
    let entry = shard.ask(xinfo_entry("g", id));
    let value = |name| entry.split_once(name).unwrap().1.split(' ').next().unwrap();
    format!("{} {}", value("state="), value("attempt="))
}

pub(super) fn expire_leases(shard: &mut Shard) {
    shard.wait_ms(LEASE_MS + 1);
    shard.run(crate::delivery::sweep(key("s"), u32::MAX));
    shard.lead(0);
}

#[test]
fn one_job_that_crashes_its_worker_costs_500_others_one_attempt_and_few_rounds() {
    const CULPRIT: u64 = 333;
    for mut shard in queues(500, 3) {
        let (mut attempts, mut crashes, mut rounds) = (BTreeMap::new(), Vec::new(), 0);
        loop {
            let jobs = shard.jobs(take(&format!("worker-{}", crashes.len()), 500));
            if jobs.is_empty() {
                break;
            }
            rounds += 1;
            let receipts = Vec::from_iter(jobs.iter().map(receipt_of));
            attempts.extend(jobs.iter().map(|job| (receipt_of(job).id.ms, values(job, "attempt"))));
            if receipts.iter().any(|receipt| receipt.id.ms == CULPRIT) {
                crashes.push(receipts.len());
                expire_leases(&mut shard);
            } else {
                shard.settle(Done, &receipts);
            }
        }
        assert_eq!(crashes, [500, 500, 63, 8, 1, 1]);
        assert!(rounds <= 28, "{rounds}");
        assert_eq!(attempts.remove(&CULPRIT).unwrap(), "3");
        assert!(attempts.len() == 499 && attempts.values().all(|attempt| attempt == "2"));
    }
}

#[test]
fn suspects_still_limits_a_take_and_a_worker_with_one_slot_gets_no_joint_retry() {
    for mut shard in queues(5, 2) {
        shard.jobs(take("first", 5));
        expire_leases(&mut shard);
        let options = RetryOptions { alternates: false, together: 5 };
        let jobs = shard.jobs(with_retries(with_suspects(xtake("g", "a", 5, None), Some(2)), options));
        let marks = Vec::from_iter(jobs.iter().map(|job| values(job, "id attempt suspect together")));
        assert_eq!(marks, ["1-0 2 1 10000", "2-0 2 1 10000"]);
        assert_eq!(shard.jobs(take("b", 1)).len(), 1);
        expire_leases(&mut shard);
        let states = ["1-0", "3-0"].map(|id| state_of(&shard, id));
        assert_eq!(states, ["retrying 1", "exhausted 2"]);
    }
}

#[test]
fn the_late_result_of_a_joint_retry_counts_its_attempt_as_a_timely_one_does() {
    for (action, delay_ms, expected) in [
        (Renew, None, "running 2"),
        (Silent, None, "retrying 1"),
        (Fail, Some(5), "retrying 2"),
        (Fatal, None, "exhausted 2"),
        (Done, None, "finished 0"),
    ] {
        for mut shard in queues(1, 3) {
            shard.jobs(take("first", 2));
            expire_leases(&mut shard);
            let receipt = receipt_of(&shard.jobs(take("a", 2))[0]);
            expire_leases(&mut shard);
            shard.run(xsettle(Xsettle { delay_ms, ..settling(action, &[receipt]) }));
            assert_eq!(state_of(&shard, "1-0"), expected, "{action:?}");
        }
    }
}

#[test]
fn a_batch_is_retried_whole_twice_and_then_in_parts_until_its_bad_job_is_alone() {
    for mut shard in queues(1, 3) {
        let first = receipt_of(&shard.jobs(take("a", 1))[0]);
        shard.settle(together(Fail, 100), &[first]);
        for limit in [9999, 100, 13, 2, 1, 1] {
            let job = shard.jobs(take("a", 1)).remove(0);
            assert_eq!(values(&job, "attempt suspect together"), format!("2 0 {limit}"));
            shard.settle(together(Fail, limit.clamp(2, 100)), &[receipt_of(&job)]);
        }
        // A worker that ignores the limit gets only one further free attempt.
        assert_eq!(state_of(&shard, "1-0"), "retrying 2");
    }
}

/// The jobs that a worker has taken and not yet run, each with its limit.
type Buffer = Vec<(JobReceipt, usize)>;

/// Runs one batch of up to 100 jobs within their limits. It is postponed unless `succeeds`. Returns its size.
fn run_batch(shard: &mut Shard, buffer: &mut Buffer, succeeds: impl FnOnce(&[JobReceipt]) -> bool) -> usize {
    shard.wait_ms(7);
    let batch = &next_batch(shard, buffer);
    let action = match batch.len() {
        _ if succeeds(batch) => Done,
        1 => Silent,
        jobs => together(Silent, jobs as u32),
    };
    shard.run(xsettle(Xsettle { delay_ms: (action != Done).then_some(1), ..settling(action, batch) }));
    batch.len()
}

fn next_batch(shard: &mut Shard, buffer: &mut Buffer) -> Vec<JobReceipt> {
    let jobs = shard.jobs(take("a", 100 - buffer.len() as u32));
    buffer.extend(jobs.iter().map(|job| (receipt_of(job), values(job, "together").parse().unwrap_or(100))));
    let mut size = 0;
    while size < buffer.len() && buffer[..=size].iter().all(|(_, limit)| size < *limit) {
        size += 1;
    }
    Vec::from_iter(buffer.drain(..size).map(|(receipt, _)| receipt))
}

/// Fails each job in batches of `sizes`, as during an outage. Returns once they are all due again.
fn fail_all(shard: &mut Shard, count: u32, sizes: &[u32]) {
    for &jobs in sizes {
        let receipts = Vec::from_iter(shard.jobs(take("a", count)).iter().map(receipt_of));
        shard.settle(if jobs == 1 { Fail } else { together(Fail, jobs) }, &receipts);
    }
}

#[test]
fn batches_grow_again_after_an_outage_that_has_split_them() {
    for mut shard in queues(1000, 5) {
        fail_all(&mut shard, 1000, &[100, 100, 100, 13, 2, 1]);
        let (mut left, mut calls) = (1000, 0);
        while left > 0 {
            // Without a buffer, the worker sees the newest limit.
            let mut jobs = shard.jobs(take("a", 1));
            if let more @ 1.. = values(&jobs[0], "together").parse::<u32>().unwrap().min(100) - 1 {
                jobs.extend(shard.jobs(take("a", more)));
            }
            let batch = Vec::from_iter(jobs.iter().map(receipt_of));
            shard.settle(Done, &batch);
            (left, calls) = (left - batch.len(), calls + 1);
        }
        assert!(calls <= 26, "{calls}");
    }
}

#[test]
fn a_bad_job_fails_only_one_batch_that_has_grown_again() {
    const BAD: u64 = 150;
    for mut shard in queues(400, 4) {
        fail_all(&mut shard, 400, &[100, 100, 100, 13, 2]);
        let (mut failed_sizes, mut buffer) = (Vec::new(), Buffer::new());
        while let batch @ [_, ..] = &next_batch(&mut shard, &mut buffer)[..] {
            let has_bad_job = batch.iter().any(|receipt| receipt.id.ms == BAD);
            failed_sizes.extend(has_bad_job.then_some(batch.len()));
            let failure = if batch.len() == 1 { Fail } else { together(Fail, batch.len() as u32) };
            shard.settle(if has_bad_job { failure } else { Done }, batch);
        }
        let shrinks = failed_sizes.is_sorted_by(|larger, smaller| larger.div_ceil(8) >= *smaller);
        assert!(failed_sizes[0] > 1 && shrinks && failed_sizes.ends_with(&[1, 1, 1]), "{failed_sizes:?}");
        let left = (1..=400).filter(|n| !state_of(&shard, &format!("{n}-0")).starts_with("finished"));
        assert_eq!(Vec::from_iter(left), [BAD]);
    }
}

#[test]
fn a_batch_that_has_grown_again_does_not_fall_back_to_single_jobs() {
    for (is_silent, limit_min) in [(true, 30), (false, 13)] {
        for mut shard in queues(1000, 5) {
            fail_all(&mut shard, 1000, &[100, 100, 100, 13, 2]);
            let batch = Vec::from_iter(shard.jobs(take("a", 1000)).iter().map(receipt_of));
            batch.chunks(100).for_each(|part| {
                _ = shard.settle(together(if is_silent { Silent } else { Fail }, 100), part)
            });
            let limit: u32 = values(&shard.jobs(take("a", 1))[0], "together").parse().unwrap();
            assert!(limit >= limit_min, "{limit}");
        }
    }
}

#[test]
fn a_rate_limit_that_postpones_most_batches_leaves_them_large() {
    for mut shard in queues(2000, 3) {
        let (mut left, mut calls, mut buffer) = (2000, 0, Buffer::new());
        while left > 0 {
            calls += 1;
            let size = run_batch(&mut shard, &mut buffer, |_| calls % 7 == 0);
            left -= if calls % 7 == 0 { size } else { 0 };
        }
        assert!(calls / 7 <= 32, "{calls}");
    }
}

#[test]
fn jobs_that_postpone_every_batch_are_separated_from_the_others() {
    for (bad, calls) in [(&[40][..], 40), (&[10, 40, 70], 300)] {
        for mut shard in queues(100, 3) {
            let mut buffer = Buffer::new();
            for _ in 0..calls {
                run_batch(&mut shard, &mut buffer, |batch| {
                    batch.iter().all(|receipt| !bad.contains(&receipt.id.ms))
                });
            }
            let left = (1..=100).filter(|n| !state_of(&shard, &format!("{n}-0")).starts_with("finished"));
            assert_eq!(Vec::from_iter(left), bad);
        }
    }
}
