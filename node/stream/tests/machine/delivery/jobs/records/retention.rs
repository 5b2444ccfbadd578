//! How long records stay, and which copies of a stream have them.

use super::*;
use crate::dump::{dump, restore};
use crate::transfer::migrate;
use SettleAction::*;

#[test]
fn ended_records_stay_a_day_and_dead_ones_two_weeks() {
    let mut shard = Shard::with_records();
    shard.add_jobs([unique("a"), job("b"), job("c")]);
    shard.run(submit_job(unique("alias")));
    shard.end_next(Done);
    shard.end_next(Fatal);
    for (ms, expected) in [
        (DAY_MS - 1, "done 0, done 0, dead 0, waiting 0"),
        (DAY_MS / 2, "nil, nil, dead 0, waiting 0"),
        (12 * DAY_MS, "nil, nil, dead 0, waiting 0"),
        (2 * DAY_MS, "nil, nil, nil, waiting 0"),
    ] {
        shard.lead(ms);
        assert_eq!(shard.job_fields("a alias b c", "state shrunk"), expected);
    }
    shard.add_jobs(["a", "alias", "b"].map(job));
}

#[test]
fn under_any_pressure_ids_stay_for_100_seconds_and_needed_inputs_stay_whole() {
    let shrink = write_records(RecordCommand::Shrink(u64::MAX));
    for pressure in [retain_jobs(Some(1), None), retain_jobs(None, Some(1)), shrink] {
        let mut shard = Shard::with_records();
        shard.add_jobs([unique("a"), job("input"), after("dependent", "input")]);
        shard.run(submit_job(unique("alias")));
        shard.end_next(Done);
        shard.end_next(Done);
        let press = |shard: &mut Shard, ms: u64| {
            shard.wait_ms(ms);
            for _ in 0..2 {
                shard.run(pressure.clone());
                shard.lead(0);
            }
            shard.job_fields("a alias input", "state shrunk notes")
        };
        assert_eq!(press(&mut shard, 99_999), "done 1 {}, done 1 {}, done 0 {result=1}", "{pressure:?}");
        assert_eq!(press(&mut shard, 20_000), "nil, nil, done 0 {result=1}", "{pressure:?}");
        shard.end_next(Done);
        assert_eq!(press(&mut shard, 120_000), "nil, nil, nil", "{pressure:?}");
    }
}

#[test]
fn a_dead_dependent_keeps_its_inputs_for_a_replay() {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("input"), after("dependent", "input")]);
    let input = shard.end_next(Fatal).id.to_string();
    shard.lead(10 * DAY_MS);
    let entry = shard.end_next(Fatal).id.to_string();
    shard.run(replay("g", &input, "k x"));
    shard.end_next(Done);
    shard.lead(10 * DAY_MS);
    shard.run(replay("g", &entry, "k x"));
    shard.lead(20 * DAY_MS);
    assert_eq!(shard.job_fields("input dependent", "notes inputs"), "{result=1} [], {result=1} [input]");
}

#[test]
fn a_reused_id_is_not_mistaken_for_the_input_of_an_older_job() {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("input"), after("dependent", "input")]);
    shard.end_next(Done);
    shard.lead(DAY_MS / 2);
    shard.end_next(Done);
    shard.lead(DAY_MS * 3 / 4);
    shard.add_jobs([job("input")]);
    assert_eq!(shard.job_fields("dependent", "inputs"), "[nil]");
}

fn rename(from: &str, to: &str) -> Command {
    Command::Rename { from: key(from), to: key(to), only_if_absent: false }
}

/// Has a done, a cancelling and a scheduled job, and two that wait for the cancelling one.
fn busy() -> Shard {
    let mut shard = Shard::with_records();
    shard.add_jobs([job("a"), unique("b"), delayed(job("c"), 500), after("d", "a b")]);
    shard.end_next(Done);
    shard.receipts::<1>("a");
    shard.run(exec(vec![cancel_jobs("b"), submit_job(unique("e")), submit_job(unique("alias"))]));
    shard
}

#[test]
fn records_travel_with_their_stream() {
    let carriers: [fn(&mut Shard); 4] = [
        |shard| shard.machine = through_a_snapshot(&shard.machine, 7),
        |shard| *shard = migrate(shard, vec![Vec::new()], 1),
        |shard| _ = shard.run(exec(vec![rename("s", "t"), rename("t", "s")])),
        |shard| {
            shard.run(Command::Copy { from: key("s"), to: key("t"), replace: false });
            shard.run(rename("t", "s"));
        },
    ];
    for carry in carriers {
        let mut shard = busy();
        carry(&mut shard);
        shard.run(Command::switch_rules(Rules::Level9));
        assert_eq!(shard.job_states("b c d alias"), "cancelling, scheduled, blocked, blocked");
        assert_eq!(
            [shard.job_fields("a", "notes"), shard.run(submit_job(unique("f")))],
            ["{result=1}", "[e merged]"]
        );
        shard.lead(501);
        assert_eq!(shard.job_states("b c d alias"), "cancelled, waiting, waiting, waiting");
        assert_eq!(through_a_snapshot(&shard.machine, 4096).stats(), shard.machine.stats());
    }
}

#[test]
fn a_dump_has_no_records_and_no_held_jobs() {
    let mut shard = busy();
    assert_eq!(shard.run(restore("s", &dump(&shard.machine, &key("s")).unwrap())), "OK");
    shard.lead(501);
    assert_eq!([shard.job_states("a b c"), shard.ask(xlen("s"))], ["nil, nil, nil", "1"]);
}
