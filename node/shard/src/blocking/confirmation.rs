//! Tracks which blocked clients may be told that there is nothing.
//!
//! A client that blocked without a log entry may have seen the state of a deposed leader. It is *confirmed* once a later
//! log entry is applied, or a later quorum round succeeds. Tickets give the order. See ADR 0004.

use super::{Waiter, WaiterKind, Waiters, send_reply};
use crate::planted;
use weir_env::time::Instant;
use weir_stream::Reply;

#[derive(Default)]
pub(super) struct Confirmation {
    /// All tickets up to this one are confirmed.
    confirmed: u64,
    /// The highest ticket that blocked unconfirmed.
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
        // XREAD blocks after a quorum round.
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
    /// Confirms the clients up to `ticket`, and times out those that only waited for that.
    pub(crate) fn confirm(&mut self, ticket: u64) {
        let state = &mut self.confirmation;
        state.confirmed = state.confirmed.max(ticket);
        state.deadline.take_if(|_| state.confirmed >= state.newest);
        for overdue in self.take_overdue(ticket) {
            self.remove(overdue).into_iter().for_each(|waiter| send_reply(waiter, Reply::NilArray));
        }
    }

    /// Redirects the overdue clients up to `ticket`, after their round has failed.
    pub(crate) fn redirect_overdue(&mut self, ticket: u64) {
        self.take_overdue(ticket).into_iter().for_each(|overdue| self.redirect(overdue));
    }

    fn take_overdue(&mut self, ticket: u64) -> Vec<u64> {
        self.confirmation.overdue.extract_if(.., |overdue| *overdue <= ticket).collect()
    }

    /// The ticket that a log entry which is proposed now confirms, even if it has no command with a ticket.
    pub(crate) fn newest_unconfirmed(&self) -> u64 {
        self.confirmation.newest
    }

    /// When a quorum round has to be complete.
    pub(crate) fn confirmation_deadline(&self) -> Option<Instant> {
        self.confirmation.deadline
    }

    /// Returns the ticket that a round which starts now confirms. `None` if none is needed.
    pub(crate) fn begin_confirmation(&mut self) -> Option<u64> {
        self.confirmation.deadline.take().map(|_| self.confirmation.newest)
    }
}
