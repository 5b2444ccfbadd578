//! Faults that make peer traffic late instead of losing it.

use super::world::World;
use crate::late_replies::{Read, Schedule};
use anyhow::Result;
use rand::{Rng, rngs::StdRng};
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;
use weir_checker::history::Recorder;
use weir_harness::gate::Gates;
use weir_harness::process::name;

const TRIALS: usize = 2;

/// Holds and releases the traffic of one leader after another.
pub(super) async fn hold_links(world: &mut World, recorder: &Recorder, rng: &mut StdRng) -> Result<String> {
    let gates = world.gate_links().await?;
    let mut victims = Vec::new();
    for _ in 0..rng.random_range(2..=3) {
        let leader = world.leader(rng.random_range(0..64)).await?;
        let pauses = rng.random_bool(0.7);
        hold_around(leader, pauses, &gates, world, recorder, rng).await?;
        victims.push(name(leader) + if pauses { " paused" } else { "" });
        sleep(millis(100..400, rng)).await;
    }
    Ok(victims.join(", "))
}

/// Holds the traffic to or from `victim` and on random other connections, pauses it or waits, and releases the traffic in
/// parts.
pub(super) async fn hold_around(
    victim: usize,
    pauses: bool,
    gates: &Gates,
    world: &mut World,
    recorder: &Recorder,
    rng: &mut StdRng,
) -> Result<()> {
    match rng.random_range(0..5) {
        0 => gates.hold_randomly(0.5, rng),
        1 => gates.hold(move |direction| direction.from == victim),
        _ => gates.hold(move |direction| direction.to == victim),
    }
    if rng.random_bool(0.3) {
        gates.hold_randomly(0.2, rng);
    }
    sleep(millis(0..150, rng)).await;
    // Replies alone tell a node nothing about later terms.
    let only_replies = rng.random_bool(0.5);
    let oldest = gates.backlog(|direction| direction.is_reply || !only_replies);
    if pauses {
        world.cluster.pause(victim)?;
        let from = recorder.now();
        sleep(millis(100..1_200, rng)).await;
        recorder.record_outage(victim, from, recorder.now());
        world.cluster.resume(victim)?;
    } else {
        sleep(millis(100..1_200, rng)).await;
    }
    oldest.release_randomly(millis(100..400, rng), rng).await;
    for _ in 0..rng.random_range(0..3) {
        sleep(millis(0..100, rng)).await;
        gates.backlog(|_| true).release_randomly(millis(20..200, rng), rng).await;
    }
    gates.open();
    // Healing closes the proxies' connections, so the rest needs time to arrive.
    sleep(Duration::from_millis(50)).await;
    Ok(())
}

/// Runs the schedule of [`crate::late_replies`] with random timing. Porcupine judges its calls.
pub(super) async fn late_replies(world: &mut World, rng: &mut StdRng) -> Result<String> {
    let gates = world.gate_links().await?;
    let (mut conclusive, mut is_patient) = (0, false);
    for _ in 0..TRIALS {
        let read = Read::ALL[rng.random_range(0..Read::ALL.len())];
        let schedule =
            Schedule { read, pause_after: millis(60..120, rng), gap: millis(5..20, rng), is_patient };
        let tag = format!("late:{}", rng.random::<u32>());
        let trial = schedule.run(&mut world.cluster, &gates, &world.calls, &tag).await?;
        conclusive += usize::from(trial.is_conclusive());
        is_patient = !trial.is_conclusive();
    }
    Ok(format!("{conclusive} of {TRIALS} conclusive"))
}

fn millis(range: Range<u64>, rng: &mut StdRng) -> Duration {
    Duration::from_millis(rng.random_range(range))
}
