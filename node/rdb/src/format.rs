//! The header, the opcodes and the versions of an RDB file.
//!
//! A file is a nine-byte header, then records that each start with an opcode or a value's type number, then [`END`] and
//! the CRC-64 of everything before it.

use std::fmt;
use weir_stream::dump::types::{VALKEY_VERSION, VERSION_MAX};

/// Redis 8.10: an ID and the field names that hashes refer to.
pub(crate) const HASH_TEMPLATE: u8 = 242;
/// Redis 8.6: data that modules attach to the next key.
pub(crate) const KEY_METADATA: u8 = 243;
/// Valkey 9: slots that the node was importing.
pub(crate) const VALKEY_SLOT_IMPORT: u8 = 243;
pub(crate) const SLOT_INFO: u8 = 244;
pub(crate) const FUNCTION: u8 = 245;
pub(crate) const MODULE_AUX: u8 = 247;
pub(crate) const IDLE: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const AUX: u8 = 250;
pub(crate) const RESIZE: u8 = 251;
pub(crate) const DEADLINE_MS: u8 = 252;
pub(crate) const DEADLINE_S: u8 = 253;
pub(crate) const SELECT: u8 = 254;
pub(crate) const END: u8 = 255;

/// The version of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Format {
    /// The header is that of Valkey 9, whose numbers differ from those of Redis. Older Valkey writes Redis' version 11.
    pub valkey: bool,
    /// The number in the header.
    pub version: u16,
}

impl Format {
    /// The oldest version that keeps the active time of consumers, and the newest that Valkey loads too.
    pub const DEFAULT: Format = Format { valkey: false, version: 11 };

    /// The format of this number, if it can be written: 9 to 15, or 80 for Valkey 9.
    pub fn writable(version: u16) -> Option<Format> {
        let valkey = version == VALKEY_VERSION;
        (valkey || (9..=VERSION_MAX).contains(&version)).then_some(Format { valkey, version })
    }

    /// The servers that load it.
    pub fn loaded_by(self) -> &'static str {
        match self.version {
            _ if self.valkey => "Valkey 9.0 and later",
            ..=9 => "Redis 5.0 and later, and Valkey",
            10 => "Redis 7.0 and later, and Valkey",
            11 => "Redis 7.2 and later, and Valkey",
            12 => "Redis 7.4 and later",
            13 => "Redis 8.6 and later",
            14 => "Redis 8.8 and later",
            15.. => "Redis 8.10 and later",
        }
    }

    /// Versions before 5 (Redis 2.6) end without a checksum.
    pub(crate) fn has_footer(self) -> bool {
        self.version >= 5
    }

    pub(crate) fn is_readable(self) -> bool {
        if self.valkey { self.version == VALKEY_VERSION } else { (1..=VERSION_MAX).contains(&self.version) }
    }

    pub(crate) fn parse(header: &[u8; 9]) -> Option<Format> {
        let valkey = header.starts_with(b"VALKEY");
        let digits = if valkey { &header[6..] } else { header.strip_prefix(b"REDIS")? };
        let version =
            digits.iter().try_fold(0, |n, digit| Some(n * 10 + char::from(*digit).to_digit(10)? as u16))?;
        Some(Format { valkey, version })
    }

    pub(crate) fn header(self) -> String {
        if self.valkey { format!("VALKEY{:03}", self.version) } else { format!("REDIS{:04}", self.version) }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}RDB {}", if self.valkey { "Valkey " } else { "" }, self.version)
    }
}
