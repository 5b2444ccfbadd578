//! Answers groups of scripts once the state that they saw, and what they wrote, is committed.

use crate::read::reader::ReadRequest;
use crate::request::{Answer, ReadMode};
use crate::scripts::speculation::{Group, Trials};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use weir_stream::{Query, Reply};

pub(crate) type Outcome = oneshot::Receiver<Answer>;

/// The groups of one round.
pub(crate) struct Placed {
    pub(crate) term: u64,
    /// With the outcome of their command.
    pub(crate) logged: Vec<(Group, Outcome)>,
    pub(crate) read_only: Vec<Group>,
    /// What must succeed, within `term`, for the read-only groups to count.
    pub(crate) conditions: Vec<Outcome>,
    /// Dropped once the groups are answered, which lets more scripts run on the keys of those with large replies.
    pub(crate) pauses: Vec<Box<dyn Send>>,
}

#[derive(Clone)]
pub(crate) struct Settlement {
    trials: Arc<Trials>,
    reads: mpsc::WeakUnboundedSender<ReadRequest>,
}

impl Settlement {
    pub(crate) fn new(trials: Arc<Trials>, reads: mpsc::WeakUnboundedSender<ReadRequest>) -> Settlement {
        Settlement { trials, reads }
    }

    /// Answers one round after another, so that the messages of scripts are published in log order.
    pub(crate) async fn run(self, mut rounds: mpsc::UnboundedReceiver<Placed>) {
        while let Some(Placed { term, logged, read_only, conditions, pauses }) = rounds.recv().await {
            for (group, outcome) in logged {
                self.trials.answer(group, outcome.await.ok());
            }
            let mut holds = true;
            for condition in conditions {
                holds =
                    holds && matches!(self.in_term(condition.await.ok(), term), Some(Answer::Reply { .. }));
            }
            for group in read_only {
                self.trials.answer(group, Some(if holds { ok() } else { Answer::Moved }));
            }
            drop(pauses);
        }
    }

    /// Starts a quorum round.
    pub(crate) fn confirm_leadership(&self) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        let query = Query::Versions { keys: Vec::new() };
        let request =
            ReadRequest { query, mode: ReadMode::Leader, park: None, ticket: 0, sender: sender.into() };
        if let Some(reads) = self.reads.upgrade() {
            let _ = reads.send(request);
        }
        outcome
    }

    /// A reply in `term` proves that nobody could have written anything that a copy of that term lacked.
    pub(crate) fn in_term(&self, answer: Option<Answer>, term: u64) -> Option<Answer> {
        match answer {
            Some(Answer::Reply { .. }) if self.trials.core.status.term() == term => Some(ok()),
            Some(Answer::Reply { .. }) => Some(Answer::Moved),
            other => other,
        }
    }

    /// A follower cannot log a write or an expiry.
    pub(crate) fn on_follower(&self, group: Group) {
        let outcome = group.not_owned().unwrap_or_else(|| {
            if group.tried.needs_log_entry() || !group.tried.due_keys().is_empty() {
                return Answer::Moved;
            }
            self.trials.core.metrics.follower_reads.add(group.len() as u64);
            ok()
        });
        self.trials.answer(group, Some(outcome));
    }
}

fn ok() -> Answer {
    Answer::Reply { reply: Reply::Ok, index: 0 }
}
