//! What the operator does during a run. Each operation arms faults at its own steps.

mod builder;
mod join;
mod remove;
mod replace;
mod reshard;
mod stale_copy;
mod zone_loss;

use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use weir_cluster::level::Level;

use self::builder::Builder;
pub(super) use self::{
    join::{join_slowly, join_with_short_timeouts},
    remove::move_full_replicas,
    reshard::{lose_power_in_unsynced_handover, move_slots_slowly},
};
use super::{
    hazard::Hazard::{
        Crash, DeferredSyncs, FirstLevel, FullDisk, LostNode, Membership, Migration, OlderLevel, Operator,
        SilentToClients, StepFault, TimedFault, Traffic,
    },
    part::{Part, Terms},
    plan::Plan,
};
use crate::{cluster::membership::Step, operator::script::Action};

/// The first format level that has ordering keys and rates.
const KEYED_LEVEL: u32 = 7;

pub(super) type Operation = Part<Steps>;

pub(super) struct Steps(fn(&mut Builder));

const fn operation(weight: u32, add: fn(&mut Builder)) -> Operation {
    Part::new(Steps(add))
        .weight(weight)
        .brings(&[Operator, StepFault, Crash, SilentToClients])
        .excludes(&[LostNode, FullDisk])
}

/// A run has one of these at most. With deferred syncs, only those are safe that keep three working replicas.
const fn membership(weight: u32, add: fn(&mut Builder)) -> Operation {
    operation(weight, add).brings(&[Membership]).excludes(&[Membership, DeferredSyncs])
}

const fn migration(weight: u32, add: fn(&mut Builder)) -> Operation {
    operation(weight, add).brings(&[Migration]).excludes(&[Migration])
}

pub(super) static ALL: &[&Operation] = &[
    &MOVE_SLOTS,
    &RESHARD,
    &GROW_ONE,
    &GROW_THREE,
    &ADD_NODE,
    &EXCHANGE_NODE,
    &REMOVE_LIVE,
    &REMOVE_DEAD,
    &AUTO_REPAIR,
    &LEAVE_AND_RETURN,
    &LEAVE_AND_RETURN_UNSEEN,
    &EXCHANGE_PEERS,
    &REPLACE,
    &STALE_COPY,
    &ZONE_LOSS,
    &UPGRADE,
    &INTERRUPT_RESTORES,
];

pub(super) static MOVE_SLOTS: Operation = migration(6, reshard::move_slots).shards(2..=2);
pub(super) static RESHARD: Operation = migration(4, reshard::change_shards);

pub(super) static GROW_ONE: Operation = membership(3, join::grow).nodes(1..=1);
pub(super) static GROW_THREE: Operation = membership(2, join::grow).nodes(3..=3).bears(&[DeferredSyncs]);
pub(super) static ADD_NODE: Operation = membership(1, join::add_one).nodes(3..=8).shards(2..=3);
pub(super) static EXCHANGE_NODE: Operation = membership(1, join::exchange).nodes(3..=8);

pub(super) static REMOVE_LIVE: Operation = membership(1, remove::alive).nodes(4..=9).bears(&[DeferredSyncs]);
pub(super) static REMOVE_DEAD: Operation = membership(1, remove::dead).nodes(4..=9);
pub(super) static AUTO_REPAIR: Operation = membership(2, remove::repair).nodes(4..=9);
pub(super) static LEAVE_AND_RETURN: Operation =
    membership(1, remove::leave_and_return).nodes(4..=4).bears(&[DeferredSyncs]);
/// A second shard could have no live node to move to.
static LEAVE_AND_RETURN_UNSEEN: Operation =
    membership(2, remove::leave_and_return_unseen).nodes(4..=4).shards(1..=1).excludes(&[Migration]);
pub(super) static EXCHANGE_PEERS: Operation = membership(1, remove::while_one_is_down).nodes(3..=3);

pub(super) static REPLACE: Operation = membership(3, replace::add).nodes(3..=9);

/// The fence needs evidence, which another fault could withhold.
pub(super) static STALE_COPY: Operation =
    membership(6, stale_copy::add).nodes(3..=3).excludes(&[TimedFault, StepFault]);

/// Every shard must serve soon after the loss, which another fault could prevent.
pub(super) static ZONE_LOSS: Operation =
    membership(1, zone_loss::add).nodes(3..=5).excludes(&[TimedFault, StepFault]);

/// Starts at an older format level at which a keyed queue can run, and finalizes the upgrade under load.
pub(super) static UPGRADE: Operation = operation(3, |script| {
    script.script().layout.level = Some(script.rng.random_range(KEYED_LEVEL..Level::NEWEST.0));
    script.finalize();
})
.brings(&[OlderLevel])
.excludes(&[OlderLevel]);

pub(super) static INTERRUPT_RESTORES: Operation = operation(1, |script| {
    script.plan.crowd.restorers = 1;
    for _ in 0..2 {
        script.arm(&[Step::LoadOpened, Step::LoadStaged, Step::LoadStaged, Step::LoadMerged]);
    }
    script.sleep(800..1200);
})
.brings(&[Traffic])
.excludes(&[FirstLevel]);

/// Bootstraps at format level 1, and finalizes the upgrade before any other operation.
pub(super) fn upgrade_from_first_level(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = Builder::new(plan, rng, false);
    script.script().layout.first_level = true;
    script.finalize();
    script.push(Action::Converge);
}

/// Adds the operations in a random order. One often starts before the previous one has ended.
pub(super) fn add(chosen: &[&Operation], plan: &mut Plan, terms: &Terms, rng: &mut StdRng) {
    if chosen.is_empty() {
        return;
    }
    let mut order = chosen.to_vec();
    order.shuffle(rng);
    let mut script = Builder::new(plan, rng, terms.has(DeferredSyncs));
    for Part { content: Steps(add), .. } in order {
        if script.chance(0.7) {
            script.script().actions.pop_if(|action| *action == Action::Converge && !terms.has(FirstLevel));
        }
        add(&mut script);
        script.converge();
    }
}
