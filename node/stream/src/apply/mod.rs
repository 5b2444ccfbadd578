//! The write path: applies one committed command.
//!
//! [`Machine::apply_within`] advances the time, checks slot ownership and deletes the command's expired keys. `dispatch`
//! then calls the command's code. Transactions, scripts and loads call [`Machine::execute`] for each command in them.

mod dispatch;
mod exec;
mod guard;
mod key_events;
mod preflight;
mod rehearsal;

use crate::command::{Command, Key, Rule, Stamp, Touch, Visitor};
use crate::machine::{EventClass, Machine, Outcome, Unit};
use crate::reply::{Refusal, Reply, ReplyLimit};
use crate::values::{Collection, Hash};
use crate::write::QueueChange;
use core::ops::ControlFlow;
use weir_types::{Database, Slot};

impl Machine {
    /// Applies one committed command. `want_reply` has no effect on the state: passing `false` only saves the work of
    /// building the reply.
    ///
    /// The command runs at the time of `stamp`, or at the time of the previous command if that is later. Any of its
    /// keys that have expired are deleted first.
    pub fn apply(&mut self, stamp: Stamp, command: &Command, want_reply: bool) -> Outcome {
        self.apply_telling(stamp, command, want_reply, false)
    }

    /// Like [`Machine::apply`]. If `want_events` is set, the effects also include keyspace notifications.
    pub fn apply_telling(
        &mut self,
        stamp: Stamp,
        command: &Command,
        want_reply: bool,
        want_events: bool,
    ) -> Outcome {
        self.apply_within(stamp, command, want_reply.then_some(ReplyLimit::DEFAULT), want_events)
    }

    /// Like [`Machine::apply_telling`], with a limit on the size of the reply. If `limit` is `None`, no reply is
    /// built.
    ///
    /// The limit has no effect on the state. A command whose reply exceeds it is still applied in full, and its reply
    /// is [`Reply::too_large_after_write`].
    pub fn apply_within(
        &mut self,
        stamp: Stamp,
        command: &Command,
        limit: Option<ReplyLimit>,
        want_events: bool,
    ) -> Outcome {
        if !self.has_primary_time() {
            self.last_stamp_ms = self.last_stamp_ms.max(stamp.now_ms).max(command.stamp_floor_ms());
        }
        let in_exec = matches!(
            command,
            Command::Exec(_) | Command::ExecWatched { .. } | Command::Script { .. } | Command::Checked { .. }
        );
        let mut unit = Unit::new(self.time_at(stamp.now_ms), limit, in_exec);
        unit.want_events = want_events;
        let result = match self.foreign_slot(|visit| command.visit(Database::ZERO, visit)) {
            // A command for a slot that the shard does not own is rejected. Background expiry and sealing are the
            // exceptions: they skip the keys whose slot has moved since they were proposed.
            Some(slot) if !matches!(command.inner(), Command::ExpireDue { .. } | Command::Seal(_)) => {
                Err(Refusal::NotOwned(slot))
            }
            _ if self.refuses_as_read_only(command) => Err(Refusal::read_only()),
            _ => {
                // A script is exempt here, because it expires its keys itself, as of the time at which it ran on the
                // leader.
                let is_exempt = command.is_script()
                    && (self.rules.has(Rule::ScriptsCheckBeforeExpiry)
                        || matches!(command, Command::Checked { .. }));
                if !is_exempt {
                    self.expire_due(&mut unit, |visit| command.visit(Database::ZERO, visit));
                }
                self.with_database(&mut unit, command.database(), |machine, unit| {
                    if machine.reply_will_overflow(unit, command.inner()) {
                        unit.meter.exceed();
                    }
                    machine.execute(unit, command.inner())
                })
            }
        };
        let reply = unit.reply(|| match unit.meter.is_exceeded() {
            true => Reply::too_large_after_write(),
            false => result.unwrap_or_else(Reply::Error),
        });
        Outcome { reply, lookups: unit.lookups, effects: unit.finish(self) }
    }

    /// Runs one command in the selected database. The caller has already checked slot ownership and expired the
    /// command's keys.
    pub(crate) fn execute(&mut self, unit: &mut Unit, command: &Command) -> Result<Reply, Refusal> {
        if unit.want_reply {
            unit.lookups += self.source_lookups(self.keyspace.selected(), command);
        }
        let result = match unit.want_events {
            true => self.execute_with_lifecycle(unit, command),
            false => self.dispatch(unit, command),
        };
        debug_assert!(
            !command.keys().filter_map(|key| self.records_at(key)).any(|records| records.has_events()),
            "{command:?} has skipped the bookkeeping of its records"
        );
        result
    }

    /// Removes the expired data of each key that `touches` visits, if the shard owns the key's slot.
    pub(crate) fn expire_due<'a>(
        &mut self,
        unit: &mut Unit,
        touches: impl FnOnce(Visitor<'a, '_>) -> ControlFlow<Slot>,
    ) {
        // A script touches many keys, and usually no deadline has passed.
        if self.next_due_ms().is_none_or(|next_ms| next_ms > unit.now_ms) {
            return;
        }
        let _ = touches(&mut |touch| {
            if let Touch::Key(database, key) = touch
                && self.is_due_in(database, key, unit.now_ms)
                && self.owned.contains(database.slot_of(key))
            {
                self.with_database(unit, database, |machine, unit| machine.remove_due(unit, key));
            }
            ControlFlow::Continue(())
        });
    }

    /// Deletes an expired key, or its expired hash fields or stream entries.
    fn remove_due(&mut self, unit: &mut Unit, key: &Key) {
        let Some(item) = self.keyspace.get(key) else { return };
        if item.is_due(unit.now_ms) {
            let whole = item.deadline_ms().is_some_and(|deadline| deadline <= unit.now_ms);
            self.remove_key(unit, key);
            match whole {
                true => unit.event(EventClass::Expired, "expired", key),
                false => {
                    unit.event(EventClass::Hash, "hexpired", key);
                    unit.event(EventClass::Generic, "del", key);
                }
            }
            return;
        }
        if let Some(stream) = item.stream() {
            let awaits_restore = self.awaits_restore(stream);
            let settings = self.settings;
            let rules = self.rules;
            self.change_queue(unit, key, |stream, unit| {
                (stream.keep_bounds(unit, &settings, rules), QueueChange::NOTHING.with_trim(true))
            });
            if awaits_restore && self.rules.has(Rule::ExpiryKeepsRestoreHold) {
                self.keyspace.mark_as_loaded(key);
            }
            return unit.event(EventClass::Stream, "xtrim", key);
        }
        unit.event(EventClass::Hash, "hexpired", key);
        self.keyspace.change_collection(key, |hash: &mut Hash| hash.remove_due(unit.now_ms));
    }
}
