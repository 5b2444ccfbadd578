//! Reads the streams of one slot as a consumer, and recovers the entries of lost replies.
//!
//! A group usually delivers in ID order, so those entries are the pending ones above the highest ID received. Under a
//! policy with ordering keys or priorities they can also be below it, and the reader finds them by comparing the
//! consumer's pending list with the IDs that it has received.

use super::{BLOCK, COUNT, Received, passes, pause};
use crate::client::Client;
use crate::error::Error;
use crate::{Entry, EntryId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::sync::mpsc;

/// The number of IDs that a stream remembers beyond twice its pending ones, before it forgets those that are finished.
const RECEIVED_SLACK: usize = 16_384;
/// The number of rows to ask of one `XPENDING`.
const PENDING_PAGE: usize = 10_000;

pub(super) struct GroupReader {
    client: Client,
    group: Bytes,
    consumer: Bytes,
    streams: BTreeMap<Bytes, Progress>,
    phase: Phase,
    into: mpsc::Sender<Result<Received, Error>>,
}

/// The entries of one stream that were queued for the caller.
struct Progress {
    highest: EntryId,
    /// Includes all of them that are still pending.
    received: BTreeSet<EntryId>,
    /// The size of `received` when it was last compared with the pending list.
    compared_len: usize,
}

enum Phase {
    /// A reply may have been lost.
    Interrupted,
    /// Reads these entries, and then the pending ones above [`Progress::highest`].
    Recovering(VecDeque<(Bytes, EntryId)>),
    Following,
}

impl GroupReader {
    pub(super) fn new(
        client: Client,
        (group, consumer): (&[u8], &[u8]),
        streams: Vec<Bytes>,
        into: mpsc::Sender<Result<Received, Error>>,
    ) -> GroupReader {
        let start = || Progress { highest: EntryId::MIN, received: BTreeSet::new(), compared_len: 0 };
        GroupReader {
            client,
            group: Bytes::copy_from_slice(group),
            consumer: Bytes::copy_from_slice(consumer),
            streams: streams.into_iter().map(|key| (key, start())).collect(),
            phase: Phase::Recovering(VecDeque::new()),
            into,
        }
    }

    pub(super) async fn run(mut self) {
        let (into, mut failures) = (self.into.clone(), 0);
        loop {
            let read = tokio::select! {
                biased;
                () = into.closed() => return,
                read = self.read() => read,
            };
            match read {
                Ok(entries) => {
                    failures = 0;
                    for (stream, entry) in entries {
                        self.pass_on(stream, entry).await;
                    }
                }
                Err(error) if passes(&error) => {
                    self.phase = Phase::Interrupted;
                    pause(&self.client, &mut failures, &error).await;
                }
                Err(error) => {
                    let _ = into.send(Err(error)).await;
                    return;
                }
            }
        }
    }

    async fn pass_on(&mut self, stream: Bytes, entry: Entry) {
        if let Some(progress) = self.streams.get_mut(&stream) {
            progress.highest = progress.highest.max(entry.id);
            progress.received.insert(entry.id);
        }
        let has_left_the_stream = entry.fields.is_empty();
        let received = Received { stream, entry, client: self.client.clone(), group: self.group.clone() };
        if has_left_the_stream {
            let _ = received.ack().await;
        } else {
            let _ = self.into.send(Ok(received)).await;
        }
    }

    /// Takes the next step of the current phase, and returns the entries that it yields.
    async fn read(&mut self) -> Result<Vec<(Bytes, Entry)>, Error> {
        let read = self.client.xreadgroup(&self.group, &self.consumer);
        match &mut self.phase {
            Phase::Interrupted => {
                self.phase = Phase::Recovering(self.compare_with_pending(|_| true).await?);
                Ok(Vec::new())
            }
            Phase::Recovering(missed) => {
                if let Some((key, id)) = missed.pop_front() {
                    let read = read.pending_after(key, predecessor(id)).count(1).await?;
                    return Ok(read.into_entries().filter(|(_, entry)| entry.id == id).collect());
                }
                let read =
                    self.streams.iter().fold(read, |read, (key, at)| read.pending_after(key, at.highest));
                let read = read.count(COUNT).await?;
                if read.is_empty() {
                    self.phase = Phase::Following;
                }
                Ok(read.into_entries().collect())
            }
            Phase::Following => {
                self.compare_with_pending(|at| at.received.len() > 2 * at.compared_len + RECEIVED_SLACK)
                    .await?;
                let read = self.streams.keys().fold(read, |read, key| read.new_of(key));
                let read = read.count(COUNT).block(BLOCK).timeout(Duration::from_secs(3)).await?;
                Ok(read.into_entries().collect())
            }
        }
    }

    /// In the streams that `select` accepts, forgets the received entries that are no longer pending. Returns the
    /// pending entries below the highest ID that were not received.
    async fn compare_with_pending(
        &mut self,
        select: fn(&Progress) -> bool,
    ) -> Result<VecDeque<(Bytes, EntryId)>, Error> {
        let mut missed = VecDeque::new();
        for (key, progress) in &mut self.streams {
            if !select(progress) {
                continue;
            }
            let pending =
                pending_ids(&self.client, key, (&self.group, &self.consumer), progress.highest).await?;
            missed.extend(pending.difference(&progress.received).map(|id| (key.clone(), *id)));
            progress.received.retain(|id| pending.contains(id));
            progress.compared_len = progress.received.len();
        }
        Ok(missed)
    }
}

/// The consumer's pending entries up to `last`. There are none if the user may not run `XPENDING`.
async fn pending_ids(
    client: &Client,
    key: &Bytes,
    (group, consumer): (&Bytes, &Bytes),
    last: EntryId,
) -> Result<BTreeSet<EntryId>, Error> {
    let (mut ids, mut first) = (BTreeSet::new(), EntryId::MIN);
    while first < last {
        let page = client.xpending_entries(key, group, PENDING_PAGE as u64).range(first, last);
        let rows = match page.consumer(consumer).await {
            Err(Error::Auth(_)) => Vec::new(),
            rows => rows?,
        };
        first = rows.get(PENDING_PAGE - 1).map_or(last, |row| row.id);
        ids.extend(rows.into_iter().map(|row| row.id));
    }
    Ok(ids)
}

fn predecessor(id: EntryId) -> EntryId {
    match id.seq {
        0 => EntryId::new(id.ms.saturating_sub(1), u64::MAX),
        seq => EntryId::new(id.ms, seq - 1),
    }
}
