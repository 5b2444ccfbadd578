//! Reads the records of a file or a DUMP payload.

mod event;
mod fragments;
mod input;
mod skip;

pub use event::{Error, Event, KeyInfo, Note, Reason, Skipped, Summary};

use crate::format::{self, Format};
use bytes::Bytes;
use fragments::Fragmenter;
use input::Source;
use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::ops::ControlFlow;
use weir_stream::dump::types::{HASH_ENDING_RC, Kind};
use weir_stream::dump::{Dialect, Input, decode, open_payload};
use weir_stream::{DumpError, SLOT_COUNT, key_slot};

/// An error shows at most this much of a key.
const KEY_BYTES_SHOWN_MAX: usize = 100;

/// What to read, and in which pieces.
#[derive(Debug, Clone)]
pub struct Options {
    /// The database to read, and that of a DUMP payload.
    pub database: u64,
    /// Further databases to read. The keys of all others are skipped.
    pub more_databases: BTreeSet<u64>,
    /// The most that a fragment weighs, unless a single element is heavier.
    pub fragment_weight_max: usize,
    /// A key is skipped if one string, element or stream entry, with the key's name, weighs more.
    pub element_bytes_max: usize,
}

impl Default for Options {
    /// The largest element leaves room for its framing within the default `proto-max-bulk-len`.
    fn default() -> Options {
        Options {
            database: 0,
            more_databases: BTreeSet::new(),
            fragment_weight_max: 256 << 10,
            element_bytes_max: 510 << 20,
        }
    }
}

/// Reads one RDB file, and no byte after its checksum. It makes many small reads, so `input` should be buffered.
/// A file before version 5 has no checksum, and nothing may follow it.
///
/// The events are known to be undamaged only when this function returns `Ok`.
///
/// # Errors
/// The input is unreadable or malformed, or `emit` asked to stop.
pub fn read(
    mut input: impl Read,
    options: &Options,
    emit: impl FnMut(Event) -> ControlFlow<()>,
) -> Result<Summary, Error> {
    let mut header = Vec::new();
    input.by_ref().take(9).read_to_end(&mut header).map_err(Error::Io)?;
    let format = header[..].try_into().ok().and_then(Format::parse);
    let format = format.ok_or_else(|| Error::NotRdb(describe(&header)))?;
    if !format.is_readable() {
        return Err(Error::Version(format));
    }
    let dialect = Dialect { valkey: format.valkey, ..Dialect::default() };
    let mut reader = Reader::new(header[..].chain(input), dialect, options, emit);
    let checksums = reader.file(format).map_err(|error| reader.explain(error))?;
    match checksums {
        Some((stored, computed)) if stored != computed => Err(Error::Checksum),
        _ => Ok(Summary { format, bytes: reader.source.offset, has_checksum: checksums.is_some() }),
    }
}

/// Reads the reply of DUMP as a key of the selected database.
///
/// # Errors
/// The payload is malformed, or `emit` asked to stop.
pub fn read_dump(
    key: &[u8],
    deadline_ms: Option<u64>,
    payload: &[u8],
    options: &Options,
    emit: impl FnMut(Event) -> ControlFlow<()>,
) -> Result<(), Error> {
    let (dialect, body) = open_payload(payload).map_err(|_| Error::Payload)?;
    let mut reader = Reader::new(body, dialect, options, emit);
    (reader.database, reader.deadline_ms) = (options.database, deadline_ms);
    reader.payload(Bytes::copy_from_slice(key)).map_err(|error| reader.explain(error))
}

/// Says what a file is that does not start as an RDB file.
fn describe(header: &[u8]) -> &'static str {
    match header {
        [] => "it is empty",
        [0x1f, 0x8b, ..] => "it is compressed with gzip; decompress it first",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed with zstd; decompress it first",
        [0xfd, b'7', b'z', ..] => "it is compressed with xz; decompress it first",
        [b'B', b'Z', b'h', ..] => "it is compressed with bzip2; decompress it first",
        [b'P', b'K', 3, 4, ..] => "it is a zip archive; extract it first",
        [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', b':', ..] | [b'f', b'i', b'l', b'e', b' ', ..] => {
            "it is part of an append-only log; load it into Redis, run SAVE, and import dump.rdb"
        }
        _ if header.len() < 9 => "it is too short",
        _ => "it does not start with REDIS or VALKEY and a version",
    }
}

struct Reader<'a, R, F> {
    source: Source<R>,
    dialect: Dialect,
    options: &'a Options,
    emit: F,
    stopped: bool,
    database: u64,
    /// Slots whose keys are partial copies that another node still owns. Empty, or one flag per slot.
    importing: Vec<bool>,
    /// The key being read, for errors.
    key: Option<Bytes>,
    /// Of the next key.
    deadline_ms: Option<u64>,
    /// Of the next key.
    has_metadata: bool,
}

impl<'a, R: Read, F: FnMut(Event) -> ControlFlow<()>> Reader<'a, R, F> {
    fn new(input: R, dialect: Dialect, options: &'a Options, emit: F) -> Self {
        Reader {
            source: Source::new(input),
            dialect,
            options,
            emit,
            stopped: false,
            database: 0,
            importing: Vec::new(),
            key: None,
            deadline_ms: None,
            has_metadata: false,
        }
    }

    /// Returns the stored and the computed checksum, if the file has one.
    fn file(&mut self, version: Format) -> Result<Option<(u64, u64)>, DumpError> {
        self.source.array::<9>()?;
        loop {
            match self.source.array()? {
                [format::END] => break,
                [opcode] => self.record(opcode)?,
            }
            // Only a value can be skipped for its size.
            if self.source.oversized.get().is_some() {
                return Err(DumpError::Value);
            }
        }
        if !version.has_footer() {
            // Otherwise damage to the version number would turn the checksum off.
            return if self.source.array::<1>().is_ok() { Err(DumpError::Value) } else { Ok(None) };
        }
        let computed = self.source.checksum();
        let stored = u64::from_le_bytes(self.source.array()?);
        Ok((stored != 0).then_some((stored, computed)))
    }

    fn payload(&mut self, key: Bytes) -> Result<(), DumpError> {
        let [mut number] = self.source.array()?;
        if number == format::KEY_METADATA && !self.dialect.valkey {
            self.record(number)?;
            [number] = self.source.array()?;
        }
        self.key = Some(key.clone());
        self.check_type(number)?;
        self.value(number, key)
    }

    fn record(&mut self, opcode: u8) -> Result<(), DumpError> {
        let (from, valkey) = (&mut self.source, self.dialect.valkey);
        match opcode {
            format::SELECT => self.database = from.number()?,
            format::DEADLINE_MS => self.deadline_ms = deadline(i64::from_le_bytes(from.array()?)),
            format::DEADLINE_S => {
                self.deadline_ms = deadline(i64::from(i32::from_le_bytes(from.array()?)) * 1000)
            }
            // Hints for sizing tables and for eviction.
            format::RESIZE => _ = (from.number()?, from.number()?),
            format::SLOT_INFO => _ = (from.number()?, from.number()?, from.number()?),
            format::IDLE => _ = from.number()?,
            format::FREQUENCY => _ = from.array::<1>()?,
            format::AUX => {
                let event = Event::Aux { name: from.string()?.into(), value: from.string()?.into() };
                self.send(event)?;
            }
            format::FUNCTION => {
                let source = from.string()?;
                self.send(Event::Function(source.into()))?;
            }
            format::MODULE_AUX => {
                let reason = skip::module(from)?;
                self.skipped(None, reason)?;
            }
            format::VALKEY_SLOT_IMPORT if valkey => self.slot_import()?,
            format::KEY_METADATA => {
                skip::key_metadata(from)?;
                self.has_metadata = true;
            }
            format::HASH_TEMPLATE if !valkey => {
                let id = from.number()?;
                let names = (0..from.number()?).map(|_| from.string()).collect::<Result<_, _>>()?;
                if self.dialect.templates.insert(id, names).is_some() {
                    return Err(DumpError::Value);
                }
            }
            number => {
                self.check_type(number)?;
                let key = Bytes::from(self.source.string()?);
                self.key = Some(key.clone());
                self.value(number, key)?;
                self.key = None;
            }
        }
        Ok(())
    }

    /// The name of the job, and ranges of slots.
    fn slot_import(&mut self) -> Result<(), DumpError> {
        self.source.string()?;
        self.importing.resize(SLOT_COUNT as usize, false);
        for _ in 0..self.source.number()? {
            let (first, last) = (self.source.number()? as usize, self.source.number()? as usize);
            self.importing.get_mut(first..=last).ok_or(DumpError::Value)?.fill(true);
        }
        Ok(())
    }

    fn check_type(&self, number: u8) -> Result<(), DumpError> {
        let known = Kind::of(number).is_some() || skip::is_skippable(number);
        if known && !(self.dialect.valkey && number > HASH_ENDING_RC) {
            Ok(())
        } else {
            Err(DumpError::Type(number))
        }
    }

    fn value(&mut self, number: u8, key: Bytes) -> Result<(), DumpError> {
        let (deadline_ms, has_metadata) = (self.deadline_ms.take(), std::mem::take(&mut self.has_metadata));
        let Options { database, more_databases, .. } = self.options;
        let excluded = if self.database != *database && !more_databases.contains(&self.database) {
            Some(Reason::OtherDatabase)
        } else {
            let partial = !self.importing.is_empty() && self.importing[usize::from(key_slot(&key).0)];
            partial.then_some(Reason::Unsupported("a partial copy from an unfinished slot migration"))
        };
        let reason = match (Kind::of(number), excluded) {
            (None, excluded) => {
                let reason = skip::value(number, &mut self.source)?;
                excluded.or(Some(reason))
            }
            (Some(_), Some(reason)) => {
                decode(number, &self.dialect, &mut self.source, &mut skip::Discard)?;
                Some(reason)
            }
            (Some(kind), None) => {
                let oversized = self.source.oversized.clone();
                let mut emit = |event| send(&mut self.emit, &mut self.stopped, event);
                let info = KeyInfo { database: self.database, key: key.clone(), kind, deadline_ms };
                let mut fragmenter = Fragmenter::new(info, self.options, &oversized, &mut emit);
                fragmenter.notes.extend(has_metadata.then_some(Note::ModuleMetadata));
                decode(number, &self.dialect, &mut self.source, &mut fragmenter)?;
                fragmenter.finish()?;
                let limit = self.options.element_bytes_max as u64;
                oversized.get().map(|bytes| Reason::TooLarge { bytes, limit })
            }
        };
        self.source.oversized.set(None);
        reason.map_or(Ok(()), |reason| self.skipped(Some(key), reason))
    }

    fn skipped(&mut self, key: Option<Bytes>, reason: Reason) -> Result<(), DumpError> {
        self.send(Event::Skipped(Skipped { database: self.database, key, reason }))
    }

    fn send(&mut self, event: Event) -> Result<(), DumpError> {
        send(&mut self.emit, &mut self.stopped, event)
    }

    fn explain(&mut self, error: DumpError) -> Error {
        let mut place = format!("at byte {}", self.source.offset);
        if let Some(key) = &self.key {
            place += &format!(", in key \"{}\"", key[..key.len().min(KEY_BYTES_SHOWN_MAX)].escape_ascii());
        }
        match (self.source.failure.take(), error) {
            _ if self.stopped => Error::Stopped,
            (Some(cause), _) if cause.kind() == ErrorKind::UnexpectedEof => Error::Truncated { place },
            (Some(cause), _) => Error::Io(cause),
            (None, DumpError::Type(number)) => Error::UnknownType { number, place },
            (None, _) => Error::Damaged { place },
        }
    }
}

fn send(
    emit: &mut impl FnMut(Event) -> ControlFlow<()>,
    stopped: &mut bool,
    event: Event,
) -> Result<(), DumpError> {
    *stopped = emit(event).is_break();
    if *stopped { Err(DumpError::Value) } else { Ok(()) }
}

/// Redis reads -1 as no deadline. Any other time up to 1970 has passed.
fn deadline(ms: i64) -> Option<u64> {
    (ms != -1).then(|| ms.max(1) as u64)
}
