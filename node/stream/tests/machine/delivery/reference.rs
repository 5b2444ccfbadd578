//! Compares the machine with a reference model after each of many random commands.
//!
//! `WEIR_MODEL_COMMANDS` sets their number, and `WEIR_MODEL_SEED` the seed of the first run.

mod model;
mod steps;

use super::{command, sweep};
use crate::support::*;
use model::{GroupStep, Limits, Model, Name, Policy, Step, list};
use steps::{Random, command_of};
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
            _ => {}
        }
        let reply = shard.run(command_of(step, &self.model, &shard.machine));
        same("reply", if reply.starts_with('!') { "!" } else { &reply }, &expected)?;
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
        let (shown, expected) = (shard.counters(name), group.flow_counters());
        same("flow", expected.map(|(name, _)| (name, shown(name))), expected)?;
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
        let query = Query::Delivery(DeliveryQuery::Keys { key: key("s"), group: key(name), count: u64::MAX });
        let Reply::Array(rows) = shard.machine.query_as_logged(shard.now_ms, &query) else {
            panic!("no keys")
        };
        let rows = rows.iter().map(|row| match row {
            Reply::Map(fields) => Vec::from_iter(fields[..4].iter().map(|field| show(&field.1))).join(" "),
            other => panic!("{other:?}"),
        });
        same("keys", (shard.counters(name)("keys"), list(rows)), group.show_keys())
    }

    fn compare(&mut self) -> Result<(), String> {
        let Run { shard, model, .. } = self;
        same("entries", shard.ask(whole("s")), model.show(model.entries.keys()))?;
        let timers = DeliveryQuery::Timers { key: key("s"), from_ms: 0, count: u64::MAX };
        same("timers", shard.ask(Query::Delivery(timers)), model.show_timers())?;
        for group in model.groups.keys() {
            same("pending", shard.ask(pending_rows("s", group)), model.show_pending(group))?;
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

/// Runs `setup`, and then random steps that `allowed` accepts. Returns the first difference.
fn run(rules: Rules, seed: u64, setup: &[Step], allowed: impl Fn(&Step) -> bool) -> Result<(), String> {
    let block_entries = [1, 4, 100][(seed % 3) as usize];
    let (mut run, mut random, mut history) = (Run::new(rules, block_entries), Random(seed), Vec::new());
    while (history.len() as u64) < STEPS_PER_RUN {
        let step = match setup.get(history.len()).cloned().ok_or_else(|| random.step(&run.model)) {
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

#[test]
#[allow(clippy::disallowed_methods, reason = "a test reads its size from the environment")]
fn the_machine_agrees_with_the_reference_model() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let (first, commands) = (number("WEIR_MODEL_SEED", 0), number("WEIR_MODEL_COMMANDS", 20_000));
    for done in 1..=commands.div_ceil(STEPS_PER_RUN) {
        run(Rules::Corrected, first + done - 1, &[], |_| true)
            .unwrap_or_else(|difference| panic!("{difference}"));
        if done % 1000 == 0 {
            println!("{} of {commands} commands agree", done * STEPS_PER_RUN);
        }
    }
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
