//! The keyspaces of a shard, one per database.

use super::{Garbage, Keyspace};
use crate::base::SlotSet;
use crate::values::Stats;
use alloc::{sync::Arc, vec::Vec};
use core::mem::{replace, take};
use core::ops::{Deref, DerefMut};
use weir_types::{Database, Slot};

/// Dereferences to the keyspace of the selected database, so commands need not know about databases.
///
/// Outside a command, the shard's own state has database 0 selected. All databases share one counter of key versions,
/// which the selected keyspace holds.
#[derive(Clone, Default)]
pub(crate) struct Databases {
    current: Keyspace,
    selected: Database,
    /// The databases that are not selected, indexed by number. The vector is only as long as needed, and the element
    /// of the selected database is empty.
    others: Arc<Vec<Keyspace>>,
}

impl Deref for Databases {
    type Target = Keyspace;

    fn deref(&self) -> &Keyspace {
        &self.current
    }
}

impl DerefMut for Databases {
    fn deref_mut(&mut self) -> &mut Keyspace {
        &mut self.current
    }
}

impl Databases {
    pub(crate) fn selected(&self) -> Database {
        self.selected
    }

    /// Selects a database, and returns the one that was selected.
    pub(crate) fn select(&mut self, database: Database) -> Database {
        if database != self.selected {
            let (version, others) = (self.current.version(), Arc::make_mut(&mut self.others));
            let (from, to) = (usize::from(self.selected.number()), usize::from(database.number()));
            others.resize_with(others.len().max(from.max(to) + 1), Keyspace::default);
            others[from] = replace(&mut self.current, take(&mut others[to]));
            self.current.set_version(version);
        }
        replace(&mut self.selected, database)
    }

    /// A copy with `database` selected and all others empty. Cheaper than selecting in a clone.
    pub(crate) fn only(&self, database: Database) -> Databases {
        let mut current = self.database(database).cloned().unwrap_or_default();
        current.set_version(self.current.version());
        Databases { current, selected: database, others: Arc::default() }
    }

    /// Returns the keyspace of a database. If the database has no keys, the result is `None` or an empty keyspace.
    pub(crate) fn database(&self, database: Database) -> Option<&Keyspace> {
        match database == self.selected {
            true => Some(&self.current),
            false => self.others.get(usize::from(database.number())),
        }
    }

    /// Changes a database that need not be selected.
    pub(crate) fn change<R>(&mut self, database: Database, change: impl FnOnce(&mut Keyspace) -> R) -> R {
        let selected = self.select(database);
        let result = change(&mut self.current);
        self.select(selected);
        result
    }

    /// The databases that have keys, in ascending order.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = (Database, &Keyspace)> + Send {
        let count = self.others.len().max(usize::from(self.selected.number()) + 1);
        let all = Database::all().take(count).filter_map(|one| Some((one, self.database(one)?)));
        all.filter(|(_, keyspace)| !keyspace.is_empty())
    }

    /// Whether a database other than 0 has keys.
    pub(crate) fn has_numbered(&self) -> bool {
        self.in_use().any(|(database, _)| database != Database::ZERO)
    }

    /// The sum over all databases.
    pub(crate) fn total(&self) -> Stats {
        let mut total = Stats::default();
        self.in_use().for_each(|(_, keyspace)| total.replace(&Stats::default(), &keyspace.stats()));
        total
    }

    /// Exchanges the keys of two different databases.
    pub(crate) fn swap(&mut self, first: Database, second: Database) {
        let version = self.current.version();
        let keys = self.change(first, Keyspace::take_all);
        let keys = self.change(second, |keyspace| replace(keyspace, keys));
        self.change(first, |keyspace| *keyspace = keys);
        self.current.set_version(version);
    }

    /// Removes the keys of all databases and returns them.
    pub(crate) fn take_everything(&mut self) -> Databases {
        Databases {
            current: self.current.take_all(),
            selected: self.selected,
            others: take(&mut self.others),
        }
    }

    /// Turns all keys into garbage, to be freed in the background.
    pub(crate) fn discard(self) -> Garbage {
        let others = Arc::unwrap_or_clone(self.others).into_iter().map(Garbage::of_keyspace);
        others.fold(Garbage::of_keyspace(self.current), Garbage::and)
    }
}

/// Operations on whole slots. A slot includes the numbered database whose home slot it is. Database 0 must be
/// selected.
impl Databases {
    /// The slots that hold keys, and their totals. A home slot may appear twice.
    pub(crate) fn slot_totals(&self) -> impl Iterator<Item = (Slot, Stats)> {
        let whole = |(database, keys): (Database, &Keyspace)| Some((database.home_slot()?, keys.stats()));
        self.current.slot_stats().chain(self.in_use().filter_map(whole))
    }

    /// A copy with only these slots.
    pub(crate) fn copy_slots(&self, slots: &SlotSet) -> Databases {
        let mut copy = Databases { current: self.current.copy_of_slots(slots), ..Databases::default() };
        for (database, keys) in self.in_use() {
            if database.home_slot().is_some_and(|slot| slots.contains(slot)) {
                copy.put_database(database, keys);
            }
        }
        copy
    }

    /// Removes these slots and returns them.
    pub(crate) fn cut(&mut self, slots: &SlotSet) -> Databases {
        let cut = self.copy_slots(slots);
        self.current.remove_slots_of(&cut.current);
        for (database, _) in cut.in_use().filter(|(database, _)| *database != Database::ZERO) {
            self.change(database, Keyspace::take_all);
        }
        cut
    }

    /// Replaces slots with those that `other` has.
    pub(crate) fn adopt(&mut self, other: &Databases) {
        self.current.put_slots_of(&other.current);
        for (database, keys) in other.in_use().filter(|(database, _)| *database != Database::ZERO) {
            self.put_database(database, keys);
        }
    }

    /// Makes a slot of database 0, or a whole numbered database, the same as in `other`.
    pub(crate) fn copy_section(&mut self, other: &Databases, database: Database, slot: Slot) {
        match database {
            Database::ZERO => self.current.copy_slot(&other.current, slot),
            _ => self.put_database(database, other.database(database).unwrap_or_else(|| Keyspace::empty())),
        }
    }

    /// The memory of a slot of database 0, or of a whole other database, that cannot be evicted.
    pub(crate) fn pinned_bytes(&self, database: Database, slot: Slot) -> u64 {
        let stats = self.database(database).and_then(|keys| match database {
            Database::ZERO => keys.stats_of_slot(slot),
            _ => Some(keys.stats()),
        });
        stats.map_or(0, |stats| stats.memory_bytes - stats.sealed_bytes)
    }

    fn put_database(&mut self, database: Database, keys: &Keyspace) {
        let version = self.current.version();
        self.change(database, |keyspace| *keyspace = keys.clone());
        self.current.set_version(version);
    }
}
