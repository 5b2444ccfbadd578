//! Sends submissions, and resends them for as long as that is safe.

use super::{JobHandle, NewJob, Queue, explain_unsupported};
use crate::call::{Limits, rejected};
use crate::command::{Cmd, Unit};
use crate::connection::NotAfter;
use crate::error::Error;
use crate::reply::FromValue;
use std::time::Duration;
use weir_env::time::Instant;
use weir_resp::Value;

/// Half of the time for which the server is certain to know the id of an ended job.
const RESEND_FOR: Duration = Duration::from_secs(50);
const BATCH_JOBS_MAX: usize = 1000;
/// A batch ends with the job that takes it past this size.
const BATCH_BYTES: usize = 8 << 20;

/// The error of [`Queue::submit_many`].
#[derive(Debug, Clone, thiserror::Error)]
#[error("{error} ({} of {} jobs were confirmed)", .handles.iter().flatten().count(), .handles.len())]
#[non_exhaustive]
pub struct SubmitError {
    /// The first error. If it is [`Error::Unknown`], jobs without a handle may have been submitted too.
    pub error: Error,
    /// For each job in order, its handle if the server has confirmed it.
    pub handles: Vec<Option<JobHandle>>,
}

/// An encoded job, with its handle as long as it is not merged.
pub(crate) struct Submission {
    pub(crate) handle: JobHandle,
    pub(crate) cmd: Cmd,
}

impl Submission {
    fn confirm(&self, reply: Value) -> Result<JobHandle, Error> {
        if let Some(text) = reply.error() {
            return Err(rejected(text));
        }
        let (id, _) =
            <(String, Value)>::from_value(reply).map_err(|got| Error::unexpected("XSUBMIT", &got))?;
        Ok(self.handle.with_effective_id(id))
    }
}

impl Queue {
    /// Submits a job with a record, and creates the stream if necessary.
    ///
    /// After a lost reply the call is retried with the same id, for at most 50 seconds, so it submits the job once.
    ///
    /// # Errors
    ///
    /// - [`Error::Invalid`] if the job's data or options are invalid.
    /// - [`Error::Server`] with the code `NOJOB` if the queue does not know one of its inputs.
    /// - [`Error::Unsupported`] if the server has no job records.
    /// - [`Error::Unknown`] if no retry got a reply. A job with your own [id](NewJob::id) can be submitted again.
    pub async fn submit(&self, job: NewJob) -> Result<JobHandle, Error> {
        let submission = self.encode(job)?;
        submission.confirm(self.send(&submission.cmd.unit()).await?)
    }

    /// Submits jobs in order, in transactions of up to 1,000, and returns their handles.
    ///
    /// # Errors
    ///
    /// As for [`Queue::submit`]. If a job is invalid, nothing is sent. Otherwise the error says which jobs were submitted.
    pub async fn submit_many(
        &self,
        jobs: impl IntoIterator<Item = NewJob>,
    ) -> Result<Vec<JobHandle>, SubmitError> {
        let jobs = Vec::from_iter(jobs);
        let (count, mut handles) = (jobs.len(), Vec::new());
        if let Err(error) = self.send_in_batches(jobs, &mut handles).await {
            handles.resize(count, None);
            return Err(SubmitError { error, handles });
        }
        Ok(handles.into_iter().flatten().collect())
    }

    pub(crate) fn encode(&self, job: NewJob) -> Result<Submission, Error> {
        let rng = &self.client.env().rng;
        let (id, cmd) = job.encode(&self.stream, &self.default_group(), || {
            format!("{:016x}{:016x}", rng.u64(), rng.u64())
        })?;
        Ok(Submission { handle: self.job(id), cmd })
    }

    /// Stops after the first batch that has an error.
    async fn send_in_batches(
        &self,
        jobs: Vec<NewJob>,
        handles: &mut Vec<Option<JobHandle>>,
    ) -> Result<(), Error> {
        let submissions = jobs.into_iter().map(|job| self.encode(job)).collect::<Result<Vec<_>, Error>>()?;
        while handles.len() < submissions.len() {
            let batch = first_batch(&submissions[handles.len()..]);
            let unit = Unit::transaction("XSUBMIT", batch.iter().map(|submission| &submission.cmd));
            // A guarded unit fails with the reason for an `EXECABORT`.
            let replies = match self.send(&Unit { guarded: true, ..unit }).await? {
                Value::Array(replies) if replies.len() == batch.len() => replies,
                other => return Err(Error::unexpected("XSUBMIT", &other)),
            };
            let results = Vec::from_iter(batch.iter().zip(replies).map(|(sent, reply)| sent.confirm(reply)));
            handles.extend(results.iter().map(|result| result.as_ref().ok().cloned()));
            if let Some(error) = results.into_iter().find_map(Result::err) {
                return Err(explain_unsupported(error));
            }
        }
        Ok(())
    }

    async fn send(&self, unit: &Unit) -> Result<Value, Error> {
        let not_after = Some(NotAfter::within(&*self.client.env().clock, RESEND_FOR));
        let limits = Limits { deadline: Instant::now() + self.client.options().timeout, not_after };
        let mut replies = self.client.inner.run(unit, limits).await.map_err(explain_unsupported)?;
        Ok(replies.pop().unwrap_or(Value::Null))
    }
}

fn first_batch(submissions: &[Submission]) -> &[Submission] {
    let (mut count, mut bytes) = (0, 0);
    while count < submissions.len().min(BATCH_JOBS_MAX) && bytes < BATCH_BYTES {
        bytes += submissions[count].cmd.args.len();
        count += 1;
    }
    &submissions[..count]
}
