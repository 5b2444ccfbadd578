//! The worker's part in job records: inputs, progress, and letting go of a cancelled job.

use super::{Attempt, ReceiptEvent, Stage};
use crate::commands::records::{AFTER_FIELD, ALLOW_FAILURES_FIELD, PROGRESS_NOTE};
use crate::worker::receipt_ops::{self, Settlement};
use crate::worker::runner::Runner;
use crate::worker::{Delivery, HandlerError};
use crate::{Client, Entry, Error, JobState, JobStatus, Receipt, Settle, Settled, TakenJob};
use bytes::Bytes;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use weir_env::time::sleep;

/// The wait before a new progress value is sent. A job that ends sooner needs no request for it.
const PROGRESS_DELAY: Duration = Duration::from_millis(200);
/// The wait of a job whose inputs are unfinished, or could not be read.
const INPUTS_DELAY: Duration = Duration::from_secs(1);

/// The worker's state for an attempt at a job with a record.
pub(super) struct Record {
    pub(super) id: Bytes,
    /// `None` while they are being read.
    pub(super) inputs: Option<Vec<JobStatus>>,
    /// Whether the server has rejected the receipt, which is how a worker learns of a cancellation.
    pub(super) is_stale: bool,
}

/// The reason why a job with inputs does not run.
enum Obstacle {
    /// An input was replayed, or the cluster is unavailable.
    NotYet,
    Failure(Settle, String),
}

type CheckedInputs = Result<Vec<JobStatus>, HandlerError>;

impl Obstacle {
    /// Fails an attempt in place of its handler.
    fn fail(self, delivery: &Delivery) -> HandlerError {
        match self {
            Obstacle::NotYet => {
                delivery.postpone(INPUTS_DELAY);
                HandlerError::new("the job's inputs are unfinished, or cannot be read yet")
            }
            Obstacle::Failure(action, why) => {
                delivery.requests.lock().on_error = Some((action, None));
                HandlerError::new(why)
            }
        }
    }
}

impl Runner {
    /// Returns the state for a job's record, if it has one, and starts to read its inputs.
    pub(super) fn open_record(&self, job: &TakenJob) -> Option<Record> {
        let (id, receipt) = (job.record_id.clone()?, job.receipt);
        if job.input_count > 0 {
            let read = read_inputs(self.client.clone(), self.config.stream.clone(), id.clone());
            self.request(async move { ReceiptEvent::InputsRead(receipt, read.await) });
        }
        Some(Record { id, inputs: (job.input_count == 0).then(Vec::new), is_stale: false })
    }

    pub(super) fn inputs_read(&mut self, receipt: Receipt, result: Result<Vec<JobStatus>, Error>) {
        let Some((Attempt { record: Some(record), .. }, Stage::Ready(job))) =
            self.receipts.held.get_mut(&receipt)
        else {
            return;
        };
        match check_inputs(&job.entry, job.input_count, result) {
            Ok(inputs) => record.inputs = Some(inputs),
            Err(Obstacle::NotYet) => self.finish_held(receipt, Settlement::give_back(Some(INPUTS_DELAY))),
            Err(Obstacle::Failure(action, why)) => {
                tracing::warn!(target: "weir_client", id = %receipt.id, why, "job failed without running");
                self.finish_held(receipt, Settlement::failure(action, None, &why));
            }
        }
    }

    /// Starts to check the inputs of an entry without a receipt, if it seems to have any. Its handler must await the result.
    pub(in crate::worker::runner) fn look_up_inputs(
        &self,
        delivery: &Delivery,
    ) -> Option<oneshot::Receiver<CheckedInputs>> {
        if delivery.receipt.is_some() {
            return None;
        }
        let count: u64 = delivery.entry.get_str(AFTER_FIELD)?.parse().ok()?;
        let info = self.client.xinfo_entry(&self.config.stream, &self.config.group, delivery.entry.id);
        let (client, delivery) = (self.client.clone(), delivery.clone());
        let (sender, receiver) = oneshot::channel();
        self.request(async move {
            let checked = match info.await.map(|info| info.record_id) {
                Ok(Some(id)) => {
                    let read = read_inputs(client, delivery.stream.clone(), id).await;
                    check_inputs(&delivery.entry, count, read)
                }
                Err(error) if receipt_ops::is_transient(&error) => Err(Obstacle::NotYet),
                // An ordinary entry may have such a field too.
                _ => Ok(Vec::new()),
            };
            let _ = sender.send(checked.map_err(|obstacle| obstacle.fail(&delivery)));
            ReceiptEvent::Reported
        });
        Some(receiver)
    }

    /// Returns the channel for a handler's progress. Its values are sent until the sender is dropped.
    pub(super) fn forward_progress(&self, receipt: Receipt) -> watch::Sender<Option<Bytes>> {
        let (sender, mut values) = watch::channel(None::<Bytes>);
        let (client, stream, group) =
            (self.client.clone(), self.config.stream.clone(), self.config.group.clone());
        self.request(async move {
            while values.changed().await.is_ok() {
                sleep(PROGRESS_DELAY).await;
                if values.has_changed().is_err() {
                    break;
                }
                let value = values.borrow_and_update().clone();
                // The regular renewals carry no note, so a refusal here does not cost the lease.
                match client
                    .xsettle(&stream, &group, Settle::Renew, [receipt])
                    .note(PROGRESS_NOTE, value)
                    .await
                {
                    Ok(results) if results == [Settled::Stale] => return ReceiptEvent::Stale(receipt),
                    Ok(_) => {}
                    Err(error) if receipt_ops::is_transient(&error) => values.mark_changed(),
                    Err(error) => {
                        tracing::debug!(target: "weir_client", %error, "cannot store a job's progress")
                    }
                }
            }
            ReceiptEvent::Reported
        });
        sender
    }

    /// Ends an attempt whose receipt is stale, once no handler runs for it. A cancelled job keeps its key and name until then.
    pub(super) fn let_go(&mut self, receipt: Receipt) {
        if let Some((attempt, _)) = self.receipts.held.remove(&receipt)
            && attempt.record.is_some()
        {
            self.receipts.finished.insert(receipt, (attempt, Settlement::LET_GO));
        }
    }

    fn finish_held(&mut self, receipt: Receipt, settlement: Settlement) {
        self.withdraw(receipt);
        if let Some((attempt, _)) = self.receipts.held.remove(&receipt) {
            self.receipts.finished.insert(receipt, (attempt, settlement));
        }
    }
}

/// Returns `false` if the record cannot be read.
pub(super) async fn is_cancelled(client: &Client, stream: &[u8], id: Bytes) -> bool {
    let status = client.xjob_without_notes(stream, &[id]).await.unwrap_or_default().pop().flatten();
    status.is_some_and(|status| matches!(status.state, JobState::Cancelling | JobState::Cancelled))
}

/// Omits the inputs whose records are gone.
async fn read_inputs(client: Client, stream: Bytes, id: Bytes) -> Result<Vec<JobStatus>, Error> {
    let ids = client.input_ids(&stream, &id).await?;
    Ok(client.xjob_in_pages(&stream, &ids).await?.into_iter().flatten().collect())
}

fn check_inputs(
    entry: &Entry,
    count: u64,
    read: Result<Vec<JobStatus>, Error>,
) -> Result<Vec<JobStatus>, Obstacle> {
    let inputs = match read {
        Ok(inputs) => inputs,
        Err(error) if receipt_ops::is_transient(&error) => return Err(Obstacle::NotYet),
        Err(error) => {
            return Err(Obstacle::Failure(Settle::Fail, format!("cannot read the job's inputs: {error}")));
        }
    };
    if inputs.iter().any(|input| !input.state.has_ended()) {
        return Err(Obstacle::NotYet);
    }
    if (inputs.len() as u64) < count {
        let why = "InputFailed: the record of an input is no longer kept; submit the jobs again";
        return Err(Obstacle::Failure(Settle::Fatal, why.into()));
    }
    if entry.get_str(ALLOW_FAILURES_FIELD) != Some("1")
        && let Some(failed) = inputs.iter().find(|input| input.state != JobState::Done)
    {
        return Err(Obstacle::Failure(Settle::Fatal, format!("InputFailed: {failed}")));
    }
    Ok(inputs)
}
