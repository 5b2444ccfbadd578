//! The database of a command or query, and what it touches in each database.

use super::{Command, Condition, Key, Op, Query, Sort};
use alloc::boxed::Box;
use core::ops::ControlFlow::{self, Break, Continue};
use weir_types::{Database, SLOT_COUNT, Slot};

/// Something that a command or query depends on.
#[derive(Clone, Copy)]
pub(crate) enum Touch<'a> {
    /// A key that it names.
    Key(Database, &'a Key),
    /// The shard has to hold the whole database.
    Whole(Database),
    /// It reads or changes keys of this database that it does not name.
    AnyKey(Database),
}

/// A callback that receives each touch until it returns `Break`. Only a search for a slot stops early.
pub(crate) type Visitor<'a, 'v> = &'v mut dyn FnMut(Touch<'a>) -> ControlFlow<Slot>;

impl Touch<'_> {
    pub(crate) fn find_slot(self, wanted: &mut impl FnMut(Slot) -> bool) -> ControlFlow<Slot> {
        let found = match self {
            Touch::Key(database, key) => Some(database.slot_of(key)).filter(|slot| wanted(*slot)),
            Touch::Whole(database) => match database.home_slot() {
                Some(slot) => wanted(slot).then_some(slot),
                None => (0..SLOT_COUNT).map(Slot).find(|slot| wanted(*slot)),
            },
            Touch::AnyKey(_) => None,
        };
        found.map_or(Continue(()), Break)
    }
}

impl Command {
    /// The same command for `database`, unless it already has one.
    pub fn in_database(self, database: Database) -> Command {
        if database == Database::ZERO { self } else { self.in_whole_database(database) }
    }

    /// As [`Command::in_database`], but also wraps a command for database 0, which must then be stored
    /// entirely in one shard.
    pub fn in_whole_database(self, database: Database) -> Command {
        match self {
            Command::InDatabase { .. } => self,
            command => Command::InDatabase { database, command: Box::new(command) },
        }
    }

    /// Its database. The elements of a transaction have their own.
    pub fn database(&self) -> Database {
        if let Command::InDatabase { database, .. } = self { *database } else { Database::ZERO }
    }

    /// The command without its database.
    pub fn inner(&self) -> &Command {
        if let Command::InDatabase { command, .. } = self { command } else { self }
    }

    pub(crate) fn inner_mut(&mut self) -> &mut Command {
        if let Command::InDatabase { command, .. } = self { command } else { self }
    }

    /// The first slot that it needs and for which `wanted` is true.
    pub fn find_slot(&self, mut wanted: impl FnMut(Slot) -> bool) -> Option<Slot> {
        self.visit(Database::ZERO, &mut |touch| touch.find_slot(&mut wanted)).break_value()
    }
}

impl Query {
    /// The same query for `database`, unless it already has one.
    pub fn in_database(self, database: Database) -> Query {
        if database == Database::ZERO { self } else { self.in_whole_database(database) }
    }

    /// As [`Query::in_database`], but also wraps a query for database 0, which must then be stored entirely
    /// in one shard.
    pub fn in_whole_database(self, database: Database) -> Query {
        match self {
            Query::InDatabase { .. } => self,
            query => Query::InDatabase { database, query: Box::new(query) },
        }
    }

    /// Its database.
    pub fn database(&self) -> Database {
        if let Query::InDatabase { database, .. } = self { *database } else { Database::ZERO }
    }

    /// The query without its database.
    pub fn inner(&self) -> &Query {
        if let Query::InDatabase { query, .. } = self { query } else { self }
    }

    pub(crate) fn inner_mut(&mut self) -> &mut Query {
        if let Query::InDatabase { query, .. } = self { query } else { self }
    }

    /// The first slot that it needs and for which `wanted` is true.
    pub fn find_slot(&self, mut wanted: impl FnMut(Slot) -> bool) -> Option<Slot> {
        self.visit(Database::ZERO, &mut |touch| touch.find_slot(&mut wanted)).break_value()
    }
}

impl Op {
    /// The same element for `database`, unless it already has one.
    pub fn in_database(self, database: Database) -> Op {
        match self {
            Op::Command(command) => Op::Command(command.in_database(database)),
            Op::Query(query) => Op::Query(query.in_database(database)),
            Op::Answer(_) => self,
        }
    }

    /// The first slot that it needs and for which `wanted` is true.
    pub fn find_slot(&self, mut wanted: impl FnMut(Slot) -> bool) -> Option<Slot> {
        self.visit(Database::ZERO, &mut |touch| touch.find_slot(&mut wanted)).break_value()
    }
}

impl Condition {
    pub(crate) fn touch(&self) -> Touch<'_> {
        match self {
            Condition::Version(database, key, _) | Condition::State(database, key, _) => {
                Touch::Key(*database, key)
            }
            Condition::Fingerprint(database, _) => Touch::Whole(*database),
        }
    }
}

impl Sort {
    /// Whether BY or GET reads other keys.
    pub fn has_patterns(&self) -> bool {
        self.by.is_some() || self.get.iter().any(|pattern| &pattern[..] != b"#")
    }
}
