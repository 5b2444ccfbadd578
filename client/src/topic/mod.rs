//! Partitioned topics, built on streams.

mod member;

use crate::EntryId;
use crate::client::Client;
use crate::command::Cmd;
use crate::commands::Add;
use crate::error::Error;
use crate::producer::{Appended, Producer, ProducerBuilder};
use crate::slot::key_slot;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::OnceCell;
use weir_resp::ErrorKind;

pub use member::{TopicConsumer, TopicConsumerBuilder};

/// The maximum number of partitions in a topic.
const PARTITIONS_MAX: u32 = 1024;

/// A fixed set of streams, called partitions, that spreads load across shards.
///
/// Created by [`Client::topic`]. Entries with the same key go to the same partition and keep their order.
///
/// # Storage
///
/// Partition `p` of the topic `orders` is the stream `{orders/p}`. The key `{orders}:partitions` stores
/// the partition count. The stream `{orders}:owners` has one entry per partition, and its pending lists
/// record which member owns each one.
///
/// # Comparison with Kafka
///
/// | Kafka | Weir |
/// |---|---|
/// | Topic, partition | [`Topic`], with one stream per partition |
/// | Produce with a key | [`TopicProducer::append`] (`XADD`) |
/// | Consumer group, rebalance | [`TopicConsumer`], with a lease per partition |
/// | Poll | `XREADGROUP`, sent by the consumer |
/// | Offset commit | One acknowledgement per entry (`XACK`) |
/// | Offset, lag | Entry ID, `lag` in `XINFO GROUPS` |
/// | Retention | `MAXLEN` or `MINID` in `XADD` and `XTRIM` |
#[derive(Debug, Clone)]
pub struct Topic {
    client: Client,
    name: Arc<str>,
    partitions: u32,
}

impl Client {
    /// Opens a topic, creating it if it does not exist.
    ///
    /// `partitions` must be from 1 to 1,024. It cannot change later, because it determines the
    /// partition of each key.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: weir_client::Client) -> Result<(), weir_client::Error> {
    /// let topic = client.topic("orders", 12).await?;
    /// let producer = topic.producer();
    /// producer.append("customer-7", [("item", "tea")]).await?;
    ///
    /// let consumer = topic
    ///     .consumer("billing", "host-1")
    ///     .run(|delivery| async move { Ok::<(), String>(println!("{:?}", delivery.entry)) })
    ///     .await?;
    /// consumer.stop().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the name is empty or contains braces, if `partitions` is out of
    /// range, or if the topic exists with a different partition count.
    pub async fn topic(&self, name: &str, partitions: u32) -> Result<Topic, Error> {
        if name.is_empty() || name.contains(['{', '}']) || !(1..=PARTITIONS_MAX).contains(&partitions) {
            return Err(Error::Invalid(format!(
                "a topic needs a non-empty name without braces and 1 to {PARTITIONS_MAX} partitions"
            )));
        }
        let topic = Topic { client: self.clone(), name: name.into(), partitions };
        let number = format!("{{{name}}}:partitions");
        let set = Cmd::write("SET").key(&number).int(partitions).arg("NX").idempotent();
        self.call::<Option<()>>(set).await?;
        let found = self.get(&number).await?.unwrap_or_default();
        if found != partitions.to_string() {
            let found = String::from_utf8_lossy(&found).into_owned();
            return Err(Error::Invalid(format!("{name} has {found} partitions, not {partitions}")));
        }
        let owners = topic.owners();
        let last = match self.xrevrange(&owners, EntryId::MAX, EntryId::MIN).count(1).await?.first() {
            Some(entry) => entry.id.ms,
            None => 0,
        };
        for place in last + 1..=u64::from(partitions) {
            let add =
                Cmd::write("XADD").key(&owners).id(EntryId::new(place, 0)).arg("partition").int(place - 1);
            match self.call::<EntryId>(add).await {
                Ok(_) => {}
                // Another client has already added the entry, or an earlier attempt whose reply was lost.
                Err(Error::Server(error)) if error.kind() == ErrorKind::IdTooSmall => {}
                Err(error) => return Err(error),
            }
        }
        Ok(topic)
    }
}

impl Topic {
    /// Returns the name of the topic.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        self.partitions
    }

    /// Returns the partition for a key: its hash slot modulo the number of partitions.
    pub fn partition_of(&self, key: impl AsRef<[u8]>) -> u32 {
        u32::from(key_slot(key)) % self.partitions
    }

    /// Returns the key of the stream that stores a partition.
    pub fn stream_of(&self, partition: u32) -> String {
        format!("{{{}/{partition}}}", self.name)
    }

    pub(super) fn owners(&self) -> String {
        format!("{{{}}}:owners", self.name)
    }

    /// Creates a producer that appends each entry exactly once, in order within its partition.
    pub fn producer(&self) -> TopicProducer {
        self.producer_with(|builder| builder)
    }

    /// Like [`Topic::producer`], but applies `configure` to the producer of each partition.
    pub fn producer_with(
        &self,
        configure: impl Fn(ProducerBuilder) -> ProducerBuilder + Send + Sync + 'static,
    ) -> TopicProducer {
        let partitions = (0..self.partitions).map(|_| OnceCell::new()).collect();
        TopicProducer {
            topic: self.clone(),
            configure: Arc::new(configure),
            partitions: Arc::new(partitions),
            closed: Arc::default(),
        }
    }

    /// Builds a member of a consumer group. The members divide the partitions among themselves.
    ///
    /// The name `member` must be unique among the group's running members.
    pub fn consumer(&self, group: impl AsRef<[u8]>, member: impl AsRef<[u8]>) -> TopicConsumerBuilder {
        TopicConsumerBuilder::new(self.clone(), group.as_ref(), member.as_ref())
    }
}

/// Appends entries to a topic by key.
///
/// Created by [`Topic::producer`]. Clones share one [`Producer`] per partition.
#[derive(Clone)]
pub struct TopicProducer {
    topic: Topic,
    configure: Arc<dyn Fn(ProducerBuilder) -> ProducerBuilder + Send + Sync>,
    partitions: Arc<Vec<OnceCell<Producer>>>,
    closed: Arc<AtomicBool>,
}

impl TopicProducer {
    /// Queues an entry for the partition of `key`, like [`Producer::send`].
    ///
    /// # Errors
    ///
    /// See [`Producer::send`]. The first entry for a partition opens its producer, and can also fail
    /// like [`ProducerBuilder::open`].
    pub async fn send(&self, key: impl AsRef<[u8]>, entry: impl Into<Add>) -> Result<Appended, Error> {
        self.producer_of(self.topic.partition_of(key)).await?.send(entry).await
    }

    async fn producer_of(&self, partition: u32) -> Result<&Producer, Error> {
        let open = || {
            let stream = self.topic.stream_of(partition);
            (self.configure)(self.topic.client.producer(stream)).open()
        };
        let producer = self.partitions[partition as usize].get_or_try_init(open).await?;
        // Checked after opening, because `close` does not see a producer that is still being opened.
        if self.closed.load(Ordering::SeqCst) { Err(Error::Closed) } else { Ok(producer) }
    }

    /// Appends an entry to the partition of `key` and waits for its ID.
    ///
    /// # Errors
    ///
    /// See [`TopicProducer::send`] and [`Appended`].
    pub async fn append(&self, key: impl AsRef<[u8]>, entry: impl Into<Add>) -> Result<EntryId, Error> {
        self.producer_of(self.topic.partition_of(key)).await?.append(entry).await
    }

    /// Waits for the queued entries of all partitions, like [`Producer::flush`].
    ///
    /// # Errors
    ///
    /// See [`Producer::flush`]. Here a failure is reported only once, to the clone that flushes first.
    pub async fn flush(&self) -> Result<(), Error> {
        self.drain(false).await
    }

    /// Closes the producer and all its clones, and waits for the queued entries, like [`Producer::close`].
    ///
    /// # Errors
    ///
    /// See [`TopicProducer::flush`].
    pub async fn close(self) -> Result<(), Error> {
        self.closed.store(true, Ordering::SeqCst);
        self.drain(true).await
    }

    async fn drain(&self, close: bool) -> Result<(), Error> {
        let drains = self.partitions.iter().filter_map(OnceCell::get).map(|producer| producer.drain(close));
        let errors = futures_util::future::join_all(drains).await.into_iter().filter_map(Result::err);
        errors.max_by_key(|error| error.fate() == crate::Fate::Unknown).map_or(Ok(()), Err)
    }
}

impl std::fmt::Debug for TopicProducer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TopicProducer").field("topic", &self.topic.name).finish_non_exhaustive()
    }
}
