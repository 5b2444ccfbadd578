//! Reads and checks the inputs of a job: the records of the jobs that it runs after.

use super::context::Context;
use super::events::Event;
use crate::commands::records::{AFTER_FIELD, ALLOW_FAILURES_FIELD};
use crate::worker::{Delivery, HandlerError, receipt_ops};
use crate::{Client, Entry, Error, JobState, JobStatus, Settle};
use bytes::Bytes;
use std::time::Duration;
use tokio::sync::oneshot;

/// The wait of a job whose inputs are unfinished, or could not be read.
pub(super) const INPUTS_DELAY: Duration = Duration::from_secs(1);

/// The reason why a job with inputs does not run.
pub(super) enum Obstacle {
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

/// Starts to check the inputs of an entry without a receipt, if it seems to have any. Its handler
/// must await the result.
pub(super) fn look_up(cx: &Context, delivery: &Delivery) -> Option<oneshot::Receiver<CheckedInputs>> {
    if delivery.receipt.is_some() {
        return None;
    }
    let count: u64 = delivery.entry.get_str(AFTER_FIELD)?.parse().ok()?;
    let info = cx.client.xinfo_entry(&cx.config.stream, &cx.config.group, delivery.entry.id);
    let client = cx.client.clone();
    let delivery = delivery.clone();
    let (sender, receiver) = oneshot::channel();
    cx.send(async move {
        let checked = match info.await.map(|info| info.record_id) {
            Ok(Some(id)) => {
                let inputs = read(client, delivery.stream.clone(), id).await;
                check(&delivery.entry, count, inputs)
            }
            Err(error) if receipt_ops::is_transient(&error) => Err(Obstacle::NotYet),
            // An ordinary entry may have such a field too.
            _ => Ok(Vec::new()),
        };
        let _ = sender.send(checked.map_err(|obstacle| obstacle.fail(&delivery)));
        Event::Reported
    });
    Some(receiver)
}

/// Omits the inputs whose records are gone.
pub(super) async fn read(client: Client, stream: Bytes, id: Bytes) -> Result<Vec<JobStatus>, Error> {
    let ids = client.input_ids(&stream, &id).await?;
    Ok(client.xjob_in_pages(&stream, &ids).await?.into_iter().flatten().collect())
}

pub(super) fn check(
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
