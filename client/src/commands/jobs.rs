//! Jobs with receipts: taking them, settling them, looking one up, and replaying one.

use super::{awaits, millis};
use crate::arg::ToArg;
use crate::client::{Call, Client};
use crate::command::Cmd;
use crate::duration::bounded;
use crate::reply::{Fields, FromValue};
use crate::{Entry, EntryId, Error};
use bytes::Bytes;
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use weir_resp::Value;

/// Names one attempt at a job. It is written `id:fence`.
///
/// It becomes stale when the job is settled, delivered again, claimed, acknowledged or dead-lettered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Receipt {
    /// The ID of the job's entry.
    pub id: EntryId,
    /// Increases with each job that the group delivers, so another database can use it as a fencing token.
    pub fence: u64,
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, self.fence)
    }
}

impl FromStr for Receipt {
    type Err = Error;

    fn from_str(text: &str) -> Result<Receipt, Error> {
        text.split_once(':')
            .and_then(|(id, fence)| Some(Receipt { id: id.parse().ok()?, fence: fence.parse().ok()? }))
            .ok_or_else(|| Error::Invalid(format!("{text:?} is not a receipt")))
    }
}

impl FromValue for Receipt {
    fn from_value(value: Value) -> Result<Self, Value> {
        value.bytes().and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()).ok_or(value)
    }
}

impl ToArg for Receipt {
    fn to_arg(&self) -> Cow<'_, [u8]> {
        Cow::Owned(self.to_string().into_bytes())
    }
}

/// One attempt at a job, returned by [`Client::xtake`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakenJob {
    /// The job's entry.
    pub entry: Entry,
    /// The receipt to pass to [`Client::xsettle`].
    pub receipt: Receipt,
    /// The number of this attempt, from 1.
    pub attempt: u64,
    /// The time within which the job must be settled or renewed.
    pub lease: Duration,
    /// The last error text that an earlier attempt recorded. Invalid UTF-8 is replaced.
    pub error: Option<String>,
    /// Whether the last counted attempt ended without a result. It is always `false` without [`XTake::suspects`].
    pub is_suspect: bool,
    /// The id of the job's record, if it has one for this group.
    pub record_id: Option<Bytes>,
    /// The number of jobs that it was submitted to run after.
    pub input_count: u64,
    /// Its predecessor in a run.
    pub(crate) follows: Option<EntryId>,
    /// If it has failed together with other jobs, the most that may now run together.
    pub(crate) together: Option<usize>,
}

impl FromValue for TakenJob {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(TakenJob {
            entry: Entry::from_value(Value::Array(vec![fields.take("id"), fields.take("fields")]))?,
            receipt: fields.get("receipt")?,
            attempt: fields.get("attempt")?,
            lease: Duration::from_millis(fields.get("lease")?),
            is_suspect: fields.get::<Option<u64>>("suspect")? == Some(1),
            error: fields.text("error")?,
            record_id: fields.get("job")?,
            input_count: fields.get::<Option<u64>>("after")?.unwrap_or(0),
            follows: fields.get("follows")?,
            together: fields.get::<Option<u64>>("together")?.map(|limit| limit as usize),
        })
    }
}

/// A builder for `XTAKE`, created by [`Client::xtake`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XTake {
    client: Client,
    cmd: Cmd,
    count: u64,
    token: Option<Bytes>,
    suspects: Option<u64>,
}

impl XTake {
    /// Sets the maximum number of jobs. The default is 1, and the server returns at most 10,000.
    pub fn count(mut self, jobs: u64) -> Self {
        self.count = jobs.min(i64::MAX as u64);
        self
    }

    /// Waits up to this long for a job. The minimum is 1 ms.
    pub fn block(mut self, time: Duration) -> Self {
        self.cmd.block = Some(bounded(time).max(Duration::from_millis(1)));
        self
    }

    /// Sets the maximum number of [suspects](TakenJob::is_suspect) among the jobs. It needs format level 9.
    ///
    /// A suspect may have crashed its last worker. The others keep their attempts, and wait for a later call.
    pub fn suspects(mut self, jobs: u64) -> Self {
        self.suspects = Some(jobs.min(i64::MAX as u64));
        self
    }

    /// Adds `AHEAD` and `RUN`, each unless it is 0. They need format level 9.
    pub(crate) fn ahead(mut self, jobs: usize, run_length: usize) -> Self {
        for (option, value) in [("AHEAD", jobs), ("RUN", run_length)] {
            if value > 0 {
                self.cmd.args.push(option).push_int(value);
            }
        }
        self
    }

    /// Adds `RETRIES ALTERNATE`, with which new jobs take turns with due retries, and `TOGETHER`, with which a worker
    /// that holds several `jobs` retries suspects jointly. They need format level 10.
    pub(crate) fn fair_retries(mut self, jobs: usize) -> Self {
        self.cmd.args.push("RETRIES").push("ALTERNATE");
        if jobs > 1 {
            self.cmd.args.push("TOGETHER").push_int(jobs);
        }
        self
    }

    /// Replaces the call's random token, so that a later call can recover the jobs after [`Error::Unknown`].
    ///
    /// Keep a token until a call returns jobs, and then choose a new one.
    pub fn token(mut self, token: impl AsRef<[u8]>) -> Self {
        self.token = Some(Bytes::copy_from_slice(token.as_ref()));
        self
    }

    fn into_cmd(self) -> Cmd {
        let mut cmd = self.cmd.arg("COUNT").int(self.count);
        if let Some(time) = cmd.block {
            cmd = cmd.arg("BLOCK").int(millis(time));
        }
        if let Some(jobs) = self.suspects {
            cmd = cmd.arg("SUSPECTS").int(jobs);
        }
        cmd.arg("TOKEN").arg(self.token.unwrap_or_else(|| self.client.random_token())).idempotent()
    }
}

awaits!(XTake => Vec<TakenJob>);

/// What [`Client::xsettle`] does with an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Settle {
    /// Acknowledges the job.
    Done,
    /// Schedules a retry, if the job has attempts left.
    Fail,
    /// Gives up on the job, which moves to the policy's dead-letter stream if there is one.
    Fatal,
    /// Schedules a retry, and does not count this attempt.
    Silent,
    /// Restarts the lease.
    Renew,
}

impl Settle {
    fn word(self) -> &'static str {
        match self {
            Settle::Done => "DONE",
            Settle::Fail => "FAIL",
            Settle::Fatal => "FATAL",
            Settle::Silent => "SILENT",
            Settle::Renew => "RENEW",
        }
    }
}

/// The result of [`Client::xsettle`] for one receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// The action took effect.
    Applied,
    /// The same action had already taken effect, for example in a request whose reply was lost.
    Repeat,
    /// The receipt is no longer valid, and nothing changed. A settled receipt also becomes stale once the group has
    /// forgotten it, at the latest after the stream's `IDMP-DURATION`.
    Stale,
}

impl FromValue for Settled {
    fn from_value(value: Value) -> Result<Self, Value> {
        match value.bytes().map(|word| &word[..]) {
            Some(b"ok") => Ok(Settled::Applied),
            Some(b"repeat") => Ok(Settled::Repeat),
            Some(b"stale") => Ok(Settled::Stale),
            _ => Err(value),
        }
    }
}

/// A builder for `XSETTLE`, created by [`Client::xsettle`].
#[must_use = "a call does nothing until it is awaited"]
pub struct XSettle {
    pub(super) client: Client,
    /// The command up to its action.
    pub(super) cmd: Cmd,
    pub(super) action: Settle,
    word: &'static str,
    delay: Option<Duration>,
    together: Option<usize>,
    error: Option<Bytes>,
    notes: Vec<(&'static str, Bytes)>,
    each_note: Option<(&'static str, Vec<Bytes>)>,
    receipts: Vec<Receipt>,
}

impl XSettle {
    /// Sets the wait before the retry, in place of the policy's back-off. Only for [`Settle::Fail`] and [`Settle::Silent`].
    pub fn delay(mut self, time: Duration) -> Self {
        self.delay = Some(time);
        self
    }

    /// Turns [`Settle::Silent`] into `UNSTARTED`, which needs format level 9.
    pub(crate) fn unstarted(mut self) -> Self {
        self.word = "UNSTARTED";
        self
    }

    /// Adds `TOGETHER` for the failure of a whole batch of `jobs`, which needs format level 10.
    pub(crate) fn together(mut self, jobs: Option<usize>) -> Self {
        self.together = jobs;
        self
    }

    /// Records why the attempt failed. The server keeps the first 1 KiB for later attempts and the dead letter.
    pub fn error(mut self, text: impl AsRef<[u8]>) -> Self {
        self.error = Some(Bytes::copy_from_slice(text.as_ref()));
        self
    }

    /// Stores a note in the job's record, if there is a value. That needs exactly one receipt.
    pub(crate) fn note(mut self, name: &'static str, value: Option<Bytes>) -> Self {
        self.notes.extend(value.map(|value| (name, value)));
        self
    }

    /// Stores one value of a note for each receipt, in their order.
    pub(crate) fn each_note(mut self, name: &'static str, values: Vec<Bytes>) -> Self {
        self.each_note = Some((name, values));
        self
    }

    pub(super) fn into_cmd(self) -> Cmd {
        let mut cmd = self.cmd.arg(self.word).idempotent();
        if let Some(time) = self.delay {
            cmd = cmd.arg("DELAY").int(millis(time));
        }
        if let Some(jobs) = self.together {
            cmd = cmd.arg("TOGETHER").int(jobs);
        }
        if let Some(text) = self.error {
            cmd = cmd.arg("ERROR").arg(text);
        }
        for (name, value) in self.notes {
            cmd = cmd.arg("NOTE").arg(name).arg(value);
        }
        if let Some((name, values)) = self.each_note {
            cmd = values.iter().fold(cmd.arg("EACHNOTE").arg(name).int(values.len()), Cmd::arg);
        }
        cmd = cmd.arg("RECEIPTS").int(self.receipts.len());
        self.receipts.iter().fold(cmd, |cmd, receipt| cmd.arg(receipt.to_string()))
    }
}

awaits!(XSettle => Vec<Settled>);

/// The state of an entry in a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EntryState {
    /// The group has yet to deliver it.
    Waiting,
    /// A consumer holds it.
    Running,
    /// It waits for its next attempt.
    Retrying,
    /// It has no attempts left, and is still pending.
    Exhausted,
    /// It was dead-lettered, and blocks its ordering key.
    Dead,
    /// It was acknowledged, dead-lettered or skipped.
    Finished,
    /// Neither the stream nor the group has it.
    Gone,
    /// A state that this version of the client does not know.
    Other(String),
}

impl FromValue for EntryState {
    fn from_value(value: Value) -> Result<Self, Value> {
        let name = String::from_value(value)?;
        Ok(match name.as_str() {
            "waiting" => EntryState::Waiting,
            "running" => EntryState::Running,
            "retrying" => EntryState::Retrying,
            "exhausted" => EntryState::Exhausted,
            "dead" => EntryState::Dead,
            "finished" => EntryState::Finished,
            "gone" => EntryState::Gone,
            _ => EntryState::Other(name),
        })
    }
}

/// One entry as a group sees it, returned by [`Client::xinfo_entry`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryInfo {
    /// Its state.
    pub state: EntryState,
    /// The consumer that holds it.
    pub owner: Option<Bytes>,
    /// The number of attempts so far, or 0 if it is not pending.
    pub attempt: u64,
    /// The Unix time in milliseconds at which its lease or back-off ends.
    pub until_ms: Option<u64>,
    /// Its ordering key, while the group tracks it.
    pub key: Option<Bytes>,
    /// Its priority, while the group tracks it.
    pub priority: Option<u64>,
    /// The last error text, while it is pending. Invalid UTF-8 is replaced.
    pub error: Option<String>,
    /// The Unix time in milliseconds at which the running attempt started. It needs format level 9.
    pub started_ms: Option<u64>,
    /// The id of its record, if it has an unfinished or dead one for this group.
    pub record_id: Option<Bytes>,
}

impl FromValue for EntryInfo {
    fn from_value(value: Value) -> Result<Self, Value> {
        let mut fields = Fields::read(value)?;
        Ok(EntryInfo {
            state: fields.get("state")?,
            owner: fields.get("owner")?,
            attempt: fields.get("attempt")?,
            until_ms: fields.get("until")?,
            key: fields.get("key")?,
            priority: fields.get("priority")?,
            error: fields.text("error")?,
            started_ms: fields.get("started")?,
            record_id: fields.get("job")?,
        })
    }
}

impl Client {
    /// Takes jobs from a group, each with a lease and a [`Receipt`]. Returns an empty list if none is ready.
    ///
    /// After a lost reply the call is retried with the same token, which returns the same jobs and costs no attempt.
    /// The server keeps one token per consumer, so give concurrent calls different consumer names.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// for job in client.xtake("orders", "billing", "billing-1").count(10).await? {
    ///     println!("attempt {} at {}", job.attempt, job.entry.id);
    ///     client.xsettle("orders", "billing", weir_client::Settle::Done, [job.receipt]).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] if the group does not exist or has no [`ack_wait`](crate::Policy::ack_wait), and below
    /// format level 8. Returns [`Error::Unknown`] if no retry got a reply; see [`XTake::token`].
    pub fn xtake(&self, key: impl AsRef<[u8]>, group: impl AsRef<[u8]>, consumer: impl AsRef<[u8]>) -> XTake {
        let cmd = Cmd::write("XTAKE").key(key).arg(group).arg(consumer);
        XTake { client: self.clone(), cmd, count: 1, token: None, suspects: None }
    }

    /// Finishes, fails or renews jobs, and returns one result per receipt. The call is retried after a lost reply.
    ///
    /// To commit other writes in the same step, use [`XSettle::guard`].
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] if the group does not exist, there are no receipts, or an option does not apply to
    /// the action, and below format level 8.
    pub fn xsettle(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        action: Settle,
        receipts: impl IntoIterator<Item = Receipt>,
    ) -> XSettle {
        let (cmd, receipts) = (Cmd::write("XSETTLE").key(key).arg(group), Vec::from_iter(receipts));
        XSettle {
            client: self.clone(),
            cmd,
            action,
            word: action.word(),
            delay: None,
            together: None,
            error: None,
            notes: Vec::new(),
            each_note: None,
            receipts,
        }
    }

    /// Returns the state, owner, attempt and last error of an entry in a group.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] if the group does not exist, and below format level 8.
    pub fn xinfo_entry(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        id: EntryId,
    ) -> Call<EntryInfo> {
        self.call(Cmd::read("XINFO ENTRY").key(key).arg(group).id(id))
    }

    /// Delivers a finished entry to one group again with these fields, whether or not the stream still has it.
    ///
    /// Returns `false`, and changes nothing, if the group has yet to finish that ID.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Server`] if the group has no policy or the stream has not reached the ID, and below format
    /// level 8. Returns [`Error::Unknown`] if the reply was lost. The call is not retried, because a worker may have
    /// finished the entry again in the meantime.
    pub fn xgroup_replay<F: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        id: EntryId,
        fields: impl IntoIterator<Item = (F, V)>,
    ) -> Call<bool> {
        let cmd = Cmd::write("XGROUP REPLAY").key(key).arg(group).id(id);
        self.call(fields.into_iter().fold(cmd, |cmd, (field, value)| cmd.arg(field).arg(value)))
    }

    /// Returns a new token for `XTAKE`.
    pub(crate) fn random_token(&self) -> Bytes {
        format!("{:016x}", self.env().rng.u64()).into()
    }
}
