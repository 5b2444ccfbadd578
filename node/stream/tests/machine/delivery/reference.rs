//! Compares the machine with a reference model after each of many random commands.
//!
//! `WEIR_MODEL_COMMANDS` sets their number per test, and `WEIR_MODEL_SEED` the seed of the first run.

mod model;
mod records;
mod runs;
mod shrinking;
mod steps;

use super::jobs::xinfo_entry;
use super::random::Random;
use super::{command, sweep, values};
use crate::support::*;
use model::{GroupStep, JobStep, Limits, Model, Name, Policy, Step, list, show_entries, text};
use steps::command_of;
use weir_stream::delivery::{DeliveryCommand, DeliveryQuery, Rules};
use weir_stream::transfer::{Slice, SlotSet};
use weir_stream::*;

const STEPS_PER_RUN: u64 = 500;

struct Run {
    shard: Shard,
    model: Model,
    /// The keys at the last diff, and what the diffs have built.
    sent: Slice,
    received: Slice,
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, machine: T, model: T) -> Result<(), String> {
    if machine == model { Ok(()) } else { Err(format!("{what}:\n     got {machine:?}\nexpected {model:?}")) }
}

fn has_ordinary_jobs(shard: &Shard, group: Name) -> bool {
    matches!(
        shard.machine.ready(shard.now_ms, &key("s"), &Awaited::OrdinaryEntries(key(group))),
        Ready::For(_)
    )
}

impl Run {
    fn new(rules: Rules, block_entries: u32) -> Run {
        let (mut shard, mut model) = (Shard::new(), Model::default());
        if rules.is_corrected() {
            shard.run(Command::correct_rules());
        }
        shard.run(Command::Configure(Settings {
            stream_node_max_entries: block_entries,
            ..Settings::default()
        }));
        shard.run(exec(vec![xgroup_create("s", "g", "0"), xadd("ahead", &format!("{}-0", u64::MAX), "n 0")]));
        shard.run(Command::Xcfgset { key: key("s"), duration_s: Some(1), maxsize: None });
        shard.run(Command::Xcfgset { key: key("ahead"), duration_s: Some(86_400), maxsize: None });
        if rules >= Rules::Level8 {
            shard.run(Command::switch_rules(rules));
            model.run(&Step::Upgrade);
        }
        if rules >= Rules::Level9 {
            model.run(&Step::UpgradeToLevel9);
        }
        model.is_level10 = rules >= Rules::Level10;
        model.run(&Step::Wait(shard.now_ms));
        model.run(&Step::Create("g", (0, 0)));
        Run { shard, model, sent: Slice::default(), received: Slice::default() }
    }

    fn step(&mut self, step: &Step) -> Result<(), String> {
        let (expected, shard) = (self.model.run(step), &mut self.shard);
        shard.now_ms = self.model.now;
        if matches!(step, Step::Schedule { .. }) {
            // The leader frees old tokens a little late, unless it sweeps for another reason.
            shard.run(sweep(key("s"), u32::MAX));
        }
        match *step {
            Step::Jump(ms) => {
                let step = command(DeliveryCommand::ClockStepped {
                    from_ms: shard.now_ms - ms,
                    to_ms: shard.now_ms,
                });
                shard.run(exec(vec![step.clone(), step]));
            }
            Step::In(group, GroupStep::Read { .. }) if expected != "nil-array" => {
                let ready = shard.machine.ready(shard.now_ms, &key("s"), &entries_for(group, None));
                same("a blocked reader wakes", matches!(ready, Ready::For(_)), true)?;
            }
            Step::In(group, GroupStep::Job(JobStep::Take { suspects: Some(0), token: None, .. }))
                if expected.starts_with('[') =>
            {
                let (take, awaited) =
                    (command_of(step, &self.model, &shard.machine), Awaited::OrdinaryEntries(key(group)));
                let aside = shard.machine.first_with_job_aside(
                    (Database::ZERO, &key("s")),
                    &awaited,
                    [((), &take)].into_iter(),
                );
                same(
                    "a take without suspects wakes",
                    has_ordinary_jobs(shard, group) || aside.is_some(),
                    true,
                )?;
            }
            _ => {}
        }
        let reply = shard.run(command_of(step, &self.model, &shard.machine));
        if let Step::In(group, GroupStep::Job(JobStep::Take { count: 1.., suspects: Some(0), .. })) = *step
            && reply == "nil-array"
        {
            same("a take without suspects spins", has_ordinary_jobs(shard, group), false)?;
        }
        if !(expected.starts_with('!') && reply.starts_with(&expected)) {
            same("reply", reply, expected)?;
        }
        while let Some(admission) = shard.admissions().pop() {
            shard.run(admission);
        }
        shard.sweeps(u32::MAX).into_iter().for_each(|sweep| _ = shard.run(sweep));
        shard.lead(0);
        self.compare()?;
        Vec::from_iter(self.model.groups.keys().copied())
            .into_iter()
            .try_for_each(|group| self.compare_flow(group))
    }

    fn compare_flow(&mut self, name: Name) -> Result<(), String> {
        let (shard, group) = (&mut self.shard, &self.model.groups[name]);
        // The number of keys includes those that the leader has yet to forget.
        let (shown, expected) = (shard.counters(name), group.flow_counters());
        for (name, expected) in expected.into_iter().filter(|(name, _)| *name != "keys") {
            same(name, shown(name), expected)?;
        }
        if let Some(&(ms, sequence)) = group.flow.queued.first() {
            let stream = shard.machine.stream_summary(&key("s")).unwrap();
            let shown = stream.groups().find(|one| one.name == name).unwrap();
            same("position is below the queue", shown.last_delivered_id < EntryId::new(ms, sequence), true)?;
            same("lag includes the queue", shown.lag >= group.flow.queued.len() as u64, true)?;
        }
        if group.flow.limits != Limits::default() {
            // The leader forgets old deliveries a little late. Any change of the policy does it at once.
            shard.run(command(DeliveryCommand::SetPolicy {
                key: key("s"),
                group: key(name),
                change: Default::default(),
            }));
            shard.lead(0);
        }
        let shown = shard.counters(name);
        same("flow", group.flow_counters().map(|(name, _)| (name, shown(name))), group.flow_counters())?;

        let (stream, now) = (|| key("s"), shard.now_ms);
        let ask = |query| shard.machine.query_as_logged(now, &Query::Delivery(query));
        let flow = ask(DeliveryQuery::Flow { key: stream(), group: key(name) });
        same("selection", values(&flow, "queued-by-priority filtered"), group.show_selection())?;
        let rows = |query| match ask(query) {
            Reply::Array(rows) => {
                list(rows.iter().map(|row| values(row, "key backlog pending id reason priority")))
            }
            other => panic!("{other:?}"),
        };
        let all = DeliveryQuery::Keys { key: stream(), group: key(name), count: u64::MAX };
        same("keys", rows(all), group.show_keys(false, now))?;
        let blocked = DeliveryQuery::BlockedKeys { key: stream(), group: key(name), count: u64::MAX };
        same("blocked keys", rows(blocked), group.show_keys(true, now))?;
        let value = ["0", "1", "2"][self.model.steps as usize % 3];
        let one = DeliveryQuery::OneKey { key: stream(), group: key(name), value: key(value) };
        same("one key", rows(one), group.show_key(value, now))
    }

    fn compare(&mut self) -> Result<(), String> {
        let Run { shard, model, .. } = self;
        same("entries", shard.ask(whole("s")), show_entries(model.entries.iter()))?;
        let timers = DeliveryQuery::Timers { key: key("s"), from_ms: 0, count: u64::MAX };
        same("timers", shard.ask(Query::Delivery(timers)), model.show_timers())?;
        for (group, state) in &model.groups {
            let held = state.pending.keys().chain(&state.flow.dead);
            for ids in [Vec::from_iter(held), Vec::from_iter(model.entries.keys())] {
                let id = ids.get(model.steps as usize % (ids.len() + 1)).map_or(model.last_id, |id| **id);
                same("entry", shard.ask(xinfo_entry(group, &text(id))), model.show_entry(group, id))?;
            }
            same("pending", shard.ask(pending_rows("s", group)), model.show_pending(group))?;
            let lost =
                shard.machine.stream_summary(b"s").unwrap().group_view(group.as_bytes()).unwrap().lost();
            same("lost", lost, lost.clamp(state.lost.0, state.lost.1))?;
            let (shown, expected) = (shard.counters(group), model.counters(group));
            same("counters", expected.map(|(name, _)| (name, shown(name))), expected)?;
        }
        let letters = shard.ask(whole("{s}dead"));
        let letters = letters.split(", ").filter_map(|letter| Some(letter.split_once(' ')?.1.to_owned()));
        shard.run(del("{s}dead"));
        same("dead letters", &letters.collect(), &model.letters)
    }

    /// Sends the changes as a slot migration does, and sometimes continues from a snapshot.
    fn carry(&mut self, restarts: bool) -> Result<(), String> {
        let keys = self.shard.machine.slice(&SlotSet::all());
        for chunk in keys.changes_since(&self.sent, 512) {
            self.received.apply(&transfer::decode(&transfer::encode(&chunk.unwrap()))?)?;
        }
        let all = |keys: &Slice| Vec::from_iter(keys.chunks(usize::MAX).flat_map(Result::unwrap));
        same("migrated keys", all(&self.received), all(&keys))?;
        self.sent = keys;
        if restarts {
            self.shard.machine = through_a_snapshot(&self.shard.machine, 4096);
        }
        Ok(())
    }
}

/// Runs the step that is `planned` for each position, or else a random one that `allowed` accepts. Returns the first
/// difference.
fn run(
    rules: Rules,
    seed: u64,
    planned: impl Fn(usize) -> Option<Step>,
    allowed: impl Fn(&Step) -> bool,
) -> Result<(), String> {
    let block_entries = [1, 4, 100][(seed % 3) as usize];
    let (mut run, mut random, mut history) = (Run::new(rules, block_entries), Random(seed), Vec::new());
    while (history.len() as u64) < STEPS_PER_RUN {
        let step = match planned(history.len()).ok_or_else(|| random.step(&run.model)) {
            // RETAIN-MAXLEN trims whole blocks, which the model does not have.
            Err(Step::Retain { length: 1.., .. }) if block_entries > 1 => continue,
            Err(step) if !allowed(&step) => continue,
            Ok(step) | Err(step) => step,
        };
        let mut result = run.step(&step);
        if result.is_ok() && random.below(16) == 0 {
            result = run.carry(random.below(2) == 0);
        }
        history.push(step);
        result.map_err(|difference| format!("seed {seed}: {difference}\nafter {history:?}"))?;
    }
    Ok(())
}

/// The seeds take turns among the rules that have runs and job records.
fn rules_with_records(seed: u64) -> Rules {
    [Rules::Level10, Rules::Level9][seed as usize % 2]
}

/// Calls `run` with as many seeds as the environment asks for.
#[allow(clippy::disallowed_methods, reason = "a test reads its size from the environment")]
fn for_each_seed(run: impl Fn(u64)) {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let (first, commands) = (number("WEIR_MODEL_SEED", 0), number("WEIR_MODEL_COMMANDS", 5000));
    for done in 1..=commands.div_ceil(STEPS_PER_RUN) {
        run(first + done - 1);
        if done % 1000 == 0 {
            println!("{} of {commands} commands agree", done * STEPS_PER_RUN);
        }
    }
}

#[track_caller]
fn assert_agrees(
    rules: Rules,
    seed: u64,
    planned: impl Fn(usize) -> Option<Step>,
    allowed: fn(&Step) -> bool,
) {
    if let Err(difference) = run(rules, seed, planned, allowed) {
        panic!("{difference}");
    }
}

/// Plans a random policy for the group `g` every 125 steps, and a backlog after each.
fn with_backlog(seed: u64, position: usize, is_level8: bool) -> Option<Step> {
    let mut random = Random(seed << 16 | position as u64);
    match position % 125 {
        0 => {
            // With a key for each entry, no key would have several lanes.
            let mut policy = random.policy(is_level8);
            policy.limits.field = policy.limits.field.and(Some("k"));
            Some(Step::In("g", GroupStep::SetPolicy(Some(policy))))
        }
        124 => Some(Step::Trim(10)),
        1..20 => Some(Step::Add),
        _ => None,
    }
}

/// Whether a step belongs to the daily work of the group `g`, in which many entries compete for a turn.
fn keeps_backlog(step: &Step) -> bool {
    match step {
        Step::In("g", step) => {
            !matches!(step, GroupStep::SetPolicy(_) | GroupStep::SetId(_) | GroupStep::WidenOnly(_))
        }
        step => matches!(step, Step::Wait(_) | Step::Add | Step::Delete(_) | Step::RetainUnacked(_)),
    }
}

#[test]
fn the_rules_of_level_7_agree_with_the_reference_model() {
    for_each_seed(|seed| assert_agrees(Rules::Corrected, seed, |_| None, |_| true));
}

#[test]
fn the_rules_of_level_8_agree_with_the_reference_model() {
    for_each_seed(|seed| assert_agrees(Rules::Level8, seed, |_| None, |_| true));
}

#[test]
fn the_rules_of_level_9_agree_with_the_reference_model() {
    for_each_seed(|seed| assert_agrees(Rules::Level9, seed, |_| None, |_| true));
}

#[test]
fn the_rules_of_level_10_agree_with_the_reference_model() {
    for_each_seed(|seed| assert_agrees(Rules::Level10, seed, |_| None, |_| true));
}

#[test]
fn a_series_without_overlap_agrees_with_the_reference_model() {
    for_each_seed(|seed| {
        let series = Step::Series { token: "w", every: 70, cron: seed % 2 == 0, no_overlap: true };
        assert_agrees(Rules::Level9, seed, |at| at.is_multiple_of(50).then(|| series.clone()), |_| true)
    });
}

#[test]
fn a_backlog_that_switches_to_level_9_agrees_with_the_reference_model() {
    for_each_seed(|seed| {
        let planned = |at| if at == 60 { Some(Step::UpgradeToLevel9) } else { with_backlog(seed, at, true) };
        assert_agrees(Rules::Level8, seed, planned, keeps_backlog)
    });
}

#[test]
fn the_order_of_a_backlog_agrees_with_the_reference_model() {
    for_each_seed(|seed| {
        assert_agrees(Rules::Level8, seed, |at| with_backlog(seed, at, true), keeps_backlog)
    });
}

#[test]
fn workers_with_receipts_agree_with_the_reference_model() {
    let uses_receipts = |step: &Step| match step {
        Step::In("g", step) => !matches!(
            step,
            GroupStep::Read { .. } | GroupStep::Ack(_) | GroupStep::Nack(..) | GroupStep::SetPolicy(_)
        ),
        step => matches!(step, Step::Wait(..=50) | Step::Delete(_) | Step::Trim(_) | Step::RetainUnacked(_)),
    };
    for_each_seed(|seed| {
        for rules in [Rules::Level8, Rules::Level9, Rules::Level10] {
            assert_agrees(rules, seed, |at| with_backlog(seed, at, true), uses_receipts);
        }
    });
}

#[test]
fn a_shard_that_switches_to_level_8_agrees_with_the_reference_model() {
    for_each_seed(|seed| {
        let (switch_at, has_backlog) = (150 + (seed * 37 % 200) as usize, seed % 2 == 0);
        let planned = |at| match at == switch_at {
            true => Some(Step::Upgrade),
            false => with_backlog(seed, at, at > switch_at).filter(|_| has_backlog),
        };
        assert_agrees(Rules::Corrected, seed, planned, if has_backlog { keeps_backlog } else { |_| true });
    });
}

/// The original rules agree with the model on ordinary work, and stop doing so once `trigger` is allowed.
#[track_caller]
fn assert_found(setup: &[Step], trigger: fn(&Step) -> bool) {
    let ordinary = |step: &Step| match step {
        Step::In(
            "g",
            GroupStep::Read { consumer: "a", .. } | GroupStep::Ack(_) | GroupStep::Nack(_, "fail"),
        ) => true,
        step => matches!(
            step,
            Step::Wait(_) | Step::Add | Step::AddOnce(_) | Step::Schedule { replace: false, .. }
        ),
    };
    let setup = |at: usize| setup.get(at).cloned();
    let with_trigger = |rules, seed| run(rules, seed, setup, |step| ordinary(step) || trigger(step));
    let seed = (0..20).find(|seed| with_trigger(Rules::Original, *seed).is_err()).expect("a difference");
    assert_eq!(with_trigger(Rules::Corrected, seed), Ok(()));
    assert_eq!(run(Rules::Original, seed, setup, ordinary), Ok(()));
}

#[test]
fn the_model_finds_each_way_in_which_the_original_rules_drop_unfinished_entries() {
    let retain = || Step::RetainUnacked(true);
    assert_found(&[retain(), Step::Destroy("g")], |step| matches!(step, Step::Create("g", _)));
    assert_found(&[retain()], |step| matches!(step, Step::In(_, GroupStep::SetId(_))));
    assert_found(&[retain()], |step| matches!(step, Step::In(_, GroupStep::RemoveConsumer(_))));
    assert_found(&[retain()], |step| matches!(step, Step::In(_, GroupStep::Claim { .. })));
    assert_found(&[retain(), Step::Create("h", (u64::MAX, 0))], |step| matches!(step, Step::Destroy("g")));
    let skip = [Step::Add, Step::In("g", GroupStep::SetId((1_000_000, 0)))];
    assert_found(&skip, |step| matches!(step, Step::RetainUnacked(_)));
}

#[test]
fn the_model_finds_the_other_faults_of_the_original_rules() {
    let policy = Policy { ack_wait: 50, backoff: vec![40], max_pending: 10, ..Policy::default() };
    let policy = [Step::In("g", GroupStep::SetPolicy(Some(policy)))];
    assert_found(&policy, |step| matches!(step, Step::Trim(_)));
    assert_found(&policy, |step| matches!(step, Step::Delete(_)));
    assert_found(&policy, |step| matches!(step, Step::In(_, GroupStep::Nack(_, "silent"))));
    assert_found(&policy, |step| matches!(step, Step::In(_, GroupStep::Read { .. })));
    assert_found(&[], |step| matches!(step, Step::Cancel(_)));
    assert_found(&[], |step| matches!(step, Step::Restore));
}
