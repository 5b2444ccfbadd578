//! Implements openraft's log storage on top of the WAL that all groups of the node share.
//!
//! An append queues its entries and returns at once. The WAL writer runs its callback when the batch is durable. An
//! entry is readable as soon as it is queued, so replication runs concurrently with the local sync.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures_util::{FutureExt, Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::Instant;
use weir_store::{GroupId, GroupLog};

use crate::buffers::{READ_BYTES, missing, placeholder};
use crate::election::lease::Lease;
use crate::planted;
use crate::proposal::Waiting;
use crate::protocol::types::{Entry, LogId, TypeConfig, Vote, log_id, position};
use crate::protocol::wire;
use crate::replication::pacing::Pacing;

/// The most bytes of proposals that openraft holds while it replays the log at the start. The rest is read twice.
const REPLAY_BYTES_MAX: u64 = 8 << 20;

/// The most bytes that are passed to the WAL in one append. A larger entry is appended on its own.
const APPEND_BYTES: usize = 64 << 20;

/// The log of the meta group. Its entries can make a node delete replicas, so they are synced in every durability mode.
pub(crate) const META_LOG: GroupId = GroupId(0);

#[derive(Clone)]
pub(crate) struct LogStore {
    log: GroupLog,
    waiting: Arc<Waiting>,
    lease: Arc<Lease>,
    pacing: Arc<Pacing>,
    always_synced: fn(&[u8]) -> bool,
    /// The index after the last entry that this reader returned for replication.
    read_end: Option<u64>,
}

fn failed(error: weir_store::Error) -> io::Error {
    io::Error::other(error)
}

impl LogStore {
    pub(crate) fn new(
        log: GroupLog,
        waiting: Arc<Waiting>,
        lease: Arc<Lease>,
        pacing: Arc<Pacing>,
        always_synced: fn(&[u8]) -> bool,
    ) -> Self {
        Self { log, waiting, lease, pacing, always_synced, read_end: None }
    }

    /// Returns the part of `range` that is in the log, as a start and an exclusive end.
    fn clip(&self, range: &impl RangeBounds<u64>) -> (u64, u64) {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let state = self.log.state();
        let first = state.purged.map_or(0, |purged| purged.index + 1);
        let after_last = state.last.map_or(0, |last| last.index + 1);
        (start.max(first), end.min(after_last))
    }

    /// Reads a range, with placeholders for the proposals beyond `bytes_max`. Memberships always stay, because openraft
    /// builds its reply to a membership change from the entry that it has read.
    async fn read_within(&self, mut start: u64, end: u64, bytes_max: u64) -> io::Result<Vec<Entry>> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        while start < end {
            let some = self.read(start, end).await?;
            if some.is_empty() {
                break;
            }
            start += some.len() as u64;
            for entry in some {
                bytes += wire::entry_bytes(&entry);
                let is_deferred = bytes > bytes_max && matches!(entry.payload, EntryPayload::Normal(_));
                all.push(if is_deferred { placeholder(position(&entry.log_id)) } else { entry });
            }
        }
        Ok(all)
    }

    async fn read(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.log.read(start..end, READ_BYTES).await.map_err(failed)?;
        entries.into_iter().map(|entry| Ok(wire::decode_entry(entry)?)).collect()
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Returns placeholders for all proposals. Only apply calls this.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (next, after_last) = self.clip(&range);
        // Do not clip explicit bounds to the log. If a disk failure kept a committed entry from being appended here, or
        // the replica was deleted meanwhile, apply must get an error and not skip the gap.
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => next,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => after_last,
        };
        let read =
            if start < next.min(end) { Err(missing(start)) } else { self.read_within(next, end, 0).await };
        let (entries, error) = match read {
            Ok(entries) => {
                let found_end = next + entries.len() as u64;
                (entries, (found_end < end).then(|| missing(found_end)))
            }
            Err(error) => (Vec::new(), Some(error)),
        };
        stream::iter(entries.into_iter().map(Ok).chain(error.map(Err)))
    }

    /// Returns placeholders for the proposals beyond [`REPLAY_BYTES_MAX`]. openraft calls this only to find log IDs and
    /// memberships, and to replay the log at the start.
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = self.clip(&range);
        self.read_within(start, end, shrunk(REPLAY_BYTES_MAX)).await
    }

    /// Reads the entries for the next message to a follower. Only replication calls this.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        // A new leader finds the end of a follower's log by binary search, and each probe needs only one entry. A read
        // counts as a probe if it neither continues the previous read nor reaches the end of the log.
        let is_probe =
            self.read_end != Some(start) && self.log.state().last.is_some_and(|last| end <= last.index);
        let entries = self.read(start, if is_probe { end.min(start + 1) } else { end }).await?;
        self.read_end = Some(start + entries.len() as u64);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let vote = self.log.state().vote.map(wire::decode_vote).transpose()?;
        self.lease.vote_loaded(vote);
        Ok(vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let state = self.log.state();
        let purged = state.purged.map(log_id);
        let last = state.last.map(log_id);
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let began = Instant::now();
        self.pacing.hurry();
        self.lease.saving_vote(*vote);
        if !planted::skips_saving_vote() {
            let _write = self.lease.peers.local().vitals.begin_wal_write(began, 0);
            self.log.save_vote(wire::encode_vote(vote)).await.map_err(failed)?;
        }
        self.lease.vote_saved(began);
        Ok(())
    }

    /// Stores the commit index as a hint. It is written with the next batch, and never causes a write or sync of its
    /// own.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.pacing.committed(committed.index);
            self.log.save_committed(wire::encode_position(&committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let state = self.log.state();
        let Some(committed) = state.committed else { return Ok(None) };
        let committed = wire::decode_position(committed)?;
        // Ignore a hint that points beyond the log, which can happen if a crash cut off the log's tail.
        Ok(state.last.filter(|last| last.index >= committed.index).map(|_| committed))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (mut encoded, began) = (Vec::new(), Instant::now());
        let (mut bytes, mut all_bytes, mut first_own) = (0, 0, None);
        let mut sync = self.log.id() == META_LOG;
        for entry in entries {
            // Always sync a membership change. A replica that lost one in a power loss could count votes against an
            // outdated quorum.
            if matches!(entry.payload, EntryPayload::Membership(_)) {
                sync = true;
                self.pacing.hurry();
            }
            if let EntryPayload::Normal(proposal) = &entry.payload {
                sync |= (self.always_synced)(&proposal.payload);
                if let Some(nonce) = proposal.nonce {
                    first_own.get_or_insert(entry.log_id.index);
                    self.waiting.appended(nonce, position(&entry.log_id));
                    self.pacing.appended(entry.log_id.index, proposal.payload.len(), began);
                }
            }
            let entry = wire::encode_entry(&entry);
            if bytes > 0 && bytes + entry.data.len() > shrunk(APPEND_BYTES) {
                mark!("append is split");
                // If one part fails, all later parts fail too, so only the last part needs a callback.
                self.log.append_when_room(std::mem::take(&mut encoded), Box::new(|_| {})).await;
                bytes = 0;
            }
            bytes += entry.data.len();
            all_bytes += entry.data.len();
            encoded.push(entry);
        }
        let (local, began) = (self.lease.peers.local().clone(), Instant::now());
        let pacing = self.pacing.clone();
        let write = local.vitals.begin_wal_write(began, all_bytes);
        // On a full disk, the appends below wait until there is space again. Returning an error instead would make
        // openraft stop the group permanently.
        let done = Box::new(move |done: Result<(), weir_store::Error>| {
            match first_own.filter(|_| done.is_ok() && pacing.awaits_follower(began)) {
                Some(first) => pacing.own_sync.ended(first, callback),
                None => callback.io_completed(done.map_err(failed)),
            }
            local.wal_written(began);
            drop(write);
        });
        if sync {
            self.log.append_synced(encoded, done).await;
        } else {
            self.log.append_when_room(encoded, done).await;
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.log.truncate_after(last.map(|last| last.index)).await.map_err(failed)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let upto = planted::purge_position(position(&upto), &self.log);
        // The purge is queued in order but not awaited, because openraft sends no heartbeats while it waits. This is
        // safe: a purge that is lost in a crash is repeated at the next start, and a failed write stops the node
        // through `Wal::failed`.
        let purged = self.log.purge(upto);
        purged.now_or_never().unwrap_or(Ok(())).map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use weir_env::Env;
    use weir_store::{LogPosition, Wal, WalOptions};

    use super::*;
    use crate::buffers::{ApplyReader, Buffers};

    async fn open(dir: &std::path::Path) -> (Wal, LogStore) {
        let wal = Wal::open(&Env::system(), dir, WalOptions::default()).await.unwrap();
        let peers = crate::Peers::new(Env::system(), 1, crate::PeerIdentity::default());
        let lease = Arc::new(Lease::new(crate::RaftTimings::default(), peers));
        let pacing = Pacing::new(GroupId(1), false, lease.clone());
        let store = LogStore::new(wal.group(GroupId(1)), Waiting::new().0, lease, pacing, |_| false);
        (wal, store)
    }

    #[tokio::test]
    async fn apply_and_replay_hold_a_bounded_part_of_a_long_log_and_get_all_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, mut store) = open(dir.path()).await;
        let entry = |index| Entry {
            log_id: log_id(LogPosition::new(1, index)),
            payload: EntryPayload::Normal(wire::proposal(vec![index as u8; 300_000].into(), None)),
        };
        store.append((0..64).map(entry), IOFlushed::noop()).await.unwrap();

        let for_apply: Vec<_> = store.entries_stream(0..64).await.map(Result::unwrap).collect().await;
        for held in [for_apply, store.try_get_log_entries(0..64).await.unwrap()] {
            assert!(held.len() == 64 && held.iter().map(wire::entry_bytes).sum::<u64>() <= REPLAY_BYTES_MAX);
            let buffers = Buffers::default();
            let mut reader = ApplyReader::new(store.log.clone(), buffers.clone());
            for (index, held) in (0..).zip(held) {
                let resolved = reader.resolve(held, 64).await.unwrap();
                assert!(wire::encode_entry(&resolved) == wire::encode_entry(&entry(index)), "entry {index}");
                assert!(buffers.bytes() <= READ_BYTES as u64);
            }
            assert!(buffers.bytes() > 0);
            reader.release();
            assert_eq!(buffers.bytes(), 0);
        }
        wal.close().await.unwrap();
    }

    #[tokio::test]
    async fn reads_are_bounded_by_the_log_and_a_probe_gets_one_entry() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, mut store) = open(dir.path()).await;
        let entries = (0..10)
            .map(|index| Entry { log_id: log_id(LogPosition::new(1, index)), payload: EntryPayload::Blank });
        store.append(entries, IOFlushed::noop()).await.unwrap();
        store.purge(log_id(LogPosition::new(1, 4))).await.unwrap();

        let indexes =
            |entries: Vec<Entry>| entries.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>();
        assert_eq!(indexes(store.limited_get_log_entries(5, 10).await.unwrap()), [5, 6, 7, 8, 9]);
        assert_eq!(indexes(store.try_get_log_entries(0..10).await.unwrap()), [5, 6, 7, 8, 9]);

        // A probe in the middle of the log gets one entry. A read that continues from there gets its whole range.
        assert_eq!(indexes(store.limited_get_log_entries(5, 8).await.unwrap()), [5]);
        assert_eq!(indexes(store.limited_get_log_entries(6, 9).await.unwrap()), [6, 7, 8]);

        // A stream for apply returns an error when it reaches a missing entry.
        let applied: Vec<_> = store.entries_stream(8..11).await.collect().await;
        assert_eq!(applied.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, true, false]);
        for purged in [2..4, 4..7] {
            let applied: Vec<_> = store.entries_stream(purged).await.collect().await;
            assert_eq!(applied.iter().map(Result::is_ok).collect::<Vec<_>>(), [false]);
        }
        wal.close().await.unwrap();
    }
}
