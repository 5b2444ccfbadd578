//! The client connections of this node, for CLIENT LIST, KILL, INFO and UNBLOCK, and for the limit on their number.

pub(crate) mod binding;
pub(crate) mod drain;
pub mod inbox;
pub(crate) mod overdraft;
pub(crate) mod patience;
pub mod pause;
pub(crate) mod stalls;

use binding::Binding;
use bytes::Bytes;
use drain::{Drain, Phase};
use futures_util::task::AtomicWaker;
use inbox::{Delivery, Inbox};
use overdraft::Overdrafts;
use parking_lot::Mutex;
use patience::Patience;
use stalls::Stalls;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_command::request::client::{ClientFilter, ClientType, TrackingOptions};
use weir_shard::backlog::Backlog;
use weir_shard::memory::ClientMemory;
use weir_shard::{SessionClaim, ShardHandle, Unblock};
use weir_stream::Slot;

/// A client's global id is its node's number times this, plus its number on that node.
pub(crate) const IDS_PER_NODE: u64 = 1_000_000_000_000;

/// The open connections by ID. IDs increase and are never reused.
#[derive(Debug, Default)]
pub struct Clients {
    registry: Mutex<Registry>,
    /// Added to a local ID to get the global ID.
    id_offset: u64,
    pub(crate) memory: Arc<ClientMemory>,
    pub(crate) drain: Drain,
    pub(crate) stalls: Arc<Stalls>,
    pub(crate) overdrafts: Overdrafts,
}

#[derive(Debug, Default)]
struct Registry {
    last_id: u64,
    open: BTreeMap<u64, Arc<Client>>,
}

/// The part of a connection that other tasks can inspect and act on.
#[derive(Debug)]
pub struct Client {
    /// The connection's ID on this node.
    pub id: u64,
    /// Unique in the cluster. The plain port shows this instead of `id`.
    pub(crate) global_id: u64,
    /// The client's address.
    pub addr: SocketAddr,
    /// The address on this node that the client connected to.
    pub local_addr: SocketAddr,
    /// The kind of port that the client connected to.
    pub kind: Kind,
    /// Monotonic time at which it was accepted.
    pub since: Duration,
    /// The replies that are complete but have not been sent yet.
    pub backlog: Arc<Backlog>,
    /// The push messages that have not been sent yet.
    pub inbox: Inbox,
    state: Mutex<State>,
    killed: AtomicBool,
    /// If set, the connection closes once it has replied to all commands that it has received and is not in a
    /// transaction.
    dismissed: AtomicBool,
    /// Set once the node has begun to stop.
    is_draining: AtomicBool,
    pub(crate) patience: Patience,
    stalls: Arc<Stalls>,
    /// The connection was found open after this many of the node's stalls.
    checked_stalls: AtomicU64,
    binding: Mutex<Option<Arc<Binding>>>,
    waker: AtomicWaker,
}

/// What CLIENT LIST shows of a connection beyond its addresses.
#[derive(Debug, Default, Clone)]
pub struct State {
    /// The name set with CLIENT SETNAME.
    pub name: Bytes,
    /// The value set with CLIENT SETINFO LIB-NAME.
    pub library_name: Bytes,
    /// The value set with CLIENT SETINFO LIB-VER.
    pub library_version: Bytes,
    /// Name of the command last received.
    pub command: &'static str,
    /// Monotonic time of the last input.
    pub active: Duration,
    /// Protocol version.
    pub proto: i64,
    /// The number of commands queued by MULTI, or `None` outside a transaction.
    pub queued: Option<usize>,
    /// Whether the client has sent READONLY.
    pub readonly: bool,
    /// The database chosen with SELECT.
    pub database: weir_stream::Database,
    /// The database that this client addresses as number 0. `plain-database` can make it another one.
    pub zero: weir_stream::Database,
    /// The options of CLIENT TRACKING, without the prefixes. `None` if tracking is off.
    pub tracking: Option<TrackingOptions>,
    /// Whether the client has sent MONITOR.
    pub monitors: bool,
    /// The numbers of channels, patterns and shard channels that the client subscribes to.
    pub subscriptions: [usize; 3],
    /// The name of the connection's ACL user.
    pub user: Bytes,
    /// The connection will close itself after sending its replies, so the deletion of its user must not close it
    /// sooner.
    pub leaving: bool,
    /// The local shard in which a command of this connection may be blocked.
    pub blocked_at: Option<ShardHandle>,
    /// The slot of a blocking command that came through the plain port. It may be blocked at that slot's leader, on any
    /// node.
    pub forwarded: Option<Slot>,
}

impl Clients {
    pub(crate) fn of_node(number: u64) -> Clients {
        Clients { id_offset: number * IDS_PER_NODE, ..Clients::default() }
    }

    /// Converts a global id of this node to the client's number. Other ids stay as they are.
    pub(crate) fn local_id(&self, id: u64) -> u64 {
        id.checked_sub(self.id_offset).filter(|number| *number < IDS_PER_NODE).unwrap_or(id)
    }

    /// Registers a new connection, unless `max` connections are already open.
    pub fn register(
        &self,
        max: usize,
        addr: SocketAddr,
        local_addr: SocketAddr,
        kind: Kind,
        now: Duration,
        backlog: Backlog,
    ) -> Option<Arc<Client>> {
        let mut registry = self.registry.lock();
        if registry.open.len() >= max {
            return None;
        }
        registry.last_id += 1;
        let client = Arc::new(Client {
            id: registry.last_id,
            global_id: self.id_offset + registry.last_id,
            addr,
            local_addr,
            kind,
            since: now,
            backlog: Arc::new(backlog),
            inbox: Inbox::default(),
            state: Mutex::new(State { active: now, proto: 2, command: "NULL", ..State::default() }),
            killed: AtomicBool::new(false),
            dismissed: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            patience: Patience::default(),
            stalls: self.stalls.clone(),
            checked_stalls: AtomicU64::new(self.stalls.count()),
            binding: Mutex::new(None),
            waker: AtomicWaker::new(),
        });
        registry.open.insert(client.id, client.clone());
        Some(client)
    }

    /// The connection with this local or global ID.
    pub(crate) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.registry.lock().open.get(&self.local_id(id)).cloned()
    }

    /// Removes a closed connection from the registry.
    pub fn remove(&self, id: u64) {
        self.registry.lock().open.remove(&id);
    }

    /// Number of open connections.
    pub fn len(&self) -> usize {
        self.registry.lock().open.len()
    }

    /// Whether no connection is open.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The connections that match `filter`, ordered by ID. `me` is the ID of the calling connection.
    pub fn matching(&self, filter: &ClientFilter, me: u64, now: Duration) -> Vec<Arc<Client>> {
        let all: Vec<Arc<Client>> = self.registry.lock().open.values().cloned().collect();
        all.into_iter().filter(|client| client.fits(filter, me, now)).collect()
    }

    /// Closes the connections that match `filter`, and returns their number. `me` is the ID of the calling connection.
    pub fn kill(&self, filter: &ClientFilter, me: u64, now: Duration) -> usize {
        let matching = self.matching(filter, me, now);
        matching.iter().for_each(|client| client.kill());
        matching.len()
    }

    /// Moves a planned stop on to `phase`, and wakes all connections so that they follow.
    pub(crate) fn advance_drain(&self, phase: Phase) {
        self.drain.advance(phase);
        self.registry.lock().open.values().for_each(|client| client.wake());
    }

    /// Halts the connections to the plain port that `phase` would close. They close when the node stops or resumes.
    pub(crate) fn halt_plain_port(&self, phase: Phase) {
        self.drain.advance_plain_port(phase);
        self.advance_drain(Phase::NoJobs);
    }

    /// Hands out jobs again, unless the node is stopping.
    pub(crate) fn resume_jobs(&self) {
        self.drain.resume();
        self.registry.lock().open.values().for_each(|client| client.wake());
    }

    /// Closes all connections, at shutdown.
    pub fn kill_all(&self) {
        let all: Vec<Arc<Client>> = self.registry.lock().open.values().cloned().collect();
        all.iter().for_each(|client| client.kill());
    }

    /// Closes the connections to the plain port, except those that are running an operator's command.
    pub(crate) fn kill_plain_port_applications(&self) {
        self.plain_port_applications().for_each(|client| client.kill());
    }

    /// As [`Clients::kill_plain_port_applications`], but each connection first replies to all commands that it has
    /// received. Otherwise client libraries would send those commands again.
    pub(crate) fn dismiss_plain_port_applications(&self) {
        self.plain_port_applications().for_each(|client| client.dismiss());
    }

    /// Lets the dismissed connections that have not closed yet stay open.
    pub(crate) fn cancel_dismissals(&self) {
        self.registry
            .lock()
            .open
            .values()
            .for_each(|client| client.dismissed.store(false, Ordering::Release));
    }

    fn plain_port_applications(&self) -> impl Iterator<Item = Arc<Client>> {
        let all: Vec<Arc<Client>> = self.registry.lock().open.values().cloned().collect();
        let is_application = |client: &Arc<Client>| !client.state.lock().command.starts_with("weir|");
        all.into_iter().filter(|client| client.kind == Kind::Whole).filter(is_application)
    }

    /// Closes the connections whose user has been deleted, and wakes the others so that blocked ones check their
    /// permissions again.
    pub fn users_changed(&self, users: &Directory) {
        let all: Vec<Arc<Client>> = self.registry.lock().open.values().cloned().collect();
        for client in all {
            let (user, leaving) = {
                let state = client.state.lock();
                (state.user.clone(), state.leaving)
            };
            match users.get(&user) {
                None if !leaving => client.kill(),
                _ => client.waker.wake(),
            }
        }
    }

    /// The total size of the replies and push messages that have not been sent yet.
    pub fn backlog_bytes(&self) -> usize {
        self.registry.lock().open.values().map(|client| client.waiting_bytes()).sum()
    }

    /// The largest amount of unsent output of any connection, in bytes.
    pub fn largest_backlog(&self) -> usize {
        self.registry.lock().open.values().map(|client| client.waiting_bytes()).max().unwrap_or(0)
    }

    /// Wakes the task of every connection, so that it checks again the condition that it is waiting for.
    pub fn wake_all(&self) {
        let all: Vec<Arc<Client>> = self.registry.lock().open.values().cloned().collect();
        all.iter().for_each(|client| client.waker.wake());
    }

    /// The slot at whose leader a command of this connection may be blocked, if the command came through the plain
    /// port.
    pub fn forwarded(&self, id: u64) -> Option<Slot> {
        self.registry.lock().open.get(&id).and_then(|client| client.state.lock().forwarded)
    }

    /// Whether any connection has a blocking command that may wait on another node.
    pub(crate) fn any_forwarded(&self) -> bool {
        self.registry.lock().open.values().any(|client| client.state.lock().forwarded.is_some())
    }

    /// Unblocks the connection's blocking command. Returns `false` if it has none.
    pub fn unblock(&self, id: u64, how: Unblock) -> bool {
        let client = self.registry.lock().open.get(&id).cloned();
        let shard = client.and_then(|client| client.state.lock().blocked_at.clone());
        shard.is_some_and(|shard| shard.unblock(id, how))
    }
}

impl Client {
    fn dismiss(&self) {
        self.dismissed.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(crate) fn is_dismissed(&self) -> bool {
        self.dismissed.load(Ordering::Acquire)
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.is_draining.store(is_draining, Ordering::Relaxed);
    }

    /// Whether a blocked command should outlast an outage. A client that has a session or was dismissed can go to another
    /// node instead.
    pub(crate) fn waits_out_outages(&self) -> bool {
        !self.is_dismissed() && !self.is_draining.load(Ordering::Relaxed) && self.binding.lock().is_none()
    }

    /// Returns the number of the node's stalls, unless the connection has been found open since the last.
    pub(crate) fn unchecked_stalls(&self) -> Option<u64> {
        Some(self.stalls.count()).filter(|count| *count != self.checked_stalls.load(Ordering::Acquire))
    }

    pub(crate) fn set_checked_stalls(&self, count: u64) {
        self.checked_stalls.store(count, Ordering::Release);
    }

    /// Opens or ends the connection's session.
    pub(crate) fn set_binding(&self, binding: Option<Binding>) {
        *self.binding.lock() = binding.map(Arc::new);
    }

    /// The connection's session, if it has one.
    pub(crate) fn binding(&self) -> Option<Arc<Binding>> {
        self.binding.lock().clone()
    }

    /// What the leader of `shard` needs to check the connection's writes, if it has a session.
    pub(crate) fn claim(&self, shard: ShardId) -> Option<SessionClaim> {
        self.binding.lock().as_ref().map(|binding| binding.claim(shard))
    }

    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    fn waiting_bytes(&self) -> usize {
        self.backlog.bytes() + self.inbox.bytes()
    }

    /// Whether the client has sent MONITOR.
    pub fn monitors(&self) -> bool {
        self.state.lock().monitors
    }

    pub(crate) fn zero(&self) -> weir_stream::Database {
        self.state.lock().zero
    }

    /// Changes the state that CLIENT LIST shows.
    pub fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
    }

    /// Returns a copy of the state that CLIENT LIST shows.
    pub fn state(&self) -> State {
        self.state.lock().clone()
    }

    /// Makes the connection close once it has sent the output that is ready.
    pub fn kill(&self) {
        self.killed.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Queues a push message. If more than `max` bytes would be queued, closes the connection instead and returns
    /// `false`.
    pub fn deliver(&self, delivery: Delivery, max: usize) -> bool {
        let fits = self.inbox.put(delivery, max);
        match fits {
            true => self.waker.wake(),
            false => self.kill(),
        }
        fits
    }

    /// Returns whether the connection has been killed, and registers its task to be woken when that happens.
    pub fn poll_killed(&self, cx: &mut std::task::Context<'_>) -> bool {
        self.waker.register(cx.waker());
        self.killed.load(Ordering::Acquire)
    }

    /// The connection's type, as CLIENT LIST TYPE filters by it.
    fn client_type(&self) -> ClientType {
        match self.state.lock().subscriptions {
            [0, 0, 0] => ClientType::Normal,
            _ => ClientType::PubSub,
        }
    }

    fn fits(&self, filter: &ClientFilter, me: u64, now: Duration) -> bool {
        filter.ids.as_ref().is_none_or(|ids| ids.contains(&self.id) || ids.contains(&self.global_id))
            && filter.kind.is_none_or(|kind| kind == self.client_type())
            && filter.addr.as_ref().is_none_or(|addr| *addr == self.addr.to_string())
            && filter.local_addr.as_ref().is_none_or(|addr| *addr == self.local_addr.to_string())
            && filter.user.as_ref().is_none_or(|user| *user == self.state.lock().user)
            && !(filter.skip_me && self.id == me)
            && now.saturating_sub(self.since).as_secs() >= filter.age_s_min
    }

    /// The reply to CLIENT ID.
    pub(crate) fn shown_id(&self) -> u64 {
        if self.kind == Kind::Whole { self.global_id } else { self.id }
    }

    /// One line of CLIENT LIST, with its line end. It does not show a forwarded command as blocked: only its leader knows.
    pub fn line(&self, now: Duration) -> String {
        self.line_with(self.shown_id(), false, now)
    }

    pub(crate) fn line_with(&self, id: u64, is_blocked_elsewhere: bool, now: Duration) -> String {
        let state = self.state();
        let is_blocked_here = state.blocked_at.as_ref().is_some_and(|shard| shard.is_blocked(self.id));
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let mut flags = String::new();
        for (set, flag) in [
            (state.monitors, 'O'),
            (state.subscriptions != [0; 3], 'P'),
            (is_blocked_here || is_blocked_elsewhere, 'b'),
            (state.queued.is_some(), 'x'),
            (state.tracking.is_some(), 't'),
            (state.tracking.as_ref().is_some_and(|tracking| tracking.broadcast), 'B'),
            (state.readonly, 'r'),
        ] {
            if set {
                flags.push(flag);
            }
        }
        if flags.is_empty() {
            flags.push('N');
        }
        let mut line = String::new();
        let _ = writeln!(
            line,
            "id={} addr={} laddr={} fd=0 name={} age={} idle={} flags={flags} db={} sub={} psub={} ssub={} multi={} \
             watch=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem={} tot-mem=0 events=r \
             cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            id,
            self.addr,
            self.local_addr,
            text(&state.name),
            now.saturating_sub(self.since).as_secs(),
            now.saturating_sub(state.active).as_secs(),
            state.database,
            state.subscriptions[0],
            state.subscriptions[1],
            state.subscriptions[2],
            state.queued.map_or(-1, |n| n as i64),
            self.waiting_bytes(),
            state.command,
            text(&state.user),
            state.tracking.as_ref().map_or(-1, |tracking| tracking.redirect.unwrap_or(0)),
            state.proto,
            text(&state.library_name),
            text(&state.library_version),
        );
        line
    }
}

/// The kind of port on which a client connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A cluster port without TLS.
    Plain,
    /// A cluster port with TLS.
    Tls,
    /// The plain port, for clients without cluster support. The node forwards each command to the leader of its shard.
    Whole,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn the_connection_limit_counts_only_open_connections() {
        let clients = Clients::default();
        let open =
            |port| clients.register(2, addr(port), addr(7001), Kind::Plain, Duration::ZERO, Backlog::new(9));
        let (first, second) = (open(1), open(2));
        assert!(open(3).is_none());
        clients.remove(first.unwrap().id);
        assert_eq!(open(3).unwrap().id, 3);
        drop(second);
    }

    #[test]
    fn kill_selects_the_connections_that_match_all_filters() {
        let clients = Clients::default();
        let me =
            clients.register(9, addr(1), addr(7001), Kind::Plain, Duration::ZERO, Backlog::new(9)).unwrap();
        let old =
            clients.register(9, addr(2), addr(7001), Kind::Plain, Duration::ZERO, Backlog::new(9)).unwrap();
        let young = clients
            .register(9, addr(3), addr(7001), Kind::Plain, Duration::from_secs(60), Backlog::new(9))
            .unwrap();
        let now = Duration::from_secs(61);
        let count = |filter: ClientFilter| clients.matching(&filter, me.id, now).len();
        assert_eq!(count(ClientFilter::default()), 3);
        assert_eq!(count(ClientFilter { skip_me: true, ..Default::default() }), 2);
        assert_eq!(count(ClientFilter { skip_me: true, age_s_min: 30, ..Default::default() }), 1);
        assert_eq!(count(ClientFilter { addr: Some("127.0.0.1:3".into()), ..Default::default() }), 1);
        assert_eq!(count(ClientFilter { kind: Some(ClientType::Other), ..Default::default() }), 0);
        assert_eq!(
            count(ClientFilter { ids: Some(vec![old.id]), addr: Some("x".into()), ..Default::default() }),
            0
        );
        young.update(|state| state.name = Bytes::from_static(b"worker"));
        assert!(
            young.line(now).starts_with(
                "id=3 addr=127.0.0.1:3 laddr=127.0.0.1:7001 fd=0 name=worker age=1 idle=1 flags=N"
            )
        );
    }
}
