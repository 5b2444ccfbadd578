//! XTAKE, XSETTLE and their stored records. The order of variants and fields is part of format level 8.

use super::{Command, Format, Key, Op, Quota, Xreadgroup};
use crate::containers::Tuple;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;
use weir_types::EntryId;

/// The most jobs that one XTAKE delivers, and the most receipts of a guard. Neither is split into several log entries.
pub const JOBS_MAX: usize = 10_000;
/// A longer error text is truncated.
pub const ERROR_BYTES_MAX: usize = 1024;
/// The worker libraries begin an error text with this, followed by the name of a task that they cannot run.
#[doc(hidden)]
pub const UNKNOWN_TASK: &[u8] = b"UnknownTask:";

/// The most bytes of an error text's first line that are kept while memory is short.
const FIRST_LINE_BYTES_MAX: usize = 160;

/// The part of an error text that is kept while memory is short. It does not end inside a UTF-8 character.
pub(crate) fn first_line(text: &[u8]) -> &[u8] {
    let blank = text.len() - text.trim_ascii_start().len();
    let line_end = (blank..text.len()).find(|at| text[*at] == b'\n').unwrap_or(text.len());
    let end = line_end.min(FIRST_LINE_BYTES_MAX);
    let starts_character = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xC0 != 0x80);
    &text[..(1..=end).rev().take(4).find(starts_character).unwrap_or(end)]
}

/// Names one attempt at a job. Clients see it as `id:fence`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JobReceipt {
    /// The stream entry.
    pub id: EntryId,
    /// Increases with each job that XTAKE delivers in the group.
    pub fence: u64,
}

impl JobReceipt {
    /// Parses `id:fence`.
    pub fn parse(text: &[u8]) -> Option<JobReceipt> {
        let (id, fence) = core::str::from_utf8(text).ok()?.split_once(':')?;
        Some(JobReceipt { id: EntryId::parse(id.as_bytes(), 0).ok()?, fence: fence.parse().ok()? })
    }
}

impl fmt::Display for JobReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, self.fence)
    }
}

/// The arguments of XTAKE.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xtake {
    /// The equivalent XREADGROUP, which reads new entries from one stream.
    pub read: Xreadgroup,
    /// TOKEN.
    pub token: Option<Bytes>,
    /// The leader's limit on the size of the delivered entries.
    pub max_size: Option<u64>,
}

/// AHEAD and RUN of an XTAKE, whose read then has the sum of COUNT and AHEAD as its count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ahead {
    /// COUNT: the jobs that can start at once.
    pub slots: u64,
    /// RUN: the most jobs of one ordering key.
    pub run: u64,
}

/// RETRIES and TOGETHER of an XTAKE. The order of fields is part of format level 10.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryOptions {
    /// RETRIES ALTERNATE.
    pub alternates: bool,
    /// TOGETHER: how many jobs the worker runs at once. Below 2, it retries no suspects jointly.
    pub together: u32,
}

/// The progress of a job's joint retries. Each limit is the most jobs that may run together, including this one.
/// The order of variants and fields is part of format level 10.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JointRetry {
    /// An earlier attempt has failed together with others, and the next has this limit.
    Limited(u32),
    /// The current attempt is the joint retry of a suspect.
    Running {
        /// Its limit.
        limit: u32,
        /// The limit of the next retry, if this one has no result.
        next_limit: u32,
    },
    /// Like `Limited`, while the receipt of that retry is still live. The pending row no longer counts its attempt.
    Expired(u32),
    /// Like `Limited`, for a job whose whole batch was postponed. The number of such jobs can lower the limit further.
    Postponed(u32),
    /// Like `Limited`, for a job that has failed in a batch above its limit. The successes of others no longer raise it.
    Fixed(u32),
}

/// What XSETTLE does with an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettleAction {
    /// Acknowledges the job.
    Done,
    /// Schedules a retry, if attempts are left.
    Fail,
    /// Gives up on the job.
    Fatal,
    /// Schedules a retry, and does not count this attempt.
    Silent,
    /// Restarts the lease.
    Renew,
    /// Like `Silent`, and the delivery no longer counts toward RATE and KEYRATE. Needs format level 9.
    Unstarted,
    /// `Fail` with at least one of the terms. This and the next two need format level 10.
    #[doc(hidden)]
    FailWith(RetryTerms),
    /// Likewise for `Silent`.
    #[doc(hidden)]
    SilentWith(RetryTerms),
    /// Likewise for `Unstarted`.
    #[doc(hidden)]
    UnstartedWith(RetryTerms),
}

/// What a worker tells the server about the jobs that it returns. The order of fields is part of format level 10.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryTerms {
    /// TOGETHER: the attempt has failed as one of a batch of this size, which is at least 2.
    pub batch: Option<u32>,
    /// ATTEMPTS: the job's own limit, which is at least 1.
    pub attempts: Option<u32>,
    /// TASK: the job waits for a take that may know this task.
    pub task: Option<TaskName>,
}

/// The hash of a task's name. If two collide, a worker gets a job that it cannot run, and returns it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskName(pub(crate) u64);

impl TaskName {
    /// The hash function is part of format level 10.
    pub fn of(name: &[u8]) -> TaskName {
        TaskName(XxHash3_64::oneshot(name))
    }
}

impl SettleAction {
    /// Adds terms to a plain action. Returns `None` if there are any, and the action schedules no retry.
    #[doc(hidden)]
    pub fn with(self, terms: RetryTerms) -> Option<SettleAction> {
        match self {
            action if terms == RetryTerms::default() => Some(action),
            SettleAction::Fail => Some(SettleAction::FailWith(terms)),
            SettleAction::Silent => Some(SettleAction::SilentWith(terms)),
            SettleAction::Unstarted => Some(SettleAction::UnstartedWith(terms)),
            _ => None,
        }
    }

    /// The plain action and its terms.
    #[doc(hidden)]
    pub fn split(self) -> (SettleAction, RetryTerms) {
        match self {
            SettleAction::FailWith(terms) => (SettleAction::Fail, terms),
            SettleAction::SilentWith(terms) => (SettleAction::Silent, terms),
            SettleAction::UnstartedWith(terms) => (SettleAction::Unstarted, terms),
            action => (action, RetryTerms::default()),
        }
    }

    pub(crate) fn plain(self) -> SettleAction {
        self.split().0
    }

    pub(crate) fn has_terms(self) -> bool {
        self.plain() != self
    }
}

/// The arguments of XSETTLE.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xsettle {
    /// The stream.
    pub key: Key,
    /// The group.
    pub group: Bytes,
    /// GUARD: all receipts must be live, and the enclosing transaction or script commits whole or not at all.
    pub guard: bool,
    /// What to do with each attempt.
    pub action: SettleAction,
    /// DELAY, which replaces the back-off.
    pub delay_ms: Option<u64>,
    /// ERROR, of at most [`ERROR_BYTES_MAX`] bytes. An empty text removes the previous one.
    pub error: Option<Bytes>,
    /// The attempts.
    pub receipts: Vec<JobReceipt>,
    /// Set by a leader that lacks memory. A group without a quota then drops the error text, and remembers fewer receipts.
    pub lacks_memory: bool,
}

impl Command {
    /// If this is an XTAKE, returns its arguments and its SUSPECTS.
    #[doc(hidden)]
    pub fn job_take(&self) -> Option<(&Xtake, Option<u64>)> {
        match self.inner() {
            Command::Xtake(take) => Some((&**take, None)),
            Command::XtakeWithin { take, suspects, .. }
            | Command::XtakeWithRetries { take, suspects, .. } => Some((&**take, Some(*suspects))),
            _ => None,
        }
    }

    /// If this is an XTAKE with TASKS, returns those.
    pub(crate) fn known_tasks(&self) -> Option<&[TaskName]> {
        let Command::XtakeWithRetries { tasks, .. } = self.inner() else { return None };
        tasks.as_deref()
    }

    /// If this is an XSETTLE with GUARD, returns its arguments.
    #[doc(hidden)]
    pub fn guard(&self) -> Option<&Xsettle> {
        match self.inner() {
            Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } if settle.guard => Some(settle),
            _ => None,
        }
    }

    /// Fits the error text of each XSETTLE within the command into the bytes that `room` returns, if any. It keeps the
    /// first line if only that fits, and otherwise sets [`Xsettle::lacks_memory`].
    #[doc(hidden)]
    pub fn note_memory(&mut self, room: &dyn Fn() -> Option<u64>) {
        let mut text_bytes = 0;
        self.edit_leaves(&mut |leaf| {
            if let Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } = leaf {
                let room = room().unwrap_or(u64::MAX);
                if room <= text_bytes + settle.error_bytes()
                    && let Some(text) = &mut settle.error
                {
                    text.truncate(first_line(text).len());
                }
                text_bytes += settle.error_bytes();
                settle.lacks_memory = room <= text_bytes;
            }
        });
    }
}

impl Xsettle {
    /// The size of the error texts that it stores.
    pub(crate) fn error_bytes(&self) -> u64 {
        self.error.as_ref().map_or(0, |text| text.len() * self.receipts.len()) as u64
    }
}

impl Op {
    /// Whether this is an XSETTLE with GUARD.
    #[doc(hidden)]
    pub fn is_guard(&self) -> bool {
        matches!(self, Op::Command(command) if command.guard().is_some())
    }
}

/// The attempt to which an entry's live receipt belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// See [`JobReceipt::fence`].
    pub fence: u64,
    /// The number of the consumer. The pending list forgets it when the lease expires.
    pub consumer: u32,
}

/// A consumer's last XTAKE that had a TOKEN and delivered jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastTake {
    /// TOKEN.
    pub token: Bytes,
    /// The jobs, in ID order.
    pub receipts: Vec<JobReceipt>,
}

/// The fixed-size part of a group's job state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsHeader {
    /// The highest fence so far.
    pub last_fence: u64,
    /// JITTER.
    pub jitter_percent: u8,
    /// Every released pending entry below this ID has a held payload, so trims need not examine it again.
    pub trim_checked: EntryId,
}

/// The entries that were trimmed before a group had delivered them. The order of fields is part of format level 9.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// Their number.
    pub count: u64,
    /// The time of the last such trim, in Unix milliseconds.
    pub last_ms: u64,
}

/// Sets or removes one row of a group's job state, in a snapshot or a fragment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobRow {
    /// `None` removes all job state.
    Header(Option<JobsHeader>),
    /// An entry's live receipt.
    Lease(EntryId, Option<Lease>),
    /// An entry's last error text.
    Error(EntryId, Option<Bytes>),
    /// The field names and values of a replayed entry.
    Payload(EntryId, Option<Vec<Bytes>>),
    /// The last take of the consumer with this number.
    LastTake(u32, Option<LastTake>),
    /// A settled receipt as (4 * fence + action, milliseconds of the ID, sequence number), and whether it is present.
    Settled(Tuple, bool),
    /// When a settled receipt is forgotten, as (time, 4 * fence + action, 0), and whether that row is present.
    Expiry(Tuple, bool),
    /// The group's quota. Needs format level 9.
    Quota(Option<Quota>),
    /// The entries that the group has lost. Needs format level 9.
    Losses(Losses),
    /// WIDENONLY. Needs format level 9.
    WidenOnly(bool),
    /// Whether a leased entry was a suspect when it was taken. Needs format level 9.
    Suspect(EntryId, bool),
    /// The predecessor of a leased entry in its run. Needs format level 9.
    Follows(EntryId, Option<EntryId>),
    /// The joint retries of a pending entry. Needs format level 10.
    Joint(EntryId, Option<JointRetry>),
    /// How many jobs with a limit have succeeded since one last failed. Needs format level 10.
    JointSuccesses(u32),
    /// A pending entry's own limit on attempts. Needs format level 10.
    Attempts(EntryId, Option<u32>),
    /// The task of a pending entry that is set aside. Needs format level 10.
    Aside(EntryId, Option<TaskName>),
}

/// What a [`JobRow`] is about.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobTopic {
    /// Options and counters that belong to the group's policy.
    Policy,
    /// Live and settled receipts.
    Receipts,
    /// The tokens of takes, which have a meaning only while their receipts are live.
    Tokens,
    ErrorTexts,
    ReplayedEntries,
}

impl JobRow {
    /// The format that introduced the row.
    #[doc(hidden)]
    pub fn format(&self) -> Format {
        self.facts().0
    }

    /// What a copy of the group loses without the row.
    #[doc(hidden)]
    pub fn topic(&self) -> JobTopic {
        self.facts().1
    }

    fn facts(&self) -> (Format, JobTopic) {
        match self {
            JobRow::Header(_) => (Format::Level8, JobTopic::Policy),
            JobRow::Lease(..) | JobRow::Settled(..) | JobRow::Expiry(..) => {
                (Format::Level8, JobTopic::Receipts)
            }
            JobRow::Error(..) => (Format::Level8, JobTopic::ErrorTexts),
            JobRow::Payload(..) => (Format::Level8, JobTopic::ReplayedEntries),
            JobRow::LastTake(..) => (Format::Level8, JobTopic::Tokens),
            JobRow::Quota(_) | JobRow::Losses(_) | JobRow::WidenOnly(_) => (Format::Level9, JobTopic::Policy),
            JobRow::Suspect(..) | JobRow::Follows(..) => (Format::Level9, JobTopic::Receipts),
            JobRow::Joint(..) | JobRow::JointSuccesses(_) | JobRow::Attempts(..) | JobRow::Aside(..) => {
                (Format::Level10, JobTopic::Receipts)
            }
        }
    }

    /// Whether this is a row from level 9 on that a copy can lack without losing or repeating a job. Such rows come last in
    /// their group, so that leaving them out does not regroup the others.
    pub(super) fn is_advisory(&self) -> bool {
        matches!(
            self,
            JobRow::Quota(_)
                | JobRow::Losses(_)
                | JobRow::WidenOnly(_)
                | JobRow::Suspect(..)
                | JobRow::Joint(..)
                | JobRow::JointSuccesses(_)
                | JobRow::Attempts(..)
                | JobRow::Aside(..)
        )
    }

    /// The size of its variable-length part.
    pub fn bytes(&self) -> usize {
        match self {
            JobRow::Error(_, Some(text)) => text.len(),
            JobRow::Payload(_, Some(fields)) => fields.iter().map(|field| field.len() + 1).sum(),
            JobRow::LastTake(_, Some(take)) => take.bytes(),
            _ => 0,
        }
    }
}

impl LastTake {
    pub(crate) fn bytes(&self) -> usize {
        self.token.len() + size_of_val(&self.receipts[..])
    }
}
