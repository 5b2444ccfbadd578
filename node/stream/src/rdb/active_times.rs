//! Carries the active times of consumers in a DUMP payload whose stream type has no place for them.
//!
//! The type that has them (21) does not load in Redis 7.0. So they follow the value instead, where Redis and Valkey do
//! not read: [`MARKER`], then eight bytes per consumer in the order of the value, with -1 for one that was never active.

use super::primitives::Reader;
use super::{DumpError, Input, put_time_ms};
use crate::stream::{Group, Stream};
use alloc::vec::Vec;
use bytes::Bytes;

const MARKER: &[u8] = b"weir-active-times";

/// Appends the times, unless each equals the consumer's seen time, which is what a reader assumes without them.
pub(super) fn put(out: &mut Vec<u8>, groups: &[Group]) {
    let consumers = || groups.iter().flat_map(|group| group.consumers().iter());
    if consumers().any(|(_, consumer)| consumer.active_ms != Some(consumer.seen_ms)) {
        out.extend_from_slice(MARKER);
        consumers().for_each(|(_, consumer)| put_time_ms(out, consumer.active_ms));
    }
}

/// Sets the times from the bytes after the value, if these start with the marker.
pub(super) fn restore(stream: &mut Stream, from: &mut Reader<'_>) -> Result<(), DumpError> {
    if from.take(MARKER.len()) != Ok(MARKER) {
        return Ok(());
    }
    let groups: Vec<Bytes> = stream.groups.iter().map(|(name, _)| name.clone()).collect();
    for name in groups {
        let restored = stream.change_group(&name, |_, group| -> Result<(), DumpError> {
            let consumers: Vec<Bytes> = group.consumers().iter().map(|(name, _)| name.clone()).collect();
            for name in consumers {
                group.set_active(&name, from.time_ms()?);
            }
            Ok(())
        });
        restored.transpose()?;
    }
    Ok(())
}
