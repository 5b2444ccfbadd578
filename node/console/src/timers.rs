//! A stream's timers: pages of them, and their counts by task.

use crate::auth::Caller;
use crate::entries::{ALONE, Fields, IN_PAGE, PAGE_BYTES, PAGE_MAX};
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::link::{Link, command, number};
use crate::tasks::{Counts, PART_ENTRIES, Part, Tally, Task};
use axum::Json;
use serde::{Deserialize, Serialize};
use std::fmt;
use weir_admin::Name;
use weir_admin::repair::Timer;

/// XSCHEDULE LIST can start only at a time, so reaching a timer reads all earlier ones of its millisecond. A search
/// passes over those beyond this number.
const SEARCHED_PER_MS_MAX: usize = PART_ENTRIES;
const READ_GROWTH: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    key: Name,
    #[serde(default)]
    db: u8,
    #[serde(default)]
    from_ms: u64,
    /// The number of timers to leave out, so that a page can start among those of one millisecond.
    #[serde(default)]
    skip: u32,
    /// A cursor, which takes the place of `from_ms` and `skip`.
    from: Option<String>,
    task: Option<Name>,
    /// The token of a timer to return in more detail.
    expand: Option<Name>,
    count: Option<usize>,
}

impl Query {
    fn start(&self) -> Result<Cursor, ApiError> {
        let Some(text) = &self.from else {
            return Ok(Cursor { due_ms: self.from_ms, skip: self.skip as usize });
        };
        Cursor::parse(text).ok_or_else(|| ApiError::invalid("`from` must be the `next` of an earlier reply"))
    }
}

#[derive(Serialize)]
pub(crate) struct Page {
    timers: Vec<Row>,
    total: u64,
    more: bool,
    /// The timers that `task` left out because their task is unknown.
    unknown: usize,
    #[serde(flatten)]
    part: Part,
}

#[derive(Serialize)]
struct Row {
    token: Name,
    due_ms: u64,
    /// The `from` of a page that starts with this timer.
    cursor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat: Option<String>,
    #[serde(flatten)]
    fields: Fields,
}

pub(crate) async fn timers(caller: Caller, Params(query): Params<Query>) -> Result<Json<Page>, ApiError> {
    let count = extract::count(query.count, 10, PAGE_MAX)?;
    let filter = query.task.as_ref();
    let is_match = |timer: &&Timer| Task::of(&timer.fields).matches(filter);
    let fills_page = |timers: &[Timer]| timers.iter().filter(is_match).count() >= count;
    let read_max = if filter.is_some() { PART_ENTRIES } else { count };
    let link = caller.connect(query.db).await?;
    let excerpt = Excerpt::read(link, &query.key, query.start()?, read_max, fills_page).await?;

    let mut rows = Vec::new();
    let mut unknown = 0;
    let mut used = 0;
    for timer in &excerpt.timers {
        if rows.len() == count {
            break;
        }
        let task = Task::of(&timer.fields);
        if task.matches(filter) {
            let detail = if query.expand.as_ref() == Some(&timer.token) { ALONE } else { IN_PAGE };
            rows.push(Row {
                token: timer.token.clone(),
                due_ms: timer.due_ms,
                cursor: excerpt.cursor_of(used).to_string(),
                repeat: timer.repeat.clone(),
                fields: Fields::new(&timer.fields, detail),
            });
        } else if task.is_unknown() {
            unknown += 1;
        }
        used += 1;
    }
    let part = excerpt.part(used, filter.is_some());
    Ok(Json(Page { timers: rows, total: excerpt.total, more: part.next.is_some(), unknown, part }))
}

pub(crate) async fn tasks(caller: Caller, Params(query): Params<Query>) -> Result<Json<Counts>, ApiError> {
    let link = caller.connect(query.db).await?;
    let excerpt = Excerpt::read(link, &query.key, query.start()?, PART_ENTRIES, |_| false).await?;
    let mut tally = Tally::default();
    for timer in &excerpt.timers {
        let task = Task::of(&timer.fields);
        if task.matches(query.task.as_ref()) {
            tally.add(task);
        }
    }
    Ok(Json(tally.into_counts(excerpt.part(excerpt.timers.len(), true))))
}

/// Returns a waiting timer, and the number of timers before it in its millisecond.
pub(crate) async fn find(
    link: Link,
    key: &Name,
    token: &Name,
    due_ms: u64,
) -> Result<Option<(Timer, usize)>, ApiError> {
    let ends_search = |timer: &Timer| timer.token == *token || timer.due_ms > due_ms;
    let is_enough = |timers: &[Timer]| timers.iter().any(ends_search);
    let start = Cursor { due_ms, skip: 0 };
    let mut excerpt = Excerpt::read(link, key, start, SEARCHED_PER_MS_MAX, is_enough).await?;
    match excerpt.timers.iter().position(ends_search) {
        Some(at) if excerpt.timers[at].due_ms == due_ms => Ok(Some((excerpt.timers.swap_remove(at), at))),
        None if excerpt.has_more => Err(ApiError::invalid(format!(
            "too many timers are due in that millisecond, and this one is not among the first {}; \
             move it with `XSCHEDULE ADD ... REPLACE`",
            excerpt.timers.len()
        ))),
        _ => Ok(None),
    }
}

/// A place in the list of timers.
#[derive(Clone, Copy)]
struct Cursor {
    due_ms: u64,
    skip: usize,
}

impl Cursor {
    fn parse(text: &str) -> Option<Cursor> {
        let (due_ms, skip) = text.split_once('-')?;
        Some(Cursor { due_ms: due_ms.parse().ok()?, skip: skip.parse::<u32>().ok()? as usize })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.due_ms, self.skip)
    }
}

/// Consecutive timers.
struct Excerpt {
    start: Cursor,
    timers: Vec<Timer>,
    has_more: bool,
    /// The number of timers in the stream.
    total: u64,
}

impl Excerpt {
    /// Reads until `is_enough` holds, or up to `count` timers or about [`PAGE_BYTES`]. It takes the link, because it
    /// may leave a long reply unread.
    async fn read(
        mut link: Link,
        key: &Name,
        start: Cursor,
        count: usize,
        is_enough: impl Fn(&[Timer]) -> bool,
    ) -> Result<Excerpt, ApiError> {
        let total = match link.call(&command!["XSCHEDULE", "LEN", key]).await {
            Err(error) if error.kind.is_unsupported() => 0,
            reply => number(&reply?)?,
        };
        let mut timers = Vec::new();
        let mut has_more = total > 0;
        let mut with_repeat = true;
        // XSCHEDULE LIST has no limit on bytes, so the list is requested again with a higher count while it is small.
        let mut step = 1;
        while has_more && step > timers.len() && !is_enough(&timers) {
            link.send(&Timer::command(key, start.due_ms, start.skip + step, with_repeat).into_words())
                .await?;
            link.skip_items(start.skip).await?;
            let bytes_max = if timers.is_empty() { usize::MAX } else { PAGE_BYTES };
            let reply = link.receive_within(bytes_max).await;
            if with_repeat && reply.as_ref().is_err_and(|error| error.kind.is_unsupported()) {
                with_repeat = false;
                continue;
            }
            let Some(reply) = reply? else { break };
            timers = Timer::list(&reply)?;
            has_more = timers.len() == step;
            let largest = timers.iter().map(bytes).max().unwrap_or(0);
            step = (step * READ_GROWTH).min(count).min(PAGE_BYTES / largest.max(1));
        }
        has_more &= total > (start.skip + timers.len()) as u64;
        Ok(Excerpt { start, timers, has_more, total })
    }

    fn cursor_of(&self, index: usize) -> Cursor {
        let due_ms = self.timers[index].due_ms;
        let first = self.timers.partition_point(|timer| timer.due_ms < due_ms);
        if due_ms == self.start.due_ms {
            return Cursor { due_ms, skip: self.start.skip + index };
        }
        Cursor { due_ms, skip: index - first }
    }

    /// Describes a request that has used the first `used` timers.
    fn part(&self, used: usize, is_search: bool) -> Part {
        let mut next = None;
        let mut has_gap = false;
        if used > 0 && (used < self.timers.len() || self.has_more) {
            let last = self.cursor_of(used - 1);
            let mut cursor = Cursor { skip: last.skip + 1, ..last };
            has_gap = is_search && cursor.skip >= SEARCHED_PER_MS_MAX;
            if has_gap {
                cursor = Cursor { due_ms: last.due_ms.saturating_add(1), skip: 0 };
            }
            next = Some(cursor.to_string());
        }
        let examined_bytes = self.timers.iter().map(bytes).sum();
        Part { examined: self.timers.len(), examined_bytes, next, has_gap }
    }
}

fn bytes(timer: &Timer) -> usize {
    timer.fields.iter().map(|(name, value)| name.len() + value.len()).sum()
}
