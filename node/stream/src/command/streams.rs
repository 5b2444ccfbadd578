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
    /// Field, value, field, value ...; never empty, even length.
    pub fields: Vec<Bytes>,
}

/// How XADD chooses the id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddId {
    /// `*`: from the stamp and the last id.
    Auto,
    /// `ms-*`: next free sequence in this millisecond.
    AutoSeq(u64),
    /// Explicit.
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
    /// What stays.
    pub to: TrimTo,
    /// `~`: whole blocks only.
    pub approximate: bool,
    /// LIMIT: most entries removed by this call; `None` = not given (default 100 x block entries when `~`, else none); `Some(0)` = no limit.
    pub limit: Option<u64>,
}

/// Threshold of a trim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrimTo {
    /// At most this many entries stay.
    MaxLen(u64),
    /// Entries below this id go.
    MinId(EntryId),
}

/// What happens to the references of groups when an entry is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refs {
    /// KEEPREF: they stay.
    Keep,
    /// DELREF: they go too.
    Delete,
    /// ACKED: the entry stays while a group has it pending or has not read it.
    Acked,
}

/// XGROUP's changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum GroupChange {
    /// CREATE. BUSYGROUP if present.
    Create { at: GroupStart, mkstream: bool, entries_read: Option<i64> },
    /// SETID.
    SetId { at: GroupStart, entries_read: Option<i64> },
    /// DESTROY. 1 or 0.
    Destroy,
    /// CREATECONSUMER. 1 or 0.
    CreateConsumer { consumer: Bytes },
    /// DELCONSUMER. Returns how many pending entries went with it.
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
    /// COUNT; `None` = no limit (0 and negative too).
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

/// `>` or history.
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

/// Bounds of one read over all its streams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLimits {
    /// MAXCOUNT: entries.
    pub max_count: Option<u64>,
    /// MAXSIZE: bytes of the reply, roughly. It is exceeded by one entry at most.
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
    /// Neither: now.
    Now,
    /// IDLE ms: now minus this; negative becomes now.
    Idle(i64),
    /// TIME unix-ms: future or negative becomes now.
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
    /// RETRYCOUNT, whatever the mode.
    pub retry_count: Option<u64>,
    /// FORCE: entries that are not pending become so.
    pub force: bool,
}

/// How XNACK changes the delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NackMode {
    /// SILENT: the delivery does not count.
    Silent,
    /// FAIL: a failure.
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
    /// Most rows.
    pub count: u64,
    /// Only this consumer's.
    pub consumer: Option<Bytes>,
}
