//! Decodes the Raft messages of a peer and passes them to a group.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http::{Request, Response};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Status, Streaming};
use weir_env::mark;
use weir_env::time::Instant;

use crate::group::FILES_LOST;
use crate::protocol::types::AppendRequest;
use crate::protocol::wire::{self, mirror};
use crate::replication::contact::Claim;
use crate::transport::grpc::{MESSAGE_BYTES_MAX, RawCodec, method};
use crate::{Group, Storage};

pub(super) fn server() -> Grpc<RawCodec> {
    Grpc::new(RawCodec).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[derive(Clone, Copy)]
pub(super) enum UnaryMethod {
    Vote,
    PreVote,
    Transfer,
    Snapshot,
    PeerProgress,
}

impl UnaryMethod {
    pub(super) fn of(path: &str) -> Option<Self> {
        Some(match path {
            method::VOTE => Self::Vote,
            method::PRE_VOTE => Self::PreVote,
            method::TRANSFER => Self::Transfer,
            method::SNAPSHOT => Self::Snapshot,
            method::STANDING => Self::PeerProgress,
            _ => return None,
        })
    }
}

pub(super) async fn unary(group: Group, method: UnaryMethod, request: Request<Body>) -> Response<Body> {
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
        UnaryMethod::PeerProgress => {
            let question = wire::from_bytes("replica progress request", &payload).map_err(malformed)?;
            wire::to_bytes(&group.standing(question).await?)
        }
    })
}

pub(super) async fn append(group: Group, request: Request<Body>) -> Response<Body> {
    let answer = tower::service_fn(move |request: tonic::Request<Streaming<Bytes>>| {
        let group = group.clone();
        async move {
            if group.storage() == Storage::LostHere {
                mark!("append refused without files");
                return Err(Status::unavailable(FILES_LOST));
            }
            // A broken or malformed message ends the stream, and the leader opens another. Each request gets one reply,
            // in order.
            let claims = Arc::new(Mutex::new(VecDeque::new()));
            let claimed = claims.clone();
            let (stream, window) = (EntryStream(group.clone()), group.receive_window());
            let requests =
                futures_util::stream::unfold(request.into_inner(), next_request).then(move |request| {
                    let (claim, claimed, window) =
                        (stream.arrived(&request), claimed.clone(), window.clone());
                    async move {
                        let charge = window.admit(&request).await;
                        claimed.lock().push_back((claim, charge));
                        request
                    }
                });
            let raft = group.raft().clone();
            let answers = raft.stream_append(group.throttle(requests)).map(move |answer| match answer {
                Ok(_) if group.storage() == Storage::LostHere => Err(Status::unavailable(FILES_LOST)),
                Ok(answer) => {
                    let claim = claims.lock().pop_front();
                    if let (Ok(_), Some((claim, _charge))) = (&answer, claim) {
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

/// Replies to heartbeats one by one. A reply does not wait for the sync of entries that arrived earlier.
pub(super) async fn beats(group: Group, request: Request<Body>) -> Response<Body> {
    let answer = tower::service_fn(move |request: tonic::Request<Streaming<Bytes>>| {
        let group = group.clone();
        async move {
            // The leader sends the first heartbeat when it has the response's headers, and each other after a reply.
            let opened = (request.into_inner(), Instant::now());
            let answers = futures_util::stream::unfold(opened, move |(messages, replied_at)| {
                let group = group.clone();
                async move {
                    let (request, messages) = next_request(messages).await?;
                    let claim = arrived(&group, &request, Some(replied_at));
                    let answer = group.raft().append_entries(request).await;
                    if let Ok(Ok(_)) = &answer {
                        group.contact().accepted(claim);
                    }
                    let answer = answer
                        .map(|answer| wire::encode_beat_answer(&answer, !group.contact().has_readers()));
                    let answer = answer.map_err(|fatal| Status::unavailable(fatal.to_string()));
                    Some((answer, (messages, Instant::now())))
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
        arrived(&self.0, request, None)
    }
}

impl Drop for EntryStream {
    fn drop(&mut self) {
        self.0.lease().broken.notify_one();
    }
}

fn arrived(group: &Group, request: &AppendRequest, sent_after: Option<Instant>) -> Claim {
    group.lease().heard(&request.vote);
    Claim::new(&request.vote, request.leader_commit.as_ref(), sent_after)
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
