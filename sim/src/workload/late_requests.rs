//! Clients that give up on a write, and then overwrite its key. The first write may still be on its way.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::reply::Fate;
use weir_client::{Client, Options, key_slot};
use weir_env::Env;
use weir_resp::Value;

use super::{Phase, Stage, Worker, command, values, words};
use crate::{
    invariants::late_requests_change_nothing,
    world::{pick, sickness::Sickness},
};

const POLL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_millis(600);
/// The client gives up at least this long before the node resumes.
const FROZEN_LEFT_MIN: Duration = Duration::from_millis(1000);
/// A node that has resumed runs its old input within this time.
const WATCH_FOR: Duration = Duration::from_millis(1500);
const WRITE_PAUSE: Duration = Duration::from_millis(150);

/// A client without sessions sends a write to the plain port of `node` while that is frozen.
pub(super) async fn abandon_in_frozen_node(mut me: Worker, node: usize) {
    let mut other = Worker::new(&me.stage, me.number);
    me.use_plain_ports(|index| index == node, TIMEOUT);
    // A write that timed out elsewhere could be late too, but it sets the same value.
    other.use_plain_ports(|index| index != node, TIMEOUT);
    while me.stage.phase.get() < Phase::Heal {
        sleep(POLL).await;
        let now = me.stage.trace.precise_now();
        let Some(episode) = me.episode().filter(|episode| episode.node == node) else {
            // A frozen node accepts no connection, so one is kept open.
            me.client.attempt("", &["PING"]).await;
            continue;
        };
        if episode.sickness != Sickness::Frozen || now + TIMEOUT + FROZEN_LEFT_MIN > episode.ends {
            continue;
        }
        let key = format!("{{{}}}:late{}", pick(me.client.rng(), &me.stage.keys), me.stage.recorder.token());
        me.client.attempt(&key, &["SET", &key, "1"]).await;
        if other.client.insist(&key, &words(&["SET", &key, "2"])).await.is_err() {
            return;
        }
        sleep((episode.ends + WATCH_FOR).saturating_sub(me.stage.trace.precise_now())).await;
        let Ok(reply) = other.client.insist(&key, &words(&["GET", &key])).await else { return };
        let read = match &reply {
            Value::Bulk(bytes) => number(bytes),
            _ => None,
        };
        judge(&me.stage, &key, 2, read);
        me.stage.recorder.count_events("writes abandoned in frozen nodes", 1);
    }
}

/// A client revokes its session while its blocking group read is on its way, and then adds an entry. That must stay undelivered.
pub(super) async fn revoke_reads(mut me: Worker) {
    let mut reader = Worker::new(&me.stage, me.number);
    while me.again().await && me.again().await {
        let node = me.client.rng().random_range(0..me.stage.nodes.len());
        reader.use_plain_ports(|index| index == node, TIMEOUT);
        let key =
            format!("{{{}}}:revoked{}", pick(me.client.rng(), &me.stage.keys), me.stage.recorder.token());
        if me.try_command(&key, &format!("XGROUP CREATE {key} g 0 MKSTREAM")).await.is_none() {
            continue;
        }
        let Fate::Done(session) = reader.client.attempt(&key, &["CLIENT", "SESSION"]).await else { continue };
        let session = values::text(&session).unwrap_or_default();
        // The read of a new consumer goes through the log before it blocks.
        let read = command(&format!("XREADGROUP GROUP g late BLOCK 0 STREAMS {key} >"));
        tokio::join!(reader.client.attempt(&key, &read), revoke_and_add(&mut me, session, &key));
        me.try_command(&key, &format!("DEL {key}")).await;
    }
}

async fn revoke_and_add(me: &mut Worker, session: &str, key: &str) -> Option<()> {
    let micros = 1000 << me.client.rng().random_range(0..6);
    sleep(Duration::from_micros(me.client.rng().random_range(0..micros))).await;
    // It is refused below format level 10.
    let revoke = command(&format!("CLIENT REVOKE {session} {}", key_slot(key)));
    let Fate::Done(_) = me.client.attempt(key, &revoke).await else { return None };
    me.try_command(key, &format!("XADD {key} * job 1")).await?;
    if me.try_command(key, &format!("XREADGROUP GROUP g next STREAMS {key} >")).await?.is_nil() {
        let text = format!("{key}: the read of a revoked session took an entry");
        me.stage.recorder.violation(late_requests_change_nothing::NAME, text);
    }
    me.stage.recorder.count_events("revoked reads", 1);
    Some(())
}

/// The client library sets a key of each shard to rising numbers, and reads it back.
pub(crate) async fn use_library(stage: Stage, env: Env) -> turmoil::Result {
    while stage.phase.get() < Phase::Work {
        sleep(POLL).await;
    }
    let nodes: Vec<String> = stage.nodes.iter().map(|(address, _)| address.clone()).collect();
    let connect =
        || Client::connect_with(nodes.clone(), Options::default().timeout(TIMEOUT).env(env.clone()));
    // A read that timed out would close the connection on which the next write is to be delayed.
    let (reader, writer) = (connect().await?, connect().await?);
    let writers =
        stage.keys.iter().map(|tag| count_up(&stage, &reader, &writer, format!("{{{tag}}}:library")));
    futures_util::future::join_all(writers).await;
    Ok(())
}

async fn count_up(stage: &Stage, reader: &Client, writer: &Client, key: String) {
    let mut acknowledged = None;
    for next in (1_u64..).take_while(|_| stage.phase.get() < Phase::Heal) {
        sleep(WRITE_PAUSE).await;
        if let (Some(acknowledged), Ok(value)) = (acknowledged, reader.get(&key).await) {
            judge(stage, &key, acknowledged, value.and_then(|bytes| number(&bytes)));
        }
        match writer.set(&key, next.to_string()).await {
            Ok(_) => acknowledged = Some(next),
            Err(_) => stage.recorder.count_events("writes abandoned by the library", 1),
        }
    }
}

fn number(bytes: &[u8]) -> Option<u64> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

fn judge(stage: &Stage, key: &str, acknowledged: u64, read: Option<u64>) {
    if let Err(evidence) = late_requests_change_nothing::check(acknowledged, read) {
        stage.recorder.violation(late_requests_change_nothing::NAME, format!("{key}: {evidence}"));
    }
}
