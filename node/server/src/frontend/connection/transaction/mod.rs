//! MULTI, WATCH, DISCARD and EXEC. `queue` collects the commands, and `exec` turns them into one request to a shard.

pub(super) mod cross_slot;
pub(super) mod exec;
mod guard;
pub(super) mod imports;
mod metadata_changes;
pub(super) mod queue;

use super::prepare::databases::{cross_slot_error, one_shard};
use crate::node::Node;
use crate::session::{Queued, Session, Transaction};
use bytes::Bytes;
use weir_command::{Refused, error};
use weir_stream::{Database, Reply, Slot};

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// Executes MULTI.
pub(super) fn multi(session: &mut Session) -> Reply {
    if session.transaction.is_some() {
        return error("ERR MULTI calls can not be nested");
    }
    session.transaction = Some(Transaction::default());
    session.client.update(|state| state.queued = Some(0));
    Reply::Ok
}

/// Executes DISCARD.
pub(super) fn discard(session: &mut Session) -> Reply {
    if end(session).is_none() {
        return error("ERR DISCARD without MULTI");
    }
    session.unwatch();
    Reply::Ok
}

/// Checks a WATCH. All watched keys are compared in one log entry, so they must share a slot.
pub(super) fn check_watch(
    node: &Node,
    session: &Session,
    slot: Option<Slot>,
    keys: usize,
) -> Result<(), Reply> {
    if session.transaction.is_some() {
        return Err(error("ERR WATCH inside MULTI is not allowed"));
    }
    if !one_shard(node, session) && session.watched_slot().is_some_and(|watched| Some(watched) != slot) {
        return Err(cross_slot_error(session, session.database != Database::ZERO));
    }
    if session.watched.len() + session.watched_elsewhere.len() + keys
        > node.settings.multi_commands_max.size()
    {
        return Err(error("ERR too many watched keys (multi-commands-max)"));
    }
    Ok(())
}

/// Returns the reply to a rejected command. If that command is EXEC, also discards the transaction.
pub(super) fn abort_if_exec(session: &mut Session, args: &[Bytes], refused: Refused) -> Reply {
    if !args[0].eq_ignore_ascii_case(b"EXEC") {
        return refused.into();
    }
    end(session);
    // As in Redis, the reason is quoted without the generic error code.
    let why = refused.0.strip_prefix("ERR ").unwrap_or(&refused.0);
    error(format!("EXECABORT Transaction discarded because of: {why}"))
}

/// Makes the open transaction, if any, fail at EXEC.
pub(super) fn mark_broken(session: &mut Session) {
    if let Some(transaction) = &mut session.transaction {
        transaction.broken = true;
    }
}

/// Closes the open transaction, if any, and returns it.
pub(super) fn end(session: &mut Session) -> Option<Transaction> {
    session.client.update(|state| state.queued = None);
    session.transaction.take()
}

/// Whether the open transaction has a script. A script sees only applied writes, so EXEC has to wait for those in flight.
pub(super) fn has_scripts(session: &Session) -> bool {
    session.queued().any(|(queued, _)| matches!(queued, Queued::Script(_)))
}
