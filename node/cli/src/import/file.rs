//! Reads RDB files into a [`Sink`].
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the CLI reads the operator's files"
)]

use super::append_only::{self, REMEDY};
use super::databases::DatabaseMap;
use super::report::Report;
use crate::terminal::{key_name_in, note, printable};
use crate::transfer::{Sink, Throughput, starts_key};
use anyhow::{Result, anyhow, bail, ensure};
use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufReader, Read, Seek};
use std::ops::ControlFlow;
use std::path::Path;
use std::time::SystemTime;
use tokio::sync::mpsc;
use weir_rdb::{Event, Options, Summary};
use weir_stream::SLOT_COUNT;

const BUFFER_BYTES: usize = 256 << 10;
/// The reader hands over its events in batches of this weight, and stays at most two batches ahead.
const BATCH_WEIGHT: usize = 1 << 20;
const EVENT_WEIGHT: usize = 256;
/// `redis-cli --rdb -` leaves the delimiter of a diskless transfer at the end.
const DELIMITER_BYTES: usize = 40;

/// The files of one import. They stay open, so a server that saves again in the meantime does not change them.
pub(super) struct Files {
    files: Vec<RdbFile>,
}

/// Parses a file into events.
pub(super) type Reader =
    fn(&mut BufReader<&File>, &Options, &mut dyn FnMut(Event) -> ControlFlow<()>) -> Result<Summary>;

/// A temporary copy of a running server.
pub(super) struct Download {
    pub(super) name: String,
    pub(super) file: File,
    pub(super) reader: Reader,
}

struct RdbFile {
    reader: Reader,
    name: String,
    file: File,
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Files {
    pub(super) fn open(paths: &[impl AsRef<Path>]) -> Result<Files> {
        let files = paths.iter().map(|path| RdbFile::open(path.as_ref())).collect::<Result<_>>()?;
        Ok(Files { files })
    }

    pub(super) fn downloaded(downloads: Vec<Download>) -> Result<Files> {
        let files = downloads.into_iter().map(RdbFile::new).collect::<io::Result<_>>()?;
        Ok(Files { files })
    }

    /// Records every event in `report`, and pushes the keys that have not expired into `sink`.
    pub(super) async fn feed(
        &self,
        verb: &'static str,
        databases: &DatabaseMap,
        report: &mut Report,
        sink: &mut impl Sink,
    ) -> Result<()> {
        let (mut meter, options) = (self.meter(verb), databases.reader_options());
        for file in &self.files {
            let mut destination = None;
            let take = async |event: Event| {
                report.record(&event, databases)?;
                match event {
                    Event::Key(info) => {
                        destination =
                            databases.destination(info.database).filter(|_| !report.has_expired(&info));
                    }
                    Event::Fragment(fragment) if let Some(database) = destination => {
                        sink.push(fragment.in_database(database)).await?;
                    }
                    _ => {}
                }
                Ok(())
            };
            let summary = file.read(&options, &mut meter, take).await?;
            report.end_file(&file.name, summary);
        }
        Ok(())
    }

    /// Fails if two files have the same key. The primaries of a cluster share no slot, so they need no second look.
    pub(super) async fn ensure_disjoint(&self, databases: &DatabaseMap, report: &Report) -> Result<()> {
        let mut files_by_slot = vec![0usize; usize::from(SLOT_COUNT)];
        for slots in report.slots_by_file() {
            slots.iter().for_each(|slot| files_by_slot[usize::from(slot.0)] += 1);
        }
        if files_by_slot.iter().all(|files| *files < 2) {
            return Ok(());
        }
        let (hashers, mut seen) = ([RandomState::new(), RandomState::new()], HashMap::new());
        let (mut meter, options) = (self.meter("comparing the files"), databases.reader_options());
        for file in &self.files {
            let take = async |event: Event| {
                if let Event::Key(info) = event
                    && !report.has_expired(&info)
                    && let Some(database) = databases.destination(info.database)
                    && files_by_slot[usize::from(database.slot_of(&info.key).0)] > 1
                    && let Some(other) =
                        seen.insert(hashers.each_ref().map(|h| h.hash_one((database, &info.key))), &file.name)
                {
                    bail!(
                        "nothing was changed: {other} and {} both have the key {}; pass one file per primary, \
                         or import them one by one with --replace",
                        file.name,
                        key_name_in(database, &info.key)
                    );
                }
                Ok(())
            };
            file.read(&options, &mut meter, take).await?;
        }
        Ok(())
    }

    fn meter(&self, verb: &'static str) -> Throughput {
        Throughput::new(verb, Some(self.files.iter().map(|file| file.bytes).sum()))
    }
}

impl RdbFile {
    fn open(path: &Path) -> Result<RdbFile> {
        let path = path.to_str().and_then(|text| text.strip_prefix("file://")).map_or(path, Path::new);
        // A URL may hold a password, so it is not repeated.
        ensure!(
            !path.to_string_lossy().contains("://"),
            "cannot import from this kind of URL: download the RDB file, and pass its path"
        );
        let name = printable(path.as_os_str().as_encoded_bytes());
        let failed = |error: io::Error| anyhow!("cannot read {name}: {error}");
        let has_port = name.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        ensure!(
            !has_port || path.exists(),
            "there is no file {}: to import from a running server, pass redis://HOST:PORT",
            crate::url::redact(&name)
        );
        // Opening a pipe would wait for its writer.
        let kind = path.metadata().map_err(failed)?.file_type();
        ensure!(
            !append_only::is_in(path),
            "{name} is a directory with an append-only log, whose latest writes are in no RDB file: {REMEDY}"
        );
        if append_only::has_later_writes(path) {
            note(&format!("warning: {name} lacks the later writes of its append-only log: {REMEDY}"));
        }
        ensure!(
            !kind.is_dir(),
            "{name} is a directory: pass the RDB file in it, or use `weir backup restore` for a backup of Weir"
        );
        ensure!(
            kind.is_file(),
            "{name} is not a regular file: an import reads its source twice, so save it first"
        );
        let file = File::open(path).map_err(failed)?;
        RdbFile::new(Download { name: name.clone(), file, reader: read_rdb }).map_err(failed)
    }

    fn new(Download { name, file, reader }: Download) -> io::Result<RdbFile> {
        let metadata = file.metadata()?;
        Ok(RdbFile { reader, name, file, bytes: metadata.len(), modified: metadata.modified().ok() })
    }

    /// Parses the file on a thread, and passes its events to `take`.
    async fn read(
        &self,
        options: &Options,
        meter: &mut Throughput,
        mut take: impl AsyncFnMut(Event) -> Result<()>,
    ) -> Result<Summary> {
        let name = &self.name;
        let unchanged = self
            .file
            .metadata()
            .is_ok_and(|now| (now.len(), now.modified().ok()) == (self.bytes, self.modified));
        ensure!(unchanged, "{name} is being modified: run the command again when the file is complete");
        let (file, reader, options) = (self.file.try_clone()?, self.reader, options.clone());
        let (sender, mut batches) = mpsc::channel(2);
        let parser = tokio::task::spawn_blocking(move || parse(&file, reader, &options, &sender));
        let mut done = 0;
        while let Some((events, position)) = batches.recv().await {
            let mut keys = 0;
            for event in events {
                keys += u64::from(matches!(&event, Event::Fragment(fragment) if starts_key(fragment)));
                take(event).await?;
            }
            meter.advance(position - std::mem::replace(&mut done, position), keys);
        }
        parser.await?.map_err(|error| anyhow!("{name}: {error}"))
    }
}

pub(super) fn read_rdb(
    input: &mut BufReader<&File>,
    options: &Options,
    emit: &mut dyn FnMut(Event) -> ControlFlow<()>,
) -> Result<Summary> {
    Ok(weir_rdb::read(input, options, emit)?)
}

/// Sends batches of events, each with the position in the file.
fn parse(
    mut file: &File,
    reader: Reader,
    options: &Options,
    batches: &mpsc::Sender<(Vec<Event>, u64)>,
) -> Result<Summary> {
    file.rewind()?;
    let send = |events| {
        let mut file = file;
        batches.blocking_send((events, file.stream_position().map_err(drop)?)).map_err(drop)
    };
    let mut input = BufReader::with_capacity(BUFFER_BYTES, file);
    let (mut batch, mut weight) = (Vec::new(), 0);
    let summary = reader(&mut input, options, &mut |event| {
        weight += match &event {
            Event::Fragment(fragment) => fragment.weight(),
            Event::Function(bytes) | Event::Aux { value: bytes, .. } => EVENT_WEIGHT + bytes.len(),
            Event::Skipped(skipped) => EVENT_WEIGHT + skipped.key.as_ref().map_or(0, |key| key.len()),
            Event::Key(_) | Event::Note { .. } => EVENT_WEIGHT,
        };
        batch.push(event);
        if weight >= BATCH_WEIGHT {
            weight = 0;
            if send(std::mem::take(&mut batch)).is_err() {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    let mut rest = Vec::new();
    input.take(DELIMITER_BYTES as u64 + 1).read_to_end(&mut rest)?;
    match rest[..] {
        [] => {}
        [b'*' | b'#', ..] => bail!(
            "this is an append-only file with commands after its snapshot: load it into Redis, run SAVE, \
             and import dump.rdb"
        ),
        _ if rest.len() == DELIMITER_BYTES && rest.iter().all(u8::is_ascii_hexdigit) => {}
        _ => bail!(
            "unknown data follows the end of the RDB data at byte {}: copy or save it again",
            summary.bytes
        ),
    }
    send(batch).map_err(|()| weir_rdb::Error::Stopped)?;
    Ok(summary)
}
