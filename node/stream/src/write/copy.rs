//! COPY.

use crate::command::Key;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::Reply;
use crate::stream::Stream;
use weir_types::Database;

impl Machine {
    pub(crate) fn copy(&mut self, unit: &mut Unit, from: &Key, to: (Database, &Key), replace: bool) -> Reply {
        let copied = self.copy_value(unit, from, to, replace);
        if copied {
            self.with_database(unit, to.0, |machine, unit| {
                let delivery = machine.keyspace.get(to.1).and_then(|item| item.stream()?.delivery.as_deref());
                if delivery
                    .is_some_and(|delivery| delivery.groups.policies > 0 || delivery.groups.job_bytes > 0)
                {
                    machine.keyspace.change_stream(to.1, Stream::detach_copy);
                }
                unit.event(EventClass::Generic, "copy_to", to.1);
            });
        }
        Reply::Int(copied.into())
    }

    /// Copies a value with its expiry, groups and deduplication records. Both share their memory until one changes.
    pub(super) fn copy_value(
        &mut self,
        unit: &mut Unit,
        from: &Key,
        (database, to): (Database, &Key),
        replace: bool,
    ) -> bool {
        let Some(item) = self.keyspace.get(from) else { return false };
        let (value, deadline_ms) = (item.value(), item.deadline_ms());
        self.with_database(unit, database, |machine, unit| {
            if !replace && machine.keyspace.get(to).is_some() {
                return false;
            }
            if value.is_awaited() {
                unit.wake(to);
            }
            if let Some(overwritten) = machine.keyspace.put(to, value, deadline_ms) {
                unit.removed(to, overwritten);
            }
            true
        })
    }
}
