//! The worker's requests for the record of a job: its inputs, its progress and its cancellation.

use crate::commands::records::PROGRESS_NOTE;
use crate::worker::receipt_ops;
use crate::worker::runner::inputs;
use crate::worker::runner::{Context, Event, ReceiptEvent};
use crate::{Client, JobState, JobStatus, Receipt, Settle, Settled, TakenJob};
use bytes::Bytes;
use std::time::Duration;
use tokio::sync::watch;
use weir_env::time::sleep;

/// The wait before a new progress value is sent. A job that ends sooner needs no request for it.
const PROGRESS_DELAY: Duration = Duration::from_millis(200);

/// The worker's state for an attempt at a job with a record.
pub(super) struct Record {
    pub(super) id: Bytes,
    /// `None` while they are being read.
    pub(super) inputs: Option<Vec<JobStatus>>,
    /// Whether the server has rejected the receipt, which is how a worker learns of a cancellation.
    pub(super) is_stale: bool,
}

impl Record {
    /// Returns the state for a job's record, if it has one, and starts to read its inputs.
    pub(super) fn open(cx: &Context, job: &TakenJob) -> Option<Record> {
        let id = job.record_id.clone()?;
        if job.input_count > 0 {
            let receipt = job.receipt;
            let read = inputs::read(cx.client.clone(), cx.config.stream.clone(), id.clone());
            cx.send(async move { ReceiptEvent::InputsRead(receipt, read.await) });
        }
        Some(Record { id, inputs: (job.input_count == 0).then(Vec::new), is_stale: false })
    }
}

/// Returns the channel for a handler's progress. Its values are sent until the sender is dropped.
pub(super) fn forward_progress(cx: &Context, receipt: Receipt) -> watch::Sender<Option<Bytes>> {
    let (sender, mut values) = watch::channel(None::<Bytes>);
    let client = cx.client.clone();
    let stream = cx.config.stream.clone();
    let group = cx.config.group.clone();
    cx.send(async move {
        while values.changed().await.is_ok() {
            sleep(PROGRESS_DELAY).await;
            if values.has_changed().is_err() {
                break;
            }
            let value = values.borrow_and_update().clone();
            // The regular renewals carry no note, so an error here does not cost the lease.
            let renew = client.xsettle(&stream, &group, Settle::Renew, [receipt]);
            match renew.note(PROGRESS_NOTE, value).await {
                Ok(results) if results == [Settled::Stale] => {
                    return ReceiptEvent::StaleProgress(receipt).into();
                }
                Ok(_) => {}
                Err(error) if receipt_ops::is_transient(&error) => values.mark_changed(),
                Err(error) => {
                    tracing::debug!(target: "weir_client", %error, "cannot store a job's progress")
                }
            }
        }
        Event::Reported
    });
    sender
}

/// Returns `false` if the record cannot be read.
pub(super) async fn is_cancelled(client: &Client, stream: &[u8], id: Bytes) -> bool {
    let status = client.xjob_without_notes(stream, &[id]).await.unwrap_or_default().pop().flatten();
    status.is_some_and(|status| matches!(status.state, JobState::Cancelling | JobState::Cancelled))
}
