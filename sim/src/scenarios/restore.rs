//! Backups are restored into a running cluster, with faults at each step of a load and sometimes a migration.

use rand::rngs::StdRng;

use super::{builder::Builder, plan::Plan, reshard};
use crate::{cluster::membership::Step, operator::script::Action};

pub(super) const LOAD: &[Step] = &[Step::LoadOpened, Step::LoadStaged, Step::LoadStaged, Step::LoadMerged];

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = Builder::new(plan, rng, 3);
    script.plan.crowd.restorers = 1;
    script.arm(LOAD);
    script.arm(LOAD);
    if script.chance(0.3) {
        reshard::move_slots(&mut script);
    }
    script.sleep(800..1200);
    script.push(Action::Converge);
}
