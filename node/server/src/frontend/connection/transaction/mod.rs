//! MULTI, WATCH, DISCARD and EXEC. `queue` collects the commands, and `exec` turns them into one request to a shard.

pub(super) mod cross_slot;
mod exec;
pub(super) mod imports;
mod metadata_changes;
mod queue;

use super::Connection;
use crate::session::Transaction;
use bytes::Bytes;
use weir_command::table::Row;
use weir_command::{Refused, error};
use weir_stream::{Database, Reply, Slot};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

impl Connection {
    pub(super) fn multi(&mut self, row: &Row) {
        let reply = if self.session.transaction.is_some() {
            error("ERR MULTI calls can not be nested")
        } else {
            self.session.transaction = Some(Transaction::default());
            self.session.client.update(|state| state.queued = Some(0));
            Reply::Ok
        };
        self.answer(row.name, reply);
    }

    pub(super) fn discard(&mut self, row: &Row) {
        if self.end_transaction().is_none() {
            return self.answer(row.name, error("ERR DISCARD without MULTI"));
        }
        self.session.unwatch();
        self.answer(row.name, Reply::Ok);
    }

    /// Checks a WATCH. All watched keys are compared in one log entry, so they must share a slot.
    pub(super) fn may_watch(&self, slot: Option<Slot>, keys: usize) -> Result<(), Reply> {
        if self.session.transaction.is_some() {
            return Err(error("ERR WATCH inside MULTI is not allowed"));
        }
        if !self.one_shard() && self.session.watched_slot().is_some_and(|watched| Some(watched) != slot) {
            return Err(self.crossed(self.session.database != Database::ZERO));
        }
        if self.session.watched.len() + self.session.watched_elsewhere.len() + keys
            > self.node.settings.multi_commands_max.size()
        {
            return Err(error("ERR too many watched keys (multi-commands-max)"));
        }
        Ok(())
    }

    /// Returns the reply to a rejected command. If that command is EXEC, also discards the transaction.
    pub(super) fn abort_if_exec(&mut self, args: &[Bytes], refused: Refused) -> Reply {
        if !args[0].eq_ignore_ascii_case(b"EXEC") {
            return refused.into();
        }
        self.end_transaction();
        let why = refused.0.strip_prefix("ERR ").unwrap_or(&refused.0);
        error(format!("EXECABORT Transaction discarded because of: {why}"))
    }

    /// Makes the open transaction, if any, fail at EXEC.
    pub(super) fn break_transaction(&mut self) {
        if let Some(transaction) = &mut self.session.transaction {
            transaction.broken = true;
        }
    }

    pub(super) fn end_transaction(&mut self) -> Option<Transaction> {
        self.session.client.update(|state| state.queued = None);
        self.session.transaction.take()
    }
}
