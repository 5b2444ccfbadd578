//! Fan-outs whose records exceed the memory are worked off depth first.

use super::*;
use crate::delivery::keyed;
use std::collections::BTreeMap;

/// A node of 256 KiB, its leader, and one worker.
struct Node {
    shard: Shard,
    review: QuotaReview,
    /// How many jobs each job submits, by depth.
    widths: &'static [u64],
    /// The jobs that have committed, by ordering key.
    commits: BTreeMap<String, Vec<EntryId>>,
    refusals: u64,
    /// One in so many jobs without children fails, and is not retried within the test.
    fails_every: u64,
    failure: SettleAction,
    leaves: u64,
}

const BUDGET: Budget = Budget {
    memory: MemoryLimit { bytes_max: 256 << 10, bytes_elsewhere: 0, evicts: true },
    reserve_bytes: 96 << 10,
    bookkeeping_elsewhere: 0,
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

impl Node {
    /// With no `keys`, the jobs have none.
    fn new(limits: LimitsChange, parents: u64, keys: u64, widths: &'static [u64]) -> Node {
        let mut shard = Shard::with_options(Rules::Level10, ack_wait(LEASE_MS), limits, Default::default());
        shard.run(Command::Configure(Settings { stream_node_max_entries: 20, ..Settings::default() }));
        shard.run(crate::delivery::retain_unacked(key("s"), true));
        let mut node = Node {
            shard,
            review: Default::default(),
            widths,
            commits: BTreeMap::new(),
            refusals: 0,
            fails_every: u64::MAX,
            failure: SettleAction::Fail,
            leaves: 0,
        };
        for parent in 0..parents {
            let key = if keys > 0 { format!("k {}", parent % keys) } else { "other -".into() };
            node.apply(&xadd("s", "*", &format!("depth 0 {key}")));
        }
        node
    }

    /// Skips the checks of `Shard::run`, which take too long for so many commands.
    fn apply(&mut self, command: &Command) {
        self.shard.machine.apply(Stamp { now_ms: self.shard.now_ms }, command, false);
    }

    fn lead(&mut self) {
        let machine = &self.shard.machine;
        self.review = machine.review_quotas(Some(&BUDGET), &self.review);
        let mut commands = std::mem::take(&mut self.review.commands);
        commands.extend(BUDGET.shrink_records(machine, self.shard.now_ms, &|_, _| true));
        commands.extend(self.shard.sweeps(1000));
        let (stream, group) = (key("s"), key("g"));
        if let Ok(allowance) = BUDGET.allowance(machine, (Database::ZERO, &stream, &group))
            && let Ok(Some((due, Reply::Entries(entries)))) =
                machine.due_admission_within((&stream, &group), allowance, false, &mut Default::default())
        {
            commands.extend(due.into_commands(&entries));
        }
        commands.iter().for_each(|command| self.apply(command));
    }

    fn expedite(&mut self) -> Option<()> {
        let group = (Database::ZERO, &key("s"), &key("g"));
        let mut search = JobSearch::start(&BUDGET, &self.shard.machine, group, EntryId::MAX)?;
        while let Some(Reply::Entries(entries)) = search.next_read(&BUDGET, &self.shard.machine) {
            search.learn(&entries).inspect(|skip| self.apply(skip));
        }
        let command = search.next_command(&BUDGET, &self.shard.machine)?;
        self.apply(&command);
        Some(())
    }

    /// Runs some jobs, and returns whether any has committed.
    fn work(&mut self) -> bool {
        let before = self.finished();
        for job in self.shard.jobs(alternating(xtake("g", "worker", 16, None))) {
            let (receipt, fields) = (receipt_of(&job), values(&job, "fields"));
            let [_, depth, name, value] = Vec::from_iter(fields.trim_matches(['[', ']']).split(' '))[..]
            else {
                panic!("{fields}")
            };
            let depth: usize = depth.parse().unwrap();
            let children = (0..self.widths.get(depth).copied().unwrap_or(0)).map(|child| {
                let fields = words(&format!("depth {} {name} {value}", depth + 1));
                xsubmit(Xsubmit { fields, ..submitting(&format!("{}.{child}", receipt.id)) })
            });
            let commit = exec(children.chain([guard(SettleAction::Done, &[receipt])]).collect());
            let machine = &self.shard.machine;
            self.leaves += u64::from(depth == self.widths.len());
            if depth == self.widths.len() && self.leaves.is_multiple_of(self.fails_every) {
                self.apply(&xsettle(Xsettle {
                    delay_ms: Some(1 << 30),
                    ..settling(self.failure, &[receipt])
                }));
            } else if (BUDGET.free_bytes(machine) == 0 || BUDGET.may_refuse_fan_outs(machine))
                && BUDGET.exceeded_share(&commit, machine, 0).is_some()
            {
                self.refusals += 1;
                self.apply(&xsettle(Xsettle {
                    delay_ms: Some(60_000),
                    ..settling(SettleAction::Silent, &[receipt])
                }));
            } else {
                self.apply(&commit);
                self.commits.entry(format!("{name} {value}")).or_default().push(receipt.id);
            }
            assert!(BUDGET.room(&self.shard.machine).is_some(), "other clients would get OOM");
        }
        self.finished() > before
    }

    fn finished(&self) -> usize {
        self.commits.values().map(Vec::len).sum()
    }

    /// Works until nothing has committed for ten minutes, and returns the number of commits.
    fn drain(&mut self, expedites: bool) -> usize {
        let mut idle_rounds = 0;
        while idle_rounds < 300 {
            self.lead();
            if expedites && self.refusals > 0 {
                self.expedite();
            }
            idle_rounds = if self.work() { 0 } else { idle_rounds + 1 };
            self.shard.wait_ms(if idle_rounds > 0 { 2000 } else { 10 });
        }
        self.shard.run(xadd("other", "*", "check all"));
        for (key, commits) in &self.commits {
            assert!(!key.starts_with('k') || commits.is_sorted_by(|a, b| a < b), "{key}: {commits:?}");
        }
        self.finished()
    }
}

#[test]
fn a_backlog_of_fan_outs_drains_only_because_their_jobs_pass_it() {
    for (limits, keys) in [(Default::default(), 0), (keyed(1, None), 0), (keyed(1, None), 600)] {
        let node = || Node::new(limits.clone(), 600, keys, &[8]);
        assert!(node().drain(false) < 2000, "{keys} keys");
        assert_eq!(node().drain(true), 600 * 9, "{keys} keys");
    }
}

#[test]
fn a_tree_whose_inner_jobs_fill_the_memory_drains() {
    for (widths, jobs) in [(&[80, 2][..], 1 + 80 + 160), (&[30, 3, 2], 1 + 30 + 90 + 180)] {
        let mut node = Node::new(keyed(1, None), 20, 0, widths);
        assert_eq!(node.drain(true), 20 * jobs, "{widths:?}");
        assert!(node.refusals > 0);
    }
}

#[test]
fn keys_with_several_fan_outs_each_drain_one_after_another() {
    // With 10 keys, the records of each take about a quarter of the memory.
    for keys in [80, 10] {
        let mut node = Node::new(keyed(1, None), 400, keys, &[8]);
        assert_eq!(node.drain(true), 400 * 9, "{keys} keys");
        assert!(node.refusals > 0);
    }
}

#[test]
fn a_short_key_waits_if_many_others_hold_half_of_the_memory_but_not_if_one_does() {
    for (other_keys, waits) in [(100, true), (1, false)] {
        let mut node = Node::new(keyed(1, None), 1, 1, &[]);
        node.lead();
        let [receipt] = node.shard.receipts("worker");
        let job =
            |id: &str, key: u64| xsubmit(Xsubmit { fields: words(&format!("k {key}")), ..submitting(id) });
        for n in 0..1000 {
            node.apply(&job(&format!("job-{n}"), if n == 200 { 0 } else { 1 + n % other_keys }));
            node.lead();
        }
        let commit = exec(vec![job("a", 0), job("b", 0), guard(SettleAction::Done, &[receipt])]);
        assert!(BUDGET.may_refuse_fan_outs(&node.shard.machine));
        assert_eq!(BUDGET.exceeded_share(&commit, &node.shard.machine, 0).is_some(), waits, "{other_keys}");
    }
}

#[test]
fn a_key_whose_first_job_fails_or_hangs_does_not_keep_the_turn() {
    for fails in [true, false] {
        let mut node = Node::new(keyed(1, None), 2, 2, &[]);
        node.lead();
        let [own, other] = node.shard.receipts("worker");
        let job = |id: &str, key| xsubmit(Xsubmit { fields: words(&format!("k {key}")), ..submitting(id) });
        (0..780).for_each(|n| node.apply(&job(&format!("job-{n}"), format!("many-{}", n % 50))));
        node.apply(&job("behind", "0".into()));
        node.apply(&job("newest", "1".into()));
        node.lead();
        let commit =
            exec(vec![job("a", "0".into()), job("b", "0".into()), guard(SettleAction::Done, &[own])]);
        assert!(BUDGET.exceeded_share(&commit, &node.shard.machine, 0).is_some());
        if fails {
            node.apply(&xsettle(Xsettle { delay_ms: Some(1000), ..settling(SettleAction::Fail, &[other]) }));
        } else {
            node.shard.wait_ms(111_000);
            node.apply(&job("steady", "1".into()));
        }
        assert_eq!(BUDGET.exceeded_share(&commit, &node.shard.machine, 0), None, "{fails}");
    }
}

#[test]
fn a_key_with_steady_traffic_does_not_keep_the_turn() {
    let mut node = Node::new(keyed(1, None), 160, 4, &[8]);
    let add = |node: &mut Node, number: u64| {
        let fields = words("depth 1 k busy");
        node.apply(&xsubmit(Xsubmit { fields, ..submitting(&format!("busy-{number}")) }));
    };
    (0..2).for_each(|number| add(&mut node, number));
    let is_drained = (2..5000).any(|number| {
        add(&mut node, number);
        node.lead();
        node.expedite();
        node.work();
        node.shard.wait_ms(1000);
        node.finished() - node.commits.get("k busy").map_or(0, Vec::len) == 160 * 9
    });
    assert!(is_drained && node.refusals > 0, "{:?}", Vec::from_iter(node.commits.values().map(Vec::len)));
}

#[test]
fn a_stuck_key_with_half_of_the_memory_holds_back_a_long_key_briefly_and_a_short_one_never() {
    for (backlog, waits) in [(0, false), (30, true)] {
        let mut node = Node::new(keyed(1, None), 1, 1, &[]);
        let [receipt] = node.shard.receipts("worker");
        let job = |id: &str, key| xsubmit(Xsubmit { fields: words(&format!("k {key}")), ..submitting(id) });
        (0..750).for_each(|n| node.apply(&job(&format!("stuck-job-{n}"), "stuck")));
        (0..backlog).for_each(|n| node.apply(&job(&format!("waiting-{n}"), "0")));
        node.apply(&job("last-stuck-job", "stuck"));
        assert!(BUDGET.may_refuse_fan_outs(&node.shard.machine));
        let commit = exec(vec![job("a", "0"), job("b", "0"), guard(SettleAction::Done, &[receipt])]);
        assert_eq!(BUDGET.exceeded_share(&commit, &node.shard.machine, 0).is_some(), waits);
        node.shard.wait_ms(111_000);
        node.apply(&xsubmit(Xsubmit { when: Some(ExpireWhen::In(1000)), ..submitting("recent") }));
        assert_eq!(BUDGET.exceeded_share(&commit, &node.shard.machine, 0), None);
    }
}

#[test]
fn a_paused_key_leaves_its_turn_to_the_others() {
    let mut node = Node::new(keyed(1, None), 400, 20, &[8]);
    while node.refusals == 0 {
        node.lead();
        node.work();
    }
    let (newest, _) = node.commits.iter().max_by_key(|(_, commits)| commits.last().copied()).unwrap();
    let newest = newest.clone();
    node.apply(&crate::delivery::pause_key(&newest[2..], None));
    node.drain(true);
    node.commits.remove(&newest);
    assert_eq!(node.finished(), 380 * 9);
}

#[test]
fn jobs_that_fail_or_are_postponed_do_not_keep_the_others_from_passing() {
    for failure in [SettleAction::Fail, SettleAction::Silent] {
        let mut node = Node { fails_every: 40, failure, ..Node::new(keyed(1, None), 400, 0, &[8]) };
        assert_eq!(node.drain(true), 400 * 9 - 400 * 8 / 40, "{failure:?}");
    }
}

#[test]
fn a_tree_without_end_stops_before_other_clients_get_oom() {
    let mut node = Node::new(keyed(1, None), 1, 0, &[30; 1000]);
    assert!(node.drain(true) < 1000);
    assert!(node.refusals > 0);
}
