//! Jobs, which are the entries of a stream together with their state in one group.

mod group;
pub(crate) mod list;

use crate::auth::Caller;
use crate::entries::{ALONE, Fields};
use crate::error::ApiError;
use crate::extract::{Params, entry_id};
use crate::link::command;
use axum::Json;
use group::Group;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use weir_admin::Name;
use weir_admin::repair::Pending;
use weir_stream::EntryId;

#[derive(Default, Serialize)]
struct Job {
    #[serde(serialize_with = "as_text")]
    id: EntryId,
    /// A state of XINFO ENTRY.
    state: String,
    attempt: u64,
    consumer: Option<Name>,
    /// The time since a running job was delivered or renewed.
    idle_ms: Option<u64>,
    /// When its lease or back-off ends.
    until_ms: Option<u64>,
    ordering_key: Option<Name>,
    priority: Option<u64>,
    error_text: Option<String>,
    /// `None` if the stream no longer has the entry.
    #[serde(flatten)]
    fields: Option<Fields>,
}

fn as_text<S: Serializer>(id: &EntryId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

impl Job {
    fn new(id: EntryId, state: &str) -> Job {
        Job { id, state: state.to_owned(), ..Job::default() }
    }
}

impl From<Pending> for Job {
    fn from(Pending { id, consumer, idle_ms, deliveries }: Pending) -> Job {
        let state = if idle_ms.is_some() { "running" } else { "retrying" };
        Job { attempt: deliveries, consumer: idle_ms.and(Some(consumer)), idle_ms, ..Job::new(id, state) }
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
        None if fields.is_none() => Job::new(id, "gone"),
        None if id > group.position => Job::new(id, "waiting"),
        None => Job::new(id, "finished"),
    };
    job.fields = fields;
    group.add_states(std::slice::from_mut(&mut job)).await?;
    let may_give_back = caller.may(&command!["XNACK", of.key, of.group, "SILENT", "IDS", "1", id]);
    Ok(Json(json!({ "job": job, "exact": group.has_states, "may_give_back": may_give_back })))
}
