//! Ordered, exactly-once appends.
//!
//! A task sends queued entries in batches, each a transaction of `XADD ... IDMP`. A batch is one entry
//! in the shard's log, so it is applied atomically, and a retry cannot duplicate or reorder entries.
//! Only one batch is in flight, which preserves order. The next batch accumulates in the meantime.

mod task;

use crate::client::Client;
use crate::command::{Cmd, Unit};
use crate::commands::{Add, Trim};
use crate::duration::bounded;
use crate::error::{Error, ServerError};
use crate::{EntryId, StreamInfo};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use task::{Progress, Request, Task, Waiting};
use tokio::sync::{Semaphore, mpsc, oneshot};
use weir_resp::Value;

/// The default deduplication window of a stream: 100 seconds, and 100 IDs per producer.
const DEFAULT_MEMORY: (Duration, u64) = (Duration::from_secs(100), 100);
/// The shortest usable window. Less leaves no time to retry, because a server may queue a command
/// before running it.
const DURATION_MIN: Duration = Duration::from_secs(4);

/// A builder for a [`Producer`], created by [`Client::producer`].
#[derive(Debug, Clone)]
#[must_use = "call `open` to start the producer"]
pub struct ProducerBuilder {
    client: Client,
    stream: Vec<u8>,
    id: Option<Vec<u8>>,
    memory: Option<(u64, u64)>,
    entries_max: usize,
    bytes_max: usize,
    batch_bytes_max: usize,
    timeout: Option<Duration>,
    trim: Option<Trim>,
}

impl Client {
    /// Builds a [`Producer`], which appends to a stream exactly once and in order, across reconnects
    /// and failovers.
    ///
    /// The server must support `XADD ... IDMP` (Weir, or Redis 8.6 and later).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let producer = client.producer("orders").open().await?;
    /// // `send` waits only if the queue is full.
    /// let first = producer.send([("item", "tea")]).await?;
    /// let second = producer.send([("item", "milk")]).await?;
    /// assert!(first.await? < second.await?);
    /// # Ok(())
    /// # }
    /// ```
    pub fn producer(&self, stream: impl AsRef<[u8]>) -> ProducerBuilder {
        ProducerBuilder {
            client: self.clone(),
            stream: stream.as_ref().to_vec(),
            id: None,
            memory: None,
            entries_max: 10_000,
            bytes_max: 64 * 1024 * 1024,
            batch_bytes_max: 512 * 1024,
            timeout: None,
            trim: None,
        }
    }
}

impl ProducerBuilder {
    /// Sets the producer ID that the server uses for deduplication.
    ///
    /// The default is a random ID, which deduplicates only this producer's own retries. Use a stable ID
    /// with [`Producer::send_as`] to also deduplicate across restarts.
    ///
    /// Concurrent producers on one stream must have different IDs, or they evict each other's entries
    /// from the deduplication window.
    pub fn id(mut self, id: impl AsRef<[u8]>) -> Self {
        self.id = Some(id.as_ref().to_vec());
        self
    }

    /// Sets the stream's deduplication window when the producer opens, creating the stream if necessary.
    ///
    /// The stream keeps idempotency IDs for `duration_s` seconds (4 to 86,400), up to `maxsize` IDs per
    /// producer (1 to 10,000). A larger `maxsize` allows larger batches. A stream's default is 100
    /// seconds and 100 IDs.
    ///
    /// Changing the window discards the stored IDs of all producers, so every producer on a stream
    /// should use the same values.
    pub fn remember(mut self, duration_s: u64, maxsize: u64) -> Self {
        self.memory = Some((duration_s, maxsize));
        self
    }

    /// Sets how many entries may be queued or in flight before [`Producer::send`] waits.
    ///
    /// The default is 10,000.
    pub fn entries_max(mut self, entries: usize) -> Self {
        self.entries_max = entries.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// Sets how many bytes may be queued or in flight before [`Producer::send`] waits.
    ///
    /// An entry above this limit is sent on its own. The default is 64 MiB.
    pub fn bytes_max(mut self, bytes: usize) -> Self {
        self.bytes_max = bytes.clamp(1, u32::MAX as usize);
        self
    }

    /// Sets the approximate maximum size of a batch.
    ///
    /// The default is 512 KiB.
    pub fn batch_bytes_max(mut self, bytes: usize) -> Self {
        self.batch_bytes_max = bytes.max(1);
        self
    }

    /// Sets how long an append is retried, measured from its first attempt.
    ///
    /// The default is 30 seconds. The value is capped at half the duration of the deduplication window.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(bounded(timeout));
        self
    }

    /// Trims the stream with every append.
    pub fn trim(mut self, to: Trim) -> Self {
        self.trim = Some(to);
        self
    }

    /// Reads or configures the stream's deduplication window, and starts the producer.
    ///
    /// # Errors
    ///
    /// - [`Error::Unsupported`] if the server does not support idempotent appends. This is detected
    ///   here only if the stream already exists.
    /// - [`Error::Invalid`] if the window is shorter than 4 seconds.
    /// - Any error from reading or configuring the stream.
    pub async fn open(self) -> Result<Producer, Error> {
        let memory = self.client.memory(&self.stream, self.memory).await?;
        if memory.0 < DURATION_MIN {
            return Err(Error::Invalid(format!(
                "deduplication window of {:?} is too short; set at least {DURATION_MIN:?} with `remember`",
                memory.0
            )));
        }
        let env = self.client.env().clone();
        let instance = format!("{:016x}", env.rng.u64());
        // Under a persistent producer name, the server remembers the IDs of earlier processes, so these must differ.
        let (id, prefix) = match self.id {
            Some(id) => (id, format!("{instance}:")),
            None => (instance.into_bytes(), String::new()),
        };
        let half = memory.0 / 2;
        let (queue, requests) = mpsc::unbounded_channel();
        let reported = Arc::<AtomicU64>::default();
        let task = Task {
            client: self.client,
            stream: self.stream.clone(),
            id,
            entries_max: usize::try_from((memory.1.saturating_sub(1) / 2).max(1)).unwrap_or(usize::MAX),
            bytes_max: self.batch_bytes_max,
            window: self.timeout.unwrap_or(Duration::from_secs(30)).min(half),
            trim: self.trim,
            requests,
            reported: reported.clone(),
            progress: Progress::default(),
        };
        env.spawn.spawn("weir-client producer", Box::pin(task.run()));
        Ok(Producer {
            shared: Arc::new(Shared {
                prefix,
                next: AtomicU64::new(0),
                entries: Arc::new(Semaphore::new(self.entries_max)),
                bytes: Arc::new(Semaphore::new(self.bytes_max)),
                bytes_max: self.bytes_max,
                queue,
                reported,
            }),
            seen: AtomicU64::new(0),
        })
    }
}

impl Client {
    /// Returns the stream's deduplication window, after changing it to `wanted` if given.
    async fn memory(&self, stream: &[u8], wanted: Option<(u64, u64)>) -> Result<(Duration, u64), Error> {
        let told = |info: &StreamInfo| Some((info.idmp_duration?, info.idmp_maxsize?));
        let now = match self.xinfo_stream(stream).await {
            Ok(info) => Some(told(&info).ok_or_else(|| Error::Unsupported("XADD with IDMP".to_owned()))?),
            Err(Error::Server(error)) if error.message() == "no such key" => None,
            Err(error) => return Err(error),
        };
        let Some((duration_s, maxsize)) = wanted else { return Ok(now.unwrap_or(DEFAULT_MEMORY)) };
        let wanted = (Duration::from_secs(duration_s), maxsize);
        if now == Some(wanted) {
            return Ok(wanted);
        }
        let set = Cmd::write("XCFGSET").key(stream).arg("IDMP-DURATION").int(duration_s);
        let set = set.arg("IDMP-MAXSIZE").int(maxsize).idempotent();
        // Only a group can create a stream without an entry; this one goes at once.
        const MAKER: &str = "weir-client:making-the-stream";
        let make = Cmd::write("XGROUP CREATE").key(stream).arg(MAKER).arg("0").arg("MKSTREAM").idempotent();
        let unmake = Cmd::write("XGROUP DESTROY").key(stream).arg(MAKER).idempotent();
        let unit = Unit::transaction("XCFGSET", [&make, &unmake, &set]);
        match self.run(&unit, self.options().timeout).await?.pop() {
            Some(Value::Array(replies)) if replies.len() == 3 => match &replies[2] {
                Value::Error(text) => Err(Error::Server(ServerError::new(text))),
                _ => Ok(wanted),
            },
            other => Err(Error::unexpected("XCFGSET", &other.unwrap_or(Value::Null))),
        }
    }
}

/// Appends entries to one stream, exactly once and in order.
///
/// Created by [`Client::producer`]. Clones share the same queue and producer ID.
///
/// # Shutdown
///
/// Call [`Producer::close`] before your program exits. When the last clone is dropped instead, queued entries are
/// still appended in the background, but only while the runtime is running. Entries that are left when it shuts
/// down, or that failed unnoticed, are reported to [`Observer::abandoned`](crate::Observer::abandoned) and as a
/// `tracing` error, or on stderr if nothing collects that. [`std::process::exit`] skips this report.
///
/// # Deduplication
///
/// Each append carries the producer ID and an idempotency ID. The stream stores these in a
/// *deduplication window*, which is limited in both time and size. If a reply is lost, the producer
/// resends the append with the same IDs. If the first attempt was applied, the server returns the ID of
/// the original entry.
///
/// The producer stays well inside the window. Its entries in flight fill less than half of it (with a
/// minimum of one entry), and it never resends after half of the window's duration, even if the process
/// was paused. An append whose outcome is still undetermined at that point fails with
/// [`Error::Unknown`].
///
/// # Limitations
///
/// An append can be duplicated if:
///
/// - the stream is deleted, or its window is changed with `XCFGSET`, while the append is in flight;
/// - the server is Redis, or Weir below format level 10, and a copy of the request arrives after its IDs have left the
///   window.
#[derive(Debug)]
pub struct Producer {
    shared: Arc<Shared>,
    /// The number of failures that this handle need not report. Each clone counts for itself, so that one task's
    /// flush cannot hide a failure from another.
    seen: AtomicU64,
}

impl Clone for Producer {
    fn clone(&self) -> Producer {
        let seen = AtomicU64::new(self.shared.reported.load(Ordering::Acquire));
        Producer { shared: self.shared.clone(), seen }
    }
}

#[derive(Debug)]
struct Shared {
    prefix: String,
    next: AtomicU64,
    entries: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    bytes_max: usize,
    queue: mpsc::UnboundedSender<Request>,
    /// The number of failures that any handle has reported.
    reported: Arc<AtomicU64>,
}

impl Producer {
    /// Queues an entry, waiting for capacity if necessary.
    ///
    /// Await the returned [`Appended`] to get the entry's ID. Entries are appended in the order in
    /// which calls to `send` complete.
    ///
    /// # Cancel safety
    ///
    /// If this future is dropped before it completes, the entry is not appended.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the entry has no fields, or [`Error::Closed`] if the producer
    /// was closed or the runtime is shutting down.
    pub async fn send(&self, entry: impl Into<Add>) -> Result<Appended, Error> {
        self.enqueue(self.next_id(), entry.into(), false).await
    }

    fn next_id(&self) -> Vec<u8> {
        let number = self.shared.next.fetch_add(1, Ordering::Relaxed);
        format!("{}{number}", self.shared.prefix).into_bytes()
    }

    /// Like [`Producer::send`], but with your own idempotency ID, such as an offset or an order number.
    ///
    /// With a stable [`ProducerBuilder::id`], this also deduplicates entries that a previous run
    /// appended, as long as they are still in the deduplication window.
    ///
    /// # Errors
    ///
    /// See [`Producer::send`]. Also returns [`Error::Invalid`] if `id` is empty.
    pub async fn send_as(&self, id: impl AsRef<[u8]>, entry: impl Into<Add>) -> Result<Appended, Error> {
        self.enqueue(id.as_ref().to_vec(), entry.into(), false).await
    }

    async fn enqueue(&self, id: Vec<u8>, add: Add, awaited: bool) -> Result<Appended, Error> {
        if id.is_empty() || add.fields.is_empty() {
            return Err(Error::Invalid(
                "an entry needs a non-empty idempotency ID and at least one field".to_owned(),
            ));
        }
        let bytes = add.fields.len().min(self.shared.bytes_max);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let closed = |_| Error::Closed;
        let entries = self.shared.entries.clone().acquire_owned().await.map_err(closed)?;
        let bytes = self.shared.bytes.clone().acquire_many_owned(bytes).await.map_err(closed)?;
        let (done, appended) = oneshot::channel();
        let waiting = Waiting { add, id, awaited, done, _room: (entries, bytes) };
        self.shared.queue.send(Request::Append(waiting)).map_err(|_| Error::Closed)?;
        Ok(Appended(appended))
    }

    /// Appends an entry and waits for its ID.
    ///
    /// This is like `send(entry).await?.await`, except that [`Producer::flush`] does not report its failure again.
    ///
    /// # Errors
    ///
    /// See [`Producer::send`] and [`Appended`].
    pub async fn append(&self, entry: impl Into<Add>) -> Result<EntryId, Error> {
        self.enqueue(self.next_id(), entry.into(), true).await?.await
    }

    /// Waits until every entry that any clone has queued so far is appended or has failed.
    ///
    /// # Cancel safety
    ///
    /// If this future is dropped, the entries are still appended, and the next flush reports their failures.
    ///
    /// # Errors
    ///
    /// Fails if an entry of [`send`](Producer::send) or [`send_as`](Producer::send_as) has failed since this handle's
    /// last flush, whichever clone sent it. The error is that of the last such entry, or [`Error::Unknown`] if any
    /// has an unknown outcome. Keep the [`Appended`] futures to find out which entries failed.
    pub async fn flush(&self) -> Result<(), Error> {
        self.drain(false).await
    }

    /// Closes the producer and all its clones, and waits for the queued entries like [`Producer::flush`].
    ///
    /// Later calls to `send`, and those that are waiting for capacity, fail with [`Error::Closed`].
    ///
    /// # Errors
    ///
    /// See [`Producer::flush`].
    pub async fn close(self) -> Result<(), Error> {
        self.drain(true).await
    }

    pub(crate) async fn drain(&self, close: bool) -> Result<(), Error> {
        if close {
            self.shared.entries.close();
            self.shared.bytes.close();
        }
        let (done, flushed) = oneshot::channel();
        // If the task is gone, this drops `done`.
        let _ = self.shared.queue.send(Request::Flush { close, done });
        let failures = flushed.await.map_err(|_| Error::unknown("producer task exited"))?;
        let seen = self.seen.fetch_max(failures.count, Ordering::AcqRel);
        self.shared.reported.fetch_max(failures.count, Ordering::AcqRel);
        failures.after(seen).map_or(Ok(()), Err)
    }
}

/// A future that resolves to the ID of a queued entry once the server has acknowledged the write.
///
/// With Weir's default durability, the entry is then on disk on a majority of the shard's replicas.
/// Dropping this future does not cancel the append.
///
/// # Errors
///
/// [`Error::Unknown`] means that the entry may have been appended and can no longer be retried. Later
/// entries may still be appended. [`Error::Server`] and [`Error::Unavailable`] mean that it was not
/// appended. For other errors, see [`Error::fate`].
#[derive(Debug)]
pub struct Appended(oneshot::Receiver<Result<EntryId, Error>>);

impl Future for Appended {
    type Output = Result<EntryId, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let lost = |_| Err(Error::unknown("producer task exited"));
        Pin::new(&mut self.0).poll(cx).map(|outcome| outcome.unwrap_or_else(lost))
    }
}
