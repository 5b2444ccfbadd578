//! Reads jobs with `>` and acknowledges, releases or abandons them. It claims only its own jobs, as a heartbeat: all
//! retries come from the server.

use std::{rc::Rc, time::Duration};

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::history::Id;
use weir_resp::Value;

use super::{Outcome, PATIENCE, Queue, WORK, command, replies, unexpected};
use crate::{
    invariants::{blocked_readers_wake, queue::Action},
    workload::{Phase, Worker, values},
};

/// Jobs whose token is a multiple of this are never acknowledged.
const POISON_EVERY: u64 = 5;

struct Consumer {
    me: Worker,
    queue: Rc<Queue>,
    /// The number of restarts, which is part of the consumer's name.
    restarts: u32,
    /// The faults are over. From then on it only makes long blocking reads, and settles every job at once.
    draining: bool,
}

/// Runs until the task is aborted.
pub(super) async fn run(me: Worker, queue: Rc<Queue>) {
    let mut consumer = Consumer { me, queue, restarts: 0, draining: false };
    loop {
        if !consumer.draining && !consumer.me.again().await && consumer.me.stage.phase.get() >= Phase::Healed
        {
            // A connection from before a power loss would swallow a long read.
            consumer.me.client.disconnect();
            consumer.draining = true;
        }
        let jobs = consumer.read().await;
        if !jobs.is_empty() {
            consumer.process(jobs).await;
        }
    }
}

impl Consumer {
    fn name(&self) -> String {
        format!("{}.{}", self.me.name, self.restarts)
    }

    /// Takes a new name, so that CONSUMERTTL releases the jobs of the old one.
    fn restart(&mut self) {
        if self.queue.policy.consumer_ttl_ms > 0 {
            self.queue.stopped.borrow_mut().insert(self.name());
            self.restarts += 1;
        }
    }

    async fn read(&mut self) -> Vec<(Id, u64)> {
        let rng = self.me.client.rng();
        let count = rng.random_range(1..=5);
        let block_ms = match self.draining {
            true => Some(blocked_readers_wake::BLOCK_MS),
            false => rng.random_bool(0.6).then(|| rng.random_range(50..400)),
        };
        let block = block_ms.map(|ms| format!(" BLOCK {ms}")).unwrap_or_default();
        let (name, key) = (self.name(), &self.queue.key);
        let read = command(&format!("XREADGROUP GROUP {WORK} {name} COUNT {count}{block} STREAMS {key} >"));
        self.me.client.patience = PATIENCE + Duration::from_millis(block_ms.unwrap_or(0));
        let attempt = self.queue.send(&mut self.me, &[read], block_ms.is_none()).await;
        self.me.client.patience = PATIENCE;
        match &attempt.outcome {
            Outcome::Applied(replies) => match replies::delivered(&replies[0]) {
                Some(jobs) => {
                    for (id, _) in &jobs {
                        self.queue.record(&attempt, *id, Action::Delivery);
                    }
                    return jobs;
                }
                None => _ = unexpected(&self.me, "XREADGROUP", replies),
            },
            Outcome::Rejected => {}
            Outcome::Unknown => self.restart(),
        }
        Vec::new()
    }

    async fn process(&mut self, jobs: Vec<(Id, u64)>) {
        let decisions: Vec<(Id, Action)> =
            jobs.iter().filter_map(|(id, token)| Some((*id, self.decide(*token)?))).collect();
        if !self.draining && self.me.client.rng().random_ratio(1, 4) {
            let hold_ms = self.queue.policy.hold_ms();
            sleep(Duration::from_millis(self.me.client.rng().random_range(hold_ms / 2..hold_ms + 8))).await;
            self.heartbeat(&jobs).await;
            sleep(Duration::from_millis(self.me.client.rng().random_range(0..=hold_ms))).await;
        }
        if !self.draining && self.me.client.rng().random_ratio(1, 6) {
            // The reply races with the release of the job and its move to the dead-letter stream.
            let ms = self.queue.policy.hold_ms() + self.me.client.rng().random_range(0..16) - 8;
            sleep(Duration::from_millis(ms)).await;
        }
        while !decisions.is_empty() && !self.settle(&decisions).await {}
        if decisions.len() < jobs.len()
            && (self.queue.policy.ack_wait_ms == 0 || self.me.client.rng().random())
        {
            self.restart();
        }
    }

    async fn heartbeat(&mut self, jobs: &[(Id, u64)]) {
        let ids: Vec<String> = jobs.iter().map(|(id, _)| id.to_string()).collect();
        let line = format!("XCLAIM {} {WORK} {} 0 {} JUSTID", self.queue.key, self.name(), ids.join(" "));
        let timed = self.me.client.rng().random();
        let attempt = self.queue.send(&mut self.me, &[command(&line)], timed).await;
        match &attempt.outcome {
            Outcome::Applied(replies) => match values::ids(&replies[0]) {
                Some(kept) => {
                    kept.into_iter().for_each(|id| self.queue.record(&attempt, id, Action::Heartbeat))
                }
                None => _ = unexpected(&self.me, "XCLAIM", replies),
            },
            Outcome::Rejected => {}
            // It may take a job back after this consumer has released it.
            Outcome::Unknown => self.restart(),
        }
    }

    /// `None` abandons the job.
    fn decide(&mut self, token: u64) -> Option<Action> {
        let poison = token.is_multiple_of(POISON_EVERY);
        match if self.draining { 0 } else { self.me.client.rng().random_range(0..21u32) } {
            0..11 if !poison => Some(Action::Ack),
            0..14 => Some(Action::Nack { fatal: false }),
            14 => Some(Action::Nack { fatal: true }),
            15 => Some(Action::Return),
            _ => None,
        }
    }

    /// Sends an XACK or XNACK per job. Returns whether they were applied.
    async fn settle(&mut self, decisions: &[(Id, Action)]) -> bool {
        let (queue, key) = (&self.queue, &self.queue.key);
        let line = |(id, action): &(Id, Action)| match action {
            Action::Nack { fatal: true } => format!("XNACK {key} {WORK} FATAL IDS 1 {id}"),
            Action::Nack { fatal: false } => format!("XNACK {key} {WORK} FAIL IDS 1 {id}"),
            Action::Return => format!("XNACK {key} {WORK} SILENT IDS 1 {id}"),
            _ => format!("XACK {key} {WORK} {id}"),
        };
        let commands: Vec<_> = decisions.iter().map(|decision| command(&line(decision))).collect();
        let timed = self.me.client.rng().random_bool(0.7);
        queue.settling.set(queue.settling.get() + 1);
        let attempt = queue.send(&mut self.me, &commands, timed).await;
        queue.settling.set(queue.settling.get() - 1);
        for (index, &(id, action)) in decisions.iter().enumerate() {
            match (&attempt.outcome, action) {
                (Outcome::Applied(replies), _) => match replies[index] {
                    Value::Int(1) => queue.record(&attempt, id, action),
                    Value::Int(0) if action == Action::Ack => queue.record(&attempt, id, Action::LateAck),
                    Value::Int(0) => {}
                    _ => _ = unexpected(&self.me, &commands[index][0], replies),
                },
                (Outcome::Rejected, _) => {}
                (Outcome::Unknown, Action::Ack) => queue.record(&attempt, id, Action::UnknownAck),
                (Outcome::Unknown, _) => queue.record(&attempt, id, action),
            }
        }
        matches!(attempt.outcome, Outcome::Applied(_))
    }
}
