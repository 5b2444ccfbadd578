//! Counts dead letters by the first line of their error, by its pattern, by their ordering key and by their task.

use super::{Query, ordering_key};
use crate::auth::Caller;
use crate::entries::PAGE_MAX;
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::tasks::Task;
use axum::Json;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use weir_admin::Name;
use weir_admin::dlq::{KeyFields, error_pattern};
use weir_stream::EntryId;

/// Like the limit on entries, this is half of what an action reads, so that one replay reaches every counted letter.
const EXAMINED_BYTES_MAX: u64 = 32 << 20;

#[derive(Serialize)]
pub(crate) struct Summary {
    /// The matching letters among the examined entries.
    total: u64,
    examined: u64,
    examined_bytes: u64,
    /// The `min_id` of the entries that were not examined.
    next: Option<String>,
    /// The numbers of different errors, patterns, keys and tasks, including those that are not listed.
    error_count: usize,
    pattern_count: usize,
    key_count: usize,
    task_count: usize,
    errors: Vec<Bucket>,
    patterns: Vec<Pattern>,
    keys: Vec<Bucket>,
    tasks: Vec<Bucket>,
}

/// The letters whose errors differ only in numbers or ids.
#[derive(Serialize)]
struct Pattern {
    #[serde(flatten)]
    bucket: Bucket,
    /// Their first line, if they all have the same.
    line: Option<Name>,
}

/// The letters with one error, ordering key or task. Its IDs keep an action from affecting letters that arrive later.
#[derive(Serialize)]
struct Bucket {
    value: Name,
    count: usize,
    min_id: String,
    max_id: String,
}

pub(crate) async fn summary(caller: Caller, Params(query): Params<Query>) -> Result<Json<Summary>, ApiError> {
    let count = extract::count(query.count, 25, PAGE_MAX)?;
    let examined_max = query.examined_max()?;
    let mut link = caller.connect(query.db).await?;
    let mut scan = query.scan(&mut link).await?;
    let mut key_fields = KeyFields::ignoring_denials();
    let (mut total, mut errors, mut keys) = (0, IdsByValue::new(), IdsByValue::new());
    let mut tasks = IdsByValue::new();
    while scan.examined < examined_max && scan.examined_bytes < EXAMINED_BYTES_MAX {
        let step = examined_max - scan.examined;
        let Some(page) = scan.next_page(&mut link, step).await? else { break };
        for letter in page.iter().filter(|letter| query.matches_task(letter)) {
            total += 1;
            if let Task::Named(task) = Task::of(letter.payload()) {
                tasks.entry(task).or_default().push(letter.id);
            }
            errors.entry(letter.error_line().into()).or_default().push(letter.id);
            if let Some(key) = ordering_key(&mut link, &mut key_fields, letter).await? {
                keys.entry(key).or_default().push(letter.id);
            }
        }
    }
    let (pattern_count, patterns) = patterns(&errors, count);
    Ok(Json(Summary {
        total,
        examined: scan.examined,
        examined_bytes: scan.examined_bytes,
        next: scan.position().map(|id| id.to_string()),
        error_count: errors.len(),
        pattern_count,
        key_count: keys.len(),
        task_count: tasks.len(),
        errors: largest(errors, count),
        patterns,
        keys: largest(keys, count),
        tasks: largest(tasks, count),
    }))
}

type IdsByValue = BTreeMap<Name, Vec<EntryId>>;

/// The number of patterns, and the `count` most frequent ones.
fn patterns(errors: &IdsByValue, count: usize) -> (usize, Vec<Pattern>) {
    let (mut all, mut lines) = (IdsByValue::new(), BTreeMap::<Name, Option<&Name>>::new());
    for (line, ids) in errors {
        let pattern = Name(error_pattern(&line.0));
        lines.entry(pattern.clone()).and_modify(|only| *only = None).or_insert(Some(line));
        all.entry(pattern).or_default().extend(ids);
    }
    let with_line = |bucket: Bucket| Pattern { line: lines[&bucket.value].cloned(), bucket };
    (all.len(), largest(all, count).into_iter().map(with_line).collect())
}

fn largest(all: IdsByValue, count: usize) -> Vec<Bucket> {
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|(_, ids)| Reverse(ids.len()));
    let bucket = |(value, ids): (Name, Vec<EntryId>)| {
        Some(Bucket {
            value,
            count: ids.len(),
            min_id: ids.iter().min()?.to_string(),
            max_id: ids.iter().max()?.to_string(),
        })
    };
    all.into_iter().take(count).filter_map(bucket).collect()
}
