//! Query strings, JSON bodies and the values in them, with failures reported as API errors.

use crate::error::ApiError;
use axum::extract::{FromRequest, FromRequestParts, Json, Query, Request};
use http::request::Parts;
use serde::de::DeserializeOwned;
use weir_stream::EntryId;

pub(crate) struct Params<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let Query(params) =
            Query::try_from_uri(&parts.uri).map_err(|why| ApiError::invalid(why.body_text()))?;
        Ok(Self(params))
    }
}

/// Requires `Content-Type: application/json`, which a page of another origin cannot send. At most 2 MiB.
pub(crate) struct Body<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let parsed = Json::from_request(request, state).await;
        let Json(body) = parsed.map_err(|why| ApiError::new(why.status(), "invalid", why.body_text()))?;
        Ok(Self(body))
    }
}

/// Parses `MILLISECONDS-SEQUENCE` or `MILLISECONDS`.
pub(crate) fn entry_id(parameter: &str, text: &str) -> Result<EntryId, ApiError> {
    EntryId::parse(text.trim().as_bytes(), 0)
        .map_err(|_| ApiError::invalid(format!("`{parameter}` must be an entry ID, such as 1700000000000-0")))
}

pub(crate) fn optional_id(parameter: &str, text: &Option<String>) -> Result<Option<EntryId>, ApiError> {
    text.as_deref().map(|text| entry_id(parameter, text)).transpose()
}

/// The size of a page.
pub(crate) fn count(given: Option<usize>, default: usize, max: usize) -> Result<usize, ApiError> {
    match given.unwrap_or(default) {
        count if (1..=max).contains(&count) => Ok(count),
        _ => Err(ApiError::invalid(format!("`count` must be between 1 and {max}"))),
    }
}
