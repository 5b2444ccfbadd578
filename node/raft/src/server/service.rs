//! Checks that a call comes from this cluster and is meant for this node, and routes it by its method.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use http::{HeaderMap, Request, Response};
use hyper::body::{Frame, Incoming};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::{Status, Streaming};
use weir_env::LARGE_BYTES;
use weir_env::time::Instant;
use weir_store::GroupId;

use crate::group::registry::Registry;
use crate::server::group_calls::{UnaryMethod, append, beats, server, unary};
use crate::transport::access::Caller;
use crate::transport::grpc::{
    HEADER_CLUSTER, HEADER_FROM, HEADER_FROM_HEX, HEADER_GROUP, HEADER_KIND, HEADER_TO, MESSAGE_BYTES_MAX,
    NO_GROUP, method,
};
use crate::transport::handler::{CallFrom, PeerHandler};
use crate::transport::shared_calls;
use crate::transport::watchdog::metered;
use crate::{Group, NodeId, Peers};

/// The largest request of a caller that is not a member.
const ADMISSION_BYTES_MAX: usize = 1 << 20;
/// The kind of the call that bootstrap makes, which protected mode does not refuse.
const BOOTSTRAP_KIND: u16 = 1;
/// Rejected connections are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

const PROTECTED: &str = "protected mode refuses nodes from other machines because the cluster has no credential: set \
                         cluster-secret or a password on every node, or turn protected-mode off";

/// Why a call does not count as coming from another member of this cluster and addressed to this node.
#[derive(Debug, thiserror::Error)]
enum VerifyError {
    #[error("the caller has not authenticated as a member")]
    NotMember,
    #[error("this is cluster {ours}, not {requested}")]
    WrongCluster { ours: String, requested: String },
    #[error("this is node {me}, not {requested}")]
    WrongReceiver { me: NodeId, requested: String },
    #[error("the caller claims to be this node, {me}")]
    ClaimsOwnNumber { me: NodeId },
    #[error("the caller is not the node {from} of this cluster")]
    WrongIdentity { from: NodeId },
}

impl From<VerifyError> for Status {
    fn from(error: VerifyError) -> Status {
        Status::permission_denied(error.to_string())
    }
}

pub(super) struct PeerService {
    pub(super) peers: Peers,
    pub(super) groups: Registry,
    pub(super) handler: Arc<dyn PeerHandler>,
    pub(super) rejection_logged: Mutex<Option<Instant>>,
}

impl PeerService {
    pub(super) fn log_rejection(&self, from: IpAddr, error: &weir_auth::Error) {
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

    pub(super) async fn handle(&self, caller: &Caller, request: Request<Incoming>) -> Response<Body> {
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
        self.verify(caller, headers)?;
        let id = number(headers, HEADER_GROUP).ok_or_else(|| Status::not_found(NO_GROUP))?;
        self.groups.get(GroupId(id as u32)).ok_or_else(|| Status::not_found(NO_GROUP))
    }

    fn verify(&self, caller: &Caller, headers: &HeaderMap) -> Result<(), VerifyError> {
        let from = number(headers, HEADER_FROM).unwrap_or_default();
        let authentic = match caller {
            Caller::Keyed(node, _) => *node == from,
            Caller::Admitted(_) => false,
            Caller::Plaintext => !self.peers.access().is_removed(from),
        };
        if !authentic || !self.peers.access().may_serve(caller) {
            return Err(VerifyError::NotMember);
        }
        let identity = self.peers.identity();
        let cluster = text(headers, HEADER_CLUSTER);
        if cluster != identity.cluster_id || cluster.is_empty() {
            return Err(VerifyError::WrongCluster {
                ours: identity.cluster_id,
                requested: cluster.to_owned(),
            });
        }
        let me = self.peers.me();
        if number(headers, HEADER_TO) != Some(me) {
            return Err(VerifyError::WrongReceiver { me, requested: text(headers, HEADER_TO).to_owned() });
        }
        if from == me {
            return Err(VerifyError::ClaimsOwnNumber { me });
        }
        match self.peers.node_hex(from) {
            Some(known) if known != text(headers, HEADER_FROM_HEX) => {
                Err(VerifyError::WrongIdentity { from })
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
            return Status::from(reason).into_http();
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
            return Status::from(reason).into_http();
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

fn text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    text(headers, name).parse().ok()
}
