//! The jobs of a run commit in order, whatever happens to one of them or to their group.

use super::guards::{call_all, run_script};
use super::*;
use crate::delivery::keyed;
use crate::transfer::migrate;
use SettleAction::*;

/// Has four jobs of one key, of which the consumer `a` holds the first three.
fn running() -> (Shard, [JobReceipt; 3]) {
    let mut shard = Shard::with_ordered_jobs("x x x x");
    let run = shard.take_run();
    (shard, run)
}

/// The state and the attempts of those three.
fn states(shard: &Shard) -> String {
    ["1-0", "2-0", "3-0"].map(|entry| shard.entry(entry, "state attempt")).join(", ")
}

/// Finishes all jobs that can start. Returns their fields that are in `names`, with `|` between the takes.
fn drain(shard: &mut Shard, names: &str) -> String {
    let mut takes = Vec::new();
    loop {
        shard.lead(0);
        let jobs = shard.jobs(with_ahead(xtake("g", "other", 1, None), 99, 99));
        if jobs.is_empty() {
            return takes.join(" | ");
        }
        shard.settle(Done, &Vec::from_iter(jobs.iter().map(receipt_of)));
        takes.push(Vec::from_iter(jobs.iter().map(|job| values(job, names))).join(", "));
    }
}

fn nack(entries: &str) -> Command {
    Command::Xnack(xnack("s", "g", NackMode::Fail, entries))
}

#[test]
fn an_early_result_or_guard_changes_nothing_and_can_be_repeated() {
    let (mut shard, [first, second, third]) = running();
    let before = shard.contents();
    for action in [Done, Fail, Fatal] {
        assert_eq!(shard.run(failure(action, second, "why")), "[early]");
    }
    for action in [Silent, Unstarted] {
        assert_eq!(
            shard.run(xsettle(Xsettle { delay_ms: Some(0), ..settling(action, &[second]) })),
            "[early]"
        );
    }
    for action in [Done, Fail, Fatal, Silent, Unstarted, Renew] {
        assert_eq!(code(&shard.run(exec(vec![set("out", "1"), guard(action, &[second])]))), "!EARLY");
    }
    for receipts in [[second, first], [first, third]] {
        assert_eq!(code(&shard.run(guard(Done, &receipts))), "!EARLY");
    }
    assert_eq!(shard.contents(), before);
    assert_eq!(shard.settle(Done, &[third, first, second]), "[early ok ok]");
    assert_eq!(drain(&mut shard, "id"), "");
    assert_eq!(shard.settle(Done, &[second, third]), "[repeat ok]");
    assert_eq!(drain(&mut shard, "id"), "4-0");
}

#[test]
fn a_read_with_noack_ends_the_run_of_a_job_that_it_passes_again() {
    let (mut shard, [first, second, _]) = running();
    shard.run(Command::switch_rules(Rules::Level10));
    shard.run(crate::delivery::set_policy("s", PolicyChange { reset: true, ..Default::default() }));
    let change = GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None };
    shard.run(Command::Xgroup { key: key("s"), group: key("g"), change });
    let Command::Xreadgroup(read) = xreadgroup("g", "other", "s", ">") else { panic!("a group read") };
    assert_eq!(
        shard.run(Command::Xreadgroup(Xreadgroup { count: Some(1), noack: true, ..read })),
        "s: 1-0 k x"
    );
    assert_eq!(shard.settle(Done, &[first, second]), "[stale stale]");
    assert_eq!(states(&shard), "running 1, retrying 0, retrying 0");
}

#[test]
fn one_transaction_commits_a_run_once() {
    for per_guard in 1..=3 {
        let (mut shard, run) = running();
        let commit = exec(run.chunks(per_guard).map(|receipts| guard(Done, receipts)).collect());
        assert_eq!(shard.run(commit.clone()).matches("ok").count(), 3);
        assert_eq!(code(&shard.run(commit)), "!SETTLED");
        assert_eq!(drain(&mut shard, "id"), "4-0");
    }
}

#[test]
fn a_refused_commit_holds_back_the_commits_behind_it() {
    let (mut shard, [first, second, _]) = running();
    shard.run(set("text", "1"));
    let before = shard.contents();
    let refused = exec(vec![guard(Done, &[first]), guard(Done, &[second]), xadd("text", "*", "f v")]);
    assert_eq!(code(&shard.run(refused)), "!EXECABORT");
    assert_eq!(code(&shard.run(exec(vec![guard(Done, &[second]), set("text", "2")]))), "!EARLY");
    assert_eq!(shard.contents(), before);
}

#[test]
fn a_script_with_an_early_guard_changes_nothing() {
    for is_transaction in [false, true] {
        let (mut shard, [first, second, third]) = running();
        let commit = |shard: &mut Shard, next: JobReceipt| {
            let writes = [guard(Done, &[first]), set("out", "1"), guard(Done, &[next])];
            run_script(shard, is_transaction, |trial| call_all(trial, writes))
        };
        let before = shard.contents();
        assert_eq!(commit(&mut shard, third).as_deref().map(code), Some("!EARLY"));
        assert_eq!(shard.contents(), before);
        assert_eq!(commit(&mut shard, second), None);
        assert_eq!(states(&shard), "finished 0, finished 0, running 1");
    }
}

#[test]
fn a_failure_or_claim_queues_the_followers_with_no_attempt_spent() {
    let (_, [first, ..]) = running();
    for (ending, expected) in [
        (failure(Fail, first, "why"), "retrying 1"),
        (failure(Fatal, first, "why"), "exhausted 1"),
        (failure(Silent, first, "why"), "retrying 0"),
        (guard(Unstarted, &[first]), "retrying 0"),
        (nack("1-0 2-0 3-0"), "retrying 1"),
        (Command::Xclaim(xclaim("s", "g", "b", 0, "1-0 2-0 3-0")), "running 2"),
        (xautoclaim("s", "g", "b", 0, "0-0", 9), "running 1"),
        (xreadgroup_claim("g", "b", "s", 0), "running 2"),
    ] {
        let ((mut shard, [_, second, third]), case) = (running(), format!("{ending:?}"));
        shard.run(ending);
        assert_eq!(states(&shard), format!("{expected}, waiting 0, waiting 0"), "{case}");
        shard.assert_stale(second, &case);
        shard.assert_stale(third, &case);
        shard.run(xack("s", "g", "1-0"));
        assert_eq!(drain(&mut shard, "id attempt"), "2-0 1, 3-0 1, 4-0 1", "{case}");
    }
}

#[test]
fn a_returned_follower_takes_the_later_ones_with_it() {
    for action in [Silent, Unstarted] {
        let (mut shard, [first, second, third]) = running();
        assert_eq!(shard.settle(action, &[second, third, second]), "[ok stale repeat]");
        assert_eq!(drain(&mut shard, "id"), "");
        assert_eq!(shard.settle(Done, &[first]), "[ok]");
        assert_eq!(drain(&mut shard, "id attempt"), "2-0 1, 3-0 1, 4-0 1");
    }
}

#[test]
fn giving_back_a_run_counts_all_its_jobs() {
    let (mut shard, _) = running();
    assert_eq!(shard.run(Command::Xnack(xnack("s", "g", NackMode::Silent, "1-0 2-0 3-0 4-0"))), "3");
    assert_eq!(states(&shard), "retrying 0, waiting 0, waiting 0");
}

#[test]
fn a_follower_cannot_be_claimed() {
    let (mut shard, run) = running();
    for justid in [false, true] {
        shard.run(Command::Xclaim(Xclaim { justid, force: true, ..xclaim("s", "g", "b", 0, "2-0 3-0") }));
    }
    shard.run(xautoclaim("s", "g", "b", 0, "2-0", 9));
    assert_eq!(shard.settle(Done, &run), "[ok ok ok]");
}

#[test]
fn a_nacked_follower_overtakes_no_earlier_job() {
    let (mut shard, [first, ..]) = running();
    shard.run(nack("3-0"));
    shard.settle(Fail, &[first]);
    assert_eq!(drain(&mut shard, "id attempt"), "1-0 2 | 2-0 1 | 3-0 2 | 4-0 1");
}

#[test]
fn after_a_crash_the_jobs_run_one_by_one_and_only_the_first_has_spent_an_attempt() {
    let crashes: [fn(&mut Shard); 2] = [
        |shard| shard.lead(LEASE_MS + 1),
        |shard| _ = shard.run(xgroup("s", "g", GroupChange::DelConsumer { consumer: key("a") })),
    ];
    for crash in crashes {
        let (mut shard, [_, second, _]) = running();
        shard.run(set_policy("s", PolicyChange { backoff_ms: Some(vec![BACKOFF_MS]), ..Default::default() }));
        crash(&mut shard);
        shard.assert_stale(second, "the crash");
        assert_eq!(drain(&mut shard, "id"), "");
        shard.lead(BACKOFF_MS + 1);
        assert_eq!(drain(&mut shard, "id attempt suspect"), "1-0 2 1 | 2-0 1 1 | 3-0 1 1 | 4-0 1 0");
    }
}

#[test]
fn a_run_lasts_up_to_its_first_job_that_was_not_renewed() {
    let (mut shard, run @ [first, _, third]) = running();
    shard.lead(LEASE_MS);
    assert_eq!(shard.settle(Renew, &run), "[ok ok ok]");
    shard.lead(LEASE_MS);
    assert_eq!(shard.settle(Renew, &[third, first]), "[ok ok]");
    shard.lead(1);
    assert_eq!(drain(&mut shard, "id"), "");
    assert_eq!(states(&shard), "running 1, retrying 0, retrying 0");
}

#[test]
fn a_run_goes_on_without_an_acknowledged_job() {
    let (mut shard, [first, _, third]) = running();
    shard.run(xack("s", "g", "2-0"));
    assert_eq!(shard.settle(Done, &[third, first, third]), "[early ok ok]");
}

#[test]
fn a_deleted_job_keeps_its_place_until_it_is_returned() {
    for (removal, dropped, expected) in
        [(xdel("s", "2-0"), 1, "1-0 | 3-0, 4-0"), (xtrim("s", maxlen(2)), 2, "3-0, 4-0")]
    {
        let (mut shard, [first, _, third]) = running();
        shard.run(removal);
        assert_eq!(shard.settle(Fail, &[third, first]), "[early ok]");
        assert_eq!(shard.counters("g")("dropped"), dropped);
        assert_eq!(drain(&mut shard, "id"), expected);
    }
}

#[test]
fn a_repeated_take_has_no_follower_without_its_predecessor() {
    let (mut shard, take) =
        (Shard::with_ordered_jobs("x x x x"), with_ahead(xtake("g", "a", 1, Some("t")), 9, 9));
    shard.run(take.clone());
    shard.run(xdel("s", "3-0"));
    assert_eq!(shard.taken(take, "id follows"), "1-0, 2-0 1-0");
}

#[test]
fn a_replay_waits_for_the_run_and_precedes_its_returned_jobs() {
    let (mut shard, [first, second, _]) = running();
    shard.settle(Done, &[first]);
    assert_eq!(shard.run(replay("g", "1-0", "k x")), "1");
    assert_eq!(drain(&mut shard, "id"), "");
    shard.settle(Unstarted, &[second]);
    assert_eq!(drain(&mut shard, "id"), "1-0 | 2-0, 3-0, 4-0");
}

#[test]
fn a_run_outlasts_changes_of_the_policy_and_the_cursor() {
    for change in [
        set_limits(keyed(5, None)),
        set_limits(LimitsChange { key_field: Some(key("other")), ..Default::default() }),
        set_policy("s", PolicyChange { reset: true, ..ack_wait(LEASE_MS) }),
        max_deliver(1),
        xgroup("s", "g", GroupChange::SetId { at: GroupStart::Id(EntryId::MIN), entries_read: None }),
    ] {
        let ((mut shard, [first, second, _]), case) = (running(), format!("{change:?}"));
        assert_eq!(shard.run(change), "OK");
        assert_eq!(shard.settle(Done, &[second]), "[early]", "{case}");
        shard.settle(Unstarted, &[first]);
        assert_eq!(
            drain(&mut shard, "id attempt").replace(" |", ","),
            "1-0 1, 2-0 1, 3-0 1, 4-0 1",
            "{case}"
        );
    }
}

#[test]
fn returned_followers_precede_the_deferred_entries_of_their_key() {
    for step in [DeferralStep::Evict { depth: 1 }, DeferralStep::Rewind { kept: 0 }] {
        let mut shard = Shard::with_ordered_jobs(&"x ".repeat(150));
        let [first, ..] = shard.take_run::<3>();
        let epoch = shard.index_epoch();
        shard.run(command(DeliveryCommand::Deferral { key: key("s"), group: key("g"), epoch, step }));
        assert!(shard.counters("g")("deferred") > 0);
        shard.settle(Fail, &[first]);
        let all = Vec::from_iter((1..=150).map(|n| format!("{n}-0")));
        assert_eq!(drain(&mut shard, "id").replace(" |", ","), all.join(", "));
    }
}

#[test]
fn a_long_run_travels_with_its_group() {
    let carriers: [fn(&mut Shard); 2] = [
        |shard| shard.machine = through_a_snapshot(&shard.machine, 4096),
        |shard| *shard = migrate(shard, vec![Vec::new(), vec![xack("s", "g", "2-0")]], 20_000),
    ];
    for carry in carriers {
        let mut shard = Shard::with_ordered_jobs(&"x ".repeat(600));
        let run = shard.take_run::<600>();
        carry(&mut shard);
        shard.run(Command::switch_rules(Rules::Level9));
        assert_eq!(shard.settle(Done, &run[2..]).matches("early").count(), 598);
        assert_eq!(shard.settle(Fail, &run[..1]), "[ok]");
        assert_eq!(shard.machine.stats().pending, 1);
    }
}

#[test]
fn from_level_10_a_run_may_use_half_of_a_quota() {
    for (rules, length) in [(Rules::Level9, 1), (Rules::Level10, 21)] {
        let mut shard = Shard::with_ordered_jobs(&"x ".repeat(100));
        shard.run(Command::switch_rules(rules));
        let quota = Some(Quota {
            pending_max: 82,
            failing_keys_pending_max: 41,
            indexed_max: 1000,
            long_errors_max: 0,
            error_bytes_max: 0,
            settled_max: 100,
        });
        shard.run(crate::delivery::command(DeliveryCommand::SetQuota {
            key: key("s"),
            group: key("g"),
            quota,
        }));
        assert_eq!(shard.jobs(xtake_ahead(1, 99, 100)).len(), length, "{rules:?}");
    }
}
