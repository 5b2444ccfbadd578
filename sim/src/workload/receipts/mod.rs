//! A pipeline of keyed jobs that must take effect exactly once. Each step has several [`consumer`]s, which use XTAKE and
//! XSETTLE. One [`manager`] adds jobs and replays dead letters, and in the end the [`auditor`] checks the [`History`].
//! With AHEAD and RUN, [`buffered`] drives the consumers.

mod auditor;
mod buffered;
mod consumer;
mod manager;
mod protocol;

use std::{cell::RefCell, rc::Rc, time::Duration};

use rand::RngExt;
use tokio::task::spawn_local;

use super::Worker;
use crate::invariants::receipts::{History, STEPS};

/// The group of each step.
const GROUP: &str = "work";
/// How long a client waits for a reply, besides the timeout of a blocking take.
const PATIENCE: Duration = Duration::from_millis(300);

/// What the clients of the pipeline share.
struct Pipeline {
    /// The start of all its keys. The stream of a step is `prefix:step`.
    prefix: String,
    history: RefCell<History>,
}

/// Runs the pipeline, which shares the slot of the first ordinary stream.
pub(super) async fn run(mut manager: Worker, mut consumers: Vec<Worker>) {
    for worker in consumers.iter_mut().chain([&mut manager]) {
        worker.client.patience = PATIENCE;
        worker.client.set_database(worker.stage.crowd.queue_database);
        if worker.client.rng().random_bool(0.4) {
            worker.client.set_plain();
        }
    }
    let has_runs = manager.stage.crowd.takes_ahead;
    let history =
        History { has_runs, lease_ms: manager.client.rng().random_range(60..160), ..History::default() };
    let prefix = format!("{{{}}}:pipeline", manager.stage.keys[0]);
    let pipeline = Rc::new(Pipeline { prefix, history: RefCell::new(history) });
    manager::create(&mut manager, &pipeline).await;
    let start = |(me, step)| {
        let worker = consumer::Consumer::new(me, pipeline.clone(), step);
        if has_runs { spawn_local(buffered::run(worker)) } else { spawn_local(consumer::run(worker)) }
    };
    let consumers: Vec<_> = consumers.into_iter().zip((0..STEPS).cycle()).map(start).collect();
    manager::run(&mut manager, &pipeline).await;
    for consumer in consumers {
        consumer.abort();
    }
    auditor::run(&mut manager, &pipeline).await;
}
