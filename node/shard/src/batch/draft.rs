//! The next log entry while it is being filled.

use crate::request::{Answer, Submission, Waiting};
use crate::state::in_flight::Proposal;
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

pub(crate) struct Draft {
    pub(crate) nonce: Nonce,
    /// The only term in which it may be appended.
    pub(crate) term: u64,
    pub(crate) stamp: Stamp,
    /// The replies that its commit releases. A group of scripts is one command with many.
    pub(crate) clients: usize,
    started: Instant,
    commands: Vec<Command>,
    waiting: Vec<Waiting>,
    observers: Vec<Waiting>,
    receipts: Vec<Receipt>,
    bytes: usize,
    bytes_max: usize,
}

impl Core {
    /// Whether the cluster's level has newer rules, and the shard has not applied the switch yet.
    pub(crate) fn must_switch_rules(&self) -> bool {
        let rules = self.lock().machine.rules();
        rules < self.node.level().rules()
    }
}

impl Draft {
    /// No submission is added once it holds `bytes_max`. It starts with what the shard has yet to apply: the cluster's
    /// standby role, steps of the clock, and the switch to newer rules.
    pub(crate) fn new(core: &Core, nonce: Nonce, term: u64, bytes_max: usize) -> Draft {
        let pairing = core.node.services().map(|services| services.topology.map().pairing.clone());
        // Before the stamp, which follows the start of the clock in the log.
        pairing.iter().for_each(|pairing| core.clock.start_at(pairing.clock_start));
        let mut draft = Draft {
            nonce,
            term,
            stamp: Stamp { now_ms: core.clock.stamp_ms() },
            clients: 0,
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
        // The jump to the time of a promotion is no step of the clocks.
        let applied_ms = draft.commands.iter().map(Command::stamp_floor_ms).fold(applied_ms, u64::max);
        if rules.is_corrected() {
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

    /// Appends a command whose reply nobody needs.
    pub(crate) fn push_internal(&mut self, command: Command) {
        self.commands.push(command);
        self.waiting.push(Waiting::default());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// `None` once it is full.
    pub(crate) fn room(&self) -> Option<usize> {
        self.bytes_max.checked_sub(self.bytes)
    }

    /// Appends commands. A forwarded one that is meant for another term is redirected.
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

    pub(crate) fn so_far(&self) -> Batch {
        Batch { stamp: self.stamp, commands: self.commands.clone() }
    }

    /// Asks for the outcome of the entry. `None` if it is empty.
    pub(crate) fn observe(&mut self) -> Option<oneshot::Receiver<Answer>> {
        self.commands.first()?;
        let (observer, outcome) = Waiting::observer();
        self.observers.push(observer);
        Some(outcome)
    }

    /// The proposal and its encoded form. `None` if it is empty.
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
        Some((Proposal { batch, term, bytes, clients, waiting, confirms, started, deadline }, payload.into()))
    }
}

/// What a shard of a pair has yet to log before any other command of the leader of `term`.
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
