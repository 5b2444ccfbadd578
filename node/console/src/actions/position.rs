//! Actions that act on one side of an ID: trimming a stream, and moving a group's position.

use super::{Reply, done, entries, nothing_to_do, preview};
use crate::auth::Caller;
use crate::delivery::replayed;
use crate::error::ApiError;
use crate::extract::{Body, entry_id};
use crate::link::{command, number};
use crate::listing::{describe, split};
use serde::{Deserialize, Serialize};
use weir_admin::repair::{Flow, POLICY, Settings};
use weir_admin::{GroupRow, Name};
use weir_stream::EntryId;

/// The most groups that a preview names.
const GROUPS_SHOWN: usize = 10;

fn undelivered(count: u64, group: &GroupRow) -> String {
    format!("{}{}", if group.lag_exact { "" } else { "up to " }, entries(count, "undelivered "))
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Trim {
    key: Name,
    #[serde(default)]
    db: u8,
    /// Keep this many of the newest entries.
    keep: Option<u64>,
    /// Keep the entries from this ID on.
    min_id: Option<String>,
    #[serde(default)]
    confirm: bool,
}

pub(crate) async fn trim(caller: Caller, Body(request): Body<Trim>) -> Reply {
    let Trim { key, db, .. } = &request;
    let (bound, at) = match (request.keep, request.min_id.as_deref()) {
        (Some(keep), None) => (command!["MAXLEN", keep], command!["KEEP", keep]),
        (None, Some(id)) => {
            let id = entry_id("min_id", id)?;
            (command!["MINID", id], command!["AT", id])
        }
        _ => return Err(ApiError::invalid("give either `keep` or `min_id`")),
    };
    let trim = [command!["XTRIM", key], bound].concat();
    caller.require(&trim)?;
    let mut link = caller.connect(*db).await?;
    if request.confirm {
        let removed = number(&link.call(&trim).await?)?;
        return done(&caller, (key, *db), removed, format!("Deleted {}.", entries(removed, "")));
    }
    let (row, split) = split(&mut link, key, *db, at).await?;
    if split.entries_before == 0 {
        return nothing_to_do("No entry would be deleted.");
    }
    let kept = row.length - split.entries_before;
    let mut warnings = Vec::new();
    for group in &row.groups {
        if group.lag > kept {
            warnings.push(format!("Group {} loses {}.", group.name, undelivered(group.lag - kept, group)));
        }
        if let Some(pending @ 1..) = group.pending_before {
            let has_replayed =
                warnings.len() < GROUPS_SHOWN && replayed(&mut link, key, &group.name).await > 0;
            let exception = if has_replayed { ", except for replayed dead letters" } else { "" };
            warnings.push(format!(
                "Group {} can no longer retry {}{exception}.",
                group.name,
                entries(pending, "pending ")
            ));
        }
    }
    if warnings.len() > GROUPS_SHOWN || row.group_count > row.groups.len() as u64 {
        warnings.truncate(GROUPS_SHOWN);
        warnings.push(format!("More of the stream's {} groups may be affected.", row.group_count));
    }
    warnings.push("Deleted entries cannot be restored.".to_owned());
    let summary = format!(
        "Deletes {} before {} and keeps {}.",
        entries(split.entries_before, ""),
        split.id,
        entries(kept, "")
    );
    preview(
        split.entries_before,
        summary,
        warnings,
        Trim { keep: None, min_id: Some(split.id), confirm: true, ..request },
    )
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetPosition {
    key: Name,
    #[serde(default)]
    db: u8,
    group: Name,
    /// The group receives the entries after this ID. `$` is the newest.
    id: String,
    /// Refuse if the group has passed `id`, because it would then receive entries again.
    #[serde(default)]
    forward_only: bool,
    #[serde(default)]
    confirm: bool,
}

pub(crate) async fn set_position(caller: Caller, Body(request): Body<SetPosition>) -> Reply {
    let SetPosition { key, db, group: name, .. } = &request;
    caller.require(&command!["XGROUP", "SETID", key, name, "0"])?;
    let mut link = caller.connect(*db).await?;
    let newest = entry_id("id", &describe(&mut link, key, *db, Vec::new()).await?.row.last_id)?;
    let id = if request.id.trim() == "$" { newest } else { entry_id("id", &request.id)? };
    if id > newest {
        return Err(ApiError::invalid(format!(
            "{id} is after the stream's newest ID, {newest}, so the group would skip future entries; use `$` for the end"
        )));
    }
    let (row, split) = split(&mut link, key, *db, command!["AT", id.next().unwrap_or(EntryId::MAX)]).await?;
    let group = row.groups.iter().find(|group| group.name == *name && group.name_bytes.is_none());
    let group = group.ok_or_else(|| ApiError::not_found(format!("the stream has no group {name}")))?;
    let (from, lag) = (&group.last_delivered_id, row.length - split.entries_before);
    let affected = lag.abs_diff(group.lag);
    let direction = id.cmp(&entry_id("id", from)?);
    if request.forward_only && direction.is_lt() {
        return Err(ApiError::changed(format_args!("group {name} has passed {id} by itself")));
    }
    if request.confirm {
        link.call(&command!["XGROUP", "SETID", key, name, id]).await?;
        return done(&caller, (key, *db), affected, format!("Moved group {name} from {from} to {id}."));
    }
    let mut warnings = match direction {
        std::cmp::Ordering::Equal => return nothing_to_do("The group is already at this position."),
        std::cmp::Ordering::Greater => vec![format!("The group skips {}.", undelivered(affected, group))],
        std::cmp::Ordering::Less => vec![
            format!(
                "The group receives {} again, acknowledged or not, and any that it reads until you confirm.",
                entries(if group.lag_exact { affected } else { lag }, "")
            ),
            "To replay entries without disturbing this group, create a new group at that position."
                .to_owned(),
        ],
    };
    let flow = Flow::or_default(&mut link, key, name).await;
    let policy = link.call(&Settings::command(key, Some(name)).into_words()).await;
    let policy = policy.ok().map(|reply| Settings::parse(POLICY, &reply));
    let has = |setting: &str| policy.as_ref().is_some_and(|policy| policy.has(setting));
    // Without priorities or a filter, only ordering keys can have queued the entries.
    let has_keys = has("key-field") || flow.queued_by_priority.is_none();
    if flow.queued > 0 && lag > 0 && (has_keys || has("priority-field")) {
        warnings.push(format!("Keys and priorities deliver out of ID order. Entries after {id} that the group has already finished are delivered again."));
    }
    if has("filter") {
        warnings.push(format!("These counts include entries that do not match the group's filter. Of the entries after {id}, it receives only those that match."));
    }
    if flow.has_keys() && has_keys {
        warnings.push("Pending entries keep holding their keys, and paused keys stay paused.".to_owned());
    }
    let summary = format!("Moves group {name} from {from} to {id}, leaving {} to deliver.", entries(lag, ""));
    preview(
        affected,
        summary,
        warnings,
        SetPosition { id: id.to_string(), forward_only: direction.is_gt(), confirm: true, ..request },
    )
}
