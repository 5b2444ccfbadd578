//! MOVE and SWAPDB.

use crate::command::Key;
use crate::machine::{Effect, EventClass, Machine, Unit};
use crate::reply::Reply;
use weir_types::Database;

impl Machine {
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
            self.record_swap([first, second]);
            unit.effect(Effect::WakeAll);
        }
        Reply::Ok
    }
}
