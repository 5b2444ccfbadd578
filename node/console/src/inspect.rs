//! Settings, doctor's findings, and the history of the charts.

use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::{self, Params};
use crate::link::command;
use crate::listing::describe;
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::header;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_admin::Name;
use weir_admin::repair::{POLICY, RETENTION, Settings};

/// The most streams that doctor inspects for one request.
const INSPECTED_MAX: usize = 200;

/// The cluster, a stream or a group.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Subject {
    key: Option<Name>,
    #[serde(default)]
    db: u8,
    group: Option<Name>,
    count: Option<usize>,
}

fn required<'a>(name: &str, value: &'a Option<Name>) -> Result<&'a Name, ApiError> {
    value.as_ref().ok_or_else(|| ApiError::invalid(format!("`{name}` is missing")))
}

/// A group's policy or a stream's retention, in the form that their actions take.
pub(crate) async fn settings(caller: Caller, Params(of): Params<Subject>) -> Result<Json<Value>, ApiError> {
    let command = Settings::command(required("key", &of.key)?, of.group.as_ref());
    let reply = caller.connect(of.db).await?.call(&command.into_words()).await?;
    let Settings(settings) = Settings::parse(if of.group.is_some() { POLICY } else { RETENTION }, &reply);
    let rows = settings.iter().map(
        |(it, value)| json!({ "name": it.name, "value": value, "form": it.placeholder(), "help": it.help }),
    );
    Ok(Json(json!({ "settings": Value::from_iter(rows) })))
}

pub(crate) async fn findings(caller: Caller, Params(of): Params<Subject>) -> Result<Response, ApiError> {
    let count = extract::count(of.count, 50, INSPECTED_MAX)?;
    let sees_cluster = caller.may(&command!["WEIR", "STATUS"]) && caller.may(&command!["INFO"]);
    let only = of.key.map(|key| (of.db, key));
    let report = caller.backend.diagnose(&caller.peer, &caller.user, sees_cluster, only, count);
    let report = report.ok_or_else(|| ApiError::not_found("this node has no checks; run `weir doctor`"))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], report.await).into_response())
}

pub(crate) async fn history(caller: Caller, Params(of): Params<Subject>) -> Result<Json<Value>, ApiError> {
    match &of.key {
        // The history is recorded without a user, so this decides whether the caller may see the stream.
        Some(key) => drop(describe(&mut caller.connect(0).await?, key, of.db, Vec::new()).await?),
        None => caller.require(&command!["WEIR", "STREAMS"])?,
    }
    let series = of.key.map(|key| (of.db, key, of.group));
    Ok(Json(json!({ "samples": caller.backend.chart(&caller.user, series) })))
}
