//! Slots move and shards come and go, with faults at each step of a migration.

use rand::{RngExt, rngs::StdRng};
use weir_admin::{MoveOptions, Operation};
use weir_stream::Database;

use super::builder::{Builder, FAULT_MS_MAX};
use crate::{
    cluster::membership::Step,
    faults::trigger::{Effect, Target, Trigger},
    operator::script::Action,
    scenarios::{plan::Plan, scale::logarithmic},
    workload::keys_of_every_shard,
    world::{Loss, pick},
};

/// The handover is the most delicate part, so its steps count more.
const MIGRATION: &[Step] = &[
    Step::Offered,
    Step::Staging,
    Step::Frozen,
    Step::Frozen,
    Step::Frozen,
    Step::Activated,
    Step::Activated,
    Step::Activated,
    Step::MigrationEnded,
    Step::Closed,
];

/// Moves the slot of the first stream and its queues, or half of all slots.
pub(super) fn move_slots(script: &mut Builder) {
    let options = prepare(script);
    start_move(script, options);
}

/// Adds a shard, or merges all into one.
pub(super) fn change_shards(script: &mut Builder) {
    let shards = if script.plan.shards > 1 && script.chance(0.5) { 1 } else { script.plan.shards + 1 };
    if shards > script.plan.shards && script.chance(0.3) {
        script.arm(&[Step::ShardAdded]);
    }
    let options = prepare(script);
    script.push(Action::Command(Operation::Reshard { shards, replicas: None, options }));
    if script.chance(0.25) {
        let step = *pick(script.rng, &[Step::Offered, Step::Staging, Step::Frozen]);
        script.push(Action::Await(step));
        script.push(Action::Command(Operation::CancelMigrations { task: None }));
    }
}

/// All nodes lose power during a handover. That may lose recent writes, so there are none, but it must not lose older ones.
pub(in crate::scenarios) fn lose_power_in_unsynced_handover(plan: &mut Plan, rng: &mut StdRng) {
    plan.set("durability", "everysec");
    plan.set("checksum-interval-ms", 0);
    (plan.crowd.readers, plan.crowd.queue_database) = (2, 0);
    let script = &mut Builder::new(plan, rng, true);
    script.sleep(1200..2200);
    let step = *pick(script.rng, &[Step::Frozen, Step::Activated, Step::MigrationEnded, Step::Closed]);
    lose_power_at(step, script);
    start_move(script, MoveOptions::default());
    script.converge();
}

/// Moves slots, with handovers that outlast the time for which commands wait. The first two meet only a slow network.
pub(in crate::scenarios) fn move_slots_slowly(plan: &mut Plan, rng: &mut StdRng) {
    let script = &mut Builder::new(plan, rng, false);
    for to in [1, 0] {
        script.slow_down(0.8);
        let options = MoveOptions { accept_crossslot_errors: true, ..MoveOptions::default() };
        script.push(Action::Command(Operation::MoveSlots { slots: vec![(0, 0)], to: Some(to), options }));
        script.converge();
    }
    let (effect, ms) =
        (Effect::Partition(Loss::draw(script.rng)), script.rng.random_range(500..FAULT_MS_MAX));
    let target = *pick(script.rng, &[Target::Subject, Target::MetaLeader, Target::Leader]);
    script.push(Action::Arm(Trigger { step: Step::Frozen, meta: false, target, effect, ms }));
    script.slow_down(0.6);
    move_slots(script);
    script.converge();
}

fn lose_power_at(step: Step, script: &mut Builder) {
    let effect = Effect::PowerLossOfAll;
    script.push(Action::Arm(Trigger { step, meta: false, target: Target::Leader, effect, ms: 300 }));
}

/// The cluster must have two shards.
fn start_move(script: &mut Builder, options: MoveOptions) {
    let database = Database::new(script.plan.crowd.queue_database).unwrap_or(Database::ZERO);
    let slot = database.slot_of(keys_of_every_shard("s", 2, 1)[0].as_bytes()).0;
    let half = slot / 8192;
    let slots = if script.chance(0.5) { (slot, slot) } else { (half * 8192, half * 8192 + 8191) };
    script.push(Action::Command(Operation::MoveSlots {
        slots: vec![slots],
        to: Some((1 - half).into()),
        options,
    }));
}

/// Arms the faults, and draws the options.
fn prepare(script: &mut Builder) -> MoveOptions {
    if !script.defers_syncs() && script.chance(0.35) {
        // The source restarts with frozen slots, and cannot yet learn that the destination has them.
        lose_power_at(Step::Activated, script);
    }
    script.arm(MIGRATION);
    script.arm(MIGRATION);
    if script.chance(0.3) {
        script.arm(&[Step::Aborted]);
    }
    // A rate limit makes the copy take several steps.
    let has_large_values = script.plan.crowd.writes_bulk || script.plan.crowd.record_workers > 0;
    let slow_rate = if has_large_values { 1_000_000 } else { logarithmic(script.rng, 30_000..=300_000) };
    let rate = if script.chance(0.4) { slow_rate } else { 0 };
    MoveOptions { rate, accept_crossslot_errors: true, task: None }
}
