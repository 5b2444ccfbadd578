//! Mixes submissions, cancellations and notes into the other steps, and compares the job records too.

use super::model::{GroupStep, JobName, JobStep, Model, Step, Submission, list};
use super::{Random, Run, STEPS_PER_RUN, for_each_seed, keeps_backlog, rules_with_records, same};
use crate::delivery::jobs::records::save;
use crate::support::show;
use std::cell::RefCell;
use std::collections::BTreeSet;
use weir_stream::delivery::{JobList, RecordQuery, Saving};

const ENDINGS: [&str; 5] = ["done", "dead", "cancelled", "expired", "dropped"];

impl Random {
    /// A recent, running or unknown job of the group `g`. No job waits for those of other groups, because the order in which
    /// a leader serves the groups is open.
    fn job_id(&mut self, model: &Model) -> u64 {
        let known = model.records.ids.iter().rev().filter(|(_, job)| model.records.jobs[*job].group == "g");
        let likely =
            known.enumerate().filter(|(age, (_, job))| *age < 8 || model.job_state(**job) == "running");
        self.pick(&Vec::from_iter(likely.map(|(_, (id, _))| *id).chain([u64::MAX])))
    }

    pub(super) fn submission(&mut self, model: &Model) -> Submission {
        let repeated = Some(self.job_id(model)).filter(|id| *id < u64::MAX && self.below(10) == 0);
        let word = self.pick(&["x", "x", "y"]);
        let name = self.pick(&[None, None, None, Some(JobName::Unique(word)), Some(JobName::Debounce(word))]);
        let input_count = if name.is_some() { 0 } else { self.pick(&[0, 0, 1, 2, 3]) };
        Submission {
            id: repeated.unwrap_or(model.steps + 1),
            group: if name.is_none() && self.below(8) == 0 { self.pick(&["h", "workers"]) } else { "g" },
            delay: self.pick(&[None, None, None, Some(0), Some(10), Some(45), Some(200)]),
            expire: self.pick(&[None, None, None, None, Some(10), Some(55), Some(300)]),
            name,
            inputs: (0..input_count).map(|_| self.job_id(model)).collect(),
        }
    }

    pub(super) fn step_with_records(&mut self, model: &Model, allowed: fn(&Step) -> bool) -> Step {
        let dead = model.records.matching(|job| job.is_dead() && job.group == "g").pop();
        let dead = dead.and_then(|id| model.records.jobs[&id].entry);
        let in_group = |step| Step::In("g", GroupStep::Job(step));
        match (self.below(40), model.groups.get("g"), dead) {
            (0..2, ..) => Step::CancelJobs((0..=self.below(2)).map(|_| self.job_id(model)).collect()),
            (2..6, Some(_), _) => in_group(JobStep::Take {
                consumer: "a",
                count: 2,
                token: None,
                suspects: None,
                ahead: None,
                retries: Default::default(),
                tasks: None,
            }),
            (6..10, Some(group), _) if !group.jobs.issued.is_empty() => {
                in_group(JobStep::Note(self.settle(model, "g")))
            }
            (10, Some(_), Some(entry)) => Step::In("g", GroupStep::Replay(entry)),
            (11, Some(_), Some(entry)) => {
                in_group(JobStep::Replay(entry, model.entries.get(&entry).map_or(0, |entry| entry.value)))
            }
            (17, ..) if model.is_level10 => Step::PromoteJob(self.job_id(model)),
            (12..17, ..) => Step::Submit(self.submission(model)),
            _ => match std::iter::repeat_with(|| self.step(model)).find(allowed).unwrap() {
                Step::Add if self.below(4) > 0 => Step::Submit(self.submission(model)),
                step => step,
            },
        }
    }
}

impl Run {
    /// Compares the jobs that ended a while ago only now and then.
    pub(super) fn compare_records(&self) -> Result<(), String> {
        let Run { shard, model, .. } = self;
        for (id, job) in &model.records.ids {
            let is_recent = model.records.jobs[job].ending.is_none_or(|(_, at)| at == model.now);
            if is_recent || (id + model.steps).is_multiple_of(50) {
                let (names, values): (Vec<_>, Vec<_>) = model.show_job(*job).into_iter().unzip();
                let names = names.join(" ");
                same(&names, shard.job_fields(&id.to_string(), &names), values.join(" "))?;
            }
        }
        for (kind, ids) in [JobList::Scheduled, JobList::Blocked].into_iter().zip(model.held_jobs()) {
            let shown = show(&shard.ask_records(RecordQuery::List { list: kind, from: None, count: 1000 }));
            same("held jobs", shown, format!("[nil {}]", list(ids.iter().map(u64::to_string))))?;
        }
        let totals = ENDINGS.map(|state| model.records.totals.get(state).unwrap_or(&0).to_string());
        same(
            "totals",
            shard.job_totals(&ENDINGS.map(|state| format!("total-{state}")).join(" ")),
            totals.join(" "),
        )
    }
}

/// Returns the states in which jobs have been.
fn run_with_records(seed: u64, allowed: fn(&Step) -> bool) -> BTreeSet<&'static str> {
    let block_entries = [1, 4, 100][(seed % 3) as usize];
    let (mut run, mut random) = (Run::new(rules_with_records(seed), block_entries), Random(seed));
    let (mut history, mut states) = (Vec::new(), BTreeSet::new());
    for position in 0..STEPS_PER_RUN {
        let step = match position % 125 {
            0 => Step::Create("g", (0, 0)),
            1 => Step::In("g", GroupStep::SetPolicy(Some(random.policy(true)))),
            124 => Step::Trim(5),
            _ => random.step_with_records(&run.model, allowed),
        };
        if matches!(step, Step::Retain { length: 1.., .. }) && block_entries > 1 {
            continue;
        }
        let mut result = run.step(&step).and_then(|()| run.compare_records());
        if run.model.is_level10 && position % 7 == 0 {
            run.shard.run(save(Saving::Offload));
        }
        if result.is_ok() && random.below(16) == 0 {
            result = run.carry(random.below(2) == 0);
        }
        history.push(step);
        result.unwrap_or_else(|difference| panic!("seed {seed}: {difference}\nafter {history:?}"));
        states.extend(run.model.records.jobs.keys().map(|id| run.model.job_state(*id)));
    }
    states
}

#[test]
fn job_records_agree_with_the_reference_model_under_all_commands() {
    for_each_seed(|seed| _ = run_with_records(seed, |_| true));
}

#[test]
fn the_job_records_of_a_busy_group_agree_with_the_reference_model() {
    let states = RefCell::new(BTreeSet::new());
    for_each_seed(|seed| states.borrow_mut().extend(run_with_records(seed, keeps_backlog)));
    assert_eq!(states.borrow().len(), 12, "the runs must reach every state: {states:?}");
}
