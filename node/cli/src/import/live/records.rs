//! The temporary copy of a source that sends no RDB file. It lets the check and the load see the same data.

use super::spool::{disk_error, temporary_file};
use crate::terminal::key_name;
use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::ops::ControlFlow;
use weir_rdb::{Event, Format, KeyInfo, Kind, Options, Reason, Skipped, Summary};
use weir_stream::transfer::{self, Change, Fragment, Initial};

/// Valkey numbers its own RDB versions from here.
const VALKEY_VERSIONS: u16 = 80;

/// The file is a sequence of these, each after its length.
#[derive(Serialize, Deserialize)]
pub(super) enum Record {
    Aux(String, String),
    Function(Bytes),
    /// The database of the following keys.
    Select(u64),
    OtherDatabase(u64, Bytes),
    Key {
        key: Bytes,
        deadline_ms: Option<u64>,
        payload: Bytes,
        activity: Vec<Activity>,
    },
    /// Encoded fragments of Weir's export.
    Chunk(Bytes),
    End,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Activity {
    pub(super) group: Bytes,
    pub(super) consumer: Bytes,
    pub(super) active_ms: Option<u64>,
}

pub(super) struct Writer(BufWriter<File>);

impl Writer {
    pub(super) fn new() -> Result<Writer> {
        Ok(Writer(BufWriter::new(temporary_file()?)))
    }

    pub(super) fn put(&mut self, record: &Record) -> Result<()> {
        let bytes = postcard::to_vec(record)?;
        self.0
            .write_all(&(bytes.len() as u64).to_le_bytes())
            .and_then(|()| self.0.write_all(&bytes))
            .map_err(disk_error)
    }

    pub(super) fn finish(mut self) -> Result<File> {
        self.put(&Record::End)?;
        self.0.into_inner().map_err(|error| disk_error(error.into_error()))
    }
}

/// Reads the file of a [`Writer`] as [`weir_rdb::read`] reads an RDB file.
pub(super) fn read(
    input: &mut BufReader<&File>,
    options: &Options,
    emit: &mut dyn FnMut(Event) -> ControlFlow<()>,
) -> Result<Summary> {
    let mut summary = Summary { format: Format { valkey: false, version: 9 }, bytes: 0, has_checksum: true };
    let mut options = options.clone();
    loop {
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let mut bytes = vec![0; usize::try_from(u64::from_le_bytes(length))?];
        input.read_exact(&mut bytes)?;
        summary.bytes += bytes.len() as u64;
        let record = postcard::from_bytes(&bytes)?;
        drop(bytes);
        let event = match record {
            Record::End => return Ok(summary),
            Record::Aux(name, value) => Event::Aux { name: name.into(), value: value.into() },
            Record::Function(code) => Event::Function(code),
            Record::Select(database) => {
                options.database = database;
                continue;
            }
            Record::OtherDatabase(database, key) => {
                Event::Skipped(Skipped { database, key: Some(key), reason: Reason::OtherDatabase })
            }
            Record::Chunk(bytes) => {
                let fragments = transfer::decode(&bytes).map_err(anyhow::Error::msg)?;
                let mut events = fragments.into_iter().flat_map(|fragment| events_of(fragment, &options));
                if events.try_for_each(&mut *emit).is_break() {
                    return Err(weir_rdb::Error::Stopped.into());
                }
                continue;
            }
            Record::Key { key, deadline_ms, payload, mut activity } => {
                activity.sort_by(|a, b| (&a.group, &a.consumer).cmp(&(&b.group, &b.consumer)));
                let amended = |event| emit(with_activity(event, &activity));
                weir_rdb::read_dump(&key, deadline_ms, &payload, &options, amended)
                    .map_err(|error| anyhow!("the DUMP of {}: {error}", key_name(&key)))?;
                // A payload ends with its version and a checksum of 8 bytes.
                let footer: &[u8; 10] = payload.last_chunk().context("a DUMP is too short")?;
                let version = u16::from_le_bytes([footer[0], footer[1]]).max(summary.format.version);
                summary.format = Format { valkey: version >= VALKEY_VERSIONS, version };
                continue;
            }
        };
        if emit(event).is_break() {
            return Err(weir_rdb::Error::Stopped.into());
        }
    }
}

/// `activity` is sorted by group and consumer.
fn with_activity(mut event: Event, activity: &[Activity]) -> Event {
    let Event::Fragment(fragment) = &mut event else { return event };
    for change in &mut fragment.changes {
        let Change::Consumers { group, consumers } = change else { continue };
        for consumer in consumers {
            if let Ok(at) =
                activity.binary_search_by(|a| (&a.group, &a.consumer).cmp(&(&*group, &consumer.name)))
            {
                consumer.active_ms = activity[at].active_ms;
            }
        }
    }
    event
}

fn events_of(fragment: Fragment, options: &Options) -> impl Iterator<Item = Event> {
    let (database, key) = (u64::from(fragment.database().number()), fragment.key.clone());
    let wanted = database == options.database || options.more_databases.contains(&database);
    let start = match fragment.changes.first() {
        Some(Change::Create(header, initial)) if wanted => Some(Event::Key(KeyInfo {
            database,
            key,
            kind: kind_of(initial),
            deadline_ms: header.deadline_ms,
        })),
        Some(Change::Create(..)) => {
            Some(Event::Skipped(Skipped { database, key: Some(key), reason: Reason::OtherDatabase }))
        }
        _ => None,
    };
    start.into_iter().chain(wanted.then_some(Event::Fragment(fragment)))
}

fn kind_of(initial: &Initial) -> Kind {
    match initial {
        Initial::String(_) => Kind::String,
        Initial::Stream => Kind::Stream,
        Initial::Hash => Kind::Hash,
        Initial::Set => Kind::Set,
        Initial::SortedSet => Kind::SortedSet,
        Initial::List => Kind::List,
    }
}
