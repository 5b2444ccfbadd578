//! Commands that select a database or involve several: checked scripts and transactions, MOVE and SWAPDB.

use crate::machine::Machine;
use crate::scope::Touch;
use crate::unit::Unit;
use crate::{Command, Condition, Database, Effect, EventClass, Key, Refusal, Reply};
use core::mem::replace;

impl Machine {
    /// Runs `work` with `database` selected.
    pub(crate) fn with_database<R>(
        &mut self,
        unit: &mut Unit,
        database: Database,
        work: impl FnOnce(&mut Machine, &mut Unit) -> R,
    ) -> R {
        let before = self.keyspace.select(database);
        unit.database = database;
        let result = work(self, unit);
        self.keyspace.select(before);
        unit.database = before;
        result
    }

    pub(crate) fn checked(
        &mut self,
        unit: &mut Unit,
        conditions: &[Condition],
        command: &Command,
    ) -> Result<Reply, Refusal> {
        // A fingerprint is that of the state with its due keys, and the versions of keys are those without.
        let is_fingerprint = |condition: &&Condition| matches!(condition, Condition::Fingerprint(..));
        if !conditions.iter().filter(is_fingerprint).all(|one| self.holds(one)) {
            return Ok(Reply::NilArray);
        }
        if let Command::Script { at_ms, seen, .. } = command {
            // At the batch's later time, a script that uses many expiring keys would never count.
            let now_ms = replace(&mut unit.now_ms, *at_ms);
            self.expire_due(unit, |visit| {
                seen.iter().try_for_each(|(key, _)| visit(Touch::Key(Database::ZERO, key)))?;
                conditions.iter().try_for_each(|condition| visit(condition.touch()))
            });
            unit.now_ms = now_ms;
        }
        match conditions.iter().all(|one| is_fingerprint(&one) || self.holds(one)) {
            true => self.execute(unit, command),
            false => Ok(Reply::NilArray),
        }
    }

    pub(crate) fn holds(&self, condition: &Condition) -> bool {
        let keys = |database: &Database| self.keyspace.database(*database);
        match condition {
            Condition::Version(database, key, was) => keys(database).map_or(0, |k| k.version_of(key)) == *was,
            Condition::State(database, key, was) => keys(database).map_or(0, |k| k.state_of(key)) == *was,
            Condition::Fingerprint(database, was) => keys(database).map_or(0, |k| k.fingerprint()) == *was,
        }
    }

    pub(crate) fn move_key(&mut self, unit: &mut Unit, key: &Key, database: Database) -> Reply {
        if !self.copy_value(unit, key, (database, key), false) {
            return Reply::Int(0);
        }
        self.remove_key(unit, key);
        unit.event(EventClass::Generic, "move_from", key);
        self.with_database(unit, database, |_, unit| unit.event(EventClass::Generic, "move_to", key));
        Reply::Int(1)
    }

    pub(crate) fn swap_databases(&mut self, unit: &mut Unit, first: Database, second: Database) -> Reply {
        if first != second {
            self.keyspace.swap(first, second);
            unit.effect(Effect::WakeAll);
        }
        Reply::Ok
    }
}
