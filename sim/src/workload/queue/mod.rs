//! A job queue with a group policy, timers and usually `RETAIN-UNACKED`.
//!
//! Each queue has a [`producer`], two [`consumer`]s and an [`auditor`], which runs the checks. Most commands run in a
//! transaction that also appends to a clock stream, so that the new ID gives their exact cluster time.

mod auditor;
mod consumer;
mod producer;
mod replies;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use rand::{RngExt, rngs::StdRng};
use tokio::{task::spawn_local, time::sleep};
use weir_checker::{
    history::Id,
    reply::{Fate, is_passing},
};
use weir_resp::{ErrorKind, Value};

use super::{Worker, command, in_script, replies::lacks_room, values, words};
use crate::{
    invariants::{
        Breach, Evidence, evidence,
        queue::{Action, Event, History, Policy, Span},
    },
    world::pick,
};

/// The group with the policy.
const WORK: &str = "work";
/// The auditor's group.
const AUDIT: &str = "audit";
/// How long a client waits for a reply, besides the timeout of a blocking read.
const PATIENCE: Duration = Duration::from_millis(500);
/// Keeps the queue busy in a run whose other clients are slow.
const PAUSE_MS_MAX: u64 = 240;

/// What the clients of one queue share.
struct Queue {
    key: String,
    dead_key: String,
    clock_key: String,
    policy: Policy,
    retain_unacked: bool,
    history: RefCell<History>,
    /// The latest cluster time that a reply has shown.
    clock_ms: Cell<u64>,
    /// Events that the next clock reading will bound: the simulated time of the reply, and the index in the history.
    unbounded: RefCell<Vec<(u64, usize)>>,
    /// Pending and undelivered jobs at the last audit.
    backlog: Cell<usize>,
    /// XACK and XNACK requests that are in flight, and so not yet in the history.
    settling: Cell<usize>,
    /// Consumer names that are no longer in use.
    stopped: RefCell<BTreeSet<String>>,
}

/// The result of [`Queue::send`].
struct Attempt {
    outcome: Outcome,
    span: Span,
    /// Simulated time.
    ended: u64,
}

enum Outcome {
    /// One reply per command.
    Applied(Vec<Value>),
    Rejected,
    Unknown,
}

/// Runs queue `number`, which shares the slot of one of the ordinary streams.
pub(super) async fn run(mut clients: [Worker; 4], number: usize) {
    for client in &mut clients {
        client.client.patience = PATIENCE;
        client.stage.crowd.pause_ms_max = client.stage.crowd.pause_ms_max.min(PAUSE_MS_MAX);
        client.client.set_database(client.stage.crowd.queue_database);
    }
    let [mut auditor, producer, consumers @ ..] = clients;
    let tag = auditor.stage.keys[number % auditor.stage.keys.len()].clone();
    let queue = Rc::new(Queue::new(&tag, number, auditor.client.rng()));
    if let Err(text) = queue.create(&mut auditor).await {
        return auditor.stage.recorder.violation("errors_are_expected", text);
    }
    let producer = spawn_local(producer::run(producer, queue.clone()));
    let consumers = consumers.map(|consumer| spawn_local(consumer::run(consumer, queue.clone())));
    if let Err(Breach { invariant, evidence }) = auditor::run(&mut auditor, &queue, &producer).await {
        auditor.stage.recorder.violation(invariant, format!("{}: {evidence}", queue.key));
    }
    producer.abort();
    for consumer in consumers {
        consumer.abort();
    }
}

fn random_policy(rng: &mut StdRng) -> Policy {
    let mut backoff_ms = vec![*pick(rng, &[0, 10, 40])];
    for step in 0..rng.random_range(0..3) {
        backoff_ms.push(backoff_ms[step] + rng.random_range(20..80));
    }
    let (ack_wait_ms, consumer_ttl_ms) = (rng.random_range(40..200), rng.random_range(80..300));
    // One of the two is needed to recover a job whose delivery was lost.
    let (ack_wait_ms, consumer_ttl_ms) =
        *pick(rng, &[(ack_wait_ms, 0), (0, consumer_ttl_ms), (ack_wait_ms, consumer_ttl_ms)]);
    Policy {
        ack_wait_ms,
        backoff_ms,
        deliveries_max: *pick(rng, &[1, 2, 3, 3, 4]),
        pending_max: *pick(rng, &[0, 0, 1, 3, 6]),
        consumer_ttl_ms,
    }
}

impl Queue {
    fn new(tag: &str, number: usize, rng: &mut StdRng) -> Self {
        let [key, dead_key, clock_key] =
            ["jobs", "dead", "clock"].map(|name| format!("{{{tag}}}:{name}{number}"));
        Self {
            key,
            dead_key,
            clock_key,
            policy: random_policy(rng),
            retain_unacked: rng.random_bool(0.7),
            history: RefCell::default(),
            clock_ms: Cell::new(0),
            unbounded: RefCell::default(),
            backlog: Cell::new(0),
            settling: Cell::new(0),
            stopped: RefCell::default(),
        }
    }

    async fn create(&self, me: &mut Worker) -> Result<(), Evidence> {
        let (key, policy) = (&self.key, &self.policy);
        let backoff: Vec<String> = policy.backoff_ms.iter().map(u64::to_string).collect();
        let lines = [
            format!("XGROUP CREATE {key} {WORK} 0 MKSTREAM"),
            format!("XGROUP CREATE {key} {AUDIT} 0"),
            format!(
                "XGROUP POLICY {key} {WORK} ACKWAIT {} BACKOFF {} MAXDELIVER {} DEADLETTER {} MAXPENDING {} CONSUMERTTL {}",
                policy.ack_wait_ms,
                backoff.join(","),
                policy.deliveries_max,
                self.dead_key,
                policy.pending_max,
                policy.consumer_ttl_ms
            ),
            format!("XCFGSET {key} RETAIN-UNACKED {}", if self.retain_unacked { "yes" } else { "no" }),
        ];
        for line in lines {
            me.stage.trace.line(&me.name, &line);
            // An earlier attempt with an unknown outcome may have created the group.
            if let Err(error) = me.client.insist(key, &command(&line)).await
                && error.kind() != ErrorKind::GroupExists
            {
                return Err(evidence!("{line}: {error}"));
            }
        }
        Ok(())
    }

    /// Makes one attempt. A `timed` request, or one of several commands, runs in a transaction that reads the clock.
    /// Others sometimes run in a script, except for blocking reads.
    async fn send(&self, me: &mut Worker, commands: &[Vec<String>], timed: bool) -> Attempt {
        let started = me.stage.recorder.now();
        let mut span = Span { earliest_ms: self.clock_ms.get(), latest_ms: u64::MAX };
        let timed = timed || commands.len() > 1;
        let fate = if timed {
            let tick = words(&["XADD", &self.clock_key, "MAXLEN", "1", "*", "f", "v"]);
            me.client.transact(&self.key, &[&[tick], commands].concat()).await
        } else if commands[0][0] != "XREADGROUP" && me.client.rng().random_ratio(1, 3) {
            me.client.attempt(&self.key, &in_script(&self.key, commands)).await
        } else {
            me.client.attempt(&self.key, &commands[0]).await
        };
        me.stage.recorder.count_call();
        me.stage.trace.line(&me.name, replies::describe(commands, &fate));
        let outcome = match fate {
            Fate::Done(Value::Array(mut replies)) if timed && replies.len() == commands.len() + 1 => {
                match values::id(&replies.remove(0)) {
                    Some(tick) => {
                        span = Span::at(tick.ms);
                        self.observe_clock(started, tick.ms);
                        Outcome::Applied(replies)
                    }
                    None => unexpected(me, "the clock's XADD", &replies),
                }
            }
            Fate::Done(reply) if timed => unexpected(me, "EXEC", &reply),
            Fate::Done(reply) => Outcome::Applied(vec![reply]),
            Fate::Refused(error) if lacks_room(me, &commands[0][0], &error) => Outcome::Rejected,
            Fate::Refused(error)
                if !is_passing(&error) && ErrorKind::of(&error) != ErrorKind::OutOfMemory =>
            {
                unexpected(me, &commands[0][0], &error)
            }
            Fate::Refused(_) | Fate::Unreachable => Outcome::Rejected,
            Fate::Unknown(_) => Outcome::Unknown,
        };
        let ended = me.stage.recorder.now();
        if !matches!(outcome, Outcome::Applied(_)) {
            sleep(Duration::from_millis(25)).await;
        }
        Attempt { outcome, span, ended }
    }

    /// Notes the cluster time of a request that was sent at the simulated time `started`.
    fn observe_clock(&self, started: u64, ms: u64) {
        self.clock_ms.set(self.clock_ms.get().max(ms));
        let events = &mut self.history.borrow_mut().events;
        for (_, index) in self.unbounded.borrow_mut().extract_if(.., |(ended, _)| *ended <= started) {
            events[index].span.latest_ms = ms;
        }
    }

    fn record(&self, attempt: &Attempt, id: Id, action: Action) {
        let events = &mut self.history.borrow_mut().events;
        // A request with an unknown outcome may take effect at any later time.
        if attempt.span.latest_ms == u64::MAX && matches!(attempt.outcome, Outcome::Applied(_)) {
            self.unbounded.borrow_mut().push((attempt.ended, events.len()));
        }
        events.push(Event { id, action, span: attempt.span });
    }
}

/// Reports a reply that `name` must not give. Nothing can be concluded from it.
fn unexpected(me: &Worker, name: &str, reply: &impl std::fmt::Debug) -> Outcome {
    me.stage.recorder.violation("errors_are_expected", format!("{name} replied {reply:?}"));
    Outcome::Unknown
}
