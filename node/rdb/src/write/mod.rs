//! Writes whole keys as an RDB file.
//!
//! A value's type and counts precede its elements, so each key is spooled until the next one starts.

mod hash;
mod loss;
mod output;
mod spool;
mod stream;

pub use loss::{Loss, Losses};

use crate::format::{self, Format};
use bytes::Bytes;
use hash::Hash;
use output::{Output, malformed};
use spool::{Section, Spool};
use std::io::{self, Write};
use std::path::Path;
use stream::Stream;
use weir_stream::Database;
use weir_stream::dump::types::{LIST, SET, SORTED_SET, STRING};
use weir_stream::dump::{put_number, put_string, put_time_ms};
use weir_stream::transfer::{Change, Fragment, Initial};

/// Writes a file in memory that does not grow with the number or size of keys.
///
/// After an error, the output is incomplete and the writer must be dropped.
pub struct Writer<W> {
    output: Output<W>,
    format: Format,
    now_ms: u64,
    spool: Spool,
    /// The database that the output has selected.
    database: Database,
    key: Option<Key>,
    written: Written,
}

/// What a complete file holds.
#[derive(Debug, Default)]
pub struct Written {
    /// Its size.
    pub bytes: u64,
    /// The number of keys.
    pub keys: u64,
    /// The number of function libraries.
    pub functions: u64,
    /// What its version could not carry.
    pub losses: Losses,
}

struct Key {
    name: Bytes,
    deadline_ms: Option<u64>,
    value: Value,
}

enum Value {
    String(Bytes),
    List,
    Set,
    SortedSet,
    Hash(Hash),
    Stream(Box<Stream>),
}

impl<W: Write> Writer<W> {
    /// Starts a file. A large key passes through a temporary file in `spool_directory`. Keys and fields that have
    /// expired at `now_ms` are left out.
    ///
    /// # Errors
    /// `sink` failed.
    pub fn new(sink: W, format: Format, now_ms: u64, spool_directory: &Path) -> io::Result<Writer<W>> {
        let mut output = Output::new(sink);
        output.put(|out| {
            out.extend_from_slice(format.header().as_bytes());
            for (name, value) in
                [("weir-ver", env!("CARGO_PKG_VERSION")), ("ctime", &(now_ms / 1000).to_string())]
            {
                out.push(format::AUX);
                put_string(out, name.as_bytes());
                put_string(out, value.as_bytes());
            }
            out.push(format::SELECT);
            put_number(out, 0);
        })?;
        let spool = Spool::new(spool_directory.to_owned());
        Ok(Writer {
            output,
            format,
            now_ms,
            spool,
            database: Database::ZERO,
            key: None,
            written: Written::default(),
        })
    }

    /// Adds a function library.
    ///
    /// # Errors
    /// The sink failed.
    pub fn function(&mut self, name: &[u8], source: &[u8]) -> io::Result<()> {
        if self.format.version < 10 {
            self.written.losses.add(Loss::Functions, name);
            return Ok(());
        }
        self.written.functions += 1;
        self.output.put(|out| {
            out.push(format::FUNCTION);
            put_string(out, source);
        })
    }

    /// Adds a fragment. A key's fragments must be consecutive and start with `Change::Create`, and no key, member or
    /// field may come twice. Databases may come in any order, and repeatedly.
    ///
    /// # Errors
    /// The sink or the spool failed, or the fragment does not continue a whole key.
    pub fn push(&mut self, fragment: &Fragment) -> io::Result<()> {
        for change in &fragment.changes {
            match change {
                Change::Create(header, initial) => {
                    self.end_key()?;
                    self.select(fragment.database())?;
                    let value = match initial {
                        Initial::String(string) => Value::String(string.clone()),
                        Initial::List => Value::List,
                        Initial::Set => Value::Set,
                        Initial::SortedSet => Value::SortedSet,
                        Initial::Hash => Value::Hash(Hash::default()),
                        Initial::Stream => Value::Stream(Box::new(Stream::new(self.format))),
                    };
                    self.key =
                        Some(Key { name: fragment.key.clone(), deadline_ms: header.deadline_ms, value });
                }
                Change::Database(_) => {}
                _ => self.add(&fragment.key, change)?,
            }
        }
        Ok(())
    }

    /// Ends the file and flushes the sink.
    ///
    /// # Errors
    /// The sink or the spool failed.
    pub fn finish(mut self) -> io::Result<Written> {
        self.end_key()?;
        self.output.put(|out| out.push(format::END))?;
        Ok(Written { bytes: self.output.finish()?, ..self.written })
    }

    fn select(&mut self, database: Database) -> io::Result<()> {
        if std::mem::replace(&mut self.database, database) == database {
            return Ok(());
        }
        self.output.put(|out| {
            out.push(format::SELECT);
            put_number(out, database.number().into());
        })
    }

    fn add(&mut self, name: &Bytes, change: &Change) -> io::Result<()> {
        let key = self.key.as_mut().filter(|key| key.name == name);
        let key = key.ok_or_else(|| malformed("a key was not created"))?;
        let spool = &mut self.spool;
        let mut strings = |strings: &[Bytes]| {
            strings.iter().try_for_each(|string| spool.push(Section::Items, |out| put_string(out, string)))
        };
        match (&mut key.value, change) {
            (Value::List, Change::Elements(items)) | (Value::Set, Change::Members(items)) => strings(items),
            (Value::List, Change::ListRun(run)) => {
                strings(&run.elements().ok_or_else(|| malformed("a list is damaged"))?)
            }
            (Value::SortedSet, Change::Scores(scores)) => scores.iter().try_for_each(|(member, score)| {
                spool.push(Section::Items, |out| {
                    put_string(out, member);
                    out.extend_from_slice(&score.to_le_bytes());
                })
            }),
            (Value::Hash(hash), Change::Fields(fields)) => {
                let mut live = fields.iter().filter(|field| !has_passed(field.deadline_ms, self.now_ms));
                live.try_for_each(|field| hash.add(field, spool))
            }
            (Value::Stream(stream), change) => stream.add(change, spool),
            _ => Err(malformed("a change does not add to its key")),
        }
    }

    fn end_key(&mut self) -> io::Result<()> {
        let Some(mut key) = self.key.take() else { return Ok(()) };
        let is_empty = !matches!(key.value, Value::String(_) | Value::Stream(_))
            && self.spool.count(Section::Items) == 0;
        if !is_empty && !has_passed(key.deadline_ms, self.now_ms) {
            if let Value::Stream(stream) = &mut key.value {
                stream.flatten(&mut self.spool)?;
            }
            self.write_key(&key)?;
            self.written.keys += 1;
        }
        self.spool.clear();
        Ok(())
    }

    fn write_key(&mut self, key: &Key) -> io::Result<()> {
        let Writer { output, format, spool, written, .. } = self;
        output.put(|out| {
            if key.deadline_ms.is_some() {
                out.push(format::DEADLINE_MS);
                put_time_ms(out, key.deadline_ms);
            }
            out.push(match &key.value {
                Value::String(_) => STRING,
                Value::List => LIST,
                Value::Set => SET,
                Value::SortedSet => SORTED_SET,
                Value::Hash(hash) => hash.number(*format),
                Value::Stream(stream) => stream.form.number(),
            });
            put_string(out, &key.name);
        })?;
        match &key.value {
            Value::String(string) => output.put(|out| put_string(out, string)),
            Value::List | Value::Set | Value::SortedSet => output.section(spool, Section::Items),
            Value::Hash(hash) => {
                hash.loss(*format).into_iter().for_each(|loss| written.losses.add(loss, &key.name));
                hash.write(*format, spool, output)
            }
            Value::Stream(stream) => {
                stream.losses().for_each(|loss| written.losses.add(loss, &key.name));
                stream.write(spool, output)
            }
        }
    }
}

fn has_passed(deadline_ms: Option<u64>, now_ms: u64) -> bool {
    deadline_ms.is_some_and(|deadline_ms| deadline_ms < now_ms)
}
