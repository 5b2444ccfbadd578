//! Batches as bytes: a version byte, then postcard.
//!
//! Positions of variants and fields are permanent within a version. A node refuses a version that it does not
//! know; a new one is written only after every node can read it.

use crate::format::newest;
use crate::{Batch, Command, Format};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

/// The version written. Since 2 there are idempotent adds; since 3 references, claims and limits of reads;
/// since 4 watched keys, since 5 copies and edits of strings, since 6 restored values, since 7 hashes, sets, sorted sets,
/// lists and scripts.
const VERSION: u8 = 7;
/// Format level 3. Written only for a batch that moves data, so that a lower level never sees it.
const VERSION_TRANSFER: u8 = 8;
/// Format level 4. Written only for a batch that uses one of its commands.
const VERSION_LEVEL_4: u8 = 9;
/// As [`VERSION_LEVEL_4`], for a batch that also moves data.
const VERSION_LEVEL_4_TRANSFER: u8 = 10;
/// Format level 5, likewise.
const VERSION_LEVEL_5: u8 = 11;
const VERSION_LEVEL_5_TRANSFER: u8 = 12;
/// Format level 6, likewise.
const VERSION_LEVEL_6: u8 = 13;
const VERSION_LEVEL_6_TRANSFER: u8 = 14;
/// The newest version read.
const VERSION_MAX: u8 = VERSION_LEVEL_6_TRANSFER;
/// The oldest version read: what came later are variants behind the others.
const VERSION_MIN: u8 = 1;

/// Bytes that are not a batch this node can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeError {
    /// Written by a newer Weir: upgrade this node first.
    Version(u8),
    /// Not a batch.
    Malformed,
}

impl Batch {
    /// The form in which a batch goes into the log.
    pub fn encode(&self) -> Vec<u8> {
        let transfers = self.commands.iter().any(|command| matches!(command, Command::Transfer(_)));
        let version = match (newest(self.commands.iter().map(Command::format)), transfers) {
            (Format::First | Format::Transfers, false) => VERSION,
            (Format::First | Format::Transfers, true) => VERSION_TRANSFER,
            (Format::ColdStreams, false) => VERSION_LEVEL_5,
            (Format::ColdStreams, true) => VERSION_LEVEL_5_TRANSFER,
            (Format::Delivery, false) => VERSION_LEVEL_6,
            (Format::Delivery, true) => VERSION_LEVEL_6_TRANSFER,
            (_, false) => VERSION_LEVEL_4,
            (_, true) => VERSION_LEVEL_4_TRANSFER,
        };
        // Writing to memory has no way to fail; were there one, the empty batch is refused when read.
        postcard::to_extend(self, vec![version]).unwrap_or_default()
    }

    /// Whether an encoded batch has a [`Command::Transfer`].
    pub fn moves_data(encoded: &[u8]) -> bool {
        matches!(
            encoded.first(),
            Some(
                &(VERSION_TRANSFER
                    | VERSION_LEVEL_4_TRANSFER
                    | VERSION_LEVEL_5_TRANSFER
                    | VERSION_LEVEL_6_TRANSFER)
            )
        )
    }

    /// Reads what [`Batch::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are of another version or damaged; the caller must not go on as if the
    /// entry were empty.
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
