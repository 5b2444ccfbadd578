//! Repeats idempotent XADDs on a stream with a short `IDMP-DURATION`, and then waits until its records are freed.

use std::{collections::BTreeMap, time::Duration};

use rand::RngExt;
use tokio::time::{Instant, sleep};
use weir_checker::reply::Fate;
use weir_resp::Value;
use weir_stream::EntryId;

use super::{Worker, words};
use crate::invariants::records_expire_on_time::{DURATION_MS, NAME, check_idle, check_repeat};

const KEY: &str = "short-lived-records";
/// With one add each, some are repeated within the duration and some after it.
const PRODUCERS: u32 = 12;

pub(super) async fn run(mut me: Worker) {
    let duration_s = (DURATION_MS / 1000).to_string();
    for command in [&["XADD", KEY, "*", "f", "v"][..], &["XCFGSET", KEY, "IDMP-DURATION", &duration_s]] {
        if let Err(error) = me.client.insist(KEY, &words(command)).await {
            return me.stage.recorder.violation("errors_are_expected", format!("{}: {error}", command[0]));
        }
    }
    let mut latest = BTreeMap::new();
    while me.again().await {
        let producer = me.client.rng().random_range(0..PRODUCERS).to_string();
        let command = words(&["XADD", KEY, "IDMP", &producer, "i", "*", "f", "v"]);
        let Fate::Done(reply) = me.client.attempt(KEY, &command).await else { continue };
        let Some(id) = reply.bytes().and_then(|id| EntryId::parse(id, 0).ok()) else {
            return me.stage.recorder.violation("errors_are_expected", format!("XADD: {reply:?}"));
        };
        if let Some(before) = latest.insert(producer, (id.ms, id.seq))
            && let Err(text) = check_repeat(before, (id.ms, id.seq))
        {
            me.stage.recorder.violation(NAME, text);
        }
    }
    // The idle time counts from the first reply after the faults.
    let mut since = None;
    while let Some(records @ 1..) = records(&mut me).await {
        let idle_ms = since.get_or_insert_with(Instant::now).elapsed().as_millis() as u64;
        if let Err(text) = check_idle(records, idle_ms) {
            return me.stage.recorder.violation(NAME, text);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

async fn records(me: &mut Worker) -> Option<i64> {
    let reply = me.client.insist(KEY, &words(&["XINFO", "STREAM", KEY])).await;
    if let Ok(Value::Array(fields)) = &reply
        && let Some([_, Value::Int(records)]) =
            fields.chunks(2).find(|pair| pair[0].bytes().is_some_and(|name| name == "iids-tracked"))
    {
        return Some(*records);
    }
    me.stage.recorder.violation("errors_are_expected", format!("XINFO STREAM: {reply:?}"));
    None
}
