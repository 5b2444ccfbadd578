//! A job queue with keys, priorities, a filter, rates, pauses and recurring timers. It has one [`manager`] and several
//! [`consumer`]s.
//!
//! Apart from blocking reads, each request is a transaction that first appends its number to a journal stream and reads
//! the pending list. The journal tells whether and when a request took effect, even if its reply was lost. The idle times
//! in the pending list give the exact times of deliveries.

mod auditor;
mod consumer;
mod deployer;
mod manager;
mod overlap;
mod protocol;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use rand::{RngExt, rngs::StdRng};
use tokio::{task::spawn_local, time::sleep};
use weir_resp::{ErrorKind, Value};

use super::{
    Worker,
    client::ErrorReply,
    command,
    replies::{RETRY_AFTER, conclude, unexpected},
};
use crate::{
    invariants::{
        Breach,
        keyed::{History, Limits, Op, Rate, Sample, Series},
    },
    world::pick,
};

/// The group with the policy.
const WORK: &str = "work";
/// A group that holds each entry until it has been recorded, despite `RETAIN-UNACKED`.
const AUDIT: &str = "audit";
/// How long a client waits for a reply, besides the timeout of a blocking read.
const PATIENCE: Duration = Duration::from_millis(400);

/// What the clients of the queue share.
struct Queue {
    key: String,
    limits: Limits,
    ack_wait_ms: u64,
    /// Whether keys are ever turned on.
    uses_keys: bool,
    /// Whether most jobs of the busiest key fail.
    has_failing_key: bool,
    /// Whether some jobs are wanted by no group. The filter then stays on, because the auditor's group does not hold
    /// those jobs until they have been recorded.
    has_unwanted_jobs: bool,
    series: [Series; 2],
    /// The writes of each transaction that was sent, by its number in the journal.
    requests: RefCell<Vec<Vec<Op>>>,
    history: RefCell<History>,
    /// The number of jobs that consumers have received.
    received: Cell<usize>,
}

/// Runs the queue, which shares the slot of the first ordinary stream.
pub(super) async fn run(mut manager: Worker, mut consumers: Vec<Worker>) {
    let crowd = manager.stage.crowd;
    for worker in consumers.iter_mut().chain([&mut manager]) {
        worker.client.patience = PATIENCE;
        worker.client.set_database(crowd.queue_database);
    }
    let queue = Rc::new(Queue::new(&manager.stage.keys[0], crowd.true_time_rates, manager.client.rng()));
    queue.history.borrow_mut().may_lose_index = crowd.bad_day.is_some();
    queue.create(&mut manager).await;
    let consumers: Vec<_> =
        consumers.into_iter().map(|me| spawn_local(consumer::run(me, queue.clone()))).collect();
    if let Err(Breach { invariant, evidence }) = manager::run(&mut manager, &queue).await {
        manager.stage.recorder.violation(invariant, format!("{}: {evidence}", queue.key));
    }
    for consumer in consumers {
        consumer.abort();
    }
    if let Err(error) = overlap::SlowSeries::beside(&queue.key).end(&mut manager).await {
        unexpected(&manager, "DEL", &error);
    }
}

/// Cancels the recurring timers of a queue whose manager was stopped.
pub(super) async fn cancel_series(mut me: Worker) -> Result<(), ErrorReply> {
    me.client.set_database(me.stage.crowd.queue_database);
    let queue = Queue::new(&me.stage.keys[0], false, me.client.rng());
    for series in queue.series {
        me.client.insist(&queue.key, &protocol::encode(&queue, Op::Cancel(series))).await?;
    }
    overlap::SlowSeries::beside(&queue.key).end(&mut me).await
}

/// With `long_window`, RATE is usually used up, so that a clock step falls into a full window.
fn random_limits(long_window: bool, rng: &mut StdRng) -> Limits {
    let mut rate = |count_max: usize, each_ms: u64| {
        let count = rng.random_range(1..=count_max);
        let rate = Rate { count, window_ms: count as u64 * rng.random_range(each_ms..2 * each_ms) };
        *pick(rng, &[rate, Rate::default()])
    };
    let (rate, key_rate) = (rate(8, 15), rate(3, 40));
    Limits {
        per_key: *pick(rng, &[1, 1, 1, 2, 3]),
        pause_on_dead: rng.random_bool(0.6),
        rate: if long_window { Rate { count: 8, window_ms: rng.random_range(600..900) } } else { rate },
        key_rate,
        max_deliver: rng.random_range(1..=3),
        priority_ratio: rng.random_bool(0.55).then(|| *pick(rng, &[0, 0, 1, 2, 10])),
        has_filter: rng.random_bool(0.4),
    }
}

impl Queue {
    fn new(tag: &str, long_window: bool, rng: &mut StdRng) -> Self {
        let limits = random_limits(long_window, rng);
        Self {
            key: format!("{{{tag}}}:keyed"),
            limits,
            ack_wait_ms: rng.random_range(60..200),
            uses_keys: limits.priority_ratio.is_none() && !limits.has_filter || rng.random_bool(0.75),
            has_failing_key: rng.random_bool(0.3),
            has_unwanted_jobs: limits.has_filter && rng.random(),
            series: [Series::Every(rng.random_range(150..400)), Series::Cron],
            requests: RefCell::default(),
            history: RefCell::new(History { limits, ..History::default() }),
            received: Cell::new(0),
        }
    }

    /// Creates the groups, without keys or a selection. It waits for a format level that has rates.
    async fn create(&self, me: &mut Worker) {
        let (key, rate, rng) = (&self.key, self.limits.rate, me.client.rng());
        let lines = [
            format!("XGROUP CREATE {key} {WORK} 0 MKSTREAM"),
            format!("XGROUP CREATE {key} {AUDIT} 0"),
            format!("XCFGSET {key} RETAIN-UNACKED {}", pick(rng, &["yes", "no"])),
            format!(
                "XGROUP POLICY {key} {WORK} ACKWAIT {} BACKOFF {} MAXDELIVER {} DEADLETTER {key}:dead RATE {} {}",
                self.ack_wait_ms,
                pick(rng, &["0", "10,40", "60"]),
                self.limits.max_deliver,
                rate.count,
                rate.window_ms
            ),
        ];
        for line in lines {
            me.stage.trace.line(&me.name, &line);
            // An earlier attempt with an unknown outcome may have created the group.
            while let Err(error) = me.client.insist(key, &command(&line)).await
                && error.kind() != ErrorKind::GroupExists
            {
                if error.kind() != ErrorKind::NeedsUpgrade {
                    return unexpected(me, &line, &error);
                }
                sleep(5 * RETRY_AFTER).await;
            }
        }
    }

    /// Makes one attempt to set the filter of the auditor's group. Success shows that the shard has the scheduler of
    /// format level 8.
    async fn filter_audit(&self, me: &mut Worker) -> bool {
        let line = protocol::filter_audit(&self.key);
        let fate = me.client.attempt(&self.key, &command(&line)).await;
        conclude(me, &line, fate).await.is_some()
    }

    /// Makes one attempt at a transaction of `ops` and then `others`. Returns its sample and the replies to `others`.
    async fn transact(&self, me: &mut Worker, ops: &[Op], others: &[String]) -> Option<(Sample, Vec<Value>)> {
        let (key, number) = (&self.key, self.requests.borrow().len());
        self.requests.borrow_mut().push(ops.to_vec());
        let writes: Vec<Vec<String>> = ops.iter().map(|op| protocol::encode(self, *op)).collect();
        let request =
            format!("request {number} {:?}", Vec::from_iter(writes.iter().map(|words| words.join(" "))));
        let first = protocol::prologue(key, number);
        let commands: Vec<Vec<String>> = first
            .iter()
            .map(|line| command(line))
            .chain(writes)
            .chain(others.iter().map(|line| command(line)))
            .collect();
        let sent_us = me.stage.recorder.now();
        let fate = me.client.transact(key, &commands).await;
        let reply = conclude(me, &request, fate).await?;
        let replies = reply.array().filter(|replies| replies.len() == commands.len());
        let Some((sample, replies)) = replies.and_then(protocol::sample).zip(replies) else {
            unexpected(me, &request, &reply);
            return None;
        };
        let Sample { at_ms, is_indexing, ready_keys, .. } = &sample;
        let indexing = if *is_indexing { ", indexing" } else { "" };
        me.stage
            .trace
            .line(&me.name, format_args!("{request} > at {at_ms}, keys {ready_keys:?} ready{indexing}"));
        let sample = Sample { sent_us, received_us: me.stage.recorder.now(), ..sample };
        self.history.borrow_mut().samples.push(sample.clone());
        Some((sample, replies[first.len() + ops.len()..].to_vec()))
    }
}
