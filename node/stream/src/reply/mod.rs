//! The output of the state machine: a [`Reply`], independent of the protocol version.
//!
//! Slow work is left to the sender, outside the shard's lock: reading cold entries (`deferred`), comparing strings
//! (`lcs`) and encoding a [`Dump`]. `refusal` has the error replies, and `size` limits a reply while it is built.

mod buffer;
mod deferred;
mod entries;
mod jobs;
mod lcs;
mod refusal;
mod size;

pub use entries::{Entries, EntryRef, FieldIter};
pub use lcs::Lcs;
pub use refusal::{Cause, Refusal};
pub use size::{DELIVERY_BYTES_MAX, ReplyLimit, ReplyMeter, ReplySize};

pub(crate) use jobs::JobHead;
pub(crate) use size::{ELEMENT_BYTES, UNMEASURED_BYTES_MAX};

use crate::base::SlotSet;
use crate::command::ReadyAnswer;
use crate::rdb::Dump;
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use weir_types::{EntryId, Slot, SlotRange};

/// A reply. `weir_command::reply` encodes it as RESP2 or RESP3.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// No reply was asked for (followers, replay).
    None,
    /// `+OK`.
    Ok,
    /// Any other simple string.
    Simple(&'static str),
    /// A simple string built at run time. It has no line breaks.
    Line(Bytes),
    /// Integer.
    Int(i64),
    /// Bulk string.
    Bulk(Bytes),
    /// An entry id as bulk string.
    Id(EntryId),
    /// `$-1`; `_` in RESP3.
    NilBulk,
    /// `*-1`; `_` in RESP3.
    NilArray,
    /// Array.
    Array(Vec<Reply>),
    /// Map in RESP3, flat array of keys and values in RESP2.
    Map(Vec<(Reply, Reply)>),
    /// Array of pairs in RESP3, flat array in RESP2.
    Pairs(Vec<(Reply, Reply)>),
    /// Set in RESP3, array in RESP2.
    Set(Vec<Reply>),
    /// An out-of-band message: a push in RESP3, an array in RESP2.
    Push(Vec<Reply>),
    /// Several replies, one after the other.
    Many(Vec<Reply>),
    /// Double in RESP3, its text as bulk string in RESP2.
    Double(f64),
    /// The text of a double as bulk string.
    DoubleText(f64),
    /// Like `Double`, for a number with more digits than an `f64` can hold.
    Number(String),
    /// A list of stream entries, packed: an array of `[id, [field, value, ...]]`.
    Entries(Entries),
    /// XREAD / XREADGROUP: RESP2 array of `[key, entries]`, RESP3 map (a key may appear twice).
    Streams(Vec<(Bytes, Entries)>),
    /// The payload of DUMP, as a bulk string. It is serialized when the reply is sent.
    Dump(Dump),
    /// The result of LCS, computed when it is sent.
    Lcs(Lcs),
    /// An error reply. It is the same on all replicas.
    Error(Refusal),
    /// A boolean in RESP3, 1 or 0 in RESP2. This and the following variants are for scripts.
    Bool(bool),
    /// An integer of any length, as digits. It is a bulk string in RESP2.
    BigNumber(Bytes),
    /// A verbatim string: a three-letter format, and the text. In RESP2, only the text is sent, as a bulk string.
    Verbatim(Bytes, Bytes),
}

impl Reply {
    /// Text for people, such as that of INFO: a verbatim string in RESP3.
    pub fn text(text: impl Into<Bytes>) -> Reply {
        Reply::Verbatim(Bytes::from_static(b"txt"), text.into())
    }

    /// Makes its stream entries reference-counted, so that cloning or sending the reply need not copy them.
    pub fn share(&mut self) {
        match self {
            Reply::Entries(list) => list.bytes.share(),
            Reply::Streams(streams) => streams.iter_mut().for_each(|(_, list)| list.bytes.share()),
            Reply::Array(items) => items.iter_mut().for_each(Reply::share),
            _ => {}
        }
    }
}

/// A count as an integer reply.
pub(crate) fn int(count: u64) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

pub(crate) fn bulk(member: &[u8]) -> Reply {
    Reply::Bulk(Bytes::copy_from_slice(member))
}

pub(crate) fn ready(answer: &ReadyAnswer) -> Reply {
    match answer {
        ReadyAnswer::Simple(text) if &text[..] == b"OK" => Reply::Ok,
        ReadyAnswer::Simple(text) if &text[..] == b"PONG" => Reply::Simple("PONG"),
        ReadyAnswer::Simple(text) | ReadyAnswer::Bulk(text) => Reply::Bulk(text.clone()),
        ReadyAnswer::Error(text) => Reply::Error(Refusal::Text(String::from_utf8_lossy(text).into_owned())),
    }
}

impl SlotSet {
    /// Reads the reply to [`Query::OwnedSlots`](crate::Query::OwnedSlots).
    pub fn from_reply(reply: &Reply) -> Option<SlotSet> {
        let Reply::Array(bounds) = reply else { return None };
        let slot =
            |bound: &Reply| if let Reply::Int(n) = bound { (*n).try_into().ok().map(Slot) } else { None };
        let range = |pair: &[Reply]| Some(SlotRange { first: slot(&pair[0])?, last: slot(pair.get(1)?)? });
        bounds.chunks(2).map(range).collect::<Option<_>>().map(SlotSet::new)
    }

    pub(crate) fn to_reply(&self) -> Reply {
        let bounds = self.ranges().iter().flat_map(|range| [range.first, range.last]);
        Reply::Array(bounds.map(|slot| Reply::Int(slot.0.into())).collect())
    }
}
