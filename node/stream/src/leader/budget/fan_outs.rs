//! Decides whether a *fan-out*, a commit that submits several jobs, must wait for memory. See ADR 0064.
//!
//! The last of the memory is kept for the fan-outs of a stream's newest jobs. Those are the deepest in their tree, so a
//! tree can always be worked off depth first. Jobs with an ordering key may wait behind further fan-outs of that key, and
//! free nothing until those have passed. Half of the memory is therefore kept for one key at a time.

use super::{Budget, JOB_BYTES, PROMISED_FREELY_DIVISOR, stream_at};
use crate::command::{Command, Key, Xsettle, Xsubmit};
use crate::machine::Machine;
use crate::stream::{Backlog, Flow, KeyOfEntry, Records, Stream};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::{Database, EntryId};

/// A fan-out waits once its stream holds this many times the memory that is left. Producers are refused earlier, so that
/// they do not stop the workers.
const HELD_PER_BYTE_LEFT: u64 = 16;
/// The same for one of the newest jobs.
const HELD_PER_BYTE_LEFT_FOR_NEWEST: u64 = 64;
/// The memory of a typical record.
const RECORD_BYTES: u64 = 200;
/// The records of the newest jobs take about this fraction of `maxmemory`.
const NEWEST_DIVISOR: u64 = 64;
/// Once the jobs in a stream take this fraction of `maxmemory`, only one ordering key at a time adds more.
const ALL_KEYS_DIVISOR: u64 = 2;
/// A key is *long* if its waiting jobs take this fraction.
const LONG_KEY_DIVISOR: u64 = 64;
/// While this fraction is free, the key that has the turn is not waiting for memory.
const AMPLE_ROOM_DIVISOR: u64 = 4;
/// A stream in which no job was submitted or has ended for this long may be waiting for that commit.
const STALLED_AFTER_MS: u64 = 10_000;
/// The same for a stream with many ended records, which can be removed only after 100 s.
const STALLED_WITH_ENDED_AFTER_MS: u64 = 110_000;

/// The new jobs of a commit.
#[derive(Default)]
pub(super) struct FanOuts {
    streams: Vec<(Database, Key)>,
    jobs: u64,
}

impl FanOuts {
    pub(super) fn add(&mut self, machine: &Machine, database: Database, key: &Key, job: &Xsubmit) {
        self.jobs += u64::from(!machine.knows_job(database, key, &job.id));
        if self.streams.last().is_none_or(|last| (last.0, &last.1) != (database, key)) {
            self.streams.push((database, key.clone()));
        }
    }
}

impl Command {
    /// If this is a commit that submits a job to the stream of its guard, returns that stream and the guard's group.
    #[doc(hidden)]
    pub fn fan_out_group(&self) -> Option<(Database, Key, Bytes)> {
        let writes = self.writes();
        let (database, guard) =
            writes.iter().find_map(|(database, write)| Some((*database, write.guard()?)))?;
        let submits = |write: &Command| write.bare().submission().is_some_and(|(key, _)| *key == guard.key);
        writes
            .iter()
            .any(|(_, write)| submits(write))
            .then(|| (database, guard.key.clone(), guard.group.clone()))
    }
}

impl Budget {
    /// How many of a stream's unfinished jobs count as its newest.
    pub(crate) fn newest_jobs(&self) -> u64 {
        (self.memory.bytes_max / NEWEST_DIVISOR / RECORD_BYTES).clamp(4, 1024)
    }

    /// How many jobs the leader may expedite beyond a group's quota. Half a pool is left for the other groups.
    pub(crate) fn spare_jobs(&self, machine: &Machine) -> u64 {
        self.spare_bytes(machine).saturating_sub(self.pool_size() / 2) / JOB_BYTES
    }

    /// Whether a fan-out may be refused although the node has [free bytes](Budget::free_bytes).
    pub fn may_refuse_fan_outs(&self, machine: &Machine) -> bool {
        self.exceeds_share_of_keys(machine.bookkeeping().promised_bytes)
    }

    fn exceeds_share_of_keys(&self, bytes: u64) -> bool {
        bytes > self.memory.bytes_max / ALL_KEYS_DIVISOR
    }

    /// Whether `commit` must wait with its submissions. Earlier writes may add `unapplied_bytes`.
    pub(super) fn refuses_fan_outs(
        &self,
        fan_outs: &FanOuts,
        commit: &Command,
        unapplied_bytes: u64,
        machine: &Machine,
    ) -> bool {
        // A commit that submits one job in place of its own adds nothing in the long run.
        if fan_outs.jobs < 2 {
            return false;
        }
        let writes = commit.writes();
        let guard = writes.iter().find_map(|(database, write)| Some((*database, write.guard()?)));
        fan_outs.streams.iter().any(|(database, key)| {
            let Some(stream) = stream_at(machine, *database, key) else { return false };
            // The job of another stream is older than all jobs of this one.
            let own = guard.filter(|(other, guard)| other == database && guard.key == *key);
            let refuses = |rank| {
                let fan_out = FanOut { bytes: fan_outs.jobs * RECORD_BYTES, rank };
                self.refuses_fan_out(stream, fan_out, unapplied_bytes, machine)
            };
            // The rank takes a search, so it is left out if none would be refused.
            let has_turns = self.exceeds_share_of_keys(stream.records().map_or(0, Records::queued_bytes));
            (has_turns || refuses(Rank::Older))
                && refuses(self.rank(stream, own.map(|(_, guard)| guard), machine))
        })
    }

    fn rank(&self, stream: &Stream, guard: Option<&Xsettle>, machine: &Machine) -> Rank {
        let Some(records) = stream.records() else { return Rank::Newest };
        let entry =
            guard.and_then(|guard| guard.receipts.iter().map(|receipt| receipt.id).max()).unwrap_or_default();
        if !records.has_more_after(entry, self.newest_jobs()) {
            return Rank::Newest;
        }
        let keyed = guard.and_then(|guard| {
            let group = stream.groups.get(&guard.group)?;
            Some((group, group.index()?, group.index()?.backlog_of(entry)?))
        });
        let Some((group, flow, own)) = keyed else { return Rank::Older };
        if !has_progress_within(records, STALLED_WITH_ENDED_AFTER_MS, machine) {
            return Rank::HasTurn;
        }
        let newest = records.queued_before(EntryId::MAX).take(self.newest_jobs() as usize);
        let waiting = newest.filter(|id| group.pending().get(*id).is_none());
        let Some((newest, holder)) = find_turn(flow, own, waiting) else { return Rank::Older };
        // The next key to commit takes over a turn that is not being used. With this much room, no key waits for memory.
        let is_old = |ms: u64| ms.saturating_add(STALLED_WITH_ENDED_AFTER_MS) < machine.last_stamp_ms();
        let is_stuck = |key: Backlog| key.is_delayed || group.attempt_start_ms(key.first).is_some_and(is_old);
        let is_idle = (is_old(newest.ms) || holder.is_some_and(is_stuck))
            && self.room(machine) > Some(self.memory.bytes_max / AMPLE_ROOM_DIVISOR);
        if is_idle || holder.is_some_and(|holder| holder.first == own.first || holder.is_paused) {
            return Rank::HasTurn;
        }
        // A short key does not wait only because the one that has the turn is large.
        let is_long = own.waiting * RECORD_BYTES > self.memory.bytes_max / LONG_KEY_DIVISOR;
        let ignored_bytes = holder.filter(|_| !is_long).map_or(0, |holder| holder.waiting * RECORD_BYTES);
        if own.waiting > 0 && self.exceeds_share_of_keys(records.queued_bytes().saturating_sub(ignored_bytes))
        {
            Rank::AwaitsTurn
        } else {
            Rank::Older
        }
    }

    /// A fan-out waits because it would take the last memory from other clients, or because other jobs are freeing some.
    fn refuses_fan_out(
        &self,
        stream: &Stream,
        fan_out: FanOut,
        unapplied_bytes: u64,
        machine: &Machine,
    ) -> bool {
        if fan_out.rank == Rank::AwaitsTurn {
            return true;
        }
        let (weight, room) = (self.promised_weight(stream, machine), self.room(machine));
        if weight <= self.memory.bytes_max / PROMISED_FREELY_DIVISOR {
            return false;
        }
        let left = room.unwrap_or(0).saturating_sub(unapplied_bytes);
        let ended =
            stream.records().map_or(0, |records| records.ended_bytes().saturating_sub(records.rerun_bytes()));
        // The newest ended records are kept even on a full node.
        let removable = ended.saturating_sub(self.ended_share());
        if self.is_to_blame(weight) {
            if matches!(fan_out.rank, Rank::Newest | Rank::HasTurn)
                && left > fan_out.bytes + weight / HELD_PER_BYTE_LEFT_FOR_NEWEST
            {
                return false;
            }
            if room.is_some() {
                let for_ended = self.ended_share().saturating_sub(ended);
                return fan_out.bytes + for_ended + weight / HELD_PER_BYTE_LEFT > left;
            }
        }
        let is_freeing = |records: &Records| {
            let patience_ms = if removable > 0 { STALLED_WITH_ENDED_AFTER_MS } else { STALLED_AFTER_MS };
            // A few jobs that keep submitting their successors make progress for ever, but free nothing.
            (removable > 0 || fan_out.rank != Rank::Newest || self.is_to_blame(weight))
                && has_progress_within(records, patience_ms, machine)
        };
        weight / HELD_PER_BYTE_LEFT > left && stream.records().is_some_and(is_freeing)
    }
}

/// The newest of the `waiting` jobs whose key competes with `own` for the turn, and that key. Without one, it is the newest
/// job whose key is unknown.
///
/// A key competes while its oldest job precedes the newest of `own`. One that only serves steady traffic soon has none.
fn find_turn(
    flow: &Flow,
    own: Backlog,
    waiting: impl Iterator<Item = EntryId>,
) -> Option<(EntryId, Option<Backlog>)> {
    let (key_of, mut unknown) = (flow.keys_of_entries(), None);
    for entry in waiting {
        match key_of(entry) {
            KeyOfEntry::Ordered(key) if key.first <= own.last => return Some((entry, Some(key))),
            KeyOfEntry::Ordered(_) | KeyOfEntry::Irrelevant => {}
            KeyOfEntry::Unknown => unknown = unknown.or(Some((entry, None))),
        }
    }
    unknown
}

fn has_progress_within(records: &Records, time_ms: u64, machine: &Machine) -> bool {
    records.last_progress_ms().is_some_and(|at_ms| machine.last_stamp_ms() < at_ms.saturating_add(time_ms))
}

/// A commit, as one of the streams to which it submits sees it.
#[derive(Clone, Copy)]
struct FanOut {
    bytes: u64,
    rank: Rank,
}

/// The place of the job that commits among the unfinished jobs of the stream.
#[derive(Clone, Copy, PartialEq)]
enum Rank {
    /// Few are newer.
    Newest,
    /// Its ordering key has the turn. Only one key at a time thus gets the last of the memory.
    HasTurn,
    /// Jobs wait behind it, and the remaining memory is kept for another key.
    AwaitsTurn,
    Older,
}
