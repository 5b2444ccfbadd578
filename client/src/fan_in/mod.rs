//! Merges streams from different slots and nodes.
//!
//! One task per slot reads that slot's streams into a shared bounded queue.

mod group_reader;

use crate::commands::GroupStart;
use crate::error::Error;
use crate::slot::key_slot;
use crate::{Entry, EntryId};
use crate::{client::Client, router::jittered};
use bytes::Bytes;
use futures_util::Stream;
use group_reader::GroupReader;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;

/// The capacity of the queue, in entries.
const QUEUE: usize = 1024;
/// The number of entries requested per stream in one read.
const COUNT: u64 = 128;
/// How long each read blocks on the server.
const BLOCK: Duration = Duration::from_secs(2);

/// A [`Stream`] of entries from several streams, created by [`Client::read_many`].
///
/// Dropping it stops the background reads.
#[derive(Debug)]
pub struct ReadMany {
    queue: mpsc::Receiver<Result<(Bytes, Entry), Error>>,
}

/// A [`Stream`] of group deliveries from several streams, created by [`Client::consume_many`].
///
/// Dropping it stops the background reads. Unacknowledged entries stay pending.
#[derive(Debug)]
pub struct ConsumeMany {
    queue: mpsc::Receiver<Result<Received, Error>>,
}

/// An entry delivered by [`Client::consume_many`].
#[derive(Debug, Clone)]
pub struct Received {
    /// The key of the stream that contains the entry.
    pub stream: Bytes,
    /// The entry.
    pub entry: Entry,
    client: Client,
    group: Bytes,
}

impl Received {
    /// Acknowledges the entry, retrying until the server replies or
    /// [`Options::timeout`](crate::Options::timeout) elapses.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] or [`Error::Unavailable`] on timeout. It is safe to call again.
    pub async fn ack(&self) -> Result<(), Error> {
        let cmd = crate::command::Cmd::write("XACK").key(&self.stream).arg(&self.group).id(self.entry.id);
        self.client.call(cmd.idempotent()).await
    }
}

impl Client {
    /// Follows several streams, which may be in different slots.
    ///
    /// Each stream is read from its start position, and then as entries arrive. Reading continues
    /// across failovers without gaps or duplicates. Order is preserved within each stream, but not
    /// between streams.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// use weir_client::GroupStart;
    /// let mut entries = client.read_many([("orders", GroupStart::First), ("payments", GroupStart::New)]).await?;
    /// while let Some((stream, entry)) = entries.next().await? {
    ///     println!("{stream:?} {entry:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if the last ID of a stream that starts at [`GroupStart::New`] cannot be read.
    ///
    /// After that, transient errors are retried. A permanent error, such as `WRONGTYPE` or
    /// [`Error::Auth`], stops the reads for that slot, and [`ReadMany::next`] returns it after the
    /// entries already read.
    pub async fn read_many<K: AsRef<[u8]>>(
        &self,
        streams: impl IntoIterator<Item = (K, GroupStart)>,
    ) -> Result<ReadMany, Error> {
        let mut slots: BTreeMap<u16, Vec<(Bytes, EntryId)>> = BTreeMap::new();
        for (key, start) in streams {
            let key = Bytes::copy_from_slice(key.as_ref());
            let after = match start {
                GroupStart::First => EntryId::MIN,
                GroupStart::After(id) => id,
                GroupStart::New => match self.xinfo_stream(&key).await {
                    Ok(info) => info.last_id,
                    Err(Error::Server(error)) if error.message() == "no such key" => EntryId::MIN,
                    Err(error) => return Err(error),
                },
            };
            slots.entry(key_slot(&key)).or_default().push((key, after));
        }
        let (into, queue) = mpsc::channel(QUEUE);
        for streams in slots.into_values() {
            let follow = follow(self.clone(), streams, into.clone());
            self.env().spawn.spawn("weir-client reader", Box::pin(follow));
        }
        Ok(ReadMany { queue })
    }

    /// Reads several streams, which may be in different slots, as one consumer in a group.
    ///
    /// Missing streams and groups are created, with groups starting at the first entry. Entries that
    /// this consumer left pending in a previous run are delivered before new entries of the same
    /// stream. Acknowledge each entry with [`Received::ack`].
    ///
    /// Up to 1,024 entries are buffered, plus one read of up to 128 entries per stream. For retries,
    /// leases and dead letters, use [`Client::worker`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let mut received = client.consume_many("billing", "host-1", ["orders", "payments"]).await?;
    /// while let Some(received) = received.next().await? {
    ///     println!("{:?} {:?}", received.stream, received.entry);
    ///     received.ack().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if a group cannot be created. Later errors are handled as in [`Client::read_many`].
    pub async fn consume_many<K: AsRef<[u8]>>(
        &self,
        group: impl AsRef<[u8]>,
        consumer: impl AsRef<[u8]>,
        streams: impl IntoIterator<Item = K>,
    ) -> Result<ConsumeMany, Error> {
        let (group, consumer) = (group.as_ref(), consumer.as_ref());
        let mut slots: BTreeMap<u16, Vec<Bytes>> = BTreeMap::new();
        for key in streams {
            let key = Bytes::copy_from_slice(key.as_ref());
            self.ensure_group(&key, group, &["0", "MKSTREAM"]).await?;
            slots.entry(key_slot(&key)).or_default().push(key);
        }
        let (into, queue) = mpsc::channel(QUEUE);
        for streams in slots.into_values() {
            let reader = GroupReader::new(self.clone(), (group, consumer), streams, into.clone());
            self.env().spawn.spawn("weir-client group reader", Box::pin(reader.run()));
        }
        Ok(ConsumeMany { queue })
    }
}

/// Returns `true` if a read should be retried after this error.
fn passes(error: &Error) -> bool {
    error.is_passing() || matches!(error, Error::Unknown { .. })
}

/// Logs a failure and waits with exponential backoff.
async fn pause(client: &Client, failures: &mut u32, error: &Error) {
    *failures += 1;
    tracing::warn!(target: "weir_client", %error, "stream read failed; retrying");
    let options = client.options();
    let pause = jittered(client.env(), options.backoff_min, options.backoff_max, *failures);
    weir_env::time::sleep(pause).await;
}

/// Follows streams of one slot.
async fn follow(
    client: Client,
    mut streams: Vec<(Bytes, EntryId)>,
    into: mpsc::Sender<Result<(Bytes, Entry), Error>>,
) {
    let mut failures = 0;
    loop {
        let read = streams.iter().fold(client.xread(), |read, (key, after)| read.after(key, *after));
        let read = tokio::select! {
            biased;
            () = into.closed() => return,
            read = read.count(COUNT).block(BLOCK).into_future() => read,
        };
        match read {
            Ok(read) => {
                failures = 0;
                for (key, entry) in read.into_entries() {
                    if let Some((_, after)) = streams.iter_mut().find(|(stream, _)| *stream == key) {
                        *after = entry.id;
                    }
                    if into.send(Ok((key, entry))).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) if passes(&error) => pause(&client, &mut failures, &error).await,
            Err(error) => {
                let _ = into.send(Err(error)).await;
                return;
            }
        }
    }
}

impl ReadMany {
    /// Waits for the next entry and returns it with the key of its stream.
    ///
    /// Returns `None` only if there are no streams left, because the reads for every slot have failed.
    ///
    /// # Errors
    ///
    /// Returns the permanent error that stopped the reads for one slot. Other slots continue.
    pub async fn next(&mut self) -> Result<Option<(Bytes, Entry)>, Error> {
        self.queue.recv().await.transpose()
    }
}

impl Stream for ReadMany {
    type Item = Result<(Bytes, Entry), Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.queue.poll_recv(cx)
    }
}

impl ConsumeMany {
    /// Waits for the next delivery.
    ///
    /// Returns `None` only if there are no streams left, because the reads for every slot have failed.
    ///
    /// # Errors
    ///
    /// Returns the permanent error that stopped the reads for one slot. Other slots continue.
    pub async fn next(&mut self) -> Result<Option<Received>, Error> {
        self.queue.recv().await.transpose()
    }
}

impl Stream for ConsumeMany {
    type Item = Result<Received, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.queue.poll_recv(cx)
    }
}
