//! The records of the jobs in a run.

use super::*;
use SettleAction::*;

/// A run of the jobs `a`, `b` and `c`. `b` expires after 10 ms.
fn running() -> (Shard, [JobReceipt; 3]) {
    let mut shard = Shard::with_ordered_jobs("");
    shard.add_jobs([job("a"), expiring(job("b"), 10), job("c")]);
    let run = shard.take_run();
    (shard, run)
}

#[test]
fn a_returned_follower_waits_with_no_attempt_and_no_early_note() {
    let (mut shard, [first, second, _]) = running();
    let notes = shard.job_fields("b", "notes");
    assert_eq!(shard.run(with_notes(xsettle(settling(Done, &[second])), note("result", "1"))), "[early]");
    assert_eq!(shard.job_states("a b c"), "running, running, running");
    shard.settle(Fail, &[first]);
    assert_eq!(shard.job_fields("a b c", "state attempt"), "retrying 1, waiting 0, waiting 0");
    assert_eq!(shard.job_fields("b", "notes"), notes);
}

#[test]
fn a_run_goes_on_without_a_cancelled_job() {
    let (mut shard, run) = running();
    shard.run(cancel_jobs("b"));
    for receipts in [&run[..], &run[1..2]] {
        assert_eq!(code(&shard.run(guard(Done, receipts))), "!STALE");
    }
    assert_eq!(shard.settle(Done, &run), "[ok stale ok]");
    assert_eq!(shard.job_states("a b c"), "done, cancelled, done");
}

#[test]
fn an_expired_follower_can_still_succeed() {
    let (mut shard, run) = running();
    shard.lead(20);
    assert_eq!(shard.settle(Done, &run), "[ok ok ok]");
    assert_eq!(shard.job_states("a b c"), "done, done, done");
}

#[test]
fn cancelled_and_expired_followers_end_when_they_are_returned() {
    for crashes in [false, true] {
        let (mut shard, [first, ..]) = running();
        shard.add_jobs([after("d", "b c")]);
        shard.run(cancel_jobs("c"));
        shard.lead(20);
        if crashes {
            shard.lead(LEASE_MS);
        } else {
            shard.settle(Fail, &[first]);
        }
        assert_eq!(shard.job_states("a b c d"), "retrying, expired, cancelled, waiting");
        assert_eq!(shard.counters("g")("dropped"), 0);
    }
}
