//! FLUSHDB and FLUSHALL. Ownership and settings stay.

use crate::keyspace::Garbage;
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply};
use weir_types::Database;

impl Machine {
    /// Deletes the shard's keys of the selected database.
    pub(crate) fn flush(&mut self, unit: &mut Unit) -> Result<Reply, Refusal> {
        // Any other database is in one slot, which a migration keeps up to date like any key.
        if self.keyspace.selected() == Database::ZERO {
            self.before_flush(unit)?;
        }
        if !self.keyspace.is_empty() {
            unit.effect(Effect::WakeAll);
            unit.effect(Effect::Garbage(Garbage::of_keyspace(self.keyspace.take_all())));
        }
        Ok(Reply::Ok)
    }

    pub(crate) fn flush_all(&mut self, unit: &mut Unit) -> Result<Reply, Refusal> {
        self.before_flush(unit)?;
        unit.effect(Effect::WakeAll);
        unit.effect(Effect::Garbage(self.keyspace.take_everything().discard()));
        Ok(Reply::Ok)
    }
}
