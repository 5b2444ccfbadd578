//! The input of the state machine: a [`Command`] is a write and goes into the log, and a [`Query`] is a read.
//!
//! Arguments are already parsed and range-checked. Checks that depend on the state happen in apply. These types are
//! stored with postcard (`codec.rs`), so the order of their variants and fields is permanent.
//!
//! # Adding a command
//!
//! | Step | Write | Read |
//! |---|---|---|
//! | Append a variant | [`Command`] | [`Query`] |
//! | State its facts | `facts/writes.rs` | `facts/queries.rs` |
//! | Dispatch it | `apply/dispatch.rs` | `read/dispatch.rs` |
//! | Implement it | `write/` | `read/` |
//!
//! A command for one data type may extend an enum such as [`ListEdit`] instead, and then needs no dispatch. Give it its
//! own arm in `own_format`: otherwise it inherits the format level of the enum.

mod bits;
mod blocking;
mod codec;
mod cost;
mod databases;
mod deferral;
mod delivery;
mod expiry;
mod facts;
mod flow;
mod format;
pub(crate) mod fragment;
mod hashes;
pub(crate) mod history;
mod hyperloglog;
mod jobs;
mod keys;
mod lists;
mod policy;
mod query;
mod quota;
pub mod receipt;
mod records;
mod repack;
mod rules;
mod scheduler;
mod scope;
mod seal;
mod sets;
mod settings;
mod sort;
mod sorted_sets;
mod standby;
mod streams;
mod strings;
mod transfer;

pub use bits::{BitEdit, BitField, BitOperation, BitQuery, BitRange, FieldAction, Overflow};
pub use blocking::Awaited;
pub use codec::DecodeError;
pub use cost::{Cost, Growth};
pub use databases::{Condition, ScanPage};
pub use deferral::{Bookmark, DeferralStep, DeferredRecord, LaneName};
pub use delivery::{
    BACKOFF_STEPS_MAX, DeliveryCommand, DeliveryQuery, Letter, Policy, PolicyState, TOKEN_BYTES_MAX,
    TimerRecord, UnackedScan,
};
pub use expiry::{ExpireCondition, ExpireWhen, KeepUntil};
pub use facts::{Added, Context, Element, Impact, ImpactVisitor};
pub use flow::{
    Cadence, Cron, FlowRecord, FlowState, FlowTable, KeyRecord, LIMIT_MAX, Limits, LimitsChange, Occurrence,
    Rate, Repeat, TrackedSeries,
};
pub use format::Format;
pub use hashes::{FieldCondition, HashEdit, HashQuery};
pub use hyperloglog::HyperLogLogEdit;
pub use jobs::{
    Ahead, ERROR_BYTES_MAX, JOBS_MAX, JobReceipt, JobRow, JobTopic, JobsHeader, JointRetry, LastTake, Lease,
    Losses, RetryOptions, RetryTerms, SettleAction, TaskName, UNKNOWN_TASK, Xsettle, Xtake,
};
pub use keys::Keys;
pub use lists::{End, ListEdit, ListQuery};
pub use policy::{PolicyChange, PolicyOption};
pub use query::Query;
pub use quota::Quota;
pub use records::{
    JOB_IDS_MAX, JOB_NAME_BYTES_MAX, JobList, JobRelation, NOTE_BYTES_MAX, NOTES_MAX, Note, RecordCommand,
    RecordQuery, RecordRow, ReleasedJob, Saving, StreamConfig, Xsubmit,
};
pub use repack::Repack;
pub(crate) use repack::{RepackMark, RepackedRun};
pub use rules::{Rule, Rules};
pub use scheduler::{
    FILTER_PATTERNS_MAX, Filter, KeyLanes, LaneRecord, PRIORITIES, PRIORITY_DEFAULT, PRIORITY_RATIO_DEFAULT,
    Placement, SchedulerState, Selection, SelectionChange,
};
pub(crate) use seal::Merge;
pub use seal::Seal;
pub use sets::{Combine, SetEdit, SetQuery};
pub use settings::{Settings, StreamSettings};
pub use sort::Sort;
pub use sorted_sets::{
    AddOnly, Aggregate, Combination, MemberBound, MemberRange, ScoreBound, ScoreEnd, SetOperation,
    SortedSetEdit, SortedSetQuery, Span,
};
pub use standby::{Arrival, Mode, RoundEnd, ShardRole, StandbyStep};
pub use streams::{
    AddId, ClaimTime, GroupChange, GroupReadId, GroupStart, Idempotent, NackMode, PendingRange, ReadId,
    ReadLimits, Refs, Trim, TrimTo, Xadd, Xclaim, Xnack, Xreadgroup,
};
pub use strings::{Bounded, CommonPart, Increment, IncrementWithin, Set, SetCondition, SetMany, StringEdit};
pub use transfer::{Attempt, Following, Handover, LoadStep, StreamNames, Transfer};

pub(crate) use delivery::sets_policy;
pub(crate) use facts::{database_wide, divisible, simple};
pub(crate) use hyperloglog::HYPERLOGLOG_BYTES;
pub(crate) use jobs::first_line;
pub(crate) use policy::PolicyUpdate;
pub(crate) use query::is_point_read;
pub(crate) use scope::{Touch, Visitor};
pub(crate) use settings::{IDMP_DURATION_S_DEFAULT, IDMP_MAXSIZE_DEFAULT};

use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use receipt::Receipt;
use serde::{Deserialize, Serialize};
use weir_types::{Database, EntryId, SlotRange};

/// A key, byte for byte as the client sent it.
pub type Key = Bytes;

/// Commands that share one stamp and one log entry, applied in order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The time of all commands in the batch, chosen by the leader.
    pub stamp: Stamp,
    /// The commands, in the order in which they are applied.
    pub commands: Vec<Command>,
}

/// A write. Add variants at the end, because their positions are stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum Command {
    /// XADD.
    Xadd(Xadd),
    /// XDEL. Returns the number deleted.
    Xdel { key: Key, ids: Vec<EntryId> },
    /// XTRIM. Returns the number removed.
    Xtrim { key: Key, trim: Trim },
    /// XSETID.
    Xsetid { key: Key, last_id: EntryId, entries_added: Option<u64>, max_deleted_id: Option<EntryId> },
    /// XGROUP CREATE | SETID | DESTROY | CREATECONSUMER | DELCONSUMER.
    Xgroup { key: Key, group: Bytes, change: GroupChange },
    /// XREADGROUP. Returns `Reply::Streams`, or `Reply::NilArray` when there is nothing (the server may then block).
    Xreadgroup(Xreadgroup),
    /// XACK. Ids arrive unparsed: with a missing key or group they are not validated.
    Xack { key: Key, group: Bytes, ids: Vec<Bytes> },
    /// XCLAIM.
    Xclaim(Xclaim),
    /// XAUTOCLAIM.
    Xautoclaim {
        key: Key,
        group: Bytes,
        consumer: Bytes,
        min_idle_ms: u64,
        start: EntryId,
        count: u64,
        justid: bool,
    },
    /// DEL and UNLINK. Returns the number of keys removed.
    Del { keys: Vec<Key> },
    /// SET.
    Set(Set),
    /// RENAME / RENAMENX.
    Rename { from: Key, to: Key, only_if_absent: bool },
    /// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT, with the deadline or the delta in milliseconds.
    Expire { key: Key, when: ExpireWhen, condition: ExpireCondition },
    /// PERSIST.
    Persist { key: Key },
    /// Deletes those of `keys` that have expired by the batch's time. The leader proposes it when it finds expired
    /// keys.
    ExpireDue { keys: Vec<Key> },
    /// MULTI ... EXEC. The whole transaction is in one log entry. Returns an array of replies.
    Exec(Vec<Op>),
    /// Sets the slots that this shard serves from now on. It is the first entry in a new shard's log.
    SetOwnedSlots { ranges: Vec<SlotRange> },
    /// Replaces the shard's replicated settings.
    Configure(Settings),
    /// Deletes the shard's keys in the selected database.
    Flush,
    /// Proposed by the server: updates the seen time of a consumer that stays blocked. It has no reply.
    TouchConsumer { key: Key, group: Bytes, consumer: Bytes },
    /// XCFGSET: the deduplication window, in seconds and in records per producer.
    Xcfgset { key: Key, duration_s: Option<u32>, maxsize: Option<u32> },
    /// XIDMPRECORD.
    Xidmprecord { key: Key, add: Idempotent, id: EntryId },
    /// An XADD or XTRIM with DELREF or ACKED.
    WithRefs { refs: Refs, command: Box<Command> },
    /// XDELEX. Returns a code per ID: 1 if it was deleted, 2 if a group still needs it, and -1 if it does not exist.
    Xdelex { key: Key, refs: Refs, ids: Vec<EntryId> },
    /// XACKDEL. Returns the codes of XDELEX, except that -1 means not pending in the group. IDs are unparsed, as in
    /// XACK.
    Xackdel { key: Key, group: Bytes, refs: Refs, ids: Vec<Bytes> },
    /// XNACK. Returns the number of entries released.
    Xnack(Xnack),
    /// XREADGROUP with CLAIM (an age in ms), MAXCOUNT or MAXSIZE.
    XreadgroupWithin { read: Xreadgroup, claim_min_idle_ms: Option<u64>, limits: ReadLimits },
    /// EXEC after WATCH. Does nothing and returns a nil array if a key's version differs from [`Query::Versions`].
    ExecWatched { watched: Vec<(Key, u64)>, ops: Vec<Op> },
    /// COPY. Returns 1 if the key was copied, and 0 otherwise.
    Copy { from: Key, to: Key, replace: bool },
    /// A write to a string that depends on its previous value.
    EditString { key: Key, edit: StringEdit },
    /// MSET, MSETNX and SETNX. Sets either all keys or none. The last two return 1 or 0 accordingly.
    SetMany { pairs: Vec<(Key, Bytes)>, only_if_absent: bool },
    /// RESTORE. `value` is the payload as converted by [`crate::load_dump`].
    Restore { key: Key, value: Bytes, ends: Option<ExpireWhen>, replace: bool },
    /// A write to a hash.
    EditHash { key: Key, edit: HashEdit },
    /// A write to sets.
    EditSet { keys: Vec<Key>, edit: SetEdit },
    /// A write to sorted sets.
    EditSortedSet { keys: Vec<Key>, edit: SortedSetEdit },
    /// A write to lists.
    EditList { keys: Vec<Key>, edit: ListEdit },
    /// SORT with STORE. Returns the length of the stored list.
    Sort { from: Key, to: Key, sort: Sort },
    /// MSETEX. Sets all keys and returns 1, or sets none and returns 0.
    SetManyIf(SetMany),
    /// The writes of a script's [`crate::Trial`], applied at the time `at_ms`. Does nothing and returns a nil array if a
    /// key has changed since it was `seen`.
    Script { at_ms: u64, seen: Vec<(Key, u64)>, ops: Vec<Op> },
    /// XCFGSET with retention limits in entries and seconds, where 0 means no limit. `idmp` is as in
    /// [`Command::Xcfgset`].
    Retain { key: Key, idmp: (Option<u32>, Option<u32>), maxlen: Option<u64>, retain_s: Option<u32> },
    /// A step of a slot migration, a restore or an import. Needs format level 3.
    Transfer(Transfer),
    /// SETBIT, BITFIELD or BITOP. Needs format level 4.
    EditBits { keys: Vec<Key>, edit: BitEdit },
    /// Frees up to `limit` expired deduplication records of the shard's streams. Needs format level 4.
    ExpireRecords { limit: u32 },
    /// A command in a database that is stored entirely in this shard. This and all later variants need at
    /// least format level 4.
    InDatabase { database: Database, command: Box<Command> },
    /// Runs a transaction or script if all conditions hold. Otherwise does nothing, and returns a nil array.
    Checked { conditions: Vec<Condition>, command: Box<Command> },
    /// MOVE. Returns 1 if the key was moved, and 0 otherwise.
    Move { key: Key, database: Database },
    /// COPY to another database. Returns 1 if the key was copied, and 0 otherwise.
    CopyTo { from: Key, to: Key, database: Database, replace: bool },
    /// SWAPDB.
    SwapDatabases(Database, Database),
    /// Deletes the shard's keys in all databases, whereas [`Command::Flush`] empties only one.
    FlushAll,
    /// A stream command with settings other than the shard's. Needs format level 4.
    WithSettings { settings: StreamSettings, command: Box<Command> },
    /// Identifies the forwarded writes of a batch, and is its last command. It changes no state.
    Receipts(Vec<Receipt>),
    /// Like [`Command::Retain`], with a limit on the size of the entries, where 0 means no limit. Needs format level
    /// 5.
    RetainBytes {
        key: Key,
        idmp: (Option<u32>, Option<u32>),
        maxlen: Option<u64>,
        retain_s: Option<u32>,
        bytes: u64,
    },
    /// Policies, timers and RETAIN-UNACKED. Needs format level 6.
    Delivery(Box<DeliveryCommand>),
    /// PFADD and PFMERGE. Needs format level 7.
    EditHyperLogLog { keys: Vec<Key>, edit: HyperLogLogEdit },
    /// XTAKE. Returns an array of maps, or `Reply::NilArray` when there is nothing. Needs format level 8.
    Xtake(Box<Xtake>),
    /// XSETTLE. Returns `ok`, `repeat`, `stale` or `early` for each receipt. Needs format level 8.
    Xsettle(Box<Xsettle>),
    /// Replaces sparse blocks of a stream with dense ones. Needs format level 9.
    #[doc(hidden)]
    Repack(Box<Repack>),
    /// XTAKE with SUSPECTS, AHEAD or RUN. Needs format level 9.
    #[doc(hidden)]
    XtakeWithin { take: Box<Xtake>, suspects: u64, ahead: Option<Ahead> },
    /// XSETTLE with NOTE or EACHNOTE. A single receipt gets all notes, and several get one each, in order.
    /// Needs format level 9.
    #[doc(hidden)]
    XsettleNoting { settle: Box<Xsettle>, notes: Vec<Note> },
    /// Seals the open blocks of idle streams. Needs format level 10.
    #[doc(hidden)]
    Seal(Box<Seal>),
    /// XTAKE with RETRIES ALTERNATE, TOGETHER or TASKS. Without SUSPECTS, `suspects` is `u64::MAX`. Needs format level 10.
    #[doc(hidden)]
    XtakeWithRetries {
        take: Box<Xtake>,
        suspects: u64,
        ahead: Option<Ahead>,
        retries: RetryOptions,
        tasks: Option<Box<[TaskName]>>,
    },
}

impl Command {
    /// If this is an XREADGROUP or XTAKE, returns its arguments and the minimum idle time of its CLAIM option, in
    /// milliseconds.
    pub fn group_read(&self) -> Option<(&Xreadgroup, Option<u64>)> {
        match self.inner() {
            Command::Xreadgroup(read) => Some((read, None)),
            Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } => Some((&take.read, None)),
            Command::XreadgroupWithin { read, claim_min_idle_ms, .. } => Some((read, *claim_min_idle_ms)),
            _ => None,
        }
    }

    /// Whether it holds the writes of a script.
    pub fn is_script(&self) -> bool {
        match self {
            Command::Checked { command, .. } => command.is_script(),
            command => matches!(command, Command::Script { .. }),
        }
    }

    /// Marks a group read as the retry of a blocked reader that was woken.
    pub fn woken(mut self) -> Command {
        match self.inner_mut() {
            Command::Xreadgroup(read) | Command::XreadgroupWithin { read, .. } => read.woken = true,
            Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } => take.read.woken = true,
            _ => {}
        }
        self
    }
}

/// One element of a transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Op {
    /// A write.
    Command(Command),
    /// A read. It sees the transaction's earlier writes, and runs at the batch's time.
    Query(Query),
    /// The reply to a command that the server has handled itself, such as PING or ECHO inside MULTI.
    Answer(ReadyAnswer),
}

/// A reply known before apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReadyAnswer {
    /// Simple string.
    Simple(Bytes),
    /// Bulk string.
    Bulk(Bytes),
    /// Error text with prefix: a syntax error that surfaces only in EXEC.
    Error(Bytes),
}

/// The timestamp of a batch, chosen by the leader. Apply raises `now_ms` if necessary, so that a shard's time never
/// goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The cluster time as the leader knows it, in Unix milliseconds.
    pub now_ms: u64,
}
