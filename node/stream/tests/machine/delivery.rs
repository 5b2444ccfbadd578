//! Policies, timers and RETAIN-UNACKED, with the test in the role of the leader.

mod deferral;
mod fairness;
mod flow;
mod jobs;
mod large_ids;
mod large_index;
mod overlap;
mod policies;
mod random;
mod reference;
mod rules;
mod scans;
mod selection;
mod stuck_key;
mod timers;
mod unacked;
mod work;

pub(crate) use jobs::random::{any_workload, start_runs, with_receipts};

use crate::random::{any_group, any_key};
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

/// XGROUP POLICY for a group of `s`, in the oldest format that can express it.
fn set_options(
    group: &str,
    change: PolicyChange,
    limits: LimitsChange,
    selection: SelectionChange,
) -> Command {
    let (key, group) = (key("s"), key(group));
    command(match selection == SelectionChange::default() {
        true => DeliveryCommand::SetLimits { key, group, change, limits },
        false => {
            DeliveryCommand::SetSelection { key, group, change, limits, selection, jitter_percent: None }
        }
    })
}

const NO_BOUNDS: Quota = Quota {
    pending_max: u64::MAX,
    failing_keys_pending_max: u64::MAX,
    indexed_max: u64::MAX,
    long_errors_max: u64::MAX,
    error_bytes_max: u64::MAX,
    settled_max: u64::MAX,
};

fn set_quota(group: &str, quota: Option<Quota>) -> Command {
    command(DeliveryCommand::SetQuota { key: key("s"), group: key(group), quota })
}

fn ack_wait(ms: u64) -> PolicyChange {
    PolicyChange { ack_wait_ms: Some(ms), ..Default::default() }
}

/// KEYFIELD k.
fn keyed(per_key: u64, key_rate: Option<Rate>) -> LimitsChange {
    LimitsChange { key_field: Some(key("k")), per_key: Some(per_key), key_rate, ..Default::default() }
}

/// PRIORITYFIELD p.
fn priorities(ratio: u64) -> SelectionChange {
    SelectionChange { priority_field: Some(key("p")), priority_ratio: Some(ratio), filter: None }
}

fn filter(field: &str, patterns: &str) -> Filter {
    Filter { field: key(field), patterns: words(patterns) }
}

fn pause_key(value: &str, for_ms: Option<u64>) -> Command {
    command(DeliveryCommand::Pause { key: key("s"), group: key("g"), value: Some(key(value)), for_ms })
}

/// The values of those fields of a map that are in `names`.
fn values(map: &Reply, names: &str) -> String {
    let Reply::Map(fields) = map else { panic!("{map:?}") };
    let named = fields.iter().filter(|field| names.split(' ').any(|name| show(&field.0) == name));
    Vec::from_iter(named.map(|field| show(&field.1))).join(" ")
}

/// An entry that a read has delivered.
#[derive(Debug, PartialEq)]
struct Job {
    id: String,
    fields: String,
}

fn retain_unacked(key: Key, enabled: bool) -> Command {
    let (idmp, maxlen, retain_s, bytes) = ((None, None), None, None, None);
    command(DeliveryCommand::RetainUnacked { key, enabled, idmp, maxlen, retain_s, bytes })
}

fn acked(command: Command) -> Command {
    Command::WithRefs { refs: Refs::Acked, command: Box::new(command) }
}

impl Shard {
    /// Stream `s` with the entries `1-0` to `count-0`, and the group `g` before them.
    fn with_jobs(count: u64) -> Shard {
        let mut shard = Shard::new();
        (1..=count).for_each(|n| _ = shard.run(xadd("s", &format!("{n}-0"), &format!("n {n}"))));
        shard.run(xgroup_create("s", "g", "0"));
        shard
    }

    /// An empty stream `s` under `rules`, whose group `g` has these options.
    fn with_options(
        rules: Rules,
        change: PolicyChange,
        limits: LimitsChange,
        selection: SelectionChange,
    ) -> Shard {
        let mut shard = Shard::with_jobs(0);
        shard.run(Command::switch_rules(rules));
        assert_eq!(shard.run(set_options("g", change, limits, selection)), "OK");
        shard
    }

    /// Reads up to `count` entries as the consumer `worker` of the group `g`.
    fn take(&mut self, count: u64) -> Vec<Job> {
        let read = Xreadgroup { count: Some(count), ..xreadgroup_call("g", "worker", "s", ">") };
        let reply = self.run(Command::Xreadgroup(read));
        let entries = reply.strip_prefix("s: ").into_iter().flat_map(|entries| entries.split(", "));
        let job = |(id, fields): (&str, &str)| Job { id: id.into(), fields: fields.into() };
        entries.map(|entry| job(entry.split_once(' ').unwrap())).collect()
    }

    fn ack(&mut self, job: &Job) {
        assert_eq!(self.run(xack("s", "g", &job.id)), "1");
    }

    /// Reads and acknowledges all that the group `g` can deliver at once.
    fn finish_all(&mut self) {
        let ids = Vec::from_iter(self.take(1000).into_iter().map(|job| job.id));
        self.run(xack("s", "g", &ids.join(" ")));
    }

    fn length(&self) -> u64 {
        self.ask(xlen("s")).parse().unwrap()
    }

    fn fail(&mut self, job: &Job) {
        assert_eq!(self.run(Command::Xnack(xnack("s", "g", NackMode::Fail, &job.id))), "1");
    }

    /// Queues a finished entry again, and lets the leader index it.
    fn replay(&mut self, entry: &str) {
        let nack = Xnack { retry_count: Some(0), force: true, ..xnack("s", "g", NackMode::Silent, entry) };
        assert_eq!(self.run(Command::Xnack(nack)), "1");
        self.lead(0);
    }

    /// The changes from which a migration would build the shard's keys.
    fn changes(&self) -> Vec<transfer::Change> {
        let keys = self.keys();
        keys.chunks(usize::MAX).flat_map(Result::unwrap).flat_map(|fragment| fragment.changes).collect()
    }

    /// The epoch of the only index, which no query shows.
    fn index_epoch(&self) -> u64 {
        self.changes()
            .iter()
            .find_map(|change| {
                format!("{change:?}").split_once(" epoch: ")?.1.split_once(',')?.0.parse().ok()
            })
            .unwrap()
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

    /// The releases of held jobs that the leader would propose now.
    fn releases(&self) -> Vec<Command> {
        let read = |mut reply: Reply| reply.read_cold(cold::Access::Load).ok().map(|()| reply);
        let due = self.machine.streams_to_release(self.now_ms);
        let due = due.filter_map(|(database, key)| {
            self.machine.due_release(database, key, self.now_ms, &Default::default())
        });
        due.filter_map(|(due, fields)| due.command(fields.into_iter().map(read).collect())).collect()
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
            let commands =
                [self.sweeps(3), self.releases(), self.letter_commands(), self.admissions()].concat();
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
    let patterns = prop::option::of(prop::sample::select(&["", "*", "later", "v* 1*"][..]));
    let selection =
        (prop::option::of(0..3u64), patterns).prop_map(|(priority_ratio, patterns)| SelectionChange {
            priority_field: priority_ratio.map(|_| key("f")),
            priority_ratio,
            filter: patterns.map(|patterns| filter("f", patterns)),
        });
    prop_oneof![
        3 => (any_key(), any_group(), change.clone(), prop::option::of(limits.clone()), selection).prop_map(
            |(key, group, change, limits, selection)| {
                let limits = limits.unwrap_or_default();
                command(DeliveryCommand::SetSelection { key, group, change, limits, selection, jitter_percent: None })
            },
        ),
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
        steps in any_workload(|command| {
            prop::collection::vec((prop_oneof![5 => command, 1 => any_delivery_command()], 0..4u64), 1..300)
        }),
    ) {
        let mut shard = Shard { machine: Machine::new(), now_ms: 1, effects: Vec::new() };
        shard.run(all_slots());
        for (command, ms) in steps {
            shard.run(with_receipts(command, &shard.machine));
            if ms > 0 {
                shard.lead(ms);
            }
            let facts = |machine: &Machine| (machine.next_sweep_ms(), machine.has_letters(), machine.needs_admission(), machine.stats());
            prop_assert_eq!(facts(&through_a_snapshot(&shard.machine, 4096)), facts(&shard.machine));
        }
    }
}
