//! Adds the steps by which a leader frees memory and disk space: evictions, rewinds, expedited jobs, hashed usage, repacks and seals.

use super::model::{Step, fields};
use super::{Random, Run, STEPS_PER_RUN, command, for_each_seed, keeps_backlog, same, with_backlog};
use crate::support::{key, xadd};
use std::cell::Cell;
use weir_stream::delivery::{DeferralStep, DeliveryCommand, Placement, Rules};
use weir_stream::{Command, EntryId, Settings};

/// One deleted entry of this size makes a stream sparse.
const WASTE_BYTES: usize = 40_000;

impl Run {
    /// Logs a step that must defer `ids` in the group `g`, and lets the leader bring them back. Returns their number.
    fn defer(&mut self, step: DeferralStep, ids: &[(u64, u64)]) -> Result<usize, String> {
        // After a rewind, apply may admit the open block again by itself.
        let is_eviction = matches!(step, DeferralStep::Evict { .. });
        let epoch = self.shard.index_epoch();
        self.shard.run(command(DeliveryCommand::Deferral { key: key("s"), group: key("g"), epoch, step }));
        let deferred = self.shard.counters("g")("deferred") as usize;
        if is_eviction {
            same("deferred", deferred, ids.len())?;
        }
        self.carry(true)?;
        self.model.defer("g", ids);
        self.step(&Step::Wait(0))?;
        Ok(deferred)
    }

    /// Adds a large entry, and deletes it.
    fn add_waste(&mut self, bytes: usize) -> Result<(), String> {
        let expected = self.model.run(&Step::Add);
        let padded = format!("{} padding {}", fields(self.model.steps), "x".repeat(bytes));
        same("reply", self.shard.run(xadd("s", "*", &padded)), expected)?;
        self.shard.lead(0);
        self.step(&Step::Delete(self.model.last_id))
    }

    /// Marks the stream if it is sparse, and returns the command that repacks it.
    fn plan_repack(&mut self) -> Option<Command> {
        let mut stream = self.shard.machine.sparse_streams().pop()?;
        if let Some(mark) = stream.mark_command() {
            self.shard.run(mark);
        }
        self.shard.machine.next_repack(&mut stream)
    }
}

/// Works on a backlog with long lanes, and calls `between` after some of the steps.
fn run_with(seed: u64, between: impl FnMut(&mut Run, &mut Random) -> Result<(), String>) {
    run_at(Rules::Level9, seed, between);
}

fn run_at(rules: Rules, seed: u64, mut between: impl FnMut(&mut Run, &mut Random) -> Result<(), String>) {
    let (mut run, mut random) = (Run::new(rules, 4), Random(seed));
    // Without a limit on its bytes, a block can hold a large entry among small ones.
    let settings = Settings { stream_node_max_entries: 4, stream_node_max_bytes: 0 };
    run.shard.run(Command::Configure(settings));
    for position in 0..STEPS_PER_RUN as usize / 2 {
        let planned =
            with_backlog(seed, position, true).or_else(|| (position % 125 < 70).then_some(Step::Add));
        let drawn = || std::iter::repeat_with(|| random.step(&run.model)).find(keeps_backlog);
        let step = planned.or_else(drawn).unwrap();
        let mut result = run.step(&step);
        if result.is_ok() && random.below(8) == 0 {
            result = between(&mut run, &mut random);
        }
        result.unwrap_or_else(|difference| {
            panic!("seed {seed}: {difference}\nafter step {position}, {step:?}")
        });
    }
}

#[test]
fn a_backlog_that_is_evicted_and_rewound_agrees_with_the_reference_model() {
    let (evicted, rewound) = (Cell::new(0), Cell::new(0));
    for_each_seed(|seed| {
        run_with(seed, |run, random| {
            let flow = &run.model.groups["g"].flow;
            if !flow.is_indexed() {
                return Ok(());
            }
            let (step, ids, total) = if random.below(2) == 0 {
                let depth = 1 + random.below(3);
                (DeferralStep::Evict { depth }, flow.ends_of_long_lanes(depth as usize), &evicted)
            } else {
                let kept = random.pick(&[0, 1, 3, 20]);
                (
                    DeferralStep::Rewind { kept },
                    flow.queued.iter().skip(kept as usize).copied().collect(),
                    &rewound,
                )
            };
            total.set(total.get() + run.defer(step, &ids)?);
            Ok(())
        })
    });
    assert!(evicted.get() > 0 && rewound.get() > 0, "{evicted:?} evicted, {rewound:?} rewound");
}

#[test]
fn expedited_entries_agree_with_the_reference_model() {
    let expedited = Cell::new(0);
    for_each_seed(|seed| {
        run_at(Rules::Level10, seed, |run, random| {
            let group = &run.model.groups["g"];
            let (queued, before) = (Vec::from_iter(group.flow.queued.iter().copied()), group.pending.len());
            if !group.flow.is_indexed() || queued.is_empty() {
                return Ok(());
            }
            let id = random.pick(&queued);
            let (name, priority) = run.model.expedite("g", id);
            expedited.set(expedited.get() + run.model.groups["g"].pending.len() - before);
            let placed = Placement { key: name.as_deref().map(key), priority, matches: true };
            let step = DeferralStep::Expedite { entries: vec![(EntryId::new(id.0, id.1), placed)] };
            let epoch = run.shard.index_epoch();
            run.shard.run(command(DeliveryCommand::Deferral { key: key("s"), group: key("g"), epoch, step }));
            run.carry(random.below(2) == 0)?;
            run.step(&Step::Wait(0))
        })
    });
    assert!(expedited.get() > 0);
}

#[test]
fn hashed_usage_agrees_with_the_reference_model() {
    let hashed = Cell::new(0);
    for_each_seed(|seed| {
        run_at(Rules::Level10, seed, |run, random| {
            if !run.model.groups["g"].flow.is_indexed() {
                return Ok(());
            }
            let (epoch, step) = (run.shard.index_epoch(), DeferralStep::HashUsage);
            run.shard.run(command(DeliveryCommand::Deferral { key: key("s"), group: key("g"), epoch, step }));
            hashed.set(hashed.get() + run.model.groups.get_mut("g").unwrap().flow.hash_usage());
            run.carry(random.below(2) == 0)?;
            run.step(&Step::Wait(0))
        })
    });
    assert!(hashed.get() > 0);
}

#[test]
fn a_backlog_that_is_repacked_agrees_with_the_reference_model() {
    let repacks = Cell::new(0);
    for_each_seed(|seed| {
        // A repack is applied several steps after the leader has read its blocks.
        let mut planned = None;
        run_with(seed, |run, random| {
            if let Some(repack) = planned.take() {
                repacks.set(repacks.get() + u32::from(run.shard.run(repack) == "1"));
            }
            run.add_waste(WASTE_BYTES)?;
            planned = run.plan_repack();
            run.carry(random.below(2) == 0)
        })
    });
    assert!(repacks.get() > 0);
}

#[test]
fn a_backlog_that_is_sealed_and_merged_agrees_with_the_reference_model() {
    let seals = Cell::new(0);
    for_each_seed(|seed| {
        run_with(seed, |run, random| {
            run.add_waste(400)?;
            let machine = &run.shard.machine;
            let Some(seal) = machine.next_seal(&mut machine.idle_streams(u64::MAX), usize::MAX) else {
                return Ok(());
            };
            if random.below(4) == 0 {
                run.step(&Step::Add)?;
            }
            seals.set(seals.get() + u32::from(run.shard.run(seal) == "1"));
            run.carry(random.below(2) == 0)?;
            run.step(&Step::Wait(0))
        })
    });
    assert!(seals.get() > 0);
}
