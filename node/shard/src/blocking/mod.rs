//! The clients that are blocked in XREAD, XREADGROUP or a blocking pop, queued per key in order of arrival.
//!
//! Each blocked client is a [`Waiter`], and its ticket is its position in the queue. A client that is woken
//! and finds nothing keeps its position and its deadline. XREADGROUP and pops change the state, so they are
//! called *takers* and must be proposed again when they are woken.
//!
//! `serve` picks the clients that a write serves, and `retries` wakes group readers when a retry is due.
//! `confirmation` delays the timeout of a client that blocked without a log entry until leadership is
//! confirmed. `silent` skips the clients of a node that has stopped responding.

mod confirmation;
mod retries;
mod serve;
mod silent;

use crate::memory::blocked::BlockedClients;
use crate::request::{Answer, AnswerSender, Park, Submission, Unblock};
use bytes::Bytes;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_env::mark;
use weir_env::time::Instant;
use weir_stream::{Awaited, Command, Database, Key, Machine, Query, Refusal, Reply, Slot};

/// A blocked client and its command.
pub(crate) struct Waiter {
    pub(crate) ticket: u64,
    pub(crate) park: Park,
    pub(crate) sender: AnswerSender,
    pub(crate) kind: WaiterKind,
}

/// The command in which a client is blocked.
pub(crate) enum WaiterKind {
    /// An XREAD. Any `$` was replaced with the stream's last ID when the client blocked. `follower` is set
    /// for a follower read from a READONLY connection.
    Plain { query: Query, follower: bool },
    /// A command that consumes the data that it waits for: XREADGROUP with `>`, or a pop. It is proposed
    /// again when it is woken.
    Taker(Command),
}

/// A key on which clients can block, with its database.
pub(crate) type AwaitedKey = (Database, Key);

/// The token, consumer and group of an XTAKE, and its stream.
type TakeToken = ([Bytes; 3], AwaitedKey);

/// Returns the keys on which `command` blocks.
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

    /// For an XREADGROUP with CLAIM, which also waits for pending entries to become idle, returns each key
    /// with the group and the minimum idle time in milliseconds. Empty for other commands.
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

    /// Identifies an XTAKE with TOKEN.
    fn take_token(&self) -> Option<TakeToken> {
        let WaiterKind::Taker(command) = self else { return None };
        let (take, _) = command.job_take()?;
        let names = [take.token.as_ref()?, &take.read.consumer, &take.read.group];
        Some((names.map(Bytes::clone), awaited(command).next()?))
    }

    fn on_follower(&self) -> bool {
        matches!(self, WaiterKind::Plain { follower: true, .. })
    }
}

/// The tickets of the clients that are blocked on one key, grouped by the kind of data that they wait for.
/// XREAD clients are stored under `None`.
type Queue = BTreeMap<Option<Awaited>, BTreeSet<u64>>;

/// All blocked clients of one replica.
pub(crate) struct Waiters {
    by_ticket: BTreeMap<u64, Waiter>,
    by_key: BTreeMap<AwaitedKey, Queue>,
    /// The tickets that are left out of `by_key` while their node is silent.
    skipped: BTreeSet<u64>,
    /// The deadline and ticket of each client that has a timeout, earliest first.
    deadlines: BTreeSet<(Instant, u64)>,
    /// The ticket of each blocked client by its client ID, for CLIENT UNBLOCK.
    by_client: BTreeMap<u64, u64>,
    /// The ticket of each blocked XTAKE that has a TOKEN.
    by_token: BTreeMap<TakeToken, u64>,
    /// The number of blocked XREADGROUP CLAIM commands for each key, group and minimum idle time.
    claims: BTreeMap<(AwaitedKey, Bytes, u64), usize>,
    retries: retries::RetryTimes,
    confirmation: confirmation::Confirmation,
    /// The commands of woken clients, which the batcher has yet to propose again.
    ready: Vec<Submission>,
    /// The blocked clients of all shards of the node, and their limit.
    on_node: Arc<BlockedClients>,
    waiters_max: usize,
}

impl Waiters {
    pub(crate) fn new(waiters_max: usize, on_node: Arc<BlockedClients>) -> Self {
        Waiters {
            by_ticket: BTreeMap::new(),
            by_key: BTreeMap::new(),
            skipped: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            by_client: BTreeMap::new(),
            by_token: BTreeMap::new(),
            claims: BTreeMap::new(),
            retries: Default::default(),
            confirmation: Default::default(),
            ready: Vec::new(),
            on_node,
            waiters_max,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_ticket.len()
    }

    /// Returns `key` if a client is blocked on it.
    pub(crate) fn if_awaited(&self, key: AwaitedKey) -> Option<AwaitedKey> {
        self.by_key.contains_key(&key).then_some(key)
    }

    /// Returns every key on which a client is blocked.
    pub(crate) fn keys(&self) -> BTreeSet<AwaitedKey> {
        self.by_key.keys().cloned().collect()
    }

    /// Blocks a client, unless it has disconnected. It gets a reply at once if too many clients are blocked,
    /// or if its deadline has passed and leadership is confirmed.
    pub(crate) fn park(&mut self, mut waiter: Waiter) {
        if waiter.sender.is_closed() {
            return;
        }
        if waiter.sender.is_revoked() {
            mark!("revoked client does not block");
            return waiter.sender.send(Answer::Moved);
        }
        let is_confirmed = self.confirmation.covers(&waiter);
        if is_confirmed && waiter.park.deadline.is_some_and(|at| at <= Instant::now()) {
            return send_reply(waiter, Reply::NilArray);
        }
        if let Some(token) = waiter.kind.take_token() {
            // A client repeats its token after giving up on a connection, which may still look open. Jobs must not go there.
            match self.by_token.get(&token) {
                Some(newer) if *newer > waiter.ticket => return send_reply(waiter, Reply::NilArray),
                Some(&older) => {
                    self.remove(older).into_iter().for_each(|older| send_reply(older, Reply::NilArray))
                }
                None => {}
            }
        }
        waiter.sender.place = waiter.sender.place.take().or_else(|| self.on_node.admit(self.waiters_max));
        if waiter.sender.place.is_none() {
            mark!("too many blocked clients");
            return waiter.sender.send(Answer::Busy);
        }
        if !is_confirmed {
            self.confirmation.expect(&waiter);
        }
        if let Some(token) = waiter.kind.take_token() {
            self.by_token.insert(token, waiter.ticket);
        }
        if let Some(at) = waiter.park.deadline {
            self.deadlines.insert((at, waiter.ticket));
        }
        for claim in waiter.kind.claims() {
            *self.claims.entry(claim).or_default() += 1;
        }
        self.by_client.insert(waiter.park.client, waiter.ticket);
        let ticket = waiter.ticket;
        self.by_ticket.insert(ticket, waiter);
        self.enqueue(ticket);
    }

    /// Adds a blocked client to the queues of its keys.
    fn enqueue(&mut self, ticket: u64) {
        let Some(waiter) = self.by_ticket.get(&ticket) else { return };
        for key in waiter.kind.keys() {
            self.by_key.entry(key).or_default().entry(waiter.kind.awaits()).or_default().insert(ticket);
        }
    }

    /// Takes a blocked client out of the queues of its keys.
    fn dequeue(&mut self, ticket: u64) {
        let Some(waiter) = self.by_ticket.get(&ticket) else { return };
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
    }

    fn remove(&mut self, ticket: u64) -> Option<Waiter> {
        if !self.skipped.remove(&ticket) {
            self.dequeue(ticket);
        }
        let waiter = self.by_ticket.remove(&ticket)?;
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
        if let Some(token) = waiter.kind.take_token() {
            self.by_token.remove(&token);
        }
        if self.by_client.get(&waiter.park.client) == Some(&ticket) {
            self.by_client.remove(&waiter.park.client);
        }
        Some(waiter)
    }

    /// Removes a blocked client that has disconnected.
    pub(crate) fn cancel(&mut self, ticket: u64) {
        self.remove(ticket);
    }

    pub(crate) fn has_client(&self, client: u64) -> bool {
        self.by_client.contains_key(&client)
    }

    /// Unblocks `client` with a nil reply or an error, for CLIENT UNBLOCK. Returns `false` if it is not
    /// blocked.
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

    /// Returns the earliest deadline of any blocked client.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Replies with nil to the clients whose deadline has passed. For a client that blocked without a log
    /// entry, the reply waits until leadership is confirmed.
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

    /// Redirects the blocked clients after this replica has lost leadership. Follower reads stay blocked.
    pub(crate) fn redirect_leader_clients(&mut self) {
        let led: Vec<u64> =
            self.by_ticket.iter().filter(|(_, w)| !w.kind.on_follower()).map(|(ticket, _)| *ticket).collect();
        for ticket in led {
            self.redirect(ticket);
        }
        // These commands were woken but not proposed yet. They have had no effect, so a redirect is safe.
        for mut submission in self.ready.drain(..) {
            if let Some(sender) = submission.sender.take() {
                sender.send(Answer::Moved);
            }
        }
    }

    /// Redirects all blocked clients, including follower reads, after the replica has stopped.
    pub(crate) fn redirect_all(&mut self) {
        self.redirect_leader_clients();
        while let Some(ticket) = self.by_ticket.keys().next().copied() {
            self.redirect(ticket);
        }
    }

    /// Redirects the clients that are blocked on a key in `slot`, which the shard no longer serves.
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

    /// Unblocks the clients with a key in a slot that the shard no longer owns. An XREAD is returned with its
    /// resolved IDs, so that it can continue at the new owner without missing an entry.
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

    /// Checks the blocked XREADGROUP CLAIM commands. Returns the keys that have a pending entry which is idle
    /// long enough to be claimed, and the milliseconds until that is true of another key.
    pub(crate) fn claims_due(&self, machine: &Machine, now_ms: u64) -> (BTreeSet<AwaitedKey>, Option<u64>) {
        let (mut due, mut next) = (BTreeSet::new(), None::<u64>);
        for (key, group, age) in self.claims.keys() {
            match machine.in_database(key.0).next_claim_check_ms(now_ms, &key.1, group, *age) {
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

    /// Takes the commands of the woken clients, in the order in which the clients first arrived.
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
    use crate::request::presence::Presence;
    use tokio::sync::oneshot;
    use weir_env::time::Duration;
    use weir_stream::{GroupReadId, Xreadgroup};

    /// Blocks an XREADGROUP of `group` on `key`, and returns the receiver of its reply.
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
    fn the_readers_of_a_silent_node_keep_their_place_until_its_lease_is_revoked() {
        let (mut waiters, presence) = (Waiters::new(10, Arc::default()), Arc::new(Presence::default()));
        let mut replies = [1, 2, 3, 4].map(|ticket| park(&mut waiters, ticket, "g", "k"));
        for waiter in waiters.by_ticket.values_mut().take(2) {
            waiter.sender.presence = Some(presence.clone());
        }
        let key: AwaitedKey = (Database::ZERO, "k".into());
        let next = |waiters: &mut Waiters| waiters.take_for(&key, weir_stream::Added::Entries, 1)[0].ticket;
        assert_eq!(next(&mut waiters), 3);

        presence.renew(Instant::now());
        assert!(waiters.review().is_empty(), "a late reply proves nothing");
        assert!(presence.renew(Instant::now() + Duration::from_secs(3600)));
        assert!(waiters.review().contains(&key));
        assert_eq!(next(&mut waiters), 1);

        presence.revoke();
        assert_eq!(next(&mut waiters), 4);
        waiters.review();
        assert!(matches!(replies[1].try_recv(), Ok(Answer::Moved)));
        assert!(!waiters.any() && waiters.skipped.is_empty());
    }

    #[test]
    fn the_shards_of_a_node_share_the_limit_on_blocked_clients() {
        let on_node = Arc::default();
        let [mut first, mut second] = [(); 2].map(|()| Waiters::new(2, Arc::clone(&on_node)));
        let _blocked = [park(&mut first, 1, "g", "k"), park(&mut second, 2, "g", "k")];
        assert!(matches!(park(&mut second, 3, "g", "k").try_recv(), Ok(Answer::Busy)));
        drop(first);
        second.cancel(2);
        let _blocked = [4, 5].map(|ticket| park(&mut second, ticket, "g", "k"));
        assert_eq!(second.len(), 2);
    }

    #[test]
    fn a_woken_client_keeps_its_place_until_it_has_a_reply() {
        let mut waiters = Waiters::new(1, Arc::default());
        let mut reply = park(&mut waiters, 1, "g", "k");
        let woken = waiters.remove(1).unwrap();
        assert!(matches!(park(&mut waiters, 2, "g", "k").try_recv(), Ok(Answer::Busy)));
        waiters.park(woken);
        assert!(reply.try_recv().is_err() && waiters.len() == 1);
    }

    #[test]
    fn a_new_entry_wakes_the_first_connected_reader_of_each_group() {
        let mut waiters = Waiters::new(10, Arc::default());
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
