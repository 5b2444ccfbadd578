//! Adds AHEAD and RUN to the takes of a group with a backlog.

use super::model::{Ahead, GroupStep, JobStep, Limits, Model, Policy, Step};
use super::{Random, Run, STEPS_PER_RUN, for_each_seed, keeps_backlog, rules_with_records};
use std::cell::Cell;

impl Random {
    /// Most of these policies allow runs.
    fn policy_for_runs(&mut self) -> Policy {
        let mut policy = self.policy(true);
        (policy.ack_wait, policy.max_pending) = (self.pick(&[50, 300]), self.pick(&[0, 0, 0, 15]));
        if self.below(4) > 0 {
            let pause_on_dead = policy.limits.pause_on_dead;
            policy.limits = Limits { field: Some("k"), per_key: 1, pause_on_dead, ..Limits::default() };
            policy.max_deliver = self.pick(&[0, 2, 3]);
        }
        policy
    }

    /// Replaces most reads and takes.
    fn taking_ahead(&mut self, model: &Model, step: Step) -> Step {
        let (group, consumer) = match step {
            Step::In(
                group,
                GroupStep::Read { consumer, .. } | GroupStep::Job(JobStep::Take { consumer, .. }),
            ) if self.below(5) > 0 => (group, consumer),
            _ => return step,
        };
        let (count, extra) = self.pick(&[(0, 2), (0, 9), (1, 1), (1, 12), (2, 6), (9, 0)]);
        let ahead = Some(Ahead { extra, run: self.pick(&[1, 2, 4, 9]) });
        let (token, suspects) = (self.pick(&[None, None, Some("t")]), self.pick(&[None, Some(0), Some(1)]));
        let retries = self.retry_options(model);
        Step::In(
            group,
            GroupStep::Job(JobStep::Take {
                consumer,
                count,
                token,
                suspects,
                ahead,
                retries,
                tasks: self.tasks(model),
            }),
        )
    }
}

fn has_followers(model: &Model) -> bool {
    model.groups.values().any(|group| group.pending.keys().any(|id| group.predecessor(*id).is_some()))
}

/// Returns the number of steps after which there were followers.
fn run_ahead(seed: u64, has_records: bool, allowed: fn(&Step) -> bool) -> u64 {
    let (mut run, mut random) =
        (Run::new(rules_with_records(seed), [1, 4, 100][(seed % 3) as usize]), Random(seed));
    let (mut history, mut with_followers) = (Vec::new(), 0);
    for position in 0..STEPS_PER_RUN {
        let step = match position % 100 {
            0 => Step::Create("g", (0, 0)),
            1 => Step::In("g", GroupStep::SetPolicy(Some(random.policy_for_runs()))),
            2..22 if has_records => Step::Submit(random.submission(&run.model)),
            2..22 => Step::Add,
            99 => Step::Trim(5),
            _ if has_records => random.step_with_records(&run.model, allowed),
            _ => std::iter::repeat_with(|| random.step(&run.model)).find(allowed).unwrap(),
        };
        let step = random.taking_ahead(&run.model, step);
        let mut result = run.step(&step);
        if result.is_ok() && has_records {
            result = run.compare_records();
        }
        if result.is_ok() && random.below(16) == 0 {
            result = run.carry(random.below(2) == 0);
        }
        history.push(step);
        result.unwrap_or_else(|difference| panic!("seed {seed}: {difference}\nafter {history:?}"));
        with_followers += u64::from(has_followers(&run.model));
    }
    with_followers
}

fn assert_runs_agree(has_records: bool, allowed: fn(&Step) -> bool) {
    let with_followers = Cell::new(0);
    for_each_seed(|seed| with_followers.set(with_followers.get() + run_ahead(seed, has_records, allowed)));
    assert!(with_followers.get() > 100, "too few steps had followers: {with_followers:?}");
    println!("{} steps had followers", with_followers.get());
}

#[test]
fn the_runs_of_a_busy_group_agree_with_the_reference_model() {
    assert_runs_agree(false, keeps_backlog);
}

#[test]
fn runs_agree_with_the_reference_model_under_all_commands() {
    assert_runs_agree(false, |step| !matches!(step, Step::Retain { length: 1.., .. }));
}

#[test]
fn runs_with_job_records_agree_with_the_reference_model() {
    assert_runs_agree(true, keeps_backlog);
}
