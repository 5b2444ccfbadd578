//! The state that both engines share: the client, the requests in flight, back-off and totals.

use super::events::{EntryEvent, Event, HandlerResult};
use crate::router::jittered;
use crate::worker::{Config, WorkDone, ops, receipt_ops};
use crate::{Client, Error};
use futures_util::FutureExt;
use futures_util::stream::FuturesUnordered;
use std::time::Duration;
use weir_env::BoxFuture;
use weir_env::time::Instant;

/// The most entries that one request acknowledges, releases or settles.
pub(super) const IDS_MAX: usize = 1000;

pub(super) struct Context {
    pub(super) client: Client,
    pub(super) config: Config,
    pub(super) handles_batches: bool,
    pub(super) requests: FuturesUnordered<BoxFuture<'static, Event>>,
    /// Whether a read or a take is in flight, or a step that prepares one.
    pub(super) is_reading: bool,
    /// Whether a claim, a release of strays or the creation of the group is in flight.
    pub(super) is_recovering: bool,
    pub(super) backoff_until: Instant,
    consecutive_failures: u32,
    /// The first permanent error, which stops the worker.
    pub(super) fatal: Option<Error>,
    pub(super) totals: WorkDone,
}

impl Context {
    pub(super) fn new(client: Client, config: Config, handles_batches: bool, now: Instant) -> Self {
        Context {
            client,
            config,
            handles_batches,
            requests: FuturesUnordered::new(),
            is_reading: false,
            is_recovering: false,
            backoff_until: now,
            consecutive_failures: 0,
            fatal: None,
            totals: WorkDone::default(),
        }
    }

    /// Starts a request. The event loop polls it, and handles its event.
    pub(super) fn send(&self, request: impl Future<Output: Into<Event>> + Send + 'static) {
        self.requests.push(Box::pin(request.map(Into::into)));
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.is_reading || self.is_recovering
    }

    /// Whether jobs with receipts wait in a buffer, because the worker takes ahead or in batches.
    pub(super) fn has_buffer(&self) -> bool {
        self.config.takes_ahead() || self.handles_batches
    }

    /// When the lease on the worker's partition expires, if it serves one.
    pub(super) fn valid_until(&self) -> Option<Instant> {
        self.config.valid_until.as_ref().map(|until| *until.borrow())
    }

    /// Returns how long a read may block.
    pub(super) fn block_time(&self, now: Instant) -> Duration {
        match self.valid_until() {
            Some(until) => self.config.block.min(until - now),
            None => self.config.block,
        }
    }

    /// Reports the result of a handler to the observer.
    pub(super) fn report_handled(&self, handled: &HandlerResult) {
        let HandlerResult { id, took, failure, .. } = handled;
        self.client.options().observer.handled(&self.config.stream, *id, *took, failure.as_deref());
    }

    pub(super) fn count_acknowledged(&mut self, entries: usize) {
        self.totals.acknowledged += entries as u64;
        self.client.options().observer.acknowledged(&self.config.stream, entries);
    }

    pub(super) fn is_backing_off(&self, now: Instant) -> bool {
        now < self.backoff_until
    }

    pub(super) fn back_off(&mut self) {
        self.consecutive_failures += 1;
        let env = self.client.env();
        let options = self.client.options();
        let failures = self.consecutive_failures;
        let pause = jittered(env, options.backoff_min, options.backoff_max, failures);
        self.backoff_until = Instant::now() + pause;
    }

    pub(super) fn note_success(&mut self) {
        self.consecutive_failures = 0;
    }

    /// Handles a failed request by backing off, recreating the group, or stopping the worker.
    pub(super) fn note_failure(&mut self, error: &Error) {
        self.back_off();
        match error {
            Error::Server(reply) if reply.code() == "NOGROUP" => self.recreate_group(),
            Error::Unknown { .. } | Error::Unavailable { .. } | Error::Unreachable { .. } => {
                tracing::warn!(target: "weir_client", %error, "worker request failed; retrying");
            }
            Error::Server(reply) if reply.is_passing() => {
                tracing::warn!(target: "weir_client", %error, "worker request failed; retrying");
            }
            _ => {
                tracing::error!(
                    target: "weir_client", %error, "stopping worker after a permanent error"
                );
                self.fatal.get_or_insert_with(|| error.clone());
            }
        }
    }

    fn recreate_group(&mut self) {
        if self.is_recovering {
            return;
        }
        tracing::warn!(target: "weir_client", "consumer group not found; recreating it");
        self.is_recovering = true;
        let client = self.client.clone();
        let config = self.config.clone();
        self.send(async move { EntryEvent::GroupCreated(ops::make_group(&client, &config).await) });
    }

    /// Handles the error of a release, if any. Returns `false` if the release should be repeated.
    pub(super) fn note_release(&mut self, error: Option<&Error>) -> bool {
        match error {
            None => self.note_success(),
            Some(error @ Error::Auth(_)) => tracing::warn!(
                target: "weir_client", %error,
                "cannot release entries, so they wait for ACKWAIT; allow +xnack"
            ),
            Some(error) => self.note_failure(error),
        }
        let is_transient = error.is_some_and(receipt_ops::is_transient);
        !is_transient || self.fatal.is_some()
    }
}
