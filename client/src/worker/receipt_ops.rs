//! The requests that a worker sends for jobs with receipts.

use super::parking::{Parking, fans_out};
use super::tally::Tally;
use super::{Config, ops};
use crate::command::Cmd;
use crate::commands::records::{PROGRESS_NOTE, RESULT_NOTE};
use crate::{
    Call, Client, EntryId, Error, Fate, Guarded, Policy, Receipt, ServerError, Settle, Settled, Transaction,
    XSettle,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use weir_env::time::Instant;
use weir_resp::ErrorKind;

/// The server keeps 1 KiB of an error text. It needs the next byte to avoid splitting a character.
const ERROR_BYTES_MAX: usize = 1025;
/// The number of unknown outcomes after which a commit counts as failed. The writes themselves may be the cause, for
/// example by their size. If one of the commits did succeed, the failure is stale and changes nothing.
const UNKNOWN_COMMITS_MAX: u32 = 3;
/// After this time without a refused commit, the next one is logged again.
const FULL_QUIET: Duration = Duration::from_secs(60);
/// Keeps a very short lease from making every renewal time out.
const RENEWAL_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// A receipt that is stale in every group.
const NEVER_ISSUED: Receipt = Receipt { id: EntryId::MIN, fence: 0 };

/// The arguments of `XSETTLE`. Attempts with equal arguments share one command.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Settlement {
    pub(super) action: Settle,
    delay: Option<Duration>,
    error: Option<Bytes>,
    is_unstarted: bool,
    /// The size of the batch, if that has failed as a whole.
    together: Option<usize>,
    /// The receipt keeps the attempt out of batches, because a note needs its own command.
    progress: Option<(Receipt, Bytes)>,
}

impl Settlement {
    pub(super) const DONE: Settlement = Settlement::of(Settle::Done);
    pub(super) const RENEW: Settlement = Settlement::of(Settle::Renew);
    pub(super) const SILENT: Settlement = Settlement::of(Settle::Silent);
    /// Ends a job that is being cancelled. Unlike `SILENT`, it does not refund an attempt whose lease has merely expired.
    pub(super) const LET_GO: Settlement = Settlement::of(Settle::Fail);

    const fn of(action: Settle) -> Settlement {
        Settlement { action, delay: None, error: None, is_unstarted: false, together: None, progress: None }
    }

    /// Returns a job that has not started. It needs format level 9.
    pub(super) fn give_back(delay: Option<Duration>) -> Settlement {
        Settlement { delay, is_unstarted: true, ..Settlement::of(Settle::Silent) }
    }

    pub(super) fn failure(action: Settle, delay: Option<Duration>, why: &str) -> Settlement {
        let text = &why.as_bytes()[..why.len().min(ERROR_BYTES_MAX)];
        Settlement { delay, error: Some(Bytes::copy_from_slice(text)), ..Settlement::of(action) }
    }

    pub(super) fn in_batch(self, together: Option<usize>) -> Settlement {
        Settlement { together, ..self }
    }

    pub(super) fn with_progress(self, receipt: Receipt, json: Option<Bytes>) -> Settlement {
        Settlement { progress: json.map(|json| (receipt, json)), ..self }
    }

    fn call(&self, client: &Client, config: &Config, receipts: &[Receipt]) -> Call<Vec<Settled>> {
        let mut call = client.xsettle(&config.stream, &config.group, self.action, receipts.iter().copied());
        call = call.together(self.together);
        if self.is_unstarted {
            call = call.unstarted();
        }
        if let Some(delay) = self.delay {
            call = call.delay(delay);
        }
        if let Some(text) = &self.error {
            call = call.error(text);
        }
        match self.action {
            // A reply that never arrives must leave time for another renewal.
            Settle::Renew => call.timeout((config.lease / 3).max(RENEWAL_TIMEOUT_MIN)),
            _ => call.note(PROGRESS_NOTE, self.progress.clone().map(|(_, json)| json)).call(),
        }
    }
}

/// What a successful handler stores together with its acknowledgement.
pub(super) struct Commit {
    pub(super) receipt: Receipt,
    pub(super) has_record: bool,
    pub(super) writes: Vec<Cmd>,
    pub(super) result: Option<Bytes>,
    pub(super) progress: Option<Bytes>,
}

impl Commit {
    async fn send(&self, client: &Client, config: &Config) -> Result<Guarded, Error> {
        let done = client.xsettle(&config.stream, &config.group, Settle::Done, [self.receipt]);
        let done = done.note(PROGRESS_NOTE, self.progress.clone()).note(RESULT_NOTE, self.result.clone());
        if self.writes.is_empty() {
            let is_stale = done.await? == [Settled::Stale];
            return Ok(if is_stale { Guarded::Stale } else { Guarded::Applied(Vec::new()) });
        }
        let mut transaction = client.transaction();
        transaction.cmds.clone_from(&self.writes);
        done.guard(transaction).await
    }
}

/// The result of [`settle`].
pub(super) struct Outcome {
    /// The receipts that were stale.
    pub(super) stale: Result<Vec<Receipt>, Error>,
    /// The error with which the server rejected `XSETTLE`, if the jobs had to be settled by ID.
    pub(super) rejection: Option<Error>,
}

/// The error for a program that needs receipts and cannot have them.
pub(super) fn unsupported() -> Error {
    let needs = "a policy with ACKWAIT, format level 8, and the permissions +xinfo|policy +xtake +xsettle +multi +exec";
    Error::Unsupported(format!("receipts for this worker: they need {needs}"))
}

/// Whether the server lacks the command, or the user may not run it.
pub(super) fn is_rejection(error: &Error) -> bool {
    let kind = error.server().map(ServerError::kind);
    matches!(kind, Some(ErrorKind::NoPermission | ErrorKind::UnknownCommand | ErrorKind::NeedsUpgrade))
}

/// Whether the server or its format level lacks an option of `XTAKE`.
pub(super) fn is_unknown_option(error: &Error) -> bool {
    error.server().is_some_and(|reply| {
        reply.kind() == ErrorKind::NeedsUpgrade || reply.message().starts_with("syntax error")
    })
}

/// Whether the release, the cluster's format level or the shard's may lack `RETRIES` and `TOGETHER`.
pub(super) fn lacks_retries(error: &Error) -> bool {
    match error {
        Error::Unavailable { last, .. } => last.contains("format level 10"),
        _ => is_unknown_option(error),
    }
}

/// Whether the group, or its `ACKWAIT`, has been removed.
pub(super) fn is_removal(error: &Error) -> bool {
    let kind = error.server().map(ServerError::kind);
    matches!(kind, Some(ErrorKind::NoGroup | ErrorKind::NoSuchKey | ErrorKind::NoAckWait))
}

/// Whether the notes of a settlement do not fit into the job's record, also if they aborted a transaction.
pub(super) fn exceeds_notes_limit(error: &Error) -> bool {
    error.server().is_some_and(|reply| reply.message().contains("notes are limited"))
}

/// Whether an idempotent request should be repeated.
pub(super) fn is_transient(error: &Error) -> bool {
    error.is_passing() || error.fate() == Fate::Unknown
}

/// Tests whether `XSETTLE` works.
pub(super) async fn probe(client: Client, config: Config) -> Result<(), Error> {
    client.xsettle(&config.stream, &config.group, Settle::Renew, [NEVER_ISSUED]).await.map(drop)
}

/// Returns the group's policy. Fails unless it has `ACKWAIT` and guarded transactions work.
pub(super) async fn require(client: &Client, config: &Config) -> Result<Policy, Error> {
    let check = async {
        let policy = ops::read_policy(client.clone(), config.clone()).await?;
        let policy = policy.filter(|policy| policy.ack_wait.is_some()).ok_or_else(unsupported)?;
        let done = client.xsettle(&config.stream, &config.group, Settle::Done, [NEVER_ISSUED]);
        done.guard(client.transaction()).await.map(|_| policy)
    };
    check.await.map_err(|error| if is_transient(&error) { error } else { unsupported() })
}

/// Settles or renews attempts, each given by its receipt and its number. It is safe to repeat.
pub(super) async fn settle(
    client: Client,
    config: Config,
    mut settlement: Settlement,
    attempts: Vec<(Receipt, u64)>,
) -> Outcome {
    let receipts = Vec::from_iter(attempts.iter().map(|(receipt, _)| *receipt));
    let mut results = settlement.call(&client, &config, &receipts).await;
    // A server below format level 10 rejects `TOGETHER`.
    if results.as_ref().is_err_and(lacks_retries) && settlement.together.take().is_some() {
        results = settlement.call(&client, &config, &receipts).await;
    }
    // A refused progress note must not hold up the job.
    if matches!(results, Err(Error::Server(_))) && settlement.progress.take().is_some() {
        results = settlement.call(&client, &config, &receipts).await;
    }
    let stale = match results {
        Ok(results) => {
            let stale = receipts.into_iter().zip(results).filter(|(_, result)| *result == Settled::Stale);
            Ok(stale.map(|(receipt, _)| receipt).collect())
        }
        Err(error) if is_removal(&error) => Ok(receipts),
        Err(error) if is_rejection(&error) => {
            let stale = settle_by_id(client, config, settlement.action, attempts).await;
            return Outcome { stale, rejection: Some(error) };
        }
        Err(error) => Err(error),
    };
    Outcome { stale, rejection: None }
}

/// Uses Redis' commands for the jobs that the worker still held when its user lost the permission for `XSETTLE`.
async fn settle_by_id(
    client: Client,
    config: Config,
    action: Settle,
    attempts: Vec<(Receipt, u64)>,
) -> Result<Vec<Receipt>, Error> {
    let numbers = ops::Releases::from_iter(attempts.iter().map(|(receipt, number)| (receipt.id, *number)));
    let mut lost = Vec::new();
    match action {
        Settle::Done => ops::ack(client, config, numbers.into_keys().collect()).await?,
        Settle::Renew => lost = ops::renew(client, config, numbers.into_keys().collect(), true).await?,
        Settle::Fail | Settle::Fatal | Settle::Silent => ops::release(client, config, numbers).await?,
    }
    Ok(attempts
        .into_iter()
        .map(|(receipt, _)| receipt)
        .filter(|receipt| lost.contains(&receipt.id))
        .collect())
}

/// Acknowledges a job together with its writes and its result. Waits while the cluster is unavailable or full, so that
/// neither uses up the job's attempts. A refused fan-out that cannot be parked fails with the server's error.
pub(super) async fn commit(
    client: Client,
    config: Config,
    mut commit: Commit,
    (full_warning, parking): (FullWarning, Option<Parking>),
) -> Result<Guarded, Error> {
    let (receipt, mut failures, mut unknown) = (commit.receipt, 0, 0);
    let (mut waiting, mut parked) = (None, None);
    loop {
        let error = match commit.send(&client, &config).await {
            Err(error) if commit.progress.is_some() && (error.is_full() || exceeds_notes_limit(&error)) => {
                commit.progress = None;
                continue;
            }
            Err(error) if is_transient(&error) || error.is_full() => error,
            result => return result,
        };
        // A full node may reject the writes before it checks the guard, but it accepts a renewal.
        if error.fate() != Fate::Unknown {
            let renew = client.xsettle(&config.stream, &config.group, Settle::Renew, [receipt]);
            if renew.await.is_ok_and(|results| results == [Settled::Stale]) {
                return if commit.has_record { Ok(Guarded::Stale) } else { Err(error) };
            }
        }
        failures += 1;
        unknown += u32::from(error.fate() == Fate::Unknown);
        if unknown == UNKNOWN_COMMITS_MAX {
            return Err(error);
        }
        if error.is_full() {
            full_warning.report(&error);
            if !fans_out(&commit.writes) {
                waiting.get_or_insert_with(|| full_warning.waiting.charge(1));
            } else if parked.is_none() {
                parked =
                    Some(parking.as_ref().and_then(|parking| parking.park(&commit.writes)).ok_or(error)?);
            }
        } else {
            tracing::warn!(target: "weir_client", id = %receipt.id, %error, "failed to commit a job; retrying");
        }
        let extra_pause =
            parking.as_ref().filter(|_| parked.is_some()).map_or(Duration::ZERO, Parking::pause);
        weir_env::time::sleep(client.inner.backoff(failures) + extra_pause).await;
    }
}

/// Acknowledges `count` jobs together with their writes. Returns `None` if that was refused, or its outcome is unknown.
pub(super) async fn commit_many(done: XSettle, writes: Transaction, count: usize) -> Option<Vec<Settled>> {
    if writes.cmds.is_empty() {
        return done.await.ok().filter(|verdicts| verdicts.len() == count);
    }
    let guarded = done.guard(writes).await.ok()?;
    (guarded != Guarded::Stale).then(|| vec![Settled::Applied; count])
}

/// Lets the refused commits of a worker share one warning.
#[derive(Clone, Default)]
pub(super) struct FullWarning {
    last_refusal: Arc<Mutex<Option<Instant>>>,
    /// The number of commits that wait for room.
    waiting: Tally,
}

impl FullWarning {
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.total() > 0
    }

    fn report(&self, error: &Error) {
        let previous = self.last_refusal.lock().replace(Instant::now());
        if previous.is_none_or(|refused| refused.elapsed() >= FULL_QUIET) {
            tracing::warn!(
                target: "weir_client", %error,
                "the server is full; keeping finished jobs and repeating their commits until it has room"
            );
        }
    }
}
