//! Opens and closes a session's transaction: MULTI, DISCARD, and the errors that abort it.

use crate::session::{Queued, Session, Transaction};
use bytes::Bytes;
use weir_command::{Refused, error};
use weir_stream::Reply;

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
