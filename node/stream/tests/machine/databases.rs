//! Numbered databases: separate keyspaces that belong to their home slots.

use crate::random::any_command;
use crate::support::*;
use proptest::prelude::*;
use weir_stream::transfer::{Slice, SlotSet, Transfer};
use weir_stream::*;

fn db(number: u8) -> Database {
    Database::new(number).unwrap()
}

fn get(number: u8, name: &str) -> Query {
    Query::Get { key: key(name) }.in_database(db(number))
}

fn keys(number: u8) -> Query {
    Query::Keys { pattern: key("*") }.in_whole_database(db(number))
}

fn only(slot: u16) -> Vec<SlotRange> {
    vec![SlotRange { first: Slot(slot), last: Slot(slot) }]
}

/// Puts a command into a database as the server does.
fn within(command: Command, database: Database) -> Command {
    match command {
        Command::Exec(ops) => Command::Exec(ops.into_iter().map(|op| op.in_database(database)).collect()),
        command => command.in_database(database),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn each_database_acts_as_a_shard_of_its_own_and_survives_snapshots_and_diffs(
        commands in prop::collection::vec((0..3u8, any_command()), 0..200),
    ) {
        let (mut shared, mut alone) = (Shard::new(), [Shard::new(), Shard::new(), Shard::new()]);
        let (mut sent, mut copy) = (Slice::default(), Slice::default());
        for (at, (number, command)) in commands.into_iter().enumerate() {
            // These depend on the shard's counter of versions, or concern the whole shard.
            let text = format!("{command:?}");
            if ["Pop {", "Watched", "Configure", "SetOwnedSlots", "ExpireRecords", "Rules"].iter().any(|word| text.contains(word)) {
                continue;
            }
            shared.wait_ms(7);
            let own = &mut alone[usize::from(number)];
            own.now_ms = shared.now_ms;
            // Only database 0 refuses a dead-letter stream in another slot.
            let mut trial = Shard { machine: own.machine.clone(), now_ms: own.now_ms, effects: Vec::new() };
            if number > 0 && trial.run(command.clone()).contains(delivery::DEAD_LETTER_CROSS_SLOT) {
                continue;
            }
            prop_assert_eq!(shared.run(within(command.clone(), db(number * 7))), own.run(command));
            if at % 16 == 0 {
                let restored = through_a_snapshot(&shared.machine, 100);
                prop_assert_eq!((restored.state_hash(), restored.stats()), (shared.machine.state_hash(), shared.machine.stats()));
                shared.machine = restored;
                let now = shared.machine.slice(&SlotSet::all());
                now.changes_since(&sent, 300).for_each(|chunk| copy.apply(&chunk.unwrap()).unwrap());
                let counts = |slice: &Slice| Vec::from_iter(slice.stats_by_database().map(|(db, s)| (db, s.keys, s.entries, s.pending)));
                prop_assert_eq!(counts(&copy), counts(&now));
                sent = now;
            }
        }
        prop_assert_eq!(shared.machine.stats().keys, alone.iter().map(|own| own.machine.stats().keys).sum::<u64>());
    }
}

#[test]
fn a_database_is_served_and_frozen_with_its_home_slot() {
    let mut shard = Shard::new();
    shard.run(Command::SetOwnedSlots { ranges: only(10125) });
    assert_eq!(shard.run(exec(["a", "b"].map(|name| set(name, "1").in_database(db(1))).into())), "[OK OK]");
    let not_owned = |slot| show(&Reply::Error(Refusal::NotOwned(Slot(slot))));
    assert_eq!(shard.run(set("a", "1").in_database(db(2))), not_owned(3866));
    assert_eq!(
        shard.run(Command::Move { key: key("a"), database: db(2) }.in_database(db(1))),
        not_owned(3866)
    );
    assert_eq!((shard.ask(keys(2)), shard.ask(keys(0))), (not_owned(3866), not_owned(0)));
    assert_eq!(Vec::from_iter(shard.machine.bytes_by_slot().map(|(slot, _)| slot)), [Slot(10125)]);

    shard.run(Command::Transfer(Transfer::Offer { migration: 1, ranges: only(10125) }));
    shard.run(Command::Transfer(Transfer::Freeze { attempt: 1 }));
    shard.machine = through_a_snapshot(&shard.machine, 7);
    assert_eq!(shard.ask(get(1, "a")), not_owned(10125));
    assert_eq!(shard.run(Command::Flush.in_database(db(1))), not_owned(10125));
    assert_eq!((shard.machine.stats().keys, shard.machine.frozen().unwrap().1.stats().keys), (0, 2));
    shard.run(Command::Transfer(Transfer::Thaw { attempt: 1 }));
    assert_eq!(shard.ask(keys(1)), "[b a]");
}

#[test]
fn only_a_shard_with_numbered_keys_writes_the_new_formats() {
    let version = |shard: &Shard| {
        let mut bytes = Vec::new();
        shard.machine.snapshot().next_chunk(100, &mut bytes);
        bytes[8]
    };
    let mut shard = Shard::new();
    let write = set("k", "v").in_database(db(15));
    let batch = Batch { stamp: Stamp { now_ms: 1 }, commands: vec![write.clone()] };
    assert_eq!(batch.encode(), [9, 1, 1, 43, 15, 10, 1, b'k', 1, b'v', 0, 0, 0, 0]);
    shard.run(write);
    assert_eq!(version(&shard), 8);
    shard.run(Command::Flush);
    assert_eq!(shard.ask(get(15, "k")), "v");
    shard.run(Command::FlushAll);
    assert_eq!((version(&shard), shard.ask(get(15, "k"))), (6, "nil".into()));
}

#[test]
fn a_script_that_lists_keys_commits_only_if_its_database_is_unchanged() {
    let meanwhile = [
        (set("other", "1"), true),
        (set("new", "1").in_database(db(2)), true),
        (set("new", "1").in_database(db(1)), false),
        (del("a").in_database(db(1)), false),
        (pexpire("a", 50).in_database(db(1)), false),
        (Command::SwapDatabases(db(1), db(2)), false),
    ];
    for (command, counts) in meanwhile {
        let mut shard = Shard::new();
        shard.run(set("a", "1").in_database(db(1)));
        let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
        assert_eq!(show(&trial.read(&keys(1))), "[a]");
        trial.write(set("count", "1").in_database(db(1)));
        shard.run(command.clone());
        assert_eq!(shard.run(trial.take().into_command(trial.now_ms())) == "OK", counts, "{command:?}");
        assert_eq!(shard.ask(get(1, "count")), if counts { "1" } else { "nil" });
    }
}

#[test]
fn a_script_may_use_keys_that_it_has_flushed() {
    let mut shard = Shard::new();
    shard.run(set("a", "old").in_database(db(1)));
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
    trial.write(Command::Flush.in_database(db(1)));
    assert_eq!(show(&trial.read(&get(1, "a"))), "nil");
    trial.write(set("a", "new").in_database(db(1)));
    assert_eq!(shard.run(trial.take().into_command(trial.now_ms())), "OK");
    assert_eq!(shard.ask(get(1, "a")), "new");
}

#[test]
fn keys_expire_in_their_own_database() {
    let mut shard = Shard::new();
    for number in [0, 3] {
        shard.run(set("k", "v").in_database(db(number)));
    }
    shard.run(pexpire("k", 5).in_database(db(3)));
    assert_eq!(shard.machine.next_due_ms(), Some(shard.now_ms + 5));
    shard.wait_ms(5);
    assert_eq!(shard.machine.in_database(db(3)).due_keys(shard.now_ms, 9), [key("k")]);
    assert_eq!((shard.ask(get(0, "k")), shard.ask(keys(3))), ("v".into(), "[]".into()));
    assert!(shard.ask(get(3, "k")).starts_with("due"));
    assert_eq!(shard.run(Command::Move { key: key("k"), database: db(3) }), "1");
    assert_eq!((shard.ask(get(0, "k")), shard.ask(get(3, "k"))), ("nil".into(), "v".into()));
}

#[test]
fn a_scan_returns_each_key_once_with_cursors_of_at_most_14_digits() {
    let mut shard = Shard::new();
    let names =
        Vec::from_iter((0..3000).map(|n| if n % 2 == 0 { format!("k{n}") } else { format!("{{t}}{n}") }));
    names.iter().for_each(|name| _ = shard.run(set(name, "v").in_database(db(1))));
    let (mut found, mut cursor) = (Vec::new(), 0);
    loop {
        let page = ScanPage { cursor, count: 10, pattern: None, type_name: None };
        let reply = shard.ask(Query::ScanPage(page).in_database(db(1))).replace(['[', ']'], "");
        let mut words = reply.split_whitespace();
        cursor = words.next().unwrap().parse().unwrap();
        assert!(cursor < 10u64.pow(14) && words.clone().count() < 40, "{reply}");
        found.extend(words.map(str::to_owned));
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(found.len(), names.len());
    assert!(names.iter().all(|name| found.contains(name)));
}

#[test]
fn a_script_over_all_keys_commits_even_while_they_expire() {
    let mut shard = Shard::new();
    for (name, ms) in [("before", 1), ("between", 4), ("after", 9)] {
        shard.run(set(name, "v").in_database(db(1)));
        shard.run(pexpire(name, ms).in_database(db(1)));
    }
    shard.wait_ms(2);
    let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
    trial.read(&keys(1));
    assert_eq!(show(&trial.read(&get(1, "before"))), "nil");
    assert_eq!(show(&trial.write(del("between").in_database(db(1)))), "1");
    shard.wait_ms(3);
    assert_eq!(shard.run(trial.take().into_command(trial.now_ms())), "OK");
    assert_eq!(shard.ask(Query::KeyCount.in_database(db(1))), "1");
}

#[test]
fn swapdb_does_not_revive_an_expired_key() {
    for as_script in [false, true] {
        let mut shard = Shard::new();
        shard.run(xadd("s", "5-1", "f old").in_database(db(2)));
        shard.run(pexpire("s", 3).in_database(db(2)));
        shard.wait_ms(6);
        let commands = [Command::SwapDatabases(db(1), db(2)), xadd("s", "1-1", "f new")]
            .map(|one| one.in_database(db(1)));
        let mut trial = Trial::new(shard.machine.clone(), shard.now_ms);
        commands.iter().for_each(|command| _ = trial.write(command.clone()));
        shard.run(if as_script { trial.take().into_command(trial.now_ms()) } else { exec(commands.into()) });
        assert_eq!(shard.ask(whole("s").in_database(db(1))), "1-1 f new");
    }
}

#[test]
fn randomkey_can_return_any_key_that_has_not_expired() {
    let mut shard = Shard::new();
    for (name, ms) in [("a", 1000), ("b", 1000), ("due", 1)] {
        shard.run(set(name, "v").in_database(db(1)));
        shard.run(pexpire(name, ms).in_database(db(1)));
    }
    shard.wait_ms(1);
    let drawn = (0..50).map(|luck| shard.ask(Query::RandomKey.in_database(db(1)).with_luck(luck)));
    assert_eq!(Vec::from_iter(drawn.collect::<std::collections::BTreeSet<_>>()), ["a", "b"]);
}
