//! Downloads a server's snapshot, as a replica does in a full synchronization.

use super::server::{Refusal, Server, Wire};
use super::spool::{disk_error, temporary_file};
use crate::transfer::Throughput;
use anyhow::Result;
use bytes::Buf;
use parking_lot::Mutex;
use std::fmt;
use std::fs::File;
use std::io::{BufReader, Seek, Write};
use std::ops::ControlFlow;
use weir_rdb::Event;

/// The length of the random mark around a diskless transfer.
const MARK_BYTES: usize = 40;
const HEADER_BYTES_MAX: usize = 1024;

/// A failure that a new full sync overcomes.
#[derive(Debug)]
pub(super) struct OutOfSync(String);

impl fmt::Display for OutOfSync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for OutOfSync {}

pub(super) fn out_of_sync(cause: impl fmt::Display) -> anyhow::Error {
    OutOfSync(cause.to_string()).into()
}

/// A place in a server's replication stream.
#[derive(Clone)]
pub(super) struct Position {
    pub(super) replication_id: String,
    pub(super) offset: u64,
}

pub(super) struct Snapshot {
    pub(super) file: File,
    pub(super) position: Position,
    /// The replication stream follows on it.
    pub(super) wire: Wire,
}

/// Returns the refusal if the server does not let this user replicate.
pub(super) async fn download(
    server: &Server,
    follow: bool,
    meter: &Mutex<Throughput>,
) -> Result<Result<Snapshot, Refusal>> {
    let mut wire = introduce(server).await?;
    if !follow {
        // The server then buffers no writes for this connection.
        configure(&mut wire, &["REPLCONF", "rdb-only", "1"]).await?;
    }
    let reply: String =
        match wire.call(&["PSYNC", "?", "-1"]).await.map_err(anyhow::Error::downcast::<Refusal>) {
            Ok(reply) => reply,
            Err(Ok(refusal)) if refusal.is_permanent() => return Ok(Err(refusal)),
            Err(Ok(refusal)) => return Err(refusal.into()),
            Err(Err(error)) => return Err(error),
        };
    let position = match reply.split(' ').collect::<Vec<_>>()[..] {
        ["FULLRESYNC", id, offset] if let Ok(offset) = offset.parse() => {
            Position { replication_id: id.to_owned(), offset }
        }
        _ => return Err(wire.unexpected("PSYNC")),
    };
    let file = receive(&mut wire, meter).await?;
    Ok(Ok(Snapshot { file, position, wire }))
}

/// Continues the stream after `position`, whose ID changes if the server was failed over. `None` if it cannot.
pub(super) async fn resume(server: &Server, position: &mut Position) -> Result<Option<Wire>> {
    let mut wire = introduce(server).await?;
    let reply: String =
        wire.call(&["PSYNC", &position.replication_id, &(position.offset + 1).to_string()]).await?;
    let Some(id) = reply.strip_prefix("CONTINUE").map(str::trim) else { return Ok(None) };
    if !id.is_empty() {
        position.replication_id = id.to_owned();
    }
    Ok(Some(wire))
}

/// The database that is selected where the stream starts. A replica passes its primary's stream on without a SELECT.
pub(super) fn selected_database(mut file: &File) -> Result<u64> {
    let mut database = 0;
    file.rewind().map_err(disk_error)?;
    // The full read reports any damage.
    let _ = weir_rdb::read(BufReader::new(file), &weir_rdb::Options::default(), |event| {
        let Event::Aux { name, value } = event else { return ControlFlow::Break(()) };
        if name == "repl-stream-db" {
            database = weir_stream::parse_u64(&value).unwrap_or(0);
        }
        ControlFlow::Continue(())
    });
    Ok(database)
}

async fn introduce(server: &Server) -> Result<Wire> {
    let mut wire = server.connect().await?;
    configure(&mut wire, &["REPLCONF", "capa", "eof", "capa", "psync2"]).await?;
    // Valkey sends its newest RDB format, which hash field deadlines need, only to replicas that name their version.
    if wire.info("server").await?.get("valkey_version").is_some() {
        configure(&mut wire, &["REPLCONF", "version", "9.0.0"]).await?;
    }
    Ok(wire)
}

/// Ignores a refusal: every option is optional, and PSYNC reports a server that cannot replicate.
async fn configure(wire: &mut Wire, command: &[&str]) -> Result<()> {
    wire.call::<()>(command).await.or_else(|error| if error.is::<Refusal>() { Ok(()) } else { Err(error) })
}

/// The snapshot comes after `$LENGTH`, or between `$EOF:MARK` and the mark.
async fn receive(wire: &mut Wire, meter: &Mutex<Throughput>) -> Result<File> {
    let header = loop {
        wire.skip_keep_alives();
        if wire.resp.input.starts_with(b"-") {
            wire.reply::<()>("PSYNC").await?;
        }
        match wire.resp.input.iter().position(|byte| *byte == b'\n') {
            Some(end) => break wire.resp.input.split_to(end + 1),
            None if wire.resp.input.len() > HEADER_BYTES_MAX => return Err(wire.unexpected("PSYNC")),
            None => wire.fill().await?,
        }
    };
    let header = header.trim_ascii_end();
    let mark = header.strip_prefix(b"$EOF:").filter(|mark| mark.len() == MARK_BYTES);
    let length = header.strip_prefix(b"$").and_then(|digits| weir_stream::parse_u64(digits).ok());
    let mut left = mark.map_or(length, |_| Some(u64::MAX)).ok_or_else(|| wire.unexpected("PSYNC"))?;
    let mut file = temporary_file()?;
    loop {
        // Nothing follows the mark until the replica acknowledges the snapshot.
        let count = match mark {
            Some(_) => wire.resp.input.len().saturating_sub(MARK_BYTES),
            None => left.min(wire.resp.input.len() as u64) as usize,
        };
        file.write_all(&wire.resp.input[..count]).map_err(disk_error)?;
        wire.resp.input.advance(count);
        left -= count as u64;
        meter.lock().advance(count as u64, 0);
        if mark.is_some_and(|mark| wire.resp.input == mark) {
            wire.resp.input.clear();
            return Ok(file);
        }
        if left == 0 {
            return Ok(file);
        }
        wire.fill().await?;
    }
}
