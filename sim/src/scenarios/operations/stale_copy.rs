//! A node starts from an old copy of its directory, must fence itself, and is rebuilt with `--replace`.

use rand::RngExt;

use super::builder::{Builder, GROW};
use crate::{
    cluster::membership::Step,
    faults::{Cut, Fault, Who},
    operator::script::Action,
    world::{Loss, sickness::Sickness},
};

pub(super) fn add(script: &mut Builder) {
    let stale = script.founder();
    let witness = (stale + script.rng.random_range(1..3)) % 3;
    let behind = 3 - stale - witness;

    if script.chance(0.2) {
        return restore_without_calls(stale, script);
    }
    if script.chance(0.2) {
        return restore_before_the_witness_calls(stale, witness, behind, script);
    }
    let cold = script.chance(0.3);
    if cold {
        script.stop(stale);
    }
    script.push(Action::Backup(stale));
    if cold {
        script.push(Action::Start(stale));
        script.push(Action::Converge);
    }
    // After the restore, only the witness has the writes that follow.
    script.stop(behind);
    script.push(Action::Write);
    // A follower learns of its leader's progress on disk within a second.
    let must_fence = script.chance(0.7);
    script.sleep(if must_fence { 1000..1200 } else { 0..300 });
    script.stop(stale);
    // Often long enough for the witness to step down.
    script.sleep(0..1200);
    let replace = script.chance(0.3);
    script.push(Action::Restore { machine: stale, replace, must_fence, needs_leader: false });

    if script.chance(0.7) {
        // The other two would be a majority without those writes.
        script.stop(witness);
        script.push(Action::Stop { machine: stale, power: true });
        script.push(Action::Start(stale));
        script.push(Action::Start(behind));
        script.sleep(800..1500);
        script.push(Action::Start(witness));
    } else {
        script.push(Action::Start(behind));
    }
    if replace {
        script.arm(&[Step::Admitted]);
        script.arm(GROW);
    } else {
        script.stop(stale);
        script.replace(stale, stale);
    }
    script.push(Action::Converge);
}

/// The restored node cannot ask its peers about its past, so its leader is the first to notice the lost entries.
fn restore_without_calls(stale: usize, script: &mut Builder) {
    script.push(Action::Backup(stale));
    script.push(Action::Write);
    script.sleep(50..100);
    let sickness = Sickness::CannotCall { refused: true };
    script.push(Action::Inject(Fault::Sick { who: Who::Node(stale), sickness, ms: 1500 }));
    script.stop(stale);
    script.push(Action::Restore { machine: stale, replace: false, must_fence: false, needs_leader: true });
    script.stop(stale);
    script.replace(stale, stale);
    script.push(Action::Converge);
}

/// The restored node reaches only the peer that also lacks the writes. The witness can call, but does so late.
fn restore_before_the_witness_calls(stale: usize, witness: usize, behind: usize, script: &mut Builder) {
    /// Long enough for the start of the node that is behind.
    const RESTORE_AFTER_MS: u64 = 1800;
    script.push(Action::Backup(stale));
    script.stop(behind);
    script.push(Action::Write);
    script.sleep(1000..1200);
    script.stop(stale);
    let (who, ms) = (Who::Node(witness), RESTORE_AFTER_MS + script.rng.random_range(0..400));
    let sickness = Sickness::CannotBeCalled { refused: true };
    script.push(Action::Inject(Fault::Sick { who, sickness, ms: ms + 1500 }));
    script.push(Action::Inject(Fault::Cut { cut: Cut::FromNodes(who), how: Loss::Lost, ms }));
    script.push(Action::Start(behind));
    script.push(Action::Sleep(RESTORE_AFTER_MS));
    script.push(Action::Restore { machine: stale, replace: false, must_fence: true, needs_leader: false });
    script.stop(stale);
    script.replace(stale, stale);
    script.push(Action::Converge);
}
