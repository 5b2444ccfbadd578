//! Everything that a command or query depends on, with its database. Apply checks ownership and expires keys in this
//! order, so a change here is a change of format.

use crate::scope::{Touch, Visitor};
use crate::{Command, Database, Keys, Op, Query, Slot};
use core::ops::ControlFlow::{self, Continue};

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
            Command::Xadd(..)
            | Command::Xdel { .. }
            | Command::Xtrim { .. }
            | Command::Xsetid { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup(..)
            | Command::Xack { .. }
            | Command::Xclaim(..)
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::Set(..)
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(..)
            | Command::TouchConsumer { .. }
            | Command::Xcfgset { .. }
            | Command::Xidmprecord { .. }
            | Command::Xdelex { .. }
            | Command::Xackdel { .. }
            | Command::Xnack(..)
            | Command::XreadgroupWithin { .. }
            | Command::Copy { .. }
            | Command::EditString { .. }
            | Command::SetMany { .. }
            | Command::Restore { .. }
            | Command::EditHash { .. }
            | Command::EditSet { .. }
            | Command::EditSortedSet { .. }
            | Command::EditList { .. }
            | Command::Sort { .. }
            | Command::SetManyIf(..)
            | Command::Retain { .. }
            | Command::Transfer(..)
            | Command::EditBits { .. }
            | Command::ExpireRecords { .. }
            | Command::Receipts(..)
            | Command::RetainBytes { .. }
            | Command::Delivery(..) => named(self.keys(), selected, visit),
        }
    }
}

impl Query {
    pub(crate) fn visit<'a>(&'a self, selected: Database, visit: Visitor<'a, '_>) -> ControlFlow<Slot> {
        match self {
            Query::InDatabase { database, query } => {
                visit(Touch::Whole(*database))?;
                query.visit(*database, visit)
            }
            Query::Draw { query, .. } => query.visit(selected, visit),
            Query::KeyCount | Query::Keys { .. } | Query::ScanPage(_) | Query::RandomKey => {
                visit(Touch::AnyKey(selected))
            }
            Query::Sort { sort, .. } if sort.has_patterns() => {
                visit(Touch::AnyKey(selected))?;
                named(self.keys(), selected, visit)
            }
            Query::Xlen { .. }
            | Query::Xrange { .. }
            | Query::Xread { .. }
            | Query::Xpending { .. }
            | Query::XinfoStream { .. }
            | Query::XinfoGroups { .. }
            | Query::XinfoConsumers { .. }
            | Query::Get { .. }
            | Query::Exists { .. }
            | Query::Type { .. }
            | Query::Ttl { .. }
            | Query::Dump { .. }
            | Query::CountKeysInSlot { .. }
            | Query::GetKeysInSlot { .. }
            | Query::XreadWithin { .. }
            | Query::Versions { .. }
            | Query::GetMany { .. }
            | Query::Strlen { .. }
            | Query::GetRange { .. }
            | Query::Encoding { .. }
            | Query::RefCount { .. }
            | Query::MemoryUsage { .. }
            | Query::Scan { .. }
            | Query::HaveGroup { .. }
            | Query::Digest { .. }
            | Query::Hash { .. }
            | Query::Sets { .. }
            | Query::SortedSets { .. }
            | Query::List { .. }
            | Query::Sort { .. }
            | Query::Lcs { .. }
            | Query::OwnedSlots
            | Query::WithSlots(..)
            | Query::Bits { .. }
            | Query::DiskUsage { .. }
            | Query::Delivery(..) => named(self.keys(), selected, visit),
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

fn named<'a>(mut keys: Keys<'a>, selected: Database, visit: Visitor<'a, '_>) -> ControlFlow<Slot> {
    keys.try_for_each(|key| visit(Touch::Key(selected, key)))
}
