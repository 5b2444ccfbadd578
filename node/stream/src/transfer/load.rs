//! The steps of a restore or an import: numbered, so that a client can repeat them safely after a failover.

use super::{discard, refused};
use crate::command::{Command, Following, Key, LoadStep, Rule};
use crate::keyspace::Keyspace;
use crate::machine::transfers::{Load, Pause, Slice};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, ReplyLimit, ReplyMeter, int};
use crate::values::{Item, Value};
use alloc::string::{String, ToString};
use alloc::{format, sync::Arc, vec::Vec};
use core::mem::replace;
use weir_types::Database;

/// The leader ends a load after this long without a step.
pub const LOAD_IDLE_MS_MAX: u64 = 60_000;
/// The most loads that a shard has at once.
pub const LOADS_MAX: usize = 64;
/// The most errors that one `Run` step reports.
const ERRORS_MAX: usize = 16;
/// The most bytes of a key that an error shows.
const KEY_SHOWN_MAX: usize = 128;

/// A load that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoadState {
    /// Its ID.
    pub id: u64,
    /// The sequence number of its next step.
    pub next: u64,
    /// The keys that it has staged and not merged.
    pub staged_keys: u64,
}

impl Machine {
    /// Returns the imports that follow a source. `None` stands for an import from before format level 7,
    /// which pauses expiry in all databases.
    pub fn followed(&self) -> impl Iterator<Item = Option<&Following>> {
        self.transfers.loads.values().filter_map(|load| match &load.pause {
            Pause::Nowhere | Pause::Streams(_) => None,
            Pause::Everywhere => Some(None),
            Pause::In(following) => Some(Some(following)),
        })
    }

    /// The loads of this shard.
    pub fn loads(&self) -> impl Iterator<Item = LoadState> + '_ {
        let loads = self.transfers.loads.iter();
        loads.map(|(id, load)| LoadState { id: *id, next: load.next, staged_keys: load.keys.stats().keys })
    }

    pub(super) fn end_load(&mut self, unit: &mut Unit, id: u64) -> Reply {
        let transfers = self.transfers_mut();
        if let Some(load) = transfers.loads.remove(&id) {
            discard(unit, load.keys);
        }
        transfers.ended_loads.push(id);
        transfers.ended_loads.drain(..transfers.ended_loads.len().saturating_sub(LOADS_MAX));
        Reply::Ok
    }

    /// The loads whose clients have gone, for [`Transfer::EndLoad`](crate::transfer::Transfer::EndLoad).
    pub fn idle_loads(&self, now_ms: u64) -> Vec<u64> {
        let idle = |load: &Load| now_ms.saturating_sub(load.active_ms) > LOAD_IDLE_MS_MAX;
        self.transfers.loads.iter().filter(|(_, load)| idle(load)).map(|(id, _)| *id).collect()
    }

    pub(super) fn load(
        &mut self,
        unit: &mut Unit,
        id: u64,
        sequence: u64,
        step: &LoadStep,
    ) -> Result<Reply, Refusal> {
        let opens = matches!(step, LoadStep::Open { .. } | LoadStep::OpenFor(_) | LoadStep::Follow(_));
        let mut load = match self.transfers.loads.get(&id) {
            Some(load) => load.clone(),
            None if opens && self.is_migrating() => {
                return Err(refused(
                    "slots are being migrated: try again when `weir status` shows no migration",
                ));
            }
            None if opens && self.transfers.loads.len() >= LOADS_MAX => {
                return Err(refused("too many restores and imports are running: try again in a minute"));
            }
            None if opens && !self.transfers.ended_loads.contains(&id) => Load::default(),
            None => {
                return Err(refused(
                    "the restore or import has ended, or stalled for a minute: run the command again",
                ));
            }
        };
        if sequence > load.next {
            return Err(refused("an earlier step of the load is missing"));
        }
        if sequence == load.next {
            match step {
                LoadStep::OpenFor(streams) if self.rules.has(Rule::LoadsNameStreams) => {
                    load.pause = Pause::Streams(streams.clone())
                }
                LoadStep::Open { pause_expiry: false } | LoadStep::OpenFor(_) => load.pause = Pause::Nowhere,
                LoadStep::Open { pause_expiry: true } => {
                    load.pause = self.admit_pause(Pause::Everywhere, None)?
                }
                LoadStep::Follow(following) => {
                    load.pause = self.admit_pause(Pause::In(following.clone()), Some(id))?
                }
                LoadStep::Stage(fragments) => load.keys.apply(fragments).map_err(refused)?,
                LoadStep::Merge { replace } => {
                    self.merge(unit, &core::mem::take(&mut load.keys), *replace)?
                }
                LoadStep::Run(commands) => {
                    let errors = self.run(unit, commands)?;
                    if !errors.is_empty() {
                        load.errors = (sequence, errors);
                    }
                }
            }
            load.next += 1;
        }
        let reply = match step {
            LoadStep::Open { .. } | LoadStep::OpenFor(_) | LoadStep::Follow(_) => self.owned.to_reply(),
            LoadStep::Stage(_) | LoadStep::Merge { .. } => Reply::Ok,
            LoadStep::Run(_) => {
                let errors = load.errors.1.iter().filter(|_| load.errors.0 == sequence);
                let row = |(at, text): &(u32, String)| [int((*at).into()), Reply::Bulk(text.clone().into())];
                Reply::Array(errors.flat_map(row).collect())
            }
        };
        load.active_ms = unit.now_ms;
        if let Some(before) = self.transfers_mut().loads.insert(id, load) {
            discard(unit, before.keys);
        }
        Ok(reply)
    }

    /// Returns `pause`, unless it conflicts with a load other than `except`.
    fn admit_pause(&self, pause: Pause, except: Option<u64>) -> Result<Pause, Refusal> {
        let mut others = self.transfers.loads.iter().filter(|(id, _)| Some(**id) != except);
        match others.any(|(_, other)| pause.conflicts_with(&other.pause)) {
            true => Err(refused(
                "another import is following a source: stop it, or wait a minute if it was killed",
            )),
            false => Ok(pause),
        }
    }

    fn merge(&mut self, unit: &mut Unit, staged: &Slice, replace: bool) -> Result<(), Refusal> {
        for (database, keys) in staged.0.in_use() {
            let served = self.in_database(database);
            keys.items_after(None).try_for_each(|item| served.may_merge(item.key(), unit.now_ms, replace))?;
        }
        for (database, keys) in staged.0.in_use() {
            self.with_database(unit, database, |machine, unit| machine.merge_keys(unit, keys));
        }
        Ok(())
    }

    fn may_merge(&self, key: &[u8], now_ms: u64, replace: bool) -> Result<(), Refusal> {
        let database = self.keyspace.selected();
        let slot = database.slot_of(key);
        if !self.owned.contains(slot) {
            return Err(Refusal::NotOwned(slot));
        }
        if !replace && self.keyspace.get(key).is_some() && !self.is_due(key, now_ms) {
            let shown = key[..key.len().min(KEY_SHOWN_MAX)].escape_ascii();
            let place =
                if database == Database::ZERO { String::new() } else { format!(" in database {database}") };
            return Err(Refusal::Text(format!("BUSYKEY the key \"{shown}\" already exists{place}")));
        }
        Ok(())
    }

    fn merge_keys(&mut self, unit: &mut Unit, staged: &Keyspace) {
        for item in staged.items_after(None) {
            let (key, mut value) = (Key::copy_from_slice(item.key()), item.value());
            match &mut value {
                Value::Stream(stream) => {
                    let stream = Arc::make_mut(stream);
                    let entries = &mut stream.entries;
                    if let Some(old) = self.keyspace.get(&key).and_then(Item::stream) {
                        entries.last_id = entries.last_id.max(old.entries.last_id);
                    }
                    entries.entries_added = entries.entries_added.clamp(entries.len, i64::MAX as u64);
                    // Reset the version, because one from another shard could hide later changes from a
                    // script's conflict check.
                    stream.version = 0;
                    if self.rules.has(Rule::ClampDeduplicationTimes) {
                        stream.clamp_records(unit.now_ms);
                    }
                }
                Value::List(list) => Arc::make_mut(list).elements.settle(),
                _ => {}
            }
            if value.collection().is_some_and(|collection| collection.len() == 0) {
                self.delete_key(unit, &key);
                continue;
            }
            if value.is_awaited() {
                unit.wake(&key);
            }
            if let Some(old) = self.keyspace.put(&key, value, item.deadline_ms()) {
                unit.removed(&key, old);
            }
            unit.event(EventClass::Generic, "restore", &key);
        }
    }

    fn run(
        &mut self,
        unit: &mut Unit,
        commands: &[(Option<u64>, Command)],
    ) -> Result<Vec<(u32, String)>, Refusal> {
        if let Some(slot) = self
            .foreign_slot(|visit| commands.iter().try_for_each(|(_, one)| one.visit(Database::ZERO, visit)))
        {
            return Err(Refusal::NotOwned(slot));
        }
        if !commands.iter().all(|(_, command)| is_plain_write(command)) {
            return Err(refused("a load can run only plain writes"));
        }
        // The errors are stored in the replicated state, so all replicas must use the same reply settings,
        // whether they lead or not.
        let (now_ms, want_reply) = (unit.now_ms, replace(&mut unit.want_reply, false));
        let meter = unit.meter.clone();
        unit.in_exec = true;
        let mut errors = Vec::new();
        for (at, (at_ms, command)) in (0..).zip(commands) {
            (unit.now_ms, unit.meter) = (at_ms.unwrap_or(now_ms), ReplyMeter::new(ReplyLimit::strict(0)));
            self.expire_due(unit, |visit| command.visit(Database::ZERO, visit));
            if let Err(refusal) = self.execute(unit, command)
                && errors.len() < ERRORS_MAX
            {
                errors.push((at, refusal.to_string()));
            }
        }
        (unit.now_ms, unit.want_reply, unit.meter) = (now_ms, want_reply, meter);
        Ok(errors)
    }
}

fn is_plain_write(command: &Command) -> bool {
    match command {
        Command::WithRefs { command, .. }
        | Command::WithSettings { command, .. }
        | Command::InDatabase { command, .. } => is_plain_write(command),
        Command::Exec(_) | Command::ExecWatched { .. } | Command::Script { .. } | Command::Checked { .. } => {
            false
        }
        Command::Flush | Command::FlushAll | Command::SwapDatabases(..) => true,
        command => command.keys().next().is_some(),
    }
}
