//! A group's policy, a stream's timers, and dead letters.

use crate::auth::Caller;
use crate::entries::{Fields, IN_PAGE};
use crate::error::ApiError;
use crate::extract::{self, Params, entry_id};
use crate::link::{Argument, Link, command, number};
use axum::Json;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_admin::Name;
use weir_admin::dlq::{ContentFilter, Filter, Policy, Scan, short_name};
use weir_admin::repair;

const PAGE_MAX: usize = 200;
/// A page ends early once this much was read for it.
const PAGE_BYTES: usize = 8 << 20;
/// The most entries that are searched for one page of letters.
const EXAMINED_MAX: u64 = 10_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyOf {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
}

pub(crate) async fn policy(
    caller: Caller,
    Params(of): Params<PolicyOf>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let reply = caller.connect(of.db).await?.call(&command!["XINFO", "POLICY", of.key, of.group]).await;
    let policy = match reply {
        Err(error) if error.kind.is_unsupported() => None,
        reply => Policy::parse(&reply?)?,
    };
    Ok(Json(json!({ "policy": policy })))
}

/// For warnings: the number of pending entries whose payload the group holds, or 0 if the policy cannot be read.
pub(crate) async fn replayed(link: &mut Link, key: &Name, group: &Name) -> u64 {
    link.call(&command!["XINFO", "POLICY", key, group]).await.map_or(0, |reply| Policy::replayed(&reply))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TimersOf {
    key: Name,
    #[serde(default)]
    db: u8,
    #[serde(default)]
    from_ms: u64,
    count: Option<usize>,
}

#[derive(Serialize)]
struct Timer {
    token: Name,
    due_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat: Option<String>,
    #[serde(flatten)]
    fields: Fields,
}

pub(crate) async fn timers(
    caller: Caller,
    Params(of): Params<TimersOf>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let count = extract::count(of.count, 10, PAGE_MAX)?;
    let mut link = caller.connect(of.db).await?;
    let total = match link.call(&command!["XSCHEDULE", "LEN", of.key]).await {
        Err(error) if error.kind.is_unsupported() => 0,
        reply => number(&reply?)?,
    };
    let shorten = |repair::Timer { token, due_ms, repeat, fields, .. }| Timer {
        token,
        due_ms,
        repeat,
        fields: Fields::new(&fields, IN_PAGE),
    };
    let mut with_repeat = true;
    // XSCHEDULE LIST has no limit on bytes, so the list is requested again with a higher count while it is small.
    let (mut timers, mut step): (Vec<Timer>, _) = (Vec::new(), usize::from(total > 0));
    while step > timers.len() {
        link.send(&repair::Timer::command(&of.key, of.from_ms, step, with_repeat).into_words()).await?;
        let bytes_max = if timers.is_empty() { usize::MAX } else { PAGE_BYTES };
        let reply = link.receive_within(bytes_max).await;
        if with_repeat && reply.as_ref().is_err_and(|error| error.kind.is_unsupported()) {
            with_repeat = false;
            continue;
        }
        let Some(reply) = reply? else { break };
        timers = repair::Timer::list(&reply)?.into_iter().map(shorten).collect();
        let largest = timers.iter().map(|timer| timer.fields.bytes).max().unwrap_or(0);
        step = if timers.len() < step { 0 } else { (step * 10).min(count).min(PAGE_BYTES / largest.max(1)) };
    }
    Ok(Json(json!({ "timers": timers, "total": total })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LettersOf {
    key: Name,
    #[serde(default)]
    db: u8,
    stream: Option<Name>,
    group: Option<Name>,
    ordering_key: Option<Name>,
    error: Option<Name>,
    min_id: Option<String>,
    count: Option<usize>,
    /// The most entries to search.
    examine: Option<u64>,
}

#[derive(Serialize)]
struct Letter {
    id: String,
    stream: Name,
    group: Name,
    source_id: String,
    deliveries: u64,
    reason: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Name>,
    #[serde(flatten)]
    fields: Fields,
}

pub(crate) async fn dead_letters(
    caller: Caller,
    Params(of): Params<LettersOf>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let count = extract::count(of.count, 25, PAGE_MAX)?;
    let examine = of.examine.unwrap_or(EXAMINED_MAX);
    if !(1..=EXAMINED_MAX).contains(&examine) {
        return Err(ApiError::invalid(format!("`examine` must be between 1 and {EXAMINED_MAX}")));
    }
    let filter = Filter {
        first: of.min_id.as_deref().map(|id| entry_id("min_id", id)).transpose()?,
        stream: of.stream.as_ref().map(Argument::to_bytes),
        group: of.group.as_ref().map(Argument::to_bytes),
        ..Filter::default()
    };
    let mut link = caller.connect(of.db).await?;
    let contents = ContentFilter::new(
        of.ordering_key.as_ref().map(Argument::to_bytes),
        of.error.as_ref().map(Argument::to_bytes),
    );
    let mut scan = Scan::start(&mut link, of.key.to_bytes(), filter).await?.matching(contents);
    let mut found = Vec::new();
    while found.len() < count && scan.examined < examine && scan.examined_bytes < PAGE_BYTES as u64 {
        // Reads grow while the filter rejects entries.
        let step = scan.examined.max(count as u64).min(examine - scan.examined);
        let Some(page) = scan.next_page(&mut link, step).await? else { break };
        found.extend(page);
    }
    let next = found.get(count).map(|letter| letter.id).or_else(|| scan.position());
    let letters = found.iter().take(count).map(|letter| Letter {
        id: letter.id.to_string(),
        stream: short_name(&letter.stream),
        group: short_name(&letter.group),
        source_id: letter.source_id.to_string(),
        deliveries: letter.deliveries,
        reason: short_name(&letter.reason),
        error: letter.error().map(|text| short_name(text)),
        fields: Fields::new(letter.payload(), IN_PAGE),
    });
    Ok(Json(json!({ "letters": Vec::from_iter(letters), "next": next.map(|id| id.to_string()) })))
}
