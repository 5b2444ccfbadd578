//! Deletes a consumer.

use super::{Reply, done, entries, preview};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::extract::Body;
use crate::groups::all_consumers;
use crate::link::{command, number};
use serde::{Deserialize, Serialize};
use weir_admin::Name;
use weir_admin::dlq::Policy;

/// Deletes the consumer unless it has more than `ARGV[3]` pending entries, and returns their number.
const DELETE_ATOMICALLY: &str = "
for _, row in ipairs(redis.call('XINFO', 'CONSUMERS', KEYS[1], ARGV[1])) do
    if row[2] == ARGV[2] and row[4] > tonumber(ARGV[3]) then return row[4] end
end
return redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[2])";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Delete {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    consumer: Name,
    /// Refuse if the consumer has more pending entries.
    #[serde(default)]
    expect: u64,
    #[serde(default)]
    confirm: bool,
}

pub(crate) async fn delete(caller: Caller, Body(request): Body<Delete>) -> Reply {
    let Delete { key, db, group, consumer, expect, .. } = &request;
    let delete = command!["XGROUP", "DELCONSUMER", key, group, consumer];
    caller.require(&delete)?;
    let mut link = caller.connect(*db).await?;
    let found = all_consumers(&mut link, key, group).await?.into_iter().find(|found| found.name == *consumer);
    let found =
        found.ok_or_else(|| ApiError::not_found(format!("group {group} has no consumer {consumer}")))?;
    if !request.confirm {
        let held = entries(found.pending, "pending ");
        let policy = link.call(&command!["XINFO", "POLICY", key, group]).await;
        let warning = match policy.is_ok_and(|policy| matches!(Policy::parse(&policy), Ok(Some(_)))) {
            true => format!("The group's policy takes back its {held}, which counts as a failed attempt."),
            false => format!("Its {held} will never be delivered again. To keep them, give them back first."),
        };
        let warnings = if found.pending > 0 { vec![warning] } else { Vec::new() };
        let summary = format!(
            "Deletes consumer {consumer}, which has {held} and was last seen {} s ago.",
            found.idle_ms / 1000
        );
        return preview(
            found.pending,
            summary,
            warnings,
            Delete { expect: found.pending, confirm: true, ..request },
        );
    }
    let changed =
        |pending| ApiError::changed(format_args!("consumer {consumer} has {}", entries(pending, "pending ")));
    if found.pending > *expect {
        return Err(changed(found.pending));
    }
    // The script also excludes a delivery between that check and the deletion, but not every user may run one.
    let script = command!["EVAL", DELETE_ATOMICALLY, "1", key, group, consumer, expect];
    let atomic = caller.may(&script);
    let dropped = number(&link.call(if atomic { &script } else { &delete }).await?)?;
    if atomic && dropped > *expect {
        return Err(changed(dropped));
    }
    let summary =
        format!("Deleted consumer {consumer} of group {group} with {}.", entries(dropped, "pending "));
    done(&caller, (key, *db), dropped, summary)
}
