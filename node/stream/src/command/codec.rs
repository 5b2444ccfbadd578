//! Encodes a batch for the log: a version byte, followed by the batch in postcard.
//!
//! Positions of variants and fields are permanent within a version. A node refuses a version that it does not
//! know; a new one is written only after every node can read it.

use super::format::newest;
use super::{Batch, Command, Xadd};
use alloc::boxed::Box;
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use core::fmt;
use serde::Deserialize;

/// The version bytes that each format level writes, starting with level 1. The first of each pair is for an
/// ordinary batch, and the second for a batch that moves data. A batch gets the oldest version that can hold
/// it. `docs/internals/formats.md` lists what each version adds.
const VERSIONS: [[u8; 2]; 10] =
    [[7, 7], [7, 7], [7, 8], [9, 10], [11, 12], [13, 14], [15, 16], [17, 18], [19, 20], [21, 22]];
/// The newest version that this build can read.
const VERSION_MAX: u8 = VERSIONS[VERSIONS.len() - 1][1];
/// The oldest version that this build can read. Later versions only add variants at the end, so one decoder reads
/// them all.
const VERSION_MIN: u8 = 1;

/// The reason why a batch cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeError {
    /// Written by a newer Weir: upgrade this node first.
    Version(u8),
    /// The bytes are not a valid batch.
    Malformed,
}

impl Batch {
    /// Encodes the batch as the payload of a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let transfers = self.commands.iter().any(|command| matches!(command, Command::Transfer(_)));
        let level = newest(self.commands.iter().map(Command::format)).level();
        let version = VERSIONS[level as usize - 1][usize::from(transfers)];
        let mut bytes = vec![version];
        postcard::to_extend(self, &mut bytes).expect("a batch has no value that postcard rejects");
        bytes
    }

    /// Whether an encoded batch has a [`Command::Transfer`].
    pub fn moves_data(encoded: &[u8]) -> bool {
        VERSIONS.iter().any(|[ordinary, moving]| ordinary != moving && encoded.first() == Some(moving))
    }

    /// Whether every node that supports format level `level` accepts the version of an encoded batch.
    pub fn is_readable_at(encoded: &[u8], level: u32) -> bool {
        let newest = VERSIONS.iter().take(level as usize).next_back().map_or(0, |[_, newest]| *newest);
        encoded.first().is_some_and(|version| (VERSION_MIN..=newest).contains(version))
    }

    /// As [`Batch::decode`], but the keys and fields of XADD refer to `bytes` instead of being copied.
    ///
    /// # Errors
    /// As [`Batch::decode`].
    pub fn decode_shared(bytes: &Bytes) -> Result<Batch, DecodeError> {
        match bytes.split_first() {
            Some((VERSION_MIN..=VERSION_MAX, rest)) => {
                Reader { whole: bytes, rest }.batch().ok_or(DecodeError::Malformed)
            }
            _ => Batch::decode(bytes),
        }
    }

    /// Reads what [`Batch::encode`] wrote.
    ///
    /// # Errors
    /// The bytes have an unknown version, or are damaged. The caller must not skip the entry, or its replica would
    /// diverge.
    pub fn decode(bytes: &[u8]) -> Result<Batch, DecodeError> {
        match bytes.split_first() {
            Some((VERSION_MIN..=VERSION_MAX, rest)) => match postcard::take_from_bytes(rest) {
                Ok((batch, [])) => Ok(batch),
                _ => Err(DecodeError::Malformed),
            },
            Some((&version, _)) => Err(DecodeError::Version(version)),
            None => Err(DecodeError::Malformed),
        }
    }
}

/// A decoder that shares the input's bytes instead of copying them. It must follow the layout that serde
/// derives for [`Batch`] and [`Xadd`].
struct Reader<'a> {
    whole: &'a Bytes,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// The position of [`Command::Xadd`].
    const XADD: u8 = 0;
    /// The position of [`Command::InDatabase`].
    const IN_DATABASE: u8 = 43;
    /// The most list elements to reserve in advance, so that a damaged length cannot cause a huge allocation.
    const RESERVED_MAX: usize = 4096;

    fn batch(mut self) -> Option<Batch> {
        let batch = Batch { stamp: self.value()?, commands: self.list(Self::command)? };
        self.rest.is_empty().then_some(batch)
    }

    fn command(&mut self) -> Option<Command> {
        let Some((&Self::IN_DATABASE, rest)) = self.rest.split_first() else { return self.bare_command() };
        self.rest = rest;
        Some(Command::InDatabase { database: self.value()?, command: Box::new(self.bare_command()?) })
    }

    fn bare_command(&mut self) -> Option<Command> {
        let Some((&Self::XADD, rest)) = self.rest.split_first() else { return self.value() };
        self.rest = rest;
        let (key, (no_mkstream, trim, id)) = (self.bytes()?, self.value()?);
        Some(Command::Xadd(Xadd { key, no_mkstream, trim, id, fields: self.list(Self::bytes)? }))
    }

    fn list<T>(&mut self, element: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count: usize = self.value()?;
        let mut list = Vec::with_capacity(count.min(Self::RESERVED_MAX));
        for _ in 0..count {
            list.push(element(self)?);
        }
        Some(list)
    }

    fn bytes(&mut self) -> Option<Bytes> {
        Some(self.whole.slice_ref(self.value()?))
    }

    fn value<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let value;
        (value, self.rest) = postcard::take_from_bytes(self.rest).ok()?;
        Some(value)
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::Version(version) => {
                write!(f, "log entry of format version {version}, this node reads version {VERSION_MAX}")
            }
            DecodeError::Malformed => f.write_str("log entry is not a batch of commands"),
        }
    }
}

impl core::error::Error for DecodeError {}
