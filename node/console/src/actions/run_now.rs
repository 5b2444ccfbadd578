//! Ends the delay of one job. The job keeps its id, its fields and its attempts.

use super::{Reply, done, nothing_to_do, preview};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::{Body, entry_id};
use crate::link::{command, number};
use crate::timers;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_admin::Name;
use weir_admin::job::{Record, State, Status};
use weir_stream::EntryId;

/// Makes the timer `ARGV[1]` due, if it is among the first `ARGV[3]` at the time `ARGV[2]` and does not recur. Without
/// that check, REPLACE would bring back a timer that has just fired or was cancelled.
const FIRE_TIMER: &str = "
for _, timer in ipairs(redis.call('XSCHEDULE', 'LIST', KEYS[1], 'FROM', ARGV[2], 'COUNT', ARGV[3], 'WITHREPEAT')) do
    if timer[1] == ARGV[1] and timer[2] == tonumber(ARGV[2]) and not timer[4] then
        return redis.call('XSCHEDULE', 'ADD', KEYS[1], ARGV[1], 'REPLACE', 'IN', 0, unpack(timer[3]))
    end
end
return 0";

/// Ends the back-off of the entry `ARGV[2]`, if it still lasts until `ARGV[3]`. Without that check, XNACK would take
/// the job from a worker that has just started it.
const END_BACKOFF: &str = "
local reply, job = redis.call('XINFO', 'ENTRY', KEYS[1], ARGV[1], ARGV[2]), {}
for at = 1, #reply, 2 do job[reply[at]] = reply[at + 1] end
if job.state ~= 'retrying' or job['until'] ~= tonumber(ARGV[3]) then return 0 end
return redis.call('XNACK', KEYS[1], ARGV[1], 'SILENT', 'IDS', 1, ARGV[2], 'RETRYCOUNT', job.attempt)";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    key: Name,
    #[serde(default)]
    db: u8,
    /// A scheduled record.
    id: Option<Name>,
    /// A timer. It needs `due_ms`, because finding a token would read all timers of the stream.
    token: Option<Name>,
    /// A job that waits for its retry.
    group: Option<Name>,
    entry: Option<String>,
    /// When the timer or the retry is due. A job with another time is left alone.
    due_ms: Option<u64>,
    #[serde(default)]
    confirm: bool,
}

enum Plan {
    Run {
        /// Replies with 1, or with 0 if the job is no longer delayed.
        command: Vec<Bytes>,
        job: String,
        due_ms: Option<u64>,
    },
    /// The reason why there is nothing to do.
    Skip(String),
}

pub(crate) async fn run_now(caller: Caller, Body(request): Body<Request>) -> Reply {
    let plan = match (&request.id, &request.token, &request.group, &request.entry, request.due_ms) {
        (Some(id), None, None, None, None) => plan_record(&caller, &request, id).await?,
        (None, Some(token), None, None, Some(due_ms)) => plan_timer(&caller, &request, token, due_ms).await?,
        (None, None, Some(group), Some(entry), _) => {
            plan_retry(&caller, &request, group, entry_id("entry", entry)?).await?
        }
        _ => {
            return Err(ApiError::invalid(
                "name one job: a record by `id`, a timer by `token` and `due_ms`, or a retry by `group` and `entry`",
            ));
        }
    };
    let (command, job, due_ms) = match plan {
        Plan::Run { command, job, due_ms } => (command, job, due_ms),
        Plan::Skip(reason) => return nothing_to_do(&reason),
    };
    caller.require(&command)?;
    if !request.confirm {
        let summary = format!(
            "Ends the delay of {job}. It keeps its attempts. Pauses, rates and ordering keys still apply."
        );
        return preview(1, summary, Vec::new(), Request { due_ms, confirm: true, ..request });
    }
    if number(&caller.connect(request.db).await?.call(&command).await?)? == 0 {
        return nothing_to_do(&format!("Nothing was changed, because {job} no longer has that delay."));
    }
    done(&caller, (&request.key, request.db), 1, format!("Ended the delay of {job}."))
}

async fn plan_record(caller: &Caller, request: &Request, id: &Name) -> Result<Plan, ApiError> {
    let mut link = caller.connect(request.db).await?;
    let Some(Record { id, state, .. }) = Record::read(&mut link, &request.key, id).await? else {
        return Err(ApiError::not_found("no record has this id"));
    };
    if state != State::Scheduled {
        return Ok(Plan::Skip(format!("Job {id} is {state}, not scheduled.")));
    }
    Ok(Plan::Run { command: command!["XPROMOTE", request.key, id], job: format!("job {id}"), due_ms: None })
}

async fn plan_timer(caller: &Caller, request: &Request, token: &Name, due_ms: u64) -> Result<Plan, ApiError> {
    let key = &request.key;
    caller.require(&command!["XSCHEDULE", "ADD", key, token, "REPLACE", "IN", "0", "field", "value"])?;
    let link = caller.connect(request.db).await?;
    let Some((timer, earlier)) = timers::find(link, key, token, due_ms).await? else {
        return Ok(Plan::Skip(format!("Timer {token} has fired, or was cancelled or moved.")));
    };
    if timer.repeat.is_some() {
        return Ok(Plan::Skip(format!(
            "Timer {token} recurs. To run its job once more, publish its fields."
        )));
    }
    // A timer is always added after the others of its millisecond, so `earlier` cannot grow.
    let command = command!["EVAL", FIRE_TIMER, "1", key, token, due_ms, earlier + 1];
    Ok(Plan::Run { command, job: format!("timer {token}"), due_ms: Some(due_ms) })
}

async fn plan_retry(caller: &Caller, request: &Request, group: &Name, id: EntryId) -> Result<Plan, ApiError> {
    let key = &request.key;
    caller.require(&command!["XNACK", key, group, "SILENT", "IDS", "1", id])?;
    let mut link = caller.connect(request.db).await?;
    let Status { state, until_ms, .. } = Status::read(&mut link, key, group, id).await?;
    if state != State::Retrying {
        return Ok(Plan::Skip(format!("Job {id} is {state}, and waits for no retry.")));
    }
    let Some(until_ms) = until_ms else { return Ok(Plan::Skip(format!("Job {id} has no delay left."))) };
    let due_ms = request.due_ms.unwrap_or(until_ms);
    let command = command!["EVAL", END_BACKOFF, "1", key, group, id, due_ms];
    Ok(Plan::Run { command, job: format!("job {id} in group {group}"), due_ms: Some(due_ms) })
}
