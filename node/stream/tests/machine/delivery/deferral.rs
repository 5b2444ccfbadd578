//! On a full node, no ordering key hides the others, and deferred entries are neither lost nor reordered.

use super::random::Random;
use super::*;
use std::collections::BTreeMap;
use weir_stream::transfer::Slice;

/// The group's share for its index.
const SHARE_BYTES: u64 = 32 << 10;

/// The budget of a node whose memory and pool are used up.
const BUDGET: Budget = Budget {
    memory: MemoryLimit { bytes_max: 1, bytes_elsewhere: 1 << 30, evicts: true },
    reserve_bytes: 12 * SHARE_BYTES,
    bookkeeping_elsewhere: 1 << 30,
    index_bytes_elsewhere: 0,
    replayed_elsewhere: 0,
    promised_elsewhere: 0,
    ended_elsewhere: 0,
    results_elsewhere: 0,
    bookkeeping_cap: i64::MAX,
    pool_cap: u64::MAX,
    left_on_followers: u64::MAX,
    groups: 1,
    concurrent_groups: 1,
};

/// A shard under [`BUDGET`].
struct FullNode {
    shard: Shard,
    pace: AdmissionPace,
    rounds: u64,
    index_bytes_max: u64,
}

impl FullNode {
    fn new(rules: Rules, change: PolicyChange, limits: LimitsChange) -> FullNode {
        let mut shard = Shard::with_options(rules, change, limits, priorities(10));
        shard.run(retain_unacked(key("s"), true));
        shard.run(set_quota("g", Some(Quota { indexed_max: 64, ..NO_BOUNDS })));
        FullNode { shard, pace: AdmissionPace::default(), rounds: 0, index_bytes_max: 0 }
    }

    /// The commands of the leader's next round.
    fn plan(&mut self) -> Option<Vec<Command>> {
        let machine = &self.shard.machine;
        let (database, key, group) = machine.groups_to_admit().next()?;
        let allowance = BUDGET.allowance(machine, (database, key, group)).ok()?;
        match machine.due_admission_within((key, group), allowance, false, &mut self.pace) {
            Ok(Some((due, Reply::Entries(entries)))) => Some(due.into_commands(&entries)),
            other => panic!("an allowance without work: {other:?}"),
        }
    }

    /// Runs rounds until the leader waits.
    fn index(&mut self) {
        for _ in 0..1000 {
            let Some(commands) = self.plan() else { return };
            commands.into_iter().for_each(|command| _ = self.shard.run(command));
            self.rounds += 1;
            self.index_bytes_max = self.index_bytes_max.max(self.shard.machine.flow_bytes());
        }
        panic!("the leader's work does not end");
    }

    /// Finishes all jobs that can start, checks their order per key, and returns their number.
    fn drain(&mut self) -> usize {
        let (mut last, mut count) = (BTreeMap::new(), 0);
        loop {
            self.index();
            let jobs = self.shard.take(50);
            if jobs.is_empty() {
                return count;
            }
            for job in jobs {
                self.shard.ack(&job);
                assert!(last.insert(job.fields, id(&job.id)) < Some(id(&job.id)), "{} is late", job.id);
                count += 1;
            }
        }
    }
}

fn resume_key(value: &str) -> Command {
    command(DeliveryCommand::Resume { key: key("s"), group: key("g"), value: Some(key(value)) })
}

#[test]
fn a_blocked_key_with_a_backlog_beyond_the_share_hides_no_other_key() {
    for cause in ["paused", "dead", "retrying", "throttled", "running"] {
        let change = PolicyChange {
            backoff_ms: Some(vec![60_000]),
            max_deliver: Some(if cause == "dead" { 1 } else { 0 }),
            dead_letter: Some(key("{s}dead")),
            ..ack_wait(60_000)
        };
        let rate = (cause == "throttled").then_some(Rate { count: 1, window_ms: 60_000 });
        let mut node = FullNode::new(
            Rules::Level9,
            change,
            LimitsChange { pause_on_dead: Some(true), ..keyed(1, rate) },
        );
        node.shard.append("s", 1..=1, "k stuck");
        let first = node.shard.take(1).remove(0);
        match cause {
            "dead" | "retrying" => node.shard.fail(&first),
            "paused" | "throttled" => node.shard.ack(&first),
            _ => {}
        }
        if cause == "paused" {
            node.shard.run(pause_key("stuck", None));
        }
        node.shard.lead(0);
        for n in 2..=10_000 {
            node.shard.append("s", n..=n, &if n % 200 == 0 { format!("k {n}") } else { "k stuck".into() });
        }
        assert_eq!(node.drain(), 50, "{cause}");
        let row = DeliveryQuery::OneKey { key: key("s"), group: key("g"), value: key("stuck") };
        assert!(node.shard.ask(Query::Delivery(row)).contains("9949"), "{cause}");
        if cause == "paused" {
            assert_eq!(node.shard.ask(xlen("s")), "9949");
            node.shard.run(resume_key("stuck"));
            assert_eq!((node.drain(), node.shard.machine.needs_admission()), (9949, false));
        }
        assert!(node.index_bytes_max <= SHARE_BYTES, "{cause}: {}", node.index_bytes_max);
    }
}

#[test]
fn a_flood_hides_neither_another_key_nor_an_urgent_entry() {
    for (flood, late) in [("k a", "k b"), ("p 5", "p 1"), ("p 3", "k b")] {
        let mut node = FullNode::new(Rules::Level9, ack_wait(60_000), keyed(100, None));
        node.shard.append("s", 1..=5000, flood);
        node.shard.append("s", 5001..=5001, late);
        node.shard.take(1);
        node.index();
        assert_eq!(node.shard.take(1)[0].fields, late);
    }
}

#[test]
fn more_failing_keys_than_the_share_holds_hide_no_other_key() {
    let change = PolicyChange { backoff_ms: Some(vec![60_000]), ..ack_wait(60_000) };
    let mut node = FullNode::new(Rules::Level9, change, keyed(1, None));
    (1..=10_000).for_each(|n| node.shard.append("s", n..=n, &format!("k {}", n % 400)));
    node.shard.append("s", 10_001..=10_001, "k healthy");
    for _ in 0..400 {
        node.index();
        let job = node.shard.take(1).remove(0);
        node.shard.fail(&job);
    }
    assert_eq!(node.drain(), 1);
}

#[test]
fn a_backlog_beyond_the_share_drains_in_few_rounds() {
    for keys in [3, 30, 300, u64::MAX] {
        let (mut node, mut random) =
            (FullNode::new(Rules::Level9, ack_wait(60_000), keyed(1, None)), Random(1));
        (1..=6000).for_each(|n| node.shard.append("s", n..=n, &format!("k {}", random.below(keys))));
        assert_eq!(node.drain(), 6000);
        let figures = format!("{keys} keys: {} rounds, {} bytes", node.rounds, node.index_bytes_max);
        println!("{figures}");
        assert!(node.rounds <= 200 && node.index_bytes_max <= SHARE_BYTES, "{figures}");
    }
}

#[test]
fn nothing_is_deferred_before_level_9() {
    let mut node = FullNode::new(Rules::Level8, ack_wait(60_000), keyed(1, None));
    node.shard.append("s", 1..=3000, "k a");
    node.shard.take(1);
    node.shard.run(set_id("0-0"));
    node.index();
    assert_eq!(["indexing", "deferred"].map(node.shard.counters("g")), [1, 0]);
    node.shard.run(Command::switch_rules(Rules::Level9));
    node.index();
    assert_eq!(node.shard.counters("g")("indexing"), 0);
}

fn set_id(at: &str) -> Command {
    xgroup("s", "g", GroupChange::SetId { at: GroupStart::Id(id(at)), entries_read: None })
}

/// Random commands on a full node. The group `h` finishes every entry at once, so only `g` keeps entries in the stream.
struct Run {
    node: FullNode,
    random: Random,
    /// The values of the fields `k`, `j` and `p` of each entry that `g` has not finished.
    waiting: BTreeMap<EntryId, [u64; 3]>,
    /// Which of those fields two entries must share to be delivered in ID order.
    lane_fields: &'static [usize],
    /// Earlier commands of the leader, which may arrive late or twice.
    proposed: Vec<Command>,
    sent: Slice,
    /// What the diffs have built.
    copy: Slice,
}

impl Run {
    fn step(&mut self) {
        let Run { node, random, waiting, .. } = self;
        let some = waiting
            .keys()
            .nth(random.below(waiting.len() as u64 + 1) as usize)
            .copied()
            .unwrap_or(EntryId::MIN);
        match random.below(60) {
            0..4 => self.add(50),
            4..22 => _ = self.work(),
            22..42 => {
                for command in node.plan().unwrap_or_default() {
                    self.proposed.push(command.clone());
                    node.shard.run(command);
                }
            }
            42..46 if !self.proposed.is_empty() => {
                let mut late = self.proposed[random.below(self.proposed.len() as u64) as usize].clone();
                if let Command::Delivery(command) = &mut late
                    && let DeliveryCommand::Deferral { step, .. } = &mut **command
                {
                    match step {
                        DeferralStep::Skip { .. } | DeferralStep::Expedite { .. } => unreachable!(),
                        DeferralStep::Evict { depth } if random.below(2) == 0 => *depth = 1,
                        DeferralStep::Evict { .. } | DeferralStep::Rewind { .. } => {
                            *step = DeferralStep::Rewind { kept: random.below(150) }
                        }
                        DeferralStep::Recall { entries, .. } => entries.truncate(random.below(200) as usize),
                        DeferralStep::HashUsage => {}
                    }
                }
                node.shard.run(late);
            }
            46..49 => {
                node.shard.run(xdel("s", &some.to_string()));
                waiting.remove(&some);
            }
            49 => {
                (0..random.below(150)).for_each(|_| _ = waiting.pop_first());
                node.shard.run(xtrim("s", maxlen(waiting.len() as u64)));
            }
            50 => _ = node.shard.run(pause_key("0", None)),
            51 => _ = node.shard.run(resume_key("0")),
            52 => {
                let nack = Xnack { force: true, ..xnack("s", "g", NackMode::Silent, &some.to_string()) };
                if node.shard.counters("g")("keys") > 0 {
                    assert_eq!(node.shard.run(Command::Xnack(nack)), "0");
                }
            }
            53 if random.below(4) == 0 => _ = node.shard.run(set_id("0-0")),
            54 => self.change_policy(),
            55..58 => self.carry(),
            _ => {}
        }
    }

    fn add(&mut self, count: u64) {
        for _ in 0..count {
            let values @ [k, j, p] = [[0, 0, 0, 1, 1, 2], [0, 1, 2, 3, 4, 4], [1, 3, 3, 3, 5, 5]]
                .map(|all| self.random.pick(&all));
            self.node.shard.wait_ms(self.random.pick(&[0, 0, 1, 70]));
            self.waiting
                .insert(id(&self.node.shard.run(xadd("s", "*", &format!("k {k} j {j} p {p}")))), values);
        }
        self.node
            .shard
            .run(Command::Xreadgroup(Xreadgroup { noack: true, ..xreadgroup_call("h", "c", "s", ">") }));
    }

    fn work(&mut self) -> bool {
        let jobs = self.node.shard.take(20);
        for job in &jobs {
            let values = self.waiting.remove(&id(&job.id)).expect("a job is delivered once");
            let mut earlier = self.waiting.range(..id(&job.id));
            let overtaken =
                earlier.find(|(_, other)| self.lane_fields.iter().all(|at| other[*at] == values[*at]));
            assert_eq!(overtaken, None, "{job:?}");
            self.node.shard.ack(job);
        }
        !jobs.is_empty()
    }

    fn change_policy(&mut self) {
        let policies: [(&str, u64, &[usize]); 5] =
            [("k", 1, &[0]), ("k", 9, &[0, 2]), ("j", 1, &[1]), ("", 0, &[2]), ("", 0, &[])];
        let (field, per_key, lane_fields) = self.random.pick(&policies);
        let per_key = (per_key > 0).then_some(per_key);
        let limits = LimitsChange { key_field: Some(key(field)), per_key, ..Default::default() };
        let priority_field = Some(key(if lane_fields.is_empty() { "" } else { "p" }));
        let selection = SelectionChange { priority_field, ..Default::default() };
        assert_eq!(self.node.shard.run(set_options("g", ack_wait(60_000), limits, selection)), "OK");
        self.lane_fields = lane_fields;
    }

    /// Sends the changes to the copy, and continues from a snapshot.
    fn carry(&mut self) {
        let keys = self.node.shard.keys();
        for chunk in keys.changes_since(&self.sent, 4096) {
            let fragments = transfer::decode(&transfer::encode(&chunk.unwrap())).unwrap();
            self.copy.apply(&fragments).unwrap();
        }
        let all = |keys: &Slice| Vec::from_iter(keys.chunks(usize::MAX).flat_map(Result::unwrap));
        assert!(all(&self.copy) == all(&keys));
        self.sent = keys;
        let restored = through_a_snapshot(&self.node.shard.machine, 4096);
        assert_eq!(restored.stats(), self.node.shard.machine.stats());
        self.node.shard.machine = restored;
    }

    fn check(&self) {
        let (shard, waiting) = (&self.node.shard, self.waiting.len() as u64);
        let stream = shard.machine.stream_summary(&key("s")).unwrap();
        let group = stream.groups().next().unwrap();
        assert_eq!((shard.ask(xlen("s")), group.lag), (waiting.to_string(), waiting));
        assert!(self.waiting.keys().next().is_none_or(|first| group.last_delivered_id < *first));
    }
}

#[test]
fn deferred_entries_keep_their_order_through_deletions_policy_changes_and_copies() {
    let mut steps_with_deferred = 0;
    for seed in 0..8 {
        let mut node = FullNode::new(Rules::Level9, ack_wait(60_000), keyed(1, None));
        node.shard.run(xgroup_create("s", "h", "0"));
        let (waiting, proposed, sent, copy) = Default::default();
        let mut run = Run { node, random: Random(seed), waiting, lane_fields: &[0], proposed, sent, copy };
        run.add(2500);
        for _ in 0..400 {
            run.step();
            run.check();
            steps_with_deferred += run.node.shard.counters("g")("deferred").min(1);
        }
        run.node.shard.run(resume_key("0"));
        while !run.waiting.is_empty() {
            run.node.index();
            assert!(run.work(), "seed {seed}: {} jobs never start", run.waiting.len());
        }
        run.check();
        run.carry();
        assert!(!run.node.shard.machine.needs_admission());
    }
    assert!(steps_with_deferred > 1000, "{steps_with_deferred}");
}

#[test]
fn apply_indexes_only_up_to_the_quota() {
    let mut shard = FullNode::new(Rules::Level9, ack_wait(60_000), keyed(1, None)).shard;
    (1..=90).for_each(|n| shard.append("s", n..=n, &format!("k {n}")));
    assert_eq!(["queued", "keys", "indexing"].map(shard.counters("g")), [32, 32, 1]);
    shard.run(set_id("0-0"));
    assert_eq!(["queued", "keys", "indexing"].map(shard.counters("g")), [32, 32, 1]);
}

#[test]
fn an_idle_index_gives_back_its_memory_when_the_node_fills_up() {
    for keys in [1, 1000, u64::MAX] {
        let mut node = FullNode::new(Rules::Level9, ack_wait(60_000), keyed(1, None));
        node.shard.run(set_quota("g", None));
        (1..=10_000).for_each(|n| node.shard.append("s", n..=n, &format!("k {}", n % keys)));
        assert!(node.shard.machine.flow_bytes() > SHARE_BYTES);
        for review in 0..4 {
            let commands = node.shard.machine.review_quotas(Some(&BUDGET), &Default::default()).commands;
            assert!(review < 3 || commands.is_empty(), "{keys} keys: {commands:?}");
            commands.into_iter().for_each(|command| _ = node.shard.run(command));
            node.index();
        }
        assert!(node.shard.machine.flow_bytes() <= SHARE_BYTES + SHARE_BYTES / 8, "{keys} keys");
        assert_eq!(node.drain(), 10_000);
    }
}

#[test]
fn at_level_9_more_throttled_keys_than_fit_are_reported_and_drain_window_by_window() {
    let rate = Some(Rate { count: 1, window_ms: 60_000 });
    let mut node = FullNode::new(Rules::Level9, ack_wait(60_000), keyed(1, rate));
    (1..=1000).for_each(|n| node.shard.append("s", n..=n, &format!("k {n}")));
    let mut left = 1000 - node.drain();
    assert!(left > 0);
    while left > 0 {
        let group = node.shard.machine.stream_summary(b"s").unwrap().group_view(b"g").unwrap();
        assert_eq!((group.waits_for_memory(), group.ready(left as u64, node.shard.now_ms)), (true, 0));
        node.shard.wait_ms(60_001);
        let drained = node.drain() + node.drain();
        assert!(drained > 0, "{left} jobs never start");
        left -= drained;
    }
}

#[test]
fn keys_within_the_window_of_keyrate_leave_the_index_and_stay_limited() {
    let rate = Some(Rate { count: 2, window_ms: 3_600_000 });
    let mut node = FullNode::new(Rules::Level10, ack_wait(60_000), keyed(1, rate));
    // The share holds fewer than 200 keys.
    let add_and_drain = |node: &mut FullNode, first: u64, keys: u64| {
        (0..keys).for_each(|n| node.shard.append("s", first + n..=first + n, &format!("k {n}")));
        node.drain()
    };
    assert_eq!(add_and_drain(&mut node, 1, 4000), 4000);
    assert_eq!(add_and_drain(&mut node, 5000, 20), 20);
    node.shard.machine = through_a_snapshot(&node.shard.machine, 4096);
    assert_eq!(add_and_drain(&mut node, 6000, 30), 10);
    assert_eq!(node.shard.counters("g")("queued"), 20);
    assert!(node.index_bytes_max <= SHARE_BYTES + SHARE_BYTES / 8, "{}", node.index_bytes_max);

    node.shard.wait_ms(3_600_000);
    assert_eq!(node.drain(), 0);
    node.shard.wait_ms(3_600_000 / 16 + 1);
    node.shard.run(sweep(key("s"), u32::MAX));
    assert_eq!(node.drain(), 20);
}

#[test]
fn an_idle_window_of_keyrate_gives_back_its_keys_when_the_node_fills_up() {
    let rate = Some(Rate { count: 5, window_ms: 3_600_000 });
    let mut node = FullNode::new(Rules::Level10, ack_wait(60_000), keyed(1, rate));
    node.shard.run(set_quota("g", None));
    (1..=3000).for_each(|n| node.shard.append("s", n..=n, &format!("k {n}")));
    assert_eq!((node.drain(), node.shard.counters("g")("keys")), (3000, 3000));
    let commands = node.shard.machine.review_quotas(Some(&BUDGET), &Default::default()).commands;
    commands.into_iter().for_each(|command| _ = node.shard.run(command));
    assert_eq!(node.shard.counters("g")("keys"), 0);
    assert!(node.shard.machine.flow_bytes() <= SHARE_BYTES);
}

#[test]
fn keys_with_the_same_hash_share_their_hashed_deliveries() {
    // Hashed usage is stored, so these names must collide in every release.
    let (first, second) = ("k 80600", "k 109355");
    let rate = Some(Rate { count: 1, window_ms: 1600 });
    let mut shard = Shard::with_options(Rules::Level10, ack_wait(60_000), keyed(1, rate), priorities(10));
    shard.append("s", 1..=1, first);
    let job = shard.take(1).remove(0);
    shard.ack(&job);
    let (epoch, step) = (shard.index_epoch(), DeferralStep::HashUsage);
    shard.run(command(DeliveryCommand::Deferral { key: key("s"), group: key("g"), epoch, step }));
    for (n, fields) in (2..).zip([first, second, "k other"]) {
        shard.append("s", n..=n, fields);
    }
    assert_eq!(Vec::from_iter(shard.take(3).into_iter().map(|job| job.fields)), ["k other"]);
    shard.wait_ms(1701);
    assert_eq!(shard.take(3).len(), 2);
}

#[test]
fn hashed_deliveries_leave_a_window_that_was_shortened() {
    let limits = |window_ms| keyed(1, Some(Rate { count: 1, window_ms }));
    let mut shard = Shard::with_options(Rules::Level10, ack_wait(60_000), limits(86_400_000), priorities(10));
    shard.append("s", 1..=1, "k a");
    let job = shard.take(1).remove(0);
    shard.ack(&job);
    let (epoch, step) = (shard.index_epoch(), DeferralStep::HashUsage);
    shard.run(command(DeliveryCommand::Deferral { key: key("s"), group: key("g"), epoch, step }));
    let (change, limits) = (PolicyChange::default(), limits(1000));
    shard.run(command(DeliveryCommand::SetLimits { key: key("s"), group: key("g"), change, limits }));
    shard.append("s", 2..=2, "k a");
    assert!(shard.take(1).is_empty());
    shard.wait_ms(1001);
    assert_eq!(shard.take(1).len(), 1);
}

#[test]
fn a_blocked_group_counts_as_recovered_once_when_its_probe_succeeds() {
    let change = PolicyChange { backoff_ms: Some(vec![600_000]), ..ack_wait(60_000) };
    let mut node = FullNode::new(Rules::Level9, change, keyed(1, None));
    (1..=500).for_each(|n| node.shard.append("s", n..=n, &format!("k {n}")));
    let mut review = node.shard.machine.review_quotas(Some(&BUDGET), &Default::default());
    // Runs the last review's commands and then one job, if there is room, and returns the number of recoveries.
    let mut step = |probes: bool, succeeds: bool| {
        let probe = review.probes_of_blocked.first().filter(|_| probes);
        review.commands.iter().chain(probe).for_each(|command| _ = node.shard.run(command.clone()));
        node.shard.wait_ms(1);
        node.index();
        for job in node.shard.take(1) {
            // The job is slow enough for a review to see it running.
            review = node.shard.machine.review_quotas(Some(&BUDGET), &review);
            if succeeds { node.shard.ack(&job) } else { node.shard.fail(&job) }
        }
        review = node.shard.machine.review_quotas(Some(&BUDGET), &review);
        review.recovered
    };
    assert!((0..200).all(|_| step(false, false) == 0));
    assert_eq!([step(true, false), step(false, true), step(true, true), step(true, true)], [0, 0, 1, 0]);
}

#[test]
fn the_successes_of_healthy_keys_give_a_failing_key_no_more_room() {
    let budget = Budget { reserve_bytes: 3 << 20, bookkeeping_elsewhere: 300 << 10, ..BUDGET };
    let change = PolicyChange { backoff_ms: Some(vec![600_000]), ..ack_wait(60_000) };
    let mut shard = Shard::with_options(Rules::Level9, change, keyed(10_000, None), priorities(10));
    shard.append("s", 1..=3000, "k bad");
    let (mut review, mut failed) = (Default::default(), Vec::new());
    for n in 3001..3030 {
        review = shard.machine.review_quotas(Some(&budget), &review);
        review.commands.iter().for_each(|command| _ = shard.run(command.clone()));
        shard.append("s", n..=n, "k healthy");
        shard.lead(1);
        let (bad, healthy): (Vec<_>, Vec<_>) =
            shard.take(1000).into_iter().partition(|job| job.fields == "k bad");
        bad.iter().for_each(|job| shard.fail(job));
        shard.ack(&healthy[0]);
        failed.push(bad.len());
    }
    assert!(failed[0] > 0 && failed[1..].iter().all(|count| *count == 0), "{failed:?}");
}
