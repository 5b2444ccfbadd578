//! Redis' serialization of values and function libraries, as used by DUMP, RESTORE and RDB files.
//!
//! [`decode`] streams a value as [`Part`]s, and the `put_` functions write one. [`load`] prepares a payload for the log.

pub use crate::rdb::{
    BackLengths, CRC64, Dialect, Dump, DumpError, FIELD_DEADLINE_MS_MAX, Input, Part, Visitor, decode,
    default_deduplication, dump_functions, load_functions, open_payload, put_id, put_node, put_number,
    put_raw_id, put_string, put_time_ms, types,
};
#[doc(hidden)]
pub use crate::rdb::{Flattener, RELEASED_OWNER, contents};

use crate::machine::Machine;
use crate::rdb::decode_value;
use alloc::vec::Vec;
use bytes::Bytes;

/// The value of a payload in the form in which it goes into the log, for [`crate::Command::Restore`].
///
/// # Errors
/// [`DumpError`]: nothing can be restored from it.
pub fn load(payload: &[u8]) -> Result<Bytes, DumpError> {
    let value = decode_value(payload)?;
    let mut alone = Machine::new();
    alone.keyspace.put(&[], value, None);
    let (mut snapshot, mut bytes) = (alone.snapshot(), Vec::new());
    while snapshot.next_chunk(usize::MAX, &mut bytes) {}
    Ok(bytes.into())
}
