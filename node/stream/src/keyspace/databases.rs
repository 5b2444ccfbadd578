//! The keyspaces of a shard, one per database.

use super::{Garbage, Keyspace};
use crate::base::SlotSet;
use crate::containers::unshared;
use crate::values::Stats;
use alloc::vec::Vec;
use core::mem::{replace, take};
use core::ops::{Deref, DerefMut};
use triomphe::Arc;
use weir_types::{Database, Slot};

/// Dereferences to the keyspace of the selected database, so commands need not know about databases.
///
/// Outside a command, the shard's own state has database 0 selected. All databases share one counter of key versions,
/// which the selected keyspace holds.
#[derive(Clone, Default)]
pub(crate) struct Databases {
    /// The keyspace of `inline_database`, which is database 0 except in the result of [`Databases::only`].
    inline: Keyspace,
    inline_database: Database,
    selected: Database,
    /// The other databases, indexed by number. The vector is only as long as needed.
    others: Arc<Vec<Keyspace>>,
}

impl Deref for Databases {
    type Target = Keyspace;

    fn deref(&self) -> &Keyspace {
        match self.selected == self.inline_database {
            true => &self.inline,
            false => &self.others[usize::from(self.selected.number())],
        }
    }
}

impl DerefMut for Databases {
    fn deref_mut(&mut self) -> &mut Keyspace {
        match self.selected == self.inline_database {
            true => &mut self.inline,
            false => &mut unshared(&mut self.others)[usize::from(self.selected.number())],
        }
    }
}

impl Databases {
    pub(crate) fn selected(&self) -> Database {
        self.selected
    }

    /// Selects a database, and returns the one that was selected.
    pub(crate) fn select(&mut self, database: Database) -> Database {
        let before = self.selected;
        if database != before {
            let version = self.version();
            if self.database(database).is_none() {
                unshared(&mut self.others).resize_with(usize::from(database.number()) + 1, Keyspace::default);
            }
            self.selected = database;
            self.set_version(version);
        }
        before
    }

    /// A copy with `database` selected and all others empty. Cheaper than selecting in a clone.
    pub(crate) fn only(&self, database: Database) -> Databases {
        let mut inline = self.database(database).cloned().unwrap_or_default();
        inline.set_version(self.version());
        Databases { inline, inline_database: database, selected: database, others: Arc::default() }
    }

    /// Returns the keyspace of a database. If the database has no keys, the result is `None` or an empty keyspace.
    pub(crate) fn database(&self, database: Database) -> Option<&Keyspace> {
        match database == self.inline_database {
            true => Some(&self.inline),
            false => self.others.get(usize::from(database.number())),
        }
    }

    /// Changes a database that need not be selected.
    pub(crate) fn change<R>(&mut self, database: Database, change: impl FnOnce(&mut Keyspace) -> R) -> R {
        let selected = self.select(database);
        let result = change(self);
        self.select(selected);
        result
    }

    /// The databases that have keys, in ascending order.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = (Database, &Keyspace)> + Send {
        let count = self.others.len().max(usize::from(self.inline_database.number()) + 1);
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
        let version = self.version();
        let keys = self.change(first, Keyspace::take_all);
        let keys = self.change(second, |keyspace| replace(keyspace, keys));
        self.change(first, |keyspace| *keyspace = keys);
        self.set_version(version);
    }

    /// Removes the keys of all databases and returns them.
    pub(crate) fn take_everything(&mut self) -> Databases {
        let taken = take(self);
        self.select(taken.selected);
        self.set_version(taken.version());
        taken
    }

    /// Turns all keys into garbage, to be freed in the background.
    pub(crate) fn discard(self) -> Garbage {
        let others = Arc::unwrap_or_clone(self.others).into_iter().map(Garbage::of_keyspace);
        others.fold(Garbage::of_keyspace(self.inline), Garbage::and)
    }
}

/// Operations on whole slots. A slot includes the numbered database whose home slot it is. Database 0 must be
/// selected.
impl Databases {
    /// The slots that hold keys, and their totals. A home slot may appear twice.
    pub(crate) fn slot_totals(&self) -> impl Iterator<Item = (Slot, Stats)> {
        let whole = |(database, keys): (Database, &Keyspace)| Some((database.home_slot()?, keys.stats()));
        self.slot_stats().chain(self.in_use().filter_map(whole))
    }

    /// A copy with only these slots.
    pub(crate) fn copy_slots(&self, slots: &SlotSet) -> Databases {
        let mut copy = Databases { inline: self.copy_of_slots(slots), ..Databases::default() };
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
        self.remove_slots_of(&cut);
        for (database, _) in cut.in_use().filter(|(database, _)| *database != Database::ZERO) {
            self.change(database, Keyspace::take_all);
        }
        cut
    }

    /// Replaces slots with those that `other` has.
    pub(crate) fn adopt(&mut self, other: &Databases) {
        self.put_slots_of(other);
        for (database, keys) in other.in_use().filter(|(database, _)| *database != Database::ZERO) {
            self.put_database(database, keys);
        }
    }

    /// Makes a slot of database 0, or a whole numbered database, the same as in `other`.
    pub(crate) fn copy_section(&mut self, other: &Databases, database: Database, slot: Slot) {
        match database {
            Database::ZERO => self.copy_slot(other, slot),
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
        let version = self.version();
        self.change(database, |keyspace| *keyspace = keys.clone());
        self.set_version(version);
    }
}
