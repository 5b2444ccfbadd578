//! The history of a pipeline whose workers use receipts, which several invariants check.
//!
//! Each step has a stream with one group. Finishing a job appends it to the next stream, and adds its number to a
//! counter. Each guarded request also appends to a journal, which shows whether it committed even if its reply was lost.

use std::collections::BTreeMap;

use weir_stream::{
    EntryId,
    delivery::{JobReceipt, SettleAction},
};

pub(crate) const STEPS: usize = 2;
/// A fence is at least this many times the cluster time of its take.
pub(crate) const FENCES_PER_MS: u64 = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Job {
    /// From 1, in the order of the first stream.
    pub(crate) number: u64,
    /// The ordering key.
    pub(crate) key: u8,
}

/// One element of a reply to XTAKE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) job: Job,
    pub(crate) receipt: JobReceipt,
    pub(crate) number: u64,
    /// Error texts are numbers, each of which is used for one failure.
    pub(crate) error: Option<u64>,
    /// `None` without SUSPECTS, AHEAD and RUN.
    pub(crate) is_suspect: Option<bool>,
    /// Its predecessor in a run.
    pub(crate) follows: Option<EntryId>,
}

/// The COUNT, AHEAD and RUN of an XTAKE.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Room {
    pub(crate) slots: usize,
    pub(crate) ahead: usize,
    pub(crate) run: usize,
}

/// An XTAKE that got a reply.
#[derive(Debug, Clone)]
pub(crate) struct Take {
    pub(crate) step: usize,
    pub(crate) token: u64,
    /// SUSPECTS. No earlier call with the token had a higher one.
    pub(crate) suspects: Option<usize>,
    /// `None` without AHEAD and RUN. It is the same for all calls with the token.
    pub(crate) room: Option<Room>,
    /// When the token was first sent. No receipt in the reply is older.
    pub(crate) first_sent_us: u64,
    pub(crate) sent_us: u64,
    pub(crate) received_us: u64,
    pub(crate) attempts: Vec<Attempt>,
}

/// The arguments of an XSETTLE. A worker that repeats a request sends the same ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settlement {
    pub(crate) step: usize,
    pub(crate) action: SettleAction,
    pub(crate) is_guarded: bool,
    pub(crate) delay_ms: Option<u64>,
    pub(crate) error: Option<u64>,
    /// Exactly one, unless it is guarded.
    pub(crate) attempts: Vec<Attempt>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Ok,
    /// `repeat` or `SETTLED`.
    Repeat,
    Stale,
    /// The predecessor of a job is still pending.
    Early,
    /// A command beside the guard failed.
    Aborted,
    /// It was not sent, or got a transient error.
    Rejected,
    Unknown,
}

/// One transmission of a settlement.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) settlement: Settlement,
    pub(crate) has_failing_command: bool,
    pub(crate) sent_us: u64,
    pub(crate) ended_us: u64,
    pub(crate) outcome: Outcome,
}

/// The contents of the pipeline's keys at the end.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// The index of each guarded request that has committed and its cluster time in milliseconds, in commit order.
    pub(crate) journal: Vec<(usize, u64)>,
    /// The stream after the last step.
    pub(crate) outputs: Vec<Job>,
    /// By step and ordering key.
    pub(crate) counters: BTreeMap<(usize, u8), u64>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) lease_ms: u64,
    /// The MAXDELIVER of each step.
    pub(crate) deliveries_max: [u64; STEPS],
    /// Whether the workers use AHEAD and RUN.
    pub(crate) has_runs: bool,
    /// Whether the nodes may run out of memory, and then drop error texts.
    pub(crate) is_memory_short: bool,
    pub(crate) jobs: Vec<Job>,
    /// In the order of their replies.
    pub(crate) takes: Vec<Take>,
    pub(crate) requests: Vec<Request>,
    /// The job and the `dead-error` of each dead letter.
    pub(crate) letters: Vec<(Job, Option<u64>)>,
    pub(crate) stored: Stored,
}

impl Take {
    /// The jobs before `attempt` in its run.
    pub(crate) fn predecessors(&self, attempt: Attempt) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(move |other| {
            other.job.key == attempt.job.key && other.receipt.fence < attempt.receipt.fence
        })
    }
}

impl Settlement {
    /// Whether it gives its jobs back without counting their attempts.
    pub(crate) fn is_return(&self) -> bool {
        matches!(self.action, SettleAction::Silent | SettleAction::Unstarted)
    }

    /// Whether it finishes the entry `id` if it is applied.
    pub(crate) fn finishes(&self, step: usize, id: EntryId) -> bool {
        self.step == step
            && self.action == SettleAction::Done
            && self.attempts.iter().any(|own| own.receipt.id == id)
    }

    /// Whether it ends `attempt` if it is applied.
    pub(crate) fn ends(&self, step: usize, attempt: &Attempt) -> bool {
        self.step == step
            && self.action != SettleAction::Renew
            && self.attempts.iter().any(|own| own.receipt == attempt.receipt)
    }
}

impl History {
    /// The cluster times at which a guarded request committed.
    pub(crate) fn commits_of(&self, request: usize) -> impl Iterator<Item = u64> {
        self.stored.journal.iter().filter(move |(index, _)| *index == request).map(|(_, at_ms)| *at_ms)
    }

    /// The requests that certainly took effect, with their indexes.
    pub(crate) fn applied(&self) -> impl Iterator<Item = (usize, &Request)> {
        let all = self.requests.iter().enumerate();
        all.filter(|(index, request)| {
            request.outcome == Outcome::Ok || self.commits_of(*index).next().is_some()
        })
    }

    /// The requests that may have taken effect. The journal does not have the unguarded ones.
    pub(crate) fn maybe_applied(&self) -> impl Iterator<Item = &Request> {
        let open =
            self.requests.iter().filter(|one| one.outcome == Outcome::Unknown && !one.settlement.is_guarded);
        self.applied().map(|(_, request)| request).chain(open)
    }

    /// The jobs that each step has finished according to the journal, and then the outputs, each with a description.
    pub(crate) fn effects(&self) -> impl Iterator<Item = (String, Vec<Job>)> {
        let of_step = |step| {
            let committed = self.stored.journal.iter().filter_map(|(index, _)| self.requests.get(*index));
            let done = committed
                .map(|request| &request.settlement)
                .filter(|settlement| settlement.step == step && settlement.action == SettleAction::Done);
            let jobs = done.flat_map(|settlement| &settlement.attempts).map(|attempt| attempt.job);
            (format!("the commits of step {step}"), jobs.collect())
        };
        (0..STEPS).map(of_step).chain([("the outputs".to_owned(), self.stored.outputs.clone())])
    }

    /// Every attempt that a worker of `step` has received.
    pub(crate) fn attempts(&self, step: usize) -> impl Iterator<Item = (&Take, &Attempt)> {
        let takes = self.takes.iter().filter(move |take| take.step == step);
        takes.flat_map(|take| take.attempts.iter().map(move |attempt| (take, attempt)))
    }

    /// The attempts at the same entry with a higher fence.
    pub(crate) fn attempts_after(
        &self,
        step: usize,
        receipt: JobReceipt,
    ) -> impl Iterator<Item = (&Take, &Attempt)> {
        self.attempts(step)
            .filter(move |(_, later)| later.receipt.id == receipt.id && later.receipt.fence > receipt.fence)
    }

    /// The followers whose predecessor was delivered again, so that their turn never came, each with its step.
    pub(crate) fn stranded_followers(&self) -> impl Iterator<Item = (usize, &Attempt)> {
        let all = (0..STEPS).flat_map(move |step| self.attempts(step));
        all.map(|(take, attempt)| (take.step, attempt)).filter(move |&(step, attempt)| {
            attempt.follows.is_some_and(|id| {
                self.attempts_after(step, JobReceipt { id, ..attempt.receipt }).next().is_some()
            })
        })
    }

    /// Whether the leases of `take` cannot have expired by `at_us`. Half of a lease is left as a margin, because cluster
    /// time only estimates the true time.
    pub(crate) fn is_within_lease(&self, take: &Take, at_us: u64) -> bool {
        at_us < take.sent_us + self.lease_ms * 1000 / 2 && !self.has_time_stepped(take, at_us)
    }

    /// Whether the receipts that were issued next after `at_us` prove that cluster time has stepped forward since `take`. A
    /// step ends leases at once. Several takes are read, because a repeated one returns its old receipts.
    fn has_time_stepped(&self, take: &Take, at_us: u64) -> bool {
        let offset_ms = |take: &Take, true_us: u64| {
            let issued_ms =
                take.attempts.iter().map(|attempt| attempt.receipt.fence / FENCES_PER_MS).max()?;
            Some(issued_ms as i64 - (true_us / 1000) as i64)
        };
        let Some(before_ms) = offset_ms(take, take.sent_us) else { return false };
        let later = self.takes.iter().filter(|later| later.sent_us >= at_us);
        let mut after = later.filter_map(|later| offset_ms(later, later.received_us)).take(4);
        after.any(|after_ms| after_ms - before_ms > self.lease_ms as i64 / 4)
    }
}

#[cfg(test)]
pub(super) mod examples {
    use super::*;

    /// An attempt whose receipt was issued at `ms`.
    pub(crate) fn attempt(number: u64, ms: u64) -> Attempt {
        let receipt = JobReceipt { id: EntryId::new(number, 0), fence: ms * FENCES_PER_MS };
        Attempt {
            job: Job { number, key: 0 },
            receipt,
            number: 1,
            error: None,
            is_suspect: None,
            follows: None,
        }
    }

    pub(crate) fn take(ms: u64, attempt: Attempt) -> Take {
        let us = ms * 1000;
        Take {
            step: 0,
            token: ms,
            suspects: None,
            room: None,
            first_sent_us: us,
            sent_us: us,
            received_us: us + 1,
            attempts: vec![attempt],
        }
    }

    /// A take at 10 ms for one slot, which gets the jobs 1 and 2 as a run.
    pub(crate) fn run_of_two() -> Take {
        let first = Attempt { is_suspect: Some(false), ..attempt(1, 10) };
        let second = Attempt { is_suspect: Some(false), follows: Some(first.receipt.id), ..attempt(2, 11) };
        Take {
            room: Some(Room { slots: 1, ahead: 1, run: 2 }),
            attempts: vec![first, second],
            ..take(10, first)
        }
    }

    pub(crate) fn request(ms: u64, action: SettleAction, attempt: Attempt, outcome: Outcome) -> Request {
        let attempts = vec![attempt];
        let settlement =
            Settlement { step: 0, action, is_guarded: true, delay_ms: None, error: None, attempts };
        Request {
            settlement,
            has_failing_command: false,
            sent_us: ms * 1000,
            ended_us: ms * 1000 + 1,
            outcome,
        }
    }

    /// Leases last 100 ms, and the journal has the requests that succeeded.
    pub(crate) fn history(takes: Vec<Take>, requests: Vec<Request>) -> History {
        let mut history = History { lease_ms: 100, takes, requests, ..History::default() };
        history.stored.journal =
            history.applied().map(|(index, request)| (index, request.sent_us / 1000)).collect();
        history
    }

    /// Two jobs of one key have passed through all steps.
    pub(crate) fn finished() -> History {
        let done = |step, number| {
            let mut done = request(10, SettleAction::Done, attempt(number, number), Outcome::Ok);
            done.settlement.step = step;
            done
        };
        let mut history =
            history(Vec::new(), (0..STEPS).flat_map(|step| [done(step, 1), done(step, 2)]).collect());
        history.jobs = vec![attempt(1, 1).job, attempt(2, 2).job];
        history.stored.outputs = history.jobs.clone();
        history.stored.counters = (0..STEPS).map(|step| ((step, 0), 3)).collect();
        history
    }
}
