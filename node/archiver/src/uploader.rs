//! Uploads one shard's log and bases, while this node leads it.

use crate::context::{Context, Metrics, check_folder, is_retired, promptly};
use crate::idle::{Idle, Paused};
use crate::log::{self, Missing};
use crate::progress::{Board, Progress};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use tokio::sync::{Notify, Semaphore};
use weir_backup::Error;
use weir_backup::archive::{BaseId, Name, Segment, SegmentId, Tail, Timeline, Writer};
use weir_cluster::map::MetaCommand;
use weir_cluster::map::archive::{Archive, ArchiveChange};
use weir_env::time::{Duration, Instant, sleep, timeout_at};
use weir_shard::ShardHandle;
use weir_stream::{Machine, Stamp};

/// The time between two segments. Together with a failover it stays well below the promised 10 s.
pub(crate) const SEGMENT_INTERVAL: Duration = Duration::from_secs(2);
/// The most bytes of log in one segment, unless a single entry is larger.
const SEGMENT_BYTES_MAX: usize = 16 << 20;
/// How long a leader waits for a replica that may have the unarchived log, before it accepts a gap.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);
const LOG_RETRY: Duration = Duration::from_secs(1);
const BASE_RETRY: Duration = Duration::from_secs(2);
/// A base is expensive, so the pause after a failed one doubles up to this limit.
const BASE_RETRY_MAX: Duration = Duration::from_secs(300);
/// A base is taken early after this much log, or twice the shard's size if that is more. This bounds a replay.
const BASE_LOG_BYTES: u64 = 1 << 30;
/// Empty segments that an idle shard keeps. With only one, a concurrent listing could see none.
const EMPTY_SEGMENTS_MAX: usize = 2;

pub(crate) struct Uploader<'a> {
    pub(crate) context: &'a Context,
    pub(crate) board: &'a Board,
    pub(crate) idle: &'a Idle,
    pub(crate) metrics: &'a Metrics,
    /// Limits the node to one base at a time.
    pub(crate) base_permit: &'a Semaphore,
    pub(crate) archive: &'a Archive,
    pub(crate) shard: ShardHandle,
    pub(crate) term: u64,
}

/// Why the upload starts over from the end of the archive.
enum Interruption {
    Failed(Error),
    /// Leadership could not be confirmed, or the log has been purged.
    LogUnavailable,
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Interruption::Failed(error)
    }
}

/// The state that the uploads of the log and of bases share.
struct Session {
    writer: Writer,
    timeline: Timeline,
    /// The newest base, and the bytes of log that this session has uploaded since.
    base: Mutex<(Option<BaseId>, u64)>,
    base_done: Notify,
}

impl Session {
    /// Whether the log up to `end` reaches the newest base.
    fn is_restorable(&self, end: SegmentId) -> bool {
        self.base.lock().0.is_some_and(|base| base.index <= end.last && base.at_ms <= end.until_ms)
    }
}

/// The pause after a base that failed or was interrupted. It outlasts sessions, which end with each error of the log.
#[derive(Default)]
struct Backoff {
    pause: Duration,
    until: Option<Instant>,
}

impl Backoff {
    /// Waits, and then counts an attempt as failed until the backoff is reset.
    async fn attempt(&mut self) {
        let now = Instant::now();
        let until = *self.until.get_or_insert(now + self.pause);
        sleep(until.saturating_duration_since(now)).await;
        *self = Backoff { pause: (self.pause * 2).clamp(BASE_RETRY, BASE_RETRY_MAX), until: None };
    }
}

impl Uploader<'_> {
    /// Uploads until the future is dropped, and starts over after each interruption.
    pub(crate) async fn run(self) {
        let mut backoff = Backoff::default();
        loop {
            let Err(interruption) = self.upload(&mut backoff).await;
            if let Interruption::Failed(error) = interruption {
                self.metrics.failures.inc();
                if self.report(|progress| progress.log_error = Some(error.to_string())).log_error.is_none() {
                    tracing::warn!(shard = self.shard.id().0, %error, "cannot archive the log; retrying");
                }
            }
            sleep(LOG_RETRY).await;
        }
    }

    fn report(&self, change: impl FnOnce(&mut Progress)) -> Progress {
        self.board.update(Some(self.shard.id()), self.term, change)
    }

    async fn upload(&self, backoff: &mut Backoff) -> Result<Infallible, Interruption> {
        let writer = self.context.open(&self.archive.url).await?;
        let stored = promptly(writer.store(), writer.tail(self.shard.id().0)).await?;
        // The index is read after the listing, so that this replica has every entry that the tail can name.
        let committed = self.committed().await?;
        let tail = match stored {
            Some(tail) if self.continues(tail.segment, committed).await => tail,
            _ => self.new_timeline(&writer, stored, committed).await?,
        };
        self.report(|progress| {
            progress.index = Some(tail.segment.last);
            (progress.base_ms, progress.base_error) = (tail.base.map(|base| base.at_ms), None);
        });
        let session = Session {
            writer,
            timeline: tail.timeline,
            base: Mutex::new((tail.base, 0)),
            base_done: Notify::new(),
        };
        tokio::select! {
            interrupted = self.upload_log(&session, tail.segment) => interrupted,
            never = self.upload_bases(&session, backoff) => match never {},
        }
    }

    async fn committed(&self) -> Result<u64, Interruption> {
        log::committed(self.shard.group()).await.ok_or(Interruption::LogUnavailable)
    }

    /// Whether the shard's log continues the archive's. The terms differ if a power loss has undone archived entries.
    async fn continues(&self, end: SegmentId, committed: u64) -> bool {
        end.last <= committed && self.term_at(end.last).await == Some(end.term)
    }

    /// The term of a committed entry. `None` if no replica has the log after it.
    async fn term_at(&self, index: u64) -> Option<u64> {
        let started = Instant::now();
        loop {
            match log::read(self.context, &self.shard, index, index).await {
                Ok(excerpt) => return Some(excerpt.previous_term),
                Err(Missing::Unreachable) if started.elapsed() < REPLICA_WAIT_MAX => {}
                Err(_) => return None,
            }
            let why = "waiting for a replica that may have the unarchived log: start the nodes that are down";
            self.report(|progress| progress.log_error = Some(why.to_owned()));
            sleep(LOG_RETRY).await;
        }
    }

    async fn new_timeline(
        &self,
        writer: &Writer,
        stored: Option<Tail>,
        committed: u64,
    ) -> Result<Tail, Interruption> {
        let (shard, group) = (self.shard.id(), self.shard.group());
        // An added shard receives slots at once, so a base that is taken now could be too late.
        let from_origin =
            stored.is_none() && shard >= self.archive.first_added && self.term_at(0).await.is_some();
        let index = if from_origin { 0 } else { committed };
        self.report(|progress| progress.index = Some(index));
        group.retain_log_after(Some(index));
        let term = self.term_at(index).await.ok_or(Interruption::LogUnavailable)?;
        let timeline = Timeline { shard: shard.0, term: self.term, index };
        let base = from_origin.then_some(BaseId { index: 0, at_ms: 0 });
        if let Some(base) = base {
            writer.put_base(timeline, base, Machine::new().snapshot()).await?;
        }
        let segment = SegmentId { after: index, last: index, term, until_ms: 0, vacant: false };
        writer.put_segment(Segment { id: (timeline, segment), batches: Vec::new() }).await?;
        if let Some(lost) = stored.filter(|tail| tail.segment.until_ms >= self.archive.started_ms) {
            self.metrics.gaps.inc();
            let since = weir_backup::time::format(lost.segment.until_ms);
            tracing::warn!(
                shard = shard.0,
                since,
                "the archive has a gap, because the log was not retained; taking a new base"
            );
        }
        Ok(Tail { timeline, segment, base })
    }

    async fn upload_log(&self, session: &Session, mut end: SegmentId) -> Result<Infallible, Interruption> {
        let (id, writer) = (self.shard.id(), &session.writer);
        let mut empty = VecDeque::new();
        loop {
            let next = Instant::now() + SEGMENT_INTERVAL;
            let (map, changes) = (self.context.topology.map(), self.idle.changes());
            let vacant = is_retired(&map, id)
                && self.shard.machine(|m| m.owned_slots().is_empty() && !m.is_migrating());
            // The time is read before leadership is confirmed, so that a deposed leader cannot claim a time for which
            // it lacks the entries.
            let until_ms = self.context.clock.log_now_ms().saturating_sub(1);
            let committed = self.committed().await?;
            loop {
                let (mut segment, bytes) = self.read_segment(session.timeline, end, committed).await?;
                let complete = segment.id.1.last == committed;
                if complete {
                    (segment.id.1.until_ms, segment.id.1.vacant) =
                        (segment.id.1.until_ms.max(until_ms), vacant);
                }
                end = segment.id.1;
                // The folder is checked before and after the upload, because one that was unmounted in between has not
                // received the segment.
                check_folder(writer).await?;
                writer.put_segment(segment).await?;
                check_folder(writer).await?;
                self.record(session, end, bytes);
                if complete {
                    break;
                }
            }
            if vacant && map.awaits_archive(id) {
                (self.context.propose)(MetaCommand::ChangeArchive(ArchiveChange::Release(
                    id,
                    map.resharding.last_id,
                )))
                .await;
            }
            if end.after == end.last && empty.back() != Some(&end) {
                empty.push_back(end);
            }
            if empty.len() > EMPTY_SEGMENTS_MAX {
                let names = empty.pop_front().map(|old| Name::Segment(session.timeline, old).to_string());
                // The nodes may have no permission to delete.
                let _ = timeout_at(next, writer.store().delete(names.into_iter().collect())).await;
            }
            let paused = Paused { term: self.term, timeline: session.timeline, end, changes };
            let paused = session.is_restorable(end).then(|| self.idle.pause(paused));
            if timeout_at(next, session.base_done.notified()).await.is_err() && paused.is_some() {
                self.idle.wait(self.context, self.board, id, changes).await;
            }
        }
    }

    /// The segment after `previous`, and the size of its batches.
    async fn read_segment(
        &self,
        timeline: Timeline,
        previous: SegmentId,
        committed: u64,
    ) -> Result<(Segment, usize), Interruption> {
        let mut id = SegmentId { after: previous.last, vacant: false, ..previous };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while id.last < committed && bytes < SEGMENT_BYTES_MAX {
            let excerpt = log::read(self.context, &self.shard, id.last, committed).await;
            for (term, payload) in excerpt.map_err(|_| Interruption::LogUnavailable)?.entries {
                (id.last, id.term) = (id.last + 1, term);
                let Some(payload) = payload else { continue };
                // A replay to an earlier time stops at this batch, so it needs no later ones.
                id.until_ms = id.until_ms.max(stamp_ms(&payload).saturating_sub(1));
                bytes += payload.len();
                batches.push((id.last, payload));
            }
        }
        Ok((Segment { id: (timeline, id), batches }, bytes))
    }

    fn record(&self, session: &Session, end: SegmentId, bytes: usize) {
        self.metrics.log_bytes.add(bytes as u64);
        session.base.lock().1 += bytes as u64;
        let has_base = session.is_restorable(end);
        let previous = self.report(|progress| {
            (progress.index, progress.log_error) = (Some(end.last), None);
            progress.archived_ms = progress.archived_ms.max(has_base.then_some(end.until_ms));
        });
        if previous.log_error.is_some() {
            tracing::info!(shard = self.shard.id().0, "archiving has resumed");
        }
    }

    async fn upload_bases(&self, session: &Session, backoff: &mut Backoff) -> Infallible {
        loop {
            while !self.base_is_due(session) {
                sleep(POLL).await;
            }
            backoff.attempt().await;
            let error = self.upload_base(session).await.err().map(|error| error.to_string());
            self.report(|progress| progress.base_error.clone_from(&error));
            let Some(error) = error else {
                *backoff = Backoff::default();
                sleep(POLL).await;
                continue;
            };
            self.metrics.failures.inc();
            tracing::warn!(shard = self.shard.id().0, error, "cannot archive a base; retrying");
        }
    }

    fn base_is_due(&self, session: &Session) -> bool {
        let (Some(base), log_bytes) = *session.base.lock() else { return true };
        let interval_ms =
            self.context.topology.map().archive.as_ref().map_or(u64::MAX, |now| now.base_interval_ms);
        base.at_ms < self.archive.started_ms
            || self.context.clock.log_now_ms().saturating_sub(base.at_ms) >= interval_ms
            || log_bytes >= BASE_LOG_BYTES && log_bytes / 2 >= self.shard.machine(|m| m.stats().data_bytes())
    }

    async fn upload_base(&self, session: &Session) -> Result<(), Error> {
        let _permit = self.base_permit.acquire().await;
        let Some(state) = self.shard.clone_state() else { return Ok(()) };
        let base =
            BaseId { index: state.index(), at_ms: self.context.clock.log_now_ms().max(state.last_log_ms()) };
        let log_bytes = session.base.lock().1;
        session.writer.put_base(session.timeline, base, state.snapshot()).await?;
        let mut shared = session.base.lock();
        *shared = (Some(base), shared.1 - log_bytes);
        self.metrics.bases.inc();
        self.report(|progress| progress.base_ms = Some(base.at_ms));
        session.base_done.notify_one();
        tracing::info!(shard = self.shard.id().0, index = base.index, "archived a base");
        Ok(())
    }
}

/// The timestamp of an encoded batch, which is its first field after the version.
fn stamp_ms(batch: &[u8]) -> u64 {
    let stamp = batch.get(1..).and_then(|fields| postcard::take_from_bytes::<Stamp>(fields).ok());
    stamp.map_or(0, |(stamp, _)| stamp.now_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::{Batch, Command};

    #[test]
    fn the_stamp_is_read_without_decoding_the_batch() {
        let batch = Batch { stamp: Stamp { now_ms: 1_800_000_000_123 }, commands: vec![Command::Flush] };
        assert_eq!(stamp_ms(&batch.encode()), batch.stamp.now_ms);
    }
}
