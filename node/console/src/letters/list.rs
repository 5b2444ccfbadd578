//! A page of dead letters.

use super::{Query, ordering_key};
use crate::auth::Caller;
use crate::entries::{ALONE, Fields, IN_PAGE, PAGE_BYTES, PAGE_MAX, error_text};
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::link::command;
use axum::Json;
use serde::Serialize;
use weir_admin::Name;
use weir_admin::dlq::{KeyFields, short_name};

#[derive(Serialize)]
pub(crate) struct Page {
    letters: Vec<Row>,
    /// The `min_id` of the next page.
    next: Option<String>,
    examined: u64,
    examined_bytes: u64,
    /// Whether the user may delete letters, as a replay or purge does.
    may_delete: bool,
}

#[derive(Serialize)]
struct Row {
    id: String,
    stream: Name,
    group: Name,
    source_id: String,
    deliveries: u64,
    reason: Name,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Name>,
    error_line: Name,
    /// All lines of the error, for a single letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    error_text: Option<String>,
    ordering_key: Option<Name>,
    #[serde(flatten)]
    fields: Fields,
}

pub(crate) async fn letters(caller: Caller, Params(query): Params<Query>) -> Result<Json<Page>, ApiError> {
    let count = extract::count(query.count, 25, PAGE_MAX)?;
    let examined_max = query.examined_max()?;
    let mut link = caller.connect(query.db).await?;
    let mut scan = query.scan(&mut link).await?;
    let mut found = Vec::new();
    while found.len() < count && scan.examined < examined_max && scan.examined_bytes < PAGE_BYTES as u64 {
        // Reads grow while the filter rejects entries.
        let step = scan.examined.max(count as u64).min(examined_max - scan.examined);
        let Some(page) = scan.next_page(&mut link, step).await? else { break };
        found.extend(page.into_iter().filter(|letter| query.matches_task(letter)));
    }
    let next = found.get(count).map(|letter| letter.id).or_else(|| scan.position());
    found.truncate(count);

    let is_alone = query.id.is_some();
    let (mut letters, mut key_fields) = (Vec::new(), KeyFields::ignoring_denials());
    for letter in &found {
        let ordering_key = ordering_key(&mut link, &mut key_fields, letter).await?;
        letters.push(Row {
            id: letter.id.to_string(),
            stream: short_name(&letter.stream),
            group: short_name(&letter.group),
            source_id: letter.source_id.to_string(),
            deliveries: letter.deliveries,
            reason: short_name(&letter.reason),
            error: letter.error().map(|text| short_name(text)),
            error_line: letter.error_line().into(),
            error_text: is_alone.then(|| error_text(letter.error_or_reason())),
            ordering_key,
            fields: Fields::new(letter.payload(), if is_alone { ALONE } else { IN_PAGE }),
        });
    }
    let may_delete = caller.may(&command!["XDEL", query.key, "0-0"]);
    Ok(Json(Page {
        letters,
        next: next.map(|id| id.to_string()),
        examined: scan.examined,
        examined_bytes: scan.examined_bytes,
        may_delete,
    }))
}
