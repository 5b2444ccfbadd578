//! Moves exhausted entries to their group's dead-letter stream.

use crate::command::{AddId, Command, DeliveryCommand, Key, Letter, Refs, Rule, Xadd};
use crate::keyspace::Agenda;
use crate::machine::{Machine, Unit};
use crate::reply::{Entries, Refusal, Reply, int};
use crate::stream::{Group, Place};
use crate::write::QueueChange;
use alloc::{boxed::Box, string::ToString, vec::Vec};
use bytes::Bytes;
use weir_types::{Database, EntryId};

/// The fields that are appended to a dead letter's own fields. The Rust client's `Worker` writes the same
/// ones.
const ORIGIN: [&str; 5] = ["dead-stream", "dead-group", "dead-id", "dead-deliveries", "dead-reason"];
/// The field with the last error text. It precedes [`ORIGIN`], because released readers match the last five fields.
const ERROR: &str = "dead-error";
/// The start of that field if the last attempt had no result. Both texts are part of format level 9.
const LEASE_EXPIRED: &[u8] = b"LeaseExpired: the worker crashed or stalled or lost its connection";
const LAST_REPORTED: &[u8] = b"\nLast reported error: ";
/// The bounds of one log entry. It holds at least one letter.
const LETTERS_MAX: usize = 512;
const BYTES_MAX: usize = 256 << 10;

/// The first exhausted entries of a group.
#[derive(Debug)]
pub struct DueLetters {
    database: Database,
    key: Key,
    group: Bytes,
    target: Key,
    places: Vec<u64>,
}

impl DueLetters {
    /// Keeps only as many letters as add at most `bytes` to the indexes of the dead-letter stream, but at least one.
    #[doc(hidden)]
    pub fn limit_index_growth(&mut self, machine: &Machine, bytes: u64) {
        self.places.truncate(machine.appends_within(self.database, &self.target, bytes));
    }

    /// The command that moves them. `entries` is the reply that came with this value, after [`Reply::fill`].
    pub fn into_command(self, entries: &Entries) -> Command {
        let letters = entries.iter().zip(self.places).map(|(entry, place)| {
            let fields = entry.fields.into_iter().flatten().map(Bytes::copy_from_slice).collect();
            Letter { id: entry.id, place, fields }
        });
        let DueLetters { key, group, target, .. } = self;
        let command = DeliveryCommand::DeadLetter { key, group, target, letters: letters.collect() };
        Command::Delivery(Box::new(command)).in_database(self.database)
    }
}

impl Group {
    fn target(&self) -> Option<&Key> {
        self.policy()?.dead_letter.as_ref()
    }
}

impl Machine {
    /// Whether any group has dead letters to move. They may have to wait for a restore.
    pub fn has_letters(&self) -> bool {
        self.keyspace.in_use().any(|(_, keys)| keys.next_ms(Agenda::Policies) == Some(0))
            && !self.is_read_only()
    }

    /// Whether a restore may still replace the stream or the group's dead-letter stream, which would duplicate or lose
    /// a letter.
    fn letters_await_restore(&self, database: Database, key: &Key, group: &Group) -> bool {
        group.target().into_iter().chain([key]).any(|key| self.transfers.restores(database, key))
    }

    /// The database, stream and name of each group that can move entries to its dead-letter stream.
    pub fn groups_with_letters(&self) -> impl Iterator<Item = (Database, &Key, &Bytes)> {
        self.streams_due_on(Agenda::Policies, 0).flat_map(move |(database, key, stream)| {
            let groups = stream.delivery.iter().flat_map(|delivery| delivery.groups.letters.iter());
            groups.filter_map(move |(name, ())| {
                let waits = self.letters_await_restore(database, key, stream.groups.get(name)?);
                (!waits).then_some((database, key, name))
            })
        })
    }

    /// The next entries to move for a group of the selected database, and a reply with their contents. `None` if
    /// there are none.
    ///
    /// # Errors
    /// Why they cannot be appended now.
    pub fn due_letters(&self, key: &Key, name: &Bytes) -> Result<Option<(DueLetters, Reply)>, &'static str> {
        let Ok((stream, group)) = self.group(key, name) else { return Ok(None) };
        let Some(target) = group.target().filter(|_| group.pending().exhausted() > 0 && self.has_letters())
        else {
            return Ok(None);
        };
        let database = self.keyspace.selected();
        if self.letters_await_restore(database, key, group) {
            return Ok(None);
        }
        if target == key {
            return Err("the stream was renamed to its own dead-letter stream");
        }
        if !self.owns(database.slot_of(target)) {
            return Err("the dead-letter stream is in another shard");
        }
        let existing = self.keyspace.stream(target).map_err(|_| "the dead-letter key is not a stream")?;
        if existing.is_some_and(|existing| existing.entries.last_id == EntryId::MAX) {
            return Err("the dead-letter stream has used the last possible ID");
        }
        let (mut entries, mut places, mut bytes) = (Entries::new(), Vec::new(), 0);
        for (place, id) in group.pending().released_from(Place::FIRST_EXHAUSTED).take(LETTERS_MAX) {
            let entry = group.entry(&stream.entries, id);
            bytes += entry.as_ref().map_or(0, |entry| entry.reply_bytes());
            if bytes > BYTES_MAX && !places.is_empty() {
                break;
            }
            match entry {
                Some(entry) => entries.push_found(&entry),
                None => entries.push_gone(id),
            }
            places.push(place.0);
        }
        let due =
            DueLetters { database, key: key.clone(), group: name.clone(), target: target.clone(), places };
        Ok(Some((due, Reply::Entries(entries))))
    }

    /// Moves `letters` to the stream `target`. An entry leaves the pending list only after it has been
    /// appended there. The bookkeeping runs once, for all letters.
    pub(super) fn dead_letter(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        target: &Key,
        letters: &[Letter],
    ) -> Result<Reply, Refusal> {
        if self.group(key, name)?.1.target() != Some(target) || target == key {
            return Ok(Reply::Int(0));
        }
        let (mut moved, mut failure) = (Vec::new(), None);
        for letter in letters {
            let (stream, group) = self.group(key, name)?;
            let row = group.pending().get(letter.id);
            let Some(row) = row.filter(|row| row.place() == Some(Place(letter.place))) else {
                continue;
            };
            if letter.fields.is_empty() {
                if !group.has_entry(&stream.entries, letter.id) {
                    self.change_group(unit, key, name, |entries, group, _| {
                        (group.withdraw_if_gone(entries, letter.id), QueueChange::NOTHING)
                    });
                }
                continue;
            }
            let (mut fields, mut error) = (own_fields(letter).to_vec(), None);
            if self.rules.has(Rule::JobReceipts) {
                let reported = group.error_of(letter.id);
                let has_expired = self.rules.has(Rule::Suspects)
                    && Place(letter.place).is_suspect()
                    && group.has_issued_receipts();
                error = if has_expired { Some(lease_expired(reported)) } else { reported.cloned() };
                add_error(&mut fields, letter, error.as_ref());
            }
            fields.extend(origin_fields(letter, key, name, row.deliveries));
            let add = Xadd { key: target.clone(), no_mkstream: false, trim: None, id: AddId::Auto, fields };
            if let Err(refusal) = self.xadd(unit, &add, Refs::Keep) {
                failure = Some(refusal);
                break;
            }
            self.change_group(unit, key, name, |_, group, _| {
                group.finish_dead(letter.id, error);
                ((), QueueChange::NOTHING)
            });
            moved.push(letter.id);
        }
        let count = moved.len() as u64;
        self.update_queue(unit, key, QueueChange::finished(moved));
        failure.filter(|_| count == 0).map_or(Ok(int(count)), Err)
    }
}

/// If the entry is already a dead letter, leaves out its origin fields, so that it cannot keep growing in a cycle of
/// dead-letter streams.
fn own_fields(letter: &Letter) -> &[Bytes] {
    match letter.fields.split_last_chunk::<{ 2 * ORIGIN.len() }>() {
        Some((own, last)) if last.iter().step_by(2).eq(ORIGIN.iter()) => own,
        _ => &letter.fields,
    }
}

fn lease_expired(reported: Option<&Bytes>) -> Bytes {
    match reported {
        Some(text) => [LEASE_EXPIRED, LAST_REPORTED, &text[..]].concat().into(),
        None => Bytes::from_static(LEASE_EXPIRED),
    }
}

/// Adds the error text to a letter's [`own_fields`], in place of the text from an earlier dead letter.
fn add_error(own: &mut Vec<Bytes>, letter: &Letter, error: Option<&Bytes>) {
    let ends_with_error = |fields: &[Bytes]| matches!(fields, [.., name, _] if name == ERROR);
    if own.len() < letter.fields.len() && ends_with_error(own) {
        own.truncate(own.len() - 2);
    }
    // A replay strips this field. An empty one protects a field of the job that has the same name.
    if error.is_some() || ends_with_error(own) {
        own.extend([ERROR.into(), error.cloned().unwrap_or_default()]);
    }
}

fn origin_fields(letter: &Letter, key: &Key, group: &Bytes, deliveries: u64) -> impl Iterator<Item = Bytes> {
    let values = [
        key.clone(),
        group.clone(),
        letter.id.to_string().into(),
        deliveries.to_string().into(),
        Place(letter.place).cause().name().into(),
    ];
    ORIGIN.into_iter().zip(values).flat_map(|(name, value)| [name.into(), value])
}
