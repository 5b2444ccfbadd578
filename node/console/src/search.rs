//! Finds entries by a field's value. Each request does a short part of the search, and says where the next one starts.

use crate::auth::Caller;
use crate::entries::{Entry, Fields, IN_PAGE};
use crate::error::ApiError;
use crate::extract::{self, Params, optional_id};
use axum::Json;
use serde::{Deserialize, Serialize};
use weir_admin::Name;
use weir_admin::repair::Search;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::EntryId;

const MATCHES_MAX: usize = 200;
/// A request reads no further page after this time, or this many entries.
const PART_TIME: Duration = Duration::from_millis(300);
const PART_ENTRIES: u64 = 20_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    key: Name,
    #[serde(default)]
    db: u8,
    /// `field=value`.
    find: String,
    min: Option<String>,
    max: Option<String>,
    count: Option<usize>,
}

#[derive(Serialize)]
pub(crate) struct Part {
    entries: Vec<Entry>,
    examined: u64,
    /// The first entry that was examined.
    first: Option<String>,
    /// The `min` and `max` of the next request.
    next: Option<String>,
    max: String,
}

pub(crate) async fn search(caller: Caller, Params(query): Params<Query>) -> Result<Json<Part>, ApiError> {
    let count = extract::count(query.count, 25, MATCHES_MAX)?;
    let wanted = vec![query.find.parse().map_err(ApiError::invalid)?];
    let range = (optional_id("min", &query.min)?, optional_id("max", &query.max)?);
    if matches!(range, (Some(min), Some(max)) if min > max) {
        return Err(ApiError::invalid("the start of the range is after its end; swap them"));
    }
    let mut link = caller.connect(query.db).await?;
    let mut search = Search::start(&mut link, &query.key, range, wanted).await?;
    let (started, mut entries, mut unlisted) = (Instant::now(), Vec::new(), None);
    while entries.len() < count && search.scan.examined < PART_ENTRIES && started.elapsed() < PART_TIME {
        let began = Instant::now();
        let Some(page) = search.next_page(&mut link).await? else { break };
        let room = count - entries.len();
        unlisted = page.get(room).map(|entry| entry.id);
        for entry in page.into_iter().take(room) {
            entries.push(Entry { id: entry.id.to_string(), fields: Fields::new(&entry.fields, IN_PAGE) });
        }
        sleep(began.elapsed() * Search::PAUSE_FACTOR).await;
    }
    let (scan, text) = (&search.scan, |id: EntryId| id.to_string());
    let next = unlisted.or_else(|| scan.position()).map(text);
    Ok(Json(Part {
        entries,
        examined: scan.examined,
        first: search.first.map(text),
        next,
        max: text(scan.end()),
    }))
}
