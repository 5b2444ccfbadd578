//! Policies, timers and RETAIN-UNACKED, with the test in the role of the leader.

mod flow;
mod policies;
mod reference;
mod rules;
mod timers;
mod unacked;

use crate::random::{any_command, any_group, any_key};
use crate::support::*;
use proptest::prelude::*;
use weir_stream::delivery::*;
use weir_stream::*;

fn command(command: DeliveryCommand) -> Command {
    Command::Delivery(Box::new(command))
}

fn sweep(stream: Key, limit: u32) -> Command {
    command(DeliveryCommand::Sweep { key: stream, limit, blocked: Some(Vec::new()) })
}

fn set_policy(stream: &str, change: PolicyChange) -> Command {
    command(DeliveryCommand::SetPolicy { key: key(stream), group: key("g"), change })
}

fn retain_unacked(key: Key, enabled: bool) -> Command {
    let (idmp, maxlen, retain_s, bytes) = ((None, None), None, None, None);
    command(DeliveryCommand::RetainUnacked { key, enabled, idmp, maxlen, retain_s, bytes })
}

impl Shard {
    /// Stream `s` with the entries `1-0` to `count-0`, and the group `g` before them.
    fn with_jobs(count: u64) -> Shard {
        let mut shard = Shard::new();
        (1..=count).for_each(|n| _ = shard.run(xadd("s", &format!("{n}-0"), &format!("n {n}"))));
        shard.run(xgroup_create("s", "g", "0"));
        shard
    }

    fn read(&mut self, consumer: &str) -> String {
        self.run(xreadgroup("g", consumer, "s", ">"))
    }

    /// Looks up the counters of XINFO POLICY and FLOW for a group of `s`. A missing one is 0.
    fn counters(&self, group: &str) -> impl Fn(&str) -> u64 + use<> {
        let query = DeliveryQuery::Policy { key: key("s"), group: key(group), with_stats: true };
        let ask = |query| match self.machine.query_as_logged(self.now_ms, &Query::Delivery(query)) {
            Reply::Map(fields) => Some(fields),
            _ => None,
        };
        let mut fields =
            ask(query).or_else(|| ask(DeliveryQuery::Skipped { key: key("s") })).unwrap_or_default();
        fields.extend(ask(DeliveryQuery::Flow { key: key("s"), group: key(group) }).unwrap_or_default());
        move |name| {
            let name = Reply::Bulk(key(name));
            fields.iter().find(|field| field.0 == name).map_or(0, |field| show(&field.1).parse().unwrap())
        }
    }

    /// The moves that the leader would propose now.
    fn letter_commands(&self) -> Vec<Command> {
        let due =
            self.machine.groups_with_letters().map(|(_, key, group)| self.machine.due_letters(key, group));
        let command = |(letters, reply): (DueLetters, Reply)| match reply {
            Reply::Entries(entries) => letters.into_command(&entries),
            other => panic!("{other:?}"),
        };
        due.flatten().flatten().map(command).collect()
    }

    /// The admissions that the leader would propose now.
    fn admissions(&self) -> Vec<Command> {
        let command = |(database, key, group)| match self.machine.in_database(database).due_admission(
            key,
            group,
            false,
            &mut Default::default(),
        ) {
            Ok(Some((due, Reply::Entries(entries)))) => due.into_commands(&entries),
            other => panic!("{other:?}"),
        };
        self.machine.groups_to_admit().flat_map(command).collect()
    }

    /// The sweeps that are due. In these tests, a CRON expression is a number, and matches its multiples.
    fn sweeps(&self, limit: u32) -> Vec<Command> {
        let mut next = |cron: &Cron| Some(self.now_ms.next_multiple_of(cron.expression.parse().unwrap()));
        let command = |due| match self.machine.due_occurrences(&due, self.now_ms, limit as usize, &mut next) {
            none if none.is_empty() => sweep(due.key, limit),
            occurrences => command(DeliveryCommand::SweepSeries {
                key: due.key,
                limit,
                blocked: Some(Vec::new()),
                occurrences: Some(occurrences),
            }),
        };
        self.machine.due_sweeps(self.now_ms, usize::MAX).into_iter().map(command).collect()
    }

    /// Lets time pass, and does the leader's work in small steps. Each step must make progress.
    fn lead(&mut self, ms: u64) {
        self.wait_ms(ms);
        for _ in 0..1000 {
            let commands = [self.sweeps(3), self.letter_commands(), self.admissions()].concat();
            if commands.is_empty() {
                return assert!(self.machine.next_sweep_ms().is_none_or(|ms| ms > self.now_ms));
            }
            commands.into_iter().for_each(|command| _ = self.run(command));
        }
        panic!("the leader's work does not end");
    }
}

pub(crate) fn any_delivery_command() -> impl Strategy<Value = Command> {
    let small = || prop::option::of(0..5u64);
    let backoff = prop::option::of(prop::collection::vec(0..9u64, 1..3));
    let change =
        (prop::bool::weighted(0.2), small(), backoff, small(), prop::option::of(any_key()), small(), small());
    let change = change.prop_map(|(reset, ack_wait_ms, backoff_ms, max_deliver, dead_letter, bound, ttl)| {
        let (max_pending, consumer_ttl_ms) = (bound.map(|n| n * 3), ttl.map(|ms| ms * 5));
        PolicyChange {
            reset,
            ack_wait_ms,
            backoff_ms,
            max_deliver,
            dead_letter,
            max_pending,
            consumer_ttl_ms,
        }
    });
    let change = prop_oneof![9 => change, 1 => Just(PolicyChange { reset: true, ..PolicyChange::default() })];
    let token = || (0..9u8).prop_map(|n| key(&n.to_string()));
    let rate =
        || prop::option::of((0..4u64, 1..9u64).prop_map(|(count, window_ms)| Rate { count, window_ms }));
    let limits = (prop::option::of(1..4u64), any::<Option<bool>>(), rate(), rate());
    let limits = limits.prop_map(|(per_key, pause_on_dead, rate, key_rate)| LimitsChange {
        key_field: Some(key("f")),
        per_key,
        pause_on_dead,
        rate,
        key_rate,
    });
    prop_oneof![
        4 => (any_key(), any_group(), change.clone(), limits)
            .prop_map(|(key, group, change, limits)| command(DeliveryCommand::SetLimits { key, group, change, limits })),
        1 => (any_key(), any_group(), prop::option::of(Just(key("later"))), small())
            .prop_map(|(key, group, value, for_ms)| command(DeliveryCommand::Pause { key, group, value, for_ms })),
        4 => (any_key(), any_group(), change)
            .prop_map(|(key, group, change)| command(DeliveryCommand::SetPolicy { key, group, change })),
        3 => (any_key(), token(), 0..20i64).prop_map(|(key, token, ms)| {
            command(DeliveryCommand::Schedule { key, token, when: ExpireWhen::In(ms), fields: words("f later") })
        }),
        1 => (any_key(), token()).prop_map(|(key, token)| command(DeliveryCommand::Cancel { key, token })),
        1 => (any_key(), any::<bool>()).prop_map(|(key, enabled)| retain_unacked(key, enabled)),
        1 => Just(Command::correct_rules()),
        1 => Just(Command::switch_rules(Rules::Level8)),
        4 => (any_key(), 1..9u32).prop_map(|(key, limit)| sweep(key, limit)),
    ]
}

proptest! {
    #[test]
    fn the_leaders_work_ends_and_the_indexes_match_a_rebuilt_state(
        steps in prop::collection::vec((prop_oneof![5 => any_command(), 1 => any_delivery_command()], 0..4u64), 1..300),
    ) {
        let mut shard = Shard { machine: Machine::new(), now_ms: 1, effects: Vec::new() };
        shard.run(all_slots());
        for (command, ms) in steps {
            shard.run(command);
            if ms > 0 {
                shard.lead(ms);
            }
            let facts = |machine: &Machine| (machine.next_sweep_ms(), machine.has_letters(), machine.needs_admission(), machine.stats());
            prop_assert_eq!(facts(&through_a_snapshot(&shard.machine, 4096)), facts(&shard.machine));
        }
    }
}
