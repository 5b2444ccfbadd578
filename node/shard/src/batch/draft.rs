//! Builds the next log entry. The batcher creates a [`Draft`], adds commands to it, and turns it into a
//! proposal.

use crate::request::{Answer, Submission, Waiting};
use crate::state::in_flight::Proposal;
use crate::state::lineage::Predictions;
use crate::state::{Core, planted_replies};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_cluster::map::pairing::Pairing;
use weir_env::time::{Duration, Instant};
use weir_raft::Nonce;
use weir_stream::delivery::DeliveryCommand;
use weir_stream::receipt::Receipt;
use weir_stream::transfer::{HistoryStep, StandbyStep, Transfer};
use weir_stream::{Batch, Command, Machine, Rule, Stamp};

/// A batch that has its timestamp and still accepts commands.
pub(crate) struct Draft {
    pub(crate) nonce: Nonce,
    /// The only Raft term in which the entry may be appended.
    pub(crate) term: u64,
    pub(crate) stamp: Stamp,
    /// The number of replies that are sent once the entry is applied. It can exceed the number of commands,
    /// because a group of scripts is logged as one command.
    pub(crate) clients: usize,
    pub(crate) predictions: Predictions,
    started: Instant,
    commands: Vec<Command>,
    /// The client of each command, in the order of `commands`.
    waiting: Vec<Waiting>,
    /// Tasks that wait for the outcome of the whole entry. See [`Draft::observe`].
    observers: Vec<Waiting>,
    /// The receipts of the forwarded writes. They are logged as the last command.
    receipts: Vec<Receipt>,
    bytes: usize,
    bytes_max: usize,
}

impl Core {
    /// Whether the cluster's format level calls for newer apply rules than this shard uses. The shard then
    /// has to log a switch to those rules.
    pub(crate) fn must_switch_rules(&self) -> bool {
        let rules = self.lock().machine.rules();
        rules < self.node.level().rules()
    }
}

impl Draft {
    /// Starts an entry that accepts commands until it holds `bytes_max` bytes.
    ///
    /// The entry begins with the changes that the shard has not applied yet: a new standby role of the
    /// cluster, forward steps of the clock, and the switch to newer apply rules.
    pub(crate) fn new(core: &Core, nonce: Nonce, term: u64, bytes_max: usize) -> Draft {
        let pairing = core.node.services().map(|services| services.topology.map().pairing.clone());
        // A promotion sets a new start time for the clock. Adopt it before taking the timestamp, which must
        // not be earlier than the start that this entry logs.
        pairing.iter().for_each(|pairing| core.clock.start_at(pairing.clock_start));
        let mut draft = Draft {
            nonce,
            term,
            stamp: Stamp { now_ms: core.clock.stamp_ms() },
            clients: 0,
            predictions: Predictions::default(),
            started: Instant::now(),
            commands: Vec::new(),
            waiting: Vec::new(),
            observers: Vec::new(),
            receipts: Vec::new(),
            bytes: 0,
            bytes_max,
        };
        let (rules, applied_ms, steps) = {
            let machine = &core.lock().machine;
            let steps = pairing.map(|pairing| standby_steps(machine, &pairing, term)).unwrap_or_default();
            (machine.rules(), machine.last_stamp_ms(), steps)
        };
        steps.into_iter().for_each(|step| draft.push_internal(Command::Transfer(Transfer::Standby(step))));
        // The shard's time jumps forward when a standby is promoted. That jump must not be logged as a clock
        // step.
        let applied_ms = draft.commands.iter().map(Command::stamp_floor_ms).fold(applied_ms, u64::max);
        if rules.has(Rule::RatesSkipClockSteps) {
            for (from_ms, to_ms) in core.clock.steps_between(applied_ms, draft.stamp.now_ms) {
                draft.push_internal(Command::Delivery(Box::new(DeliveryCommand::ClockStepped {
                    from_ms,
                    to_ms,
                })));
            }
        }
        let newest = core.node.level().rules();
        if rules < newest && !core.holds.keeps_rules() {
            draft.push_internal(Command::switch_rules(newest));
        }
        draft
    }

    /// Appends a command of the server itself, for which no client expects a reply.
    pub(crate) fn push_internal(&mut self, command: Command) {
        self.commands.push(command);
        self.waiting.push(Waiting::default());
    }

    /// The position that the next command gets in the entry.
    pub(crate) fn next_position(&self) -> usize {
        self.commands.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many more bytes fit, or `None` if the entry is already over its limit.
    pub(crate) fn room(&self) -> Option<usize> {
        self.bytes_max.checked_sub(self.bytes)
    }

    /// Appends the submitted commands. A forwarded write whose tag names another term is redirected instead.
    pub(crate) fn extend(&mut self, core: &Core, submissions: Vec<Submission>) {
        self.commands.reserve(submissions.len());
        self.waiting.reserve(submissions.len());
        for submission in submissions {
            self.bytes += submission.weight();
            let Submission { command, park, ticket, woken, sender, charge, since, .. } = submission;
            core.metrics.queue_time.time(self.started.saturating_duration_since(since));
            let one = Waiting { park, ticket, woken, sender, _charge: charge };
            if one.marks().iter().any(|(tag, _)| tag.term != self.term) {
                one.answer(Answer::Moved);
                continue;
            }
            let position = self.commands.len() as u32;
            for (tag, reply) in one.marks() {
                self.receipts.push(Receipt { command: position, request: tag.request, reply: reply.clone() });
            }
            self.commands.push(command);
            self.waiting.push(one);
            self.clients += 1;
        }
    }

    /// Returns a copy of the batch with the commands that have been added so far.
    pub(crate) fn so_far(&self) -> Batch {
        Batch { stamp: self.stamp, commands: self.commands.clone() }
    }

    /// Returns a receiver for the outcome of the whole entry, or `None` if the entry has no commands yet.
    pub(crate) fn observe(&mut self) -> Option<oneshot::Receiver<Answer>> {
        self.commands.first()?;
        let (observer, outcome) = Waiting::observer();
        self.observers.push(observer);
        Some(outcome)
    }

    /// Returns the proposal and the encoded batch, or `None` if the entry has no commands.
    pub(crate) fn finish(self, core: &Core, write_timeout: Duration) -> Option<(Proposal, Bytes)> {
        let Draft { term, stamp, clients, started, mut commands, mut waiting, observers, receipts, .. } =
            self;
        commands.first()?;
        commands.extend((!receipts.is_empty()).then_some(Command::Receipts(receipts)));
        let batch = Arc::new(Batch { stamp, commands });
        planted_replies::reply_before_commit(core, &batch, &mut waiting);
        waiting.extend(observers);
        let payload = weir_env::in_place_if_large(self.bytes, || batch.encode());
        core.metrics.batch_commands.record(clients as u64);
        core.metrics.batch_bytes.record(payload.len() as u64);
        let (bytes, deadline) = (payload.len(), started + write_timeout);
        let newest = core.lock().waiters.newest_unconfirmed();
        let confirms = waiting.iter().map(|client| client.ticket).fold(newest, u64::max);
        let predictions = self.predictions;
        let proposal =
            Proposal { batch, predictions, term, bytes, clients, waiting, confirms, started, deadline };
        Some((proposal, payload.into()))
    }
}

/// Returns the steps that a shard of a primary or standby cluster must log before any other command of
/// `term`: the end of the previous leader's epoch, a new start of the clock, and a new role.
fn standby_steps(machine: &Machine, pairing: &Pairing, term: u64) -> Vec<StandbyStep> {
    let mut steps = Vec::new();
    if machine.epoch_term().is_some_and(|open| open < term) {
        steps.push(HistoryStep::EndEpoch { term, end: machine.point() }.into());
    }
    if pairing.clock_start.epoch > machine.clock_start().epoch && machine.rules().has(Rule::StandbyHistory) {
        steps.push(HistoryStep::StartClock(pairing.clock_start).into());
    }
    if pairing.shard_role.epoch > machine.role().epoch {
        steps.push(StandbyStep::SetRole(pairing.shard_role));
    }
    steps
}
