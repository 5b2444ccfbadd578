//! Who is calling: a login token, HTTP Basic, or the default user of a cluster without a password.

use crate::error::ApiError;
use crate::extract::Body;
use crate::guard::check_host;
use crate::link::{Link, command};
use crate::state::{Backend, Console, Peer};
use axum::extract::{FromRequestParts, State};
use axum::{Extension, Json};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use weir_admin::Name;
use weir_cluster::acl::check::{self, Checked};
use weir_command::request::acl::DEFAULT;
use weir_command::table;

/// The longest argument that a client port accepts before a login.
const CREDENTIAL_BYTES_MAX: usize = 16 * 1024;

/// An authenticated request.
pub(crate) struct Caller {
    pub(crate) user: Arc<Checked>,
    pub(crate) peer: Peer,
    pub(crate) backend: Arc<dyn Backend>,
}

impl Caller {
    /// Connects as the caller's user, and selects a database.
    pub(crate) async fn connect(&self, database: u8) -> Result<Link, ApiError> {
        let mut link = Link::new(self.backend.connect(&self.peer, Some(self.user.clone())));
        if database != 0 {
            link.call(&command!["SELECT", database]).await?;
        }
        Ok(link)
    }

    pub(crate) fn may(&self, command: &[Bytes]) -> bool {
        table::resolve(command).is_ok_and(|row| self.user.check(row, command).is_ok())
    }

    /// Fails, and logs the denial, if the user may not run `command`. Does not run it.
    pub(crate) fn require(&self, command: &[Bytes]) -> Result<(), ApiError> {
        let row = table::resolve(command).map_err(|_| ApiError::unexpected_reply())?;
        self.user.check(row, command).map_err(|denied| {
            self.backend.log_denial(&self.peer, &self.user, (denied, row, command));
            let why = check::refusal(denied, &self.user, row, command, false);
            ApiError::from_reply(format!("NOPERM {why}").as_bytes())
        })
    }

    fn describe(&self) -> Value {
        json!({
            "user": Name::from(&self.user.name[..]),
            "node": self.backend.name(),
            "may_see_cluster": self.may(&command!["WEIR", "STATUS"]),
        })
    }
}

impl FromRequestParts<Console> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, ApiError> {
        let peer = parts.extensions.get::<Peer>().ok_or_else(ApiError::unexpected_reply)?;
        authenticate(console, peer, &parts.headers).await
    }
}

enum Credentials<'a> {
    Token(&'a str),
    Password { user: Vec<u8>, password: Vec<u8> },
}

fn credentials(headers: &HeaderMap) -> Result<Option<Credentials<'_>>, ApiError> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let parse = || {
        let (scheme, text) = value.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Credentials::Token(text.trim()));
        }
        let mut user =
            BASE64_STANDARD.decode(text.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let password = user.split_off(user.iter().position(|byte| *byte == b':')? + 1);
        user.pop();
        Some(Credentials::Password { user, password })
    };
    parse()
        .map(Some)
        .ok_or_else(|| ApiError::unauthenticated("the Authorization header must be Basic or Bearer"))
}

pub(crate) async fn authenticate(
    console: &Console,
    peer: &Peer,
    headers: &HeaderMap,
) -> Result<Caller, ApiError> {
    let backend = console.backend()?;
    let user = match credentials(headers)? {
        Some(Credentials::Token(token)) => {
            console.tokens.user(token, backend.users(), console.env.clock.mono()).ok_or_else(|| {
                ApiError::unauthenticated("the login has ended, or belongs to another node; log in again")
            })?
        }
        Some(Credentials::Password { user, password }) => {
            check_password(&*backend, peer, &user, &password).await?
        }
        None => {
            let anonymous =
                Some(backend.users().default_user()).filter(|it| it.user.nopass && it.user.enabled);
            anonymous.ok_or_else(|| ApiError::unauthenticated("log in with a user of the cluster"))?
        }
    };
    admit(backend, peer, headers, user)
}

fn admit(
    backend: Arc<dyn Backend>,
    peer: &Peer,
    headers: &HeaderMap,
    user: Arc<Checked>,
) -> Result<Caller, ApiError> {
    if user.user.nopass {
        check_host(&*backend, headers)?;
    }
    Ok(Caller { user, peer: *peer, backend })
}

async fn check_password(
    backend: &dyn Backend,
    peer: &Peer,
    user: &[u8],
    password: &[u8],
) -> Result<Arc<Checked>, ApiError> {
    if user.len().max(password.len()) > CREDENTIAL_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "a user name or password has at most {CREDENTIAL_BYTES_MAX} bytes"
        )));
    }
    let user = if user.is_empty() { DEFAULT } else { user };
    let outcome = backend.users().log_in_from(peer.addr.ip(), user, password);
    if let Some(user) = outcome
        .map_err(|why| ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too-many-failures", why.to_string()))?
    {
        return Ok(user);
    }
    // Repeated as a command, so that the failure appears in ACL LOG and the metrics like any other.
    let auth = command!["AUTH", Name::from(user), Name::from(password)];
    let _ = Link::new(backend.connect(peer, None)).call(&auth).await;
    Err(ApiError::from_reply(b"WRONGPASS"))
}

pub(crate) async fn session(caller: Caller) -> Json<Value> {
    Json(caller.describe())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Login {
    #[serde(default)]
    user: Name,
    password: String,
}

pub(crate) async fn log_in(
    State(console): State<Console>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    Body(login): Body<Login>,
) -> Result<Json<Value>, ApiError> {
    let (backend, password) = (console.backend()?, login.password.as_bytes());
    let user = check_password(&*backend, &peer, &login.user.0, password).await?;
    let caller = admit(backend, &peer, &headers, user)?;
    let mut random = [0; 32];
    console.env.rng.fill(&mut random);
    let mut session = caller.describe();
    session["token"] =
        console.tokens.issue(caller.user.name.clone(), password, random, console.env.clock.mono()).into();
    Ok(Json(session))
}

pub(crate) async fn log_out(
    State(console): State<Console>,
    headers: HeaderMap,
) -> Result<StatusCode, ApiError> {
    if let Some(Credentials::Token(token)) = credentials(&headers)? {
        console.tokens.revoke(token);
    }
    Ok(StatusCode::NO_CONTENT)
}
