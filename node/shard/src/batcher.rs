//! Gathers commands into batches, stamps them, and hands them to consensus.
//!
//! Whatever arrived while earlier batches were in flight goes out as one log entry. No timer makes a lone
//! client wait: with nothing in flight a command leaves at once, unless clients that were answered this moment are
//! likely to send their next: those get a few turns of the scheduler to do so.

use crate::coalesce::gather_answered;
use crate::holds::Held;
use crate::in_flight::Proposal;
use crate::limits::Limits;
use crate::request::{Submission, Waiting};
use crate::state::Core;
use crate::types::Answer;
use crate::waiters::awaited;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_command::cost::weight;
use weir_env::planted::{Bug, planted};
use weir_env::time::Instant;
use weir_raft::{Group, Nonce, ProposeError};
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
        let mut bytes = 0;
        // Commands in hand and clients just answered, when a proposal ended.
        let mut expected = self.core.take_answered();
        loop {
            self.take_waiting(gathered, &mut bytes);
            if !gathered.is_empty() && self.may_leave(gathered.len(), bytes) {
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
                next = self.submissions.recv(), if room => match next {
                    Some(next) if self.core.holds.stops(&next.command) => self.held.waiting.push(next),
                    Some(next) => {
                        bytes += weight(&next.command);
                        gathered.push(next);
                    }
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
            *bytes += weight(&next.command);
            gathered.push(next);
        }
    }

    fn has_room(&self, commands: usize, bytes: usize) -> bool {
        commands < self.limits.batch_commands_max && bytes < self.limits.batch_bytes_max
    }

    /// A lone command leaves at once. With a batch in flight others gather, and leave early only when they make a
    /// batch worth its log entry; without leadership they leave to be refused.
    fn may_leave(&self, commands: usize, bytes: usize) -> bool {
        let in_flight = self.core.in_flight.lock().len();
        let worth_it = commands >= WORTH_AN_ENTRY_COMMANDS || bytes >= WORTH_AN_ENTRY_BYTES;
        in_flight == 0
            || (worth_it && in_flight < self.limits.batches_in_flight_max)
            || !self.core.may_propose()
    }

    /// Leaves `gathered` empty; its memory is for the next batch.
    async fn propose(&mut self, gathered: &mut Vec<Submission>, bytes: usize) {
        let mut commands = Vec::with_capacity(gathered.len());
        let mut waiting = Vec::with_capacity(gathered.len());
        let serving = self.core.may_propose();
        let started = Instant::now();
        let somebody_waits = serving && self.core.lock().waiters.len() > 0;
        let mut next = gathered.drain(..);
        let mut riders = VecDeque::new();
        while let Some(submission) = riders.pop_front().or_else(|| next.next()) {
            let Submission { command, park, ticket, woken, sender, charge, since } = submission;
            self.core.metrics.queue_time.time(started.saturating_duration_since(since));
            let one = Waiting { park, ticket, woken, sender, _charge: charge };
            let takes = park.is_some() || command.group_read().is_some();
            if !serving {
                one.answer(Answer::Moved);
            } else if !one.listens() && takes && !planted(Bug::ServeTheGone) {
                // Its client closed the connection: what is delivered to it would be stranded in the PEL, or lost.
                // Whoever stands behind it may have what it was woken for.
                if woken {
                    self.core.wake(&awaited(&command).collect());
                }
            } else {
                if somebody_waits && let Command::Xadd(add) = command.inner().without_settings() {
                    // Delivered in the entry that adds it: a second round would double the way to the consumer.
                    let readers = self.core.lock().waiters.take_for(&(command.database(), add.key.clone()));
                    let (held, free) =
                        readers.into_iter().partition::<Vec<_>, _>(|r| self.core.holds.stops(&r.command));
                    self.held.waiting.extend(held);
                    riders.extend(free);
                }
                commands.push(command);
                waiting.push(one);
            }
        }
        drop(next);
        if commands.is_empty() {
            return;
        }
        let nonce = Nonce(self.next_nonce);
        self.next_nonce += 1;
        let batch = Arc::new(Batch { stamp: Stamp { now_ms: self.core.clock.stamp_ms() }, commands });
        #[cfg(debug_assertions)]
        crate::planted::answer_early(&self.core, &batch, &mut waiting);
        let payload = weir_env::in_place_if_large(bytes, || batch.encode());
        let metrics = &self.core.metrics;
        metrics.batch_commands.record(batch.commands.len() as u64);
        metrics.batch_bytes.record(payload.len() as u64);
        let deadline = started + self.write_timeout;
        // Known before it can be applied.
        self.core.in_flight.lock().insert(nonce, Proposal { batch, waiting, started, deadline });
        if let Err(refused) = self.group.propose(nonce, payload.into()).await {
            let answer: fn() -> Answer = match refused {
                ProposeError::TooLarge { .. } => || Answer::TooLarge,
                ProposeError::NotLeader { .. } | ProposeError::Stopped => || Answer::Moved,
            };
            self.core.in_flight.lock().end(nonce, answer);
        }
    }
}
