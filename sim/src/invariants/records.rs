//! The history of a queue whose jobs have records, which several invariants check.
//!
//! Transactions and scripts also append to a journal, which shows whether and in which order they committed, even if
//! their replies were lost. A transaction also reads records before and after its operation. A bare command without
//! a reply may take effect at any later time, or never.

use std::{collections::BTreeMap, fmt};

use weir_checker::history::Id;
use weir_stream::delivery::{JobReceipt, SettleAction};

use super::{Evidence, evidence};

/// The longest delay of a debounced job.
pub(crate) const DEBOUNCE_MS_MAX: u64 = 150;

/// The ID under which a job is submitted, and its index in [`History::submissions`].
pub(crate) type JobId = usize;

/// Records by the ID that was asked for, which may be an alias. It need not have all jobs.
pub(crate) type Sample = BTreeMap<JobId, Record>;

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) submissions: Vec<Submission>,
    pub(crate) requests: Vec<Request>,
    pub(crate) attempts: Vec<Attempt>,
    pub(crate) stored: Stored,
}

/// The arguments of an XSUBMIT.
#[derive(Debug, Clone, Default)]
pub(crate) struct Submission {
    pub(crate) rule: Rule,
    pub(crate) delay_ms: Option<u64>,
    pub(crate) expiry_ms: Option<u64>,
    /// The ordering key. All submissions with the same name have the same one.
    pub(crate) key: Option<u8>,
    /// Whether the group's filter rejects it.
    pub(crate) is_filtered: bool,
    /// The length by which its fields and notes are padded, so that they can move to disk.
    pub(crate) padding_bytes: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Rule {
    #[default]
    None,
    Unique(u8),
    Debounce(u8),
    After(Vec<JobId>),
}

/// One element of a reply to XTAKE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt {
    pub(crate) job: JobId,
    pub(crate) receipt: JobReceipt,
    /// The submission whose fields the entry has.
    pub(crate) data: JobId,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Op {
    Submit(JobId),
    /// Only for an ID that is known to exist.
    Cancel(JobId),
    Settle(Settlement),
    /// XACK or XACKDEL.
    Ack(Attempt),
    Delete(Id),
    /// Removes this entry and all older ones.
    Trim(Id),
    /// Only for a job that is known to be dead.
    Replay(Attempt),
    RemoveConsumer(String),
    /// Another group finishes all entries, which must not affect any record.
    ReadOtherGroup,
}

/// An XSETTLE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settlement {
    pub(crate) action: SettleAction,
    pub(crate) is_guarded: bool,
    /// Whether it stores each receipt as its job's result for DONE, and otherwise as its progress.
    pub(crate) has_notes: bool,
    pub(crate) attempts: Vec<Attempt>,
    /// Submitted under the guard.
    pub(crate) children: Vec<JobId>,
}

/// One transmission of an operation.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) op: Op,
    pub(crate) form: Form,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Bare,
    Script,
    Transaction,
}

#[derive(Debug, Clone)]
pub(crate) enum Outcome {
    Applied(Observation),
    /// `STALE` or `SETTLED`.
    GuardFailed,
    /// It was not sent, or got a transient error.
    Rejected,
    Unknown,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Observation {
    /// The words of the operation's reply. Empty for a script.
    pub(crate) reply: Vec<String>,
    /// Both are empty except for a transaction.
    pub(crate) before: Sample,
    pub(crate) after: Sample,
}

/// One element of a reply to XJOB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) id: JobId,
    pub(crate) state: State,
    pub(crate) entry: Option<Id>,
    pub(crate) remaining: usize,
    pub(crate) submitted_ms: Option<u64>,
    pub(crate) due_ms: Option<u64>,
    pub(crate) started_ms: Option<u64>,
    pub(crate) ended_ms: Option<u64>,
    pub(crate) expires_ms: Option<u64>,
    pub(crate) is_shrunk: bool,
    /// Only the final read asks for it.
    pub(crate) result: Option<JobReceipt>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum State {
    Scheduled,
    Blocked,
    #[default]
    Waiting,
    Running,
    Retrying,
    Exhausted,
    Cancelling,
    Done,
    Dead,
    Cancelled,
    Expired,
    Dropped,
}

/// The contents of the queue's keys at the end, from one transaction.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// The indexes of the transactions and scripts that have committed, in that order.
    pub(crate) journal: Vec<usize>,
    pub(crate) records: Sample,
    /// The original entry of each dead letter.
    pub(crate) letters: Vec<Id>,
    /// The counter of XINFO JOBS for each ending.
    pub(crate) totals: Vec<(State, usize)>,
    /// The number of unfinished jobs according to XINFO JOBS.
    pub(crate) unfinished: usize,
    pub(crate) entries_added: usize,
}

impl History {
    /// The final record of each job, without aliases.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = &Record> {
        jobs_in(&self.stored.records)
    }

    /// The job that `id` names in the end.
    pub(crate) fn resolve(&self, id: JobId) -> Option<JobId> {
        self.stored.records.get(&id).map(|record| record.id)
    }

    /// The requests in the journal and their indexes, in commit order.
    pub(crate) fn committed(&self) -> impl Iterator<Item = (usize, &Request)> {
        self.stored.journal.iter().map(|index| (*index, &self.requests[*index]))
    }

    /// The requests that certainly ran, each once.
    pub(crate) fn applied(&self) -> impl Iterator<Item = &Request> {
        let bare = self.requests.iter().filter(|one| one.form == Form::Bare && one.observation().is_some());
        self.committed().map(|(_, request)| request).chain(bare)
    }

    pub(crate) fn maybe_applied(&self) -> impl Iterator<Item = &Request> {
        let is_open = |one: &&Request| one.form == Form::Bare && matches!(one.outcome, Outcome::Unknown);
        self.applied().chain(self.requests.iter().filter(is_open))
    }

    /// All samples in commit order, which end with the final records.
    pub(crate) fn samples(&self) -> impl Iterator<Item = &Sample> {
        let observations = self.committed().filter_map(|(_, request)| request.observation());
        observations.flat_map(|seen| [&seen.before, &seen.after]).chain([&self.stored.records])
    }

    /// Whether a replay may have reopened the job. No job is replayed twice.
    pub(crate) fn is_replayed(&self, job: JobId) -> bool {
        self.committed().any(|(_, request)| matches!(request.op, Op::Replay(attempt) if attempt.job == job))
    }

    /// Describes `problem`, followed by the job's submission, its last record, and the requests that name it or saw it change.
    pub(crate) fn blame(&self, job: JobId, problem: impl fmt::Display) -> Evidence {
        let last = self.stored.records.get(&job);
        let mut lines = vec![format!("{:?}", self.submissions[job]), format!("in the end: {last:?}")];
        let bare = self.requests.iter().enumerate().filter(|(_, request)| request.form == Form::Bare);
        let mut state = None;
        for (index, request) in self.committed().chain(bare) {
            let state_in = |sample: &Sample| sample.get(&job).map(|record| record.state);
            let before = request.observation().and_then(|seen| state_in(&seen.before));
            let after = request.observation().and_then(|seen| state_in(&seen.after));
            let is_named = request.op.jobs().iter().any(|id| *id == job || self.resolve(*id) == Some(job));
            if is_named || after.is_some() && after != state {
                lines.push(format!("request {index} {request}; the job: {before:?} to {after:?}"));
            }
            state = after.or(state);
        }
        evidence!("job {job} {problem}\n    {}", lines.join("\n    "))
    }
}

/// The records of a sample, without aliases.
pub(crate) fn jobs_in(sample: &Sample) -> impl Iterator<Item = &Record> {
    sample.iter().filter(|(id, record)| **id == record.id).map(|(_, record)| record)
}

impl Rule {
    pub(crate) fn has_name(&self) -> bool {
        matches!(self, Self::Unique(_) | Self::Debounce(_))
    }

    pub(crate) fn inputs(&self) -> &[JobId] {
        if let Self::After(inputs) = self { inputs } else { &[] }
    }
}

impl Op {
    /// The IDs that it names.
    pub(crate) fn jobs(&self) -> Vec<JobId> {
        match self {
            Self::Submit(id) | Self::Cancel(id) => vec![*id],
            Self::Ack(attempt) | Self::Replay(attempt) => vec![attempt.job],
            Self::Settle(Settlement { attempts, children, .. }) => {
                attempts.iter().map(|attempt| attempt.job).chain(children.iter().copied()).collect()
            }
            Self::Delete(_) | Self::Trim(_) | Self::RemoveConsumer(_) | Self::ReadOtherGroup => Vec::new(),
        }
    }

    pub(crate) fn submits(&self, id: JobId) -> bool {
        match self {
            Self::Settle(settlement) => settlement.children.contains(&id),
            other => *other == Self::Submit(id),
        }
    }
}

impl Request {
    pub(crate) fn observation(&self) -> Option<&Observation> {
        if let Outcome::Applied(seen) = &self.outcome { Some(seen) } else { None }
    }

    /// A word of the reply, if that is known.
    pub(crate) fn word(&self, place: usize) -> Option<&str> {
        self.observation()?.reply.get(place).map(String::as_str)
    }

    /// Given that the request ran, returns its settlement if that certainly accepted a receipt of `job`.
    pub(crate) fn accepted(&self, job: JobId) -> Option<&Settlement> {
        let Op::Settle(settlement) = &self.op else { return None };
        let place = settlement.attempts.iter().position(|attempt| attempt.job == job)?;
        (settlement.is_guarded || self.word(place) == Some("ok")).then_some(settlement)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({:?}) {:?} > ", self.form, self.op)?;
        match &self.outcome {
            Outcome::Applied(seen) => write!(f, "[{}]", seen.reply.join(" ")),
            other => write!(f, "{other:?}"),
        }
    }
}

impl State {
    pub(crate) const NAMES: [(State, &'static str); 12] = [
        (Self::Scheduled, "scheduled"),
        (Self::Blocked, "blocked"),
        (Self::Waiting, "waiting"),
        (Self::Running, "running"),
        (Self::Retrying, "retrying"),
        (Self::Exhausted, "exhausted"),
        (Self::Cancelling, "cancelling"),
        (Self::Done, "done"),
        (Self::Dead, "dead"),
        (Self::Cancelled, "cancelled"),
        (Self::Expired, "expired"),
        (Self::Dropped, "dropped"),
    ];

    pub(crate) fn parse(word: &str) -> Option<State> {
        Self::NAMES.iter().find(|(_, name)| *name == word).map(|(state, _)| *state)
    }

    pub(crate) fn is_held(self) -> bool {
        matches!(self, Self::Scheduled | Self::Blocked)
    }

    pub(crate) fn is_ended(self) -> bool {
        matches!(self, Self::Done | Self::Dead | Self::Cancelled | Self::Expired | Self::Dropped)
    }

    /// Whether the job is unfinished, and has been appended.
    pub(crate) fn is_queued(self) -> bool {
        !self.is_held() && !self.is_ended()
    }
}

#[cfg(test)]
pub(super) mod examples {
    use super::*;

    /// Jobs 0, 1 and so on in these states.
    pub(crate) fn sample(states: &[State]) -> Sample {
        let record = |(id, state): (JobId, &State)| {
            let entry = (!state.is_held()).then_some(Id { ms: id as u64, seq: 0 });
            (id, Record { id, state: *state, entry, is_shrunk: true, ..Record::default() })
        };
        states.iter().enumerate().map(record).collect()
    }

    pub(crate) fn attempt(job: JobId) -> Attempt {
        Attempt {
            job,
            receipt: JobReceipt { id: weir_stream::EntryId::new(job as u64, 0), fence: 1 },
            data: job,
        }
    }

    /// A transaction that committed, and whose reply was lost.
    pub(crate) fn unobserved(op: Op) -> Request {
        Request { op, form: Form::Transaction, outcome: Outcome::Unknown }
    }

    pub(crate) fn observed(op: Op, reply: &[&str], after: Sample) -> Request {
        let reply = reply.iter().map(|word| (*word).to_owned()).collect();
        Request {
            outcome: Outcome::Applied(Observation { reply, before: Sample::new(), after }),
            ..unobserved(op)
        }
    }

    /// A transaction that only shows the jobs in these states.
    pub(crate) fn read(states: &[State]) -> Request {
        observed(Op::ReadOtherGroup, &[], sample(states))
    }

    pub(crate) fn commit(job: JobId) -> Request {
        let (action, attempts) = (SettleAction::Done, vec![attempt(job)]);
        unobserved(Op::Settle(Settlement {
            action,
            is_guarded: true,
            has_notes: true,
            attempts,
            children: Vec::new(),
        }))
    }

    /// One job per rule is submitted, and then all `requests` commit.
    pub(crate) fn history(rules: &[Rule], requests: Vec<Request>, last: &[State]) -> History {
        let submission = |rule: &Rule| Submission { rule: rule.clone(), ..Submission::default() };
        let requests = Vec::from_iter((0..rules.len()).map(|id| unobserved(Op::Submit(id))).chain(requests));
        let stored = Stored {
            journal: (0..requests.len()).collect(),
            records: sample(last),
            entries_added: last.iter().filter(|state| !state.is_held()).count(),
            ..Stored::default()
        };
        History {
            submissions: rules.iter().map(submission).collect(),
            requests,
            attempts: Vec::new(),
            stored,
        }
    }
}
