//! Commands that select a database or involve two: MOVE, COPY DB and SWAPDB.

use crate::machine::Machine;
use crate::unit::Unit;
use crate::{Condition, Database, Effect, EventClass, Key, Reply};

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
