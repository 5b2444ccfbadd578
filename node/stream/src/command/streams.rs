//! The arguments of stream commands.

use super::{Command, Key};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// XADD.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xadd {
    /// Stream.
    pub key: Key,
    /// NOMKSTREAM.
    pub no_mkstream: bool,
    /// MAXLEN / MINID, applied after the add.
    pub trim: Option<Trim>,
    /// `*`, `ms-*` or explicit.
    pub id: AddId,
    /// The field names and values, alternating. There is at least one pair.
    pub fields: Vec<Bytes>,
}

/// How XADD chooses the id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddId {
    /// `*`: the batch's time, or the ID after the stream's last one if that is higher.
    Auto,
    /// `ms-*`: the next free sequence number in the given millisecond.
    AutoSeq(u64),
    /// An ID that the client chose.
    Given(EntryId),
    /// `*` with deduplication: a repeated append adds nothing and returns the original ID.
    Once(Box<Idempotent>),
}

/// Identifies an append, so that a retry can be recognized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotent {
    /// The producer's ID.
    pub producer: Bytes,
    /// The append's ID, unique per producer.
    pub iid: Bytes,
}

/// MAXLEN / MINID.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Trim {
    /// The threshold to trim to.
    pub to: TrimTo,
    /// `~`: whole blocks only.
    pub approximate: bool,
    /// LIMIT: the maximum number of entries to remove, or `Some(0)` for no limit. Without the option, an approximate
    /// trim removes at most 100 times `stream-node-max-entries`, and an exact trim has no limit.
    pub limit: Option<u64>,
}

/// Threshold of a trim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrimTo {
    /// At most this many entries stay.
    MaxLen(u64),
    /// Entries below this ID are removed.
    MinId(EntryId),
}

/// What happens to an entry's references in pending lists when it is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refs {
    /// KEEPREF: the entry stays in the pending lists.
    Keep,
    /// DELREF: the entry is also removed from the pending lists.
    Delete,
    /// ACKED: the entry stays while a group has it pending or has not read it.
    Acked,
}

/// XGROUP's changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum GroupChange {
    /// CREATE. Fails with `BUSYGROUP` if the group exists.
    Create { at: GroupStart, mkstream: bool, entries_read: Option<i64> },
    /// SETID.
    SetId { at: GroupStart, entries_read: Option<i64> },
    /// DESTROY. Returns 1 if the group existed, and 0 otherwise.
    Destroy,
    /// CREATECONSUMER. Returns 1 if the consumer is new, and 0 otherwise.
    CreateConsumer { consumer: Bytes },
    /// DELCONSUMER. Returns the number of pending entries that the consumer had.
    DelConsumer { consumer: Bytes },
}

/// Where a group starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupStart {
    /// `$`.
    Last,
    /// An id.
    Id(EntryId),
}

/// XREADGROUP.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xreadgroup {
    /// Group name.
    pub group: Bytes,
    /// Consumer name; created when absent.
    pub consumer: Bytes,
    /// COUNT. `None` means no limit, and also stands for a count of 0 or less.
    pub count: Option<u64>,
    /// NOACK.
    pub noack: bool,
    /// Keys with `>` or an id.
    pub keys: Vec<(Key, GroupReadId)>,
    /// This is the retry of a blocked read. If it finds nothing, the consumer's seen time is not updated.
    pub woken: bool,
}

impl Xreadgroup {
    /// Whether it asks for the new entries of any stream.
    pub fn delivers_new(&self) -> bool {
        self.keys.iter().any(|(_, from)| from.is_new())
    }

    /// Whether it may deliver more than `entries` from a stream.
    pub fn may_exceed(&self, entries: usize) -> bool {
        self.count.is_none_or(|count| count == 0 || count > entries as u64)
    }

    /// The command for this read with an optional MAXSIZE.
    pub fn within(self, max_size: Option<u64>) -> Command {
        let limits = ReadLimits { max_count: None, max_size };
        match max_size {
            Some(_) => Command::XreadgroupWithin { read: self, claim_min_idle_ms: None, limits },
            None => Command::Xreadgroup(self),
        }
    }
}

/// Whether XREADGROUP reads new entries or the consumer's pending ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupReadId {
    /// `>`: entries never delivered to the group.
    New,
    /// The consumer's own pending entries after this id.
    After(EntryId),
}

impl GroupReadId {
    /// Whether it asks for new entries. The last possible id means the same as `>`.
    pub fn is_new(self) -> bool {
        matches!(self, GroupReadId::New | GroupReadId::After(EntryId::MAX))
    }
}

/// Limits on one read, summed over all its streams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLimits {
    /// MAXCOUNT: the maximum number of entries.
    pub max_count: Option<u64>,
    /// MAXSIZE: the approximate maximum size of the reply, in bytes. It is exceeded by at most one entry.
    pub max_size: Option<u64>,
}

/// XCLAIM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xclaim {
    /// Stream.
    pub key: Key,
    /// Group.
    pub group: Bytes,
    /// New owner; created when absent.
    pub consumer: Bytes,
    /// Only entries idle at least this long.
    pub min_idle_ms: u64,
    /// Entries to claim.
    pub ids: Vec<EntryId>,
    /// IDLE / TIME: the last one given wins.
    pub delivery_time: ClaimTime,
    /// RETRYCOUNT.
    pub retry_count: Option<u64>,
    /// FORCE.
    pub force: bool,
    /// JUSTID.
    pub justid: bool,
    /// LASTID.
    pub last_id: Option<EntryId>,
}

/// Delivery time set by XCLAIM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimTime {
    /// Neither IDLE nor TIME was given, so it is the current time.
    Now,
    /// IDLE: this many milliseconds ago. A value that gives a future or negative time means the current time.
    Idle(i64),
    /// TIME, in Unix milliseconds. A future or negative time means the current time.
    At(i64),
}

/// XNACK.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xnack {
    /// Stream.
    pub key: Key,
    /// Group.
    pub group: Bytes,
    /// How the delivery count changes.
    pub mode: NackMode,
    /// Entries to release.
    pub ids: Vec<EntryId>,
    /// RETRYCOUNT: the new delivery count. It overrides `mode`.
    pub retry_count: Option<u64>,
    /// FORCE: also releases entries that are not pending, which makes them pending.
    pub force: bool,
}

/// How XNACK changes the delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NackMode {
    /// SILENT: the delivery does not count.
    Silent,
    /// FAIL: the delivery counts as a failed attempt.
    Fail,
    /// FATAL: the entry has failed permanently.
    Fatal,
}

/// Where XREAD starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadId {
    /// Entries after this id.
    After(EntryId),
    /// `$`: after the last generated id.
    Last,
    /// `+`: the last entry still present.
    LastEntry,
}

/// Extended XPENDING.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PendingRange {
    /// IDLE.
    pub min_idle_ms: u64,
    /// Inclusive.
    pub start: EntryId,
    /// Inclusive.
    pub end: EntryId,
    /// The maximum number of pending entries to return.
    pub count: u64,
    /// If set, returns only this consumer's entries.
    pub consumer: Option<Bytes>,
}
