//! What the record of an ended job keeps, because the job may run again.

use super::*;
use SettleAction::*;

/// Has a done page with a result, and its dead dependent. Returns the dependent's entry.
fn dead_flow(shard: &mut Shard) -> String {
    shard.add_jobs([job("page"), after("bind", "page")]);
    shard.end_next(Done);
    shard.end_next(Fatal).id.to_string()
}

fn move_group(shard: &mut Shard, at: GroupStart) {
    assert_eq!(shard.run(xgroup("s", "g", GroupChange::SetId { at, entries_read: None })), "OK");
}

#[test]
fn the_inputs_of_a_dead_job_outlast_jobs_bytes_and_lesser_shortages() {
    let pressures = [
        retain_jobs(None, Some(1)),
        save(Saving::DropDetails(u64::MAX)),
        save(Saving::Forget { ends_reruns: false }),
    ];
    for pressure in pressures {
        let mut shard = Shard::with_details();
        let entry = dead_flow(&mut shard);
        shard.lead(13 * DAY_MS);
        shard.run(pressure);
        shard.lead(1000);
        shard.machine = through_a_snapshot(&shard.machine, 4096);
        assert_eq!(shard.run(replay("g", &entry, "k x")), "1");
        assert_eq!(shard.job_fields("page bind", "state inputs"), "done [], retrying [page]");
        assert_eq!(shard.job_fields("page", "notes"), "{result=1}");
        shard.end_next(Done);
        shard.lead(DAY_MS + 1000);
        assert_eq!(shard.job_states("page bind"), "nil, nil");
    }
}

#[test]
fn the_inputs_go_with_their_dead_dependent() {
    for (ms, pressure) in
        [(14 * DAY_MS + 1000, save(Saving::Offload)), (101_000, save(Saving::Forget { ends_reruns: true }))]
    {
        let mut shard = Shard::with_details();
        dead_flow(&mut shard);
        shard.lead(ms);
        shard.run(pressure);
        assert_eq!(shard.job_states("page bind"), "nil, nil");
    }
}

#[test]
fn cancelling_a_dead_job_lets_its_inputs_go() {
    let mut shard = Shard::with_details();
    shard.run(retain_jobs(None, Some(1)));
    dead_flow(&mut shard);
    assert_eq!(shard.run(cancel_jobs("bind")), "[dead]");
    shard.lead(101_000);
    assert_eq!(shard.job_states("page bind"), "nil, nil");
}

#[test]
fn a_replay_remembers_the_expiry_under_jobs_bytes() {
    let mut shard = Shard::with_details();
    shard.run(retain_jobs(None, Some(1)));
    shard.add_jobs([expiring(job("a"), 1000)]);
    let entry = shard.end_next(Fatal).id.to_string();
    shard.lead(DAY_MS);
    assert_eq!(shard.run(replay("g", &entry, "k x")), "0");
}

#[test]
fn a_rewind_runs_no_skipped_job_that_was_cancelled_or_has_expired() {
    for (rules, length) in [(Rules::Level9, "3"), (Rules::Level10, "1")] {
        let mut shard = Shard::with_records();
        shard.run(Command::switch_rules(rules));
        shard.add_jobs([job("cancelled"), expiring(job("expired"), 1000), job("kept")]);
        move_group(&mut shard, GroupStart::Last);
        assert_eq!(shard.run(cancel_jobs("cancelled")), "[dropped]");
        shard.wait_ms(1000);
        move_group(&mut shard, GroupStart::Id(EntryId::MIN));
        shard.lead(0);
        assert_eq!([shard.ask(xlen("s")), shard.job_totals("total-dropped")], [length, "3"]);
    }
}

#[test]
fn a_dead_job_loses_its_entry_at_its_expiry_so_that_a_rewind_cannot_run_it() {
    for (rules, length) in [(Rules::Level9, "2"), (Rules::Level10, "1")] {
        let mut shard = Shard::with_records();
        shard.run(Command::switch_rules(rules));
        shard.add_jobs([expiring(job("expired"), 1000), expiring(job("kept"), 5000)]);
        let entry = shard.end_next(Fatal).id.to_string();
        shard.end_next(Fatal);
        assert_eq!(shard.run(cancel_jobs("kept")), "[dead]");
        shard.machine = through_a_snapshot(&shard.machine, 4096);
        move_group(&mut shard, GroupStart::Id(EntryId::MIN));
        // No sweep runs before the take.
        shard.wait_ms(1000);
        shard.end_next(Done);
        assert_eq!(shard.ask(xlen("s")), length);
        if rules == Rules::Level10 {
            assert_eq!(shard.job_states("expired kept"), "dead, done");
            assert_eq!(shard.run(replay("g", &entry, "k x")), "0");
        }
    }
}

#[test]
fn no_other_entry_can_take_the_id_of_a_skipped_job() {
    let mut shard = Shard::with_details();
    shard.add_jobs([job("a")]);
    move_group(&mut shard, GroupStart::Last);
    shard.run(xtrim("s", maxlen(0)));
    let rewind =
        Command::Xsetid { key: key("s"), last_id: id("1-1"), entries_added: None, max_deleted_id: None };
    assert!(shard.run(rewind).starts_with("!ERR"));
}
