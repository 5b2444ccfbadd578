//! A group's policy.

use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::Params;
use crate::link::{Link, command};
use axum::Json;
use serde::Deserialize;
use serde_json::json;
use weir_admin::Name;
use weir_admin::dlq::Policy;
use weir_admin::job::State;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyOf {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
}

pub(crate) async fn policy(
    caller: Caller,
    Params(of): Params<PolicyOf>,
) -> Result<Json<serde_json::Value>, ApiError> {
    let reply = caller.connect(of.db).await?.call(&command!["XINFO", "POLICY", of.key, of.group]).await;
    let policy = match reply {
        Err(error) if error.kind.is_unsupported() => None,
        reply => Policy::parse(&reply?)?,
    };
    let Some(policy) = policy else { return Ok(Json(json!({ "policy": null }))) };
    let exhausted_as = State::Exhausted.counted_as(policy.dead_letter.is_some());
    Ok(Json(json!({ "policy": policy, "exhausted_as": exhausted_as })))
}

/// Every setting is off if the group has no policy, or the user may not read it.
pub(crate) async fn policy_or_default(
    caller: &Caller,
    link: &mut Link,
    key: &Name,
    group: &Name,
) -> Result<Policy, ApiError> {
    let request = command!["XINFO", "POLICY", key, group];
    if !caller.may(&request) {
        return Ok(Policy::default());
    }
    match link.call(&request).await {
        Err(error) if error.kind.is_unsupported() => Ok(Policy::default()),
        reply => Ok(Policy::parse(&reply?)?.unwrap_or_default()),
    }
}

/// For warnings: the number of pending entries whose payload the group holds, or 0 if the policy cannot be read.
pub(crate) async fn replayed(link: &mut Link, key: &Name, group: &Name) -> u64 {
    link.call(&command!["XINFO", "POLICY", key, group]).await.map_or(0, |reply| Policy::replayed(&reply))
}
