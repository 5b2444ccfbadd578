//! Everything that a command or query depends on, with its database. Apply checks ownership and expires keys in this
//! order, so a change here is a change of format.

use super::writes::bulk;
use super::{divisible, simple};
use crate::command::{Command, Keys, Op, Touch, Visitor};
use core::ops::ControlFlow::{self, Continue};
use weir_types::{Database, Slot};

impl Command {
    /// Visits everything that it touches if `selected` is the selected database.
    pub(crate) fn visit<'a>(&'a self, selected: Database, visit: Visitor<'a, '_>) -> ControlFlow<Slot> {
        match self {
            Command::InDatabase { database, command } => {
                visit(Touch::Whole(*database))?;
                command.visit(*database, visit)
            }
            Command::Checked { conditions, command } => {
                conditions.iter().try_for_each(|condition| visit(condition.touch()))?;
                command.visit(selected, visit)
            }
            Command::Exec(ops) => ops.iter().try_for_each(|op| op.visit(selected, visit)),
            Command::ExecWatched { watched, ops } | Command::Script { seen: watched, ops, .. } => {
                watched.iter().try_for_each(|(key, _)| visit(Touch::Key(selected, key)))?;
                ops.iter().try_for_each(|op| op.visit(selected, visit))
            }
            Command::Move { key: from @ to, database } | Command::CopyTo { from, to, database, .. } => {
                visit(Touch::Key(selected, from))?;
                visit(Touch::Key(*database, to))
            }
            Command::SwapDatabases(first, second) => [*first, *second].into_iter().try_for_each(|database| {
                visit(Touch::Whole(database))?;
                visit(Touch::AnyKey(database))
            }),
            Command::Flush => visit(Touch::AnyKey(selected)),
            Command::FlushAll => Database::all().try_for_each(|database| visit(Touch::AnyKey(database))),
            Command::WithRefs { command, .. } | Command::WithSettings { command, .. } => {
                command.visit(selected, visit)
            }
            Command::Sort { sort, .. } if sort.has_patterns() => {
                visit(Touch::AnyKey(selected))?;
                named(self.keys(), selected, visit)
            }
            simple!() | bulk!() | divisible!() | Command::Transfer(_) => named(self.keys(), selected, visit),
        }
    }
}

impl Op {
    pub(crate) fn visit<'a>(&'a self, selected: Database, visit: Visitor<'a, '_>) -> ControlFlow<Slot> {
        match self {
            Op::Command(command) => command.visit(selected, visit),
            Op::Query(query) => query.visit(selected, visit),
            Op::Answer(_) => Continue(()),
        }
    }
}

pub(super) fn named<'a>(mut keys: Keys<'a>, selected: Database, visit: Visitor<'a, '_>) -> ControlFlow<Slot> {
    keys.try_for_each(|key| visit(Touch::Key(selected, key)))
}
