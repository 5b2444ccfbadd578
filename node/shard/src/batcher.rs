//! Gathers commands into batches, stamps them, and hands them to consensus.
//!
//! Whatever arrived while earlier batches were in flight goes out as one log entry. No timer makes a lone
//! client wait: with nothing in flight a command leaves at once, unless clients that were answered this moment are
//! likely to send their next: those get a few turns of the scheduler to do so.

use crate::arrange::{Arranger, Entry};
use crate::coalesce::gather_answered;
use crate::holds::Held;
use crate::in_flight::Proposal;
use crate::limits::Limits;
use crate::request::{Submission, Waiting};
use crate::state::Core;
use crate::types::Answer;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_env::time::Instant;
use weir_raft::{Group, Nonce, ProposeError};
use weir_stream::receipt::Receipt;
use weir_stream::{Batch, Command, Stamp};

/// So many commands are worth a log entry of their own while another is in flight.
const WORTH_AN_ENTRY_COMMANDS: usize = 64;
/// So many bytes are.
const WORTH_AN_ENTRY_BYTES: usize = 64 << 10;

pub(crate) struct Batcher {
    pub(crate) core: Arc<Core>,
    pub(crate) group: Group,
    pub(crate) submissions: mpsc::UnboundedReceiver<Submission>,
    pub(crate) held: Held,
    pub(crate) arranger: Arranger,
    pub(crate) next_nonce: u64,
    pub(crate) limits: Limits,
    pub(crate) write_timeout: Duration,
}

impl Batcher {
    /// Runs until the queue is closed.
    pub(crate) async fn run(mut self) {
        let (mut gathered, proposing) = (Vec::new(), self.core.proposing.clone());
        while let Some(bytes) = self.gather(&mut gathered).await {
            crate::admission::admit(&self.core, &self.group, &mut gathered).await;
            let _not_paused = proposing.lock().await;
            self.propose(&mut gathered, bytes).await;
        }
        gathered.extend(std::iter::from_fn(|| self.held.next(&self.core.holds)));
        for sender in gathered.into_iter().chain(self.held.waiting).filter_map(|held| held.sender) {
            sender.send(Answer::Moved);
        }
    }

    /// Takes commands until they may leave as one batch, and returns their size. `None` when the queue is closed and
    /// nothing is left.
    async fn gather(&mut self, gathered: &mut Vec<Submission>) -> Option<usize> {
        // What is left of the previous batch waits for everything in flight.
        let must_drain = !gathered.is_empty();
        let mut bytes = gathered.iter().map(|one| one.weight()).sum();
        // Commands in hand and clients just answered, when a proposal ended.
        let mut expected = self.core.take_answered();
        let (mut woken, mut open) = (false, true);
        loop {
            self.take_waiting(gathered, &mut bytes);
            if (woken || !gathered.is_empty()) && self.may_leave(gathered.len(), bytes, must_drain) {
                gather_answered(expected, || {
                    self.take_waiting(gathered, &mut bytes);
                    if self.has_room(gathered.len(), bytes) { gathered.len() } else { usize::MAX }
                })
                .await;
                return Some(bytes);
            }
            let room = self.has_room(gathered.len(), bytes);
            tokio::select! {
                biased;
                () = self.core.wait_proposal_ended() => expected = gathered.len() + self.core.take_answered(),
                () = self.core.woken.notified() => woken = true,
                next = self.submissions.recv(), if room && open => match next {
                    Some(next) if self.core.holds.stops(&next.command) => self.held.waiting.push(next),
                    Some(next) => {
                        bytes += next.weight();
                        gathered.push(next);
                    }
                    None if must_drain => open = false,
                    None => return (!gathered.is_empty()).then_some(bytes),
                },
            }
        }
    }

    /// Takes what is there.
    fn take_waiting(&mut self, gathered: &mut Vec<Submission>, bytes: &mut usize) {
        while self.has_room(gathered.len(), *bytes) {
            let Some(next) = self.held.next(&self.core.holds).or_else(|| self.submissions.try_recv().ok())
            else {
                return;
            };
            if self.core.holds.stops(&next.command) {
                self.held.waiting.push(next);
                continue;
            }
            *bytes += next.weight();
            gathered.push(next);
        }
    }

    fn has_room(&self, commands: usize, bytes: usize) -> bool {
        commands < self.limits.batch_commands_max && bytes < self.limits.batch_bytes_max
    }

    /// A lone command leaves at once. With a batch in flight others gather, and leave early only when they make a
    /// batch worth its log entry; without leadership they leave to be refused.
    fn may_leave(&self, commands: usize, bytes: usize, must_drain: bool) -> bool {
        let in_flight = self.core.in_flight.lock().len();
        let worth_it = commands >= WORTH_AN_ENTRY_COMMANDS || bytes >= WORTH_AN_ENTRY_BYTES;
        in_flight == 0
            || (worth_it && !must_drain && in_flight < self.limits.batches_in_flight_max)
            || !self.core.may_propose()
    }

    /// Leaves in `gathered` the commands that must not overtake a blocked client.
    async fn propose(&mut self, gathered: &mut Vec<Submission>, bytes: usize) {
        let (serving, started) = (self.core.may_propose(), Instant::now());
        let (nonce, term, mut receipts) = (Nonce(self.next_nonce), self.core.term(), Vec::new());
        let arranged = if serving {
            let bytes_max = self.limits.batch_bytes_max.saturating_mul(2);
            self.arranger.arrange(&self.core, gathered, Entry { nonce, bytes_max, held: &mut self.held })
        } else {
            let woken = self.core.lock().waiters.take_ready();
            woken.into_iter().chain(gathered.drain(..)).collect()
        };
        let mut commands = Vec::with_capacity(arranged.len());
        let mut waiting = Vec::with_capacity(arranged.len());
        for Submission { command, park, ticket, woken, sender, charge, since } in arranged {
            self.core.metrics.queue_time.time(started.saturating_duration_since(since));
            let one = Waiting { park, ticket, woken, sender, _charge: charge };
            if serving && one.marks().iter().all(|(tag, _)| tag.term == term) {
                for (tag, reply) in one.marks() {
                    receipts.push(Receipt {
                        command: commands.len() as u32,
                        request: tag.request,
                        reply: reply.clone(),
                    });
                }
                commands.push(command);
                waiting.push(one);
            } else {
                one.answer(Answer::Moved);
            }
        }
        if commands.is_empty() {
            return;
        }
        let term = (!receipts.is_empty()).then_some(term);
        commands.extend(term.map(|_| Command::Receipts(receipts)));
        self.next_nonce += 1;
        let batch = Arc::new(Batch { stamp: Stamp { now_ms: self.core.clock.stamp_ms() }, commands });
        #[cfg(debug_assertions)]
        crate::planted::answer_early(&self.core, &batch, &mut waiting);
        let payload = weir_env::in_place_if_large(bytes, || batch.encode());
        let metrics = &self.core.metrics;
        metrics.batch_commands.record(waiting.len() as u64);
        metrics.batch_bytes.record(payload.len() as u64);
        let deadline = started + self.write_timeout;
        // Known before it can be applied.
        self.core.in_flight.lock().insert(nonce, Proposal { batch, waiting, started, deadline });
        if let Err(refused) = self.group.propose_in(term, nonce, payload.into()).await {
            let answer: fn() -> Answer = match refused {
                ProposeError::TooLarge { .. } => || Answer::TooLarge,
                ProposeError::NotLeader { .. } | ProposeError::Stopped => || Answer::Moved,
            };
            self.core.in_flight.lock().end(nonce, answer);
        }
    }
}
