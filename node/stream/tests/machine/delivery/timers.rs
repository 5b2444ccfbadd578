//! XSCHEDULE.

use super::*;

fn add(token: &str, when: ExpireWhen) -> Command {
    let fields = words(&format!("t {token}"));
    command(DeliveryCommand::Schedule { key: key("s"), token: key(token), when, fields })
}

fn cancel(token: &str) -> Command {
    command(DeliveryCommand::Cancel { key: key("s"), token: key(token) })
}

fn list(from_ms: u64, count: u64) -> Query {
    Query::Delivery(DeliveryQuery::Timers { key: key("s"), from_ms, count })
}

#[test]
fn timers_fire_by_time_and_then_by_arrival_and_get_their_ids_then() {
    let mut shard = Shard::new();
    for (token, ms) in [("c", 20), ("z", 10), ("a", 10)] {
        assert_eq!(shard.run(add(token, ExpireWhen::In(ms))), "1");
    }
    assert_eq!(shard.ask(list(0, 2)), "[[z 1000010 [t z]] [a 1000010 [t a]]]");
    assert_eq!(shard.ask(list(1_000_011, 9)), "[[c 1000020 [t c]]]");
    assert_eq!(shard.run(xadd("s", "*", "t now")), "1000000-0");
    shard.lead(10);
    assert_eq!(shard.ask(xlen("s")), "1");
    shard.lead(1);
    assert_eq!(shard.woken(), ["s"]);
    assert_eq!(shard.ask(whole("s")), "1000000-0 t now, 1000011-0 t z, 1000011-1 t a");
    assert_eq!(shard.machine.stats().timers, 1);
}

#[test]
fn a_fired_token_is_kept_for_the_deduplication_window() {
    let mut shard = Shard::new();
    assert_eq!([shard.run(add("a", ExpireWhen::At(5))), shard.run(add("a", ExpireWhen::In(9)))], ["1", "0"]);
    shard.lead(0);
    shard.lead(100_000);
    assert_eq!([shard.run(cancel("a")), shard.run(add("a", ExpireWhen::In(0)))], ["0", "0"]);
    shard.lead(7000);
    assert_eq!((shard.ask(xlen("s")), shard.machine.next_sweep_ms()), ("1".into(), None));
    assert_eq!(shard.run(add("a", ExpireWhen::In(0))), "1");
}

#[test]
fn a_cancelled_timer_never_fires_and_frees_its_token_and_memory() {
    let mut shard = Shard::with_jobs(1);
    let before = shard.machine.stats();
    for _ in 0..2 {
        let replies = [add("a", ExpireWhen::In(5)), cancel("a"), cancel("a")].map(|one| shard.run(one));
        assert_eq!(replies, ["1", "1", "0"]);
    }
    shard.lead(10);
    assert_eq!(shard.machine.stats(), before);
}

#[test]
fn a_timer_waits_while_its_stream_has_no_id_left() {
    let mut shard = Shard::new();
    shard.run(add("a", ExpireWhen::In(5)));
    let set_id =
        |last_id| Command::Xsetid { key: key("s"), last_id, entries_added: None, max_deleted_id: None };
    shard.run(set_id(EntryId::MAX));
    shard.lead(10);
    assert!(shard.run(add("b", ExpireWhen::In(5))).starts_with("!ERR"));
    shard.run(set_id(id("1-0")));
    shard.lead(0);
    assert_eq!(shard.ask(whole("s")), "1000010-0 t a");
}

#[test]
fn timers_follow_a_rename_and_expire_with_their_stream() {
    let mut shard = Shard::new();
    shard.run(add("a", ExpireWhen::In(5)));
    shard.run(add("b", ExpireWhen::In(50)));
    shard.run(Command::Rename { from: key("s"), to: key("t"), only_if_absent: false });
    shard.run(pexpire("t", 20));
    shard.lead(6);
    assert_eq!(shard.ask(xlen("t")), "1");
    shard.lead(50);
    assert_eq!(shard.machine.stats().keys, 0);
}

#[test]
fn a_sweep_for_other_work_neither_fires_a_timer_nor_forgets_its_token_early() {
    let mut shard = Shard::new();
    shard.run(add("a", ExpireWhen::In(10)));
    for (pause_ms, fired) in [(10, "0"), (1, "1"), (100_000, "0")] {
        shard.wait_ms(pause_ms);
        assert_eq!(shard.run(sweep(key("s"), 9)), fired);
    }
    assert_eq!(shard.run(add("a", ExpireWhen::In(0))), "0");
}

#[test]
fn one_sweep_fires_about_a_megabyte() {
    let mut shard = Shard::new();
    for token in ["a", "b", "c"] {
        let (when, fields) = (ExpireWhen::At(1), words(&format!("n {}", "x".repeat(600_000))));
        shard.run(command(DeliveryCommand::Schedule { key: key("s"), token: key(token), when, fields }));
    }
    assert_eq!([(); 2].map(|()| shard.run(sweep(key("s"), 9))), ["2", "1"]);
}

#[test]
fn fired_timers_are_trimmed_to_the_bounds_of_their_stream() {
    let mut shard = Shard::new();
    (0..1000).for_each(|n| _ = shard.run(add(&n.to_string(), ExpireWhen::At(1))));
    let (enabled, idmp, maxlen, retain_s, bytes) = (false, (None, None), Some(100), None, None);
    shard.run(command(DeliveryCommand::RetainUnacked {
        key: key("s"),
        enabled,
        idmp,
        maxlen,
        retain_s,
        bytes,
    }));
    shard.lead(0);
    assert!((100..=200).contains(&shard.machine.stats().entries), "{:?}", shard.machine.stats());
}

#[test]
fn watch_sees_a_timer_being_added_or_cancelled() {
    let mut shard = Shard::with_jobs(1);
    for change in [add("a", ExpireWhen::In(5)), cancel("a")] {
        assert!(crate::watch::touches(&mut shard, change));
    }
}
