//! The cluster's status and its streams: the documents of `WEIR STATUS` and `WEIR STREAMS`.

use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::Params;
use crate::link::{Link, command, string};
use axum::Json;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header;
use serde::{Deserialize, Serialize};
use weir_admin::{GroupWork, Name, Split, StreamReport, StreamRow};

async fn document(caller: &Caller, command: &[Bytes]) -> Result<Response, ApiError> {
    let reply = caller.connect(0).await?.call(command).await?;
    Ok(([(header::CONTENT_TYPE, "application/json")], string(&reply)?.clone()).into_response())
}

pub(crate) async fn cluster(caller: Caller) -> Result<Response, ApiError> {
    document(&caller, &command!["WEIR", "STATUS"]).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Search {
    #[serde(rename = "match")]
    pattern: Option<String>,
    db: Option<String>,
    sort: Option<String>,
    offset: Option<String>,
    count: Option<String>,
}

pub(crate) async fn streams(caller: Caller, Params(search): Params<Search>) -> Result<Response, ApiError> {
    let Search { pattern, db, sort, offset, count } = search;
    let options = [("MATCH", pattern), ("DB", db), ("SORT", sort), ("OFFSET", offset), ("COUNT", count)];
    let mut request = command!["WEIR", "STREAMS"];
    request.extend(options.into_iter().filter_map(|(name, value)| Some(command![name, value?])).flatten());
    document(&caller, &request).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StreamKey {
    key: Name,
    #[serde(default)]
    db: u8,
}

#[derive(Serialize)]
pub(crate) struct Stream {
    #[serde(flatten)]
    pub(crate) row: StreamRow,
    work: Vec<GroupWork>,
    now_ms: u64,
    cost_us: u64,
}

pub(crate) async fn stream(caller: Caller, Params(at): Params<StreamKey>) -> Result<Json<Stream>, ApiError> {
    describe(&mut caller.connect(0).await?, &at.key, at.db, Vec::new()).await.map(Json)
}

/// One stream with its groups. `options` are further arguments of `WEIR STREAMS`.
pub(crate) async fn describe(
    link: &mut Link,
    key: &Name,
    db: u8,
    options: Vec<Bytes>,
) -> Result<Stream, ApiError> {
    let reply = link.call(&[command!["WEIR", "STREAMS", "KEY", key, "DB", db], options].concat()).await?;
    let StreamReport { mut list, work } =
        serde_json::from_slice(string(&reply)?).map_err(|_| ApiError::unexpected_reply())?;
    match (list.streams.pop(), list.missing_shards.first()) {
        (Some(row), _) => Ok(Stream { row, work, now_ms: list.now_ms, cost_us: list.cost_us }),
        (None, Some(shard)) => Err(ApiError::unavailable(format!("shard {shard} has no reachable leader"))),
        (None, None) => {
            Err(ApiError::not_found(format!("database {db} has no such stream that this user may read")))
        }
    }
}

/// Describes a stream with the option AT or KEEP.
pub(crate) async fn split(
    link: &mut Link,
    key: &Name,
    db: u8,
    at: Vec<Bytes>,
) -> Result<(StreamRow, Split), ApiError> {
    let mut row = describe(link, key, db, at).await?.row;
    let split = row.split.take().ok_or_else(ApiError::unexpected_reply)?;
    Ok((row, split))
}
