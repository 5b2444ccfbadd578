//! Sends XADD and then WAIT on the same connection, and inspects the other nodes' disks as soon as WAIT returns.

use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};
use weir_checker::history::{Outcome, What};
use weir_checker::reply::Fate;
use weir_resp::Value;

use super::{Phase, Worker, mark_of, pause_after, words};
use crate::invariants::{wait_converges, wait_is_on_disk};

pub(super) async fn run(mut me: Worker) {
    while me.again().await {
        let key = me.pick_key_to_append();
        let written = me.stage.recorder.now();
        let added = me.add(key).await;
        pause_after(added.as_ref().map(|(_, outcome)| outcome)).await;
        let Some((token, Outcome::Added(_))) = added else { continue };
        let Some(leader) = me.client.leader_of(&me.stage.keys[key]) else { continue };
        let wanted = me.client.rng().random_range(0..=3u32);
        let limit_ms = me.client.rng().random_range(1..300u32);
        let command = words(&["WAIT", &wanted.to_string(), &limit_ms.to_string()]);
        let started = me.stage.recorder.now();
        // WAIT must use the connection of the XADD. If that has broken, this call fails instead of using another.
        let fate = me.client.attempt_at(&leader, &command).await;
        let outcome = me.write_down(key, started, What::Wait { wanted, written }, &command, fate);
        if let Some(Outcome::Count(count)) = outcome {
            // Who leads is not known behind a plain port.
            let plain = me.client.is_plain();
            let others = me.stage.nodes.iter().filter(|(address, _)| plain || *address != leader);
            let mark = mark_of(token);
            let holders = others.filter(|(_, disk)| disk.holds_stably(mark.as_bytes())).count();
            let others = me.stage.replicas - 1;
            let holders = holders.min(others);
            if let Err(text) = wait_is_on_disk::check(&me.stage.keys[key], token, count, holders) {
                me.stage.recorder.violation(wait_is_on_disk::NAME, text);
            }
        }
    }
    if me.stage.all_replicas_return {
        converge(me).await;
    }
}

/// Writes to every key over the connections that are still open, and repeats WAIT until it counts all replicas.
async fn converge(mut me: Worker) {
    while me.stage.phase.get() < Phase::Healed {
        sleep(Duration::from_millis(20)).await;
    }
    let others = me.stage.replicas as u64 - 1;
    let command = words(&["WAIT", &others.to_string(), "200"]);
    for key in 0..me.stage.keys.len() {
        me.add_until_done(key).await;
        let Some(node) = me.client.leader_of(&me.stage.keys[key]) else { continue };
        let started = Instant::now();
        while let Fate::Done(Value::Int(count)) = me.client.attempt_at(&node, &command).await
            && (count as u64) < others
        {
            if let Err(text) = wait_converges::check(&node, count as u64, others, started.elapsed()) {
                return me.stage.recorder.violation(wait_converges::NAME, text);
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}
