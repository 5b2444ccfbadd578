//! Encodes and decodes single values in Redis' RDB format. [`crate::dump`] exports the public part.
//!
//! A DUMP payload is a type byte, the value, the RDB version (two bytes) and a CRC64 of all that (eight bytes), both
//! little-endian. `primitives.rs` handles numbers and strings, and `listpack.rs` and `ziplist.rs` Redis' compact encodings.
//! `save.rs` writes a value. `decode.rs` streams one as [`Part`]s, from which `load.rs` builds it for RESTORE.
//!
//! A value is written in the oldest form that can hold it, so that as many servers as possible can read it:
//!
//! | value | type | version | read by |
//! |---|---|---|---|
//! | string | 0 | 10 | Redis from 7.0, Valkey |
//! | list, set, hash | 1, 2, 4 | 10 | the same |
//! | sorted set | 5 | 10 | the same |
//! | stream | 19 | 10 | the same. Only Weir reads the active times of consumers (`active_times.rs`) |
//! | hash with expiring fields | 24 | 12 | Redis from 7.4 |
//! | stream with deduplication state | 26 | 13 | Redis from 8.6 |
//! | stream with entries released by XNACK | 27 | 14 | Redis from 8.8 |
//!
//! The decoder also reads the streams of Redis 5 (type 15) and 7.2 (21), ziplists (10, 12, 14), listpacks (17, 18, 20)
//! and intsets (11). A payload never goes into the log: RESTORE logs a snapshot of a shard with that one value.

mod active_times;
mod collections;
mod contents;
mod decode;
mod flatten;
mod functions;
mod hashes;
mod listpack;
mod load;
mod nodes;
mod parts;
mod primitives;
mod save;
mod streams;
pub mod types;
mod ziplist;

pub use contents::contents;
pub use decode::decode;
pub use flatten::{Flattener, RELEASED_OWNER};
pub use functions::{dump_functions, load_functions};
pub use listpack::BackLengths;
pub use nodes::put_node;
pub use parts::{Dialect, Part, Visitor};
pub use primitives::{Input, put_id, put_number, put_raw_id, put_string, put_time_ms};
pub use streams::default_deduplication;

pub(crate) use listpack::fit_listpack;
pub(crate) use load::decode_value;

use crate::cold::{Access, Load, Unreadable};
use crate::values::{Collection, END_MS_MAX, Value};
use alloc::vec::Vec;
use core::fmt;
use crc::{CRC_64_REDIS, Crc, Table};
use types::{VALKEY_VERSION, VERSION_MAX};

/// The latest deadline that a hash field can have, in Unix milliseconds.
pub const FIELD_DEADLINE_MS_MAX: u64 = END_MS_MAX;

/// The checksum of payloads and files.
pub static CRC64: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The length of the footer, which holds the version and the checksum.
const FOOTER: usize = 10;

/// The value that a DUMP read. Serializing a large value takes long, so that is done only when the reply is sent.
#[derive(Clone)]
pub struct Dump(pub(crate) Value);

impl Dump {
    /// The payload. It is empty if a cold block is unreadable, which [`Reply::fill`](crate::Reply::fill) reports.
    pub fn payload(&self) -> Vec<u8> {
        self.payload_with(&mut |extent| extent.read(Access::Scan)).unwrap_or_default()
    }

    pub(crate) fn payload_with(&self, load: Load<'_>) -> Result<Vec<u8>, Unreadable> {
        save::payload(&self.0, load)
    }

    /// About how many bytes the payload will have.
    pub fn size_hint(&self) -> usize {
        let bytes = match &self.0 {
            Value::String(value) => value.len() as u64,
            Value::Stream(stream) => stream.data_bytes(),
            other => other.collection().map_or(0, Collection::memory_bytes),
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

impl PartialEq for Dump {
    fn eq(&self, other: &Self) -> bool {
        self.payload() == other.payload()
    }
}

impl fmt::Debug for Dump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Dump({})", self.0.type_name())
    }
}

/// The reason why a payload was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DumpError {
    /// The payload is truncated, has an unknown version, or has a wrong checksum.
    Footer,
    /// The value is malformed.
    Value,
    /// The value has a type that Weir does not support.
    Type(u8),
}

impl fmt::Display for DumpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DumpError::Footer => f.write_str("ERR DUMP payload version or checksum are wrong"),
            DumpError::Value => f.write_str("ERR Bad data format"),
            DumpError::Type(kind) => {
                write!(f, "ERR the payload holds a value of type {kind}, which cannot be restored here")
            }
        }
    }
}

impl core::error::Error for DumpError {}

/// Checks the footer of a payload. Returns its dialect and the bytes before the footer, which start with the type.
///
/// # Errors
/// [`DumpError::Footer`].
pub fn open_payload(payload: &[u8]) -> Result<(Dialect, &[u8]), DumpError> {
    let body = sound(payload)?;
    let valkey = payload[body.len()..].starts_with(&VALKEY_VERSION.to_le_bytes());
    Ok((Dialect { valkey, ..Dialect::default() }, body))
}

/// Validates the footer, and returns the bytes before it.
fn sound(payload: &[u8]) -> Result<&[u8], DumpError> {
    let (value, footer) =
        payload.split_at_checked(payload.len().wrapping_sub(FOOTER)).ok_or(DumpError::Footer)?;
    let (version, sum) = footer.split_at(2);
    let version = u16::from_le_bytes([version[0], version[1]]);
    let sum = u64::from_le_bytes(sum.try_into().map_err(|_| DumpError::Footer)?);
    if version > VERSION_MAX && version != VALKEY_VERSION {
        return Err(DumpError::Footer);
    }
    // As in Redis, a checksum of zero means that there is no checksum.
    if sum != 0 && sum != CRC64.checksum(&payload[..payload.len() - 8]) {
        return Err(DumpError::Footer);
    }
    Ok(value)
}

fn put_footer(out: &mut Vec<u8>, version: u16) {
    out.extend_from_slice(&version.to_le_bytes());
    let sum = CRC64.checksum(out);
    out.extend_from_slice(&sum.to_le_bytes());
}
