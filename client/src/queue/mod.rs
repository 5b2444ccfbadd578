//! Jobs with records, in the format that the Python and TypeScript libraries use.

mod handle;
mod new_job;
mod outcome;
mod set_up;
mod submit;
mod waiters;

pub use handle::JobHandle;
pub use new_job::NewJob;
pub use outcome::JobError;
pub use set_up::SetUp;
pub use submit::SubmitError;

use crate::client::Client;
use crate::error::{Error, ServerError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use waiters::Waiters;
use weir_resp::ErrorKind;

/// Submits jobs to a stream, and finds them by id. Created by [`Client::queue`].
///
/// Clones are cheap, and poll for their results together.
#[derive(Clone)]
pub struct Queue {
    client: Client,
    stream: Bytes,
    waiters: Arc<Waiters>,
    /// The groups that were set up through this queue or a clone.
    groups: Arc<Mutex<BTreeSet<String>>>,
}

impl Client {
    /// Returns the queue whose jobs are in `stream`. Needs the `serde` feature and format level 9.
    ///
    /// [`WorkerBuilder::run_with_results`](crate::WorkerBuilder::run_with_results) runs its jobs.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::JobError> {
    /// use std::time::Duration;
    /// use weir_client::NewJob;
    /// let report = client.queue("reports").submit(NewJob::new(&[2026, 12]).id("report-7")).await?;
    /// let url: String = report.result(Duration::from_secs(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn queue(&self, stream: impl AsRef<[u8]>) -> Queue {
        Queue {
            client: self.clone(),
            stream: Bytes::copy_from_slice(stream.as_ref()),
            waiters: Arc::default(),
            groups: Arc::default(),
        }
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("stream", &self.stream).finish_non_exhaustive()
    }
}

/// Adds the remedy to the reply of a server that has no records.
fn explain_unsupported(error: Error) -> Error {
    match error.server().map(ServerError::kind) {
        Some(ErrorKind::UnknownCommand | ErrorKind::NeedsUpgrade) => Error::Unsupported(
            "job records: they need Weir 0.1.4 on all nodes, and `weir upgrade finalize`".into(),
        ),
        _ => error,
    }
}
