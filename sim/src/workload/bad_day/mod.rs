//! A queue whose handlers fail for a while, on nodes with little memory and disk.
//!
//! The [`manager`] goes through the day, and [`consumer`]s run the handlers. Other clients share the nodes: a healthy
//! [`neighbor`] queue, and in some runs the [`ballast`], which keeps the nodes full until the queue has drained.

mod ballast;
mod consumer;
mod manager;
mod neighbor;
mod protocol;
mod spec;

use std::{cell::Cell, rc::Rc, time::Duration};

use rand::RngExt;
use tokio::task::spawn_local;
use weir_resp::{ErrorKind, Value};

pub(crate) use self::spec::{BadDay, Shortage};
use super::{
    Worker, command,
    replies::{conclude, unexpected},
};

pub(super) const GROUP: &str = "work";
const LEASE_MS: u64 = 400;
/// How long a client waits for a reply, including the timeout of a blocking take.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
/// A leader may learn this much later that the last writes have filled its followers, and would accept a probe until then.
pub(super) const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(250);

/// What the clients of the queue share.
struct Queue {
    day: BadDay,
    key: String,
    handlers_fail: Cell<bool>,
    /// The ballast has got `OOM`.
    was_full: Cell<bool>,
    is_drained: Cell<bool>,
}

/// Runs the queue, which shares the slot of the first ordinary stream. It returns only if the queue drains.
pub(super) async fn run(mut clients: [Worker; 5], day: BadDay) {
    for me in &mut clients {
        me.client.patience = PATIENCE;
        if me.client.rng().random_bool(0.3) {
            me.client.set_plain();
        }
    }
    let [mut me, mut neighbor, ballast, consumers @ ..] = clients;
    let queue = Rc::new(Queue {
        day,
        key: format!("{{{}}}:troubled", me.stage.keys[0]),
        handlers_fail: Cell::new(false),
        was_full: Cell::new(false),
        is_drained: Cell::new(false),
    });
    manager::report(&me, "the queues have no backlog yet");
    neighbor::create(&mut neighbor).await;
    let mut manager = manager::Manager::with_backlog(&mut me, &queue).await;
    let ballast = spawn_local(ballast::run(ballast, queue.clone()));
    let mut tasks = vec![spawn_local(neighbor::run(neighbor))];
    if day.fills_first {
        manager.wait_until_full().await;
    }
    tasks.extend(consumers.map(|me| spawn_local(consumer::run(me, queue.clone()))));
    manager.fail().await;
    manager.drain().await;
    queue.is_drained.set(true);
    tasks.iter().for_each(|task| task.abort());
    manager::report(&me, "writes get OOM although the queue has drained and the ballast is deleted");
    if ballast.await.is_ok() {
        me.stage.reports.borrow_mut().bad_day = None;
    }
}

/// Makes one attempt at a command without long arguments.
pub(super) async fn attempt(me: &mut Worker, key: &str, line: &str) -> Option<Value> {
    let fate = me.client.attempt(key, &command(line)).await;
    conclude(me, line, fate).await
}

/// Repeats a command until it has taken effect.
pub(super) async fn insist(me: &mut Worker, key: &str, line: &str) {
    match me.client.insist(key, &command(line)).await {
        Err(error) if error.kind() != ErrorKind::GroupExists => unexpected(me, line, &error),
        _ => me.stage.trace.line(&me.name, line),
    }
}

/// Creates a queue as the libraries do, with further `options` in its policy.
pub(super) async fn create_queue(me: &mut Worker, key: &str, options: &str) {
    insist(me, key, &format!("XGROUP CREATE {key} {GROUP} 0 MKSTREAM")).await;
    insist(me, key, &format!("XCFGSET {key} RETAIN-UNACKED yes")).await;
    insist(me, key, &format!("XGROUP POLICY {key} {GROUP} ACKWAIT {LEASE_MS} {options}")).await;
}

/// Makes one attempt to take up to `count` jobs.
async fn take(me: &mut Worker, key: &str, count: usize) -> Option<Vec<protocol::Attempt>> {
    let line = format!("XTAKE {key} {GROUP} {} COUNT {count} BLOCK {}", me.name, protocol::BLOCK_MS);
    let reply = attempt(me, key, &line).await?;
    let Some(attempts) = protocol::attempts(&reply) else {
        unexpected(me, &line, &reply);
        return None;
    };
    let jobs = Vec::from_iter(attempts.iter().map(|attempt| attempt.job));
    me.stage.trace.line(&me.name, format_args!("{line} > {jobs:?}"));
    Some(attempts)
}
