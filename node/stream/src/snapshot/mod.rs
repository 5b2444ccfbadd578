//! The whole state of a shard as bytes and back.
//!
//! # Format
//!
//! The magic `WEIRSHRD`, a version byte, then records: tag (1 byte), varint length, payload. Numbers are
//! varints, strings stand behind their length, an optional number is a byte 0 or 1 and the number. Records
//! come in one order only, so equal states have equal bytes and [`Machine::state_hash`] is a hash of them.
//! Tags are permanent:
//!
//! | tag | record | payload |
//! |---|---|---|
//! | 1 | shard | last stamp, both settings, number of slot ranges, first and last of each, last version of a key |
//! | 2 | string | key, deadline?, value, version |
//! | 3 | stream | key, deadline?, last id, max deleted id, entries added, version, version of all of it, then most entries and seconds if it has bounds, and most bytes if it has that one; its blocks and groups follow |
//! | 4 | block | 1 if open, first id, last id, count, live, the block's buffer (layout in `containers/block.rs`) |
//! | 5 | group | name, last delivered id, entries read?, next consumer number; its consumers and rows follow |
//! | 6 | consumer | name, number, seen, active? |
//! | 7 | rows | number, then id, owner, delivered, deliveries of each |
//! | 8 | end | keys, entries and pending entries of the whole, for a check |
//! | 9 | idempotence | duration in seconds, maximum, ids added, duplicates; before the stream's blocks, if it has any |
//! | 10 | idempotent ids | producer, number, then idempotent id, entry id, time of each; oldest first |
//! | 11 | collection | key, deadline?, version, type (1 hash, 2 set, 3 sorted set, 4 list); its runs follow |
//! | 12 | run | bound, number of items, their bytes (layout in `containers/packed/`) |
//! | 13 | transfers | the state of migrations and loads, in postcard (`machine/transfers.rs`); after the shard record |
//! | 14 | section | as the end record, for the keys so far; the keys of the next staged or frozen slice follow |
//! | 15 | database | its number, if not 0; its keys follow, up to the next such record or the end of the section |
//! | 16 | extent | first id, address of the payload, index (layout in `cold/outline.rs`); in place of cold blocks |
//! | 17 | policy | `PolicyState` in postcard; after its group's record |
//! | 18 | unacked | `UnackedScan` in postcard, if RETAIN-UNACKED is on; after the stream's groups |
//! | 19 | timers | a list of `TimerRecord` in postcard, by token; after record 18 |
//! | 20 | finished | a list of first and last IDs in postcard; after the timers, at least once if the stream has a ledger |
//! | 21 | skipped | likewise; last of the stream's records |
//! | 22 | timed out | a list of IDs and consumer numbers in postcard; after its group's rows |
//! | 23 | flow | a `FlowRecord` in postcard; last of its group's records |
//! | 24 | series | a list of tokens with their `Repeat` in postcard; after the timers |
//! | 25 | standby | the shard's role and feeds, in postcard (`machine/standby.rs`); before the first key. Its staged keys are the last section |
//! | 26 | history | `History` in postcard (`command/history.rs`), unless it is empty; after record 25 |
//!
//! Version 2 has the last two, version 3 pending rows of nobody (owner 4294967295, in the place of the delivery the
//! place in the order of release), version 4 the versions of keys, version 5 collections and
//! versions of whole streams, version 6 places instead of members in large sorted sets. All versions are read.
//! Version 7 adds the records 13 and 14, and is written only for a shard that has moved data (format level 3).
//! Version 8 adds record 15, and is written only for a shard with keys in a database other than 0 (format level 4).
//! Version 9 adds record 16 and the retention by size, and is written only if one of them occurs (format level 5).
//! Version 10 adds the records 17 to 19, likewise (format level 6).
//! Version 11 adds the records 20 to 25. It is written exactly if the shard follows the rules of format level 7.
//! Version 12 is written exactly if the shard follows the rules of format level 8. It adds record 26, and stores only
//! the staged keys that have changed (`transfer/staging.rs`).

mod restore;

pub use restore::{Resolve, Restore, RestoreError};

use crate::base::SlotSet;
use crate::base::varint::{put_str, put_u64};
use crate::cold::{BlockRef, Extent, Scanner, Unreadable};
use crate::command::history::History;
use crate::command::{Key, Rules, TimerRecord};
use crate::containers::{Block, CowMap, Start};
use crate::keyspace::Databases;
use crate::machine::Machine;
use crate::stream::{
    Consumer, EntryStore, FlowPosition, Group, Idempotence, Nack, Producer, Retention, Stream,
};
use crate::values::{Collection, Head, Item, Value};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

const MAGIC: &[u8] = b"WEIRSHRD";
const VERSION: u8 = 6;
const VERSION_TRANSFER: u8 = 7;
const VERSION_DATABASES: u8 = 8;
const VERSION_COLD: u8 = 9;
const VERSION_DELIVERY: u8 = 10;
const VERSION_CORRECTIONS: u8 = 11;
const VERSION_LEVEL_8: u8 = 12;
const VERSION_MIN: u8 = 1;
const ROWS_MAX: usize = 256;
/// Records of one chunk: small keys take a microsecond each, however few bytes they are.
const RECORDS_MAX: usize = 1000;
/// A record of idempotent ids or timers ends after this many bytes.
const IIDS_BYTES: usize = 4096;

const SHARD: u8 = 1;
const STRING: u8 = 2;
const STREAM: u8 = 3;
const BLOCK: u8 = 4;
const GROUP: u8 = 5;
const CONSUMER: u8 = 6;
const ROWS: u8 = 7;
const END: u8 = 8;
const IDEMPOTENCE: u8 = 9;
const IIDS: u8 = 10;
const COLLECTION: u8 = 11;
const RUN: u8 = 12;
const TRANSFERS: u8 = 13;
const SECTION: u8 = 14;
const DATABASE: u8 = 15;
const EXTENT: u8 = 16;
const POLICY: u8 = 17;
const UNACKED: u8 = 18;
const TIMERS: u8 = 19;
const FINISHED: u8 = 20;
const SKIPPED: u8 = 21;
const TIMED_OUT: u8 = 22;
const FLOW: u8 = 23;
const SERIES: u8 = 24;
const STANDBY: u8 = 25;
const HISTORY: u8 = 26;

/// How a snapshot represents stream blocks.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Whole,
    Linked,
    Fingerprint,
}

/// A frozen view of a machine that turns into bytes bit by bit, while the machine goes on.
pub struct Snapshot {
    /// Its keyspace is the section that is being written.
    machine: Machine,
    /// The keyspaces of the sections before it.
    written: Vec<Databases>,
    at: At,
    scratch: Vec<u8>,
    form: Form,
    scanner: Scanner,
    unreadable: bool,
}

/// The record to come. Positions are names, looked up anew, so that nothing borrows between two chunks.
enum At {
    Head,
    Transfers,
    Standby,
    History,
    Key {
        after: Option<Key>,
    },
    Run {
        key: Key,
        after: Option<Bytes>,
    },
    Idempotence {
        key: Key,
    },
    /// Records of the producers behind `after`; of itself from the number on, if one is given.
    Iids {
        key: Key,
        after: Option<Bytes>,
        from: Option<u64>,
    },
    Block {
        key: Key,
        after: Option<EntryId>,
    },
    Group {
        key: Key,
        after: Option<Bytes>,
    },
    Consumer {
        key: Key,
        group: Bytes,
        after: Option<Bytes>,
    },
    Rows {
        key: Key,
        group: Bytes,
        from: EntryId,
    },
    Policy {
        key: Key,
        group: Bytes,
    },
    Timers {
        key: Key,
        after: Option<Bytes>,
    },
    TimedOut {
        key: Key,
        group: Bytes,
        from: EntryId,
    },
    Flow {
        key: Key,
        group: Bytes,
        at: FlowPosition,
    },
    Series {
        key: Key,
        after: Option<Bytes>,
    },
    /// `tag` is that of the finished or of the skipped ranges.
    Ledger {
        key: Key,
        tag: u8,
        from: EntryId,
    },
    /// The next database with keys, if there is one.
    Database,
    End,
    Done,
}

impl Snapshot {
    pub(crate) fn of(machine: Machine) -> Snapshot {
        Snapshot {
            machine,
            written: Vec::new(),
            at: At::Head,
            scratch: Vec::new(),
            form: Form::Whole,
            scanner: Scanner::default(),
            unreadable: false,
        }
    }

    /// Refers to cold blocks by the addresses of their payloads instead of reading them. See [`Restore::linked`].
    pub fn linked(self) -> Snapshot {
        Snapshot { form: Form::Linked, ..self }
    }

    /// Represents each block by its index and hash, to compare replicas without reading their cold blocks. The result
    /// cannot be restored.
    pub fn fingerprint(self) -> Snapshot {
        Snapshot { form: Form::Fingerprint, ..self }
    }

    /// Checks the bytes so far. Call it after the last chunk of a state that may have cold blocks.
    ///
    /// # Errors
    /// A cold block was unreadable, so the snapshot ended early and cannot be restored.
    pub fn check(&self) -> Result<(), Unreadable> {
        if self.unreadable { Err(Unreadable) } else { Ok(()) }
    }

    /// Appends about `budget` bytes to `out`: more by at most one record, which is a block or a string, and less where records
    /// are small. Answers whether more is to come; the last bytes come with `false`.
    pub fn next_chunk(&mut self, budget: usize, out: &mut Vec<u8>) -> bool {
        let full = out.len().saturating_add(budget.max(1));
        for _ in 0..RECORDS_MAX {
            if out.len() >= full || matches!(self.at, At::Done) {
                break;
            }
            self.step(out);
        }
        !matches!(self.at, At::Done)
    }

    fn step(&mut self, out: &mut Vec<u8>) {
        let machine = &self.machine;
        let payload = &mut self.scratch;
        payload.clear();
        let (tag, next) = match core::mem::replace(&mut self.at, At::Done) {
            At::Head => {
                out.extend_from_slice(MAGIC);
                out.push(version_of(machine, self.form));
                put_shard(payload, machine);
                if machine.has_staged(&SlotSet::all()) {
                    Arc::make_mut(&mut self.machine.transfers).staged = self.machine.staged_for_snapshot();
                }
                (Some(SHARD), At::Transfers)
            }
            At::Transfers if machine.transfers.is_unused() => (None, At::Standby),
            At::Transfers => (Some(put_postcard(payload, TRANSFERS, &*machine.transfers)), At::Standby),
            At::Standby => {
                let standby = machine.transfers.standby.as_ref();
                (standby.map(|standby| put_postcard(payload, STANDBY, standby)), At::History)
            }
            At::History => {
                let history = machine.transfers.standby.as_ref().map(|standby| &standby.history);
                let history = history.filter(|history| **history != History::default());
                (history.map(|history| put_postcard(payload, HISTORY, history)), At::Key { after: None })
            }
            At::Key { after } => match machine.keyspace.items_after(after.as_deref()).next() {
                None => (None, At::Database),
                Some(item) => {
                    let Head { key, deadline_ms, version } = item.head();
                    put_str(payload, key);
                    put_option(payload, deadline_ms);
                    let key = Bytes::copy_from_slice(key);
                    if let Some(value) = item.string() {
                        put_str(payload, value);
                        put_u64(payload, version);
                        (Some(STRING), At::Key { after: Some(key) })
                    } else if let Some(stream) = item.stream() {
                        put_stream(payload, &stream.entries);
                        put_u64(payload, version);
                        put_u64(payload, stream.version);
                        if stream.retention != Retention::default() {
                            put_u64(payload, stream.retention.maxlen);
                            put_u64(payload, stream.retention.duration_s.into());
                        }
                        if stream.retention.bytes > 0 {
                            put_u64(payload, stream.retention.bytes);
                        }
                        (Some(STREAM), At::Idempotence { key })
                    } else {
                        put_u64(payload, version);
                        payload.push(item.value().collection().map_or(0, Collection::kind));
                        (Some(COLLECTION), At::Run { key, after: None })
                    }
                }
            },
            At::Run { key, after } => {
                let value = machine.keyspace.get(&key).map(Item::value);
                let value = value.as_ref().and_then(Value::collection);
                match value.and_then(|value| value.run_after(after.as_deref())) {
                    None => (None, At::Key { after: Some(key) }),
                    Some((bound, run)) => {
                        put_str(payload, &bound);
                        put_u64(payload, run.count.into());
                        put_str(payload, run.bytes());
                        (Some(RUN), At::Run { key, after: Some(bound) })
                    }
                }
            }
            At::Idempotence { key } => match find_idempotence(machine, &key) {
                None => (None, At::Block { key, after: None }),
                Some(idempotence) => {
                    put_idempotence(payload, idempotence);
                    (Some(IDEMPOTENCE), At::Iids { key, after: None, from: None })
                }
            },
            At::Iids { key, after, from } => {
                let producer = find_idempotence(machine, &key).and_then(|idempotence| match (&after, from) {
                    (Some(name), Some(_)) => idempotence.producers.iter_from(Start::At(&name[..])).next(),
                    (Some(name), None) => idempotence.producers.iter_from(Start::Beyond(&name[..])).next(),
                    (None, _) => idempotence.producers.first(),
                });
                match producer {
                    None => (None, At::Block { key, after: None }),
                    Some((name, producer)) => {
                        let from = put_iids(payload, name, producer, from.unwrap_or(0));
                        (Some(IIDS), At::Iids { key, after: Some(name.clone()), from })
                    }
                }
            }
            At::Block { key, after } => {
                let entries = machine.keyspace.get(&key).and_then(|item| Some(&item.stream()?.entries));
                match entries.and_then(|entries| block_after(entries, after)) {
                    None => (None, At::Group { key, after: None }),
                    Some((BlockRef::Cold(extent, _), _)) if self.form == Form::Linked => {
                        put_extent(payload, extent);
                        (Some(EXTENT), At::Block { key, after: Some(extent.last) })
                    }
                    Some((block, open)) => {
                        payload.push(u8::from(open));
                        let put = match self.form {
                            Form::Fingerprint => block.put_fingerprint(&mut self.scanner, payload),
                            _ => block
                                .load(&mut |extent| self.scanner.read(extent))
                                .map(|one| put_block(payload, &one)),
                        };
                        self.unreadable = put.is_none();
                        put.map_or((None, At::Done), |()| {
                            (Some(BLOCK), At::Block { key, after: Some(block.first()) })
                        })
                    }
                }
            }
            At::Group { key, after } => {
                let stream = machine.keyspace.get(&key).and_then(Item::stream);
                let start = after.as_ref().map_or(Start::Edge, |after| Start::Beyond(&after[..]));
                match stream.and_then(|stream| stream.groups.iter_from(start).next()) {
                    None if stream.is_none_or(|stream| stream.delivery.is_none()) => {
                        (None, At::Key { after: Some(key) })
                    }
                    None => {
                        let tag = stream
                            .and_then(Stream::unacked)
                            .map(|scan| put_postcard(payload, UNACKED, &scan));
                        (tag, At::Timers { key, after: None })
                    }
                    Some((name, group)) => {
                        put_group(payload, name, group);
                        (Some(GROUP), At::Policy { key, group: name.clone() })
                    }
                }
            }
            At::Policy { key, group } => {
                let state = find_group(machine, &key, &group).and_then(|group| group.policy.as_deref());
                (
                    state.map(|state| put_postcard(payload, POLICY, state)),
                    At::Consumer { key, group, after: None },
                )
            }
            At::Timers { key, after } => {
                let timers = timers_after(machine, &key, after.as_deref());
                match timers.last() {
                    None => (None, At::Series { key, after: None }),
                    Some(last) => {
                        let after = Some(last.token.clone());
                        (Some(put_postcard(payload, TIMERS, &timers)), At::Timers { key, after })
                    }
                }
            }
            At::Consumer { key, group, after } => {
                let start = after.as_ref().map_or(Start::Edge, |after| Start::Beyond(&after[..]));
                match find_group(machine, &key, &group).and_then(|g| g.consumers.iter_from(start).next()) {
                    None => (None, At::Rows { key, group, from: EntryId::MIN }),
                    Some((name, consumer)) => {
                        put_consumer(payload, name, consumer);
                        (Some(CONSUMER), At::Consumer { key, group, after: Some(name.clone()) })
                    }
                }
            }
            At::Rows { key, group, from } => match put_rows(payload, find_group(machine, &key, &group), from)
            {
                None => (None, At::TimedOut { key, group, from: EntryId::MIN }),
                Some(last) => {
                    let next = match last.next() {
                        Some(from) => At::Rows { key, group, from },
                        None => At::TimedOut { key, group, from: EntryId::MIN },
                    };
                    (Some(ROWS), next)
                }
            },
            At::TimedOut { key, group, from } => {
                let rows = find_group(machine, &key, &group).map(|group| &group.timed_out);
                match rows.filter(|rows| !rows.is_empty()).map(|rows| put_by_id(payload, rows, from)) {
                    Some(Some(from)) => (Some(TIMED_OUT), At::TimedOut { key, group, from }),
                    last => (last.map(|_| TIMED_OUT), At::Flow { key, group, at: FlowPosition::State }),
                }
            }
            At::Flow { key, group, at } => {
                match find_group(machine, &key, &group).and_then(|one| one.flow_record(at)) {
                    Some((record, at)) => {
                        (Some(put_postcard(payload, FLOW, &record)), At::Flow { key, group, at })
                    }
                    None => (None, At::Group { key, after: Some(group) }),
                }
            }
            At::Series { key, after } => {
                let timers = machine.keyspace.get(&key).and_then(|item| item.stream()?.timers());
                let series = Vec::from_iter(
                    timers.into_iter().flat_map(|all| all.series(after.as_deref())).take(ROWS_MAX),
                );
                match series.last().map(|(token, _)| token.clone()) {
                    None => (None, At::Ledger { key, tag: FINISHED, from: EntryId::MIN }),
                    after => (Some(put_postcard(payload, SERIES, &series)), At::Series { key, after }),
                }
            }
            At::Ledger { key, tag, from } => {
                let ledger = machine.keyspace.get(&key).and_then(|item| item.stream()?.ledger());
                let set =
                    ledger.map(|ledger| if tag == FINISHED { &ledger.finished } else { &ledger.skipped });
                match set.map(|set| put_by_id(payload, &set.0, from)) {
                    Some(Some(from)) => (Some(tag), At::Ledger { key, tag, from }),
                    Some(None) if tag == FINISHED => {
                        (Some(tag), At::Ledger { key, tag: SKIPPED, from: EntryId::MIN })
                    }
                    last => (last.map(|_| tag), At::Key { after: Some(key) }),
                }
            }
            At::Database => {
                let written = machine.keyspace.selected();
                let next =
                    machine.keyspace.in_use().map(|(database, _)| database).find(|next| *next > written);
                match next {
                    Some(database) => {
                        self.machine.keyspace.select(database);
                        payload.push(database.number());
                        (Some(DATABASE), At::Key { after: None })
                    }
                    None => (None, At::End),
                }
            }
            At::End => {
                let stats = machine.keyspace.total();
                [stats.keys, stats.entries, stats.pending].iter().for_each(|n| put_u64(payload, *n));
                let next = machine.transfers.slices().nth(self.written.len()).cloned();
                match next {
                    Some(slice) => {
                        self.written.push(core::mem::replace(&mut self.machine.keyspace, slice.0));
                        (Some(SECTION), At::Key { after: None })
                    }
                    None => (Some(END), At::Done),
                }
            }
            At::Done => (None, At::Done),
        };
        if let Some(tag) = tag {
            out.push(tag);
            put_str(out, payload);
        }
        self.at = next;
    }

    /// A hash of all bytes that are still to come.
    pub(crate) fn hash(mut self) -> u64 {
        let (mut hash, mut buffer) = (0xcbf2_9ce4_8422_2325u64, Vec::new());
        let mut more = true;
        while more {
            more = self.next_chunk(64 * 1024, &mut buffer);
            let whole = if more { buffer.len() / 8 * 8 } else { buffer.len() };
            for word in buffer[..whole].chunks(8) {
                let mut bytes = [0; 8];
                bytes[..word.len()].copy_from_slice(word);
                hash = (hash.rotate_left(23) ^ u64::from_le_bytes(bytes)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
            buffer.drain(..whole);
        }
        hash ^ (hash >> 32)
    }
}

/// The oldest version that can hold the state.
fn version_of(machine: &Machine, form: Form) -> u8 {
    match machine.rules {
        Rules::Level8 => return VERSION_LEVEL_8,
        Rules::Corrected => return VERSION_CORRECTIONS,
        Rules::Original => {}
    }
    let keyspaces = machine.sections().flat_map(Databases::in_use);
    let mut retains_bytes = false;
    for stream in keyspaces.flat_map(|(_, keys)| keys.items_near_streams()).filter_map(Item::stream) {
        if stream.delivery.as_ref().is_some_and(|delivery| !delivery.is_empty()) {
            return VERSION_DELIVERY;
        }
        retains_bytes |= stream.retention.bytes > 0;
    }
    if form == Form::Linked && machine.stats().cold_bytes > 0 || retains_bytes {
        VERSION_COLD
    } else if machine.keyspace.has_numbered()
        || machine.transfers.slices().any(|slice| slice.0.has_numbered())
    {
        VERSION_DATABASES
    } else if machine.transfers.is_unused() {
        VERSION
    } else {
        VERSION_TRANSFER
    }
}

fn find_group<'a>(machine: &'a Machine, key: &[u8], group: &[u8]) -> Option<&'a Group> {
    machine.keyspace.get(key)?.stream()?.groups.get(group).map(|group| &**group)
}

fn find_idempotence<'a>(machine: &'a Machine, key: &[u8]) -> Option<&'a Idempotence> {
    machine.keyspace.get(key)?.stream()?.idempotence.as_deref()
}

/// The timers of one record.
fn timers_after(machine: &Machine, key: &[u8], after: Option<&[u8]>) -> Vec<TimerRecord> {
    let timers = machine.keyspace.get(key).and_then(|item| item.stream()?.timers());
    let mut bytes = 0;
    let has_room = |timer: &TimerRecord| {
        let before = bytes;
        bytes += timer.bytes();
        before < IIDS_BYTES
    };
    timers.into_iter().flat_map(|timers| timers.records(after)).take_while(has_room).collect()
}

/// Returns `tag`.
fn put_postcard(out: &mut Vec<u8>, tag: u8, value: &impl serde::Serialize) -> u8 {
    encode(out, value);
    tag
}

fn encode(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    *out = postcard::to_extend(value, core::mem::take(out))
        .expect("the state has no value that postcard rejects");
}

/// Writes the pairs of one record. Returns the ID at which the next record starts, if one is needed.
fn put_by_id<V: Clone + serde::Serialize>(
    out: &mut Vec<u8>,
    map: &CowMap<EntryId, V>,
    from: EntryId,
) -> Option<EntryId> {
    let mut pairs = map.iter_from(Start::At(&from));
    encode(out, &pairs.by_ref().take(ROWS_MAX).collect::<Vec<_>>());
    pairs.next().map(|(id, _)| *id)
}

/// The first block that starts above `after`, and whether it is the open one.
fn block_after(entries: &EntryStore, after: Option<EntryId>) -> Option<(BlockRef<'_>, bool)> {
    let block =
        entries.blocks_from(after.unwrap_or(EntryId::MIN)).find(|block| Some(block.first()) > after)?;
    Some((block, entries.open.as_ref().is_some_and(|open| open.first == block.first())))
}

fn put_option(out: &mut Vec<u8>, value: Option<u64>) {
    out.push(u8::from(value.is_some()));
    value.into_iter().for_each(|value| put_u64(out, value));
}

fn put_id(out: &mut Vec<u8>, id: EntryId) {
    put_u64(out, id.ms);
    put_u64(out, id.seq);
}

fn put_shard(out: &mut Vec<u8>, machine: &Machine) {
    put_u64(out, machine.last_stamp_ms);
    put_u64(out, machine.settings.stream_node_max_entries.into());
    put_u64(out, machine.settings.stream_node_max_bytes.into());
    put_u64(out, machine.owned.ranges().len() as u64);
    for range in machine.owned.ranges() {
        put_u64(out, range.first.0.into());
        put_u64(out, range.last.0.into());
    }
    put_u64(out, machine.keyspace.version());
}

fn put_stream(out: &mut Vec<u8>, entries: &EntryStore) {
    put_id(out, entries.last_id);
    put_id(out, entries.max_deleted_id);
    put_u64(out, entries.entries_added);
}

fn put_idempotence(out: &mut Vec<u8>, idempotence: &Idempotence) {
    put_u64(out, idempotence.duration_s.into());
    put_u64(out, idempotence.maxsize.into());
    put_u64(out, idempotence.added);
    put_u64(out, idempotence.duplicates);
}

/// Answers the number of the next record, if this producer has more.
fn put_iids(out: &mut Vec<u8>, name: &[u8], producer: &Producer, from: u64) -> Option<u64> {
    put_str(out, name);
    let mut records = producer.records.iter_from(Start::At(&from)).peekable();
    let (mut rows, mut count) = (Vec::new(), 0);
    while rows.len() < IIDS_BYTES
        && let Some((_, record)) = records.next()
    {
        put_str(&mut rows, &record.iid);
        put_id(&mut rows, record.id);
        put_u64(&mut rows, record.at_ms);
        count += 1;
    }
    put_u64(out, count);
    out.extend_from_slice(&rows);
    records.peek().map(|(number, _)| **number)
}

fn put_extent(out: &mut Vec<u8>, extent: &Extent) {
    let mut address = Vec::new();
    extent.payload().put_address(&mut address);
    put_id(out, extent.first);
    put_str(out, &address);
    put_str(out, extent.index());
}

fn put_block(out: &mut Vec<u8>, block: &Block) {
    put_id(out, block.first);
    put_id(out, block.last);
    put_u64(out, block.count.into());
    put_u64(out, block.live.into());
    put_str(out, &block.bytes);
}

fn put_group(out: &mut Vec<u8>, name: &[u8], group: &Group) {
    put_str(out, name);
    put_id(out, group.last_delivered_id);
    put_option(out, group.entries_read);
    put_u64(out, group.next_number.into());
}

fn put_consumer(out: &mut Vec<u8>, name: &[u8], consumer: &Consumer) {
    put_str(out, name);
    put_u64(out, consumer.number.into());
    put_u64(out, consumer.seen_ms);
    put_option(out, consumer.active_ms);
}

/// Answers the last row's id; `None` without rows.
fn put_rows(out: &mut Vec<u8>, group: Option<&Group>, from: EntryId) -> Option<EntryId> {
    let rows: Vec<(EntryId, Nack)> = group?.pending.iter_from(from).take(ROWS_MAX).collect();
    let (last, _) = *rows.last()?;
    put_u64(out, rows.len() as u64);
    for (id, nack) in rows {
        put_id(out, id);
        put_u64(out, nack.owner.into());
        put_u64(out, nack.delivered_ms);
        put_u64(out, nack.deliveries);
    }
    Some(last)
}

impl Machine {
    /// A frozen view for a self-contained snapshot, which reads the cold blocks. O(1).
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(self.clone())
    }

    /// Builds a machine from the chunks of a snapshot.
    pub fn restore() -> Restore {
        Restore::new()
    }

    /// A hash of the replicated state, equal on replicas that have applied the same index. It walks the whole state.
    pub fn state_hash(&self) -> u64 {
        self.snapshot().hash()
    }
}
