//! The leader's part in admission, which puts each entry into a group's index. It reads the entries that apply cannot
//! read, and logs their placements.

use crate::command::{Command, DeliveryCommand, Key, Placement};
use crate::keyspace::Agenda;
use crate::leader::IndexAllowance;
use crate::machine::{Machine, Unit};
use crate::reply::{Entries, Reply};
use crate::stream::{Fields, KEY_BYTES, ROW_BYTES};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use weir_types::{Database, EntryId};

/// The most entries that one command admits.
const ENTRIES_MAX: usize = 2048;
/// The most bytes of entries that a round reads, unless it has to keep up with producers. At least one entry is always
/// read.
const BYTES_MAX: usize = 2 << 20;
/// The limits of one round of admission. While producers append quickly, a round reads entries for several
/// commands.
const ROUND_COMMANDS_MAX: u64 = 128;
const ROUND_BYTES_MAX: usize = 32 << 20;
/// A round for a group with a filter reads up to this many times the entries that its allowance covers, because those
/// that do not match take no memory.
const FILTER_READ_FACTOR: u64 = 128;

/// The state that sizes a group's next round of admission from the rate of appends.
///
/// A round waits in the same queue as the appends, so rounds of a fixed size could fall further and further
/// behind.
#[derive(Debug, Default)]
pub struct AdmissionPace {
    entries_added: Option<u64>,
}

impl AdmissionPace {
    /// The number of entries that were appended since the last round.
    fn next_round(&mut self, entries_added: u64) -> u64 {
        entries_added.saturating_sub(self.entries_added.replace(entries_added).unwrap_or(entries_added))
    }
}

/// The next entries of a group whose placements must be logged.
#[derive(Debug)]
pub struct DueAdmission {
    database: Database,
    key: Key,
    group: Bytes,
    fields: Fields,
    epoch: u64,
    is_level7: bool,
    /// Whether the entries that the filter rejects stay out of the index. Those that it already tracks do not.
    skips_rejected: bool,
    allowance: IndexAllowance,
}

impl DueAdmission {
    /// The commands that admit them, in order, as far as the group's allowance goes. `entries` is the reply that came
    /// with this value, after [`Reply::fill`].
    pub fn into_commands(self, entries: &Entries) -> Vec<Command> {
        let DueAdmission { database, key, group, fields, epoch, is_level7, skips_rejected, allowance } = self;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for entry in entries.iter() {
            let placed = fields.place(entry.fields.into_iter().flatten()).copied();
            if placed.matches || !skips_rejected {
                if bytes > 0 && bytes + placed.index_bytes() > allowance.bytes {
                    break;
                }
                bytes += placed.index_bytes();
            }
            rows.push((entry.id, placed));
        }
        let (mut rows, mut commands, catches_up) =
            (rows.into_iter().peekable(), Vec::new(), allowance.catches_up);
        while rows.peek().is_some() {
            let (key, group, some) = (key.clone(), group.clone(), rows.by_ref().take(ENTRIES_MAX));
            let admit = match is_level7 {
                true => DeliveryCommand::Admit {
                    key,
                    group,
                    epoch,
                    keys: some.map(|(id, placed)| (id, placed.key)).collect(),
                },
                false => DeliveryCommand::Index { key, group, epoch, entries: some.collect(), catches_up },
            };
            commands.push(Command::Delivery(Box::new(admit)).in_database(database));
        }
        commands
    }
}

impl Machine {
    /// Whether any group has entries whose fields the leader must read.
    pub fn needs_admission(&self) -> bool {
        self.keyspace.in_use().any(|(_, keys)| keys.next_ms(Agenda::Admissions).is_some())
            && !self.is_read_only()
    }

    /// Returns the database, stream and name of each group that has entries to admit.
    pub fn groups_to_admit(&self) -> impl Iterator<Item = (Database, &Key, &Bytes)> {
        self.streams_on(Agenda::Admissions).filter(|(.., stream)| !self.awaits_restore(stream)).flat_map(
            |(database, key, stream)| {
                let groups =
                    stream.index_groups().filter(|(_, group)| group.needs_admission(&stream.entries));
                groups.map(move |(name, _)| (database, key, name))
            },
        )
    }

    /// Returns the next entries to admit for a group of the selected database, and a reply with their
    /// contents.
    ///
    /// # Errors
    /// The node is out of memory or disk space (`is_full`), and the group already has enough queued entries
    /// to keep its consumers busy.
    pub fn due_admission(
        &self,
        key: &Key,
        name: &Bytes,
        is_full: bool,
        pace: &mut AdmissionPace,
    ) -> Result<Option<(DueAdmission, Reply)>, &'static str> {
        self.due_admission_within((key, name), IndexAllowance::UNLIMITED, is_full, pace)
    }

    /// As [`Machine::due_admission`], for a round that adds no more than `allowance` to the index.
    ///
    /// # Errors
    /// As for [`Machine::due_admission`].
    #[doc(hidden)]
    pub fn due_admission_within(
        &self,
        (key, name): (&Key, &Bytes),
        allowance: IndexAllowance,
        is_full: bool,
        pace: &mut AdmissionPace,
    ) -> Result<Option<(DueAdmission, Reply)>, &'static str> {
        let Ok((stream, group)) = self.group(key, name) else { return Ok(None) };
        let Some(flow) = group.index() else { return Ok(None) };
        if is_full && !flow.has_unknown_keys() && group.queued() >= 8 * ENTRIES_MAX as u64 {
            return Err("the data exceeds maxmemory, or the disk is full");
        }
        let appended = if is_full { 0 } else { pace.next_round(stream.entries.entries_added) };
        let commands = (1 + appended / (ENTRIES_MAX as u64 / 2)).min(ROUND_COMMANDS_MAX);
        let skips_rejected = group.has_filter() && !flow.has_unknown_keys();
        let affordable = (allowance.bytes / (ROW_BYTES + if flow.is_keyed() { KEY_BYTES } else { 0 })).max(1);
        let readable = affordable.saturating_mul(if skips_rejected { FILTER_READ_FACTOR } else { 1 });
        let limit = readable.min(commands * ENTRIES_MAX as u64) as usize;
        // However large the entries are, a round covers twice as many as were appended since the last one.
        let is_complete = |count: usize, bytes: usize| {
            bytes >= if (count as u64) / 2 < appended { ROUND_BYTES_MAX } else { BYTES_MAX }
        };
        let mut ids = group.unadmitted(&stream.entries, limit).into_iter().peekable();
        let (mut entries, mut bytes) = (Entries::new(), 0);
        while let Some(&first) = ids.peek().filter(|_| !is_complete(entries.len(), bytes)) {
            // Most of the IDs are consecutive, and walking the stream is much cheaper than looking up each
            // one.
            stream.entries.walk(first, EntryId::MAX, |entry| {
                if is_complete(entries.len(), bytes) || ids.next_if_eq(&entry.id()).is_none() {
                    return ControlFlow::Break(());
                }
                bytes += entry.reply_bytes();
                entries.push_found(&entry);
                ControlFlow::Continue(())
            });
            ids.next_if_eq(&first).into_iter().for_each(|gone| entries.push_gone(gone));
        }
        entries.read_ahead(&stream.entries);
        let (database, epoch) = (self.keyspace.selected(), flow.state.epoch);
        let due = DueAdmission {
            database,
            key: key.clone(),
            group: name.clone(),
            fields: flow.fields(),
            epoch,
            is_level7: flow.is_level7(),
            skips_rejected,
            allowance: IndexAllowance { catches_up: allowance.catches_up && !is_full, ..allowance },
        };
        Ok((!entries.is_empty()).then_some((due, Reply::Entries(entries))))
    }

    pub(super) fn admit(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        epoch: u64,
        placed: &[(EntryId, Placement)],
        catches_up: bool,
    ) -> Reply {
        self.change_group(key, name, |entries, group| {
            if group.flow.as_ref().is_some_and(|flow| flow.state.epoch == epoch) {
                group.admit(entries, placed, unit.now_ms);
                if catches_up {
                    group.admit_open_block(entries, unit.now_ms);
                }
            }
        });
        self.settle_groups(unit, key, &[]);
        Reply::Ok
    }
}
