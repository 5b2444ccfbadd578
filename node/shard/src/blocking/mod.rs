//! Blocked clients (XREAD, XREADGROUP and pops), queued per key in order of arrival.
//!
//! A waiter's ticket is its position in the queue. A client that is woken and finds nothing keeps its position and its
//! deadline. `serve` picks the clients that a write serves, and `retries` wakes group readers when a retry is due.
//! `confirmation` delays the timeout of a client that blocked without a log entry.

mod confirmation;
mod retries;
mod serve;

use crate::request::{Answer, AnswerSender, Park, Submission, Unblock};
use bytes::Bytes;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use weir_env::time::Instant;
use weir_stream::{Awaited, Command, Database, Key, Machine, Query, Refusal, Reply, Slot};

/// One blocked command.
pub(crate) struct Waiter {
    pub(crate) ticket: u64,
    pub(crate) park: Park,
    pub(crate) sender: AnswerSender,
    pub(crate) kind: WaiterKind,
}

/// What it waits with.
pub(crate) enum WaiterKind {
    /// XREAD, with `$` resolved when the call began. `follower`: parked on a replica by a READONLY connection.
    Plain { query: Query, follower: bool },
    /// What takes from what it waits for: XREADGROUP with `>`, a pop. It is proposed again.
    Taker(Command),
}

/// A key that clients wait on, with its database.
pub(crate) type AwaitedKey = (Database, Key);

/// The keys that `command` waits on.
pub(crate) fn awaited(command: &Command) -> impl Iterator<Item = AwaitedKey> {
    command.awaited_keys().map(|key| (command.database(), key.clone()))
}

impl WaiterKind {
    fn keys(&self) -> impl Iterator<Item = AwaitedKey> {
        let (database, plain, taker) = match self {
            WaiterKind::Plain { query, .. } => {
                (query.database(), query.stream_read().unwrap_or_default(), None)
            }
            WaiterKind::Taker(command) => (command.database(), &[][..], Some(awaited(command))),
        };
        plain.iter().map(move |(key, _)| (database, key.clone())).chain(taker.into_iter().flatten())
    }

    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.keys().map(|(database, key)| database.slot_of(&key))
    }

    /// Key, group and age of the pending entries that it waits for too.
    pub(crate) fn claims(&self) -> Vec<(AwaitedKey, Bytes, u64)> {
        match self {
            WaiterKind::Taker(command) => match command.awaits() {
                Some(Awaited::Entries { group, claim_min_idle_ms: Some(age) }) => {
                    awaited(command).map(|key| (key, group.clone(), age)).collect()
                }
                _ => Vec::new(),
            },
            WaiterKind::Plain { .. } => Vec::new(),
        }
    }
    fn awaits(&self) -> Option<Awaited> {
        if let WaiterKind::Taker(command) = self { command.awaits() } else { None }
    }

    fn on_follower(&self) -> bool {
        matches!(self, WaiterKind::Plain { follower: true, .. })
    }
}

/// The tickets of the clients that are blocked on one key, by what they wait for. XREAD is under `None`.
type Queue = BTreeMap<Option<Awaited>, BTreeSet<u64>>;

/// All parked clients of one shard on this node.
pub(crate) struct Waiters {
    by_ticket: BTreeMap<u64, Waiter>,
    by_key: BTreeMap<AwaitedKey, Queue>,
    deadlines: BTreeSet<(Instant, u64)>,
    by_client: BTreeMap<u64, u64>,
    /// Readers that take over pending entries once these are old enough: key, group and age, with how many wait.
    claims: BTreeMap<(AwaitedKey, Bytes, u64), usize>,
    retries: retries::RetryTimes,
    confirmation: confirmation::Confirmation,
    /// Woken takers, ready to be proposed again.
    ready: Vec<Submission>,
    waiters_max: usize,
}

impl Waiters {
    pub(crate) fn new(waiters_max: usize) -> Self {
        Waiters {
            by_ticket: BTreeMap::new(),
            by_key: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            by_client: BTreeMap::new(),
            claims: BTreeMap::new(),
            retries: Default::default(),
            confirmation: Default::default(),
            ready: Vec::new(),
            waiters_max,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_ticket.len()
    }

    /// Returns `key` if a client waits on it.
    pub(crate) fn if_awaited(&self, key: AwaitedKey) -> Option<AwaitedKey> {
        self.by_key.contains_key(&key).then_some(key)
    }

    /// Every key somebody waits on.
    pub(crate) fn keys(&self) -> BTreeSet<AwaitedKey> {
        self.by_key.keys().cloned().collect()
    }

    /// Parks `waiter`, or ends it at once: its client is gone, its time is up, or the table is full.
    pub(crate) fn park(&mut self, waiter: Waiter) {
        if waiter.sender.is_closed() {
            return;
        }
        if self.by_ticket.len() >= self.waiters_max {
            waiter.sender.send(Answer::Busy);
            return;
        }
        if !self.confirmation.covers(&waiter) {
            self.confirmation.expect(&waiter);
        } else if waiter.park.deadline.is_some_and(|at| at <= Instant::now()) {
            return send_reply(waiter, Reply::NilArray);
        }
        for key in waiter.kind.keys() {
            self.by_key
                .entry(key)
                .or_default()
                .entry(waiter.kind.awaits())
                .or_default()
                .insert(waiter.ticket);
        }
        if let Some(at) = waiter.park.deadline {
            self.deadlines.insert((at, waiter.ticket));
        }
        for claim in waiter.kind.claims() {
            *self.claims.entry(claim).or_default() += 1;
        }
        self.by_client.insert(waiter.park.client, waiter.ticket);
        self.by_ticket.insert(waiter.ticket, waiter);
    }

    fn remove(&mut self, ticket: u64) -> Option<Waiter> {
        let waiter = self.by_ticket.remove(&ticket)?;
        for key in waiter.kind.keys() {
            if let Some(queue) = self.by_key.get_mut(&key) {
                if let Entry::Occupied(mut tickets) = queue.entry(waiter.kind.awaits()) {
                    tickets.get_mut().remove(&ticket);
                    if tickets.get().is_empty() {
                        tickets.remove();
                    }
                }
                if queue.is_empty() {
                    self.by_key.remove(&key);
                    self.retries.remove(&key);
                }
            }
        }
        if let Some(at) = waiter.park.deadline {
            self.deadlines.remove(&(at, ticket));
        }
        for claim in waiter.kind.claims() {
            match self.claims.get_mut(&claim) {
                Some(waiting) if *waiting > 1 => *waiting -= 1,
                _ => {
                    self.claims.remove(&claim);
                }
            }
        }
        if self.by_client.get(&waiter.park.client) == Some(&ticket) {
            self.by_client.remove(&waiter.park.client);
        }
        Some(waiter)
    }

    /// The client of `ticket` went away.
    pub(crate) fn cancel(&mut self, ticket: u64) {
        self.remove(ticket);
    }

    pub(crate) fn has_client(&self, client: u64) -> bool {
        self.by_client.contains_key(&client)
    }

    /// CLIENT UNBLOCK.
    pub(crate) fn unblock(&mut self, client: u64, how: Unblock) -> bool {
        let Some(waiter) = self.by_client.get(&client).copied().and_then(|ticket| self.remove(ticket)) else {
            return false;
        };
        let reply = match how {
            Unblock::Timeout => Reply::NilArray,
            Unblock::Error => Reply::Error(Refusal::Known(weir_stream::Cause::Unblocked)),
        };
        send_reply(waiter, reply);
        true
    }

    /// The earliest deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Answers nil to everybody whose time is up.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some((at, ticket)) = self.deadlines.first().copied() {
            if at > now {
                return;
            }
            self.deadlines.pop_first();
            if !self.is_confirmed(ticket) {
                self.confirmation.defer_timeout(ticket, now);
            } else if let Some(waiter) = self.remove(ticket) {
                send_reply(waiter, Reply::NilArray);
            }
        }
    }

    fn is_confirmed(&self, ticket: u64) -> bool {
        self.by_ticket.get(&ticket).is_none_or(|waiter| self.confirmation.covers(waiter))
    }

    /// Leadership is lost: whoever waited on this node as the leader is sent elsewhere.
    pub(crate) fn redirect_leader_clients(&mut self) {
        let led: Vec<u64> =
            self.by_ticket.iter().filter(|(_, w)| !w.kind.on_follower()).map(|(ticket, _)| *ticket).collect();
        for ticket in led {
            self.redirect(ticket);
        }
        // Woken, but not proposed again: not done either.
        for mut submission in self.ready.drain(..) {
            if let Some(sender) = submission.sender.take() {
                sender.send(Answer::Moved);
            }
        }
    }

    /// The replica has stopped: redirects all clients, including readers on a follower.
    pub(crate) fn redirect_all(&mut self) {
        self.redirect_leader_clients();
        while let Some(ticket) = self.by_ticket.keys().next().copied() {
            self.redirect(ticket);
        }
    }

    /// The shard no longer serves `slot`.
    pub(crate) fn redirect_slot(&mut self, slot: Slot) {
        let gone: Vec<u64> = self
            .by_ticket
            .iter()
            .filter(|(_, w)| w.kind.slots().any(|one| one == slot))
            .map(|(ticket, _)| *ticket)
            .collect();
        for ticket in gone {
            self.redirect(ticket);
        }
    }

    /// Sends away the clients whose slots have left the shard. An XREAD takes its resolved IDs along.
    pub(crate) fn redirect_unowned(&mut self, machine: &Machine) {
        let foreign = |waiter: &Waiter| waiter.kind.slots().find(|slot| !machine.owns(*slot));
        let gone: Vec<_> =
            self.by_ticket.values().filter_map(|waiter| Some((waiter.ticket, foreign(waiter)?))).collect();
        for (ticket, slot) in gone {
            match self.remove(ticket) {
                Some(Waiter { kind: WaiterKind::Plain { query, .. }, sender, .. }) => {
                    sender.send(Answer::Resume(Box::new(query)));
                }
                Some(waiter) => send_reply(waiter, Reply::Error(Refusal::NotOwned(slot))),
                None => {}
            }
        }
    }

    fn redirect(&mut self, ticket: u64) {
        if let Some(waiter) = self.remove(ticket) {
            waiter.sender.send(Answer::Moved);
        }
    }

    /// Keys on which pending entries have become old enough for readers that wait for that, and how long it takes
    /// until there are more, in ms.
    pub(crate) fn claims_due(&self, machine: &Machine, now_ms: u64) -> (BTreeSet<AwaitedKey>, Option<u64>) {
        let (mut due, mut next) = (BTreeSet::new(), None::<u64>);
        for (key, group, age) in self.claims.keys() {
            match machine.in_database(key.0).claim_due_ms(&key.1, group, *age) {
                Some(at) if at <= now_ms => {
                    due.insert(key.clone());
                }
                Some(at) => next = Some(next.map_or(at - now_ms, |next| next.min(at - now_ms))),
                None => {}
            }
        }
        (due, next)
    }

    /// Whether any client is blocked, or was woken and has not been proposed again.
    pub(crate) fn any(&self) -> bool {
        !self.by_ticket.is_empty() || !self.ready.is_empty()
    }

    /// Takes the woken, in the order in which they came.
    pub(crate) fn take_ready(&mut self) -> Vec<Submission> {
        self.ready.sort_by_key(|submission| submission.ticket);
        std::mem::take(&mut self.ready)
    }
}

fn send_reply(waiter: Waiter, reply: Reply) {
    waiter.sender.send(Answer::Reply { reply, index: 0 });
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;
    use weir_stream::{GroupReadId, Xreadgroup};

    /// Parks a reader of `group` on `keys`; its ticket is `ticket`.
    fn park(waiters: &mut Waiters, ticket: u64, group: &str, key: &str) -> oneshot::Receiver<Answer> {
        let (sender, receiver) = oneshot::channel();
        let command = Command::Xreadgroup(Xreadgroup {
            group: Bytes::copy_from_slice(group.as_bytes()),
            consumer: Bytes::from_static(b"c"),
            count: None,
            noack: false,
            keys: vec![(Bytes::copy_from_slice(key.as_bytes()), GroupReadId::New)],
            woken: false,
        });
        let park = Park { deadline: None, client: ticket };
        waiters.park(Waiter { ticket, park, sender: sender.into(), kind: WaiterKind::Taker(command) });
        receiver
    }

    #[test]
    fn a_new_entry_wakes_the_first_connected_reader_of_each_group() {
        let mut waiters = Waiters::new(10);
        let gone = park(&mut waiters, 1, "b", "k");
        let _others = [("a", "k"), ("a", "k"), ("c", "other")]
            .iter()
            .zip(2..)
            .map(|((group, key), ticket)| park(&mut waiters, ticket, group, key))
            .collect::<Vec<_>>();
        drop(gone);
        let mut taken = || {
            waiters
                .take_for(&(Database::ZERO, "k".into()), weir_stream::Added::Entries, 1)
                .iter()
                .map(|rider| rider.ticket)
                .collect::<Vec<_>>()
        };
        assert_eq!(taken(), [2], "one reader of group a is woken; group b's reader has disconnected");
        assert_eq!(taken(), [3], "the next entry is for the next reader");
        assert!(taken().is_empty());
        assert_eq!(waiters.len(), 1, "the reader of another key stays blocked");
    }
}
