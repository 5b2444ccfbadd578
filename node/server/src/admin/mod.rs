//! The admin port: probes, metrics and the console. It speaks HTTP, and also HTTPS if the node has TLS for clients.
//!
//! Probes never wait for the console. Console requests in progress may use half of the port's connections, and idle
//! console connections a quarter; the rest is always free.

mod console;
mod metrics;
pub(crate) mod probes;
mod routes;
mod site;

pub use console::record_history;
pub use site::Site;

use axum::Router;
use http::{HeaderValue, Request, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::Semaphore;
use tower::ServiceExt;
use weir_console::{Peer, Transport};
use weir_env::{Addressed, BoxStream, Env, Listener};

/// A connection that sends no complete request head within this time is closed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Serves the admin port until the `shutdown` future completes.
pub async fn serve(
    env: Env,
    listener: Box<dyn Listener>,
    site: Site,
    shutdown: impl Future<Output = ()> + Send,
) {
    let places = Arc::new(Semaphore::new(site::CONNECTIONS_MAX));
    let kept_alive = Arc::new(Semaphore::new(site.connections_max() / 4));
    let router = routes::router(&env, &site);
    tokio::pin!(shutdown);
    loop {
        let accept = async {
            let place = places.clone().acquire_owned().await;
            (place, listener.accept().await)
        };
        let (place, accepted) = tokio::select! {
            biased;
            () = &mut shutdown => return,
            accepted = accept => accepted,
        };
        match accepted {
            Ok((stream, addr)) => {
                let (site, router, kept_alive) = (site.clone(), router.clone(), kept_alive.clone());
                let connection = async move {
                    let served = async {
                        let (stream, peer) = negotiate(&site, stream, addr).await?;
                        serve_http(stream, peer, router, kept_alive).await.map_err(io::Error::other)
                    };
                    if let Err(e) = served.await {
                        tracing::debug!(error = %e, "admin connection closed");
                    }
                    drop(place);
                };
                env.spawn.spawn("admin connection", Box::pin(connection));
            }
            Err(e) => {
                tracing::warn!(error = %e, "cannot accept an admin connection");
                weir_env::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Adds TLS if the caller starts with a handshake.
async fn negotiate(site: &Site, stream: BoxStream, addr: SocketAddr) -> io::Result<(BoxStream, Peer)> {
    let local_addr = stream.local_addr()?;
    let mut peer = Peer { addr, local_addr, transport: Transport::Accepted };
    let Some(tls) = site.tls() else { return Ok((stream, peer)) };
    let mut inner = BufReader::new(stream);
    let first = weir_env::time::timeout!(REQUEST_TIMEOUT, inner.fill_buf()).await;
    let is_tls = first.map_err(|_| io::ErrorKind::TimedOut)??.first() == Some(&TLS_HANDSHAKE);
    let stream = Box::new(Addressed { inner, peer_addr: addr, local_addr });
    if is_tls {
        return Ok((tls.accept(stream), peer));
    }
    peer.transport = site.plaintext(peer.is_local());
    Ok((stream, peer))
}

/// A console connection stays open between requests only if it gets a permit of `kept_alive`.
async fn serve_http(
    stream: BoxStream,
    peer: Peer,
    router: Router,
    kept_alive: Arc<Semaphore>,
) -> hyper::Result<()> {
    let permit = OnceLock::new();
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        let for_console = ["/api/", "/console"].iter().any(|prefix| request.uri().path().starts_with(prefix));
        let close = for_console && permit.get_or_init(|| kept_alive.clone().try_acquire_owned()).is_err();
        request.extensions_mut().insert(peer);
        let response = router.clone().oneshot(request);
        async move {
            let mut response = response.await?;
            if close {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .await
}
