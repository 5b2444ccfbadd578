//! Fills one shard with a list, and empties it now and then. Each shard has one such client, and together they want more
//! memory than a node has.

use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};
use weir_checker::reply::Fate;

use super::{
    Worker, command,
    replies::{conclude, is_out_of_room},
};
use crate::{invariants::memory_is_bounded, world::pick};

/// A write may exceed the limit by its own size, so these are small compared with the reserve.
const ELEMENT_BYTES: [usize; 3] = [256, 1024, 3072];
/// Longer than the time between two periodic reports of a node's memory.
const REPORT_DELAY: Duration = Duration::from_millis(1500);
/// When a client writes if it fills its shard only once. An operator first spreads the empty shards.
pub(crate) const FILL_MS: std::ops::Range<u64> = 2000..3200;

pub(super) async fn run(mut me: Worker, tag: String) {
    let key = format!("{{{tag}}}:filler");
    let (fills_once, began) = (me.stage.crowd.fills_once, Instant::now());
    let sizes = &ELEMENT_BYTES[usize::from(fills_once)..];
    let push = format!("RPUSH {key} {}", "x".repeat(*pick(me.client.rng(), sizes)));
    while me.again().await {
        if fills_once && !FILL_MS.contains(&(began.elapsed().as_millis() as u64)) {
            continue;
        }
        let fate = me.client.attempt(&key, &command(&push)).await;
        if !is_refused(&fate) {
            conclude(&me, "RPUSH", fate).await;
            continue;
        }
        me.stage.recorder.count_events("writes refused for memory", 1);
        if !fills_once && me.client.rng().random_ratio(1, 20) {
            me.try_command(&key, &format!("DEL {key}")).await;
        }
    }
    while me.try_command(&key, &format!("DEL {key}")).await.is_none() {}
    sleep(REPORT_DELAY).await;
    let is_still_refused = is_refused(&me.client.attempt(&key, &command(&push)).await);
    if let Err(evidence) = memory_is_bounded::check_freed(&key, is_still_refused) {
        me.stage.recorder.violation(memory_is_bounded::NAME, evidence);
    }
}

fn is_refused(fate: &Fate) -> bool {
    matches!(fate, Fate::Refused(error) if is_out_of_room(error))
}
