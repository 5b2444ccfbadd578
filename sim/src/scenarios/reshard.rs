//! Slots move and shards come and go under a mixed workload, with faults at each step of a migration.

use rand::{Rng, rngs::StdRng};
use weir_admin::{MoveOptions, Operation};
use weir_stream::key_slot;

use super::{builder::Builder, plan::Plan};
use crate::{
    cluster::membership::Step,
    faults::trigger::{Effect, Target, Trigger},
    operator::script::Action,
    workload::keys_of_every_shard,
    world::pick,
};

/// The handover is the most delicate part, so its steps count more.
pub(super) const MIGRATION: &[Step] = &[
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

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let nodes = *pick(rng, &[3, 3, 3, 4]);
    let mut script = Builder::new(plan, rng, nodes);
    if script.chance(0.1) {
        return lose_power_with_deferred_syncs(&mut script);
    }
    let crowd = &mut script.plan.crowd;
    (crowd.pause_ms_max, crowd.plain) = (150, script.rng.random_bool(0.4));
    crowd.pipeliners = 3;
    match script.rng.random_range(0..5u32) {
        0 => crowd.surface = 2,
        1 => crowd.collections = 2,
        2 => crowd.timed = 2,
        3 => (crowd.scratchers, crowd.deduplicators) = (1, 1),
        _ => crowd.takers = 1,
    }
    if script.chance(0.2) {
        // The source restarts with frozen slots, and cannot yet learn that the destination has them.
        let (step, effect) = (Step::Activated, Effect::PowerLossOfAll);
        script.push(Action::Arm(Trigger { step, meta: false, target: Target::Leader, effect, ms: 300 }));
    }
    if script.chance(0.4) {
        move_slots(&mut script);
        return script.push(Action::Converge);
    }
    let shards = if script.plan.shards == 2 && script.chance(0.5) { 1 } else { script.plan.shards + 1 };
    if shards > script.plan.shards && script.chance(0.3) {
        script.arm(&[Step::ShardAdded]);
    }
    let options = prepare(&mut script);
    script.push(Action::Command(Operation::Reshard { shards, replicas: None, options }));
    if script.chance(0.25) {
        let step = *pick(script.rng, &[Step::Offered, Step::Staging, Step::Frozen]);
        script.push(Action::Await(step));
        script.push(Action::Command(Operation::CancelMigrations { task: None }));
    }
    script.push(Action::Converge);
}

/// All nodes lose power during a handover. That may lose recent writes, so there are none, but it must not lose older ones.
fn lose_power_with_deferred_syncs(script: &mut Builder) {
    script.plan.set("durability", "everysec");
    script.plan.set("checksum-interval-ms", 0);
    let crowd = &mut script.plan.crowd;
    (crowd.producers, crowd.repeaters, crowd.consumers, crowd.waiters) = (0, 0, 0, 0);
    script.sleep(1200..2200);
    let step = *pick(script.rng, &[Step::Frozen, Step::Activated, Step::MigrationEnded, Step::Closed]);
    let effect = Effect::PowerLossOfAll;
    script.push(Action::Arm(Trigger { step, meta: false, target: Target::Leader, effect, ms: 200 }));
    start_move(script, MoveOptions::default());
    script.push(Action::Converge);
}

/// Starts a migration, with faults at its steps.
pub(super) fn move_slots(script: &mut Builder) {
    let options = prepare(script);
    start_move(script, options);
}

/// Starts to move the slot of the first stream, or half of all slots.
fn start_move(script: &mut Builder, options: MoveOptions) {
    start_move_of(script, key_slot(keys_of_every_shard("s", 2, 1)[0].as_bytes()).0, options);
}

/// Starts to move `slot`, alone or with all other slots of its shard.
pub(super) fn start_move_of(script: &mut Builder, slot: u16, options: MoveOptions) {
    script.plan.shards = 2;
    let half = slot / 8192;
    let slots = if script.chance(0.5) { (slot, slot) } else { (half * 8192, half * 8192 + 8191) };
    script.push(Action::Command(Operation::MoveSlots {
        slots: vec![slots],
        to: Some((1 - half).into()),
        options,
    }));
}

/// Arms the faults.
fn prepare(script: &mut Builder) -> MoveOptions {
    script.arm(MIGRATION);
    script.arm(MIGRATION);
    if script.chance(0.3) {
        script.arm(&[Step::Aborted]);
    }
    options(script)
}

/// A rate limit makes the copy take several steps.
pub(super) fn options(script: &mut Builder) -> MoveOptions {
    let rate = if script.chance(0.4) { 30_000 } else { 0 };
    MoveOptions { rate, accept_crossslot_errors: true, task: None }
}
