//! The state that the queue's clients share, and the one way in which they send an operation and record it.

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use rand::{RngExt, rngs::StdRng};
use weir_checker::reply::Fate;
use weir_resp::ErrorKind;

use super::protocol;
use crate::{
    invariants::records::{
        Form, History, JobId, Observation, Op, Outcome, Request, Rule, Sample, Submission,
    },
    workload::{
        Phase, Worker, command,
        replies::{conclude, unexpected},
    },
    world::pick,
};

/// How long a client waits for a reply, besides the timeout of a blocking take.
pub(super) const PATIENCE: Duration = Duration::from_millis(300);

pub(super) struct Queue {
    pub(super) key: String,
    pub(super) lease_ms: u64,
    pub(super) has_keys: bool,
    pub(super) has_filter: bool,
    /// The most padding of a job.
    padding_bytes_max: usize,
    pub(super) history: RefCell<History>,
    /// The last record that any client has received for each ID. It may be out of date.
    pub(super) known: RefCell<Sample>,
}

impl Queue {
    pub(super) fn new(tag: &str, limits_replies: bool, rng: &mut StdRng) -> Self {
        // The final read returns all notes in one reply.
        let paddings: &[usize] = if limits_replies { &[0, 200] } else { &[0, 200, 12_000, 40_000] };
        Self {
            key: format!("{{{tag}}}:records"),
            lease_ms: rng.random_range(60..160),
            has_keys: rng.random_bool(0.6),
            has_filter: rng.random_bool(0.3),
            padding_bytes_max: *pick(rng, paddings),
            history: RefCell::default(),
            known: RefCell::default(),
        }
    }

    /// Draws the other options of a submission, and returns its ID. Nothing is sent.
    pub(super) fn prepare(&self, rule: Rule, rng: &mut StdRng) -> JobId {
        let key = match rule {
            Rule::Unique(name) | Rule::Debounce(name) => name,
            _ => rng.random_range(0..8),
        };
        let delay_ms = match rule {
            Rule::Debounce(_) => Some(protocol::DEBOUNCE_DELAY_MS),
            _ => rng.random_bool(0.2).then(|| rng.random_range(1..300)),
        };
        let submission = Submission {
            delay_ms,
            expiry_ms: rng.random_bool(0.25).then(|| rng.random_range(5..300)),
            key: self.has_keys.then_some(key),
            is_filtered: self.has_filter && !rule.has_name() && rng.random_bool(0.1),
            padding_bytes: self.padding_bytes_max >> *pick(rng, &[0, 2, 7, 16]),
            rule,
        };
        let mut history = self.history.borrow_mut();
        history.submissions.push(submission);
        history.submissions.len() - 1
    }

    /// Repeats `op` until it has a final reply. Returns `false` if its guard failed.
    pub(super) async fn insist(&self, me: &mut Worker, op: &Op) -> bool {
        loop {
            match self.send(me, op).await {
                Outcome::Applied(_) => return true,
                Outcome::GuardFailed => return false,
                Outcome::Rejected | Outcome::Unknown => {}
            }
        }
    }

    /// Sends `op` once, in a random form.
    pub(super) async fn send(&self, me: &mut Worker, op: &Op) -> Outcome {
        let form = self.draw_form(op, me.client.rng());
        let (index, commands) = self.begin(op, form, me.client.rng());
        let watched = self.watched(op);
        // Sometimes the client disconnects so soon that its request races with the repeat.
        let short = Duration::from_millis(me.client.rng().random_range(1..6));
        me.client.patience = if misbehaves(me, 0.08) { short } else { PATIENCE };
        let shown = Vec::from_iter(commands.iter().map(|line| protocol::without_padding(line)));
        let (key, line) = (&self.key, format!("request {index} ({form:?}) {}", shown.join("; ")));
        let fate = match form {
            Form::Bare => me.client.attempt(key, &command(&commands[0])).await,
            Form::Script => me.client.attempt(key, &protocol::script(key, index, &commands)).await,
            Form::Transaction => {
                me.client.transact(key, &protocol::transaction(key, index, &commands, &watched)).await
            }
        };
        me.client.patience = PATIENCE;
        let outcome = read_outcome(me, &line, fate, form, &watched).await;
        if let Outcome::Applied(seen) = &outcome {
            self.known.borrow_mut().extend(&seen.after);
        }
        self.history.borrow_mut().requests[index].outcome = outcome.clone();
        outcome
    }

    fn draw_form(&self, op: &Op, rng: &mut StdRng) -> Form {
        let needs_journal = match op {
            Op::Submit(id) => matches!(self.history.borrow().submissions[*id].rule, Rule::Debounce(_)),
            Op::Settle(settlement) => settlement.is_guarded,
            Op::Replay(_) => true,
            _ => false,
        };
        match *pick(
            rng,
            &[Form::Bare, Form::Bare, Form::Script, Form::Transaction, Form::Transaction, Form::Transaction],
        ) {
            Form::Bare if needs_journal => Form::Transaction,
            form => form,
        }
    }

    /// Records a request, and returns its index and its commands.
    fn begin(&self, op: &Op, form: Form, rng: &mut StdRng) -> (usize, Vec<String>) {
        let mut history = self.history.borrow_mut();
        history.requests.push(Request { op: op.clone(), form, outcome: Outcome::Unknown });
        (history.requests.len() - 1, protocol::encode(&self.key, op, &history.submissions, rng))
    }

    /// The IDs that a transaction reads: those of `op`, the jobs that may be unfinished, and their inputs.
    fn watched(&self, op: &Op) -> Vec<JobId> {
        let (history, known) = (self.history.borrow(), self.known.borrow());
        // XJOB needs at least one ID.
        let mut watched = BTreeSet::from_iter(op.jobs().into_iter().chain([0]));
        for (id, submission) in history.submissions.iter().enumerate() {
            if known.get(&id).is_none_or(|record| record.id == id && !record.state.is_ended()) {
                watched.insert(id);
                watched.extend(submission.rule.inputs());
            }
        }
        watched.into_iter().collect()
    }
}

/// Clients misbehave only while faults are injected.
pub(super) fn misbehaves(me: &mut Worker, probability: f64) -> bool {
    me.stage.phase.get() < Phase::Heal && me.client.rng().random_bool(probability)
}

async fn read_outcome(me: &Worker, line: &str, fate: Fate, form: Form, watched: &[JobId]) -> Outcome {
    let failure = match &fate {
        Fate::Refused(error) if matches!(ErrorKind::of(error), ErrorKind::Stale | ErrorKind::Settled) => {
            me.stage.recorder.count_call();
            me.stage.trace.line(&me.name, format_args!("{line} > -{error}"));
            return Outcome::GuardFailed;
        }
        Fate::Refused(_) | Fate::Unreachable => Outcome::Rejected,
        Fate::Done(_) | Fate::Unknown(_) => Outcome::Unknown,
    };
    let Some(reply) = conclude(me, line, fate).await else { return failure };
    let seen = protocol::observation(&reply, form, watched).unwrap_or_else(|| {
        unexpected(me, line, &reply);
        Observation::default()
    });
    me.stage.trace.line(&me.name, format_args!("{line} > [{}]", seen.reply.join(" ")));
    Outcome::Applied(seen)
}
