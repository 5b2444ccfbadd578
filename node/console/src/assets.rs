//! The console's files, embedded in the binary. They hold no data, so they need no login.

use crate::state::{Console, Peer, Transport};
use axum::extract::Path;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use http::uri::Authority;
use http::{HeaderMap, StatusCode, header};

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../ui/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embed![
    "index.html",
    "icon.svg",
    "console.css",
    "actions.js",
    "api.js",
    "app.js",
    "chart.js",
    "cluster.js",
    "consumers.js",
    "entries.js",
    "findings.js",
    "format.js",
    "group.js",
    "health.js",
    "job.js",
    "jobs.js",
    "json.js",
    "keys.js",
    "letters.js",
    "libraries.js",
    "login.js",
    "page.js",
    "paging.js",
    "payload.js",
    "policy.js",
    "record.js",
    "records.js",
    "repairs.js",
    "search.js",
    "stream.js",
    "streams.js",
    "tasks.js",
    "timers.js",
    "times.js",
    "widgets.js",
    "vendor/LICENSES.txt",
    "vendor/hooks.umd.js",
    "vendor/htm.umd.js",
    "vendor/preact.umd.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
];

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/console", get(async || Redirect::temporary("console/")))
        .route("/console/", get(index))
        .route("/console/{*name}", get(async |Path(name): Path<String>| file(&name)))
}

/// Sends the browser to HTTPS before it shows a password field.
async fn index(Extension(peer): Extension<Peer>, headers: HeaderMap) -> Response {
    let host = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    match host.filter(|_| peer.transport == Transport::NeedsTls) {
        Some(host) => Redirect::temporary(&format!("https://{host}/console/")).into_response(),
        None => file("index.html"),
    }
}

fn file(name: &str) -> Response {
    let Some((_, text)) = FILES.iter().find(|(known, _)| *known == name) else {
        return (StatusCode::NOT_FOUND, "no such file; the console is at /console/\n").into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    ([(header::CONTENT_TYPE, kind)], *text).into_response()
}
