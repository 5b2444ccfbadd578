//! Lists and searches the ordering keys of a group.

use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::link::Link;
use axum::Json;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_admin::Name;
use weir_admin::repair::{Flow, KeyList, KeyQuery};

const KEYS_MAX: usize = 1000;
/// The most keys in which a part of a name is searched.
const SEARCHED_MAX: u64 = 10_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeysOf {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    /// One ordering key of the group.
    value: Option<Name>,
    /// A part of an ordering key.
    contains: Option<Name>,
    count: Option<usize>,
}

pub(crate) async fn keys(caller: Caller, Params(of): Params<KeysOf>) -> Result<Json<Value>, ApiError> {
    let count = extract::count(of.count, 10, KEYS_MAX)? as u64;
    if of.value.is_some() && of.contains.is_some() {
        return Err(ApiError::invalid("`value` and `contains` exclude each other; leave one out"));
    }
    let mut link = caller.connect(of.db).await?;
    let flow = match link.call(&Flow::command(&of.key, &of.group).into_words()).await {
        Err(error) if error.kind.is_unsupported() => Flow::default(),
        reply => Flow::parse(&reply?)?,
    };
    let query = KeyQuery { stream: &of.key, group: &of.group, value: of.value.as_ref(), count };
    let KeyList { keys, is_partial } = match &of.contains {
        _ if !flow.has_keys() => KeyList::default(),
        Some(part) => search(&mut link, query, part).await?,
        None => query.run(&mut link).await?,
    };
    Ok(Json(json!({ "flow": flow, "keys": keys, "partial": is_partial })))
}

/// The keys that contain `part` in any case, with the blocked ones first. An exact match is always among them.
async fn search(link: &mut Link, query: KeyQuery<'_>, part: &Name) -> Result<KeyList, ApiError> {
    let mut keys = KeyQuery { count: SEARCHED_MAX, ..query }.run(link).await?.keys;
    let is_partial = keys.len() as u64 == SEARCHED_MAX;
    let (text, count) = (part.to_string().to_lowercase(), query.count as usize);
    keys.retain(|row| row.key.as_ref().is_some_and(|key| key.to_string().to_lowercase().contains(&text)));
    keys.truncate(count);
    let exact = KeyQuery { value: Some(part), ..query }.run(link).await?.keys.pop();
    if let Some(exact) = exact.filter(|exact| keys.iter().all(|row| row.key != exact.key)) {
        keys.truncate(count - 1);
        keys.push(exact);
    }
    Ok(KeyList { keys, is_partial })
}
