//! Reply limits differ between nodes, so they must not influence the state.

use crate::delivery::{any_workload, with_receipts};
use crate::support::*;
use proptest::prelude::*;
use weir_stream::*;

/// Whether `limited` is `full`, except for parts replaced by an explicit error.
fn is_complete_or_refused(limited: &Reply, full: &Reply) -> bool {
    match (limited, full) {
        (Reply::Array(limited), Reply::Array(full)) if limited.len() == full.len() => {
            limited.iter().zip(full).all(|(limited, full)| is_complete_or_refused(limited, full))
        }
        _ => limited.is_too_large() || limited == full,
    }
}

/// The command in each wrapper that a client's request can have.
fn wrapped(command: &Command) -> Vec<Command> {
    let numbered = command.clone().in_database(Database::new(1).unwrap());
    let checked = |command| Command::Checked { conditions: Vec::new(), command: Box::new(command) };
    let watched = |command| Command::ExecWatched { watched: Vec::new(), ops: vec![Op::Command(command)] };
    vec![
        exec(vec![command.clone()]),
        watched(command.clone()),
        exec(vec![numbered.clone()]),
        checked(exec(vec![numbered.clone()])),
        checked(watched(numbered.clone())),
        numbered,
    ]
}

const LIMITS: DeliveryLimits =
    DeliveryLimits { entries_max: 2, open_bytes_max: 100, total_bytes_max: 1000, reply_bytes_max: 300 };

fn limited(mut command: Command) -> Command {
    LIMITS.impose(&mut command, &Stats { cold_bytes: 1 << 20, ..Stats::default() });
    command
}

#[test]
fn the_group_reads_of_a_transaction_share_one_limit() {
    let open = xreadgroup_call("g", "c", "s", ">");
    let counted = Xreadgroup { count: Some(2), ..open.clone() };
    let history = xreadgroup("g", "c", "s", "0-0");
    let all = |sizes: [Option<u64>; 4]| {
        let reads = [&open, &counted, &open, &open].into_iter().zip(sizes);
        exec(reads.map(|(read, size)| read.clone().within(size)).chain([history.clone()]).collect())
    };
    assert_eq!(limited(all([None, None, Some(7), Some(9999)])), all([100, 250, 7, 250].map(Some)));
}

#[test]
fn a_read_of_new_and_pending_entries_is_sized_after_the_earlier_writes_of_its_transaction() {
    let mut shard = Shard::new();
    for n in 1..=20 {
        shard.run(xadd("held", &format!("{n}-0"), &format!("f {}", "v".repeat(100))));
    }
    shard.run(exec(vec![xgroup_create("held", "g", "0"), xreadgroup("g", "other", "held", ">")]));
    shard.run(exec(vec![xadd("jobs", "1-0", "f v"), xgroup_create("jobs", "g", "0")]));
    let mut read = xreadgroup_call("g", "c", "jobs", ">");
    read.keys.push((key("held"), GroupReadId::After(EntryId::MIN)));
    let trim = Command::Xtrim {
        key: key("held"),
        trim: Trim { to: TrimTo::MaxLen(0), approximate: false, limit: None },
    };
    let spares_pending = Command::WithRefs { refs: Refs::Acked, command: Box::new(trim) };
    for (claimed, refused) in [(1, false), (20, true)] {
        let claim = xautoclaim("held", "g", "c", 0, "0-0", claimed);
        let transaction = exec(vec![spares_pending.clone(), claim, Command::Xreadgroup(read.clone())]);
        assert_eq!(LIMITS.refuses(&transaction, &shard.machine), refused, "{claimed} claimed");
    }
}

#[test]
fn destructive_reads_are_delivered_after_a_transaction_has_reached_the_limit() {
    let value = "v".repeat(2000);
    let past = KeepUntil::Deadline(ExpireWhen::At(1));
    let Command::Set(overwrite) = set("k", "new") else { unreachable!() };
    let last_id = Xreadgroup {
        keys: vec![(key("s"), GroupReadId::After(EntryId::MAX))],
        ..xreadgroup_call("g", "c", "s", ">")
    };
    for read in [
        Command::Set(Set { get: true, ..overwrite }),
        Command::EditString { key: key("k"), edit: StringEdit::GetExpire(past) },
        Command::EditHash { key: key("h"), edit: HashEdit::GetExpire { fields: words("f"), until: past } },
        Command::Xreadgroup(last_id),
        xreadgroup_claim("g", "other", "s", 0),
    ] {
        let mut shard = Shard::new();
        shard.run(exec(vec![
            set("k", &value),
            Command::EditHash {
                key: key("h"),
                edit: HashEdit::SetNew { field: key("f"), value: key(&value) },
            },
            xadd("s", "1-1", &format!("f {value}")),
            xgroup_create("s", "g", "0-0"),
            xreadgroup("g", "c", "s", ">"),
            xadd("s", "2-1", &format!("f {value}")),
        ]));
        let mut ops = vec![Op::Query(Query::Get { key: key("k") }); 5];
        ops.push(Op::Command(read.clone()));
        let (stamp, limit) = (Stamp { now_ms: shard.now_ms }, Some(ReplyLimit::new(5000)));
        let reply = shard.machine.clone().apply_within(stamp, &Command::Exec(ops), limit, false).reply;
        let Reply::Array(replies) = reply else { panic!("{reply:?}") };
        assert!(replies[4].is_too_large());
        assert_eq!(show(&replies[5]), shard.run(read));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn wrappers_hide_no_fact(commands in any_workload(|command| prop::collection::vec(command, 1..50))) {
        for command in commands {
            let cost = command.cost();
            for (outer, expected) in wrapped(&command).into_iter().zip(wrapped(&limited(command.clone()))) {
                prop_assert_eq!(Cost { weight: cost.weight, ..outer.cost() }, cost);
                prop_assert!(outer.cost().weight >= cost.weight && outer.format() >= command.format());
                prop_assert!(outer.keys().eq(command.keys()));
                prop_assert_eq!(limited(outer), expected);
            }
        }
    }

    #[test]
    fn a_reply_limit_neither_changes_the_state_nor_truncates_a_reply(
        commands in any_workload(|command| prop::collection::vec(command, 1..300)),
        bytes in 0..100usize,
    ) {
        let (mut limited, mut unlimited) = (Machine::new(), Machine::new());
        for (now_ms, command) in (1..).zip([all_slots()].iter().chain(&commands)) {
            let (stamp, command) = (Stamp { now_ms }, &with_receipts(command.clone(), &unlimited));
            let reply = limited.apply_within(stamp, command, Some(ReplyLimit::strict(bytes)), false).reply;
            let full = unlimited.apply(stamp, command, true).reply;
            prop_assert!(is_complete_or_refused(&reply, &full), "{command:?}: {reply:?}");
        }
        prop_assert_eq!(limited.state_hash(), unlimited.state_hash());
    }
}
