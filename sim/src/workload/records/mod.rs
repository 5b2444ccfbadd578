//! A queue whose jobs have records. A [`producer`] submits them, several [`consumer`]s run them, and a [`manager`]
//! cancels, deletes and replays them. In the end, the [`auditor`] checks their history.

mod auditor;
mod consumer;
mod manager;
mod producer;
mod protocol;
mod queue;

use std::rc::Rc;

use futures_util::future::join;
use rand::RngExt;
use tokio::task::spawn_local;

use self::queue::{PATIENCE, Queue};
use super::Worker;

/// Runs the queue, which shares the slot of the first ordinary stream.
pub(super) async fn run(mut manager: Worker, mut producer: Worker, mut consumers: Vec<Worker>) {
    for worker in consumers.iter_mut().chain([&mut manager, &mut producer]) {
        worker.client.patience = PATIENCE;
        worker.client.set_database(worker.stage.crowd.queue_database);
        if worker.client.rng().random_bool(0.3) {
            worker.client.set_plain();
        }
    }
    let queue =
        Rc::new(Queue::new(&manager.stage.keys[0], manager.stage.limits_replies, manager.client.rng()));
    manager::create(&mut manager, &queue).await;
    let tasks = Vec::from_iter(consumers.into_iter().map(|me| spawn_local(consumer::run(me, queue.clone()))));
    join(manager::run(&mut manager, &queue), producer::run(&mut producer, &queue)).await;
    let stored = auditor::drain(&mut manager, &queue).await;
    for task in tasks {
        task.abort();
    }
    if let Some(stored) = stored {
        auditor::check(&manager, &queue, stored);
    }
}
