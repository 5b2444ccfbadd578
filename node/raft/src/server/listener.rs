//! Accepts and authenticates peer connections, and serves HTTP/2 on each.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use weir_auth::BoxIo;
use weir_env::time::{Instant, timeout};
use weir_env::{BoxFuture, BoxStream as Connection, Env, Listener, TaskHandle};

use crate::Peers;
use crate::group::registry::Registry;
use crate::server::service::PeerService;
use crate::server::stalls;
use crate::transport::access::{Caller, HANDSHAKE_MAX, Origin};
use crate::transport::grpc::{CONNECTION_WINDOW_BYTES, PING_AFTER, PING_TIMEOUT, STREAM_WINDOW_BYTES};
use crate::transport::handler::PeerHandler;
use crate::transport::progress::ProgressIo;
use crate::transport::watchdog::{Role, Silence, Watched};

/// A failed accept is tried again after this long.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// An inbound connection is closed after this much silence, plus slack.
const DEAD_AFTER: Duration = Duration::from_secs(6);
/// Calls that a peer may cancel before this node has read them. Each forwarded client that disconnects cancels one,
/// and exceeding the limit fails all calls on the connection.
const CANCELLED_CALLS_MAX: usize = 1 << 20;
/// The calls that a non-member may have open on one connection.
const ADMISSION_CALLS_MAX: u32 = 8;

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
    stalls::spawn(&env, &peers, &groups, ended);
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
    let (stream, caller) = match timeout!(HANDSHAKE_MAX, authenticate(&service.peers, stream, from)).await {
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
        // The wall time would make simulator runs of one seed differ.
        .auto_date_header(false)
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_AFTER * 4)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        .max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(calls_max)
        .serve_connection(TokioIo::new(ProgressIo::inbound(stream)), serve)
        .await;
    if let Err(error) = served {
        tracing::debug!(%error, "peer connection closed");
    }
}
