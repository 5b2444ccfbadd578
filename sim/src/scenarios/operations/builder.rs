//! Builds the operator's script.

use rand::{RngExt, rngs::StdRng};
use weir_admin::Operation;

use crate::{
    cluster::membership::Step,
    faults::{
        Crash, Fault,
        trigger::{Effect, Target, Trigger},
    },
    operator::script::{Action, Script},
    scenarios::plan::Plan,
    world::{Loss, pick},
};

/// The steps of a node that enters the cluster.
pub(super) const ENTER: &[Step] = &[Step::Starting, Step::Admitted];
/// The steps of a group that gains a replica. The joint configuration is the most delicate, so it counts twice.
pub(super) const GROW: &[Step] = &[
    Step::Planned,
    Step::LearnerAdded,
    Step::Snapshot,
    Step::Joint,
    Step::Joint,
    Step::Promoted,
    Step::Settled,
];
/// The steps of a group that gives up a running replica.
pub(super) const SHRINK: &[Step] = &[Step::Joint, Step::Transferred, Step::Settled, Step::ReplicaDeleted];

/// The longest duration of a fault at a step.
pub(super) const FAULT_MS_MAX: u64 = 2800;
/// Most such faults last at most this long.
const USUAL_FAULT_MS_MAX: u64 = 1200;

pub(super) struct Builder<'a> {
    pub(super) plan: &'a mut Plan,
    pub(super) rng: &'a mut StdRng,
    /// With deferred syncs: how many more power losses cannot lose an acknowledged write.
    power_losses_left: Option<u32>,
}

impl<'a> Builder<'a> {
    /// Lets the clients work for a moment before the next action.
    pub(super) fn new(plan: &'a mut Plan, rng: &'a mut StdRng, defers_syncs: bool) -> Self {
        let mut builder = Self { plan, rng, power_losses_left: defers_syncs.then_some(1) };
        builder.sleep(300..1200);
        builder
    }

    pub(super) fn script(&mut self) -> &mut Script {
        self.plan.operator.get_or_insert_default()
    }

    pub(super) fn push(&mut self, action: Action) {
        self.script().actions.push(action);
    }

    pub(super) fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    /// Whether a power loss of all nodes would lose acknowledged writes.
    pub(super) fn defers_syncs(&self) -> bool {
        self.power_losses_left.is_some()
    }

    pub(super) fn sleep(&mut self, ms: std::ops::Range<u64>) {
        let ms = self.rng.random_range(ms);
        self.push(Action::Sleep(ms));
    }

    pub(super) fn founder(&mut self) -> usize {
        self.rng.random_range(0..self.plan.nodes)
    }

    /// Adds a machine that is not a member.
    pub(super) fn spare(&mut self) -> usize {
        self.script().layout.spares += 1;
        self.plan.nodes + self.script().layout.spares - 1
    }

    /// Waits for the end of all faults and changes so far.
    pub(super) fn converge(&mut self) {
        if self.script().actions.last() != Some(&Action::Converge) {
            self.push(Action::Converge);
        }
    }

    pub(super) fn finalize(&mut self) {
        self.arm(&[Step::Finalizing]);
        self.slow_down(0.3);
        self.push(Action::Command(Operation::Finalize { without: Vec::new() }));
    }

    /// Arms a crash or a partition at one of `steps`.
    pub(super) fn arm(&mut self, steps: &[Step]) {
        let step = *pick(self.rng, steps);
        let meta = match step {
            Step::Finalizing | Step::Starting | Step::Admitted => true,
            Step::Snapshot | Step::ReplicaDeleted => false,
            _ if step.moves_data() => false,
            _ => self.chance(0.3),
        };
        let target = match self.rng.random_range(0..8u32) {
            0 => Target::Follower,
            1 => Target::MetaLeader,
            // The source's leader, and the destination's as the subject, are equally likely.
            5 if step.moves_data() => Target::Subject,
            2..6 if !matches!(step, Step::Starting | Step::Admitted | Step::ReplicaDeleted) => Target::Leader,
            _ => Target::Subject,
        };
        let ms_max = if self.chance(0.15) { FAULT_MS_MAX } else { USUAL_FAULT_MS_MAX };
        let trigger =
            Trigger { step, meta, target, effect: self.effect(), ms: self.rng.random_range(50..ms_max) };
        self.push(Action::Arm(trigger));
    }

    /// Delays messages, and lets timeouts expire early, each with this `probability`.
    pub(super) fn slow_down(&mut self, probability: f64) {
        if self.chance(probability) {
            let delay_ms_max = self.rng.random_range(20..100);
            self.push(Action::Inject(Fault::Delay { delay_ms_max, ms: FAULT_MS_MAX }));
        }
        if self.chance(probability) {
            let seed = self.rng.random();
            self.push(Action::Inject(Fault::ShortTimeouts { seed, percent: 100, ms: FAULT_MS_MAX }));
        }
    }

    fn effect(&mut self) -> Effect {
        if self.power_losses_left == Some(1) && self.chance(0.6) {
            self.power_losses_left = Some(0);
            return Effect::Crash(Crash::Power);
        }
        let changes = self.rng.random_range(0..24);
        let kinds = if self.power_losses_left.is_some() { 7 } else { 11 };
        match self.rng.random_range(0..kinds) {
            0..4 if self.chance(0.35) => Effect::Hold { seed: self.rng.random() },
            0 | 1 => Effect::Partition(Loss::Lost),
            2 => Effect::Partition(Loss::Held),
            3 => Effect::Deaf,
            4 | 5 => Effect::Crash(Crash::Kill),
            6 => Effect::Crash(Crash::KillAtChange(changes)),
            7 => Effect::Crash(Crash::Power),
            8 | 9 => Effect::Crash(Crash::PowerAtChange(changes)),
            _ => Effect::PowerLossOfAll,
        }
    }

    /// Adds a node and returns its machine.
    pub(super) fn join(&mut self) -> usize {
        if self.chance(0.5) {
            self.arm(ENTER);
        }
        let machine = self.spare();
        self.push(Action::Join(machine));
        machine
    }

    pub(super) fn stop(&mut self, machine: usize) {
        let power = self.chance(0.4);
        self.push(Action::Stop { machine, power });
    }

    /// Runs an operation to its end, with faults at two of its steps.
    pub(super) fn operate(&mut self, operation: Operation) {
        self.arm(GROW);
        self.arm(SHRINK);
        self.slow_down(0.15);
        self.push(Action::Command(operation));
        self.push(Action::Converge);
    }

    /// Starts an operation and continues in the middle of it.
    pub(super) fn begin(&mut self, operation: Operation) {
        let step = *pick(self.rng, &[Step::LearnerAdded, Step::Joint, Step::Promoted]);
        self.arm(&[step]);
        self.push(Action::Command(operation));
        self.push(Action::Await(step));
    }

    /// Replaces the stopped node on `old`, with faults at its admission and while it receives its replicas.
    pub(super) fn replace(&mut self, old: usize, new: usize) {
        self.arm(ENTER);
        self.arm(GROW);
        let join = new >= self.plan.nodes || self.chance(0.5);
        self.slow_down(0.4);
        self.push(Action::Replace { old, new, join });
    }
}

/// The name of the node that first runs on `machine`.
pub(super) fn name(machine: usize) -> String {
    format!("n{}", machine + 1)
}
