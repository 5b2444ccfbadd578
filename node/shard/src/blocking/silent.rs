//! Skips the blocked clients of a node that has gone silent, because what they take would be lost with that node.
//!
//! A skipped client leaves the queues of its keys, so that later writes do not examine it again. It keeps its deadline, and
//! returns to its old position because it keeps its ticket. See ADR 0046.

use super::{AwaitedKey, Waiter, Waiters};
use std::collections::BTreeSet;

impl Waiters {
    /// Skips the client with `ticket` if its node is silent, and returns whether it did.
    pub(super) fn skip_if_silent(&mut self, ticket: u64) -> bool {
        let is_silent = self.by_ticket.get(&ticket).is_some_and(|waiter| waiter.sender.is_silent());
        if is_silent {
            self.skip(ticket);
        }
        is_silent
    }

    /// Blocks a woken client again. The caller must have held the state lock since it found the client's node silent.
    pub(crate) fn park_skipped(&mut self, waiter: Waiter) {
        let ticket = waiter.ticket;
        self.park(waiter);
        if self.by_ticket.contains_key(&ticket) {
            self.skip(ticket);
        }
    }

    fn skip(&mut self, ticket: u64) {
        self.dequeue(ticket);
        self.skipped.insert(ticket);
    }

    /// Redirects the clients whose lease was revoked, and queues the skipped clients whose node is back. Returns the keys of
    /// the latter, which the caller must wake.
    pub(crate) fn review(&mut self) -> BTreeSet<AwaitedKey> {
        let (mut revoked, mut returned, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
        for waiter in self.by_ticket.values() {
            if waiter.sender.is_revoked() {
                revoked.push(waiter.ticket);
            } else if !waiter.sender.is_silent() && self.skipped.remove(&waiter.ticket) {
                returned.push(waiter.ticket);
                keys.extend(waiter.kind.keys());
            }
        }
        revoked.into_iter().for_each(|ticket| self.redirect(ticket));
        returned.into_iter().for_each(|ticket| self.enqueue(ticket));
        keys
    }
}
