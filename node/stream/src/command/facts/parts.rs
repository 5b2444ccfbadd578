//! Commands that can be done a piece at a time.

use crate::{Command, EntryId, Xclaim, Xnack};
use alloc::vec::Vec;
use bytes::Bytes;

/// Matches the commands that take one log entry whatever their size. Transactions and scripts are atomic.
macro_rules! indivisible {
    () => {
        Command::Xadd(..)
            | Command::Xtrim { .. }
            | Command::Xsetid { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup(..)
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::Set(..)
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::Exec(..)
            | Command::SetOwnedSlots { .. }
            | Command::Configure(..)
            | Command::Flush
            | Command::TouchConsumer { .. }
            | Command::Xcfgset { .. }
            | Command::Xidmprecord { .. }
            | Command::WithRefs { .. }
            | Command::XreadgroupWithin { .. }
            | Command::ExecWatched { .. }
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
            | Command::Script { .. }
            | Command::Retain { .. }
            | Command::Transfer(..)
            | Command::EditBits { .. }
            | Command::ExpireRecords { .. }
            | Command::Checked { .. }
            | Command::Move { .. }
            | Command::CopyTo { .. }
            | Command::SwapDatabases(..)
            | Command::FlushAll
            | Command::WithSettings { .. }
            | Command::Receipts(..)
            | Command::RetainBytes { .. }
            | Command::Delivery(..)
    };
}

impl Command {
    /// How many ids it names, if it does the same in parts: the answers of parts, in their order, make up its own. 0 otherwise.
    pub fn divisible_ids(&self) -> usize {
        match self {
            Command::Xdel { ids, .. } | Command::Xdelex { ids, .. } => ids.len(),
            Command::Xack { ids, .. } | Command::Xackdel { ids, .. } => ids.len(),
            Command::Xclaim(claim) => claim.ids.len(),
            Command::Xnack(nack) => nack.ids.len(),
            Command::InDatabase { command, .. } => command.divisible_ids(),
            indivisible!() => 0,
        }
    }

    /// Its parts of at most `ids_max` ids; itself alone if it cannot be divided. That is so also with a text among the ids that
    /// is none: then nothing may be done.
    pub fn into_parts(self, ids_max: usize) -> Vec<Command> {
        let are_ids = |ids: &[Bytes]| ids.iter().all(|id| EntryId::parse(id, 0).is_ok());
        match self {
            Command::Xdel { key, ids } => {
                ids.chunks(ids_max).map(|ids| Command::Xdel { key: key.clone(), ids: ids.to_vec() }).collect()
            }
            Command::Xdelex { key, refs, ids } => {
                let part = |ids: &[EntryId]| Command::Xdelex { key: key.clone(), refs, ids: ids.to_vec() };
                ids.chunks(ids_max).map(part).collect()
            }
            Command::Xack { key, group, ids } if are_ids(&ids) => {
                let part = |ids: &[Bytes]| Command::Xack {
                    key: key.clone(),
                    group: group.clone(),
                    ids: ids.to_vec(),
                };
                ids.chunks(ids_max).map(part).collect()
            }
            Command::Xackdel { key, group, refs, ids } if are_ids(&ids) => {
                let part = |ids: &[Bytes]| Command::Xackdel {
                    key: key.clone(),
                    group: group.clone(),
                    refs,
                    ids: ids.to_vec(),
                };
                ids.chunks(ids_max).map(part).collect()
            }
            Command::Xclaim(mut claim) => {
                let ids = core::mem::take(&mut claim.ids);
                let part = |ids: &[EntryId]| Command::Xclaim(Xclaim { ids: ids.to_vec(), ..claim.clone() });
                ids.chunks(ids_max).map(part).collect()
            }
            Command::Xnack(mut nack) => {
                let ids = core::mem::take(&mut nack.ids);
                let part = |ids: &[EntryId]| Command::Xnack(Xnack { ids: ids.to_vec(), ..nack.clone() });
                ids.chunks(ids_max).map(part).collect()
            }
            Command::InDatabase { database, command } => {
                command.into_parts(ids_max).into_iter().map(|part| part.in_database(database)).collect()
            }
            whole @ (Command::Xack { .. } | Command::Xackdel { .. } | indivisible!()) => Vec::from([whole]),
        }
    }
}
