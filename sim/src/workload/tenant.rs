//! Uses a numbered database as an application uses one Redis: with untagged keys, and the same names as in other databases.

use rand::RngExt;
use weir_checker::reply::Fate;
use weir_resp::{ErrorKind, Value};

use super::{Worker, words};
use crate::invariants::databases_act_as_servers::{NAME, check_item, check_origin};

const SWEEP: &str = "local items = redis.call('KEYS', 'item:*') \
    for _, item in ipairs(items) do redis.call('DEL', item) end redis.call('INCR', 'sweeps') return items";
/// The client's name for the node that it asks.
const ROUTE: &str = "sweeps";

pub(super) async fn run(mut me: Worker, database: u8) {
    me.client.set_database(database);
    let mut sweeper = Worker::new(&me.stage, me.number);
    sweeper.client.set_database(database);
    // This client's latest item, and the count of sweeps when it was created.
    let mut latest = None;
    while me.again().await {
        let item = format!("item:{database}:{}", me.stage.recorder.token());
        match me.client.rng().random_range(0..9u32) {
            0..4 => {
                look_up(&mut me, latest.as_ref()).await;
                // Half of the items are created while a sweep runs.
                let sweeps_too = me.client.rng().random();
                let sweep = async {
                    if sweeps_too {
                        read_items(&mut sweeper, database, &["EVAL", SWEEP, "0"], 0).await;
                    }
                };
                let set = ["SET", &item, "1"];
                let (created, ()) =
                    tokio::join!(biased; Box::pin(with_sweeps(&mut me, &set)), Box::pin(sweep));
                if let Some((sweeps, _)) = created {
                    latest = Some((item, sweeps));
                }
            }
            4 => read_items(&mut me, database, &["EVAL", SWEEP, "0"], 0).await,
            5 => read_items(&mut me, database, &["KEYS", "item:*"], 0).await,
            6 => read_items(&mut me, database, &["BLPOP", "urgent", "queue", "0.3"], 1).await,
            7 => read_items(&mut me, database, &["RPUSH", "queue", &item], 0).await,
            _ => read_items(&mut me, database, &["SET", &item, "1", "PX", "40"], 0).await,
        }
    }
    look_up(&mut me, latest.as_ref()).await;
}

async fn look_up(me: &mut Worker, latest: Option<&(String, u64)>) {
    if let Some((item, created)) = latest
        && let Some((now, found)) = with_sweeps(me, &["EXISTS", item]).await
        && let Err(text) = check_item(item, *created, now, found == Value::Int(1))
    {
        me.stage.recorder.violation(NAME, text);
    }
}

/// Runs `command` and reads the count of sweeps in one transaction.
async fn with_sweeps(me: &mut Worker, command: &[&str]) -> Option<(u64, Value)> {
    let commands = [&["MULTI"], command, &["GET", "sweeps"], &["EXEC"]].map(words);
    let fate = me.client.pipeline(ROUTE, &commands, |_, _| {}).await?;
    match reply(me, command, fate)? {
        Value::Array(replies) if replies.len() == 2 => {
            let count = replies[1].bytes().and_then(|count| std::str::from_utf8(count).ok()?.parse().ok());
            Some((count.unwrap_or(0), replies[0].clone()))
        }
        other => {
            me.stage.recorder.violation("errors_are_expected", format!("EXEC: {other:?}"));
            None
        }
    }
}

/// Runs a command. If its reply is an array, the elements after the first `skip` are items.
async fn read_items(me: &mut Worker, database: u8, command: &[&str], skip: usize) {
    let fate = me.client.attempt(ROUTE, &words(command)).await;
    let Some(Value::Array(items)) = reply(me, command, fate) else { return };
    for item in items.iter().skip(skip).filter_map(Value::bytes) {
        if let Err(text) = check_origin(database, &String::from_utf8_lossy(item)) {
            me.stage.recorder.violation(NAME, text);
        }
    }
}

fn reply(me: &Worker, command: &[&str], fate: Fate) -> Option<Value> {
    me.stage.trace.line(&me.name, format_args!("{} > {fate:?}", command.join(" ")));
    match fate {
        Fate::Done(reply) => return Some(reply),
        Fate::Refused(error)
            if !me.stage.recorder.is_expected(&error) || ErrorKind::of(&error).is_moved() =>
        {
            me.stage.recorder.violation("errors_are_expected", format!("{}: {error}", command[0]));
        }
        _ => {}
    }
    None
}
