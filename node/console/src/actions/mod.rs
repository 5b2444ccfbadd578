//! Actions that change a stream.
//!
//! Without `"confirm": true`, an action changes nothing and returns a preview. The preview holds the request that carries
//! it out, with everything relative ("the newest 100", "all of this consumer's") pinned to IDs and counts, so that it
//! cannot affect more than was shown.

pub(crate) mod cancel;
pub(crate) mod consumer;
pub(crate) mod dead_letters;
pub(crate) mod pending;
pub(crate) mod position;
pub(crate) mod repair;
pub(crate) mod run_now;

use crate::auth::Caller;
use crate::error::ApiError;
use axum::Json;
use serde::Serialize;
use weir_admin::Name;

type Reply = Result<Json<Outcome>, ApiError>;

#[derive(Serialize)]
pub(crate) struct Outcome {
    /// False for a preview.
    done: bool,
    /// The number of entries that the action affects, or affected.
    affected: u64,
    summary: String,
    /// Consequences that cannot be undone, or are easy to overlook.
    warnings: Vec<String>,
    /// In a preview of an action that would do something: the body that carries it out.
    request: Option<serde_json::Value>,
    /// After a replay that ran out of room: the body that replays the rest.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<serde_json::Value>,
}

fn preview(affected: u64, summary: String, warnings: Vec<String>, confirmed: impl Serialize) -> Reply {
    let request = Some(serde_json::to_value(confirmed).map_err(|_| ApiError::unexpected_reply())?);
    Ok(Json(Outcome { done: false, affected, summary, warnings, request, next: None }))
}

fn nothing_to_do(summary: &str) -> Reply {
    preview_without_effect(summary, Vec::new())
}

fn preview_without_effect(summary: &str, warnings: Vec<String>) -> Reply {
    Ok(Json(Outcome {
        done: false,
        affected: 0,
        summary: summary.to_owned(),
        warnings,
        request: None,
        next: None,
    }))
}

fn done(caller: &Caller, stream: (&Name, u8), affected: u64, summary: String) -> Reply {
    done_with_warnings(caller, stream, affected, summary, Vec::new())
}

/// Logs a completed action and returns its result.
fn done_with_warnings(
    caller: &Caller,
    (key, db): (&Name, u8),
    affected: u64,
    summary: String,
    warnings: Vec<String>,
) -> Reply {
    let user = Name::from(&caller.user.name[..]);
    tracing::info!(%user, from = %caller.peer.addr, %key, db, result = %summary, "console action");
    Ok(Json(Outcome { done: true, affected, summary, warnings, request: None, next: None }))
}

/// "1 entry", or "12,000 pending entries" for the adjective `"pending "`.
fn entries(count: u64, adjective: &str) -> String {
    format!("{} {adjective}{}", grouped(count), if count == 1 { "entry" } else { "entries" })
}

/// A number with thousands separators.
fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let mut grouped = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}
