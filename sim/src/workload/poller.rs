//! Polls an empty stream, which needs no log entry, and polls the same node again after an append through any node.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use weir_checker::reply::Fate;
use weir_resp::Value;

use super::{Worker, command};
use crate::{
    invariants::{
        polls_are_fresh,
        polls_are_seen::{self, IDLE_BEFORE},
    },
    world::pick,
};

const PATIENCE: Duration = Duration::from_millis(300);

pub(super) async fn run(mut me: Worker) {
    me.client.patience = PATIENCE;
    me.client.avoid_silent_nodes();
    while me.again().await {
        // A new key, because a poll with an unknown outcome may still take an entry.
        let key =
            format!("{{{}}}:polled{}", pick(me.client.rng(), &me.stage.keys), me.stage.recorder.token());
        round(&mut me, &key).await;
    }
}

async fn round(me: &mut Worker, key: &str) -> Option<()> {
    me.client.insist(key, &command(&format!("XGROUP CREATE {key} g 0 MKSTREAM"))).await.ok()?;
    let create = format!("XGROUP CREATECONSUMER {key} g c");
    me.client.insist(key, &command(&create)).await.ok()?;
    let (node, block) = (me.client.leader_of(key)?, pick(me.client.rng(), &["", "BLOCK 5 "]));
    let poll = format!("XREADGROUP GROUP g c COUNT 1 {block}STREAMS {key} >");

    sleep(IDLE_BEFORE).await;
    let started = Instant::now();
    call(me, &node, &poll).await?;
    let consumers = format!("XINFO CONSUMERS {key} g");
    // The write in between changes nothing, but puts the seen time into the log.
    for line in [&consumers, &create, &consumers] {
        let Some(reply) = call(me, &node, line).await else { break };
        // A plain port may forward these to a new leader, which does not know of the poll.
        if line == &consumers
            && !me.client.is_plain()
            && let Err(text) = polls_are_seen::check(&reply, started.elapsed())
        {
            me.stage.recorder.violation(polls_are_seen::NAME, format!("{key}: {text}"));
        }
    }

    sleep(IDLE_BEFORE * 2).await;
    me.client.insist(key, &command(&format!("XADD {key} * f v"))).await.ok()?;
    if let Err(text) = polls_are_fresh::check(&call(me, &node, &poll).await?) {
        me.stage.recorder.violation(polls_are_fresh::NAME, format!("{key}: {node} {text}"));
    }
    Some(())
}

async fn call(me: &mut Worker, node: &str, line: &str) -> Option<Value> {
    let fate = me.client.attempt_at(node, &command(line)).await;
    me.stage.recorder.count_call();
    me.stage.trace.line(&me.name, format_args!("{node}: {line} > {fate:?}"));
    if let Fate::Done(reply) = fate { Some(reply) } else { None }
}
