//! Splits commands with many IDs over several log entries.

use super::writes::{bulk, modifier, transaction};
use super::{database_wide, simple};
use crate::command::{Command, Xclaim, Xnack, Xsettle};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// Matches the commands that take one log entry whatever their size. Transactions and scripts are atomic.
macro_rules! indivisible {
    () => {
        simple!() | bulk!() | database_wide!() | transaction!() | modifier!() | Command::Transfer(_)
    };
}

impl Command {
    /// The number of its IDs if it can be split into parts whose replies combine into its own. Otherwise 0.
    pub fn divisible_ids(&self) -> usize {
        match self {
            Command::Xdel { ids, .. } | Command::Xdelex { ids, .. } => ids.len(),
            Command::Xack { ids, .. } | Command::Xackdel { ids, .. } => ids.len(),
            Command::Xclaim(claim) => claim.ids.len(),
            Command::Xnack(nack) => nack.ids.len(),
            Command::Xsettle(settle) if !settle.guard => settle.receipts.len(),
            Command::InDatabase { command, .. } => command.divisible_ids(),
            Command::Xsettle(_) | indivisible!() => 0,
        }
    }

    /// Splits it into parts of at most `ids_max` IDs. A command with an invalid ID stays whole, because it must fail
    /// without any effect.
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
            Command::Xsettle(mut settle) if !settle.guard => {
                let receipts = core::mem::take(&mut settle.receipts);
                let parts = receipts
                    .chunks(ids_max)
                    .map(|some| Xsettle { receipts: some.to_vec(), ..*settle.clone() });
                parts.map(|part| Command::Xsettle(Box::new(part))).collect()
            }
            Command::InDatabase { database, command } => {
                command.into_parts(ids_max).into_iter().map(|part| part.in_database(database)).collect()
            }
            whole @ (Command::Xack { .. }
            | Command::Xackdel { .. }
            | Command::Xsettle(_)
            | indivisible!()) => Vec::from([whole]),
        }
    }
}
