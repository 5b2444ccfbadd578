//! The one budget by which a leader decides what may use a node's memory. Apply knows nothing of it. See ADR 0050.
//!
//! Pinned memory is users' data plus [bookkeeping](crate::Bookkeeping). It stays within `maxmemory` plus a *reserve*
//! of six equal parts:
//!
//! | Parts | Use |
//! |---|---|
//! | 1 | The *pool*, for any group's bookkeeping once seven eighths of `maxmemory` are in use. |
//! | 1 | The *shares*, one per group, for further bookkeeping once the pool is low. |
//! | 2 | Commits that store more than they free. |
//! | 1 | Dead letters. |
//! | 1 | A margin for writes in flight, and for shares that are used after the node has filled up. |
//!
//! The pool and the shares are not *charged* to `maxmemory`, so they cause no OOM error.
//!
//! Job records count as users' data. Their large values move to disk before the pool is needed: see [`super::job_records`].

mod fan_outs;
mod replays;

use super::memory_limit::MemoryLimit;
use crate::command::{
    AddId, Command, DeliveryCommand, Element, Idempotent, JOBS_MAX, RecordCommand, Rule, Rules, SettleAction,
    Stamp, Xadd,
};
use crate::machine::Machine;
use crate::reply::{Cause, Refusal, Reply};
use crate::stream::Stream;
use alloc::vec::Vec;
use fan_outs::FanOuts;
use weir_types::Database;

const RESERVE_BYTES_MIN: u64 = 12 << 20;
const RESERVE_PARTS: u64 = 6;
/// The bookkeeping of a typical pending job that has an ordering key of its own, without its error text.
pub(super) const JOB_BYTES: u64 = 256;
/// The most that a job record needs for the lengths of its notes and its error.
const RESULT_LENGTH_BYTES: u64 = 4;
/// What a result may add to its record apart from its value, from format level 10: a link, and a block's place.
const RESULT_LINK_BYTES: u64 = 96;
/// A stream gets no new deduplication records, timers or job records once it holds this many times the memory that is left. The
/// stream that holds most is therefore refused first.
const PROMISED_PER_BYTE_LEFT: u64 = 8;
/// No stream is refused while all promised memory is below this fraction of `maxmemory`.
const PROMISED_FREELY_DIVISOR: u64 = 16;
/// Records that take more than this fraction of `maxmemory` are to blame when it runs out.
const BLAMED_DIVISOR: u64 = 4;

/// A node's memory budget, as one of its shards sees it.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// `maxmemory`, and the pinned memory of the node's other shards.
    pub memory: MemoryLimit,
    /// See [`Budget::reserve_for`].
    pub reserve_bytes: u64,
    /// The most bookkeeping, apart from the reserve, for which the disk and the followers have room. It is negative if a
    /// follower's other shards are already using its reserve.
    pub bookkeeping_cap: i64,
    /// The largest pool for which they have room. It also bounds the sum of the shares.
    pub pool_cap: u64,
    /// What users' data alone leaves of the fullest follower's memory, as [`Budget::bookkeeping_max_for`] counts it.
    pub left_on_followers: u64,
    /// The bookkeeping of the other shards.
    pub bookkeeping_elsewhere: u64,
    /// The part of that in indexes.
    pub index_bytes_elsewhere: u64,
    /// The part of it in replayed entries.
    pub replayed_elsewhere: u64,
    /// The deduplication records, fired tokens and IDs of jobs of the other shards.
    pub promised_elsewhere: u64,
    /// The ended job records of the other shards.
    pub ended_elsewhere: u64,
    /// The part of those that can be freed at once.
    pub results_elsewhere: u64,
    /// The number of groups in all shards of the node. It includes those without a policy, because it must not grow
    /// while the node is full.
    pub groups: u64,
    /// The most groups of the node that their leaders may be indexing at the same time.
    pub concurrent_groups: u64,
}

/// A node's memory before or after a commit.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pinned_bytes: u64,
    data_bytes: u64,
    /// The part of `data_bytes` in results that the leader can free at once.
    result_bytes: u64,
    /// The part of the shard's data that the leader can move to disk.
    offloadable_bytes: u64,
}

/// Why the budget refuses a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// The node is full.
    Memory,
    /// The group holds its share of replayed entries.
    Replays,
    /// One ordering key holds as much of that share as is left, so that a blocked key leaves room for the others.
    KeyReplays,
    /// The stream holds too many deduplication records and fired tokens.
    Promises,
    /// The stream holds too many records of jobs that are unfinished or have just ended.
    JobIds,
}

impl Shortage {
    /// Whether a stream gets no new IDs. Other writes then still work, so the node does not count as full.
    #[doc(hidden)]
    pub fn concerns_ids(self) -> bool {
        matches!(self, Shortage::Promises | Shortage::JobIds)
    }

    /// The error reply.
    pub fn text(self) -> &'static str {
        match self {
            Shortage::Memory => Cause::OutOfMemory.text(),
            Shortage::Replays => {
                "OOM the group's replayed entries fill its share of maxmemory: repeat this when workers have finished some replayed entries of this or other groups"
            }
            Shortage::KeyReplays => {
                "OOM the group's replayed entries of this ordering key fill their share of maxmemory: repeat this when its workers have finished some"
            }
            Shortage::JobIds => {
                "OOM this stream's deduplication ids and job records, which are kept until 100 seconds after their job has ended, fill its share of maxmemory: try later, or raise maxmemory. Dead jobs keep their inputs until their letters are replayed or purged"
            }
            Shortage::Promises => {
                "OOM this stream's deduplication ids and timer tokens fill its share of maxmemory: try later, raise maxmemory, or lower IDMP-DURATION of the streams with most ids with XCFGSET, which forgets those ids"
            }
        }
    }
}

impl From<Shortage> for Reply {
    fn from(shortage: Shortage) -> Reply {
        match shortage {
            Shortage::Memory => Cause::OutOfMemory.into(),
            other => Reply::Error(Refusal::Text(other.text().into())),
        }
    }
}

/// The memory up to which bookkeeping grows without using the reserve. The rest of `maxmemory` is for users' data.
fn shared_bytes(maxmemory: u64) -> u64 {
    maxmemory - maxmemory / 8
}

/// The amounts.
impl Budget {
    /// How far pinned memory may exceed `maxmemory`.
    pub fn reserve_for(maxmemory: u64) -> u64 {
        RESERVE_BYTES_MIN.max(maxmemory / 10)
    }

    /// The size of the pool in a reserve.
    pub fn pool_for(reserve_bytes: u64) -> u64 {
        reserve_bytes / RESERVE_PARTS
    }

    /// The most bookkeeping that fits beside `data_bytes` of other pinned memory without using the reserve.
    pub fn bookkeeping_max_for(maxmemory: u64, data_bytes: u64) -> i64 {
        i64::try_from(shared_bytes(maxmemory).saturating_sub(data_bytes)).unwrap_or(i64::MAX)
    }

    /// Lowers [`Budget::bookkeeping_cap`] and [`Budget::pool_cap`] to these values.
    #[must_use]
    pub fn capped(self, bookkeeping: i64, pool: u64) -> Budget {
        Budget {
            bookkeeping_cap: self.bookkeeping_cap.min(bookkeeping),
            pool_cap: self.pool_cap.min(pool),
            ..self
        }
    }

    /// The part of a node's bookkeeping that does not count toward `maxmemory`. It exceeds the pool and the shares only
    /// if the bookkeeping grew without quotas, or under a higher limit.
    /// Under `rules` without quotas, that excess is charged, because only OOM errors then stop its growth.
    pub fn uncharged_bytes(maxmemory: u64, reserve_bytes: u64, bookkeeping: u64, rules: Rules) -> u64 {
        let charged_max = if rules.has(Rule::Quotas) { shared_bytes(maxmemory) } else { u64::MAX };
        bookkeeping - bookkeeping.saturating_sub(reserve_bytes / RESERVE_PARTS * 2).min(charged_max)
    }

    /// The limit on pinned memory above which writes that add data get OOM, if the shard has this state.
    pub fn limit(&self, machine: &Machine) -> MemoryLimit {
        let uncharged = Budget::uncharged_bytes(
            self.memory.bytes_max,
            self.reserve_bytes,
            self.bookkeeping(machine),
            machine.rules,
        );
        MemoryLimit { bytes_max: self.memory.bytes_max.saturating_add(uncharged), ..self.memory }
    }

    /// The bytes left for users' data, or `None` if the node is full.
    pub fn room(&self, machine: &Machine) -> Option<u64> {
        self.limit(machine).room(machine)
    }

    /// The bytes that commits may still store.
    pub fn commit_room(&self, machine: &Machine) -> u64 {
        self.room_with_parts(2, machine)
    }

    /// The bytes that bookkeeping may still take before the pool is empty.
    pub fn pool_bytes(&self, machine: &Machine) -> u64 {
        self.bookkeeping_room(self.pool_size(), machine)
    }

    /// The bytes that bookkeeping may still take before the pool and all shares are used up.
    pub(super) fn spare_bytes(&self, machine: &Machine) -> u64 {
        self.bookkeeping_room(2 * self.pool_size(), machine)
    }

    /// The bytes that the error texts of one command may take, or `None` if quotas bound them.
    pub fn error_room(&self, machine: &Machine) -> Option<u64> {
        (machine.bookkeeping().quotas == 0).then(|| self.pool_bytes(machine))
    }

    /// The bytes that clients' commands, such as XGROUP PAUSE, may still add to indexes. Some are available however far
    /// the other data exceeds `maxmemory`.
    pub fn index_room(&self, machine: &Machine) -> u64 {
        let index_bytes = self.index_bytes_elsewhere + machine.flow_bytes();
        let other_bytes = self.memory.used_bytes(machine).saturating_sub(index_bytes);
        (self.memory.bytes_max.saturating_sub(other_bytes) + 2 * self.part()).saturating_sub(index_bytes)
    }

    /// The bytes that bookkeeping may still take without using the reserve.
    pub fn free_bytes(&self, machine: &Machine) -> u64 {
        self.bookkeeping_room(0, machine)
    }

    /// Whether users' data alone leaves bookkeeping little more than the reserve, here or on a follower.
    pub(super) fn lacks_room_for_bookkeeping(&self, machine: &Machine) -> bool {
        let left_here = shared_bytes(self.memory.bytes_max).saturating_sub(self.data_bytes(machine));
        left_here.min(self.left_on_followers) <= self.pool_size()
    }

    /// The bytes that bookkeeping may still take if it uses `reserve_bytes` of the reserve.
    fn bookkeeping_room(&self, reserve_bytes: u64, machine: &Machine) -> u64 {
        let max = Budget::bookkeeping_max_for(self.memory.bytes_max, self.data_bytes(machine));
        reserve_bytes
            .saturating_add_signed(max.min(self.bookkeeping_cap))
            .saturating_sub(self.bookkeeping(machine))
    }

    /// Whether the groups need quotas. They get them once half of the pool is used, and keep them a little longer.
    pub fn needs_quotas(&self, machine: &Machine) -> bool {
        let quarters = if machine.bookkeeping().quotas > 0 { 3 } else { 2 };
        self.pool_bytes(machine) < self.pool_size() / 4 * quarters
    }

    /// The memory that is kept for each group.
    pub(super) fn share(&self) -> u64 {
        self.pool_size() / self.groups.max(1)
    }

    /// The part of a group's share that is for its index.
    pub(super) fn index_share(&self) -> u64 {
        (self.share() / 2).max(1)
    }

    pub(super) fn pool_size(&self) -> u64 {
        self.part().min(self.pool_cap)
    }

    fn part(&self) -> u64 {
        self.reserve_bytes / RESERVE_PARTS
    }

    fn room_with_parts(&self, parts: u64, machine: &Machine) -> u64 {
        (self.limit(machine).bytes_max + parts * self.part()).saturating_sub(self.memory.used_bytes(machine))
    }

    fn bookkeeping(&self, machine: &Machine) -> u64 {
        self.bookkeeping_elsewhere + machine.bookkeeping().bytes
    }

    /// The node's memory in the notes, errors and inputs of ended jobs that no other job needs.
    pub(super) fn result_bytes(&self, machine: &Machine) -> u64 {
        self.results_elsewhere + machine.bookkeeping().result_bytes
    }

    /// The node's pinned memory without its bookkeeping.
    fn data_bytes(&self, machine: &Machine) -> u64 {
        self.memory.used_bytes(machine).saturating_sub(self.bookkeeping(machine))
    }
}

/// The decisions.
impl Budget {
    /// Applies a commit to `clone`, a copy of a full node's state, and returns `true`, unless it must be refused. This may
    /// take long.
    pub fn try_commit(&self, command: &Command, clone: &mut Machine) -> bool {
        let mut after = clone.clone();
        after.apply(Stamp { now_ms: clone.last_stamp_ms() }, command, false);
        let is_allowed = self.allows_commit(self.usage(clone), &after, command.writes().into_iter());
        if is_allowed {
            *clone = after;
        }
        is_allowed
    }

    pub(super) fn usage(&self, machine: &Machine) -> Usage {
        Usage {
            pinned_bytes: self.memory.used_bytes(machine),
            data_bytes: self.data_bytes(machine),
            result_bytes: self.result_bytes(machine),
            offloadable_bytes: machine.bookkeeping().offloadable_bytes,
        }
    }

    /// Whether a commit with these `writes` may lead to the state `machine`.
    pub(super) fn allows_commit<'a>(
        &self,
        before: Usage,
        machine: &Machine,
        writes: impl Iterator<Item = (Database, &'a Command)>,
    ) -> bool {
        let after = self.usage(machine);
        if self.commit_room(machine) > 0 || after.data_bytes <= before.data_bytes {
            return true;
        }
        let writes = Vec::from_iter(writes);
        if self.stores_only_results(before, after, &writes, machine.rules) {
            return true;
        }
        // If only bookkeeping is in the way, the queues that hold it may exchange it for data.
        let mut queues = writes
            .into_iter()
            .filter_map(|(database, write)| stream_at(machine, database, &write.guard()?.key));
        after.pinned_bytes <= before.pinned_bytes
            && after.data_bytes <= self.memory.bytes_max + 2 * self.part()
            && queues.any(|stream| stream.bookkeeping().bytes > self.share())
    }

    /// Whether a commit has added nothing but results, and the leader has freed the older ones. A job that stores nothing
    /// else can therefore always finish.
    fn stores_only_results(
        &self,
        before: Usage,
        after: Usage,
        writes: &[(Database, &Command)],
        rules: Rules,
    ) -> bool {
        let has_disk = rules.has(Rule::DetailsOnDisk);
        let (mut link_bytes, mut length_bytes) = (0, 0);
        for (_, write) in writes {
            if let Command::XsettleNoting { settle, .. } = write.bare() {
                let jobs = settle.receipts.len() as u64;
                link_bytes += if has_disk && settle.action == SettleAction::Done {
                    jobs * RESULT_LINK_BYTES
                } else {
                    0
                };
                length_bytes += jobs * RESULT_LENGTH_BYTES;
            }
        }
        let mut new_bytes = after.result_bytes.saturating_sub(before.result_bytes);
        if has_disk && length_bytes > 0 && before.offloadable_bytes <= self.part() {
            new_bytes = new_bytes.max(after.offloadable_bytes.saturating_sub(before.offloadable_bytes));
        }
        new_bytes + link_bytes > 0
            && after.data_bytes <= before.data_bytes + new_bytes + link_bytes + length_bytes
            && before.result_bytes <= self.part()
    }

    /// Whether the exhausted entries of a stream may become dead letters. A letter that goes to disk pins less than the
    /// pending entry that it frees, and under RETAIN-UNACKED it only replaces its original.
    pub fn allows_dead_letters(&self, machine: &Machine, database: Database, key: &[u8]) -> bool {
        let data_fits = self.data_bytes(machine) <= self.memory.bytes_max + 3 * self.part();
        let replaces = stream_at(machine, database, key).is_some_and(|stream| stream.unacked().is_some());
        self.room_with_parts(3, machine) > 0 || self.memory.evicts && (data_fits || replaces)
    }

    /// Returns the share that `command` would exceed, if any. Earlier writes may still add `unapplied_bytes`.
    pub fn exceeded_share(
        &self,
        command: &Command,
        machine: &Machine,
        unapplied_bytes: u64,
    ) -> Option<Shortage> {
        let (mut shortage, mut ahead) = (None, unapplied_bytes);
        let (mut is_commit, mut fan_outs) = (None, FanOuts::default());
        command.walk(&mut |element, context| {
            let Element::Command(write) = element else { return };
            if let Some((key, job)) = write.submission()
                && *is_commit.get_or_insert_with(|| command.is_commit())
            {
                fan_outs.add(machine, context.database, key, job);
            } else if self.refuses_promise(context.database, write, machine) {
                if !*is_commit.get_or_insert_with(|| command.is_commit()) {
                    shortage = Some(if write.submission().is_some() {
                        Shortage::JobIds
                    } else {
                        Shortage::Promises
                    });
                }
            } else if let Command::Copy { from, .. } | Command::CopyTo { from, .. } = write {
                let copied =
                    stream_at(machine, context.database, from).map_or(0, |stream| stream.bookkeeping().bytes);
                if copied > self.pool_bytes(machine).max(self.share()) {
                    shortage = Some(Shortage::Memory);
                }
            } else if let Command::Delivery(replay) = write
                && let DeliveryCommand::Replay { key, group, id, fields } = &**replay
                && let Some(group) =
                    stream_at(machine, context.database, key).and_then(|stream| stream.groups.get(group))
            {
                let request = self.replay_request(machine, group, (*id, fields), replay.weight(), ahead);
                ahead += request.bytes;
                shortage = shortage.or_else(|| request.shortage());
            }
        });
        if self.refuses_fan_outs(&fan_outs, command, unapplied_bytes, machine) {
            return Some(Shortage::JobIds);
        }
        shortage
    }

    /// The promised memory by which a stream is judged, or 0 while the node has little.
    fn promised_weight(&self, stream: &Stream, machine: &Machine) -> u64 {
        let total = self.promised_elsewhere + machine.bookkeeping().promised_bytes;
        if total <= self.memory.bytes_max / PROMISED_FREELY_DIVISOR {
            return 0;
        }
        // The geometric mean makes many small streams leave room too.
        stream.promised_bytes().isqrt() * total.isqrt()
    }

    /// Whether a stream gets no new deduplication records, timers or job records, although other writes still work.
    pub(super) fn exceeds_promises(&self, stream: &Stream, machine: &Machine) -> bool {
        let weight = self.promised_weight(stream, machine);
        weight > 0 && self.room(machine).is_some_and(|room| weight / PROMISED_PER_BYTE_LEFT > room)
    }

    /// Whether records of this size are to blame when memory runs out.
    pub(super) fn is_to_blame(&self, bytes: u64) -> bool {
        bytes > self.memory.bytes_max / BLAMED_DIVISOR
    }

    /// Whether `write` would add a deduplication record, a timer or a job record to a stream that holds too many.
    fn refuses_promise(&self, database: Database, write: &Command, machine: &Machine) -> bool {
        let if_over_share = |key: &[u8]| {
            stream_at(machine, database, key).filter(|stream| self.exceeds_promises(stream, machine))
        };
        let refuses_record = |key: &[u8], add: &Idempotent| {
            if_over_share(key).is_some_and(|stream| {
                stream
                    .idempotence
                    .as_ref()
                    .is_none_or(|known| known.find(add, machine.last_stamp_ms()).is_none())
            })
        };
        match write {
            Command::Xadd(Xadd { key, id: AddId::Once(add), .. }) => refuses_record(key, add),
            Command::Xidmprecord { key, add, .. } => refuses_record(key, add),
            Command::Delivery(command) => match &**command {
                DeliveryCommand::Schedule { key, token, .. }
                | DeliveryCommand::Reschedule { key, token, .. } => {
                    if_over_share(key).is_some_and(|stream| {
                        stream.timers().is_none_or(|timers| timers.has_fired(token).is_none())
                    })
                }
                DeliveryCommand::Records { key, command: RecordCommand::Submit(job) } => {
                    if_over_share(key).is_some() && !machine.knows_job(database, key, &job.id)
                }
                _ => false,
            },
            _ => false,
        }
    }

    /// Whether `command` must be refused, because one of its writes would grow the indexes and leave no
    /// [room](Budget::index_room), or would leave too little for the ordering keys of a group's pending entries.
    ///
    /// Near the limit, the check runs the writes on a clone, and so may take long.
    pub fn refuses_index_growth(&self, command: &Command, machine: &Machine) -> bool {
        let bytes = machine.index_forecast(command, 0).bytes;
        if bytes == 0 || bytes < self.index_room(machine) {
            return false;
        }
        let mut machine = machine.clone();
        command.writes().into_iter().any(|(database, write)| {
            let write = write.clone().in_database(database);
            let (may_grow, before) = (machine.index_forecast(&write, 0).bytes > 0, machine.flow_bytes());
            let owed_before = write.may_create_index().then(|| machine.owed_key_bytes());
            machine.apply(Stamp { now_ms: machine.last_stamp_ms() }, &write, false);
            let room = self.index_room(&machine);
            may_grow && machine.flow_bytes() > before && room == 0
                || owed_before.is_some_and(|owed| machine.owed_key_bytes() > owed.max(room))
        })
    }

    /// As [`Budget::refuses_index_growth`], for a command that takes several log entries. It leaves a margin for what
    /// the indexes gain between them, so that no later part has to be refused.
    pub fn refuses_index_growth_in_parts(&self, command: &Command, machine: &Machine) -> bool {
        let mut limit = *self;
        limit.index_bytes_elsewhere += self.part() / 2;
        limit.memory.bytes_elsewhere += self.part() / 2;
        limit.refuses_index_growth(command, machine)
    }
}

pub(crate) fn stream_at<'a>(machine: &'a Machine, database: Database, key: &[u8]) -> Option<&'a Stream> {
    machine.keyspace.database(database)?.get(key)?.stream()
}

impl Command {
    /// Estimates the bookkeeping that the command adds outside indexes, and that no quota bounds.
    #[doc(hidden)]
    pub fn job_forecast(&self, has_quotas: bool) -> u64 {
        /// The memory of a pending entry with its receipt, and what a failure adds to it.
        const ATTEMPT_BYTES: u64 = 64;
        let mut bytes = 0;
        self.walk(&mut |element, _| {
            let Element::Command(write) = element else { return };
            bytes += match write {
                Command::Delivery(replay) if matches!(**replay, DeliveryCommand::Replay { .. }) => {
                    replay.weight() as u64 + JOB_BYTES
                }
                _ if has_quotas || write.is_wrapper() => 0,
                Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } => {
                    settle.error_bytes() + settle.receipts.len() as u64 * ATTEMPT_BYTES
                }
                _ if write.group_read().is_some() => write.taken_max().min(JOBS_MAX as u64) * ATTEMPT_BYTES,
                _ => 0,
            };
        });
        bytes
    }
}
