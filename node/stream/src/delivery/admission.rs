//! The leader's part in admission, which puts each entry into a group's index. It reads the entries that apply cannot
//! read, and logs their placements.

use super::deferral::RecallOrder;
use crate::command::{Command, DeferralStep, DeliveryCommand, Key, Placement};
use crate::keyspace::Agenda;
use crate::leader::{Deferral, IndexAllowance};
use crate::machine::{Machine, Unit};
use crate::reply::{Entries, Reply};
use crate::stream::{DeferredLanes, EntryStore, Fields, Flow, KEY_BYTES, ROW_BYTES};
use crate::write::QueueChange;
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use weir_types::{Database, EntryId};

/// The most entries that one command admits.
pub(super) const ENTRIES_MAX: usize = 2048;
/// The most bytes of entries that a round reads, unless it has to keep up with producers. At least one entry is always
/// read.
pub(super) const BYTES_MAX: usize = 2 << 20;
/// The limits of one round of admission. While producers append quickly, a round reads entries for several
/// commands.
const ROUND_COMMANDS_MAX: u64 = 128;
const ROUND_BYTES_MAX: usize = 32 << 20;
/// A round reads up to this many times the entries that its allowance covers, if some may stay out of the index because
/// they are filtered out or deferred.
const READ_FACTOR: u64 = 128;

/// The state that sizes a group's next round of admission from the rate of appends.
///
/// A round waits in the same queue as the appends, so rounds of a fixed size could fall further and further
/// behind.
#[derive(Debug, Default)]
pub struct AdmissionPace {
    entries_added: Option<u64>,
    recalls: RecallOrder,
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
    deferred: DeferredLanes,
    allowance: IndexAllowance,
    /// What the round does instead of admission. A recall does not have its entries yet.
    step: Option<DeferralStep>,
}

impl DueAdmission {
    /// The commands that admit them, in order, as far as the group's allowance goes. `entries` is the reply that came
    /// with this value, after [`Reply::fill`].
    pub fn into_commands(self, entries: &Entries) -> Vec<Command> {
        let placed = entries
            .iter()
            .map(|entry| (entry.id, self.fields.place(entry.fields.into_iter().flatten()).copied()));
        let rows = if self.step.is_some() { placed.collect() } else { self.affordable(placed) };
        let DueAdmission { database, key, group, epoch, is_level7, allowance, step, .. } = self;
        if let Some(mut step) = step {
            if let DeferralStep::Recall { entries, .. } = &mut step {
                *entries = rows;
            }
            let deferral = DeliveryCommand::Deferral { key, group, epoch, step };
            return vec![Command::Delivery(Box::new(deferral)).in_database(database)];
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

    /// The first of `entries`, as far as the allowance goes.
    fn affordable(&self, entries: impl Iterator<Item = (EntryId, Placement)>) -> Vec<(EntryId, Placement)> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (id, placed) in entries {
            if (placed.matches || !self.skips_rejected) && !self.deferred.contains(&placed) {
                if bytes > 0 && bytes + placed.index_bytes() > self.allowance.bytes {
                    break;
                }
                bytes += placed.index_bytes();
            }
            rows.push((id, placed));
        }
        rows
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
        self.streams_on(Agenda::Admissions)
            .filter(|(database, key, stream)| !self.is_held_by_restore(*database, key, stream))
            .flat_map(|(database, key, stream)| {
                let groups = stream.index_groups().filter(|(_, group)| {
                    group.index().is_some_and(Flow::needs_fields) || group.needs_admission(&stream.entries)
                });
                groups.map(move |(name, _)| (database, key, name))
            })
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
        let has_enough = is_full
            && !flow.has_unknown_keys()
            && group.has_ready_keys()
            && flow.stats().queued >= 8 * ENTRIES_MAX as u64;
        let may_admit = allowance.bytes > 0 && !has_enough && group.needs_admission(&stream.entries);
        let step = match allowance.deferral {
            Deferral::None => None,
            Deferral::Evict { depth } => Some(DeferralStep::Evict { depth }),
            Deferral::HashUsage => Some(DeferralStep::HashUsage),
            Deferral::Recall { depth } => pace.recalls.next(flow, depth, may_admit),
        };
        let skips_rejected = group.has_filter() && !flow.has_unknown_keys();
        let entries = match step {
            Some(DeferralStep::Recall { from, .. }) => {
                let entries = read(&stream.entries, flow.recallable_from(from).take(ENTRIES_MAX), 0);
                pace.recalls.stopped_at(flow.recallable_from(from).nth(entries.len()));
                entries
            }
            Some(_) => Entries::new(),
            None if has_enough => return Err("the data exceeds maxmemory, or the disk is full"),
            None => {
                let appended = if is_full { 0 } else { pace.next_round(stream.entries.entries_added) };
                let commands = (1 + appended / (ENTRIES_MAX as u64 / 2)).min(ROUND_COMMANDS_MAX);
                let affordable =
                    (allowance.bytes / (ROW_BYTES + if flow.is_keyed() { KEY_BYTES } else { 0 })).max(1);
                let factor = if skips_rejected || flow.deferred() > 0 { READ_FACTOR } else { 1 };
                let limit = affordable.saturating_mul(factor).min(commands * ENTRIES_MAX as u64) as usize;
                read(&stream.entries, group.unadmitted(&stream.entries, limit).into_iter(), appended)
            }
        };
        let due = DueAdmission {
            database: self.keyspace.selected(),
            key: key.clone(),
            group: name.clone(),
            fields: flow.fields(),
            epoch: flow.state.epoch,
            is_level7: flow.is_level7(),
            skips_rejected,
            deferred: flow.deferred_lanes(),
            allowance: IndexAllowance { catches_up: allowance.catches_up && !is_full, ..allowance },
            step,
        };
        Ok((due.step.is_some() || !entries.is_empty()).then_some((due, Reply::Entries(entries))))
    }

    pub(super) fn admit(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        epoch: u64,
        placed: &[(EntryId, Placement)],
        catches_up: bool,
    ) -> Reply {
        self.change_queue(unit, key, |stream, unit| {
            stream.change_group(name, |entries, group| {
                if group.flow().is_some_and(|flow| flow.state.epoch == epoch) {
                    group.admit(entries, placed, unit.now_ms);
                    if catches_up {
                        group.admit_open_block(entries, unit.now_ms);
                    }
                }
            });
            ((), QueueChange::GROUPS)
        });
        Reply::Ok
    }
}

/// Finds the entries with these ascending IDs, up to the size of a round. However large they are, a round covers twice as
/// many as were `appended` since the last one.
pub(super) fn read(store: &EntryStore, ids: impl Iterator<Item = EntryId>, appended: u64) -> Entries {
    let is_complete = |count: usize, bytes: usize| {
        bytes >= if (count as u64) / 2 < appended { ROUND_BYTES_MAX } else { BYTES_MAX }
    };
    let (mut ids, mut entries, mut bytes) = (ids.peekable(), Entries::new(), 0);
    while let Some(&first) = ids.peek().filter(|_| !is_complete(entries.len(), bytes)) {
        // Most of the IDs are consecutive, and walking the stream is much cheaper than looking up each one.
        store.walk(first, EntryId::MAX, |entry| {
            if is_complete(entries.len(), bytes) || ids.next_if_eq(&entry.id()).is_none() {
                return ControlFlow::Break(());
            }
            bytes += entry.reply_bytes();
            entries.push_found(&entry);
            ControlFlow::Continue(())
        });
        ids.next_if_eq(&first).into_iter().for_each(|gone| entries.push_gone(gone));
    }
    entries.read_ahead(store);
    entries
}
