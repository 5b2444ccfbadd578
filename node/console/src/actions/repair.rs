//! The actions that `weir_admin::repair` plans: policy, retention, pause, resume, publish and cancel-timer.

use super::{Reply, done, nothing_to_do, preview};
use crate::auth::Caller;
use crate::error::ApiError;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use weir_admin::Name;
use weir_admin::repair::Repair;

pub(crate) const ACTIONS: [&str; 6] = ["policy", "retention", "pause", "resume", "publish", "cancel-timer"];

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Option<Name>,
    /// One key of the group.
    value: Option<Name>,
    duration: Option<String>,
    settings: Option<Map<String, Value>>,
    reset: Option<bool>,
    /// Each is `field=value`.
    fields: Option<Vec<String>>,
    token: Option<Name>,
    #[serde(default)]
    confirm: bool,
}

/// Why a request does not describe a repair.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("`{0}` is missing")]
    Missing(&'static str),
    /// An element of `fields` is not `field=value`. The text comes from the parser of [`weir_admin::repair::Pair`].
    #[error("{0}")]
    Field(&'static str),
    #[error("a parameter does not belong to `{action}`; see the API in docs/console.md")]
    UnusedParameter { action: String },
}

impl Request {
    fn into_repair(mut self, action: &str) -> Result<Repair, RequestError> {
        let mut group = || self.group.take().ok_or(RequestError::Missing("group"));
        let mut values = || -> Vec<(String, String)> {
            let text = |value: Value| match value {
                Value::Null => String::new(),
                Value::String(text) => text,
                other => other.to_string(),
            };
            self.settings.take().into_iter().flatten().map(|(name, value)| (name, text(value))).collect()
        };
        let repair = match action {
            "policy" => {
                Repair::Policy { group: group()?, values: values(), reset: self.reset.take() == Some(true) }
            }
            "retention" => Repair::Retention { values: values() },
            "pause" => {
                Repair::Pause { group: group()?, key: self.value.take(), duration: self.duration.take() }
            }
            "resume" => Repair::Resume { group: group()?, key: self.value.take() },
            "publish" => {
                let fields = self
                    .fields
                    .take()
                    .iter()
                    .flatten()
                    .map(|pair| pair.parse())
                    .collect::<Result<_, _>>()
                    .map_err(RequestError::Field)?;
                Repair::Publish { fields, create: false }
            }
            _ => Repair::CancelTimer { token: self.token.take().ok_or(RequestError::Missing("token"))? },
        };
        match (Request { key: Name::default(), db: 0, confirm: false, ..self }) == Request::default() {
            true => Ok(repair),
            false => Err(RequestError::UnusedParameter { action: action.to_owned() }),
        }
    }
}

pub(crate) async fn run(action: &str, caller: Caller, request: Request) -> Reply {
    let repair = request.clone().into_repair(action).map_err(|error| ApiError::invalid(error.to_string()))?;
    let mut link = caller.connect(request.db).await?;
    let state = match repair.lookup(&request.key) {
        Some(lookup) => Some(link.call(&lookup.into_words()).await?),
        None => None,
    };
    let mut change = repair.plan(&request.key, state.as_ref()).map_err(ApiError::invalid)?;
    let Some(command) = change.command.take() else { return nothing_to_do(&change.summary) };
    let command = command.into_words();
    caller.require(&command)?;
    let affected = u64::from(matches!(repair, Repair::Publish { .. }));
    if !request.confirm {
        // Finding a token would read all timers of the stream.
        if !matches!(repair, Repair::CancelTimer { .. })
            && let Some(obstacle) = repair.obstacle(&mut link, &request.key, request.db).await?
        {
            return Err(ApiError::invalid(obstacle.to_string()));
        }
        return preview(affected, change.summary, change.warnings, Request { confirm: true, ..request });
    }
    let summary = change.result(&link.call(&command).await?).map_err(ApiError::not_found)?;
    done(&caller, (&request.key, request.db), affected, summary)
}
