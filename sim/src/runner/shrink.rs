//! Shrinks a failing run to the fewest faults, clients, settings and calls that still violate the same invariant.

use std::{path::PathBuf, process::ExitCode};

use crate::{
    faults::planted::Bug,
    operator::script::Action,
    runner::subprocess,
    scenarios::{Scenario, plan::Plan},
    workload::Crowd,
};

/// The most candidate plans that are run.
const TRIES_MAX: usize = 160;
const CLIENT_KINDS: [fn(&mut Crowd) -> &mut usize; 30] = [
    |crowd| &mut crowd.hoarders,
    |crowd| &mut crowd.keyed_workers,
    |crowd| &mut crowd.guarded_workers,
    |crowd| &mut crowd.expirers,
    |crowd| &mut crowd.drills,
    |crowd| &mut crowd.restorers,
    |crowd| &mut crowd.tenants,
    |crowd| &mut crowd.cachers,
    |crowd| &mut crowd.pollers,
    |crowd| &mut crowd.cross_checkers,
    |crowd| &mut crowd.configurers,
    |crowd| &mut crowd.deduplicators,
    |crowd| &mut crowd.leaseholders,
    |crowd| &mut crowd.collections,
    |crowd| &mut crowd.timed,
    |crowd| &mut crowd.surface,
    |crowd| &mut crowd.pipeliners,
    |crowd| &mut crowd.enqueuers,
    |crowd| &mut crowd.false_wakers,
    |crowd| &mut crowd.trimmers,
    |crowd| &mut crowd.queues,
    |crowd| &mut crowd.record_workers,
    |crowd| &mut crowd.scratchers,
    |crowd| &mut crowd.repeaters,
    |crowd| &mut crowd.readers,
    |crowd| &mut crowd.waiters,
    |crowd| &mut crowd.quitters,
    |crowd| &mut crowd.takers,
    |crowd| &mut crowd.consumers,
    |crowd| &mut crowd.producers,
];
const CLIENT_SWITCHES: [fn(&mut Crowd) -> &mut bool; 9] = [
    |crowd| &mut crowd.writes_bulk,
    |crowd| &mut crowd.does_chores,
    |crowd| &mut crowd.lists_keys,
    |crowd| &mut crowd.library,
    |crowd| &mut crowd.checks_status,
    |crowd| &mut crowd.late_requests,
    |crowd| &mut crowd.idle_workers,
    |crowd| &mut crowd.bystanders,
    |crowd| &mut crowd.plain,
];

pub(crate) fn shrink(scenario: Scenario, seed: u64, bug: Option<Bug>, out: Option<PathBuf>) -> ExitCode {
    if let Some(Err(error)) = bug.map(Bug::check_available) {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    let Some(mut plan) = scenario.plan(seed) else {
        eprintln!(
            "scenario {} has no plan to shrink; inspect the seed with `weir-sim run --trace`",
            scenario.name()
        );
        return ExitCode::from(2);
    };
    plan.bug = bug;
    let out = out.unwrap_or_else(|| PathBuf::from(format!("{}-{seed}.json", scenario.name())));
    let path = out.with_extension(format!("trial-{}", std::process::id()));
    let mut trial = Trial { path, wanted: Vec::new(), tries: 0 };
    let told = match trial.run(&plan) {
        Ok(told) => told,
        Err(error) => {
            eprintln!("cannot write or run a candidate plan: {error}");
            let _ = std::fs::remove_file(&trial.path);
            return ExitCode::from(2);
        }
    };
    if told.is_empty() {
        println!("{} seed {seed} is clean: nothing to shrink", scenario.name());
        let _ = std::fs::remove_file(&trial.path);
        return ExitCode::SUCCESS;
    }
    println!("{} seed {seed} violates {}", scenario.name(), told.join(", "));
    trial.wanted = told;
    let before = size(&plan);
    let plan = cut_down(plan, |plan| trial.still_fails(plan));
    let _ = std::fs::remove_file(&trial.path);
    if let Err(error) = std::fs::write(&out, plan.to_json()) {
        eprintln!("cannot write {}: {error}", out.display());
        return ExitCode::from(2);
    }
    println!("reduced from {before} to {} in {} runs", size(&plan), trial.tries);
    println!("replay: {}", subprocess::replay_file_command(&out));
    ExitCode::from(1)
}

fn size(plan: &Plan) -> String {
    let mut crowd = plan.crowd;
    let clients: usize = CLIENT_KINDS.iter().map(|kind| *kind(&mut crowd)).sum();
    let calls = plan.calls_max.map_or_else(|| "all".to_owned(), |most| most.to_string());
    format!("{} faults, {clients} clients, {calls} calls", plan.faults.len() + triggers(plan).len())
}

/// The positions of the faults in the operator's script.
fn triggers(plan: &Plan) -> Vec<usize> {
    let actions = plan.operator.iter().flat_map(|script| &script.actions).enumerate();
    actions.filter(|(_, action)| matches!(action, Action::Arm(_))).map(|(at, _)| at).collect()
}

/// Runs candidate plans, each in its own process.
struct Trial {
    path: PathBuf,
    /// The invariants that the original plan violated. A candidate must violate one of them.
    wanted: Vec<String>,
    tries: usize,
}

impl Trial {
    fn run(&mut self, plan: &Plan) -> std::io::Result<Vec<String>> {
        self.tries += 1;
        std::fs::write(&self.path, plan.to_json())?;
        let told = subprocess::one(subprocess::one_plan(&self.path)?)?;
        let mut broken: Vec<String> = told.violations.into_iter().map(|seen| seen.invariant).collect();
        broken.sort();
        broken.dedup();
        Ok(broken)
    }

    fn still_fails(&mut self, plan: &Plan) -> bool {
        self.tries < TRIES_MAX
            && self
                .run(plan)
                .is_ok_and(|broken| broken.iter().any(|invariant| self.wanted.contains(invariant)))
    }
}

/// Removes everything from `plan` that is not needed for `fails` to stay true.
pub(crate) fn cut_down(mut plan: Plan, mut fails: impl FnMut(&Plan) -> bool) -> Plan {
    let mut keep = |plan: &mut Plan, change: &dyn Fn(&mut Plan)| {
        let mut smaller = plan.clone();
        change(&mut smaller);
        let kept = smaller != *plan && fails(&smaller);
        if kept {
            *plan = smaller;
        }
        kept
    };
    // Remove faults, first in large groups and finally one by one.
    let mut piece = plan.faults.len().div_ceil(2);
    while piece > 0 {
        let mut at = 0;
        while at < plan.faults.len() {
            let end = (at + piece).min(plan.faults.len());
            if !keep(&mut plan, &|plan| _ = plan.faults.drain(at..end)) {
                at = end;
            }
        }
        piece /= 2;
    }
    for at in triggers(&plan).into_iter().rev() {
        keep(&mut plan, &|plan| _ = plan.operator.as_mut().map(|script| script.actions.remove(at)));
    }
    // Remove each kind of client, or else all but one client of the kind.
    for kind in CLIENT_KINDS {
        if !keep(&mut plan, &|plan| *kind(&mut plan.crowd) = 0) {
            keep(&mut plan, &|plan| *kind(&mut plan.crowd) = 1.min(*kind(&mut plan.crowd)));
        }
    }
    for switch in CLIENT_SWITCHES {
        keep(&mut plan, &|plan| *switch(&mut plan.crowd) = false);
    }
    // The trimmers' checker assumes small blocks.
    for (name, _) in plan.settings.clone().iter().filter(|(name, _)| name != "stream-node-max-entries") {
        keep(&mut plan, &|plan| plan.settings.retain(|(known, _)| known != name));
    }
    keep(&mut plan, &|plan| plan.halvings = 0);
    keep(&mut plan, &|plan| plan.job_delay_ms_max = 0);
    keep(&mut plan, &|plan| plan.keys_per_shard = 1);
    // End the workload soon after the last fault.
    let last = plan.faults.iter().map(|planned| planned.at_ms + planned.fault.lasts_ms()).max().unwrap_or(0);
    keep(&mut plan, &|plan| plan.work_ms = plan.work_ms.min(last + 100));
    let mut calls = 4096;
    while calls > 0 && keep(&mut plan, &|plan| plan.calls_max = Some(calls)) {
        calls /= 2;
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Fault;

    #[test]
    fn only_what_the_failure_needs_is_left() {
        let mut plan = Scenario::Mixed.plan(3).unwrap();
        plan.faults.clear();
        plan.crowd.does_chores = true;
        plan.set("timeout", 1);
        for at_ms in 0..9 {
            plan.inject(at_ms * 100, Fault::Transfer { shard: at_ms as u32 % 3 });
        }
        let needed = |plan: &Plan| {
            plan.faults.iter().any(|planned| planned.at_ms == 500)
                && plan.crowd.producers > 0
                && plan.calls_max.is_none_or(|most| most >= 100)
        };
        let small = cut_down(plan, needed);
        assert_eq!(small.faults.len(), 1);
        assert_eq!((small.crowd.producers, small.crowd.consumers, small.crowd.readers), (1, 0, 0));
        assert!(!small.crowd.does_chores && small.settings.iter().all(|(name, _)| name != "timeout"));
        assert_eq!(small.calls_max, Some(128));
    }
}
