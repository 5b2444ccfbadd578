//! The pages of the admin port.

use super::console::NodeBackend;
use super::metrics;
use super::probes::{self, Problem};
use super::site::Site;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Extension, Router};
use http::{HeaderMap, StatusCode, header};
use std::sync::Arc;
use weir_console::{Backend, Console, Peer};
use weir_env::{Env, in_place};

pub(super) fn router(env: &Env, site: &Site) -> Router {
    let backend = {
        let site = site.clone();
        move || site.node().map(|node| Arc::new(NodeBackend(node.clone())) as Arc<dyn Backend>)
    };
    let console = Console::new(env.clone(), site.connections_max() / 2, backend);
    let pages = match site.has_console() {
        true => "/console/ /healthz /readyz /safe-to-stop /metrics",
        false => "/healthz /readyz /safe-to-stop /metrics",
    };
    let router = Router::new()
        .route("/", any(async move || text(StatusCode::OK, format!("weir admin: {pages}\n"))))
        .route("/healthz", any(async || verdict(Ok(()), "ok")))
        .route("/readyz", any(ready))
        .route("/readyz/node", any(node_ready))
        .route("/safe-to-stop", any(safe_to_stop))
        .route("/metrics", any(metrics_page))
        .fallback(async move || text(StatusCode::NOT_FOUND, format!("no such page; there are {pages}\n")))
        .with_state((site.clone(), console.clone()));
    if site.has_console() { router.merge(console.routes()) } else { router }
}

async fn ready(State((site, _)): State<(Site, Console)>) -> Response {
    verdict(site.node().map_or(Err(Problem::NotJoined), |node| probes::ready(node)), "ready")
}

async fn node_ready(State((site, _)): State<(Site, Console)>) -> Response {
    verdict(site.node().map_or(Err(Problem::NotJoined), |node| probes::node_ready(node)), "ready")
}

async fn safe_to_stop(State((site, _)): State<(Site, Console)>) -> Response {
    let probe = match site.node() {
        Some(node) => probes::safe_to_stop(node).await,
        None => Err(Problem::NotJoined),
    };
    verdict(probe, "safe to stop")
}

async fn metrics_page(
    State((site, console)): State<(Site, Console)>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    // Until the node has joined, it knows no users, and the page holds only the version.
    let node = site.node();
    if node.is_some_and(|node| node.config.metrics_login)
        && let Err(refusal) = console.authorize_metrics(&peer, &headers).await
    {
        return refusal;
    }
    text(StatusCode::OK, in_place(|| metrics::render(node.map(Arc::as_ref))))
}

fn verdict(probe: Result<(), Problem>, good: &str) -> Response {
    match probe {
        Ok(()) => text(StatusCode::OK, format!("{good}\n")),
        Err(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

fn text(status: StatusCode, body: String) -> Response {
    (status, [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], body).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tower::ServiceExt;

    #[tokio::test]
    async fn before_the_node_has_joined_it_is_alive_and_not_ready() {
        let router = router(&Env::system(), &Site::default());
        for (path, status) in [("/healthz", 200), ("/readyz", 503), ("/nothing", 404)] {
            let request = http::Request::get(path).body(axum::body::Body::empty()).unwrap();
            assert_eq!(router.clone().oneshot(request).await.unwrap().status(), status, "{path}");
        }
    }
}
