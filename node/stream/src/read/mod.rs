//! The read path. [`Machine::query`] checks slot ownership and expiry, and `dispatch` calls the command's code.
//!
//! There is one file per stream command, and one per other data type. `long` estimates the duration of a query.

mod bits;
mod budget;
mod combine;
mod delivery;
mod dispatch;
mod encoding;
mod entry;
mod expired;
mod flow;
mod hashes;
mod hyperloglog;
mod keys;
mod lists;
mod long;
mod lookups;
mod records;
mod scan;
mod sets;
mod sort;
mod sorted_sets;
mod whole;
mod xinfo;
mod xpending;
mod xrange;
mod xread;

pub use scan::{cursor_position, scan_position, short_cursor};

pub(crate) use budget::Budget;
pub(crate) use hashes::{metered_value, value_or_nil};
pub(crate) use keys::digest;
pub(crate) use long::STEP_BYTES;
pub(crate) use records::{job_state, stored_value};
pub(crate) use sorted_sets::listed;

use crate::command::{Key, Query};
use crate::keyspace::owned_keys;
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyLimit, ReplyMeter};
use alloc::vec::Vec;

/// The result of a query.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// The reply to the client.
    Reply(Reply),
    /// These keys have expired. Propose [`Command::ExpireDue`](crate::Command::ExpireDue) for them and repeat the query after the commit: a read
    /// never hides a key based on a local clock.
    Due(Vec<Key>),
}

impl Machine {
    /// Serves a query from the current state. `now_ms` is the caller's clock, for idle times, TTLs and expiry. It is
    /// raised to the last timestamp in the log if it is earlier.
    pub fn query(&self, now_ms: u64, query: &Query) -> Answer {
        self.query_within(now_ms, query, ReplyLimit::DEFAULT)
    }

    /// As [`Machine::query`]; past `limit` the reply is [`Reply::too_large`].
    pub fn query_within(&self, now_ms: u64, query: &Query, limit: ReplyLimit) -> Answer {
        let now_ms = now_ms.max(self.last_stamp_ms);
        let database = self.database_of(query);
        let mut due = query.keys().filter(|key| self.is_due_in(database, key, now_ms)).peekable();
        if due.peek().is_some() && self.foreign_slot(|visit| query.visit(database, visit)).is_none() {
            return Answer::Due(owned_keys(due));
        }
        Answer::Reply(self.query_as_logged_within(now_ms, query, limit))
    }

    /// As [`Machine::query`], for follower reads: an expired key stays visible until its deletion is in the log.
    pub fn query_as_logged(&self, now_ms: u64, query: &Query) -> Reply {
        self.query_as_logged_within(now_ms, query, ReplyLimit::DEFAULT)
    }

    /// As [`Machine::query_as_logged`]; past `limit` the reply is [`Reply::too_large`].
    pub fn query_as_logged_within(&self, now_ms: u64, query: &Query, limit: ReplyLimit) -> Reply {
        if let Some(slot) = self.foreign_slot(|visit| query.visit(self.keyspace.selected(), visit)) {
            return Reply::Error(Refusal::NotOwned(slot));
        }
        self.read_within(now_ms.max(self.last_stamp_ms), query, limit)
    }

    /// The error with which a query fails, whatever the size of its reply. It is the same on every replica.
    pub(crate) fn error_of(&self, now_ms: u64, query: &Query) -> Option<Refusal> {
        let without_expired = self.without_expired(now_ms, query);
        let (state, meter) =
            (without_expired.as_ref().unwrap_or(self), ReplyMeter::new(ReplyLimit::strict(0)));
        match state.dispatch_query(now_ms, query, &meter).unwrap_or_else(Reply::Error) {
            reply if reply.is_too_large() => None,
            Reply::Error(refusal) => Some(refusal),
            _ => None,
        }
    }

    pub(crate) fn read_within(&self, now_ms: u64, query: &Query, limit: ReplyLimit) -> Reply {
        let without_expired = self.without_expired(now_ms, query);
        let state = without_expired.as_ref().unwrap_or(self);
        let mut meter = ReplyMeter::first_pass(limit);
        let mut reply = state.dispatch_query(now_ms, query, &meter).unwrap_or_else(Reply::Error);
        if !meter.copies() && !meter.is_exceeded() {
            drop(reply);
            meter = ReplyMeter::new(limit);
            reply = state.dispatch_query(now_ms, query, &meter).unwrap_or_else(Reply::Error);
        }
        // The meter stops the copying. Values that the reply shares with the state are measured afterwards.
        if meter.is_exceeded() || !limit.allows(&reply) { Reply::too_large() } else { reply }
    }
}
