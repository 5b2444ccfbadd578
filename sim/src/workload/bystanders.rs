//! Clients that measure what a sick node costs those who do not depend on it.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::reply::Fate;

use super::{Phase, Worker, command};
use crate::{
    invariants::{
        healthy_nodes_reply_correctly,
        sick_nodes_cost_little::{self, CLIENT_TIMEOUT, Stalls},
    },
    world::sickness::Episode,
};

const WRITE_PAUSE: Duration = Duration::from_millis(40);
/// Some values need a full-sized packet.
const VALUE_BYTES: [usize; 4] = [10, 10, 10, 2000];
/// Longer than any stall that is allowed.
const READ_TIMEOUT: Duration = Duration::from_secs(8);

/// Writes to each shard in turn, through the plain port of `node`.
pub(super) async fn write_through(mut me: Worker, node: usize) {
    me.use_plain_ports(|other| other == node, CLIENT_TIMEOUT);
    let tags = me.stage.keys.clone();
    write(&mut me, &tags, Some(node)).await;
}

/// Writes to one shard, as a cluster client does.
pub(super) async fn write_to_leader(mut me: Worker, key: usize) {
    me.use_cluster_ports(|_| true, CLIENT_TIMEOUT);
    me.client.never_stray();
    me.client.avoid_silent_nodes();
    let tag = me.stage.keys[key].clone();
    write(&mut me, &[tag], None).await;
}

/// `node` is the only one that the client uses, if there is such a node.
async fn write(me: &mut Worker, tags: &[String], node: Option<usize>) {
    let mut measured: Option<(Episode, Stalls)> = None;
    let mut written = 0;
    while me.stage.phase.get() < Phase::Heal {
        let key = format!("{{{}}}:bystander{}", tags[written % tags.len()], me.number);
        let value = "x".repeat(VALUE_BYTES[written % VALUE_BYTES.len()]);
        let has_succeeded = matches!(me.client.attempt(&key, &["SET", &key, &value]).await, Fate::Done(_));
        written += usize::from(has_succeeded);
        let episode = me.episode().filter(|episode| Some(episode.node) != node);
        measured.take_if(|(known, _)| Some(*known) != episode);
        if let Some(episode) = episode {
            let (_, stalls) = measured.get_or_insert_with(|| (episode, Stalls::new(episode.began)));
            if let Err(evidence) = stalls.check(me.stage.trace.precise_now(), has_succeeded) {
                let through = node.map_or_else(|| key.clone(), |node| me.plain_address(node));
                let text = format!("the client of {through} {evidence} ({})", episode.sickness.name());
                return me.stage.recorder.violation(sick_nodes_cost_little::NAME, text);
            }
            me.stage.recorder.count_events("writes beside a sick node", u64::from(has_succeeded));
        }
        sleep(WRITE_PAUSE).await;
    }
}

/// Uses WAIT and the commands that read all shards, through the plain port of `node`.
pub(super) async fn confirm_and_list(mut me: Worker, node: usize) {
    me.use_plain_ports(|other| other == node, READ_TIMEOUT);
    for tag in me.stage.keys.clone().iter().cycle() {
        let key = format!("{{{tag}}}:confirmed{node}");
        let is_written = matches!(me.client.attempt(&key, &["SET", &key, "1"]).await, Fate::Done(_));
        let read =
            ["DBSIZE", "KEYS none", "SCAN 0 MATCH none COUNT 1000"][me.client.rng().random_range(0..3)];
        for line in is_written.then_some("WAIT 1 0").into_iter().chain([read]) {
            sleep(WRITE_PAUSE * me.client.rng().random_range(0..8)).await;
            let fate = me.client.attempt(&key, &command(line)).await;
            if me.stage.reports.borrow().sick_so_far.contains(&node) || me.stage.phase.get() >= Phase::Heal {
                return;
            }
            if let Err(evidence) = healthy_nodes_reply_correctly::check(line, &fate) {
                let text = format!("on {}, {evidence}", me.plain_address(node));
                return me.stage.recorder.violation(healthy_nodes_reply_correctly::NAME, text);
            }
        }
    }
}
