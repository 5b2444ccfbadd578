//! Jobs, which are the entries of a stream together with their state in one group.

mod group;
pub(crate) mod letter;
pub(crate) mod list;

use crate::auth::Caller;
use crate::entries::{ALONE, Fields, error_text};
use crate::error::ApiError;
use crate::extract::{Params, entry_id};
use crate::link::command;
use crate::tasks::Task;
use axum::Json;
use group::Group;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use weir_admin::Name;
use weir_admin::job::{State, Status};
use weir_admin::repair::Pending;
use weir_stream::EntryId;

struct Job {
    id: EntryId,
    status: Status,
    /// Its row of XPENDING.
    pending: Option<Pending>,
    /// `None` if the stream no longer has the entry.
    fields: Option<Fields>,
    /// Unknown until the fields are read.
    task: Task,
}

impl Job {
    fn new(id: EntryId, state: State) -> Job {
        Job { id, status: Status::new(state), pending: None, fields: None, task: Task::Unknown }
    }

    /// The time since a running job was delivered or renewed.
    fn idle_ms(&self) -> Option<u64> {
        self.pending.as_ref()?.idle_ms
    }
}

impl From<Pending> for Job {
    fn from(row: Pending) -> Job {
        Job {
            id: row.id,
            status: Status::estimate(&row),
            pending: Some(row),
            fields: None,
            task: Task::Unknown,
        }
    }
}

/// The API's names differ from those of `weir job --json`, and both are released.
impl Serialize for Job {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Document<'a> {
            #[serde(flatten)]
            facts: Value,
            #[serde(flatten)]
            fields: &'a Option<Fields>,
        }
        let Job { id, status, pending, fields, .. } = self;
        let deliveries = pending.as_ref().map_or(0, |row| row.deliveries);
        let facts = json!({
            "id": id.to_string(),
            "record_id": status.record_id,
            "state": status.state,
            "attempt": status.attempt.unwrap_or(deliveries),
            "consumer": status.owner,
            "started_ms": status.started_ms,
            "idle_ms": self.idle_ms(),
            "until_ms": status.until_ms,
            "ordering_key": status.key,
            "priority": status.priority,
            "error_text": status.error.as_ref().map(|text| error_text(text.as_bytes())),
        });
        Document { facts, fields }.serialize(serializer)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobOf {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    id: String,
}

pub(crate) async fn job(caller: Caller, Params(of): Params<JobOf>) -> Result<Json<Value>, ApiError> {
    let id = entry_id("id", &of.id)?;
    let mut group = Group::open(&caller, of.db, &of.key, &of.group).await?;
    let fields = group.fields(id, ALONE).await?;
    let mut job = match group.pending(id, id, 0, 1).await?.pop() {
        Some(row) => Job::from(row),
        None if fields.is_none() => Job::new(id, State::Gone),
        None if id > group.position => Job::new(id, State::Waiting),
        None => Job::new(id, State::Finished),
    };
    job.fields = fields;
    group.add_states(std::slice::from_mut(&mut job)).await?;
    let may_give_back = caller.may(&command!["XNACK", of.key, of.group, "SILENT", "IDS", "1", id]);
    Ok(Json(json!({
        "job": job,
        "meaning": job.status.state.meaning(),
        "ended": !job.status.state.is_unfinished(),
        "exact": group.has_states,
        "may_give_back": may_give_back,
    })))
}
