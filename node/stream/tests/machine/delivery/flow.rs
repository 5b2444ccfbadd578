//! Flow control and series when the leader's commands are repeated, stale, or report a full node.

use super::*;

fn limit(limits: LimitsChange) -> Command {
    let change = PolicyChange { ack_wait_ms: Some(1 << 30), ..Default::default() };
    let set = DeliveryCommand::SetLimits { key: key("s"), group: key("g"), change, limits };
    exec(vec![Command::correct_rules(), command(set)])
}

#[test]
fn a_clock_step_that_is_logged_again_after_a_delivery_does_not_stall_the_rate() {
    let mut shard = Shard::with_jobs(2);
    shard.run(limit(LimitsChange { rate: Some(Rate { count: 1, window_ms: 100 }), ..Default::default() }));
    let step = command(DeliveryCommand::ClockStepped { from_ms: shard.now_ms, to_ms: shard.now_ms + 60_000 });
    shard.wait_ms(60_000);
    for expected in ["s: 1-0 n 1", "s: 2-0 n 2"] {
        shard.run(step.clone());
        assert_eq!(shard.read("ann"), expected);
        shard.wait_ms(101);
    }
}

#[test]
fn an_admission_for_an_earlier_field_or_a_repeated_one_changes_nothing() {
    let mut shard = Shard::with_jobs(300);
    let mut admissions = Vec::new();
    for field in ["other", "n"] {
        shard.run(limit(LimitsChange { key_field: Some(key(field)), ..Default::default() }));
        admissions.extend([shard.admissions(), shard.admissions()].concat());
    }
    shard.run(exec(admissions));
    assert_eq!(["queued", "keys"].map(shard.counters("g")), [300, 300]);
}

#[test]
fn admission_catches_up_with_producers_that_append_more_than_one_command_admits() {
    let mut shard = Shard::with_jobs(10_000);
    shard.run(limit(LimitsChange { key_field: Some(key("n")), ..Default::default() }));
    let (mut pace, mut added, mut sizes) = (Default::default(), 10_000, Vec::new());
    while let Ok(Some((due, Reply::Entries(entries)))) =
        shard.machine.due_admission(&key("s"), &key("g"), false, &mut pace)
        && sizes.len() < 9
    {
        // These were queued before the round's commands.
        for _ in 0..5000 {
            added += 1;
            shard.run(xadd("s", &format!("{added}-0"), "n 1"));
        }
        let commands = due.into_commands(&entries);
        sizes.push(commands.len());
        commands.into_iter().for_each(|command| _ = shard.run(command));
    }
    assert_eq!(sizes[..3], [1, 5, 4]);
    assert!(added - shard.counters("g")("queued") <= 5000);
}

#[test]
fn admission_keeps_up_with_producers_of_large_entries() {
    let mut shard = Shard::with_jobs(300);
    shard.run(limit(LimitsChange { key_field: Some(key("n")), ..Default::default() }));
    let (mut pace, fields) = (Default::default(), format!("n 1 payload {}", "x".repeat(16 << 10)));
    shard.machine.due_admission(&key("s"), &key("g"), false, &mut pace).unwrap();
    (301..=700).for_each(|n| _ = shard.run(xadd("s", &format!("{n}-0"), &fields)));
    let Ok(Some((due, Reply::Entries(entries)))) =
        shard.machine.due_admission(&key("s"), &key("g"), false, &mut pace)
    else {
        panic!("the group is behind");
    };
    due.into_commands(&entries).into_iter().for_each(|command| _ = shard.run(command));
    assert_eq!(shard.counters("g")("queued"), 700);
}

#[test]
fn a_full_node_postpones_series_but_still_fires_later_timers() {
    let mut shard = Shard::with_jobs(1);
    let (fields, repeat) = (words("n 2"), Repeat::Every(5000));
    shard.run(Command::correct_rules());
    shard.run(command(DeliveryCommand::Schedule {
        key: key("s"),
        token: key("once"),
        when: ExpireWhen::In(5500),
        fields: fields.clone(),
    }));
    shard.run(command(DeliveryCommand::ScheduleSeries {
        key: key("s"),
        token: key("t"),
        repeat,
        first_ms: None,
        fields,
        replace: false,
    }));
    shard.wait_ms(6000);
    assert_eq!(
        shard.run(command(DeliveryCommand::SweepSeries {
            key: key("s"),
            limit: 9,
            blocked: None,
            occurrences: None
        })),
        "1"
    );
    for (wait_ms, length) in [(0, "2"), (1001, "3")] {
        shard.lead(wait_ms);
        assert_eq!(shard.ask(xlen("s")), length);
    }
}
