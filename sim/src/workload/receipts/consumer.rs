//! A worker of one step. While faults are injected, it is also late, dies, fails its jobs, loses replies and sends commands
//! that fail. Afterwards it only finishes its jobs.

use std::{rc::Rc, time::Duration};

use rand::Rng;
use tokio::time::sleep;
use weir_checker::reply::Fate;
use weir_stream::delivery::SettleAction::{self, Done, Fail, Fatal, Renew, Silent};

use super::{
    GROUP, PATIENCE, Pipeline,
    protocol::{self, Call},
};
use crate::{
    invariants::receipts::{Attempt, Outcome, Request, Settlement, Take},
    workload::{
        Phase, Worker, command,
        replies::{RETRY_AFTER, conclude, lacks_room, unexpected},
    },
    world::pick,
};

const BLOCK_MS: u64 = 300;

struct Consumer {
    me: Worker,
    pipeline: Rc<Pipeline>,
    step: usize,
    /// Part of its name in the group.
    generation: u32,
}

/// Runs until the task is aborted.
pub(super) async fn run(mut me: Worker, pipeline: Rc<Pipeline>, step: usize) {
    me.stage.crowd.pause_ms_max /= 8;
    let mut consumer = Consumer { me, pipeline, step, generation: 0 };
    loop {
        consumer.me.again().await;
        let attempts = consumer.take().await;
        let batch = if consumer.misbehaves(0.3) { 1 } else { attempts.len() };
        for attempts in attempts.chunks(batch) {
            consumer.work(attempts).await;
        }
    }
}

impl Consumer {
    fn misbehaves(&mut self, probability: f64) -> bool {
        self.me.stage.phase.get() < Phase::Heal && self.me.client.rng().random_bool(probability)
    }

    /// Sometimes the worker disconnects so soon that its request races with the repeat.
    fn set_patience(&mut self, usual: Duration) {
        let short = Duration::from_millis(self.me.client.rng().random_range(1..6));
        self.me.client.patience = if self.misbehaves(0.1) { short } else { usual };
    }

    /// Repeats one token until it has at least one job.
    async fn take(&mut self) -> Vec<Attempt> {
        let (pipeline, step, recorder) = (self.pipeline.clone(), self.step, self.me.stage.recorder.clone());
        let (prefix, token, first_sent_us) = (&pipeline.prefix, recorder.token(), recorder.now());
        let name = format!("{}.{}", self.me.name, self.generation);
        let mut suspects: Option<usize> = *pick(self.me.client.rng(), &[None, Some(0), Some(1)]);
        loop {
            let rng = self.me.client.rng();
            let block = if rng.random_bool(0.8) { format!(" BLOCK {BLOCK_MS}") } else { String::new() };
            let count = rng.random_range(1..=4);
            let mut line = format!("XTAKE {prefix}:{step} {GROUP} {name} COUNT {count}{block} TOKEN {token}");
            line.extend(suspects.map(|limit| format!(" SUSPECTS {limit}")));
            self.set_patience(PATIENCE + Duration::from_millis(BLOCK_MS));
            let sent_us = recorder.now();
            let fate = self.me.client.attempt(prefix, &command(&line)).await;
            // This take may still arrive and become the consumer's last one, so the next token gets a new consumer.
            self.generation += u32::from(matches!(fate, Fate::Unknown(_)));
            let Some(reply) = conclude(&self.me, &line, fate).await else { continue };
            let Some(attempts) = protocol::attempts(&reply) else {
                unexpected(&self.me, &line, &reply);
                continue;
            };
            let shown =
                Vec::from_iter(attempts.iter().map(|one| format!("job {} {}", one.job.number, one.receipt)));
            self.me.stage.trace.line(&self.me.name, format_args!("{line} > [{}]", shown.join(", ")));
            let take = Take {
                step,
                token,
                suspects,
                first_sent_us,
                sent_us,
                received_us: recorder.now(),
                attempts: attempts.clone(),
            };
            pipeline.history.borrow_mut().takes.push(take);
            // Suspects may be all that is left.
            suspects = suspects.and(Some(1));
            if !attempts.is_empty() {
                if !self.misbehaves(0.15) {
                    return attempts;
                }
                recorder.count_events("repeated tokens", 1);
            }
        }
    }

    async fn work(&mut self, attempts: &[Attempt]) {
        if self.misbehaves(0.04) {
            self.generation += 1;
            self.me.client.disconnect();
            return self.me.stage.recorder.count_events("dead workers", 1);
        }
        if self.misbehaves(0.2) {
            let lease_ms = self.pipeline.history.borrow().lease_ms;
            sleep(Duration::from_millis(self.me.client.rng().random_range(lease_ms - 15..lease_ms + 100)))
                .await;
        }
        // The worker goes on even if it learns that it has lost the lease.
        if self.misbehaves(0.15) {
            self.settle(Renew, attempts).await;
        }
        let failure = *pick(self.me.client.rng(), &[Fail, Fail, Fail, Silent, Fatal]);
        let (action, other) = if self.misbehaves(0.25) { (failure, Done) } else { (Done, failure) };
        self.settle(action, attempts).await;
        if self.misbehaves(0.06) {
            let action = *pick(self.me.client.rng(), &[other, Renew]);
            self.settle(action, attempts).await;
        }
    }

    /// Repeats a settlement until its outcome is known, and sometimes beyond that.
    async fn settle(&mut self, action: SettleAction, attempts: &[Attempt]) {
        let rng = self.me.client.rng();
        let settlement = Settlement {
            step: self.step,
            action,
            is_guarded: action == Done || attempts.len() > 1 || rng.random(),
            delay_ms: pick(rng, &[None, Some(0), Some(30), Some(90)])
                .filter(|_| matches!(action, Fail | Silent)),
            error: matches!(action, Fail | Silent | Fatal).then(|| self.me.stage.recorder.token()),
            attempts: attempts.to_vec(),
        };
        loop {
            match self.send(&settlement).await {
                Outcome::Rejected => sleep(RETRY_AFTER / 2).await,
                Outcome::Unknown | Outcome::Aborted => {}
                Outcome::Ok if self.misbehaves(0.12) => {}
                Outcome::Ok | Outcome::Repeat | Outcome::Stale => return,
            }
        }
    }

    async fn send(&mut self, settlement: &Settlement) -> Outcome {
        let request = Request {
            settlement: settlement.clone(),
            has_failing_command: settlement.is_guarded && self.misbehaves(0.12),
            sent_us: self.me.stage.recorder.now(),
            ended_us: u64::MAX,
            outcome: Outcome::Unknown,
        };
        self.set_patience(PATIENCE);
        let (me, Pipeline { prefix, history }) = (&mut self.me, &*self.pipeline);
        let index = history.borrow().requests.len();
        history.borrow_mut().requests.push(request.clone());
        let may_be_full = me.stage.crowd.fills_nodes();
        let (form, fate) = match protocol::encode(prefix, index, &request, may_be_full, me.client.rng()) {
            Call::Single(command) => (command[0].clone(), me.client.attempt(prefix, &command).await),
            Call::Transaction(commands) => {
                let names = Vec::from_iter(commands.iter().map(|command| command[0].as_str()));
                (format!("MULTI {}", names.join(" ")), me.client.transact(prefix, &commands).await)
            }
        };
        let line = format!("request {index} ({form}) {}", protocol::xsettle(prefix, settlement));
        let outcome = match &fate {
            Fate::Refused(error) if lacks_room(me, &line, error) => Outcome::Rejected,
            _ => protocol::outcome(&request, &fate).unwrap_or_else(|| {
                unexpected(me, &line, &fate);
                Outcome::Rejected
            }),
        };
        me.stage.recorder.count_call();
        me.stage.trace.line(&me.name, format_args!("{line} > {outcome:?}"));
        history.borrow_mut().requests[index] =
            Request { ended_us: me.stage.recorder.now(), outcome, ..request };
        outcome
    }
}
