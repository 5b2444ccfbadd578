//! Numbers and strings in the RDB format.
//!
//! A length below 64 is one byte. Larger ones are the bits `01` and 14 more bits, `0x80` and 4 bytes, or `0x81` and 8
//! bytes, all big-endian. A string that starts with the bits `11` is an integer or is compressed.

use super::DumpError;
use super::listpack::signed;
use alloc::vec::Vec;
use weir_types::EntryId;

/// The maximum decompressed size of a payload. Compressed data can expand about ninety times.
pub(super) const UNPACKED_MAX: usize = 512 << 20;

/// A source of RDB bytes: a payload in memory or a file.
///
/// Every failure is [`DumpError::Value`]. An implementation that has more to say keeps it for its caller.
pub trait Input {
    /// Fills `buffer`.
    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), DumpError>;

    /// Reads `len` bytes. The length is untrusted: allocate only for bytes that have arrived.
    fn bytes(&mut self, len: u64) -> Result<Vec<u8>, DumpError>;

    /// Decides whether a compressed string may expand to `len` bytes. With `false` it is read as an empty string.
    fn allow_expansion(&mut self, len: u64) -> Result<bool, DumpError>;

    /// Reads a fixed number of bytes.
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DumpError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a length, or any other number that is stored as one.
    fn number(&mut self) -> Result<u64, DumpError> {
        match length(self)? {
            Length::Bytes(number) => Ok(number),
            Length::Int(_) | Length::Packed => Err(DumpError::Value),
        }
    }

    /// Reads a stream ID that is stored as two numbers.
    fn id(&mut self) -> Result<EntryId, DumpError> {
        Ok(EntryId::new(self.number()?, self.number()?))
    }

    /// Reads a stream ID that is stored as 16 big-endian bytes.
    fn raw_id(&mut self) -> Result<EntryId, DumpError> {
        Ok(EntryId::new(u64::from_be_bytes(self.array()?), u64::from_be_bytes(self.array()?)))
    }

    /// Reads a Unix time in milliseconds. A negative time is `None`.
    fn time_ms(&mut self) -> Result<Option<u64>, DumpError> {
        Ok(u64::try_from(i64::from_le_bytes(self.array()?)).ok())
    }

    /// Reads a string in any of its encodings.
    fn string(&mut self) -> Result<Vec<u8>, DumpError> {
        match length(self)? {
            Length::Bytes(len) => self.bytes(len),
            Length::Int(len) => {
                let bytes = &mut [0; 4][..len];
                self.fill(bytes)?;
                Ok(alloc::format!("{}", signed(bytes)).into_bytes())
            }
            Length::Packed => {
                let (packed, len) = (self.number()?, self.number()?);
                let packed = self.bytes(packed)?;
                if !self.allow_expansion(len)? {
                    return Ok(Vec::new());
                }
                let len = usize::try_from(len).map_err(|_| DumpError::Value)?;
                unpack(&packed, len).ok_or(DumpError::Value)
            }
        }
    }
}

enum Length {
    Bytes(u64),
    Int(usize),
    Packed,
}

fn length(from: &mut (impl Input + ?Sized)) -> Result<Length, DumpError> {
    let [first] = from.array()?;
    Ok(match (first >> 6, first) {
        (0, _) => Length::Bytes(first.into()),
        (1, _) => {
            let [second] = from.array()?;
            Length::Bytes(u64::from(first & 0x3f) << 8 | u64::from(second))
        }
        (_, 0x80) => Length::Bytes(u32::from_be_bytes(from.array()?).into()),
        (_, 0x81) => Length::Bytes(u64::from_be_bytes(from.array()?)),
        (_, 0xc0..=0xc2) => Length::Int(1 << (first & 3)),
        (_, 0xc3) => Length::Packed,
        _ => return Err(DumpError::Value),
    })
}

/// The unread part of a payload.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    /// Bytes that may still be unpacked.
    unpacked_left: u64,
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes, unpacked_left: UNPACKED_MAX as u64 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], DumpError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(DumpError::Value)?;
        self.rest = rest;
        Ok(taken)
    }
}

impl Input for Reader<'_> {
    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), DumpError> {
        buffer.copy_from_slice(self.take(buffer.len())?);
        Ok(())
    }

    fn bytes(&mut self, len: u64) -> Result<Vec<u8>, DumpError> {
        Ok(self.take(usize::try_from(len).map_err(|_| DumpError::Value)?)?.to_vec())
    }

    fn allow_expansion(&mut self, len: u64) -> Result<bool, DumpError> {
        self.unpacked_left = self.unpacked_left.checked_sub(len).ok_or(DumpError::Value)?;
        Ok(true)
    }
}

/// Decompresses LZF. A control byte below 32 is followed by that many literal bytes plus one. Any other starts a back
/// reference, with three bits of length and thirteen of distance. Returns `None` unless the result has `len` bytes.
fn unpack(packed: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(len.min(packed.len().saturating_mul(8)));
    let mut rest = packed.iter().copied();
    while let Some(control) = rest.next() {
        if control < 32 {
            for _ in 0..=control {
                out.push(rest.next()?);
            }
        } else {
            let mut count = usize::from(control >> 5);
            if count == 7 {
                count += usize::from(rest.next()?);
            }
            let distance = (usize::from(control & 0x1f) << 8 | usize::from(rest.next()?)) + 1;
            let from = out.len().checked_sub(distance)?;
            for at in from..from + count + 2 {
                out.push(out[at]);
            }
        }
        if out.len() > len {
            return None;
        }
    }
    (out.len() == len).then_some(out)
}

/// Appends a length, or any other number that is stored as one.
pub fn put_number(out: &mut Vec<u8>, number: u64) {
    if let Ok(small) = u8::try_from(number)
        && small < 64
    {
        out.push(small);
    } else if number < 1 << 14 {
        out.extend_from_slice(&(number as u16 | 1 << 14).to_be_bytes());
    } else if let Ok(number) = u32::try_from(number) {
        out.push(0x80);
        out.extend_from_slice(&number.to_be_bytes());
    } else {
        out.push(0x81);
        out.extend_from_slice(&number.to_be_bytes());
    }
}

/// Appends a string, uncompressed.
pub fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_number(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// Appends a stream ID as two numbers.
pub fn put_id(out: &mut Vec<u8>, id: EntryId) {
    put_number(out, id.ms);
    put_number(out, id.seq);
}

/// Appends a stream ID as 16 big-endian bytes.
pub fn put_raw_id(out: &mut Vec<u8>, id: EntryId) {
    out.extend_from_slice(&id.ms.to_be_bytes());
    out.extend_from_slice(&id.seq.to_be_bytes());
}

/// Appends a Unix time in milliseconds. `None` is -1.
pub fn put_time_ms(out: &mut Vec<u8>, ms: Option<u64>) {
    let ms = ms.map_or(-1, |ms| i64::try_from(ms).unwrap_or(i64::MAX));
    out.extend_from_slice(&ms.to_le_bytes());
}
