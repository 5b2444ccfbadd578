//! Group membership and partition assignment for topics.
//!
//! A member owns a partition while that partition's entry in the `owners` stream is pending for it. The
//! heartbeat is one read of the member's own pending entries: it lists its partitions, renews their
//! leases and marks the member as alive, and it cannot take a partition from another member. A
//! partition can be claimed once its lease expires. To release one, a member assigns it to a
//! placeholder consumer with a very large idle time.
//!
//! There is no coordinator. Each member computes its even share from the same list of live members,
//! then drains and releases surplus partitions or claims missing ones.

use super::Topic;
use crate::EntryId;
use crate::client::Client;
use crate::command::Cmd;
use crate::commands::{GroupStart, millis};
use crate::duration::bounded;
use crate::error::Error;
use crate::reply::Streams;
use crate::worker::{Delivery, Handler, HandlerError, WorkDone, Worker, WorkerBuilder};
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use weir_env::TaskHandle;
use weir_env::time::{Instant, sleep, timeout};

/// The placeholder consumer that owns released partitions.
const NOBODY: &[u8] = b":nobody";
/// The idle time assigned to a released partition.
const FREE: Duration = Duration::from_secs(100 * 24 * 3600);

/// A builder for a [`TopicConsumer`], created by [`Topic::consumer`].
#[must_use = "a consumer is started by `run`"]
pub struct TopicConsumerBuilder {
    topic: Topic,
    group: Bytes,
    member: Bytes,
    start: GroupStart,
    lease: Duration,
    configure: Arc<dyn Fn(WorkerBuilder) -> WorkerBuilder + Send + Sync>,
}

impl TopicConsumerBuilder {
    pub(super) fn new(topic: Topic, group: &[u8], member: &[u8]) -> TopicConsumerBuilder {
        TopicConsumerBuilder {
            topic,
            group: Bytes::copy_from_slice(group),
            member: Bytes::copy_from_slice(member),
            start: GroupStart::First,
            lease: Duration::from_secs(10),
            configure: Arc::new(|worker| worker),
        }
    }

    /// Sets where the group starts in partitions where it does not exist yet.
    ///
    /// The default is [`GroupStart::First`].
    pub fn start(mut self, start: GroupStart) -> Self {
        self.start = start;
        self
    }

    /// Sets how long an unresponsive member keeps its partitions.
    ///
    /// A member that cannot renew for 70% of the lease stops processing them. All members of a group
    /// must use the same value. The default is 10 seconds, and the minimum is 1 second.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = bounded(lease).max(Duration::from_secs(1));
        self
    }

    /// Configures the [`Worker`] of each partition, for example its handler timeout, delivery limit or
    /// dead letters.
    ///
    /// A concurrency above 1 gives up ordering within a partition. The default prefetch is 16. The
    /// worker's lease and start position are always taken from this builder.
    pub fn workers(
        mut self,
        configure: impl Fn(WorkerBuilder) -> WorkerBuilder + Send + Sync + 'static,
    ) -> Self {
        self.configure = Arc::new(configure);
        self
    }

    /// Joins the group and starts processing the partitions assigned to this member.
    ///
    /// By default, the entries of a partition are handled one at a time. When a member joins or leaves,
    /// each affected partition moves after its in-flight entries have been handled and acknowledged, so
    /// rebalancing causes no duplicates. When a member crashes, its partitions move after the lease
    /// expires, and its unacknowledged entries are redelivered.
    ///
    /// A member keeps its partitions while a handler blocks the runtime, up to the workers'
    /// [handler timeout](WorkerBuilder::handler_timeout).
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the member name is empty or the reserved name `:nobody`, or if the
    /// workers would take ahead. Also fails if the group cannot be created.
    pub async fn run<F, R, E>(self, handler: F) -> Result<TopicConsumer, Error>
    where
        F: Fn(Delivery) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), E>> + Send + 'static,
        E: Display,
    {
        if self.member.is_empty() || self.member == NOBODY {
            return Err(Error::Invalid("a member name must not be empty or `:nobody`".into()));
        }
        let client = self.topic.client.clone();
        // Later entries of a partition could overtake those that a buffer returns.
        if (self.configure)(client.worker(self.topic.stream_of(0), &self.group, &self.member))
            .config
            .takes_ahead()
        {
            return Err(Error::Invalid("a topic cannot have take_ahead or runs; use prefetch".into()));
        }
        let owners = self.topic.owners();
        client.ensure_group(owners.as_ref(), &self.group, &["0"]).await?;
        let handler: Handler = Arc::new(move |delivery| {
            let run = handler(delivery);
            Box::pin(async move { run.await.map_err(HandlerError::new) })
        });
        let owned = Arc::new(Mutex::new(Vec::new()));
        let (stop, stopping) = watch::channel(false);
        let (ended, end) = oneshot::channel();
        let (valid, valid_until) = watch::channel(Instant::now());
        let env = client.env().clone();
        let (router, io_thread) = (client.inner.clone(), client.io_thread.clone());
        let mut member = Member {
            client,
            owners,
            settings: self,
            handler,
            handler_runtime: Handle::current(),
            handler_timeout: None,
            probe: None,
            partitions: BTreeMap::new(),
            leaving: BTreeMap::new(),
            valid,
            valid_until,
            shown: owned.clone(),
            done: WorkDone::default(),
            fatal: None,
        };
        let work = io_thread.run(router, move |router| {
            member.client.inner = router;
            member.run(stopping).boxed()
        });
        let task = async move {
            let _ = ended.send(work.await.unwrap_or(Err(Error::Closed)));
        };
        env.spawn.spawn("weir-client topic member", Box::pin(task));
        Ok(TopicConsumer { owned, stop, end })
    }
}

/// A handle to a running member of a topic's consumer group.
///
/// Dropping it makes the member leave in the background, like [`TopicConsumer::stop`].
#[derive(Debug)]
pub struct TopicConsumer {
    owned: Arc<Mutex<Vec<u32>>>,
    stop: watch::Sender<bool>,
    end: oneshot::Receiver<Result<WorkDone, Error>>,
}

impl TopicConsumer {
    /// Returns the partitions that this member is processing, in ascending order.
    pub fn owned(&self) -> Vec<u32> {
        self.owned.lock().clone()
    }

    /// Finishes in-flight entries, releases all partitions and leaves the group.
    ///
    /// # Errors
    ///
    /// Returns the permanent error, if any, that stopped the member or one of its workers. See
    /// [`Worker::stop`].
    pub async fn stop(mut self) -> Result<WorkDone, Error> {
        self.stop.send_replace(true);
        (&mut self.end).await.unwrap_or(Err(Error::Closed))
    }
}

impl Drop for TopicConsumer {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

struct Member {
    client: Client,
    owners: String,
    settings: TopicConsumerBuilder,
    handler: Handler,
    handler_runtime: Handle,
    /// The workers' handler timeout, once one has started.
    handler_timeout: Option<Duration>,
    /// An empty task on the handlers' runtime, and when it was spawned.
    probe: Option<(TaskHandle, Instant)>,
    /// The partitions being processed.
    partitions: BTreeMap<u32, Worker>,
    /// The partitions being drained before they are released.
    leaving: BTreeMap<u32, oneshot::Receiver<Result<WorkDone, Error>>>,
    /// The time until which ownership is guaranteed.
    valid: watch::Sender<Instant>,
    valid_until: watch::Receiver<Instant>,
    shown: Arc<Mutex<Vec<u32>>>,
    done: WorkDone,
    fatal: Option<Error>,
}

impl Member {
    async fn run(mut self, mut stopping: watch::Receiver<bool>) -> Result<WorkDone, Error> {
        let beat = self.settings.lease / 5;
        let has_left = loop {
            self.wait_for_stuck_runtime().await;
            let stop = *stopping.borrow_and_update();
            let owns_nothing = match self.beat(stop).await {
                Ok(owns_nothing) => owns_nothing,
                Err(error) => {
                    tracing::warn!(target: "weir_client", %error, "topic consumer heartbeat failed");
                    if !error.is_passing() && !matches!(error, Error::Unknown { .. }) {
                        self.fatal.get_or_insert(error);
                    }
                    self.forget_what_is_out_of_time();
                    false
                }
            };
            self.show();
            let over = stop || self.fatal.is_some();
            if over && self.partitions.is_empty() && self.leaving.is_empty() {
                let out_of_time = *self.valid_until.borrow() <= Instant::now();
                if owns_nothing || out_of_time {
                    break owns_nothing;
                }
            }
            // Beat sooner while partitions are being released, so that other members do not wait long for them.
            let pause = if over || !self.leaving.is_empty() { beat / 10 } else { beat };
            if stop {
                sleep(pause).await;
            } else {
                let _ = timeout(pause, stopping.changed()).await;
            }
        };
        if has_left {
            // DELCONSUMER would drop this member's pending entries, but the last heartbeat showed that it has none.
            let leave = Cmd::write("XGROUP DELCONSUMER").key(&self.owners).arg(&self.settings.group);
            let left = self.client.call::<u64>(leave.arg(&self.settings.member)).await;
            tracing::debug!(target: "weir_client", ?left, "topic consumer left the group");
        }
        match self.fatal {
            Some(error) => Err(error),
            None => Ok(self.done),
        }
    }

    /// Waits for the handlers' runtime once it has been blocked for the handler timeout, so that the partitions move to
    /// other members.
    async fn wait_for_stuck_runtime(&mut self) {
        let Some(limit) = self.handler_timeout else { return };
        let due = self.probe.take_if(|(task, spawned)| task.is_finished() || spawned.elapsed() > limit);
        if let Some((task, _)) = due {
            task.join().await;
        }
        if self.probe.is_none() {
            let _runtime = self.handler_runtime.enter();
            let task = self.client.env().spawn.spawn("weir-client probe", Box::pin(async {}));
            self.probe = Some((task, Instant::now()));
        }
    }

    /// Renews the leases and rebalances. Returns `true` if the member owned no partitions.
    async fn beat(&mut self, stopping: bool) -> Result<bool, Error> {
        let owned = self.renew().await?;
        self.drop_what_is_not_owned(&owned);
        self.settle_leaving(&owned).await?;
        if stopping || self.fatal.is_some() {
            for partition in &owned {
                if !self.leaving.contains_key(partition) {
                    self.begin_leaving(*partition);
                }
            }
            return Ok(owned.is_empty());
        }
        let owns_nothing = owned.is_empty();
        let mut owned: Vec<u32> = owned.into_iter().filter(|p| !self.leaving.contains_key(p)).collect();
        let share = self.share().await?;
        while owned.len() > share {
            if let Some(partition) = owned.pop() {
                self.begin_leaving(partition);
            }
        }
        if owned.len() < share {
            owned.extend(self.claim(share - owned.len()).await?);
        }
        for partition in owned {
            self.work_on(partition).await?;
        }
        Ok(owns_nothing)
    }

    /// Renews and returns this member's partitions by reading its pending entries.
    async fn renew(&mut self) -> Result<Vec<u32>, Error> {
        let began = Instant::now();
        let (group, member) = (&self.settings.group, &self.settings.member);
        let cmd = Cmd::write("XREADGROUP").arg("GROUP").arg(group).arg(member).arg("STREAMS");
        let cmd = cmd.key(&self.owners).arg("0").idempotent();
        let entries = self.client.call::<Streams>(cmd).timeout(self.settings.lease / 2).await?.into_only();
        // Other members count the lease from the time at which the server renewed it, which is later than `began`.
        self.valid.send_replace(began + self.settings.lease * 7 / 10);
        Ok(entries.iter().filter_map(|entry| partition_at(entry.id)).collect())
    }

    /// Returns the number of partitions that this member should own.
    async fn share(&self) -> Result<usize, Error> {
        let consumers = self.client.xinfo_consumers(&self.owners, &self.settings.group).await?;
        let mut living: Vec<&Bytes> = consumers
            .iter()
            .filter(|c| c.name != NOBODY && (c.idle < self.settings.lease || c.name == self.settings.member))
            .map(|consumer| &consumer.name)
            .collect();
        living.sort_unstable();
        let all = self.settings.topic.partitions as usize;
        let place = living.iter().position(|name| **name == self.settings.member).unwrap_or(0);
        Ok(all / living.len().max(1) + usize::from(place < all % living.len().max(1)))
    }

    /// Claims up to `count` unowned partitions.
    async fn claim(&self, count: usize) -> Result<Vec<u32>, Error> {
        let (group, member, lease) = (&self.settings.group, &self.settings.member, self.settings.lease);
        let new = self.client.xreadgroup(group, member).new_of(&self.owners).count(count as u64).await?;
        let mut claimed: Vec<EntryId> = new.into_only().into_iter().map(|entry| entry.id).collect();
        if claimed.len() < count {
            let all = u64::from(self.settings.topic.partitions);
            let idle = self.client.xpending_entries(&self.owners, group, all).idle(lease).await?;
            let mut free: Vec<EntryId> = idle.into_iter().map(|row| row.id).collect();
            // Shuffle, so that members that look at the same time do not all claim the same partitions.
            for i in (1..free.len()).rev() {
                free.swap(i, usize::try_from(self.client.env().rng.u64() % (i as u64 + 1)).unwrap_or(0));
            }
            free.truncate(count - claimed.len());
            if !free.is_empty() {
                claimed.extend(self.client.xclaim(&self.owners, group, member, lease, free).just_id().await?);
            }
        }
        Ok(claimed.into_iter().filter_map(partition_at).collect())
    }

    async fn work_on(&mut self, partition: u32) -> Result<(), Error> {
        if self.partitions.contains_key(&partition) {
            return Ok(());
        }
        let stream = self.settings.topic.stream_of(partition);
        let builder = self.client.worker(stream, &self.settings.group, &self.settings.member).prefetch(16);
        let mut builder =
            (self.settings.configure)(builder).start(self.settings.start).lease(self.settings.lease);
        builder.config.exclusive = true;
        builder.config.valid_until = Some(self.valid_until.clone());
        self.handler_timeout = builder.config.handler_timeout;
        let worker = builder.run_boxed(self.handler.clone(), self.handler_runtime.clone()).await?;
        self.partitions.insert(partition, worker);
        self.client.options().observer.partition_gained(&self.settings.topic.name, partition);
        tracing::info!(target: "weir_client", topic = %self.settings.topic.name, partition, "acquired partition");
        Ok(())
    }

    /// Starts draining a partition's worker.
    fn begin_leaving(&mut self, partition: u32) {
        let (done, left) = oneshot::channel();
        let Some(worker) = self.partitions.remove(&partition) else {
            // The partition is owned but has no worker yet, so there is nothing to drain.
            let _ = done.send(Ok(WorkDone::default()));
            self.leaving.insert(partition, left);
            return;
        };
        let stop = async move {
            let _ = done.send(worker.stop().await);
        };
        self.client.env().spawn.spawn("weir-client partition end", Box::pin(stop));
        self.leaving.insert(partition, left);
    }

    /// Releases partitions whose workers have finished.
    async fn settle_leaving(&mut self, owned: &[u32]) -> Result<(), Error> {
        let mut finished = Vec::new();
        for (partition, left) in &mut self.leaving {
            match left.try_recv() {
                Ok(end) => finished.push((*partition, end)),
                Err(oneshot::error::TryRecvError::Closed) => finished.push((*partition, Err(Error::Closed))),
                Err(oneshot::error::TryRecvError::Empty) => {}
            }
        }
        for (partition, end) in finished {
            self.note(end);
            if owned.contains(&partition) {
                let (group, id) = (&self.settings.group, place_of(partition));
                let free = Cmd::write("XCLAIM").key(&self.owners).arg(group).arg(NOBODY).int(0).id(id);
                let free = free.arg("IDLE").int(millis(FREE)).arg("JUSTID");
                // This is not retried after a lost reply, because another member may have claimed the partition by
                // then.
                match self.client.call::<Vec<EntryId>>(free).await {
                    Ok(_) | Err(Error::Unknown { .. }) => {}
                    Err(error) => {
                        let (done, left) = oneshot::channel();
                        let _ = done.send(Ok(WorkDone::default()));
                        self.leaving.insert(partition, left);
                        return Err(error);
                    }
                }
            }
            self.leaving.remove(&partition);
            self.client.options().observer.partition_lost(&self.settings.topic.name, partition, true);
            tracing::info!(target: "weir_client", topic = %self.settings.topic.name, partition, "released partition");
        }
        Ok(())
    }

    /// Aborts the workers of lost partitions, and removes workers that have exited.
    fn drop_what_is_not_owned(&mut self, owned: &[u32]) {
        let mut gone = Vec::new();
        for (partition, worker) in &mut self.partitions {
            let ended = worker.try_end();
            if ended.is_some() || !owned.contains(partition) {
                gone.push((*partition, ended));
            }
        }
        for (partition, ended) in gone {
            if let (Some(worker), false) = (self.partitions.remove(&partition), ended.is_some()) {
                worker.abort_now();
            }
            self.client.options().observer.partition_lost(&self.settings.topic.name, partition, false);
            tracing::warn!(target: "weir_client", topic = %self.settings.topic.name, partition, "lost partition");
            if let Some(end) = ended {
                self.note(end);
            }
        }
    }

    /// Drops all partitions once ownership is no longer guaranteed. Their workers stop on their own.
    fn forget_what_is_out_of_time(&mut self) {
        if *self.valid_until.borrow() <= Instant::now() {
            self.drop_what_is_not_owned(&[]);
            self.leaving.clear();
        }
    }

    fn note(&mut self, end: Result<WorkDone, Error>) {
        match end {
            Ok(done) => {
                self.done.acknowledged += done.acknowledged;
                self.done.failures += done.failures;
                self.done.dead_lettered += done.dead_lettered;
                self.done.claimed += done.claimed;
            }
            Err(Error::Closed) => {}
            Err(error) => {
                self.fatal.get_or_insert(error);
            }
        }
    }

    fn show(&self) {
        *self.shown.lock() = self.partitions.keys().copied().collect();
    }
}

/// Returns the ID of a partition's entry in the `owners` stream.
fn place_of(partition: u32) -> EntryId {
    EntryId::new(u64::from(partition) + 1, 0)
}

fn partition_at(id: EntryId) -> Option<u32> {
    u32::try_from(id.ms.checked_sub(1)?).ok()
}
