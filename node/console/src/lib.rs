//! The web console: embedded pages at `/console/` and a JSON API at `/api/v1/`.
//!
//! The API has no access of its own to data. Each request opens an in-process client connection as the caller's user and
//! sends ordinary commands, so ACL rules, forwarding and limits are those of the plain port. The server owns the socket,
//! TLS and the other routes of the admin port.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod actions;
mod assets;
mod auth;
mod delivery;
mod entries;
mod error;
mod extract;
mod groups;
mod guard;
mod inspect;
mod jobs;
mod keys;
mod letters;
mod link;
mod listing;
mod records;
mod search;
mod state;
mod statuses;
mod tasks;
mod timers;
mod tokens;

pub use state::{Backend, Console, Peer, Transport};

use axum::Router;
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use error::ApiError;
use extract::Body;
use http::{HeaderMap, HeaderValue, StatusCode, header};

impl Console {
    /// The console's routes. Each request must have a [`Peer`] among its extensions.
    pub fn routes(&self) -> Router {
        let repairs = actions::repair::ACTIONS.into_iter().fold(Router::new(), |router, action| {
            let run = move |caller, Body(request)| actions::repair::run(action, caller, request);
            router.route(&format!("/actions/{action}"), post(run))
        });
        let api = repairs
            .route("/session", get(auth::session).post(auth::log_in).delete(auth::log_out))
            .route("/cluster", get(listing::cluster))
            .route("/streams", get(listing::streams))
            .route("/stream", get(listing::stream))
            .route("/consumers", get(groups::consumers))
            .route("/pending", get(groups::pending))
            .route("/entries", get(entries::entries))
            .route("/value", get(entries::value))
            .route("/policy", get(delivery::policy))
            .route("/timers", get(timers::timers))
            .route("/timer-tasks", get(timers::tasks))
            .route("/dead-letters", get(letters::list::letters))
            .route("/dead-letter-summary", get(letters::summary::summary))
            .route("/jobs", get(jobs::list::jobs))
            .route("/job-tasks", get(jobs::list::tasks))
            .route("/job", get(jobs::job))
            .route("/job-letter", get(jobs::letter::letter))
            .route("/record", get(records::record))
            .route("/records", get(records::records))
            .route("/record-tasks", get(records::tasks))
            .route("/record-counts", get(records::counts))
            .route("/settings", get(inspect::settings))
            .route("/keys", get(keys::keys))
            .route("/findings", get(inspect::findings))
            .route("/history", get(inspect::history))
            .route("/search", get(search::search))
            .route("/actions/give-back", post(actions::pending::give_back))
            .route("/actions/replay", post(actions::dead_letters::replay))
            .route("/actions/purge", post(actions::dead_letters::purge))
            .route("/actions/claim", post(actions::pending::claim))
            .route("/actions/ack", post(actions::pending::acknowledge))
            .route("/actions/cancel-job", post(actions::cancel::cancel))
            .route("/actions/run-now", post(actions::run_now::run_now))
            .route("/actions/trim", post(actions::position::trim))
            .route("/actions/set-position", post(actions::position::set_position))
            .route("/actions/delete-consumer", post(actions::consumer::delete))
            .fallback(async || ApiError::not_found("no such route; see the API in docs/console.md"))
            .method_not_allowed_fallback(async || {
                ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "invalid", "this route needs another method")
            })
            .layer(from_fn_with_state(self.clone(), guard::api));
        Router::new()
            .nest("/api/v1", api)
            .merge(assets::routes())
            .layer(map_response(guard::add_headers))
            .with_state(self.clone())
    }

    /// Checks a request for `/metrics` when that requires a login.
    ///
    /// # Errors
    /// The response for a caller who is not a user with the permission to run INFO.
    pub async fn authorize_metrics(&self, peer: &Peer, headers: &HeaderMap) -> Result<(), Response> {
        let checked = async {
            guard::check_transport(self, peer)?;
            auth::authenticate(self, peer, headers).await?.require(&["INFO".into()])
        };
        checked.await.map_err(|error| {
            let mut response = error.into_response();
            if response.status() == StatusCode::UNAUTHORIZED {
                let basic = HeaderValue::from_static("Basic realm=\"weir\"");
                response.headers_mut().insert(header::WWW_AUTHENTICATE, basic);
            }
            response
        })
    }
}
