//! Repeats requests to S3 that fail or stall. Every request is idempotent.

use super::Store;
use crate::Location;
use crate::s3::transient::is_transient;
use object_store::client::{HttpError, HttpErrorKind};
use std::sync::Arc;
use tokio::sync::Mutex;
use weir_env::time::{Duration, Instant, sleep, timeout};

/// How long a request is retried by default, from its start.
const RETRY_FOR: Duration = Duration::from_secs(2);
/// How long a patient store retries a request, from its first failure. It outlasts an outage of two minutes.
const OUTAGE_MAX: Duration = Duration::from_secs(130);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// An attempt is abandoned after this long without data.
const STALL_MAX: Duration = Duration::from_secs(20);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// Reports the delays of all requests to a store, at most once per [`NOTICE_INTERVAL`].
pub(super) struct Notices {
    report: fn(&str),
    last: Mutex<Option<Instant>>,
}

impl Store {
    /// Makes each request to S3 survive two minutes of errors and stalls, which are passed to `report` meanwhile.
    #[must_use]
    pub fn patient(self, report: fn(&str)) -> Store {
        Store { notices: Some(Arc::new(Notices { report, last: Mutex::default() })), ..self }
    }

    /// Runs `attempt` until it succeeds, fails permanently or runs out of time. Its argument is the limit for a stall.
    pub(super) async fn retry<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        verb: &str,
        name: &str,
        attempt: impl Fn(Duration) -> F,
    ) -> object_store::Result<T> {
        let (started, patient) = (Instant::now(), self.notices.is_some());
        let (mut first_failure, mut pause) = (None, PAUSE_MIN);
        loop {
            let attempted = Instant::now();
            let mut running = Box::pin(attempt(match *self.location {
                // A blocked file operation cannot be cancelled, and another attempt would only block another thread.
                Location::Folder(_) => Duration::MAX,
                // A retry waits longer, so that a slow server still works.
                Location::S3 { .. } if patient && first_failure.is_some() => 2 * STALL_MAX,
                Location::S3 { .. } => STALL_MAX,
            }));
            let error = loop {
                match timeout(NOTICE_INTERVAL, &mut running).await {
                    Ok(Err(error)) if is_transient(&error) => break error,
                    Ok(result) => return result,
                    Err(_) => {}
                }
                let waited = started.elapsed().as_secs();
                self.notify(&format!("still waiting to {verb} {name} in {} after {waited} s", self.location))
                    .await;
            };
            let deadline = *first_failure.get_or_insert_with(Instant::now) + OUTAGE_MAX;
            if attempted >= deadline || !patient && started.elapsed() >= RETRY_FOR {
                return Err(error);
            }
            let left = deadline.saturating_duration_since(Instant::now()).as_secs().max(1);
            let notice = format!("{}; retrying for another {left} s", self.failed(verb, name, &error));
            self.notify(&notice).await;
            // The jitter keeps parallel requests from returning together.
            sleep(pause * (50 + (self.env.rng.u64() % 50) as u32) / 100).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn notify(&self, text: &str) {
        let Some(notices) = &self.notices else { return };
        let mut last = notices.last.lock().await;
        if last.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            *last = Some(Instant::now());
            (notices.report)(text);
        }
    }
}

/// Fails with a transient error if `step` takes longer than `limit`.
pub(super) async fn within<T>(limit: Duration, step: impl Future<Output = T>) -> object_store::Result<T> {
    timeout(limit, step).await.map_err(|_| {
        let silence = std::io::Error::other(format!("no reply for {} s", limit.as_secs()));
        object_store::Error::Generic {
            store: "S3",
            source: Box::new(HttpError::new(HttpErrorKind::Timeout, silence)),
        }
    })
}
