//! Consumer group workers, which read entries, run a handler for each, and acknowledge them.

mod batch;
mod delivery;
mod ops;
mod parking;
mod receipt_ops;
#[cfg(feature = "serde")]
mod results;
mod runner;
mod tally;

pub use batch::{Batch, BatchOutcome};
pub use delivery::Delivery;

use crate::client::Client;
use crate::commands::GroupStart;
use crate::duration::bounded;
use crate::error::Error;
use crate::slot::key_slot;
use crate::{Entry, EntryId};
use bytes::Bytes;
use futures_util::FutureExt;
use std::fmt::Display;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use weir_env::BoxFuture;
use weir_env::time::Instant;
use weir_types::hash_tag;

const LEASE_MIN: Duration = Duration::from_millis(100);

/// The application's handler, with its future and its error type erased.
pub(crate) type Handler = Arc<dyn Fn(Delivery) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

/// A handler for batches. Unless it fails as a whole, it returns the error text, if any, of each job.
type BatchHandler = Arc<dyn Fn(Vec<Delivery>) -> BoxFuture<'static, BatchResult> + Send + Sync>;
type BatchResult = Result<Vec<Option<String>>, HandlerError>;

/// The error that the application's handler returned. Its type only has to implement `Display`, so only its text is kept.
#[derive(Debug)]
pub(crate) struct HandlerError {
    message: String,
}

impl HandlerError {
    pub(crate) fn new(error: impl std::fmt::Display) -> HandlerError {
        HandlerError { message: error.to_string() }
    }
}

/// A builder for a [`Worker`], created by [`Client::worker`].
#[derive(Debug, Clone)]
#[must_use = "a worker is started by `run`"]
pub struct WorkerBuilder {
    pub(crate) client: Client,
    pub(crate) config: Config,
}

#[derive(Debug, Clone)]
pub(crate) struct Config {
    pub(crate) stream: Bytes,
    pub(crate) group: Bytes,
    pub(crate) consumer: Bytes,
    pub(crate) start: GroupStart,
    pub(crate) concurrency: usize,
    pub(crate) prefetch: usize,
    pub(crate) take_ahead: bool,
    pub(crate) runs: bool,
    pub(crate) batch_size: usize,
    pub(crate) batch_wait: Duration,
    pub(crate) lease: Duration,
    pub(crate) block: Duration,
    pub(crate) handler_timeout: Option<Duration>,
    pub(crate) deliveries_max: u64,
    pub(crate) dead_letters: Option<Bytes>,
    pub(crate) dead_letters_max: u64,
    pub(crate) retry: (Duration, Duration),
    pub(crate) forget_after: Option<Duration>,
    pub(crate) require_receipts: bool,
    /// Whether this is the stream's only worker, which claims all pending entries immediately.
    pub(crate) exclusive: bool,
    /// The time at which the worker aborts. Extended whenever the partition's lease is renewed.
    pub(crate) valid_until: Option<watch::Receiver<Instant>>,
}

impl Config {
    pub(crate) fn takes_ahead(&self) -> bool {
        self.take_ahead || self.runs
    }
}

impl Client {
    /// Builds a [`Worker`], which runs a handler for each entry of a consumer group and acknowledges it
    /// on success.
    ///
    /// `consumer` is the worker's name in the group. A worker that restarts with the same name resumes
    /// its pending entries immediately. Workers with other names claim them after the lease expires.
    ///
    /// # Group policy
    ///
    /// If the group has a [`Policy`](crate::Policy), the server retries, reclaims and dead-letters entries. The
    /// worker releases a failed entry and continues with the next, and renews its entries within the
    /// policy's `ack_wait`. It ignores [`retry`](WorkerBuilder::retry),
    /// [`deliveries_max`](WorkerBuilder::deliveries_max) and the dead-letter options, and
    /// [`WorkDone::dead_lettered`] and [`WorkDone::claimed`] do not grow.
    ///
    /// With a [key field](crate::Policy::key_field), each key's entries start in order at any concurrency, and by
    /// default one at a time. With a [priority field](crate::Policy::priority_field), an urgent entry waits only for
    /// the entries that the worker has [prefetched](WorkerBuilder::prefetch).
    ///
    /// The worker reads the policy every second. If the server has no policies, or the user may not read them, it
    /// uses its own options and asks again every minute.
    ///
    /// # Receipts
    ///
    /// If the policy has an `ack_wait`, the worker uses [`Client::xtake`] and [`Client::xsettle`]. A late handler then
    /// cannot affect a later attempt, the server records the text of a handler's error, and a handler can
    /// [attach](Delivery::attach) writes that commit exactly once. From format level 9, a process retries the jobs of a
    /// crashed worker one at a time, so that only the job that causes the crash runs out of attempts. From level
    /// 10, it first retries them together, and new jobs take turns with due retries, so jobs that keep failing cannot
    /// starve them.
    ///
    /// Below format level 8, or if the user may not run both commands, the worker uses `XREADGROUP`, `XACK` and `XNACK`
    /// instead, and tries again every minute. [`WorkerBuilder::require_receipts`] prevents that.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// use std::time::Duration;
    /// let worker = client
    ///     .worker("orders", "billing", "billing-1")
    ///     .concurrency(16)
    ///     .deliveries_max(5)
    ///     .run(|delivery| async move {
    ///         match delivery.entry.get_str("item") {
    ///             Some(item) => Ok(println!("{item}")),
    ///             None => Err("an order without an item"),
    ///         }
    ///     })
    ///     .await?;
    /// tokio::time::sleep(Duration::from_secs(60)).await;
    /// let done = worker.stop().await?;
    /// println!("{} entries", done.acknowledged);
    /// # Ok(())
    /// # }
    /// ```
    pub fn worker(
        &self,
        stream: impl AsRef<[u8]>,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
    ) -> WorkerBuilder {
        let stream = Bytes::copy_from_slice(stream.as_ref());
        WorkerBuilder {
            client: self.clone(),
            config: Config {
                dead_letters: Some(dead_letters_of(&stream)),
                stream,
                group: Bytes::copy_from_slice(group.as_ref()),
                consumer: Bytes::copy_from_slice(consumer.as_ref()),
                start: GroupStart::First,
                concurrency: 1,
                prefetch: 0,
                take_ahead: false,
                runs: false,
                batch_size: 100,
                batch_wait: Duration::from_millis(50),
                lease: Duration::from_secs(30),
                block: Duration::from_secs(1),
                handler_timeout: None,
                deliveries_max: 10,
                dead_letters_max: 100_000,
                retry: (Duration::from_millis(200), Duration::from_secs(30)),
                forget_after: Some(Duration::from_secs(24 * 3600)),
                require_receipts: false,
                exclusive: false,
                valid_until: None,
            },
        }
    }
}

/// Returns the default dead-letter key: `{orders}:dead` for `orders`, and `{a}b:dead` for `{a}b`.
fn dead_letters_of(stream: &[u8]) -> Bytes {
    if hash_tag(stream).len() == stream.len() {
        [b"{", stream, b"}:dead"].concat().into()
    } else {
        [stream, b":dead"].concat().into()
    }
}

impl WorkerBuilder {
    /// Sets where the group starts if it has to be created. An existing group keeps its position.
    ///
    /// The default is [`GroupStart::First`]. Use [`GroupStart::New`] if the existing entries are
    /// obsolete or were already processed.
    pub fn start(mut self, start: GroupStart) -> Self {
        self.config.start = start;
        self
    }

    /// Sets the maximum number of handlers that run concurrently.
    ///
    /// The default is 1, which processes entries in ID order. A failing entry then delays the entries
    /// after it. A [group policy](Client::worker#group-policy) can change both.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.config.concurrency = handlers.max(1);
        self
    }

    /// Sets the maximum number of entries that the worker holds, including those being handled.
    ///
    /// The default, and the minimum, is the [concurrency](Self::concurrency).
    pub fn prefetch(mut self, entries: usize) -> Self {
        self.config.prefetch = entries;
        self
    }

    /// Takes jobs before slots are free, and starts the next job while the last one commits. It is off by default.
    ///
    /// The worker holds about as many extra jobs as it finishes during a few commits, and none if handlers are slow.
    /// It returns those that have not started after 30 ms. A crash repeats up to 1,000 finished jobs, and a handler
    /// may not see the [attached](Delivery::attach) writes of earlier jobs, except those of its ordering key.
    ///
    /// Without [receipts](Client::worker#receipts) and format level 9, the worker logs a warning and takes jobs only for
    /// free slots. The option cannot be combined with [`prefetch`](Self::prefetch), or used in a topic.
    pub fn take_ahead(mut self, enabled: bool) -> Self {
        self.config.take_ahead = enabled;
        self
    }

    /// Takes several consecutive jobs of an ordering key at once. It implies [`take_ahead`](Self::take_ahead), and is
    /// off by default.
    ///
    /// They start and commit in order, but each starts before its predecessor has committed, so it may not see that
    /// job's attached writes. After a crash or a refused commit, handlers repeat from the first unsettled job.
    pub fn runs(mut self, enabled: bool) -> Self {
        self.config.runs = enabled;
        self
    }

    /// Sets how long an unresponsive consumer keeps its entries before other workers claim them.
    ///
    /// A running worker renews every third of the lease, so a handler may run longer than the lease.
    /// All workers in a group should use the same value. The default is 30 seconds, and the minimum is
    /// 100 ms.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.config.lease = bounded(lease).max(LEASE_MIN);
        self
    }

    /// Sets how long each read blocks on the server while waiting for new entries.
    ///
    /// [`Worker::stop`] waits for the current read. The default is 1 second.
    pub fn block(mut self, time: Duration) -> Self {
        self.config.block = bounded(time).max(Duration::from_millis(1));
        self
    }

    /// Sets a time limit for the handler.
    ///
    /// A handler that exceeds it is cancelled at its next `.await` and counts as failed. If it blocks its thread, it fails
    /// about a second later, and other entries start beside it. By default there is no limit.
    ///
    /// If handlers block the whole runtime for this long, the worker stops renewing its leases. After another minute,
    /// [`Worker::ended`] returns [`Error::Invalid`].
    pub fn handler_timeout(mut self, timeout: Duration) -> Self {
        self.config.handler_timeout = Some(bounded(timeout));
        self
    }

    /// Sets the number of unsuccessful deliveries after which an entry moves to the dead-letter stream.
    ///
    /// Errors, panics, timeouts and deliveries to workers that crashed all count. The default is 10.
    pub fn deliveries_max(mut self, deliveries: u64) -> Self {
        self.config.deliveries_max = deliveries.max(1);
        self
    }

    /// Sets the dead-letter stream, which in database 0 must be in the same slot as the source stream.
    ///
    /// The default is the stream's key followed by `:dead`, with a hash tag added if it has none:
    /// `{orders}:dead` for `orders`. Dead letters keep their fields and gain `dead-stream`,
    /// `dead-group`, `dead-id`, `dead-deliveries` and `dead-reason`.
    pub fn dead_letters(mut self, stream: impl AsRef<[u8]>) -> Self {
        self.config.dead_letters = Some(Bytes::copy_from_slice(stream.as_ref()));
        self
    }

    /// Sets the approximate maximum length of the dead-letter stream.
    ///
    /// Older entries are trimmed, so that a handler that always fails cannot exhaust the server's
    /// memory. The stream may keep slightly more. The default is 100,000, and `u64::MAX` disables
    /// trimming.
    pub fn dead_letters_max(mut self, entries: u64) -> Self {
        self.config.dead_letters_max = entries;
        self
    }

    /// Disables the dead-letter stream. Failing entries are retried indefinitely.
    pub fn no_dead_letters(mut self) -> Self {
        self.config.dead_letters = None;
        self
    }

    /// Sets the delay before a failed entry is retried.
    ///
    /// The delay doubles from `min` up to `max`, and random jitter shortens it by up to half. The
    /// default is 200 ms to 30 seconds.
    pub fn retry(mut self, min: Duration, max: Duration) -> Self {
        self.config.retry = (bounded(min), bounded(max.max(min)));
        self
    }

    /// Sets the idle time after which consumers with no pending entries are removed from the group.
    ///
    /// This keeps unused names from accumulating; see [`Client::forget_consumers`]. The effective value
    /// is at least the lease, and at least twice the blocking time. The default is one day, and `None`
    /// disables removal.
    pub fn forget_after(mut self, idle: Option<Duration>) -> Self {
        self.config.forget_after = idle;
        self
    }

    /// Makes the worker fail instead of reading entries without [receipts](Client::worker#receipts).
    ///
    /// Use this if the handler [attaches](Delivery::attach) writes. Otherwise a missing policy or permission would fail
    /// every job. The error is [`Error::Unsupported`]. It comes from [`run`](Self::run), or from [`Worker::ended`] if
    /// `XTAKE` is denied or receipts become unavailable later.
    pub fn require_receipts(mut self) -> Self {
        self.config.require_receipts = true;
        self
    }

    /// Creates the stream and group if necessary, and starts the worker in the background.
    ///
    /// The worker begins with the entries that this consumer left pending. Each handler call runs in
    /// its own task. If it returns `Ok`, the entry is acknowledged. If it returns `Err`, panics or
    /// times out, this worker retries the entry after a delay, or another worker does if this one stops
    /// first.
    ///
    /// The worker renews its leases from another thread, so it keeps them while a handler blocks the runtime.
    ///
    /// Delivery is **at least once**. An entry is handled again if a worker's process crashes, or stalls for
    /// longer than the lease, before acknowledging it.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the dead-letter stream is in a different slot, or options conflict. Also fails
    /// if the group cannot be created, or if [required receipts](Self::require_receipts) are unavailable.
    pub async fn run<F, R, E>(self, handler: F) -> Result<Worker, Error>
    where
        F: Fn(Delivery) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        let handler: Handler = Arc::new(move |delivery| {
            let run = handler(delivery);
            Box::pin(async move { run.await.map_err(HandlerError::new) })
        });
        self.run_boxed(handler, Handle::current()).await
    }

    pub(crate) async fn run_boxed(self, handler: Handler, handler_runtime: Handle) -> Result<Worker, Error> {
        self.launch(handler, None, handler_runtime).await
    }

    /// With a `batch_handler`, `handler` gets the batches of one job.
    async fn launch(
        mut self,
        handler: Handler,
        batch_handler: Option<BatchHandler>,
        handler_runtime: Handle,
    ) -> Result<Worker, Error> {
        let config = &mut self.config;
        if config.takes_ahead() && config.prefetch > config.concurrency {
            return Err(Error::Invalid(
                "take_ahead and runs choose how many jobs to hold; remove prefetch".into(),
            ));
        }
        let crosses =
            config.dead_letters.as_ref().is_some_and(|dead| key_slot(dead) != key_slot(&config.stream));
        if crosses && self.client.options().is_sharded() {
            return Err(Error::Invalid(
                "the dead-letter stream must be in the source stream's slot; use the same hash tag".into(),
            ));
        }
        config.prefetch = config.prefetch.max(config.concurrency);
        ops::make_group(&self.client, config).await?;
        if config.require_receipts {
            let policy = receipt_ops::require(&self.client, config).await?;
            if batch_handler.is_some() && policy.deliveries_max == Some(1) {
                let why =
                    "a last attempt runs alone, so batches need a policy with a deliveries_max of at least 2";
                return Err(Error::Invalid(why.into()));
            }
        }
        let (stop, stopping) = watch::channel(Stop::No);
        let (ended, end) = oneshot::channel();
        let env = self.client.env().clone();
        let WorkerBuilder { client: Client { inner: router, io_thread }, config } = self;
        let work = io_thread.clone().run(router, move |inner| {
            let client = Client { inner, io_thread };
            let runner =
                runner::Runner::new(client, config, handler, batch_handler, handler_runtime, stopping);
            // The result must arrive even if the application's runtime is blocked.
            runner.run().map(move |result| drop(ended.send(result))).boxed()
        });
        env.spawn.spawn("weir-client worker", Box::pin(work.map(drop)));
        Ok(Worker { stop, end })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    No,
    /// Finish in-flight entries first.
    Gently,
    /// Cancel all handlers.
    Now,
}

/// A handle to a running worker, created by [`WorkerBuilder::run`].
///
/// Dropping it requests a graceful shutdown in the background. Use [`Worker::stop`] to make sure that
/// handled entries are acknowledged.
#[derive(Debug)]
pub struct Worker {
    stop: watch::Sender<Stop>,
    end: oneshot::Receiver<Result<WorkDone, Error>>,
}

/// Statistics returned when a worker or topic consumer stops.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorkDone {
    /// The number of entries that were handled successfully and acknowledged.
    pub acknowledged: u64,
    /// The number of handler calls that returned an error, panicked or timed out, or whose attached writes failed.
    pub failures: u64,
    /// The number of entries moved to the dead-letter stream.
    pub dead_lettered: u64,
    /// The number of pending entries claimed from other consumers, or recovered after a restart or a
    /// lost reply.
    pub claimed: u64,
}

impl Worker {
    /// Shuts the worker down gracefully.
    ///
    /// The worker stops reading, then handles and acknowledges the entries that it already holds. It
    /// does **not** drain the stream; the [quick start](crate#quick-start) shows how to wait for that.
    /// Jobs that it has [taken ahead](WorkerBuilder::take_ahead), or that wait for a batch, return to the group.
    ///
    /// Entries that are waiting for a retry are released with `XNACK`. A new worker claims them
    /// immediately, and a running one within half a lease. If the server lacks `XNACK`, they stay
    /// pending until this consumer restarts or the lease expires.
    ///
    /// This method keeps waiting while the cluster is unavailable, or too full for a job's attached writes.
    /// Use [`Worker::stop_within`] to set a limit.
    ///
    /// # Errors
    ///
    /// Returns the permanent error, if any, that stopped the worker, such as [`Error::Auth`] or `WRONGTYPE`.
    pub async fn stop(mut self) -> Result<WorkDone, Error> {
        self.stop.send_replace(Stop::Gently);
        (&mut self.end).await.unwrap_or(Err(Error::Closed))
    }

    /// Like [`Worker::stop`], but aborts the worker after `time`. Unfinished entries stay pending.
    ///
    /// # Errors
    ///
    /// See [`Worker::stop`].
    pub async fn stop_within(mut self, time: Duration) -> Result<WorkDone, Error> {
        self.stop.send_replace(Stop::Gently);
        if let Ok(end) = weir_env::time::timeout(time, &mut self.end).await {
            return end.unwrap_or(Err(Error::Closed));
        }
        self.abort().await
    }

    /// Stops the worker immediately, cancelling its handlers. Unacknowledged entries stay pending.
    ///
    /// # Errors
    ///
    /// See [`Worker::stop`].
    pub async fn abort(mut self) -> Result<WorkDone, Error> {
        self.stop.send_replace(Stop::Now);
        (&mut self.end).await.unwrap_or(Err(Error::Closed))
    }

    /// Returns the worker's result if it has exited.
    pub(crate) fn try_end(&mut self) -> Option<Result<WorkDone, Error>> {
        match self.end.try_recv() {
            Ok(end) => Some(end),
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(Error::Closed)),
            Err(oneshot::error::TryRecvError::Empty) => None,
        }
    }

    /// Like [`Worker::abort`], but does not wait.
    pub(crate) fn abort_now(self) {
        self.stop.send_replace(Stop::Now);
    }

    /// Waits for the worker to exit on its own, which happens only after a permanent error.
    ///
    /// # Errors
    ///
    /// See [`Worker::stop`].
    ///
    /// # Panics
    ///
    /// The result can be received only once. After this method has returned, awaiting it again or
    /// calling `stop`, `stop_within` or `abort` panics.
    pub async fn ended(&mut self) -> Result<WorkDone, Error> {
        (&mut self.end).await.unwrap_or(Err(Error::Closed))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stop.send_if_modified(|stop| {
            let first = *stop == Stop::No;
            if first {
                *stop = Stop::Gently;
            }
            first
        });
    }
}

/// An entry and its delivery count.
pub(crate) type Taken = (Entry, u64);

/// Returns the IDs of the entries.
pub(crate) fn ids_of(taken: &[Taken]) -> Vec<EntryId> {
    taken.iter().map(|(entry, _)| entry.id).collect()
}

#[cfg(test)]
mod tests;
