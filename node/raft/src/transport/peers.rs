//! The client side of the peer protocol.
//!
//! All groups share up to four connections per peer. Traffic is divided among them by kind, so that a heartbeat does
//! not queue behind a large entry or a forwarded client command.
//!
//! The protocol is gRPC over the node's [`weir_env::Net`]. Messages are raw bytes, so there is no generated code. Every
//! call names the cluster, the sender and the receiver, and the receiver rejects a call if any of them is wrong. A
//! connection is opened by the first call that needs it. If it breaks, the next call opens a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use openraft::errors::{NetworkError, Unreachable};
use parking_lot::{Mutex, RwLock};
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};
use tower::ServiceExt;
use weir_auth::Authenticator;
use weir_env::time::Instant;
use weir_env::{BoxFuture, Env};
use weir_store::GroupId;

use crate::protocol::types::RpcError;
use crate::transport::access::{Access, Callee};
use crate::transport::connection::{Connection, DialError, Dialer};
use crate::transport::grpc::{
    HEADER_CLUSTER, HEADER_FROM, HEADER_FROM_HEX, HEADER_GROUP, HEADER_KIND, HEADER_TO, MESSAGE_BYTES_MAX,
    NO_GROUP, RawCodec, method,
};
use crate::transport::hedge::{SPARE_AGE_MAX, hedged};
use crate::transport::latency::{Local, Path, excess};
use crate::transport::line::Line;
use crate::transport::rollback_suspects::RollbackSuspects;
use crate::transport::shared_calls::PART_BYTES_MAX;
use crate::transport::vitals::{DiskSpeed, LinkSpeed};
use crate::transport::watchdog::metered;
use crate::{Error, NodeId};

/// A call with a payload up to this size may use the connection that carries heartbeats.
const URGENT_BYTES_MAX: usize = 16 << 10;

/// The identity that this node presents to its peers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PeerIdentity {
    /// The cluster's ID. It is empty until the cluster has been bootstrapped.
    pub cluster_id: String,
    /// This node's unique ID, as 40 hex digits.
    pub node_hex: String,
}

/// Makes calls to the other nodes. Cloning is cheap, and all clones share the same connections.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    env: Env,
    access: Arc<Access>,
    me: RwLock<Me>,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// Connections by address, for calls made before node numbers are known.
    by_addr: RwLock<BTreeMap<String, Arc<Connection>>>,
    local: Arc<Local>,
    made: Instant,
    suspects: Arc<RollbackSuspects>,
}

#[derive(Clone)]
struct Me {
    id: NodeId,
    identity: PeerIdentity,
}

struct Peer {
    addr: RwLock<String>,
    hex: RwLock<Option<String>>,
    dialer: Dialer,
    /// One connection per kind of traffic, indexed by [`Line`].
    connections: RwLock<[Option<Arc<Connection>>; 4]>,
    /// The connection for repeated votes. It closes when the last of them has ended.
    spare: Mutex<Weak<Connection>>,
}

impl Peer {
    fn spare(&self, callee: Callee) -> Arc<Connection> {
        let mut spare = self.spare.lock();
        // It is not an urgent connection, whose closing would be taken for the peer's exit.
        let dial = || self.dialer.lazy(self.addr.read().clone(), Line::Work, callee);
        let is_usable = |open: &Arc<Connection>| open.callee == callee && open.made.elapsed() < SPARE_AGE_MAX;
        let connection = spare.upgrade().filter(is_usable).unwrap_or_else(dial);
        *spare = Arc::downgrade(&connection);
        connection
    }

    /// Drops the connections that a new leader needs, if they were made before `time`. Calls in flight keep them.
    fn redial_older_than(&self, time: Instant) {
        let mut connections = self.connections.write();
        for line in [Line::Urgent, Line::Bulk] {
            connections[line as usize].take_if(|connection| connection.made < time);
        }
    }
}

impl Peers {
    /// Creates a client for the node `me`. No connection is opened until the first call.
    pub fn new(env: Env, me: NodeId, identity: PeerIdentity) -> Self {
        let access = Arc::new(Access::default());
        access.set_me(me, &identity.cluster_id);
        Self::with_access(env, me, identity, access)
    }

    fn with_access(env: Env, me: NodeId, identity: PeerIdentity, access: Arc<Access>) -> Self {
        Self(Arc::new(Inner {
            env,
            access,
            me: RwLock::new(Me { id: me, identity }),
            peers: RwLock::default(),
            by_addr: RwLock::default(),
            local: Arc::default(),
            made: Instant::now(),
            suspects: Arc::default(),
        }))
    }

    /// Returns a client for the same node that shares no connections with this one. It shares the authentication keys,
    /// but starts without any peer addresses.
    pub(crate) fn detached(&self) -> Self {
        Self::with_access(self.0.env.clone(), self.me(), self.identity(), self.0.access.clone())
    }

    pub(crate) fn access(&self) -> &Arc<Access> {
        &self.0.access
    }

    pub(crate) fn local(&self) -> &Arc<Local> {
        &self.0.local
    }

    pub(crate) fn path(&self, to: NodeId) -> Arc<Path> {
        self.peer(to).dialer.path.clone()
    }

    pub(crate) fn rollback_suspects(&self) -> &Arc<RollbackSuspects> {
        &self.0.suspects
    }

    /// Waits until a peer lacks log entries that it has acknowledged to a leader on this node, and returns that peer. It is
    /// returned again for as long as that lasts. Only one task may wait here.
    #[doc(hidden)]
    pub async fn next_rollback_suspect(&self) -> NodeId {
        self.0.suspects.next().await
    }

    /// Waits until a connection to the peer closes, as happens when its process exits. Returns at once if one has
    /// closed since the last call. Only one task per peer may wait here.
    pub async fn disconnected(&self, from: NodeId) {
        self.path(from).closed.notified().await;
    }

    /// The measured round-trip time to a peer. It is zero until the peer's first reply.
    pub fn round_trip(&self, to: NodeId) -> Duration {
        self.path(to).round_trip()
    }

    /// How many bytes fill one TCP segment to a peer, or 0 if that is unknown.
    #[doc(hidden)]
    pub fn segment_bytes(&self, to: NodeId) -> usize {
        self.path(to).segment_bytes.load(Ordering::Relaxed)
    }

    /// Returns how much longer a WAL write plus a round trip to the farthest reachable peer take than they would on a
    /// LAN with fast disks. Timeouts that wait for consensus are extended by a multiple of this.
    pub fn extra_latency(&self) -> Duration {
        let peers = self.0.peers.read();
        let paths = peers.values().map(|peer| &peer.dialer.path).filter(|path| !path.is_down());
        let farthest = paths.map(|path| path.round_trip()).max();
        excess(farthest.unwrap_or_default()) + self.0.local.disk()
    }

    /// How the link to a peer compares with its own best.
    #[doc(hidden)]
    pub fn link_speed(&self, to: NodeId) -> LinkSpeed {
        self.path(to).speed()
    }

    /// Counts a pause of this process as a late reply on every link. Peers may miss it, because their calls to a node that
    /// pauses regularly fall into step with it.
    pub(crate) fn was_paused(&self, began: Instant) {
        self.0.peers.read().values().for_each(|peer| peer.dialer.path.was_paused(began));
    }

    /// Lets all links learn their best round trip again.
    #[doc(hidden)]
    pub fn forget_link_speeds(&self) {
        self.0.peers.read().values().for_each(|peer| peer.dialer.path.forget_speed());
    }

    /// Whether heartbeats or other small calls to some peer have begun to time out since the last call of this.
    #[doc(hidden)]
    pub fn take_new_timeout(&self) -> bool {
        self.0.local.vitals.take_timeout()
    }

    /// How long this node's WAL writes take.
    #[doc(hidden)]
    pub fn disk_speed(&self) -> DiskSpeed {
        self.0.local.vitals.disk_speed()
    }

    /// Whether this node's own work has lately kept it from replying on time.
    #[doc(hidden)]
    pub fn is_busy(&self) -> bool {
        self.0.local.vitals.is_busy()
    }

    /// Sets whether this node's replicas let the others campaign first.
    #[doc(hidden)]
    pub fn set_reluctant(&self, is_reluctant: bool) {
        self.0.local.vitals.set_reluctant(is_reluctant);
    }

    /// Sets the nodes that run although their files are gone. See [`Storage`](crate::Storage).
    #[doc(hidden)]
    pub fn set_nodes_without_files(&self, nodes: BTreeSet<NodeId>) {
        self.0.local.vitals.set_without_files(nodes);
    }

    /// Whether this node still has its files.
    pub(crate) fn has_files(&self) -> bool {
        self.0.local.vitals.has_files(self.me())
    }

    /// The time at which this client was created.
    pub(crate) fn made(&self) -> Instant {
        self.0.made
    }

    /// Returns the next instant that is a whole number of `period`s after this client was created. Periodic tasks that
    /// sleep until such instants wake up together with each other and with the heartbeats, which saves wake-ups.
    pub fn next_tick(&self, period: Duration) -> Instant {
        self.tick_after(Instant::now(), period)
    }

    pub(crate) fn tick_after(&self, after: Instant, period: Duration) -> Instant {
        let (passed_ns, period_ns) = ((after - self.0.made).as_nanos(), period.as_nanos().max(1));
        self.0.made + Duration::from_nanos_u128((passed_ns / period_ns + 1) * period_ns)
    }

    /// Replaces this node's number and identity, once bootstrap has assigned them.
    pub fn set_me(&self, me: NodeId, identity: PeerIdentity) {
        self.0.access.set_me(me, &identity.cluster_id);
        *self.0.me.write() = Me { id: me, identity };
    }

    /// This node's number.
    pub fn me(&self) -> NodeId {
        self.0.me.read().id
    }

    /// This node's identity.
    pub fn identity(&self) -> PeerIdentity {
        self.0.me.read().identity.clone()
    }

    /// Sets the peer address of a node, as `host:port`. If the address has changed, the old connections are dropped.
    pub fn set_addr(&self, node: NodeId, addr: String) {
        let peer = self.peer(node);
        if *peer.addr.read() != addr {
            *peer.addr.write() = addr;
            *peer.connections.write() = Default::default();
        }
    }

    /// Sets the node ID that incoming calls from `node` must carry. Until it is set, the ID in those calls is not
    /// checked.
    pub fn set_node_hex(&self, node: NodeId, hex: String) {
        *self.peer(node).hex.write() = Some(hex);
    }

    /// Sets this node's key and credentials. Without them, the node uses only the plaintext protocol.
    pub fn set_authenticator(&self, auth: Authenticator) {
        self.0.access.set_authenticator(auth);
    }

    /// Returns the authenticator that was set with [`Peers::set_authenticator`].
    pub fn authenticator(&self) -> Option<Arc<Authenticator>> {
        self.0.access.authenticator()
    }

    /// Pins a member's public key, so that new calls to that member are authenticated. Plaintext calls that are already
    /// in flight may finish.
    pub fn set_node_key(&self, node: NodeId, key: [u8; 32]) {
        self.0.access.pin(node, key);
    }

    /// Unpins the keys of all nodes with a number above `last`, and closes their connections. The keys can be pinned
    /// again later.
    pub fn forget_keys_above(&self, last: NodeId) {
        self.0.access.unpin_above(last);
    }

    /// Stops accepting and opening unauthenticated connections, and closes the existing ones. This cannot be undone.
    pub fn require_authentication(&self) {
        self.0.access.enforce();
    }

    /// Marks every node with a number up to `last_number` as removed unless it is in `members`, and closes its
    /// connections. From then on, calls made by such a node fail with [`Error::Removed`]. Node numbers are never
    /// reused, so passing an outdated list has no effect.
    pub fn retain_members(&self, members: &[NodeId], last_number: NodeId) {
        self.0.access.remove((1..=last_number).filter(|node| !members.contains(node)));
        self.0.peers.write().retain(|node, _| !self.0.access.is_removed(*node));
    }

    /// Returns the peer address of a node, if it is known.
    pub fn addr(&self, node: NodeId) -> Option<String> {
        let peer = self.0.peers.read().get(&node).cloned()?;
        let addr = peer.addr.read().clone();
        (!addr.is_empty()).then_some(addr)
    }

    /// Sets the peer address of a node, unless one is already known.
    pub(crate) fn suggest_addr(&self, node: NodeId, addr: &str) {
        if self.addr(node).is_none() {
            self.set_addr(node, addr.to_owned());
        }
    }

    pub(crate) fn node_hex(&self, node: NodeId) -> Option<String> {
        self.0.peers.read().get(&node).and_then(|peer| peer.hex.read().clone())
    }

    /// Calls a peer's [`PeerHandler`](crate::PeerHandler) and returns its reply. `timeout` is extended by the measured
    /// latency to that peer.
    ///
    /// # Errors
    /// - [`Error::Unreachable`], [`Error::Timeout`]: the peer may or may not have handled the call.
    /// - [`Error::NotConnected`], [`Error::NoAddress`], [`Error::Refused`], [`Error::Removed`]: the peer did not handle
    ///   it.
    /// - [`Error::Remote`]: the peer's handler ran and returned an error.
    pub async fn call(
        &self,
        to: NodeId,
        kind: u16,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        let line = if payload.len() > URGENT_BYTES_MAX { Line::Work } else { Line::Urgent };
        self.call_on(self.connection(to, line)?, Some(to), kind, payload, timeout).await
    }

    /// Like [`Peers::call`], but for large or slow calls.
    ///
    /// These use a separate connection, so they delay neither heartbeats nor entries. Dropping the future cancels the
    /// call on the peer. Only time during which nothing arrives from the peer counts towards `timeout`.
    ///
    /// # Errors
    /// The same as for [`Peers::call`].
    pub async fn call_work(
        &self,
        to: NodeId,
        kind: u16,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        self.call_on(self.connection(to, Line::Work)?, Some(to), kind, payload, timeout).await
    }

    /// Like [`Peers::call_work`], but much cheaper for small calls, because they share one gRPC stream.
    ///
    /// Dropping the future does not cancel the call on the peer, so use this only for calls that finish on their own.
    ///
    /// # Errors
    /// The same as for [`Peers::call`].
    pub async fn call_shared(
        &self,
        to: NodeId,
        kind: u16,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        if payload.len() <= PART_BYTES_MAX {
            let connection = self.connection(to, Line::Work)?;
            if let Some(call) = connection.shared.start(connection.path().name(), kind, &payload) {
                return connection.call(timeout, payload.len(), call).await;
            }
            if connection.shared.claim_opening() {
                self.open_shared(to, &connection);
            }
        }
        self.call_work(to, kind, payload, timeout).await
    }

    fn open_shared(&self, to: NodeId, connection: &Connection) {
        let (peers, channel) = (self.clone(), connection.channel.clone());
        let open = async move |calls| {
            let (mut request, peer, mut grpc) = (Request::new(calls), to.to_string(), client(channel));
            peers.add_identity_headers(&mut request, Some(to));
            grpc.ready().await.map_err(|error| unreachable(&peer, &error))?;
            let replies =
                grpc.streaming(request, PathAndQuery::from_static(method::SHARED_CALLS), RawCodec).await;
            Ok(replies.map_err(|status| status_error(&peer, &status))?.into_inner())
        };
        let run = connection.shared.clone().run(connection.path().clone(), open);
        self.0.env.spawn.spawn("shared calls", Box::pin(run));
    }

    #[inline(never)]
    fn call_on(
        &self,
        connection: Arc<Connection>,
        to: Option<NodeId>,
        kind: u16,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let bytes = payload.len();
            let mut request = Request::new(payload);
            self.add_identity_headers(&mut request, to);
            put_number(&mut request, HEADER_KIND, u64::from(kind));
            let call = unary(connection.clone(), method::CALL, request);
            match connection.line {
                Line::Urgent => connection.round_trip(timeout, call).await,
                _ => connection.call(timeout, bytes, call).await,
            }
        })
    }

    /// Calls the node at `addr` (`host:port`), for use before node numbers are known. Both sides authenticate with a
    /// shared credential, and the receiver decides which calls a non-member may make.
    ///
    /// # Errors
    /// The same as for [`Peers::call`].
    pub async fn call_addr(
        &self,
        addr: &str,
        kind: u16,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Error> {
        let dial =
            || self.dialer(addr.to_owned()).lazy(addr.to_owned(), Line::Urgent, self.0.access.callee(None));
        let connection = self.0.by_addr.write().entry(addr.to_owned()).or_insert_with(dial).clone();
        self.call_on(connection, None, kind, payload, timeout).await
    }

    /// Drops the connections that [`Peers::call_addr`] opened.
    pub fn forget_addrs(&self) {
        self.0.by_addr.write().clear();
    }

    /// Sends one request to the replica of `group` on a peer, and returns its reply.
    #[inline(never)]
    pub(crate) fn group_call(
        &self,
        to: NodeId,
        group: GroupId,
        method: &'static str,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let usual = self.connection(to, line_for(method))?;
            let call =
                |connection| self.group_call_on(connection, to, group, method, payload.clone(), timeout);
            if !matches!(method, method::VOTE | method::PRE_VOTE) {
                return call(usual).await;
            }
            let peer = self.peer(to);
            let spare = || peer.spare(self.0.access.callee(Some(to)));
            hedged(usual, method == method::VOTE, spare, call, |time| peer.redial_older_than(time)).await
        })
    }

    fn group_call_on(
        &self,
        connection: Arc<Connection>,
        to: NodeId,
        group: GroupId,
        method: &'static str,
        payload: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let bytes = payload.len();
            let mut request = Request::new(payload);
            self.add_identity_headers(&mut request, Some(to));
            put_number(&mut request, HEADER_GROUP, u64::from(group.0));
            let call = unary(connection.clone(), method, request);
            // Only pre-votes and heartbeats measure the round-trip time. The other calls also wait for the peer's disk,
            // or for the work that they request.
            let reply = match method {
                method::PRE_VOTE | method::BEAT => connection.round_trip(timeout, call).await,
                _ => connection.call(timeout, bytes, call).await,
            };
            reply.map_err(|error| match error {
                // The transport returns `Invalid` only for an unknown group; see `status_error`.
                Error::Invalid(_) => Error::NoGroup { peer: to.to_string(), group: group.0 },
                other => other,
            })
        })
    }

    /// Opens a stream of append requests to the replica of `group` on a peer. `timeout` applies only to opening the
    /// stream.
    pub(crate) async fn append_stream<S>(
        &self,
        to: NodeId,
        group: GroupId,
        method: &'static str,
        input: S,
        timeout: Duration,
    ) -> Result<Streaming<Bytes>, Error>
    where
        S: futures_util::Stream<Item = Bytes> + Send + 'static,
    {
        let connection = self.connection(to, line_for(method))?;
        let timeout = timeout.min(connection.patience());
        let mut request = Request::new(input);
        self.add_identity_headers(&mut request, Some(to));
        put_number(&mut request, HEADER_GROUP, u64::from(group.0));
        let peer = to.to_string();
        let mut grpc = client(connection.channel.clone());
        let open = async move {
            grpc.ready().await.map_err(|error| unreachable(&peer, &error))?;
            let path = PathAndQuery::from_static(method);
            grpc.streaming(request, path, RawCodec).await.map_err(|status| status_error(&peer, &status))
        };
        Ok(connection.round_trip(timeout, open).await?.into_inner())
    }

    fn peer(&self, node: NodeId) -> Arc<Peer> {
        if let Some(peer) = self.0.peers.read().get(&node) {
            return peer.clone();
        }
        let fresh = || {
            Arc::new(Peer {
                addr: RwLock::default(),
                hex: RwLock::default(),
                dialer: self.dialer(node.to_string()),
                connections: RwLock::default(),
                spare: Mutex::default(),
            })
        };
        self.0.peers.write().entry(node).or_insert_with(fresh).clone()
    }

    fn dialer(&self, name: String) -> Dialer {
        Dialer::new(self.0.env.clone(), self.0.access.clone(), Path::new(name, self.0.local.clone()))
    }

    fn connection(&self, to: NodeId, line: Line) -> Result<Arc<Connection>, Error> {
        if self.0.access.is_removed(to) {
            return Err(Error::NoAddress(to));
        }
        let (peer, callee) = (self.peer(to), self.0.access.callee(Some(to)));
        let is_usable = |connection: &Connection| connection.callee == callee && !connection.is_suspect();
        if let Some(connection) = &peer.connections.read()[line as usize]
            && is_usable(connection)
        {
            return Ok(connection.clone());
        }
        let addr = peer.addr.read().clone();
        if addr.is_empty() {
            return Err(Error::NoAddress(to));
        }
        let slot = &mut peer.connections.write()[line as usize];
        // Replace a connection that seems to be dead. Calls in flight keep using the old one, since it may only be
        // slow.
        slot.take_if(|connection| !is_usable(connection));
        Ok(slot.get_or_insert_with(|| peer.dialer.lazy(addr, line, callee)).clone())
    }

    fn add_identity_headers<T>(&self, request: &mut Request<T>, to: Option<NodeId>) {
        let me = self.0.me.read().clone();
        put_text(request, HEADER_CLUSTER, &me.identity.cluster_id);
        put_number(request, HEADER_FROM, me.id);
        put_text(request, HEADER_FROM_HEX, &me.identity.node_hex);
        if let Some(to) = to {
            put_number(request, HEADER_TO, to);
        }
    }
}

/// Chooses the connection for a method. Entries and snapshots each have their own, so that small messages do not queue
/// behind them.
fn line_for(method: &str) -> Line {
    match method {
        method::APPEND => Line::Bulk,
        method::SNAPSHOT => Line::Snapshot,
        _ => Line::Urgent,
    }
}

fn put_text<T>(request: &mut Request<T>, header: &'static str, value: &str) {
    // IDs consist of hex digits, which are valid in a header. An invalid value is omitted, and the receiver then
    // rejects the call.
    if let Ok(value) = MetadataValue::try_from(value) {
        request.metadata_mut().insert(header, value);
    }
}

fn put_number<T>(request: &mut Request<T>, header: &'static str, value: u64) {
    request.metadata_mut().insert(header, MetadataValue::from(value));
}

fn client<T>(channel: T) -> tonic::client::Grpc<T> {
    tonic::client::Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

async fn unary(
    connection: Arc<Connection>,
    method: &'static str,
    request: Request<Bytes>,
) -> Result<Bytes, Error> {
    let path = connection.path().clone();
    let local = path.local.clone();
    let meter = move |response: http::Response<Body>| response.map(|body| metered(body, local));
    let mut grpc = client(connection.channel.clone().map_response(meter));
    grpc.ready().await.map_err(|error| unreachable(path.name(), &error))?;
    let response = grpc.unary(request, PathAndQuery::from_static(method), RawCodec).await;
    Ok(response.map_err(|status| status_error(path.name(), &status))?.into_inner())
}

fn unreachable(peer: &str, error: &dyn std::error::Error) -> Error {
    Error::Unreachable { peer: peer.to_owned(), reason: innermost(error) }
}

/// Returns the message of an error's root cause, which is the one that names the address or the OS error.
fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Converts the error of a call to the error type of openraft.
pub(crate) fn rpc_error(error: Error) -> RpcError {
    match error {
        // The peer may have received the request, so do not report it as unreachable. The next request will show
        // whether it is.
        Error::Timeout { .. } | Error::Remote { .. } => NetworkError::new(&error).into(),
        _ => Unreachable::new(&error).into(),
    }
}

/// Converts the gRPC status of a failed call to an [`Error`]. This is the only place that interprets a status.
pub(crate) fn status_error(peer: &str, status: &Status) -> Error {
    let peer = peer.to_owned();
    let reason = status.message().to_owned();
    match status.code() {
        Code::PermissionDenied => Error::Refused { peer, reason },
        Code::NotFound if reason == NO_GROUP => Error::Invalid(reason),
        Code::Aborted => Error::Remote { peer, reason },
        Code::DeadlineExceeded => Error::Timeout { peer, millis: 0 },
        _ => match DialError::find(status) {
            Some(error) => error.to_error(peer),
            None => Error::Unreachable { peer, reason: innermost(status) },
        },
    }
}
