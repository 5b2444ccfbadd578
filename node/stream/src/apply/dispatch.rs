//! Maps each command to the method that applies it.

use crate::command::{Command, ReadLimits, Refs, Rules, StreamSettings};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::write::{QueueChange, TakeOptions};
use core::slice;

impl Machine {
    pub(crate) fn dispatch(&mut self, unit: &mut Unit, command: &Command) -> Result<Reply, Refusal> {
        if self.rules < Rules::NEWEST
            && let Some(result) = self.dispatch_superseded(unit, command)
        {
            return result;
        }
        match command {
            Command::WithSettings { settings, command } => {
                self.execute_with_settings(unit, settings, command)
            }
            Command::Xadd(add) => self.xadd(unit, add, Refs::Keep),
            Command::Xdel { key, ids } => self.xdel(unit, key, ids),
            Command::Xtrim { key, trim } => self.xtrim(unit, key, trim, Refs::Keep),
            Command::Xsetid { key, last_id, entries_added, max_deleted_id } => {
                self.xsetid(unit, key, *last_id, *entries_added, *max_deleted_id)
            }
            Command::Xgroup { key, group, change } => self.xgroup(unit, key, group, change),
            Command::Xreadgroup(read) => self.xreadgroup(unit, read, None, ReadLimits::default()),
            Command::Xack { key, group, ids } => self.xack(unit, key, group, ids),
            Command::Xclaim(claim) => self.xclaim(unit, claim),
            Command::Xautoclaim { key, group, consumer, min_idle_ms, start, count, justid } => {
                self.xautoclaim(unit, (key, group, consumer), *min_idle_ms, *start, *count, *justid)
            }
            Command::Del { keys } => self.del(unit, keys),
            Command::Set(set) => self.set(unit, set),
            Command::EditString { key, edit } => self.edit_string(unit, key, edit),
            Command::EditBits { keys, edit } => self.edit_bits(unit, keys, edit),
            Command::EditHyperLogLog { keys, edit } => self.edit_hyperloglog(unit, keys, edit),
            Command::EditHash { key, edit } => {
                self.with_events(unit, slice::from_ref(key), edit, |machine, unit| {
                    machine.edit_hash(unit, key, edit)
                })
            }
            Command::EditSet { keys, edit } => {
                self.with_events(unit, keys, edit, |machine, unit| machine.edit_set(unit, keys, edit))
            }
            Command::EditSortedSet { keys, edit } => {
                self.with_events(unit, keys, edit, |machine, unit| machine.edit_sorted_set(unit, keys, edit))
            }
            Command::EditList { keys, edit } => {
                self.with_events(unit, keys, edit, |machine, unit| machine.edit_list(unit, keys, edit))
            }
            Command::Sort { from, to, sort } => {
                self.with_events(unit, slice::from_ref(to), sort, |machine, unit| {
                    machine.sort_to(unit, from, to, sort)
                })
            }
            Command::SetMany { pairs, only_if_absent } => self.set_many(unit, pairs, *only_if_absent),
            Command::SetManyIf(set) => self.set_many_if(unit, set),
            Command::Copy { from, to, replace } => Ok(self.copy(unit, from, (unit.database, to), *replace)),
            Command::Restore { key, value, ends, replace } => {
                self.restore_value(unit, key, value, *ends, *replace)
            }
            Command::Rename { from, to, only_if_absent } => self.rename(unit, from, to, *only_if_absent),
            Command::Expire { key, when, condition } => self.expire(unit, key, *when, *condition),
            Command::Persist { key } => self.persist(unit, key),
            Command::ExpireDue { .. } | Command::Receipts(_) => Ok(Reply::Ok),
            Command::Exec(ops) => self.transaction(unit, ops),
            Command::ExecWatched { watched, ops } => {
                let untouched = watched.iter().all(|(key, seen)| self.keyspace.version_of(key) == *seen);
                if untouched { self.transaction(unit, ops) } else { Ok(Reply::NilArray) }
            }
            Command::Script { at_ms, seen, ops } => Ok(self.script(unit, *at_ms, &[], seen, ops)),
            Command::SetOwnedSlots { ranges } => self.set_owned_slots(unit, ranges),
            Command::Configure(settings) => {
                self.settings = *settings;
                Ok(Reply::Ok)
            }
            Command::Flush => self.flush(unit),
            Command::TouchConsumer { key, group, consumer } => {
                self.touch_consumer(unit, key, group, consumer);
                Ok(Reply::None)
            }
            Command::Xcfgset { key, duration_s, maxsize } => self.xcfgset(unit, key, *duration_s, *maxsize),
            Command::Retain { key, idmp: (duration_s, maxsize), maxlen, retain_s } => {
                self.xcfgset(unit, key, *duration_s, *maxsize)?;
                Ok(self.retain(unit, key, *maxlen, *retain_s, None))
            }
            Command::RetainBytes { key, idmp: (duration_s, maxsize), maxlen, retain_s, bytes } => {
                self.xcfgset(unit, key, *duration_s, *maxsize)?;
                Ok(self.retain(unit, key, *maxlen, *retain_s, Some(*bytes)))
            }
            Command::ExpireRecords { limit } => Ok(self.expire_records(unit, *limit)),
            Command::Xidmprecord { key, add, id } => self.xidmprecord(unit, key, add, *id),
            Command::WithRefs { refs, command } => {
                let reply = match &**command {
                    Command::Xadd(add) => self.xadd(unit, add, *refs),
                    Command::Xtrim { key, trim } => self.xtrim(unit, key, trim, *refs),
                    other => self.dispatch(unit, other),
                }?;
                // DELREF may have removed pending entries.
                for key in command.keys() {
                    self.update_queue(unit, key, QueueChange::GROUPS);
                }
                Ok(reply)
            }
            Command::Xdelex { key, refs, ids } => self.xdelex(unit, key, *refs, ids),
            Command::Xackdel { key, group, refs, ids } => self.xackdel(unit, key, group, *refs, ids),
            Command::Repack(repack) => Ok(self.repack(repack)),
            Command::Seal(seal) => Ok(self.seal(seal)),
            Command::Xnack(nack) => self.xnack(unit, nack),
            Command::Xtake(take) => self.xtake(unit, take, TakeOptions::default()),
            Command::XtakeWithin { take, suspects, ahead } => self.xtake(
                unit,
                take,
                TakeOptions { suspects: Some(*suspects), ahead: *ahead, ..TakeOptions::default() },
            ),
            Command::XtakeWithRetries { take, suspects, ahead, retries, tasks } => self.xtake(
                unit,
                take,
                TakeOptions {
                    suspects: Some(*suspects),
                    ahead: *ahead,
                    retries: *retries,
                    tasks: tasks.as_deref(),
                },
            ),
            Command::Xsettle(settle) => self.xsettle(unit, settle, &[]),
            Command::XsettleNoting { settle, notes } => self.xsettle(unit, settle, notes),
            Command::XreadgroupWithin { read, claim_min_idle_ms, limits } => {
                self.xreadgroup(unit, read, *claim_min_idle_ms, *limits)
            }
            Command::Transfer(transfer) => {
                // Data of a shard that has switched must never be served under older rules.
                if self.rules < Rules::NEWEST {
                    self.switch_rules(unit, Rules::at_level(command.format().level()));
                }
                self.transfer(unit, transfer)
            }
            Command::InDatabase { database, command } => {
                self.with_database(unit, *database, |machine, unit| machine.execute(unit, command))
            }
            Command::Checked { conditions, command } => self.checked(unit, conditions, command),
            Command::Move { key, database } => Ok(self.move_key(unit, key, *database)),
            Command::CopyTo { from, to, database, replace } => {
                Ok(self.copy(unit, from, (*database, to), *replace))
            }
            Command::SwapDatabases(first, second) => Ok(self.swap_databases(unit, *first, *second)),
            Command::FlushAll => self.flush_all(unit),
            Command::Delivery(command) => self.apply_delivery(unit, command),
        }
    }

    pub(crate) fn execute_with_settings(
        &mut self,
        unit: &mut Unit,
        settings: &StreamSettings,
        command: &Command,
    ) -> Result<Reply, Refusal> {
        let own = self.settings;
        (self.settings, unit.idmp) = (settings.blocks.unwrap_or(own), settings.idmp);
        let result = self.execute(unit, command);
        (self.settings, unit.idmp) = (own, None);
        result
    }
}
