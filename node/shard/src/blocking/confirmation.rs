//! Tracks which blocked clients may time out with a nil reply.
//!
//! A client that blocked without a log entry may have seen the stale state of a deposed leader. The client is
//! *confirmed* once a later log entry is applied or a later quorum round succeeds. Tickets determine what is
//! later. See ADR 0004.

use super::{Waiter, WaiterKind, Waiters, send_reply};
use crate::planted;
use weir_env::time::Instant;
use weir_stream::Reply;

#[derive(Default)]
pub(super) struct Confirmation {
    /// All tickets up to this one are confirmed.
    confirmed: u64,
    /// The highest ticket of any client that was unconfirmed when it blocked.
    newest: u64,
    /// The first deadline of the unconfirmed clients for which no round has been requested.
    deadline: Option<Instant>,
    /// Unconfirmed clients whose deadline has passed.
    overdue: Vec<u64>,
}

impl Confirmation {
    pub(super) fn covers(&self, waiter: &Waiter) -> bool {
        if planted::skips_poll_confirmation() {
            return true;
        }
        // An XREAD needs no confirmation, because it blocks only after a quorum round of its own.
        waiter.ticket <= self.confirmed || matches!(waiter.kind, WaiterKind::Plain { .. })
    }

    pub(super) fn expect(&mut self, waiter: &Waiter) {
        self.newest = self.newest.max(waiter.ticket);
        self.deadline = self.deadline.into_iter().chain(waiter.park.deadline).min();
    }

    pub(super) fn defer_timeout(&mut self, ticket: u64, now: Instant) {
        self.overdue.push(ticket);
        self.deadline = Some(now);
    }
}

impl Waiters {
    /// Confirms the clients up to `ticket`, and times out those whose deadline has already passed.
    pub(crate) fn confirm(&mut self, ticket: u64) {
        let state = &mut self.confirmation;
        state.confirmed = state.confirmed.max(ticket);
        state.deadline.take_if(|_| state.confirmed >= state.newest);
        for overdue in self.take_overdue(ticket) {
            self.remove(overdue).into_iter().for_each(|waiter| send_reply(waiter, Reply::NilArray));
        }
    }

    /// Redirects the overdue clients up to `ticket`, after the quorum round for them has failed.
    pub(crate) fn redirect_overdue(&mut self, ticket: u64) {
        self.take_overdue(ticket).into_iter().for_each(|overdue| self.redirect(overdue));
    }

    fn take_overdue(&mut self, ticket: u64) -> Vec<u64> {
        self.confirmation.overdue.extract_if(.., |overdue| *overdue <= ticket).collect()
    }

    /// Returns the ticket up to which a log entry that is proposed now confirms clients, even if none of its
    /// commands has a ticket.
    pub(crate) fn newest_unconfirmed(&self) -> u64 {
        self.confirmation.newest
    }

    /// Returns the time by which a quorum round must complete, so that no client's timeout is late.
    pub(crate) fn confirmation_deadline(&self) -> Option<Instant> {
        self.confirmation.deadline
    }

    /// Returns the ticket up to which a quorum round that starts now confirms clients, or `None` if no round
    /// is needed.
    pub(crate) fn begin_confirmation(&mut self) -> Option<u64> {
        self.confirmation.deadline.take().map(|_| self.confirmation.newest)
    }
}
