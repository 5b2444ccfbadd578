//! Replies to groups of scripts once both their writes and the state that they read are committed.

use crate::read::reader::ReadRequest;
use crate::request::{Answer, ReadMode};
use crate::scripts::speculation::{Group, Trials};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use weir_env::mark;
use weir_stream::{Query, Reply};

pub(crate) type Outcome = oneshot::Receiver<Answer>;

/// The groups of one round.
pub(crate) struct Placed {
    pub(crate) term: u64,
    /// The groups that added a command to the log, each with the outcome of that command.
    pub(crate) logged: Vec<(Group, Outcome)>,
    pub(crate) read_only: Vec<Group>,
    /// The outcomes that must be successful, within `term`, for the results of the read-only groups to be
    /// valid.
    pub(crate) conditions: Vec<Outcome>,
    /// Guards that pause further scripts on the keys of groups with large replies. They are dropped once the
    /// replies are sent.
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

    /// Replies to one round after another, so that the Pub/Sub messages of scripts are published in log
    /// order.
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

    /// Turns a reply into OK if the replica is still in `term`, and otherwise into a redirect. A reply in the
    /// same term proves that no other leader has written anything that the script's clone lacked.
    pub(crate) fn in_term(&self, answer: Option<Answer>, term: u64) -> Option<Answer> {
        match answer {
            Some(Answer::Reply { .. }) if self.trials.core.status.term() == term => Some(ok()),
            Some(Answer::Reply { .. }) => Some(Answer::Moved),
            other => other,
        }
    }

    /// Replies to a group that ran on a follower. It is redirected if it needs a write or an expiry, which a
    /// follower cannot log.
    pub(crate) fn on_follower(&self, group: Group) {
        let outcome = group.not_owned().unwrap_or_else(|| {
            if group.tried.needs_log_entry() || !group.tried.due_keys().is_empty() {
                mark!("script on a follower needs the leader");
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
