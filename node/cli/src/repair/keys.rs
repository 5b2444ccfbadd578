//! `weir keys`: why each ordering key of a group waits.

use super::show::{holds, or_dash, selection};
use super::target::Target;
use crate::table::Table;
use crate::terminal::{note, print, print_json, rough_duration};
use crate::times;
use anyhow::Result;
use clap::ArgMatches;
use indicatif::HumanCount;
use serde_json::json;
use std::time::Duration;
use weir_admin::Name;
use weir_admin::dlq::Connection;
use weir_admin::repair::{Flow, KeyList, KeyQuery, KeyState, POLICY, Settings};

/// What unblocks a key, by its reason.
const REMEDIES: [(&str, &str); 5] = [
    ("paused", "`weir resume STREAM GROUP --key KEY`"),
    (
        "dead-letter",
        "`weir dlq replay` retries the entry first; `weir resume STREAM GROUP --key KEY` skips it",
    ),
    (
        "exhausted",
        "`weir give-back STREAM GROUP --id ID` retries the entry; `weir policy --dead-letter` moves it aside",
    ),
    ("backoff", "`weir give-back STREAM GROUP --id ID` retries the entry now"),
    (
        "in-flight",
        "retried after ack-wait; if the owner is dead, `weir give-back STREAM GROUP --consumer OWNER` is faster",
    ),
];

pub(super) async fn run(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let Target { link, stream, group } = target;
    let flow = Flow::parse(&link.call(Flow::command(stream, group)).await?)?;
    let (value, count) = (matches.get_one::<Name>("key"), matches.get_one("count").copied().unwrap_or(1));
    let KeyList { keys, is_partial } = KeyQuery { stream, group, value, count }.run(link).await?;
    if matches.get_flag("json") {
        return print_json(&json!({ "flow": flow, "keys": keys, "partial": is_partial }));
    }
    // The policy is needed only to tell ordering keys from the one nameless key of a group that has none.
    let policy = match flow.queued_by_priority {
        Some(_) => Some(Settings::parse(POLICY, &link.call(Settings::command(stream, Some(group))).await?)),
        None => None,
    };
    let mut text = match value {
        _ if policy.as_ref().is_some_and(|policy| !policy.has("key-field")) => {
            "The policy has no key field.".to_owned()
        }
        Some(value) if keys.is_empty() && is_partial => format!("Key {value} was not found."),
        Some(value) if keys.is_empty() => {
            format!("Key {value} has no work and no pause, or the policy has no key field.")
        }
        None if keys.is_empty() => "No key has work, or the policy has no key field.".to_owned(),
        _ => format!("{}\n\n{}", table(&keys), footer(&flow, &keys)),
    };
    text.extend(policy.map(|policy| selection(&flow, &policy)));
    print(&(text + &holds(&flow)))?;
    if is_partial {
        note(
            "Only the keys with the longest wait were searched. To search all, upgrade every node and run `weir upgrade finalize`.",
        );
    }
    Ok(())
}

fn table(keys: &[KeyState]) -> String {
    let mut table =
        Table::new(&["KEY", ">BACKLOG", ">PENDING", "REASON", "ID", ">AGE", "OWNER", "UNTIL", ">PRIORITY"]);
    for key in keys {
        let age = key
            .id
            .as_deref()
            .and_then(times::of_id)
            .map(|_| rough_duration(Duration::from_millis(key.age_ms)));
        table.row([
            key.key.as_ref().map_or_else(|| "(no key)".to_owned(), ToString::to_string),
            HumanCount(key.backlog).to_string(),
            HumanCount(key.pending).to_string(),
            key.reason.clone(),
            or_dash(key.id.as_deref().map(times::with_time)),
            or_dash(age),
            or_dash(key.owner.as_ref().map(ToString::to_string)),
            or_dash(key.until_ms.map(times::date)),
            or_dash(key.priority.map(|priority| priority.to_string())),
        ]);
    }
    table.to_string()
}

/// The group's totals, and a remedy for each reason among `keys`.
fn footer(flow: &Flow, keys: &[KeyState]) -> String {
    let Flow { keys: all, ready_keys, paused_keys, throttled_keys, .. } = *flow;
    let mut text = format!(
        "Keys: {all} in all, {ready_keys} ready, {paused_keys} paused, {throttled_keys} at their rate."
    );
    for (reason, remedy) in REMEDIES.iter().filter(|(reason, _)| keys.iter().any(|key| key.reason == *reason))
    {
        text += &format!("\n{reason}: {remedy}");
    }
    if all == 1 && keys.iter().all(|key| key.key.is_none()) {
        text += "\nNo waiting entry has the key field: check its spelling and case with `weir policy STREAM GROUP`.";
    }
    text
}
