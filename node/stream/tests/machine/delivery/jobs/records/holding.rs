//! Delays, unique and debounce names, and inputs.

use super::*;
use SettleAction::*;

/// With a delay of 40 ms, and at most 100 ms.
fn debounced(name: &str) -> Xsubmit {
    let relation = Some(JobRelation::Debounce(key("name"), 100));
    delayed(Xsubmit { relation, notes: note(name, "1"), ..job(name) }, 40)
}

#[test]
fn a_submission_creates_its_stream_unless_it_is_refused() {
    let mut shard = Shard::new();
    assert_eq!(code(&shard.run(submit_job(job("a")))), "!TRYAGAIN");
    shard.run(Command::switch_rules(Rules::Level9));
    assert_eq!(code(&shard.run(submit_job(after("a", "a")))), "!NOJOB");
    assert_eq!(
        [shard.job_states("a"), shard.run(cancel_jobs("a")), shard.run(del("s"))],
        ["nil", "[nil]", "0"]
    );
    shard.add_jobs([after("a", "")]);
    assert_eq!(shard.job_fields("a", "state entry"), "waiting 1000000-0");
}

#[test]
fn a_promotion_ends_the_delay_of_a_scheduled_job_only() {
    let mut shard = Shard::with_records();
    assert_eq!(code(&shard.run(promote_job("a"))), "!TRYAGAIN");
    shard.run(Command::switch_rules(Rules::Level10));
    shard.add_jobs([
        debounced("a"),
        delayed(after("b", "a"), 50),
        expiring(delayed(job("c"), 50), 5),
        delayed(job("d"), 50),
    ]);
    shard.wait_ms(5);
    assert_eq!(["a", "b", "c", "unknown"].map(|name| shard.run(promote_job(name))), ["1", "0", "0", "0"]);
    assert_eq!(shard.job_states("a"), "waiting");
    shard.lead(0);
    assert_eq!(shard.job_states("a b c d"), "waiting, blocked, expired, scheduled");
    assert_eq!(shard.run(promote_job("a")), "0");
}

#[test]
fn a_known_id_and_a_unique_merge_change_nothing() {
    let mut shard = Shard::with_records();
    shard.add_jobs([delayed(unique("a"), 10), debounced("separate")]);
    let other = |name: &str| submit_job(expiring(Xsubmit { notes: note("n", "1"), ..unique(name) }, 5));
    assert_eq!(
        ["a", "b", "b"].map(|name| shard.run(other(name))),
        ["[a repeat]", "[a merged]", "[a repeat]"]
    );
    assert_eq!(
        shard.job_fields("b", "id state due expires notes fields"),
        "a scheduled 1000010 nil {} [k x n a]"
    );
    assert_eq!(shard.run(cancel_jobs("b")), "[cancelled]");
    assert_eq!(shard.run(submit_job(after("b", "invented"))), "[a repeat]");
}

#[test]
fn a_submission_is_not_merged_into_a_job_that_has_expired_before_a_sweep() {
    for named in [unique, debounced] {
        let mut shard = Shard::with_records();
        shard.add_jobs([expiring(named("a"), 5)]);
        shard.wait_ms(5);
        shard.add_jobs([named("b")]);
    }
}

#[test]
fn debouncing_keeps_the_newest_data_and_postpones_by_at_most_its_maximum() {
    let mut shard = Shard::with_records();
    shard.add_jobs([expiring(debounced("a"), 50)]);
    for (name, due) in [("b", "1000070"), ("c", "1000100"), ("d", "1000100")] {
        shard.lead(30);
        assert_eq!(
            [shard.run(submit_job(debounced(name))), shard.job_fields("a", "due")],
            ["[a merged]", due]
        );
    }
    assert_eq!(shard.run(submit_job(debounced("b"))), "[a repeat]");
    shard.lead(11);
    assert_eq!([shard.take_due("fields"), shard.job_fields("a", "notes")], ["[k x n d]", "{d=1}"]);
}

#[test]
fn a_debounced_submission_during_a_run_waits_for_it_even_if_an_earlier_successor_was_cancelled() {
    let mut shard = Shard::with_records();
    shard.add_jobs([debounced("a")]);
    shard.lead(41);
    let [receipt] = shard.receipts("a");
    shard.add_jobs([debounced("b")]);
    shard.run(cancel_jobs("b"));
    shard.add_jobs([debounced("c")]);
    shard.lead(41);
    assert_eq!([shard.job_states("c"), shard.take_due("job")], ["blocked", ""]);
    shard.settle(Done, &[receipt]);
    assert_eq!(shard.take_due("job"), "c");
}

#[test]
fn a_held_job_uses_no_key_or_pending_slot_and_waits_for_a_reopened_input() {
    let mut shard = Shard::with_records();
    shard.run(set_limits(crate::delivery::keyed(1, None)));
    shard.run(set_policy("s", PolicyChange { max_pending: Some(1), ..Default::default() }));
    shard.add_jobs([job("a"), delayed(job("b"), 10), after("c", "b a")]);
    shard.lead(0);
    let entry = shard.end_next(Fatal).id.to_string();
    assert_eq!(shard.job_fields("c", "state remaining inputs"), "blocked 1 [b a]");
    shard.run(replay("g", &entry, "k x"));
    shard.lead(11);
    for remaining in ["2", "1"] {
        assert_eq!(shard.job_fields("c", "remaining"), remaining);
        shard.end_next(Done);
    }
    assert_eq!(shard.take_due("job after"), "c 2");
}

#[test]
fn an_input_that_ends_twice_releases_its_dependent_once() {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("a"), after("b", "a")]);
    let entry = shard.end_next(Fatal).id.to_string();
    shard.run(replay("g", &entry, "k x"));
    shard.end_next(Done);
    assert_eq!(shard.take_due("job"), "b");
}

#[test]
fn a_job_that_cannot_be_appended_holds_up_no_expiry_and_the_leader_does_not_spin() {
    let mut shard = Shard::with_records();
    shard.add_jobs([delayed(job("a"), 5), expiring(delayed(job("b"), 900), 20)]);
    shard.run(xadd("s", &EntryId::MAX.to_string(), "f v"));
    assert_eq!(code(&shard.run(submit_job(job("c")))), "!ERR");
    shard.lead(30);
    assert_eq!(shard.job_states("b c"), "expired, nil");
}

#[test]
fn dependents_that_wait_for_a_sweep_are_due_since_their_input_ended() {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("input")]);
    shard.add_jobs((0..1100).map(|number| after(&format!("d{number}"), "input")));
    shard.now_ms += 3_600_000;
    shard.run(cancel_jobs("input"));
    let stats = shard.machine.stream_summary(b"s").unwrap().record_stats().unwrap();
    assert_eq!(stats.next_due_ms, Some(shard.now_ms));
}
