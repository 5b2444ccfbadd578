//! The records of submitted jobs: one by its id, and the lists of held and finished ones.

use crate::auth::Caller;
use crate::entries::{ALONE, Detail, Fields, IN_PAGE, PAGE_BYTES, error_text};
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::link::{Link, array, command, field};
use crate::tasks::{Counts, PART_ENTRIES, PART_TIME, Part, Tally, Task};
use axum::Json;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_admin::Name;
use weir_admin::job::{Cancellation, Record, RecordCounts, RecordList, State};
use weir_env::time::Instant;

/// A page cannot end early, because only its end has a cursor, and each record may have 1 MiB of notes.
const PAGE_MAX: usize = 50;

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    record: Record,
    notes: Fields,
    /// The job's fields, if they are known.
    contents: Option<Fields>,
}

impl Row {
    fn new(mut record: Record, fields: &[(Bytes, Bytes)], detail: Detail) -> Row {
        let mut notes = std::mem::take(&mut record.notes);
        // The libraries' notes come first, so that no number of others can hide them.
        notes.sort_by_key(|(name, _)| (name != "name", name != "result", name != "progress"));
        record.error = record.error.map(|text| error_text(text.as_bytes()));
        let contents = (!fields.is_empty()).then(|| Fields::new(fields, detail));
        Row { record, notes: Fields::new(&notes, detail), contents }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordOf {
    key: Name,
    #[serde(default)]
    db: u8,
    id: Name,
}

pub(crate) async fn record(caller: Caller, Params(of): Params<RecordOf>) -> Result<Json<Value>, ApiError> {
    let mut link = caller.connect(of.db).await?;
    let found = match Record::read(&mut link, &of.key, &of.id).await {
        Err(error) if error.kind.is_unsupported() => None,
        found => found?,
    };
    let Some(record) = found else { return Ok(Json(json!({ "record": null }))) };
    let fields = record.fields(&mut link, &of.key).await?;
    let awaited = record.awaited(&mut link, &of.key).await?;
    let awaited = Vec::from_iter(awaited.iter().map(|input| json!({ "id": input.id, "state": input.state })));
    let cancel = Cancellation { stream: &of.key, record: &record }.command();
    let may_cancel = cancel.is_some_and(|command| caller.may(&command.into_words()));
    let may_run_now =
        record.state == State::Scheduled && caller.may(&command!["XPROMOTE", of.key, record.id]);
    let (meaning, row) = (record.state.meaning(), Row::new(record, &fields, ALONE));
    Ok(Json(json!({
        "record": row,
        "meaning": meaning,
        "awaited": awaited,
        "may_cancel": may_cancel,
        "may_run_now": may_run_now,
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordsOf {
    key: Name,
    #[serde(default)]
    db: u8,
    state: RecordList,
    task: Option<Name>,
    from: Option<Name>,
    count: Option<usize>,
}

pub(crate) async fn records(caller: Caller, Params(of): Params<RecordsOf>) -> Result<Json<Value>, ApiError> {
    let count = extract::count(of.count, 25, PAGE_MAX)?;
    let mut scan = Scan::start(&caller, &of).await?;
    let mut ids = Vec::new();
    let mut unknown = 0;
    if of.task.is_none() {
        ids = scan.next_ids(count).await?;
    }
    while of.task.is_some() && ids.len() < count && scan.may_continue() {
        // Reads grow while few records match.
        for (id, task) in scan.next_tasks(scan.examined.clamp(count, PAGE_MAX)).await? {
            if task.matches(of.task.as_ref()) {
                ids.push(id);
            } else if task.is_unknown() {
                unknown += 1;
            }
        }
    }
    let mut rows = Vec::new();
    // Reading them one by one keeps only one whole record in memory.
    for id in &ids {
        let Some(mut record) = Record::read(&mut scan.link, &of.key, id).await? else { continue };
        let fields = std::mem::take(&mut record.held_fields);
        let row = Row::new(record, &fields, IN_PAGE);
        scan.bytes += row.notes.bytes + row.contents.as_ref().map_or(0, |fields| fields.bytes);
        rows.push(row);
    }
    Ok(Json(json!({
        "records": rows,
        "next": scan.next,
        "examined": scan.examined,
        "examined_bytes": scan.bytes,
        "unknown": unknown,
    })))
}

pub(crate) async fn tasks(caller: Caller, Params(of): Params<RecordsOf>) -> Result<Json<Counts>, ApiError> {
    let mut scan = Scan::start(&caller, &of).await?;
    let mut tally = Tally::default();
    while scan.may_continue() {
        for (_, task) in scan.next_tasks(PAGE_MAX).await? {
            if task.matches(of.task.as_ref()) {
                tally.add(task);
            }
        }
    }
    let next = scan.next.map(|cursor| cursor.to_string());
    let part = Part { examined: scan.examined, examined_bytes: scan.bytes, next, has_gap: false };
    Ok(Json(tally.into_counts(part)))
}

/// One request's pass over a list of records.
struct Scan<'a> {
    link: Link,
    of: &'a RecordsOf,
    /// The cursor of the unread records.
    next: Option<Name>,
    has_ended: bool,
    started: Instant,
    examined: usize,
    bytes: usize,
}

impl<'a> Scan<'a> {
    async fn start(caller: &Caller, of: &'a RecordsOf) -> Result<Self, ApiError> {
        let link = caller.connect(of.db).await?;
        let next = of.from.clone();
        Ok(Scan { link, of, next, has_ended: false, started: Instant::now(), examined: 0, bytes: 0 })
    }

    fn may_continue(&self) -> bool {
        let is_late = self.examined > 0 && self.started.elapsed() >= PART_TIME;
        !self.has_ended && !is_late && self.examined < PART_ENTRIES && self.bytes < PAGE_BYTES
    }

    async fn next_ids(&mut self, count: usize) -> Result<Vec<Name>, ApiError> {
        let (ids, next) = self.of.state.page(&mut self.link, &self.of.key, self.next.as_ref(), count).await?;
        self.has_ended = next.is_none();
        self.next = next;
        self.examined += ids.len();
        Ok(ids)
    }

    async fn next_tasks(&mut self, count: usize) -> Result<Vec<(Name, Task)>, ApiError> {
        let ids = self.next_ids(count).await?;
        let read = |id| command!["XJOB", self.of.key, "NOTES", "FIELDS", "IDS", "1", id];
        let reads = Vec::from_iter(ids.iter().map(read));
        let parse = |reply: &weir_resp::Value| {
            let Some(record) = array(reply)?.first().filter(|row| !row.is_nil()) else { return Ok(None) };
            let items = |name| field(record, name).and_then(|map| map.array()).unwrap_or_default();
            let notes = items("notes");
            let fields = items("fields");
            let strings = notes.iter().chain(fields).filter_map(|item| item.bytes());
            self.bytes += strings.map(Bytes::len).sum::<usize>();
            if matches!(field(record, "shrunk"), Some(weir_resp::Value::Int(1))) {
                return Ok(Some(Task::Unknown));
            }
            // Only a held job has its fields in its record.
            Ok(Some(Task::of_reply(if fields.is_empty() { notes } else { fields })))
        };
        let tasks = self.link.call_all(&reads, parse).await?;
        Ok(ids.into_iter().zip(tasks).filter_map(|(id, task)| Some((id, task?))).collect())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CountsOf {
    key: Name,
    #[serde(default)]
    db: u8,
}

pub(crate) async fn counts(caller: Caller, Params(of): Params<CountsOf>) -> Result<Json<Value>, ApiError> {
    // Pages poll this route, and a denial would fill the ACL log.
    if !caller.may(&command!["XINFO", "JOBS", of.key]) {
        return Ok(Json(json!({ "counts": null })));
    }
    let mut link = caller.connect(of.db).await?;
    let counts = RecordCounts::read(&mut link, &of.key).await?;
    Ok(Json(json!({ "counts": counts })))
}
