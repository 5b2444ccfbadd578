//! Job records on a node that lacks memory or disk space: which submissions still work, and what the records give up.
//!
//! They give up what costs least first: large values move to disk, then the oldest results go, and IDs go last. Only
//! the first step is taken for the sake of bookkeeping, such as another queue's index.

mod level9;

use super::budget::{Budget, stream_at};
use crate::command::{Command, DeliveryCommand, Key, RecordCommand, Rule, Saving};
use crate::keyspace::Agenda;
use crate::machine::Machine;
use crate::stream::{Records, Stream};
use alloc::{boxed::Box, vec::Vec};
use core::cmp::Reverse;
use weir_types::{Database, Slot};

/// The most streams that shrink in one round.
const STREAMS_MAX: usize = 64;
/// A round takes no more streams once it has selected this much of their memory. It then applies in milliseconds.
const ROUND_BYTES: u64 = 4 << 20;
/// Removal starts this long after it becomes possible, so that each command finds many records.
const REMOVAL_DELAY_MS: u64 = 1000;
/// Offloading less than this from a stream would hardly free more than its extent takes.
const OFFLOADED_BYTES_MIN: u64 = 1024;
/// IDs go once users' data has no more room than `maxmemory` divided by this number, whatever uses the rest.
const ROOM_DIVISOR: u64 = 16;
/// Results may always take this fraction of the memory of ended records. Dropping so little would not save any ID.
const RESULTS_DIVISOR: u64 = 4;

/// A stream with job records.
#[derive(Clone, Copy)]
struct Holder<'a> {
    database: Database,
    key: &'a Key,
    stream: &'a Stream,
    records: &'a Records,
}

/// A stream that should free memory or disk space.
struct Candidate<'a> {
    holder: Holder<'a>,
    /// By how much it exceeds its share.
    excess_bytes: u64,
    command: RecordCommand,
}

impl Machine {
    /// Whether an XSUBMIT with this ID would reply `repeat`.
    #[doc(hidden)]
    pub fn knows_job(&self, database: Database, key: &[u8], id: &[u8]) -> bool {
        stream_at(self, database, key).and_then(Stream::records).is_some_and(|records| records.knows(id))
    }

    /// Whether every write in `command` submits a known job. It then stores nothing, and may run on a full node, so that
    /// a client who has lost the first reply can learn the outcome.
    #[doc(hidden)]
    pub fn only_repeats_jobs(&self, command: &Command) -> bool {
        let writes = command.writes();
        !writes.is_empty()
            && writes.iter().all(|(database, write)| {
                write.bare().submission().is_some_and(|(key, job)| self.knows_job(*database, key, &job.id))
            })
    }
}

impl Budget {
    /// Whether the shard's records may have to give up anything. That begins before any group gets a quota.
    pub fn is_short_for_records(&self, machine: &Machine) -> bool {
        let own = machine.bookkeeping();
        let exceeds_share =
            own.ended_bytes > 0 && self.ended_elsewhere + own.ended_bytes > self.ended_share();
        let can_offload =
            machine.rules.has(Rule::DetailsOnDisk) && own.offloadable_bytes >= OFFLOADED_BYTES_MIN;
        (exceeds_share || can_offload)
            && self.free_bytes(machine) <= self.pool_size()
            && !machine.is_read_only()
    }

    /// The next commands that free the memory of records, in those streams that `accepts` selects and that hold most.
    /// It takes time in proportion to the number of queues.
    pub fn shrink_records(
        &self,
        machine: &Machine,
        now_ms: u64,
        accepts: &dyn Fn(Slot, &Key) -> bool,
    ) -> Vec<Command> {
        if !self.is_short_for_records(machine) {
            return Vec::new();
        }
        let holders = machine.holders(accepts);
        if !machine.rules.has(Rule::DetailsOnDisk) {
            return round(self.level9_candidates(machine, &holders, now_ms));
        }
        let offloads = Vec::from_iter(holders.iter().filter_map(Holder::offload));
        let is_urgent = self.room(machine).is_none_or(|room| room <= self.memory.bytes_max / ROOM_DIVISOR);
        if !offloads.is_empty() || !is_urgent && !self.lacks_room_for_bookkeeping(machine) {
            return round(offloads);
        }
        let all_ended = self.ended_elsewhere + machine.bookkeeping().ended_bytes;
        // Commits that find the reserve used up wait for older results to go.
        let kept_bytes = if self.commit_room(machine) > 0 { all_ended / RESULTS_DIVISOR } else { 0 };
        let all_results = self.result_bytes(machine);
        let wanted_bytes = all_results.saturating_sub(self.ended_share().max(kept_bytes));
        let results_max = self.share_per_queue(all_results, is_urgent, holders.len());
        let excess_bytes = |records: &Records| records.detail_memory_bytes().saturating_sub(results_max);
        let results = drop_details(&holders, wanted_bytes, excess_bytes);
        if !results.is_empty() || all_ended <= self.ended_share() {
            return round(results);
        }
        // Dead jobs must not keep out the new jobs of their own stream, which are refused before other writes.
        let keeps_jobs_out = |Holder { stream, records, .. }: &Holder<'_>| {
            records.rerun_bytes() > records.index_bytes() / 2 && self.exceeds_promises(stream, machine)
        };
        let ends_reruns =
            |holder: &Holder<'_>| self.is_to_blame(all_ended) && (is_urgent || keeps_jobs_out(holder));
        round(forget(
            &holders,
            self.share_per_queue(all_ended, is_urgent, holders.len()),
            ends_reruns,
            now_ms,
        ))
    }

    /// Like [`Budget::shrink_records`], for a shard whose disk is full. No record on which a replay depends is removed.
    pub fn shrink_records_for_disk(
        &self,
        machine: &Machine,
        now_ms: u64,
        accepts: &dyn Fn(Slot, &Key) -> bool,
    ) -> Vec<Command> {
        if !machine.rules.has(Rule::DetailsOnDisk) {
            return self.capped(0, u64::MAX).shrink_records(machine, now_ms, accepts);
        }
        if machine.is_read_only() {
            return Vec::new();
        }
        let holders = machine.holders(accepts);
        let bytes_max = self.share_per_queue(0, true, holders.len());
        let all_results: u64 = holders.iter().map(|holder| holder.records.detail_bytes()).sum();
        let wanted_bytes = all_results.saturating_sub(self.ended_share());
        let results =
            drop_details(&holders, wanted_bytes, |records| records.detail_bytes().saturating_sub(bytes_max));
        let all_ended = self.ended_elsewhere + machine.bookkeeping().ended_bytes;
        if !results.is_empty() || all_ended <= self.ended_share() {
            return round(results);
        }
        round(forget(&holders, bytes_max, |_| false, now_ms))
    }

    /// What each of at least `streams` queues may keep of `total`. While some memory is left, small streams wait for the
    /// large ones of other shards.
    fn share_per_queue(&self, total: u64, is_urgent: bool, streams: usize) -> u64 {
        self.ended_share().max(if is_urgent { 0 } else { total / 2 }) / self.groups.max(streams as u64).max(1)
    }

    /// The memory that the newest ended records keep on a full node, so that clients can still read their results.
    pub(super) fn ended_share(&self) -> u64 {
        (self.pool_size() / 2).min(self.memory.bytes_max / 16)
    }
}

impl Machine {
    /// The streams that `accepts` selects, and whose records could give up anything.
    fn holders(&self, accepts: &dyn Fn(Slot, &Key) -> bool) -> Vec<Holder<'_>> {
        // A stream with ended or scheduled jobs is on one of the first two agendas.
        let is_elsewhere = |stream: &Stream, agenda| {
            let has_release = || stream.records().is_some_and(|records| records.next_release_ms().is_some());
            match agenda {
                Agenda::Sweeps => false,
                Agenda::Releases => stream.next_sweep_ms().is_some(),
                _ => stream.next_sweep_ms().is_some() || has_release(),
            }
        };
        let streams = [Agenda::Sweeps, Agenda::Releases, Agenda::Policies].into_iter().flat_map(|agenda| {
            self.streams_on(agenda).filter(move |(.., stream)| !is_elsewhere(stream, agenda))
        });
        let holders = streams.filter_map(|(database, key, stream)| {
            let records = stream.records().filter(|all| all.ended_bytes() + all.offloadable_bytes() > 0)?;
            let is_free = !self.awaits_restore(stream) && accepts(database.slot_of(key), key);
            is_free.then_some(Holder { database, key, stream, records })
        });
        holders.collect()
    }
}

impl<'a> Holder<'a> {
    fn candidate(self, excess_bytes: u64, saving: Saving) -> Option<Candidate<'a>> {
        (excess_bytes > 0).then_some(Candidate {
            holder: self,
            excess_bytes,
            command: RecordCommand::Save(saving),
        })
    }

    fn offload(&self) -> Option<Candidate<'a>> {
        let bytes = Some(self.records.offloadable_bytes()).filter(|bytes| *bytes >= OFFLOADED_BYTES_MIN)?;
        self.candidate(bytes, Saving::Offload)
    }
}

/// Takes `wanted_bytes` from the streams that exceed their share most.
fn drop_details<'a>(
    holders: &[Holder<'a>],
    wanted_bytes: u64,
    excess_bytes: impl Fn(&Records) -> u64,
) -> Vec<Candidate<'a>> {
    let mut holders = Vec::from_iter(holders.iter().map(|holder| (excess_bytes(holder.records), *holder)));
    holders.sort_by_key(|(excess_bytes, _)| Reverse(*excess_bytes));
    let mut wanted_bytes = wanted_bytes.min(ROUND_BYTES);
    let candidates = holders.into_iter().map_while(|(excess_bytes, holder)| {
        let bytes = Some(excess_bytes.min(wanted_bytes)).filter(|bytes| *bytes > 0)?;
        wanted_bytes -= bytes;
        holder.candidate(excess_bytes, Saving::DropDetails(bytes))
    });
    candidates.collect()
}

/// Removes old records from the streams whose ended ones take more than `bytes_max`.
fn forget<'a>(
    holders: &[Holder<'a>],
    bytes_max: u64,
    ends_reruns: impl Fn(&Holder<'_>) -> bool,
    now_ms: u64,
) -> Vec<Candidate<'a>> {
    let candidate = |holder: &Holder<'a>| {
        let (records, ends_reruns) = (holder.records, ends_reruns(holder));
        records
            .forgettable_at_ms(ends_reruns)
            .filter(|at_ms| at_ms.saturating_add(REMOVAL_DELAY_MS) <= now_ms)?;
        holder.candidate(records.ended_bytes().saturating_sub(bytes_max), Saving::Forget { ends_reruns })
    };
    holders.iter().filter_map(candidate).collect()
}

/// The commands of the candidates that exceed their share most.
fn round(mut candidates: Vec<Candidate<'_>>) -> Vec<Command> {
    candidates.sort_by_key(|one| Reverse(one.excess_bytes));
    let largest = candidates.first().map_or(0, |one| one.excess_bytes);
    let (mut commands, mut selected_bytes) = (Vec::new(), 0);
    for Candidate { holder, excess_bytes, command } in candidates.into_iter().take(STREAMS_MAX) {
        if selected_bytes >= ROUND_BYTES || excess_bytes < largest / 2 {
            break;
        }
        let command = DeliveryCommand::Records { key: holder.key.clone(), command };
        commands.push(Command::Delivery(Box::new(command)).in_database(holder.database));
        selected_bytes += excess_bytes;
    }
    commands
}
