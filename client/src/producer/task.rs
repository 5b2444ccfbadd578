//! The producer's task, which sends the queue in batches and keeps track of failures.

use crate::EntryId;
use crate::call::Limits;
use crate::client::Client;
use crate::command::{Cmd, Repeat, Unit};
use crate::commands::{Add, Trim};
use crate::connection::NotAfter;
use crate::error::{Error, Fate, ServerError};
use crate::reply::FromValue;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use weir_env::time::Instant;
use weir_resp::Value;

#[allow(clippy::large_enum_variant, reason = "nearly all requests are appends")]
pub(super) enum Request {
    Append(Waiting),
    /// Replies once all earlier entries are resolved. With `close`, later entries are rejected.
    Flush {
        close: bool,
        done: oneshot::Sender<Failures>,
    },
}

/// An entry that is queued or in flight.
pub(super) struct Waiting {
    pub(super) add: Add,
    pub(super) id: Vec<u8>,
    /// Whether it comes from `append`, whose caller has not been given a success yet.
    pub(super) awaited: bool,
    pub(super) done: oneshot::Sender<Result<EntryId, Error>>,
    pub(super) _room: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

/// The failures of sent entries, numbered from 1.
#[derive(Clone, Default)]
pub(super) struct Failures {
    pub(super) count: u64,
    last: Option<Error>,
    last_unknown: Option<(u64, Error)>,
}

impl Failures {
    fn record(&mut self, error: &Error) {
        self.count += 1;
        self.last = Some(error.clone());
        if error.fate() == Fate::Unknown {
            self.last_unknown = Some((self.count, error.clone()));
        }
    }

    /// Returns a failure after the first `seen`. An unknown outcome comes first, because resending is then unsafe.
    pub(super) fn after(self, seen: u64) -> Option<Error> {
        let unknown = self.last_unknown.filter(|(number, _)| *number > seen).map(|(_, error)| error);
        unknown.or(self.last).filter(|_| self.count > seen)
    }
}

pub(super) struct Task {
    pub(super) client: Client,
    pub(super) stream: Vec<u8>,
    pub(super) id: Vec<u8>,
    pub(super) entries_max: usize,
    pub(super) bytes_max: usize,
    pub(super) window: Duration,
    pub(super) trim: Option<Trim>,
    pub(super) requests: mpsc::UnboundedReceiver<Request>,
    /// The number of failures that a flush has reported.
    pub(super) reported: Arc<AtomicU64>,
    pub(super) progress: Progress,
}

#[derive(Default)]
pub(super) struct Progress {
    /// The entries in flight.
    batch: Vec<Waiting>,
    /// A dequeued request that did not fit in the previous batch.
    left_over: Option<Request>,
    closed: bool,
    failures: Failures,
    /// The number of failures since the last report whose `Appended` was dropped.
    unheard: u64,
    /// The number of the last of them.
    last_unheard: u64,
}

impl Task {
    pub(super) async fn run(mut self) {
        loop {
            let request = match self.progress.left_over.take() {
                Some(request) => request,
                None => match self.requests.recv().await {
                    Some(request) => request,
                    None => return,
                },
            };
            match request {
                Request::Flush { close, done } => {
                    self.progress.closed |= close;
                    let _ = done.send(self.progress.failures.clone());
                }
                Request::Append(late) if self.progress.closed => self.resolve(late, Err(Error::Closed)),
                Request::Append(first) => {
                    self.gather(first);
                    self.send_batch().await;
                }
            }
        }
    }

    fn gather(&mut self, first: Waiting) {
        let mut bytes = first.add.fields.len();
        self.progress.batch.push(first);
        while self.progress.batch.len() < self.entries_max {
            match self.requests.try_recv() {
                Ok(Request::Append(next)) if bytes + next.add.fields.len() <= self.bytes_max => {
                    bytes += next.add.fields.len();
                    self.progress.batch.push(next);
                }
                other => {
                    self.progress.left_over = other.ok();
                    break;
                }
            }
        }
    }

    async fn send_batch(&mut self) {
        let began = Instant::now();
        let outcomes = self.append(&self.progress.batch).await;
        let count = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        self.client.options().observer.appended(&self.stream, count, began.elapsed());
        if let Some(error) = outcomes.iter().find_map(|outcome| outcome.as_ref().err()) {
            let (stream, entries) = (self.stream.escape_ascii(), outcomes.len() - count);
            tracing::warn!(target: "weir_client", %stream, entries, %error, "failed to append entries");
        }
        for (waiting, outcome) in std::mem::take(&mut self.progress.batch).into_iter().zip(outcomes) {
            self.resolve(waiting, outcome);
        }
    }

    fn resolve(&mut self, waiting: Waiting, outcome: Result<EntryId, Error>) {
        let failure = outcome.as_ref().err().filter(|_| !waiting.awaited).cloned();
        let heard = waiting.done.send(outcome).is_ok();
        let Some(error) = failure else { return };
        self.progress.failures.record(&error);
        if !heard {
            self.progress.unheard = self.unreported() + 1;
            self.progress.last_unheard = self.progress.failures.count;
        }
    }

    /// Returns the number of failures that neither an `Appended` nor a flush has reported.
    fn unreported(&self) -> u64 {
        let reported = self.reported.load(Ordering::Acquire) >= self.progress.last_unheard;
        if reported { 0 } else { self.progress.unheard }
    }

    /// Appends a batch and returns the outcome of each entry.
    async fn append(&self, batch: &[Waiting]) -> Vec<Result<EntryId, Error>> {
        let cmds: Vec<Cmd> = batch.iter().map(|waiting| self.cmd(waiting)).collect();
        let unit = match cmds.as_slice() {
            [only] => only.unit(),
            several => Unit::transaction("XADD", several),
        };
        debug_assert_eq!(unit.repeat, Repeat::Idempotent);
        let limits = Limits {
            deadline: Instant::now() + self.window,
            not_after: Some(NotAfter::within(&*self.client.env().clock, self.window)),
        };
        let reply = match self.client.inner.run(&unit, limits).await {
            Ok(mut values) => values.pop().unwrap_or(Value::Null),
            Err(error) => return batch.iter().map(|_| Err(error.clone())).collect(),
        };
        let outcome = |value| match value {
            Value::Error(text) => Err(Error::Server(ServerError::new(&text))),
            value => EntryId::from_value(value).map_err(|got| Error::unexpected("XADD", &got)),
        };
        match reply {
            only if batch.len() == 1 => vec![outcome(only)],
            Value::Array(values) if values.len() == batch.len() => values.into_iter().map(outcome).collect(),
            other => batch.iter().map(|_| Err(Error::unexpected("EXEC", &other))).collect(),
        }
    }

    fn cmd(&self, waiting: &Waiting) -> Cmd {
        let mut add = waiting.add.clone();
        add.idmp = Some((self.id.clone(), waiting.id.clone()));
        add.trim = add.trim.or(self.trim);
        add.cmd(&self.stream).idempotent()
    }
}

/// Runs when all handles are gone and the queue is empty, or when the runtime shuts down.
impl Drop for Task {
    fn drop(&mut self) {
        let mut entries = self.unreported();
        let in_flight = self.progress.batch.drain(..).map(Request::Append);
        let queued = std::iter::from_fn(|| self.requests.try_recv().ok());
        for request in in_flight.chain(self.progress.left_over.take()).chain(queued) {
            entries += u64::from(matches!(request, Request::Append(waiting) if !waiting.awaited));
        }
        if entries == 0 {
            return;
        }
        let options = self.client.options();
        options.observer.abandoned(&self.stream, entries);
        let message = format!(
            "entries sent to \"{}\" may be lost ({entries} in all); await `Producer::close` to wait for them and see errors",
            self.stream.escape_ascii()
        );
        if tracing::enabled!(target: "weir_client", tracing::Level::ERROR) {
            tracing::error!(target: "weir_client", "{message}");
        } else if !options.custom_env {
            // Data loss must be visible in a program without logging, too.
            let _ = writeln!(std::io::stderr(), "weir-client: {message}");
        }
    }
}
