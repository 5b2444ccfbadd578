//! Runs a few of the clients of `all_features` against whichever cluster is the primary.
//!
//! They are there for the state that they create. Their own checks assume one cluster that loses nothing, so the
//! results are ignored, and a new crowd with new keys takes over after each loss of data.

use std::{cell::Cell, rc::Rc, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::task::LocalSet;

use super::Pair;
use crate::workload::{Crowd, Phase, Stage, Worker, client::ErrorReply, keyed, keys_of_every_shard};

/// Returns the stage of each crowd when the work is over.
pub(super) async fn run(pair: Rc<Pair>, draw_crowd: fn(&mut StdRng) -> Crowd) -> Vec<Stage> {
    let (mut rng, mut stages) = (StdRng::seed_from_u64(pair.seed ^ 35), Vec::new());
    while pair.is_working() {
        let stage = new_stage(&pair, stages.len(), draw_crowd(&mut rng), rng.random());
        stages.push(stage.clone());
        // Dropping the set also ends the tasks that the clients have spawned.
        let clients = LocalSet::new();
        clients.spawn_local(async move {
            stage.prepare().await;
            stage.start();
        });
        clients.run_until(pair.data_lost.notified()).await;
    }
    stages
}

/// The primary keeps changing while it has recurring timers.
pub(super) async fn cancel_series(pair: &Pair, stages: Vec<Stage>) -> Result<(), ErrorReply> {
    for stage in stages.iter().filter(|stage| stage.crowd.keyed_workers > 0) {
        keyed::cancel_series(Worker::new(stage, 0)).await?;
        pair.count("keyed queues");
    }
    Ok(())
}

fn new_stage(pair: &Pair, number: usize, crowd: Crowd, seed: u64) -> Stage {
    let primary = &pair.regions[1 - pair.standby()];
    let keys = |prefix: &str| keys_of_every_shard(&format!("{prefix}{number}-"), 2, 1);
    Stage {
        phase: Rc::new(Cell::new(Phase::Work)),
        recorder: pair.recorder.clone(),
        trace: pair.trace.clone(),
        grid: pair.grid.clone(),
        nodes: primary.nodes.clone(),
        primary_name: Some(pair.primary_name.subscribe()),
        keys: keys("s"),
        scratch: keys("x"),
        surface: if crowd.surface > 0 { keys("u") } else { Vec::new() },
        timed: keys("e"),
        collections: keys("q"),
        leases: Vec::new(),
        setting_changes: Rc::default(),
        crowd,
        shards: primary.shards,
        replicas: primary.nodes.len(),
        all_replicas_return: false,
        has_short_timeouts: false,
        conditions: None,
        limits_replies: false,
        write_time: Duration::ZERO,
        patience_max: Duration::from_secs(1),
        reports: Rc::default(),
        calls_max: None,
        repeat_plainly: false,
        cuts: Rc::default(),
        seed,
    }
}
