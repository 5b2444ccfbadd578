//! The inbound side of the peer protocol.
//!
//! Authenticates connections, checks on every call that it comes from this cluster and is meant for this node,
//! and hands it to the group or to the server's handler.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::{HeaderMap, Request, Response};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::{Mutex, RwLock};
use tokio::io::{AsyncBufReadExt, BufReader};
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Status, Streaming};
use weir_auth::BoxIo;
use weir_env::time::{Instant, timeout};
use weir_env::{BoxFuture, BoxStream as Connection, Env, LARGE_BYTES, Listener, TaskHandle};
use weir_store::GroupId;

use crate::protocol::types::TypeConfig;
use crate::protocol::wire::mirror;
use crate::replication::contact::Claim;
use crate::replication::heartbeat::cover_stalls;
use crate::transport::access::{Caller, HANDSHAKE_MAX, Origin};
use crate::transport::peers::{
    CONNECTION_WINDOW_BYTES, HEADER_CLUSTER, HEADER_FROM, HEADER_FROM_HEX, HEADER_GROUP, HEADER_KIND,
    HEADER_TO, MESSAGE_BYTES_MAX, NO_GROUP, PING_AFTER, PING_TIMEOUT, RawCodec, STREAM_WINDOW_BYTES, method,
};
use crate::transport::watchdog::{Role, Silence, Watched, metered};
use crate::{Group, NodeId, Peers, protocol::wire, transport::shared_calls};

type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;

/// A failed accept is tried again after this long.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// An inbound connection is closed after this much silence, plus slack.
const DEAD_AFTER: Duration = Duration::from_secs(6);
/// Calls that a peer may cancel before this node has read them. Each forwarded client that disconnects cancels one,
/// and exceeding the limit fails all calls on the connection.
const CANCELLED_CALLS_MAX: usize = 1 << 20;
/// The largest request of a caller that is not a member.
const ADMISSION_BYTES_MAX: usize = 1 << 20;
/// The calls that such a caller may have open on one connection.
const ADMISSION_CALLS_MAX: u32 = 8;
/// The kind of the call that bootstrap makes, which protected mode does not refuse.
const BOOTSTRAP_KIND: u16 = 1;
/// Rejected connections are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

const NOT_A_MEMBER: &str = "the caller has not authenticated as a member";
const PROTECTED: &str = "protected mode refuses nodes from other machines because the cluster has no credential: set \
                         cluster-secret or a password on every node, or turn protected-mode off";

/// The groups of this node; they may register and leave at any time.
#[derive(Clone, Default)]
pub struct Registry(Arc<RwLock<BTreeMap<u32, Group>>>);

impl Registry {
    /// No groups yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// From now on peers reach the group.
    pub fn insert(&self, group: Group) {
        self.0.write().insert(group.id().0, group);
    }

    /// From now on peers hear that there is no such group.
    pub fn remove(&self, id: GroupId) -> Option<Group> {
        self.0.write().remove(&id.0)
    }

    /// The group, if it has registered.
    pub fn get(&self, id: GroupId) -> Option<Group> {
        self.0.read().get(&id.0).cloned()
    }

    /// All groups, in order of their number.
    pub fn all(&self) -> Vec<Group> {
        self.0.read().values().cloned().collect()
    }
}

/// Who made a generic call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallFrom {
    /// Whether cluster id, sender and receiver all match; only then the other fields can be trusted to
    /// name a member of this cluster.
    pub verified: bool,
    /// Whether the caller may bootstrap and join: it is a member, has proved a credential, or needs none.
    pub admitted: bool,
    /// The number the caller gives itself; 0 before it has one.
    pub node: NodeId,
    /// The identity the caller gives itself, 40 hex digits.
    pub node_hex: String,
    /// The cluster the caller belongs to; empty before it has one.
    pub cluster_id: String,
}

/// What the server answers to its peers besides consensus.
#[async_trait::async_trait]
pub trait PeerHandler: Send + Sync + 'static {
    /// Answers a call, or says in words why not. Unverified callers arrive here too.
    async fn call(&self, from: CallFrom, kind: u16, payload: Bytes) -> Result<Bytes, String>;
}

/// Serves peers until `shutdown` ends, then closes all their connections.
///
/// An accept that fails (too many open files, say) is tried again after a moment.
pub async fn serve_peers(
    env: Env,
    listener: Box<dyn Listener>,
    peers: Peers,
    groups: Registry,
    handler: Arc<dyn PeerHandler>,
    shutdown: impl Future<Output = ()> + Send,
) {
    // Dropping the sender ends the task, also when this future is aborted.
    let (_serving, ended) = tokio::sync::oneshot::channel();
    env.spawn.spawn_isolated(
        "heartbeats",
        Box::pin(cover_stalls(env.clone(), peers.clone(), groups.clone(), ended)),
    );
    let service = Arc::new(PeerService { peers, groups, handler, rejection_logged: Mutex::default() });
    let mut connections: Vec<TaskHandle> = Vec::new();
    tokio::pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut shutdown => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                connections.retain(|connection| !connection.is_finished());
                let serve = connection_task(service.clone(), stream, from.ip());
                connections.push(env.spawn.spawn("peer connection", serve));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                weir_env::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
    for connection in connections {
        connection.abort();
        connection.join().await;
    }
}

/// Boxed, so that the HTTP/2 server is compiled here and not in every crate that calls [`serve_peers`].
#[inline(never)]
fn connection_task(service: Arc<PeerService>, stream: Connection, from: IpAddr) -> BoxFuture<'static, ()> {
    Box::pin(serve_connection(service, stream, from))
}

/// Runs before HTTP/2, so a caller that fails it reaches no method and no large buffer.
async fn authenticate(
    peers: &Peers,
    stream: Connection,
    ip: IpAddr,
) -> Result<(BoxIo, Caller), weir_auth::Error> {
    let identified = Arc::new(OnceLock::new());
    let (measured, access, caller) = (peers.clone(), peers.access().clone(), identified.clone());
    let is_dead = move |silence: &Silence| {
        silence.length
            >= DEAD_AFTER + silence.draining + measured.extra_latency() * 4 + measured.local().queue_delay()
    };
    let is_allowed = move || caller.get().is_none_or(|caller| access.may_serve(caller));
    let stream =
        Watched::new(stream, Arc::new(Mutex::new(Instant::now())), Role::Inbound, is_dead, is_allowed);
    // Peeks at one byte. Later reads bypass a buffer this small.
    let mut stream = BufReader::with_capacity(1, stream);
    let first =
        *stream.fill_buf().await?.first().ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let origin =
        Origin { ip, certificate: stream.get_ref().get_ref().peer_certificate(), plaintext: first == b'P' };
    let (stream, caller) = peers.access().accept(Box::new(stream), origin).await?;
    Ok((stream, identified.get_or_init(|| caller).clone()))
}

async fn serve_connection(service: Arc<PeerService>, stream: Connection, from: IpAddr) {
    let (stream, caller) = match timeout(HANDSHAKE_MAX, authenticate(&service.peers, stream, from)).await {
        Ok(Ok(accepted)) => accepted,
        Ok(Err(error)) => return service.log_rejection(from, &error),
        Err(_) => return,
    };
    let calls_max = matches!(caller, Caller::Admitted(_)).then_some(ADMISSION_CALLS_MAX);
    let serve = hyper::service::service_fn(move |request: Request<Incoming>| {
        let (service, caller) = (service.clone(), caller.clone());
        async move { Ok::<_, Infallible>(service.handle(&caller, request).await) }
    });
    let served = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        // Nobody reads it, and it is wall time on the wire: runs of one seed would differ.
        .auto_date_header(false)
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_AFTER * 4)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        .max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(calls_max)
        .serve_connection(TokioIo::new(stream), serve)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "peer connection closed");
    }
}

struct PeerService {
    peers: Peers,
    groups: Registry,
    handler: Arc<dyn PeerHandler>,
    rejection_logged: Mutex<Option<Instant>>,
}

impl PeerService {
    fn log_rejection(&self, from: IpAddr, error: &weir_auth::Error) {
        use weir_auth::Error::{Io, NoSharedCredential, Starting};
        let mut logged = self.rejection_logged.lock();
        if matches!(error, Io(_) | Starting) || logged.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        if matches!(error, NoSharedCredential) {
            tracing::warn!(%from, %error, "rejected a new node");
        } else if self.peers.made().elapsed() >= LOG_INTERVAL {
            tracing::info!(%from, %error, "rejected a peer connection");
        } else {
            // Members call a starting node before it has loaded their keys.
            return;
        }
        *logged = Some(Instant::now());
    }

    async fn handle(&self, caller: &Caller, request: Request<Incoming>) -> Response<Body> {
        let request = request.map(|body| metered(Body::new(body), self.peers.local().clone()));
        match request.uri().path() {
            method::CALL => self.call(caller, request).await,
            method::SHARED_CALLS => self.shared_calls(caller, request).await,
            path @ (method::APPEND | method::BEAT) => match self.group(caller, request.headers()) {
                Ok(group) if path == method::BEAT => beats(group, request).await,
                Ok(group) => append(group, request).await,
                Err(status) => status.into_http(),
            },
            path => {
                let Some(method) = UnaryMethod::of(path) else {
                    return Status::unimplemented("no such method").into_http();
                };
                match self.group(caller, request.headers()) {
                    Ok(group) => unary(group, method, request).await,
                    Err(status) => status.into_http(),
                }
            }
        }
    }

    /// The group a verified call is meant for.
    fn group(&self, caller: &Caller, headers: &HeaderMap) -> Result<Group, Status> {
        self.verify(caller, headers).map_err(Status::permission_denied)?;
        let id = number(headers, HEADER_GROUP).ok_or_else(|| Status::not_found(NO_GROUP))?;
        self.groups.get(GroupId(id as u32)).ok_or_else(|| Status::not_found(NO_GROUP))
    }

    fn verify(&self, caller: &Caller, headers: &HeaderMap) -> Result<(), String> {
        let from = number(headers, HEADER_FROM).unwrap_or_default();
        let authentic = match caller {
            Caller::Keyed(node, _) => *node == from,
            Caller::Admitted(_) => false,
            Caller::Plaintext => !self.peers.access().is_removed(from),
        };
        if !authentic || !self.peers.access().may_serve(caller) {
            return Err(NOT_A_MEMBER.to_owned());
        }
        let identity = self.peers.identity();
        let cluster = text(headers, HEADER_CLUSTER);
        if cluster != identity.cluster_id || cluster.is_empty() {
            return Err(format!("this is cluster {}, not {cluster}", identity.cluster_id));
        }
        let me = self.peers.me();
        if number(headers, HEADER_TO) != Some(me) {
            return Err(format!("this is node {me}, not {}", text(headers, HEADER_TO)));
        }
        if from == me {
            return Err(format!("the caller claims to be this node, {me}"));
        }
        match self.peers.node_hex(from) {
            Some(known) if known != text(headers, HEADER_FROM_HEX) => {
                Err(format!("the caller is not the node {from} of this cluster"))
            }
            _ => Ok(()),
        }
    }

    fn identify(&self, caller: &Caller, headers: &HeaderMap, verified: bool) -> CallFrom {
        CallFrom {
            verified,
            admitted: self.peers.access().may_serve(caller),
            node: number(headers, HEADER_FROM).unwrap_or_default(),
            node_hex: text(headers, HEADER_FROM_HEX).to_owned(),
            cluster_id: text(headers, HEADER_CLUSTER).to_owned(),
        }
    }

    /// Only for members.
    async fn shared_calls(&self, caller: &Caller, request: Request<Body>) -> Response<Body> {
        if let Err(reason) = self.verify(caller, request.headers()) {
            return Status::permission_denied(reason).into_http();
        }
        let from = self.identify(caller, request.headers(), true);
        let serve = tower::service_fn(|request: tonic::Request<Streaming<Bytes>>| {
            let replies = shared_calls::serve(self.handler.clone(), from.clone(), request.into_inner());
            std::future::ready(Ok::<_, Status>(tonic::Response::new(replies.map(Ok).boxed())))
        });
        server().streaming(serve, request).await
    }

    async fn call(&self, caller: &Caller, request: Request<Body>) -> Response<Body> {
        let headers = request.headers();
        let verified = self.verify(caller, headers);
        let from = self.identify(caller, headers, verified.is_ok());
        // A caller that names the receiver is past bootstrap and must be right about it.
        if headers.contains_key(HEADER_TO)
            && let Err(reason) = verified
        {
            return Status::permission_denied(reason).into_http();
        }
        let kind = number(headers, HEADER_KIND).unwrap_or_default() as u16;
        let mut server = server();
        if let (Caller::Admitted(grant), Some(auth)) = (caller, self.peers.authenticator()) {
            if kind != BOOTSTRAP_KIND && grant.is_bootstrap_only(&auth) {
                return Status::permission_denied(PROTECTED).into_http();
            }
            server = server.max_decoding_message_size(ADMISSION_BYTES_MAX);
        }
        let handler = self.handler.clone();
        let large = Arc::new(Mutex::new(None));
        let answer = tower::service_fn(|request: tonic::Request<Bytes>| {
            let (handler, from, large) = (handler.clone(), from.clone(), large.clone());
            async move {
                let mut answer =
                    handler.call(from, kind, request.into_inner()).await.map_err(Status::aborted)?;
                if (LARGE_BYTES..=MESSAGE_BYTES_MAX).contains(&answer.len()) {
                    *large.lock() = Some(std::mem::take(&mut answer));
                }
                Ok::<_, Status>(tonic::Response::new(answer))
            }
        });
        let response = server.unary(answer, request).await;
        response.map(|body| large.lock().take().map_or(body, uncopied))
    }
}

/// A successful gRPC response that holds `message` itself until it is sent. tonic would copy it, and the copy would
/// escape the handler's memory accounting.
fn uncopied(message: Bytes) -> Body {
    let prefix = [&[0][..], &(message.len() as u32).to_be_bytes()].concat();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(prefix)), Frame::data(message), Frame::trailers(trailers)];
    Body::new(http_body_util::StreamBody::new(futures_util::stream::iter(frames.map(Ok::<_, Infallible>))))
}

fn server() -> Grpc<RawCodec> {
    Grpc::new(RawCodec).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    text(headers, name).parse().ok()
}

#[derive(Clone, Copy)]
enum UnaryMethod {
    Vote,
    PreVote,
    Transfer,
    Snapshot,
    Standing,
}

impl UnaryMethod {
    fn of(path: &str) -> Option<Self> {
        Some(match path {
            method::VOTE => Self::Vote,
            method::PRE_VOTE => Self::PreVote,
            method::TRANSFER => Self::Transfer,
            method::SNAPSHOT => Self::Snapshot,
            method::STANDING => Self::Standing,
            _ => return None,
        })
    }
}

async fn unary(group: Group, method: UnaryMethod, request: Request<Body>) -> Response<Body> {
    let answer = tower::service_fn(move |request: tonic::Request<Bytes>| {
        let group = group.clone();
        async move { answer(group, method, request.into_inner()).await.map(tonic::Response::new) }
    });
    server().unary(answer, request).await
}

async fn answer(group: Group, method: UnaryMethod, payload: Bytes) -> Result<Bytes, Status> {
    let malformed = |error: wire::DecodeError| Status::invalid_argument(error.to_string());
    let elector = group.elector();
    Ok(match method {
        UnaryMethod::Vote => {
            let request = mirror::decode("vote request", &payload).map_err(malformed)?;
            mirror::encode(&elector.vote(request).await?)
        }
        UnaryMethod::PreVote => {
            let request = mirror::decode("vote request", &payload).map_err(malformed)?;
            mirror::encode(&elector.pre_vote(request).await?)
        }
        UnaryMethod::Transfer => {
            let request = mirror::decode("transfer request", &payload).map_err(malformed)?;
            mirror::encode(&elector.transfer(request).await?)
        }
        UnaryMethod::Snapshot => group.receive_snapshot(payload).await?,
        UnaryMethod::Standing => {
            let question = wire::from_bytes("replica progress request", &payload).map_err(malformed)?;
            wire::to_bytes(&group.standing(question).await?)
        }
    })
}

async fn append(group: Group, request: Request<Body>) -> Response<Body> {
    let answer = tower::service_fn(move |request: tonic::Request<Streaming<Bytes>>| {
        let group = group.clone();
        async move {
            // A broken or malformed message ends the stream; the leader opens another.
            // Every request has its answer, in order.
            let claims = Arc::new(Mutex::new(VecDeque::new()));
            let claimed = claims.clone();
            let stream = EntryStream(group.clone());
            let requests =
                futures_util::stream::unfold(request.into_inner(), next_request).inspect(move |request| {
                    claimed.lock().push_back(stream.arrived(request));
                });
            let raft = group.raft().clone();
            // openraft reads requests in a detached task, which would wait for a full disk after the leader has left.
            let (open, closed) = tokio::sync::oneshot::channel::<()>();
            let requests = group.throttle(requests).take_until(closed);
            let answers = raft.stream_append(requests).map(move |answer| match answer {
                Ok(answer) => {
                    let _held_by_the_replies = &open;
                    let claim = claims.lock().pop_front();
                    if let (Ok(_), Some(claim)) = (&answer, claim) {
                        group.contact().accepted(claim);
                    }
                    Ok(wire::encode_append_answer(&answer))
                }
                Err(fatal) => Err(Status::unavailable(fatal.to_string())),
            });
            Ok::<_, Status>(tonic::Response::new(Box::pin(answers) as BoxStream<'static, _>))
        }
    });
    server().streaming(answer, request).await
}

/// Answers heartbeats one by one, see [`Group::beat`].
async fn beats(group: Group, request: Request<Body>) -> Response<Body> {
    let answer = tower::service_fn(move |request: tonic::Request<Streaming<Bytes>>| {
        let group = group.clone();
        async move {
            let answers = futures_util::stream::unfold(request.into_inner(), move |messages| {
                let group = group.clone();
                async move {
                    let (request, messages) = next_request(messages).await?;
                    let claim = arrived(&group, &request);
                    let answer = group.beat(request).await;
                    if let Ok(Ok(_)) = &answer {
                        group.contact().accepted(claim);
                    }
                    let answer = answer.map(|answer| wire::encode_append_answer(&answer));
                    Some((answer.map_err(|fatal| Status::unavailable(fatal.to_string())), messages))
                }
            });
            Ok::<_, Status>(tonic::Response::new(Box::pin(answers) as BoxStream<'static, _>))
        }
    });
    server().streaming(answer, request).await
}

/// Lives as long as a stream of entries, and notifies the election timer when that ends.
struct EntryStream(Group);

impl EntryStream {
    fn arrived(&self, request: &AppendRequest) -> Claim {
        arrived(&self.0, request)
    }
}

impl Drop for EntryStream {
    fn drop(&mut self) {
        self.0.lease().broken.notify_one();
    }
}

fn arrived(group: &Group, request: &AppendRequest) -> Claim {
    group.lease().heard(&request.vote);
    Claim::arrived(&request.vote, request.leader_commit.as_ref())
}

async fn next_request(mut messages: Streaming<Bytes>) -> Option<(AppendRequest, Streaming<Bytes>)> {
    let message = match messages.message().await {
        Ok(message) => message?,
        Err(status) => {
            tracing::debug!(%status, "append stream failed");
            return None;
        }
    };
    match wire::decode_append(message) {
        Ok(request) => Some((request, messages)),
        Err(error) => {
            tracing::error!(%error, "cannot decode an append request");
            None
        }
    }
}
