//! Lists the jobs in one state, or counts them by task. No command does that, so each request searches a part of the
//! stream or of the pending list, and says where the next part starts.

use super::Job;
use super::group::Group;
use crate::auth::Caller;
use crate::entries::{Fields, IN_PAGE, PAGE_BYTES, PAGE_MAX};
use crate::error::ApiError;
use crate::extract::{self, Params, optional_id};
use crate::groups::UNOWNED_IDLE_MS;
use crate::link::{Argument, Link, command, field};
use crate::tasks::{Counts, PART_ENTRIES, PART_TIME, Part, Tally, Task};
use axum::Json;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_admin::Name;
use weir_admin::dlq::{Entry, Filter, Scan};
use weir_admin::job::State;
use weir_admin::repair::KeyQuery;
use weir_env::time::Instant;
use weir_resp::Value;
use weir_stream::EntryId;

const READ_ENTRIES_MAX: usize = 500;
/// The same for pending jobs whose fields are read, because no limit on bytes applies within such a read.
const READ_CONTENTS_MAX: usize = 100;
/// The server shortens a long ordering key to this many of its bytes and a hash.
const KEY_PREFIX_BYTES: usize = 95;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Query {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    state: List,
    /// Selects only the exhausted jobs, or only the others.
    exhausted: Option<bool>,
    ordering_key: Option<Name>,
    task: Option<Name>,
    /// Applies to running jobs.
    #[serde(default)]
    min_idle_ms: u64,
    min_id: Option<String>,
    count: Option<usize>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum List {
    Waiting,
    Running,
    /// Pending without an owner, which includes exhausted jobs.
    Retrying,
}

impl Query {
    fn matches_state(&self, job: &Job) -> bool {
        match self.state {
            List::Waiting => job.status.state == State::Waiting,
            List::Running => job.status.state.is_running() && job.idle_ms() >= Some(self.min_idle_ms),
            List::Retrying => matches!(job.status.state, State::Retrying | State::Exhausted),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Page {
    jobs: Vec<Job>,
    /// The `min_id` of the next page.
    next: Option<String>,
    examined: usize,
    examined_bytes: usize,
    /// False if the states are estimates.
    exact: bool,
    /// The jobs that `task` left out because their task is unknown.
    unknown: usize,
}

pub(crate) async fn jobs(caller: Caller, Params(query): Params<Query>) -> Result<Json<Page>, ApiError> {
    let mut search = Search::start(&caller, &query).await?;
    let unread = search.read().await?;
    search.into_page(unread).await.map(Json)
}

pub(crate) async fn tasks(caller: Caller, Params(query): Params<Query>) -> Result<Json<Counts>, ApiError> {
    let mut search = Search::start(&caller, &query).await?;
    search.tally = Some(Tally::default());
    let next = search.read().await?.map(|id| id.to_string());
    let part = Part { examined: search.examined, examined_bytes: search.bytes, next, has_gap: false };
    Ok(Json(search.tally.unwrap_or_default().into_counts(part)))
}

struct Search<'a> {
    group: Group<'a>,
    query: &'a Query,
    key: Option<KeyFilter>,
    count: usize,
    started: Instant,
    found: Vec<Job>,
    /// If set, the matches are counted here instead of kept in `found`.
    tally: Option<Tally>,
    /// The jobs that the query's `task` left out because their task is unknown.
    unknown: Vec<EntryId>,
    examined: usize,
    bytes: usize,
}

impl<'a> Search<'a> {
    async fn start(caller: &Caller, query: &'a Query) -> Result<Self, ApiError> {
        let count = extract::count(query.count, 25, PAGE_MAX)?;
        let mut group = Group::open(caller, query.db, &query.key, &query.group).await?;
        let key = KeyFilter::load(&mut group.link, query).await?;
        Ok(Search {
            group,
            query,
            key,
            count,
            started: Instant::now(),
            found: Vec::new(),
            tally: None,
            unknown: Vec::new(),
            examined: 0,
            bytes: 0,
        })
    }

    /// Returns the ID at which the unread part starts.
    async fn read(&mut self) -> Result<Option<EntryId>, ApiError> {
        let first = optional_id("min_id", &self.query.min_id)?.unwrap_or(EntryId::MIN);
        match self.query.state {
            List::Waiting => self.read_stream(first).await,
            List::Running => self.read_pending_list(first, self.query.min_idle_ms).await,
            List::Retrying => self.read_pending_list(first, UNOWNED_IDLE_MS).await,
        }
    }

    /// The size of the next read, or `None` if this request has done its part. Reads grow while few entries match.
    fn next_step(&self) -> Option<usize> {
        let is_late = self.examined > 0 && self.started.elapsed() >= PART_TIME;
        if is_late
            || self.found.len() > self.count
            || self.examined >= PART_ENTRIES
            || self.bytes >= PAGE_BYTES
        {
            return None;
        }
        Some(self.examined.clamp(self.count + 1, READ_ENTRIES_MAX).min(PART_ENTRIES - self.examined))
    }

    /// Returns the ID at which the unread part starts.
    async fn read_stream(&mut self, first: EntryId) -> Result<Option<EntryId>, ApiError> {
        let Some(undelivered) = self.group.position.next() else { return Ok(None) };
        let range = Filter { first: Some(first.max(undelivered)), ..Filter::default() };
        let mut scan = Scan::start(&mut self.group.link, self.query.key.to_bytes(), range).await?;
        while let Some(step) = self.next_step() {
            let Some(entries) = scan.next_entries(&mut self.group.link, step as u64).await? else { break };
            self.examined += entries.len();
            self.bytes = scan.examined_bytes as usize;
            let candidates = entries.iter().filter_map(|entry| self.candidate(entry)).collect();
            self.keep_matches(candidates).await?;
        }
        Ok(scan.position())
    }

    /// `None` if the entry's fields rule it out, which saves asking for its state.
    fn candidate(&self, entry: &Entry) -> Option<Job> {
        let mut job = Job::new(entry.id, State::Waiting);
        if let Some(key) = &self.key {
            job.status.key = Some(key.possible_match(entry)?);
        }
        job.task = Task::of(&entry.fields);
        if !job.task.matches(self.query.task.as_ref()) && !job.task.is_unknown() {
            return None;
        }
        job.fields = Some(Fields::new(&entry.fields, IN_PAGE));
        Some(job)
    }

    /// Returns the ID at which the unread part starts.
    async fn read_pending_list(
        &mut self,
        first: EntryId,
        min_idle_ms: u64,
    ) -> Result<Option<EntryId>, ApiError> {
        let needs_tasks = self.query.task.is_some() || self.tally.is_some();
        let mut unread = Some(first);
        while let Some((first, step)) = unread.zip(self.next_step()) {
            let step = if needs_tasks { step.min(READ_CONTENTS_MAX) } else { step };
            let rows = self.group.pending(first, EntryId::MAX, min_idle_ms, step).await?;
            unread = rows.get(step - 1).and_then(|last| last.id.next());
            self.examined += rows.len();
            let mut candidates = Vec::from_iter(rows.into_iter().map(Job::from));
            candidates.retain(|job| self.query.matches_state(job));
            if needs_tasks {
                self.bytes += self.group.add_contents(&mut candidates).await?;
            }
            self.keep_matches(candidates).await?;
        }
        if self.key.is_some() && !self.group.has_states {
            return Err(ApiError::invalid(
                "selecting pending jobs by key needs format level 8 and `+xinfo|entry`; remove the filter",
            ));
        }
        Ok(unread)
    }

    async fn keep_matches(&mut self, mut jobs: Vec<Job>) -> Result<(), ApiError> {
        self.group.add_states(&mut jobs).await?;
        jobs.retain(|job| {
            self.query.matches_state(job)
                && self.query.exhausted.is_none_or(|wanted| wanted == (job.status.state == State::Exhausted))
                && self.key.as_ref().is_none_or(|key| key.matches(job))
        });
        for job in jobs {
            if !job.task.matches(self.query.task.as_ref()) {
                if job.task.is_unknown() {
                    self.unknown.push(job.id);
                }
            } else if let Some(tally) = &mut self.tally {
                tally.add(job.task);
            } else {
                self.found.push(job);
            }
        }
        Ok(())
    }

    /// Reads the fields of pending jobs. Large ones end the page early.
    async fn into_page(mut self, mut next: Option<EntryId>) -> Result<Page, ApiError> {
        let mut jobs = Vec::new();
        for mut job in self.found {
            if jobs.len() == self.count || job.fields.is_none() && self.bytes >= PAGE_BYTES {
                next = Some(job.id);
                break;
            }
            if job.fields.is_none() {
                job.fields = self.group.fields(job.id, IN_PAGE).await?;
                self.bytes += job.fields.as_ref().map_or(0, |fields| fields.bytes);
            }
            jobs.push(job);
        }
        let unknown = self.unknown.iter().filter(|id| next.is_none_or(|next| **id < next)).count();
        let next = next.map(|id| id.to_string());
        Ok(Page {
            jobs,
            next,
            examined: self.examined,
            examined_bytes: self.bytes,
            exact: self.group.has_states,
            unknown,
        })
    }
}

/// Selects the jobs of one ordering key, which may be given in full or as the server has shortened it.
struct KeyFilter {
    field: Bytes,
    given: Name,
    /// The form in the group's index.
    indexed: Option<Name>,
}

impl KeyFilter {
    async fn load(link: &mut Link, query: &Query) -> Result<Option<KeyFilter>, ApiError> {
        let Some(given) = &query.ordering_key else { return Ok(None) };
        let policy = link.call(&command!["XINFO", "POLICY", query.key, query.group]).await?;
        let Some(field) = field(&policy, "keyfield").and_then(Value::bytes).cloned() else {
            return Err(ApiError::invalid(
                "the group has no ordering keys; leave out `ordering_key`, or set a key field in its policy",
            ));
        };
        let lookup = KeyQuery { stream: &query.key, group: &query.group, value: Some(given), count: 1 };
        let indexed = lookup.run(link).await?.keys.pop().and_then(|row| row.key);
        Ok(Some(KeyFilter { field, given: given.clone(), indexed }))
    }

    /// The entry's ordering key, if it starts like the given one.
    fn possible_match(&self, entry: &Entry) -> Option<Name> {
        let (_, value) = entry.fields.iter().find(|(name, _)| *name == self.field)?;
        let is_alike = value.iter().take(KEY_PREFIX_BYTES).eq(self.given.0.iter().take(KEY_PREFIX_BYTES));
        is_alike.then(|| Name::from(&value[..]))
    }

    fn matches(&self, job: &Job) -> bool {
        job.status.key.as_ref().is_some_and(|key| *key == self.given || Some(key) == self.indexed.as_ref())
    }
}
