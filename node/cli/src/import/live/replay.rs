//! Decodes one server's replication stream into batches of writes.

use super::feed::Feed;
use super::parts::{self, ATOMIC_ARGS_MAX, ATOMIC_BYTES_MAX};
use super::rewrite::{Router, describe, is, rewrite};
use super::sync::out_of_sync;
use crate::import::Request;
use crate::transfer::Write;
use anyhow::{Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use weir_resp::{Decoder, Limits};
use weir_stream::Database;

/// The bounds of a command that is held in memory. A new full sync carries the effect of a larger one.
const COMMAND_ARGS_MAX: usize = 16 << 20;
const COMMAND_BYTES_MAX: usize = 1 << 30;
/// The most consumer groups whose `entries-read` is corrected at the end.
const GROUPS_MAX: usize = 100_000;

/// What one round applies.
#[derive(Default)]
pub(super) struct Batch {
    /// By lane.
    pub(super) writes: Vec<Vec<Write>>,
    /// FUNCTION commands that are safe to repeat.
    pub(super) functions: Vec<Vec<Bytes>>,
    /// The servers that were flushed after their writes, each with the destination, or `None` for all databases.
    pub(super) flushes: Vec<(Arc<Feed>, Option<Database>)>,
}

#[derive(Default, Serialize)]
pub(super) struct Counts {
    pub(super) commands: u64,
    /// The full syncs after the first.
    pub(super) resyncs: u64,
    /// Those that expiry cannot have caused.
    #[serde(skip)]
    pub(super) client_writes: u64,
    /// Commands that were not applied, by reason.
    pub(super) left_behind: BTreeMap<&'static str, u64>,
}

pub(super) struct Replay {
    pub(super) feed: Arc<Feed>,
    decoder: Decoder,
    input: BytesMut,
    /// The offset of the end of `input`.
    taken: u64,
    /// The offset up to which commands have been put into batches.
    pub(super) batched: u64,
    selected: u64,
    in_transaction: bool,
    /// The writes after `batched`, and the number of their arguments.
    held: (Vec<(usize, Write)>, usize),
    /// The rest of a large command, of which each batch gets one part.
    parts: VecDeque<Vec<Bytes>>,
    /// The last delivered IDs that XCLAIM has set, by source database, key and group. Before 7.2, Redis replicates no
    /// `entries-read` then.
    pub(super) cursors: BTreeMap<(u64, Vec<u8>, Vec<u8>), Vec<u8>>,
}

impl Replay {
    pub(super) fn new(feed: Arc<Feed>, selected: u64) -> Replay {
        let limits =
            Limits { args_max: COMMAND_ARGS_MAX, frame_bytes_max: COMMAND_BYTES_MAX, ..Limits::default() };
        let (decoder, offset) = (Decoder::new(limits), feed.applied());
        let (input, held, parts, cursors) = Default::default();
        Replay {
            feed,
            decoder,
            input,
            taken: offset,
            batched: offset,
            selected,
            in_transaction: false,
            held,
            parts,
            cursors,
        }
    }

    /// Adds the complete commands and transactions in the next `bytes_max` bytes to `batch`. A flush or a part of a
    /// large command ends the batch. Returns whether there may be more.
    pub(super) fn read(
        &mut self,
        bytes_max: usize,
        request: &Request,
        lane_of: Router,
        batch: &mut Batch,
        counts: &mut Counts,
    ) -> Result<bool> {
        // Bytes that an earlier batch left are used up first, so that `input` stays bounded.
        if self.decode(request, lane_of, batch, counts)? {
            return Ok(true);
        }
        let count = self.feed.take(&mut self.input, bytes_max)?;
        self.taken += count as u64;
        Ok(self.decode(request, lane_of, batch, counts)? || count > 0)
    }

    /// Returns whether the batch has to end before `input` does.
    fn decode(
        &mut self,
        request: &Request,
        lane_of: Router,
        batch: &mut Batch,
        counts: &mut Counts,
    ) -> Result<bool> {
        let flushes = batch.flushes.len();
        loop {
            let is_part = !self.parts.is_empty();
            let Some(args) = self.next_command()? else { return Ok(false) };
            if !is_part && parts::is_too_large(&args) {
                self.parts = parts::divide(args)?;
                continue;
            }
            let offset = self.taken - self.input.len() as u64;
            if let Some((database, args)) = self.interpret(args, request, lane_of, batch, counts)? {
                counts.commands += u64::from(self.parts.is_empty());
                counts.client_writes +=
                    u64::from(!["DEL", "UNLINK", "HDEL"].iter().any(|name| is(&args[0], name)));
                self.track_cursor(&args);
                self.held.1 += args.len();
                rewrite(database, args, self.feed.time_of(offset), lane_of, &mut self.held.0)?;
            }
            let too_large = self.held.1 > ATOMIC_ARGS_MAX || offset - self.batched > ATOMIC_BYTES_MAX as u64;
            let ends_batch = is_part || too_large || batch.flushes.len() > flushes;
            if !self.in_transaction || ends_batch {
                self.held.0.drain(..).for_each(|(lane, write)| batch.writes[lane].push(write));
                self.held.1 = 0;
                if self.parts.is_empty() {
                    self.batched = offset;
                }
            }
            if ends_batch {
                return Ok(true);
            }
        }
    }

    fn next_command(&mut self) -> Result<Option<Vec<Bytes>>> {
        if let Some(part) = self.parts.pop_front() {
            return Ok(Some(part));
        }
        let decoded = self.decoder.next(&mut self.input);
        decoded.map_err(|error| out_of_sync(format!("cannot read the replication stream: {error}")))
    }

    /// Returns the command and its destination, if it writes keys of an imported database.
    fn interpret(
        &mut self,
        mut args: Vec<Bytes>,
        request: &Request,
        lane_of: Router,
        batch: &mut Batch,
        counts: &mut Counts,
    ) -> Result<Option<(Database, Vec<Bytes>)>> {
        let number = |arg: &Bytes| weir_stream::parse_u64(arg).ok();
        let here = request.databases.destination(self.selected);
        let mut leave = |reason| *counts.left_behind.entry(reason).or_default() += 1;
        match (&args[0].to_ascii_uppercase()[..], &args[1..]) {
            // GETACK needs no action: every applied offset is acknowledged at once.
            (b"PING" | b"REPLCONF" | b"SCRIPT", _) => return Ok(None),
            (name @ (b"MULTI" | b"EXEC"), _) => {
                self.in_transaction = name == b"MULTI";
                return Ok(None);
            }
            (b"SELECT", [database]) if let Some(database) = number(database) => {
                self.selected = database;
                return Ok(None);
            }
            (b"PUBLISH" | b"SPUBLISH", _) => {
                leave("Pub/Sub messages");
                return Ok(None);
            }
            (b"FUNCTION", _) if request.no_functions => {
                leave("changes of function libraries");
                return Ok(None);
            }
            (b"FUNCTION", rest) => {
                batch.functions.push(repeatable_function(rest)?);
                return Ok(None);
            }
            (b"EVAL" | b"EVALSHA", _) => {
                bail!("the source replicates scripts: set its lua-replicate-commands to yes")
            }
            (b"RESTORE-ASKING" | b"TRIMSLOTS" | b"CLUSTER", _) => {
                return Err(out_of_sync("the source is moving slots"));
            }
            (name @ (b"FLUSHALL" | b"FLUSHDB"), _) if here.is_some() || name == b"FLUSHALL" => {
                batch.flushes.push((self.feed.clone(), here.filter(|_| name == b"FLUSHDB")));
                counts.commands += 1;
                counts.client_writes += 1;
                return Ok(None);
            }
            (b"FLUSHDB", _) => return Ok(None),
            (b"SWAPDB", [first, second]) if let Some(swapped) = number(first).zip(number(second)) => {
                if [swapped.0, swapped.1].iter().any(|one| request.databases.destination(*one).is_some()) {
                    return Err(out_of_sync("the source swapped an imported database with another"));
                }
                return left_behind(request, swapped.0, &mut leave).map(|()| None);
            }
            _ => {}
        }
        if let Some(at) = target_database_position(&args)
            && let Some(target) = number(&args[at])
        {
            let Some(there) = request.databases.destination(target) else {
                left_behind(request, target, &mut leave)?;
                let removes = here.filter(|_| is(&args[0], "MOVE"));
                return Ok(removes.map(|here| (here, vec!["DEL".into(), args[1].clone()])));
            };
            let Some(here) = here else {
                return Err(out_of_sync(format!(
                    "{} takes a key from a database that is not imported",
                    describe(&args)
                )));
            };
            let new_key = &args[if is(&args[0], "MOVE") { 1 } else { 2 }];
            ensure!(
                lane_of(here, &args[1]) == lane_of(there, new_key),
                "cannot apply {}: its source and destination are in different shards; stop such commands during the \
                 import",
                describe(&args)
            );
            args[at] = there.to_string().into();
            if there == here {
                args.drain(at - 1..=at);
            }
        }
        match here {
            Some(here) => Ok(Some((here, args))),
            None => left_behind(request, self.selected, &mut leave).map(|()| None),
        }
    }

    fn track_cursor(&mut self, args: &[Bytes]) {
        match args {
            [name, key, group, .., option, id] if is(name, "XCLAIM") && is(option, "LASTID") => {
                let group = (self.selected, key.to_vec(), group.to_vec());
                if self.cursors.len() < GROUPS_MAX || self.cursors.contains_key(&group) {
                    self.cursors.insert(group, id.to_vec());
                }
            }
            [name, action, key, group, ..] if is(name, "XGROUP") && is(action, "DESTROY") => {
                self.cursors.remove(&(self.selected, key.to_vec(), group.to_vec()));
            }
            [name, action, key, group, ..] if is(name, "XGROUP") && is(action, "SETID") => {
                self.cursors.remove(&(self.selected, key.to_vec(), group.to_vec()));
            }
            _ => {}
        }
    }
}

/// The position of the argument that names the destination database of MOVE or COPY.
pub(super) fn target_database_position(args: &[Bytes]) -> Option<usize> {
    match args {
        [name, _, _] if is(name, "MOVE") => Some(2),
        [name, _, _, options @ .., _] if is(name, "COPY") => {
            options.iter().position(|option| is(option, "DB")).map(|at| at + 4)
        }
        _ => None,
    }
}

fn left_behind(request: &Request, database: u64, leave: &mut impl FnMut(&'static str)) -> Result<()> {
    ensure!(
        request.skip_unsupported,
        "the source wrote to database {database}, which has no destination: {}. Pass --skip-unsupported to leave such writes behind",
        request.databases.explain(database)
    );
    leave("writes to other databases");
    Ok(())
}

/// Every primary of a cluster sends its own copy of a change, and a request may be retried.
fn repeatable_function(args: &[Bytes]) -> Result<Vec<Bytes>> {
    let command =
        |words: &[&[u8]]| [&b"FUNCTION"[..]].iter().chain(words).map(|w| Bytes::copy_from_slice(w)).collect();
    Ok(match args {
        [action, .., code] if is(action, "LOAD") => command(&[b"LOAD", b"REPLACE", code]),
        [action, name] if is(action, "DELETE") => command(&[b"DELETE", name]),
        [action, payload, policy @ ..]
            if is(action, "RESTORE") && !policy.iter().any(|arg| is(arg, "FLUSH")) =>
        {
            command(&[b"RESTORE", payload, b"REPLACE"])
        }
        _ => return Err(out_of_sync("the source flushed its function libraries")),
    })
}
