//! A group's consumers and pending entries.

use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::link::{Link, array, command, number, string};
use axum::Json;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use weir_admin::Name;
use weir_admin::repair::{Pending, PendingFilter};
use weir_resp::Value;
use weir_stream::{AGES_MS, EntryId};

/// A consumer is stuck if it has held an entry for this long.
const STUCK_MS: u64 = AGES_MS[0];
/// The number of such entries that are examined.
const STUCK_SAMPLE: usize = 1000;
const PAGE_MAX: usize = 1000;

#[derive(Serialize)]
pub(crate) struct Consumer {
    pub(crate) name: Name,
    pub(crate) pending: u64,
    pub(crate) idle_ms: u64,
    stuck: bool,
}

pub(crate) async fn all_consumers(
    link: &mut Link,
    key: &Name,
    group: &Name,
) -> Result<Vec<Consumer>, ApiError> {
    let parse = |row: &Value| match array(row)? {
        [_, name, _, pending, _, idle, ..] => {
            let (name, pending, idle_ms) = (Name::from(&string(name)?[..]), number(pending)?, number(idle)?);
            Ok(Consumer { name, pending, idle_ms, stuck: pending > 0 && idle_ms >= STUCK_MS })
        }
        _ => Err(ApiError::unexpected_reply()),
    };
    let reply = link.call(&command!["XINFO", "CONSUMERS", key, group]).await?;
    weir_env::in_place(|| array(&reply)?.iter().map(parse).collect())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConsumersOf {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    count: Option<usize>,
}

/// Stuck consumers come first, then those with the most pending entries.
pub(crate) async fn consumers(
    caller: Caller,
    Params(of): Params<ConsumersOf>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let count = extract::count(of.count, 100, PAGE_MAX)?;
    let mut link = caller.connect(of.db).await?;
    let mut consumers = all_consumers(&mut link, &of.key, &of.group).await?;
    let old = PendingFilter { key: &of.key, group: &of.group, consumer: None, min_idle_ms: STUCK_MS };
    let request = old.command(EntryId::MIN, EntryId::MAX, STUCK_SAMPLE).into_words();
    if caller.may(&request) {
        let holders: BTreeSet<_> =
            Pending::list(&link.call(&request).await?)?.into_iter().map(|row| row.consumer).collect();
        consumers.iter_mut().for_each(|consumer| consumer.stuck |= holders.contains(&consumer.name));
    }
    consumers.sort_by_key(|consumer| Reverse((consumer.stuck, consumer.pending)));
    let total = consumers.len();
    consumers.truncate(count);
    Ok(Json(json!({ "consumers": consumers, "total": total })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PendingOf {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    consumer: Option<Name>,
    #[serde(default)]
    min_idle_ms: u64,
    after: Option<String>,
    count: Option<usize>,
}

pub(crate) async fn pending(
    caller: Caller,
    Params(of): Params<PendingOf>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let count = extract::count(of.count, 50, PAGE_MAX)?;
    let first = match &of.after {
        Some(after) => extract::entry_id("after", after)?.next(),
        None => Some(EntryId::MIN),
    };
    let filter = PendingFilter {
        key: &of.key,
        group: &of.group,
        consumer: of.consumer.as_ref(),
        min_idle_ms: of.min_idle_ms,
    };
    let mut rows = Vec::new();
    if let Some(first) = first {
        let request = filter.command(first, EntryId::MAX, count + 1).into_words();
        rows = Pending::list(&caller.connect(of.db).await?.call(&request).await?)?;
    }
    let more = rows.len() > count;
    rows.truncate(count);
    Ok(Json(json!({ "pending": rows, "more": more })))
}
