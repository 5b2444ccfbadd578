//! What a handler stores as JSON: its result, its progress, and further jobs.

use super::batch::one_per_job;
use super::delivery::Requests;
use super::{Batch, BatchHandler, Delivery, Handler, HandlerError, Worker, WorkerBuilder};
use crate::{Error, JobHandle, NewJob, Queue, Settle};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::Serialize;
use std::fmt::Display;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The server's limit for all notes of a job together.
const RESULT_BYTES_MAX: usize = 1 << 20;
/// Leaves most of that limit to the result.
const PROGRESS_BYTES_MAX: usize = 64 << 10;

impl WorkerBuilder {
    /// Like [`run`](Self::run), but stores the handler's value as the result of its job. Needs the `serde` feature.
    ///
    /// The result commits with the acknowledgement. It is ignored if the job has no record. If it cannot be serialized,
    /// or does not fit into the record's 1 MiB of notes, the worker gives up on the job.
    ///
    /// # Errors
    ///
    /// As for [`run`](Self::run) with [`require_receipts`](Self::require_receipts), which this method implies.
    pub async fn run_with_results<F, R, T, E>(self, handler: F) -> Result<Worker, Error>
    where
        F: Fn(Delivery) -> R + Send + Sync + 'static,
        R: Future<Output = Result<T, E>> + Send + 'static,
        T: Serialize,
        E: Display,
    {
        let handler: Handler = Arc::new(move |delivery: Delivery| {
            let requests = delivery.record_id.is_some().then(|| delivery.requests.clone());
            let run = handler(delivery);
            Box::pin(async move {
                let value = run.await.map_err(HandlerError::new)?;
                let Some(requests) = requests else { return Ok(()) };
                store_result(&requests.0, &value)
            })
        });
        self.require_receipts().run_boxed(handler, Handle::current()).await
    }

    /// Like [`run_batches`](Self::run_batches), but stores each `Ok` value as the [result](Self::run_with_results) of its
    /// job. Needs the `serde` feature.
    ///
    /// # Errors
    ///
    /// As for [`run_batches`](Self::run_batches).
    pub async fn run_batches_with_results<F, R, T, E>(self, handler: F) -> Result<Worker, Error>
    where
        F: Fn(Batch) -> R + Send + Sync + 'static,
        R: Future<Output = Result<Vec<Result<T, E>>, E>> + Send + 'static,
        T: Serialize,
        E: Display,
    {
        let handler: BatchHandler = Arc::new(move |jobs: Vec<Delivery>| {
            let requests =
                Vec::from_iter(jobs.iter().map(|job| job.record_id.is_some().then(|| job.requests.clone())));
            let run = handler(jobs.into());
            Box::pin(async move {
                let outcomes = run.await.map_err(HandlerError::new)?;
                let mut failures = Vec::new();
                for job in one_per_job(outcomes, requests.len())?.into_iter().zip(requests) {
                    failures.push(match job {
                        (Err(error), _) => Some(error.to_string()),
                        (Ok(value), Some(requests)) => {
                            store_result(&requests.0, &value).err().map(|error| error.message)
                        }
                        (Ok(_), None) => None,
                    });
                }
                Ok(failures)
            })
        });
        self.run_boxed_batches(handler).await
    }
}

fn store_result<T: Serialize>(requests: &Mutex<Requests>, value: &T) -> Result<(), HandlerError> {
    match encode("result", value, RESULT_BYTES_MAX) {
        Ok(json) => {
            requests.lock().result = (json != "null").then_some(json);
            Ok(())
        }
        Err(error) => {
            requests.lock().on_error = Some((Settle::Fatal, None));
            Err(HandlerError::new(error))
        }
    }
}

impl Delivery {
    /// Reports the job's progress, without waiting for the server. Needs the `serde` feature.
    ///
    /// The worker sends the latest value a few times per second, and with the attempt's outcome. The call does nothing
    /// if the job has no record, or the handler has finished.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `value` cannot be serialized, or is larger than 64 KiB.
    pub fn progress<T: Serialize + ?Sized>(&self, value: &T) -> Result<(), Error> {
        if self.record_id.is_some() {
            let json = encode("progress", value, PROGRESS_BYTES_MAX)?;
            if let Some(progress) = &self.requests.lock().progress {
                progress.send_replace(Some(json));
            }
        }
        Ok(())
    }

    /// Submits a job as an [attached](Self::attach) write, and therefore exactly once. Needs the `serde` feature.
    ///
    /// Later submissions can name the handle in [`NewJob::after`]. The job does not exist before the commit, so
    /// [`JobHandle::is_merged`] is always `false`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the job's data or options are invalid. See also [`attach`](Self::attach).
    pub fn submit(&self, queue: &Queue, job: NewJob) -> Result<JobHandle, Error> {
        let submission = queue.encode(job)?;
        self.attach_cmd(submission.cmd)?;
        Ok(submission.handle)
    }
}

fn encode<T: Serialize + ?Sized>(note: &str, value: &T, bytes_max: usize) -> Result<Bytes, Error> {
    match serde_json::to_vec(value) {
        Ok(json) if json.len() <= bytes_max => Ok(json.into()),
        Ok(json) => Err(Error::Invalid(format!(
            "the job's {note} has {} bytes, but the limit is {bytes_max}; store it elsewhere and use a reference to it",
            json.len()
        ))),
        Err(error) => Err(Error::Invalid(format!("cannot serialize the job's {note}: {error}"))),
    }
}
