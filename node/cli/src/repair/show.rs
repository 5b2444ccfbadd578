//! Prints settings, keys and timers.

use super::target::Target;
use crate::link::CallError;
use crate::table::Table;
use crate::tail::format::Format;
use crate::terminal::{note, print, print_json, rough_duration};
use crate::times;
use anyhow::Result;
use clap::ArgMatches;
use indicatif::HumanCount;
use serde_json::{Value, json};
use std::time::Duration;
use weir_admin::dlq::{Connection, Policy};
use weir_admin::repair::{Flow, KeyState, POLICY, RETENTION, Settings, Timer};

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
    ("in-flight", "if the owner is stuck, `weir give-back STREAM GROUP --consumer OWNER`"),
];

pub(super) async fn settings(target: &mut Target, of_group: bool, matches: &ArgMatches) -> Result<()> {
    let Target { link, stream, group } = target;
    let reply = link.call(Settings::command(stream, of_group.then_some(&*group))).await?;
    let Settings(settings) = Settings::parse(if of_group { POLICY } else { RETENTION }, &reply);
    let state = match of_group {
        true => Some((Flow::or_default(link, stream, group).await, Policy::parse(&reply)?)),
        false => None,
    };
    if matches.get_flag("json") {
        let mut document =
            state.map_or(Value::Null, |(flow, policy)| json!({ "flow": flow, "policy": policy }));
        for (setting, value) in settings {
            document["settings"][setting.name] = value.into();
        }
        return print_json(&document);
    }
    let mut table = Table::new(&["SETTING", "VALUE", "FORM", "MEANING"]);
    for (setting, value) in settings {
        let value = or_dash(Some(value).filter(|value| !value.is_empty()));
        table.row([
            setting.name.to_owned(),
            value,
            setting.placeholder().to_owned(),
            setting.help.to_owned(),
        ]);
    }
    print(&match state {
        None => table.to_string(),
        Some((flow, None)) => format!("The group has no policy: see `weir policy --help`.{}", holds(&flow)),
        Some((flow, Some(Policy { waiting, exhausted, redelivered, dead_lettered, .. }))) => format!(
            "{table}\n\nNow: {waiting} waiting for a retry, {exhausted} exhausted. \
             In total: {redelivered} redelivered, {dead_lettered} dead-lettered.{}",
            holds(&flow)
        ),
    })
}

/// A further line if something holds back the whole group.
fn holds(flow: &Flow) -> String {
    match flow.paused_until_ms {
        Some(ms) => format!("\nThe group is paused until {}.", times::date(ms)),
        None if flow.paused => "\nThe group is paused until `weir resume`.".to_owned(),
        None if flow.throttled => "\nThe group is at its rate limit.".to_owned(),
        None if flow.indexing => "\nThe group is still indexing its backlog.".to_owned(),
        None => String::new(),
    }
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

pub(super) async fn keys(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let Target { link, stream, group } = target;
    let flow = Flow::parse(&link.call(Flow::command(stream, group)).await?)?;
    let count = matches.get_one("count").copied().unwrap_or(1);
    let keys = KeyState::list(&link.call(KeyState::command(stream, group, count)).await?)?;
    if matches.get_flag("json") {
        return print_json(&json!({ "flow": flow, "keys": keys }));
    }
    if keys.is_empty() {
        return print(&format!("No key has work, or the policy has no key field.{}", holds(&flow)));
    }
    let mut table = Table::new(&["KEY", ">BACKLOG", ">PENDING", "REASON", "ID", ">AGE", "OWNER", "UNTIL"]);
    for key in &keys {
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
        ]);
    }
    let Flow { keys: all, ready_keys, paused_keys, throttled_keys, .. } = flow;
    let mut text = format!(
        "{table}\n\nKeys: {all} in all, {ready_keys} ready, {paused_keys} paused, {throttled_keys} at their rate.{}",
        holds(&flow)
    );
    for (reason, remedy) in REMEDIES.iter().filter(|(reason, _)| keys.iter().any(|key| key.reason == *reason))
    {
        text += &format!("\n{reason}: {remedy}");
    }
    if all == 1 && keys.iter().all(|key| key.key.is_none()) {
        text += "\nNo waiting entry has the key field: check its spelling and case with `weir policy STREAM GROUP`.";
    }
    print(&text)
}

pub(super) async fn timers(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let count = matches.get_one::<u64>("count").map_or(1, |count| *count as usize);
    let list = |with_repeat: bool| Timer::command(&target.stream, 0, count + 1, with_repeat);
    let mut timers = Timer::list(&match target.link.call(list(true)).await {
        Err(error) if error.downcast_ref::<CallError>().is_some_and(|error| error.kind.is_unsupported()) => {
            target.link.call(list(false)).await?
        }
        reply => reply?,
    })?;
    let more = timers.len() > count;
    timers.truncate(count);
    let format = Format { json: matches.get_flag("json"), full: matches.get_flag("full") };
    if format.json {
        let row = |Timer { token, due_ms, repeat, fields, .. }: &Timer| json!({ "token": token, "due_ms": due_ms, "repeat": repeat, "fields": Vec::from_iter(format.fields(fields)) });
        return print_json(&json!({ "timers": Value::from_iter(timers.iter().map(row)), "more": more }));
    }
    if timers.is_empty() {
        return print("No timers are waiting.");
    }
    let mut table = Table::new(&["TOKEN", "DUE", "REPEATS", "FIELDS"]);
    for timer in timers {
        let fields = format.pairs(&timer.fields).trim_start().to_owned();
        table.row([timer.token.to_string(), times::date(timer.due_ms), or_dash(timer.repeat), fields]);
    }
    print(&table.to_string())?;
    if more {
        note("There are more: raise --count.");
    }
    Ok(())
}
