//! A poll that the leader does not log has the same effect as one that it logs.

use crate::delivery::{any_delivery_command, any_workload, with_receipts};
use crate::random::any_stream_command;
use crate::support::*;
use proptest::prelude::*;
use weir_stream::delivery::{DeliveryCommand, DeliveryQuery, PolicyChange};
use weir_stream::*;

fn with_consumer() -> Shard {
    let mut shard = Shard::new();
    for command in [Command::correct_rules(), xgroup_create("s", "g", "$"), xreadgroup("g", "c", "s", ">")] {
        shard.run(command);
    }
    shard
}

fn with_consumer_ttl(ms: u64) -> Shard {
    let mut shard = with_consumer();
    let change = PolicyChange { consumer_ttl_ms: Some(ms), ..PolicyChange::default() };
    shard.run(Command::Delivery(Box::new(DeliveryCommand::SetPolicy {
        key: key("s"),
        group: key("g"),
        change,
    })));
    shard
}

fn seen(key: Key, read: &Xreadgroup, at_ms: u64) -> Command {
    let (group, consumer) = (read.group.clone(), read.consumer.clone());
    Command::Delivery(Box::new(DeliveryCommand::Seen { key, group, consumer, at_ms }))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn an_empty_poll_only_sets_the_seen_time(
        commands in any_workload(|command| {
            prop::collection::vec(prop_oneof![command, any_stream_command(), any_delivery_command()], 1..120)
        }),
    ) {
        let mut shard = with_consumer();
        let own = [xreadgroup("g", "c", "s", ">"), xreadgroup_claim("g", "c", "s", 20)];
        for command in commands.into_iter().zip(own.into_iter().cycle()).flat_map(<[_; 2]>::from) {
            shard.wait_ms(3);
            let command = with_receipts(command, &shard.machine);
            let (mut unlogged, now_ms) = (shard.machine.clone(), shard.now_ms.max(shard.machine.last_stamp_ms()));
            let reply = shard.machine.apply(Stamp { now_ms }, &command, true).reply;
            if !unlogged.is_empty_poll(now_ms, &command) {
                continue;
            }
            prop_assert!(matches!(reply, Reply::NilArray | Reply::NilBulk), "{command:?}: {reply:?}");
            let Some((read, _)) = command.group_read() else { continue };
            for (key, _) in &read.keys {
                unlogged.apply(Stamp { now_ms }, &seen(key.clone(), read, now_ms), false);
                let policy = DeliveryQuery::Policy { key: key.clone(), group: read.group.clone(), with_stats: true };
                for query in [Query::XinfoStream { key: key.clone(), full: Some(0) }, Query::Delivery(policy)] {
                    prop_assert_eq!(unlogged.query_as_logged(now_ms, &query), shard.machine.query_as_logged(now_ms, &query));
                }
            }
        }
    }
}

#[test]
fn a_poll_is_logged_for_a_new_consumer_and_sixteen_times_per_consumer_ttl() {
    let shard = with_consumer_ttl(1600);
    let is_empty =
        |consumer, ms| shard.machine.is_empty_poll(shard.now_ms + ms, &xreadgroup("g", consumer, "s", ">"));
    assert_eq!([is_empty("c", 99), is_empty("c", 100), is_empty("new", 0)], [true, false, false]);
}

#[test]
fn a_consumer_keeps_its_whole_ttl_after_a_poll_that_never_reaches_the_log() {
    let mut shard = with_consumer_ttl(1600);
    let polled_ms = shard.now_ms + 99;
    assert!(shard.machine.is_empty_poll(polled_ms, &xreadgroup("g", "c", "s", ">")));
    let consumers_after = |ms: u64| {
        let sweep = DeliveryCommand::Sweep { key: key("s"), limit: 9, blocked: Some(Vec::new()) };
        shard.machine.apply(Stamp { now_ms: polled_ms + ms }, &Command::Delivery(Box::new(sweep)), false);
        shard.machine.stats().consumers
    };
    assert_eq!([1600, 1700].map(consumers_after), [1, 0]);
}
