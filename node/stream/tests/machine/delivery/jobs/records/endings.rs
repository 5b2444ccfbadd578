//! Every path by which a job ends gives the right state once, frees its name, and releases its dependents.

use super::*;
use crate::delivery::{filter, retain_unacked};
use SettleAction::*;

/// The entry of the first job.
const ENTRY: &str = "1000000-0";

/// Has the unique job `a`, on which `b` of another group depends.
fn with_dependent() -> Shard {
    let mut shard = Shard::with_records();
    shard.add_jobs([unique("a"), Xsubmit { group: key("later"), ..after("b", "a a") }]);
    shard
}

#[track_caller]
fn assert_ended(mut shard: Shard, state: &str, case: &str) {
    assert_eq!(shard.job_states("a b"), format!("{state}, waiting"), "{case}");
    shard.run(exec(vec![xack("s", "g", ENTRY), xdel("s", ENTRY), cancel_jobs("a"), submit_job(job("a"))]));
    shard.lead(10 * BACKOFF_MS);
    assert_eq!([shard.job_states("a"), shard.job_totals(&format!("total-{state}"))], [state, "1"], "{case}");
    assert_eq!(shard.ask(whole("s")).matches("n b").count(), 1, "{case}");
    assert_eq!(shard.run(submit_job(unique("c"))), "[c added]", "{case}");
}

fn ack_and_delete(group: &str, refs: Refs) -> Command {
    Command::Xackdel { key: key("s"), group: key(group), refs, ids: words(ENTRY) }
}

fn delete_with_references() -> Command {
    Command::Xdelex { key: key("s"), refs: Refs::Delete, ids: ids(ENTRY) }
}

#[test]
fn each_end_of_a_running_job_is_recorded_in_its_own_log_entry() {
    let mut running = with_dependent();
    let [receipt] = running.receipts("a");
    let no_policy = set_policy("s", PolicyChange { reset: true, ..Default::default() });
    let remove_consumer = xgroup("s", "g", GroupChange::DelConsumer { consumer: key("a") });
    let other_group = exec(vec![xgroup_create("s", "h", "0"), xreadgroup("h", "a", "s", ">")]);
    for (commands, state) in [
        (vec![xack("s", "g", ENTRY)], "done"),
        (vec![xsettle(settling(Done, &[receipt]))], "done"),
        (vec![exec(vec![guard(Done, &[receipt])])], "done"),
        (vec![ack_and_delete("g", Refs::Keep)], "done"),
        (vec![ack_and_delete("g", Refs::Delete)], "done"),
        (vec![ack_and_delete("g", Refs::Acked)], "done"),
        (vec![retain_unacked(key("s"), true), guard(Done, &[receipt])], "done"),
        (vec![xdel("s", ENTRY), guard(Done, &[receipt])], "done"),
        (vec![xtrim("s", maxlen(0)), xack("s", "g", ENTRY)], "done"),
        (vec![xdel("s", ENTRY), guard(Fail, &[receipt])], "dropped"),
        (vec![guard(Fail, &[receipt]), xdel("s", ENTRY)], "dropped"),
        (vec![delete_with_references()], "dropped"),
        (vec![xdel("s", ENTRY), delete_with_references()], "dropped"),
        (vec![Command::WithRefs { refs: Refs::Delete, command: Box::new(xtrim("s", maxlen(0))) }], "dropped"),
        (vec![other_group, ack_and_delete("h", Refs::Delete)], "dropped"),
        (vec![no_policy, remove_consumer], "dropped"),
        (vec![guard(Fail, &[receipt]), cancel_jobs("a")], "cancelled"),
    ] {
        let mut shard = Shard { machine: running.machine.clone(), ..Shard::new() };
        let case = format!("{commands:?}");
        commands.into_iter().for_each(|command| _ = shard.run(command));
        assert_ended(shard, state, &case);
    }
}

#[test]
fn each_end_of_a_waiting_job_is_recorded() {
    let only_b = SelectionChange { filter: Some(filter("n", "b")), ..Default::default() };
    for (command, state) in [
        (Command::Xreadgroup(Xreadgroup { noack: true, ..xreadgroup_call("g", "a", "s", ">") }), "done"),
        (xdel("s", ENTRY), "dropped"),
        (delete_with_references(), "dropped"),
        (xtrim("s", maxlen(0)), "dropped"),
        (xadd_trimmed("s", "*", "f v", Some(maxlen(1))), "dropped"),
        (set_options("g", Default::default(), Default::default(), only_b), "dropped"),
        (xgroup("s", "g", GroupChange::SetId { at: GroupStart::Last, entries_read: None }), "dropped"),
        (exec(vec![xgroup("s", "g", GroupChange::Destroy), xgroup_create("s", "g", "$")]), "dropped"),
        (cancel_jobs("a"), "cancelled"),
    ] {
        let (mut shard, case) = (with_dependent(), format!("{command:?}"));
        shard.run(command);
        shard.lead(0);
        assert_ended(shard, state, &case);
    }
}

#[test]
fn a_last_lease_that_expires_ends_the_job_without_a_worker() {
    let mut shard = with_dependent();
    shard.run(max_deliver(1));
    shard.receipts::<1>("a");
    shard.lead(LEASE_MS + 1);
    assert!(shard.job_fields("a", "attempt error").starts_with("1 LeaseExpired"));
    assert_ended(shard, "dead", "a timeout");
}

#[test]
fn only_the_named_group_decides_and_a_job_outlives_that_group() {
    let mut shard = with_dependent();
    shard.run(xgroup_create("s", "h", "0"));
    shard.run(set_options("h", ack_wait(LEASE_MS), Default::default(), Default::default()));
    assert_eq!(values(&shard.jobs(xtake("h", "a", 1, None))[0], "id job"), ENTRY);
    shard.run(xack("s", "h", ENTRY));
    assert_eq!([shard.job_states("a invented"), shard.take_due("job after")], ["waiting, nil", "a"]);
    shard.run(xgroup("s", "g", GroupChange::Destroy));
    assert_eq!(shard.job_states("a b"), "waiting, blocked");
    shard.run(xgroup_create("s", "g", "0"));
    shard.finish_all();
    assert_ended(shard, "done", "a new group");
}

#[test]
fn a_trim_of_many_jobs_drops_them_all() {
    let mut shard = Shard::with_records();
    let names = Vec::from_iter((0..4200).map(|n| n.to_string()));
    shard.add_jobs(names.iter().map(|name| job(name)).chain([after("last", &names.join(" "))]));
    shard.run(xtrim("s", maxlen(0)));
    shard.machine = through_a_snapshot(&shard.machine, 4096);
    shard.lead(0);
    assert_eq!([shard.job_totals("total-dropped"), shard.take_due("job after")], ["4200", "last 4200"]);
}

#[test]
fn a_replay_reopens_a_dead_record_and_retakes_its_name_only_if_that_is_free() {
    let forced = Xnack { retry_count: Some(0), force: true, ..xnack("s", "g", NackMode::Silent, ENTRY) };
    for again in [replay("g", ENTRY, "k x"), Command::Xnack(forced)] {
        for holder in ["a", "b"] {
            let mut shard = Shard::with_records();
            shard.add_jobs([unique("a")]);
            shard.end_next(Fatal);
            assert_eq!(shard.job_fields("a", "state error"), "dead why");
            shard.run(submit_job(unique(holder)));
            assert_eq!(shard.run(again.clone()), "1");
            assert_eq!(shard.job_fields("a", "ended notes"), "nil {result=1}");
            assert_eq!(shard.run(submit_job(unique("c"))), format!("[{holder} merged]"));
            shard.end_next(Done);
            assert_eq!(shard.job_fields("a", "state error"), "done nil");
            let expected = if holder == "a" { "[d added]" } else { "[b merged]" };
            assert_eq!(shard.run(submit_job(unique("d"))), expected);
        }
    }
}

#[test]
fn no_attempt_starts_after_the_expiry_even_before_a_sweep() {
    for start in [
        xtake("g", "b", 9, None),
        xreadgroup("g", "b", "s", ">"),
        xreadgroup_claim("g", "b", "s", 0),
        Command::Xclaim(xclaim("s", "g", "b", 0, ENTRY)),
        Command::Xautoclaim {
            key: key("s"),
            group: key("g"),
            consumer: key("b"),
            min_idle_ms: 0,
            start: EntryId::MIN,
            count: 9,
            justid: false,
        },
    ] {
        for is_running in [false, true] {
            let mut shard = Shard::with_records();
            shard.add_jobs(["a", "b"].map(|name| expiring(job(name), 50)));
            let [receipt] = shard.receipts("a");
            shard.settle(if is_running { Renew } else { Silent }, &[receipt]);
            shard.wait_ms(50);
            shard.run(start.clone());
            assert_eq!(shard.ask(pending_rows_of("s", "g", Some("b"), 0)), "[]", "{start:?}");
            assert_eq!(shard.job_states("a"), if is_running { "running" } else { "expired" }, "{start:?}");
            shard.lead(LEASE_MS);
            assert_eq!(shard.job_states("a b"), "expired, expired", "{start:?}");
        }
    }
}

#[test]
fn an_attempt_that_outlasts_the_expiry_may_succeed_but_gets_no_retry_or_replay() {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("a"), job("b"), job("c"), delayed(job("d"), 900)].map(|job| expiring(job, 50)));
    shard.end_next(Fatal);
    let [b, c] = shard.receipts("a");
    shard.lead(50);
    assert_eq!(shard.job_states("b d"), "running, expired");
    assert_eq!(shard.settle(Renew, &[b, c]), "[ok ok]");
    shard.run(exec(vec![guard(Done, &[b]), guard(Fail, &[c])]));
    assert_eq!(shard.run(replay("g", ENTRY, "k x")), "0");
    shard.lead(2 * BACKOFF_MS);
    assert_eq!([shard.job_states("a b c"), shard.take_due("id")], ["dead, done, expired", ""]);
    shard.run(Command::Xnack(Xnack {
        retry_count: Some(0),
        force: true,
        ..xnack("s", "g", NackMode::Silent, ENTRY)
    }));
    assert_eq!([shard.take_due("id"), shard.job_states("a")], ["", "expired"]);
}

#[test]
fn a_job_of_the_missing_default_group_follows_the_group_that_takes_it() {
    let run = |mut shard: Shard, group: &str, setup: Command| {
        shard.run(setup);
        shard.add_jobs([Xsubmit { group: key(group), ..job("a") }]);
        let [receipt] = shard.receipts("a");
        shard.settle(Done, &[receipt]);
        shard.lead(0);
        shard.job_fields("a", "group state attempt")
    };
    let retain = |is_on| retain_unacked(key("s"), is_on);
    assert_eq!(run(Shard::with_details(), "workers", retain(true)), "g done 1");
    assert_eq!(run(Shard::with_records(), "workers", retain(true)), "workers dropped 0");
    assert_eq!(run(Shard::with_details(), "billing", retain(true)), "billing dropped 0");
    assert_eq!(run(Shard::with_details(), "workers", retain(false)), "workers waiting 0");
    let with_default = exec(vec![retain(true), xgroup_create("s", "workers", "0")]);
    assert_eq!(run(Shard::with_details(), "workers", with_default), "workers waiting 0");
}

#[test]
fn of_several_groups_with_leases_only_the_first_by_name_adopts_jobs() {
    let mut shard = Shard::with_details();
    shard.run(retain_unacked(key("s"), true));
    shard.run(exec(vec![xgroup_create("s", "f-without-lease", "0"), xgroup_create("s", "h", "0")]));
    shard.run(set_options("h", ack_wait(LEASE_MS), Default::default(), Default::default()));
    shard.add_jobs([Xsubmit { group: key("workers"), ..job("a") }]);
    assert_eq!(shard.jobs(xtake("h", "a", 1, None)).len(), 1);
    assert_eq!(shard.job_fields("a", "group state"), "workers waiting");
    let [_] = shard.receipts("a");
    assert_eq!(shard.job_fields("a", "group state"), "g running");
}
