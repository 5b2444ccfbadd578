//! A worker of one step. While faults are injected, it is also late, dies, fails its jobs, loses replies and sends commands
//! that fail. Afterwards it only finishes its jobs.

use std::{rc::Rc, time::Duration};

use rand::{RngExt, rngs::StdRng};
use tokio::time::sleep;
use weir_checker::reply::Fate;
use weir_stream::delivery::SettleAction::{self, Done, Fail, Fatal, Renew, Silent};

use super::{
    GROUP, PATIENCE, Pipeline,
    protocol::{self, Call},
};
use crate::{
    invariants::receipts::{Attempt, Outcome, Request, Room, Settlement, Take},
    workload::{
        Phase, Worker, command,
        replies::{RETRY_AFTER, conclude, lacks_room, unexpected},
    },
    world::pick,
};

const BLOCK_MS: u64 = 300;

pub(super) struct Consumer {
    me: Worker,
    pipeline: Rc<Pipeline>,
    step: usize,
    /// Part of its name in the group.
    generation: u32,
}

/// Runs until the task is aborted.
pub(super) async fn run(mut consumer: Consumer) {
    loop {
        let attempts = consumer.take(None).await;
        let batch = if consumer.misbehaves(0.3) { 1 } else { attempts.len() };
        for attempts in attempts.chunks(batch) {
            consumer.work(attempts).await;
        }
    }
}

impl Consumer {
    pub(super) fn new(mut me: Worker, pipeline: Rc<Pipeline>, step: usize) -> Self {
        me.stage.crowd.pause_ms_max /= 8;
        Self { me, pipeline, step, generation: 0 }
    }

    pub(super) fn rng(&mut self) -> &mut StdRng {
        self.me.client.rng()
    }

    pub(super) fn misbehaves(&mut self, probability: f64) -> bool {
        self.me.stage.phase.get() < Phase::Heal && self.me.client.rng().random_bool(probability)
    }

    /// Sometimes the worker disconnects so soon that its request races with the repeat.
    fn set_patience(&mut self, usual: Duration) {
        let short = Duration::from_millis(self.me.client.rng().random_range(1..6));
        self.me.client.patience = if self.misbehaves(0.1) { short } else { usual };
    }

    /// Pauses, and then repeats one token until it has at least one job. Without a free slot, it may return none.
    pub(super) async fn take(&mut self, room: Option<Room>) -> Vec<Attempt> {
        self.me.again().await;
        let has_slots = room.is_none_or(|room| room.slots > 0);
        let (pipeline, step, recorder) = (self.pipeline.clone(), self.step, self.me.stage.recorder.clone());
        let (prefix, token, first_sent_us) = (&pipeline.prefix, recorder.token(), recorder.now());
        let name = format!("{}.{}", self.me.name, self.generation);
        let mut suspects: Option<usize> = *pick(self.me.client.rng(), &[None, Some(0), Some(1)]);
        let (mut alternates, mut has_reply) = (token % 2 == 0, false);
        loop {
            let rng = self.me.client.rng();
            let block =
                if has_slots && rng.random_bool(0.8) { format!(" BLOCK {BLOCK_MS}") } else { String::new() };
            let count = match room {
                Some(Room { slots, ahead, run }) => format!("{slots} AHEAD {ahead} RUN {run}"),
                None => rng.random_range(1..=4i32).to_string(),
            };
            let mut line = format!("XTAKE {prefix}:{step} {GROUP} {name} COUNT {count}{block} TOKEN {token}");
            line.extend(suspects.map(|limit| format!(" SUSPECTS {limit}")));
            line.extend(alternates.then_some(" RETRIES ALTERNATE"));
            line.extend((alternates && token % 4 == 0).then_some(" TOGETHER 16"));
            self.set_patience(PATIENCE + Duration::from_millis(BLOCK_MS));
            let sent_us = recorder.now();
            let fate = self.me.client.attempt(prefix, &command(&line)).await;
            // This take may still arrive and become the consumer's last one, so the next token gets a new consumer.
            self.generation += u32::from(matches!(fate, Fate::Unknown(_)));
            // The cluster may be below format level 10. The option adds a field, which a repeated reply must have too.
            alternates &= has_reply || !matches!(fate, Fate::Refused(_));
            let Some(reply) = conclude(&self.me, &line, fate).await else { continue };
            has_reply = true;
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
                room,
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
            } else if !has_slots {
                return attempts;
            }
        }
    }

    /// Sometimes the worker dies, or freezes for about a lease. Returns whether it still has its jobs.
    pub(super) async fn survives(&mut self) -> bool {
        if self.misbehaves(0.04) {
            self.generation += 1;
            self.me.client.disconnect();
            self.me.stage.recorder.count_events("dead workers", 1);
            return false;
        }
        if self.misbehaves(0.2) {
            let lease_ms = self.pipeline.history.borrow().lease_ms;
            sleep(Duration::from_millis(self.me.client.rng().random_range(lease_ms - 15..lease_ms + 100)))
                .await;
        }
        true
    }

    async fn work(&mut self, attempts: &[Attempt]) {
        if !self.survives().await {
            return;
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

    pub(super) async fn settle(&mut self, action: SettleAction, attempts: &[Attempt]) {
        let settlement = self.settlement(action, attempts);
        self.insist(&settlement).await;
    }

    /// Chooses the options of an XSETTLE.
    pub(super) fn settlement(&mut self, action: SettleAction, attempts: &[Attempt]) -> Settlement {
        // A follower that returns to the queue keeps no error text.
        let has_error = matches!(action, Fail | Fatal)
            || (action == Silent && attempts.iter().all(|one| one.follows.is_none()));
        let rng = self.me.client.rng();
        Settlement {
            step: self.step,
            action,
            is_guarded: action == Done || attempts.len() > 1 || rng.random(),
            delay_ms: pick(rng, &[None, Some(0), Some(30), Some(90)])
                .filter(|_| matches!(action, Fail | Silent)),
            error: has_error.then(|| self.me.stage.recorder.token()),
            attempts: attempts.to_vec(),
        }
    }

    /// Repeats a settlement until its outcome is known, and sometimes beyond that.
    pub(super) async fn insist(&mut self, settlement: &Settlement) -> Outcome {
        loop {
            let outcome = self.send(settlement).await;
            match outcome {
                Outcome::Rejected => sleep(RETRY_AFTER / 2).await,
                Outcome::Unknown | Outcome::Aborted => {}
                Outcome::Ok if self.misbehaves(0.12) => {}
                Outcome::Ok | Outcome::Repeat | Outcome::Stale | Outcome::Early => return outcome,
            }
        }
    }

    async fn send(&mut self, settlement: &Settlement) -> Outcome {
        let (index, call) = self.begin_request(settlement);
        let fate = match &call {
            Call::Single(command) => self.me.client.attempt(&self.pipeline.prefix, command).await,
            Call::Transaction(commands) => self.me.client.transact(&self.pipeline.prefix, commands).await,
        };
        self.end_request(index, &call, &fate)
    }

    /// Sends each settlement once, without waiting for the replies to those before it.
    pub(super) async fn send_pipelined(&mut self, settlements: &[Settlement]) -> Vec<Outcome> {
        let calls = Vec::from_iter(settlements.iter().map(|settlement| self.begin_request(settlement)));
        let commands = Vec::from_iter(calls.iter().flat_map(|(_, call)| call.commands()));
        let mut fates = Vec::new();
        self.me.client.pipeline(&self.pipeline.prefix, &commands, |_, fate| fates.push(fate)).await;
        let mut fates = fates.into_iter();
        calls
            .iter()
            .map(|(index, call)| self.end_request(*index, call, &call.take_fate(&mut fates)))
            .collect()
    }

    /// Adds a request to the history. Returns its index, and what to send.
    fn begin_request(&mut self, settlement: &Settlement) -> (usize, Call) {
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
        (index, protocol::encode(prefix, index, &request, may_be_full, me.client.rng()))
    }

    fn end_request(&self, index: usize, call: &Call, fate: &Fate) -> Outcome {
        let (me, Pipeline { prefix, history }) = (&self.me, &*self.pipeline);
        let request = history.borrow().requests[index].clone();
        let line =
            format!("request {index} ({}) {}", call.form(), protocol::xsettle(prefix, &request.settlement));
        let outcome = match fate {
            Fate::Refused(error) if lacks_room(me, &line, error) => Outcome::Rejected,
            _ => protocol::outcome(&request, fate).unwrap_or_else(|| {
                unexpected(me, &line, fate);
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
