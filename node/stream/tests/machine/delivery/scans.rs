//! The results that ACKED trims and the count of skipped entries keep between commands.

use super::*;

fn filtered_queue(retains: bool) -> Shard {
    let selection = SelectionChange { filter: Some(filter("t", "wanted")), ..Default::default() };
    let mut shard = Shard::with_options(Rules::Level9, ack_wait(30_000), keyed(1000, None), selection);
    shard.run(retain_unacked(key("s"), retains));
    shard
}

fn add_pairs(count: usize) -> Command {
    exec(["t wanted", "t other"].repeat(count).iter().map(|fields| xadd("s", "*", fields)).collect())
}

#[test]
fn xinfo_policy_is_a_short_read_with_a_filtered_backlog() {
    let mut shard = filtered_queue(true);
    (0..200).for_each(|_| _ = shard.run(add_pairs(500)));
    let query = Query::Delivery(DeliveryQuery::Policy { key: key("s"), group: key("g"), with_stats: true });
    assert!(!shard.machine.is_long(&query));
    assert_eq!(shard.counters("g")("skipped"), 100_000);
}

#[test]
fn finished_jobs_are_not_skipped_after_a_lagging_group_is_destroyed() {
    let mut shard = filtered_queue(true);
    shard.run(xgroup_create("s", "lagging", "0"));
    for _ in 0..200 {
        shard.run(add_pairs(100));
        shard.finish_all();
    }
    let stats = shard.machine.stats();
    assert!(stats.memory_bytes - stats.sealed_bytes < 500_000, "{stats:?}");
    shard.machine = through_a_snapshot(&shard.machine, 999);
    shard.run(xgroup("s", "lagging", GroupChange::Destroy));
    assert_eq!(shard.counters("g")("skipped"), 20_000);
    shard.lead(0);
    assert_eq!((shard.counters("g")("skipped"), shard.length()), (20_000, 20_000));
    assert!(!shard.ask(whole("s")).contains("wanted"));
}

#[test]
fn scans_that_have_reached_the_cursor_survive_a_snapshot() {
    let mut shard = filtered_queue(true);
    shard.run(add_pairs(200));
    shard.run(acked(xtrim("s", maxlen(0))));
    assert_eq!(through_a_snapshot(&shard.machine, 999).state_hash(), shard.machine.state_hash());
}

fn any_command() -> impl Strategy<Value = Command> {
    (0..24, prop::sample::select(&["g", "g", "h"][..]), 1..400u64).prop_map(|(kind, group, n)| {
        let (at, some) = (format!("{n}-1"), Vec::from_iter((n..n + 9).map(|n| format!("{n}-1"))).join(" "));
        let read = Xreadgroup { count: Some(n), ..xreadgroup_call(group, "c", "s", ">") };
        let set_id = |at| xgroup("s", group, GroupChange::SetId { at, entries_read: None });
        match kind {
            0 => add_pairs(n as usize / 8),
            1 => xdel("s", &some),
            2 => xtrim("s", minid(&(n / 4).to_string())),
            3 => xgroup_create("s", "h", &at),
            4 => xgroup("s", "h", GroupChange::Destroy),
            5 => set_id(GroupStart::Id(id(&at))),
            6 => xgroup("s", group, GroupChange::DelConsumer { consumer: key("c") }),
            7 => Command::Xclaim(Xclaim { force: true, ..xclaim("s", group, "c", 0, &some) }),
            8 => Command::Xnack(Xnack { force: true, ..xnack("s", group, NackMode::Fail, &some) }),
            9 => command(DeliveryCommand::Replay {
                key: key("s"),
                group: key(group),
                id: id(&at),
                fields: words("t a"),
            }),
            10 => Command::Xreadgroup(Xreadgroup { noack: true, count: Some(n / 16 + 1), ..read }),
            11 => Command::Xackdel { key: key("s"), group: key(group), refs: Refs::Acked, ids: words(&some) },
            12 => retain_unacked(key("s"), n % 4 > 0),
            13..16 => Command::Xreadgroup(read),
            16..18 => acked(xtrim("s", minid(&at))),
            18 => acked(xtrim("s", maxlen(200 + n))),
            _ => xack("s", group, &some),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]
    #[test]
    fn the_scans_find_the_entries_that_xdelex_finds_unneeded(
        (mut retains, is_plain) in any::<(bool, bool)>(),
        commands in prop::collection::vec(any_command(), 60),
    ) {
        let mut shard = filtered_queue(retains);
        if is_plain && !retains {
            shard.run(exec(vec![del("s"), xgroup_create("s", "g", "0")]));
        }
        for n in 1..400 {
            shard.append("s", n..=n, if n % 3 == 0 { "t other" } else { "t wanted" });
        }
        for command in commands {
            if let Command::Delivery(command) = &command
                && let DeliveryCommand::RetainUnacked { enabled, .. } = **command
            {
                retains = enabled;
            }
            shard.run(command);
            shard.lead(0);
            let Answer::Reply(Reply::Entries(all)) = shard.machine.query(0, &whole("s")) else { break };
            let ids = all.iter().map(|entry| entry.id).collect();
            let [mut deleting, mut trimming] = [shard.machine.clone(), through_a_snapshot(&shard.machine, 999)]
                .map(|machine| Shard { machine, now_ms: shard.now_ms, effects: Vec::new() });
prop_assert_eq!(trimming.machine.state_hash(), shard.machine.state_hash());
            deleting.run(Command::Xdelex { key: key("s"), refs: Refs::Acked, ids });
            let unneeded = shard.length() - deleting.length();
            prop_assert_eq!(trimming.counters("g")("skipped"), if retains { unneeded } else { 0 });
            prop_assert_eq!(trimming.run(acked(xtrim("s", maxlen(0)))), unneeded.to_string());
        }
    }
}
