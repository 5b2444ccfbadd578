//! Error replies. Their texts are those of Redis, because clients match on them.

use super::Reply;
use alloc::format;
use alloc::string::{String, ToString};
use weir_types::Slot;

/// Why a command was refused. `Display` spells the exact text with its prefix (`ERR`, `WRONGTYPE`, `NOGROUP` ...).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The shard does not own the slot (or no longer): the server returns `MOVED`. Nothing was done.
    NotOwned(Slot),
    /// Any other error, with its full text.
    Text(String),
    /// An error that the server acts on.
    Known(Cause),
}

impl Refusal {
    fn fixed(text: &str) -> Refusal {
        Refusal::Text(text.to_string())
    }

    pub(crate) fn wrong_type() -> Refusal {
        Refusal::Known(Cause::WrongType)
    }

    pub(crate) fn read_only() -> Refusal {
        Refusal::Known(Cause::ReadOnly)
    }

    pub(crate) fn stale() -> Refusal {
        Self::fixed(
            "STALE a receipt of the guard is no longer valid, so nothing was changed. Drop this attempt. An earlier \
             call may have committed, if the group no longer remembers it (IDMP-DURATION)",
        )
    }

    pub(crate) fn settled() -> Refusal {
        Self::fixed(
            "SETTLED an earlier call has already settled these receipts with this action, so nothing was changed",
        )
    }

    pub(crate) fn early() -> Refusal {
        Self::fixed(
            "EARLY an earlier job of the run is unfinished, so nothing was changed. Settle that job, and then repeat \
             this call",
        )
    }

    /// Whether this is `STALE` or `SETTLED`.
    pub(crate) fn is_guard_verdict(&self) -> bool {
        [Self::stale(), Self::settled()].contains(self)
    }

    /// The reply to EXEC if a command of a guarded transaction fails with this error.
    #[doc(hidden)]
    pub fn aborting_exec(&self) -> Refusal {
        Refusal::Text(alloc::format!("EXECABORT Transaction discarded because of: {self}"))
    }

    pub(crate) fn unknown_input(id: &[u8]) -> Refusal {
        let id = shown(id);
        Refusal::Text(format!(
            "NOJOB AFTER names the job '{id}', which has no record in this stream: submit it first"
        ))
    }

    pub(crate) fn no_record() -> Refusal {
        Refusal::Text(
            "NOJOB NOTE needs a job that XSUBMIT has added for this group: settle this one without NOTE"
                .into(),
        )
    }

    pub(crate) fn too_many_notes() -> Refusal {
        Refusal::Text(
            "ERR a job's notes are limited to 1000 names and 1 MiB in all: store large values elsewhere"
                .into(),
        )
    }

    pub(crate) fn unsortable() -> Refusal {
        Self::fixed("ERR One or more scores can't be converted into double")
    }

    pub(crate) fn bad_digest() -> Refusal {
        Self::fixed("ERR must be exactly 16 hexadecimal characters")
    }

    pub(crate) fn condition_of_no_string() -> Refusal {
        Self::fixed("ERR Key should be of string type if conditions are specified")
    }

    pub(crate) fn no_such_key() -> Refusal {
        Refusal::Known(Cause::NoSuchKey)
    }

    pub(crate) fn index_out_of_range() -> Refusal {
        Self::fixed("ERR index out of range")
    }

    pub(crate) fn bad_id() -> Refusal {
        Self::fixed("ERR Invalid stream ID specified as stream command argument")
    }

    pub(crate) fn xadd_zero_id() -> Refusal {
        Self::fixed("ERR The ID specified in XADD must be greater than 0-0")
    }

    pub(crate) fn xadd_id_not_above_last() -> Refusal {
        Self::fixed("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    }

    pub(crate) fn xadd_exhausted() -> Refusal {
        Self::fixed("ERR The stream has exhausted the last possible ID, unable to add more items")
    }

    /// The stream has reached its limit on deduplication records. Redis has no such limit.
    pub(crate) fn idempotence_is_full() -> Refusal {
        Self::fixed(
            "ERR the stream remembers as many idempotent IDs as it may; try later, or lower its IDMP-DURATION or \
             IDMP-MAXSIZE",
        )
    }

    pub(crate) fn xidmprecord_without_entry() -> Refusal {
        Self::fixed("ERR No such message in stream")
    }

    pub(crate) fn xidmprecord_of_another() -> Refusal {
        Self::fixed("ERR IID already exists for this producer with a different stream ID")
    }

    pub(crate) fn xsetid_below_given_max_deleted() -> Refusal {
        Self::fixed("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
    }

    pub(crate) fn xsetid_below_max_deleted() -> Refusal {
        Self::fixed("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    }

    pub(crate) fn xsetid_below_last_entry() -> Refusal {
        Self::fixed("ERR The ID specified in XSETID is smaller than the target stream top item")
    }

    pub(crate) fn xsetid_entries_added_below_length() -> Refusal {
        Self::fixed("ERR The entries_added specified in XSETID is smaller than the target stream length")
    }

    pub(crate) fn xgroup_without_key() -> Refusal {
        Self::fixed(
            "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
             the MKSTREAM option to create an empty stream automatically.",
        )
    }

    pub(crate) fn busy_group() -> Refusal {
        Self::fixed("BUSYGROUP Consumer Group name already exists")
    }

    /// XREADGROUP's text.
    pub(crate) fn no_group_to_read(key: &[u8], group: &[u8]) -> Refusal {
        let (key, group) = (shown(key), shown(group));
        Refusal::Text(format!(
            "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
        ))
    }

    /// The text of XPENDING, XCLAIM and XAUTOCLAIM.
    pub(crate) fn no_key_or_group(key: &[u8], group: &[u8]) -> Refusal {
        let (key, group) = (shown(key), shown(group));
        Refusal::Text(format!("NOGROUP No such key '{key}' or consumer group '{group}'"))
    }

    /// The text of XGROUP and XINFO CONSUMERS.
    pub(crate) fn no_group_for_key(key: &[u8], group: &[u8]) -> Refusal {
        let (key, group) = (shown(key), shown(group));
        Refusal::Text(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
    }

    /// The expiry time overflows. `millis` says whether it was given in milliseconds.
    pub(crate) fn expire_out_of_range(millis: bool) -> Refusal {
        let command = if millis { "pexpire" } else { "expire" };
        Refusal::Text(format!("ERR invalid expire time in '{command}' command"))
    }

    pub(crate) fn not_an_integer() -> Refusal {
        Self::fixed("ERR value is not an integer or out of range")
    }

    pub(crate) fn score_is_no_number() -> Refusal {
        Self::fixed("ERR resulting score is not a number (NaN)")
    }

    pub(crate) fn not_a_float() -> Refusal {
        Self::fixed("ERR value is not a valid float")
    }

    pub(crate) fn increment_to_infinity() -> Refusal {
        Self::fixed("ERR increment would produce NaN or Infinity")
    }

    pub(crate) fn field_is_no_integer() -> Refusal {
        Self::fixed("ERR hash value is not an integer")
    }

    pub(crate) fn field_is_no_float() -> Refusal {
        Self::fixed("ERR hash value is not a float")
    }

    pub(crate) fn infinite_value() -> Refusal {
        Self::fixed("ERR value cannot be Infinity")
    }

    /// The error of INCREX for an increment that it cannot apply. `would` completes the sentence.
    pub(crate) fn applied_increment(would: &str) -> Refusal {
        Refusal::Text(format!("ERR applied increment would {would}"))
    }

    pub(crate) fn no_strings() -> Refusal {
        Self::fixed("ERR The specified keys must contain string values")
    }

    pub(crate) fn increment_overflows() -> Refusal {
        Self::fixed("ERR increment or decrement would overflow")
    }

    pub(crate) fn string_too_long() -> Refusal {
        Self::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
    }

    pub(crate) fn wrong_arity(command: &str) -> Refusal {
        Refusal::Text(format!("ERR wrong number of arguments for '{command}' command"))
    }

    pub(crate) fn nested_exec() -> Refusal {
        Self::fixed("ERR MULTI calls can not be nested")
    }

    pub(crate) fn busy_key() -> Refusal {
        Self::fixed("BUSYKEY Target key name already exists.")
    }

    /// Decodes an error line from another node.
    pub fn decode(line: String) -> Refusal {
        match Cause::ALL.into_iter().find(|cause| cause.text() == line) {
            Some(cause) => Refusal::Known(cause),
            None => Refusal::Text(line),
        }
    }
}

impl core::fmt::Display for Refusal {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Refusal::NotOwned(slot) => write!(f, "MOVED {} ", slot.0),
            Refusal::Text(text) => f.write_str(text),
            Refusal::Known(cause) => f.write_str(cause.text()),
        }
    }
}

/// Formats a name for an error reply. Line breaks would end the reply, so they become spaces. As in Redis, the name
/// is cut off at a NUL byte.
fn shown(name: &[u8]) -> String {
    let end = name.iter().position(|byte| *byte == 0).unwrap_or(name.len());
    String::from_utf8_lossy(&name[..end]).replace(['\r', '\n'], " ")
}

/// An error that callers need to recognize, and so can match on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The key holds another type.
    WrongType,
    /// The key does not exist.
    NoSuchKey,
    /// The node is above `maxmemory`.
    OutOfMemory,
    /// A blocked client was unblocked with an error.
    Unblocked,
    /// The reply to a read exceeds the limit.
    ReplyTooLarge,
    /// The reply to a write exceeds the limit.
    ReplyDropped,
    /// The cluster is a standby, or has stopped taking writes for one.
    ReadOnly,
}

impl Cause {
    const ALL: [Cause; 7] = [
        Cause::WrongType,
        Cause::NoSuchKey,
        Cause::OutOfMemory,
        Cause::Unblocked,
        Cause::ReplyTooLarge,
        Cause::ReplyDropped,
        Cause::ReadOnly,
    ];

    /// The error line. It is also the cause's encoding between nodes, and so must not change.
    pub const fn text(self) -> &'static str {
        match self {
            Cause::WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
            Cause::NoSuchKey => "ERR no such key",
            Cause::OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
            Cause::Unblocked => "UNBLOCKED client unblocked via CLIENT UNBLOCK",
            Cause::ReplyTooLarge => {
                "ERR reply too large: request less data per command, or raise client-output-buffer-limit"
            }
            Cause::ReadOnly => {
                "READONLY You can't write against a read only replica. This cluster is not the primary: see \
                 `weir standby status`"
            }
            Cause::ReplyDropped => {
                "UNKNOWN reply too large, but the command may have been applied: request less data per \
                 command, or raise client-output-buffer-limit"
            }
        }
    }
}

impl From<Cause> for Reply {
    fn from(cause: Cause) -> Reply {
        Reply::Error(Refusal::Known(cause))
    }
}
