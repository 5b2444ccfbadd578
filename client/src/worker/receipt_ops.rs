//! The requests that a worker sends for jobs with receipts.

use super::{Config, ops};
use crate::command::Cmd;
use crate::{Client, EntryId, Error, Fate, Guarded, Receipt, ServerError, Settle, Settled};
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
}

impl Settlement {
    pub(super) const DONE: Settlement =
        Settlement { action: Settle::Done, delay: None, error: None, is_unstarted: false };
    pub(super) const RENEW: Settlement =
        Settlement { action: Settle::Renew, delay: None, error: None, is_unstarted: false };

    /// Returns a job that has not started. It needs format level 9.
    pub(super) fn give_back(delay: Option<Duration>) -> Settlement {
        Settlement { action: Settle::Silent, delay, error: None, is_unstarted: true }
    }

    pub(super) fn failure(action: Settle, delay: Option<Duration>, why: &str) -> Settlement {
        let text = &why.as_bytes()[..why.len().min(ERROR_BYTES_MAX)];
        Settlement { action, delay, error: Some(Bytes::copy_from_slice(text)), is_unstarted: false }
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

/// Whether the group, or its `ACKWAIT`, has been removed.
pub(super) fn is_removal(error: &Error) -> bool {
    let kind = error.server().map(ServerError::kind);
    matches!(kind, Some(ErrorKind::NoGroup | ErrorKind::NoSuchKey | ErrorKind::NoAckWait))
}

/// Whether an idempotent request should be repeated.
pub(super) fn is_transient(error: &Error) -> bool {
    error.is_passing() || error.fate() == Fate::Unknown
}

/// Tests whether `XSETTLE` works.
pub(super) async fn probe(client: Client, config: Config) -> Result<(), Error> {
    client.xsettle(&config.stream, &config.group, Settle::Renew, [NEVER_ISSUED]).await.map(drop)
}

/// Fails unless the group has `ACKWAIT` and guarded transactions work.
pub(super) async fn require(client: &Client, config: &Config) -> Result<(), Error> {
    let check = async {
        let policy = ops::read_policy(client.clone(), config.clone()).await?;
        policy.and_then(|policy| policy.ack_wait).ok_or_else(unsupported)?;
        let done = client.xsettle(&config.stream, &config.group, Settle::Done, [NEVER_ISSUED]);
        done.guard(client.transaction()).await.map(drop)
    };
    check.await.map_err(|error| if is_transient(&error) { error } else { unsupported() })
}

/// Settles or renews attempts, each given by its receipt and its number. It is safe to repeat.
pub(super) async fn settle(
    client: Client,
    config: Config,
    settlement: Settlement,
    attempts: Vec<(Receipt, u64)>,
) -> Outcome {
    let receipts = Vec::from_iter(attempts.iter().map(|(receipt, _)| *receipt));
    let mut call = client.xsettle(&config.stream, &config.group, settlement.action, receipts.clone());
    if settlement.is_unstarted {
        call = call.unstarted();
    }
    if let Some(delay) = settlement.delay {
        call = call.delay(delay);
    }
    if let Some(text) = settlement.error {
        call = call.error(text);
    }
    let results = match settlement.action {
        // A reply that never arrives must leave time for another renewal.
        Settle::Renew => call.timeout((config.lease / 3).max(RENEWAL_TIMEOUT_MIN)).await,
        _ => call.await,
    };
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

/// Acknowledges a job together with its writes. Waits while the cluster is unavailable or full, so that
/// neither uses up the job's attempts.
pub(super) async fn commit(
    client: Client,
    config: Config,
    receipt: Receipt,
    writes: Vec<Cmd>,
    full_warning: FullWarning,
) -> Result<Guarded, Error> {
    let (mut failures, mut unknown) = (0, 0);
    loop {
        let mut transaction = client.transaction();
        transaction.cmds.clone_from(&writes);
        let done = client.xsettle(&config.stream, &config.group, Settle::Done, [receipt]);
        let error = match done.guard(transaction).await {
            Err(error) if is_transient(&error) || error.is_full() => error,
            result => return result,
        };
        // A full node may reject the writes before it checks the guard, but it accepts a renewal.
        if error.fate() != Fate::Unknown {
            let renew = client.xsettle(&config.stream, &config.group, Settle::Renew, [receipt]);
            if renew.await.is_ok_and(|results| results == [Settled::Stale]) {
                return Err(error);
            }
        }
        failures += 1;
        unknown += u32::from(error.fate() == Fate::Unknown);
        if unknown == UNKNOWN_COMMITS_MAX {
            return Err(error);
        }
        if error.is_full() {
            full_warning.report(&error);
        } else {
            tracing::warn!(target: "weir_client", id = %receipt.id, %error, "failed to commit a job; retrying");
        }
        weir_env::time::sleep(client.inner.backoff(failures)).await;
    }
}

/// Lets the refused commits of a worker share one warning. Holds the time of the last refusal.
#[derive(Clone, Default)]
pub(super) struct FullWarning(Arc<Mutex<Option<Instant>>>);

impl FullWarning {
    fn report(&self, error: &Error) {
        let previous = self.0.lock().replace(Instant::now());
        if previous.is_none_or(|refused| refused.elapsed() >= FULL_QUIET) {
            tracing::warn!(
                target: "weir_client", %error,
                "the server is full; keeping finished jobs and repeating their commits until it has room"
            );
        }
    }
}
