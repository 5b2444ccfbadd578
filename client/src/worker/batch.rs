//! Handlers that get many jobs at once.

use super::delivery::Requests;
use super::{BatchHandler, Delivery, Handler, HandlerError, Worker, WorkerBuilder};
use crate::duration::bounded;
use crate::{Error, Settle};
use parking_lot::Mutex;
use std::fmt::Display;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const SIZE_MAX: usize = 1000;

/// The jobs of one call of a [batch handler](WorkerBuilder::run_batches).
///
/// Outcomes are matched to jobs by their position, so a batch is a read-only slice:
///
/// ```compile_fail,E0596
/// fn handle(mut jobs: weir_client::Batch) {
///     jobs.reverse();
/// }
/// ```
#[derive(Debug)]
pub struct Batch(Vec<Delivery>);

impl From<Vec<Delivery>> for Batch {
    fn from(jobs: Vec<Delivery>) -> Batch {
        Batch(jobs)
    }
}

impl Deref for Batch {
    type Target = [Delivery];

    fn deref(&self) -> &[Delivery] {
        &self.0
    }
}

impl<'a> IntoIterator for &'a Batch {
    type Item = &'a Delivery;
    type IntoIter = std::slice::Iter<'a, Delivery>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// The value of a [batch handler](WorkerBuilder::run_batches): `()` if all jobs succeeded, or one `Result` per job.
pub trait BatchOutcome {
    /// Returns the error text, if any, of each job in a batch of this size.
    fn into_failures(self, size: usize) -> Vec<Option<String>>;
}

impl BatchOutcome for () {
    fn into_failures(self, size: usize) -> Vec<Option<String>> {
        vec![None; size]
    }
}

impl<E: Display> BatchOutcome for Vec<Result<(), E>> {
    fn into_failures(self, _size: usize) -> Vec<Option<String>> {
        self.into_iter().map(|outcome| outcome.err().map(|error| error.to_string())).collect()
    }
}

impl WorkerBuilder {
    /// Sets the most jobs in a batch of [`run_batches`](Self::run_batches), from 1 to 1,000. The default is 100.
    pub fn batch_size(mut self, jobs: usize) -> Self {
        self.config.batch_size = jobs;
        self
    }

    /// Sets how long the first job of a batch waits for the batch to fill. The default is 50 ms.
    pub fn batch_wait(mut self, time: Duration) -> Self {
        self.config.batch_wait = bounded(time);
        self
    }

    /// Like [`run`](Self::run), but calls the handler with many jobs. The concurrency and the timeout apply to batches.
    ///
    /// The handler returns `Ok(())`, or `Ok` with one `Result` per job, in order. An `Err`, a panic, a timeout or a
    /// list of another length fails all its jobs. [`Delivery::give_up`] is then ignored, unless the batch has only one.
    /// They are retried in ever smaller batches, or one by one below format level 10, and a bad job costs the others at
    /// most one attempt.
    ///
    /// Once the handler has seen that one job is [lost or cancelled](Delivery::lease_lost), only one `Result` per job
    /// finishes the others. After `Ok(())` or `Err`, they return to the queue with no attempt spent.
    ///
    /// With [`runs`](Self::runs), a batch can have consecutive jobs of an ordering key. Those after a failed one
    /// return to the queue.
    ///
    /// # Errors
    ///
    /// As for [`run`](Self::run) with [`require_receipts`](Self::require_receipts), which this method implies. Returns
    /// [`Error::Invalid`] if the size is out of range, the policy allows only one attempt, or the worker has
    /// [`prefetch`](Self::prefetch), or [`take_ahead`](Self::take_ahead) without `runs`.
    pub async fn run_batches<F, R, T, E>(self, handler: F) -> Result<Worker, Error>
    where
        F: Fn(Batch) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T, E>> + Send + 'static,
        T: BatchOutcome,
        E: Display,
    {
        let handler: BatchHandler = Arc::new(move |jobs: Vec<Delivery>| {
            let size = jobs.len();
            let requests = BatchRequests::of(&jobs);
            let run = handler(jobs.into());
            Box::pin(async move {
                let outcome = run.await.map_err(HandlerError::new)?;
                // `()` stands for this many successes, whereas a list has its own length.
                let implied = if requests.has_seen_loss() { 0 } else { size };
                one_per_job(outcome.into_failures(implied), size)
            })
        });
        self.run_boxed_batches(handler).await
    }

    pub(super) async fn run_boxed_batches(self, handler: BatchHandler) -> Result<Worker, Error> {
        let config = &self.config;
        if !(1..=SIZE_MAX).contains(&config.batch_size) {
            return Err(Error::Invalid("batch_size must be from 1 to 1,000".into()));
        }
        if config.prefetch > config.concurrency || (config.take_ahead && !config.runs) {
            let why =
                "a batch handler cannot have prefetch or take_ahead; raise batch_size or concurrency instead";
            return Err(Error::Invalid(why.into()));
        }
        let handler: BatchHandler = Arc::new(move |jobs: Vec<Delivery>| {
            let requests = BatchRequests::of(&jobs);
            let run = handler(jobs);
            Box::pin(async move { run.await.map_err(|error| requests.excuse_after_loss(error)) })
        });
        let shared = handler.clone();
        let single: Handler = Arc::new(move |job: Delivery| {
            let run = shared(vec![job]);
            Box::pin(async move {
                match run.await?.pop().flatten() {
                    Some(message) => Err(HandlerError { message }),
                    None => Ok(()),
                }
            })
        });
        self.require_receipts().launch(single, Some(handler), Handle::current()).await
    }
}

/// What a handler has asked for and seen, for each job of its batch.
struct BatchRequests(Vec<Arc<AssertUnwindSafe<Mutex<Requests>>>>);

impl BatchRequests {
    fn of(jobs: &[Delivery]) -> BatchRequests {
        BatchRequests(jobs.iter().map(|job| job.requests.clone()).collect())
    }

    fn has_seen_loss(&self) -> bool {
        self.0.iter().any(|requests| requests.lock().has_seen_loss)
    }

    /// Spares the jobs their attempts, if the handler may have stopped because one of them was lost.
    fn excuse_after_loss(&self, error: HandlerError) -> HandlerError {
        if !self.has_seen_loss() {
            return error;
        }
        for requests in &self.0 {
            requests.lock().on_error.get_or_insert((Settle::Silent, None));
        }
        HandlerError::new(format!("a job of the batch was cancelled, or lost its lease: {}", error.message))
    }
}

pub(super) fn one_per_job<T>(outcomes: Vec<T>, size: usize) -> Result<Vec<T>, HandlerError> {
    if outcomes.len() == size {
        return Ok(outcomes);
    }
    let count = outcomes.len();
    Err(HandlerError::new(format!(
        "the handler returned {count} outcomes for {size} jobs; return one per job, in order"
    )))
}
