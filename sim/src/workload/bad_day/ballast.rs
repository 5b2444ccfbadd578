//! Writes until it gets `OOM`, and then takes any room that the queue frees. It deletes its data once the queue has
//! drained.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;
use weir_checker::reply::Fate;

use super::{ANNOUNCEMENT_DELAY, Queue, Shortage, attempt, insist, protocol::noise};
use crate::workload::{
    Worker, command,
    replies::{conclude, is_out_of_room},
};

/// A write may exceed the limit by its own size, so these are small compared with the reserves.
const ELEMENT_BYTES: usize = 4 << 10;
const ENTRY_BYTES: usize = 16 << 10;
const PAUSE_WHEN_FULL: Duration = Duration::from_millis(60);

/// Returns once writes succeed again.
pub(super) async fn run(mut me: Worker, queue: Rc<Queue>) {
    let key = format!("{}:ballast", queue.key);
    let (write, bytes, event) = match queue.day.shortage {
        Shortage::Bookkeeping => return,
        Shortage::Memory => (format!("RPUSH {key}"), ELEMENT_BYTES, "drains with full memory"),
        Shortage::Disk => (format!("XADD {key} * data"), ENTRY_BYTES, "drains with full disks"),
    };
    while !queue.is_drained.get() {
        let request = command(&format!("{write} {}", noise(me.client.rng(), bytes)));
        let fate = me.client.attempt(&key, &request).await;
        if matches!(&fate, Fate::Refused(error) if is_out_of_room(error)) {
            queue.was_full.set(true);
            sleep(PAUSE_WHEN_FULL).await;
        }
        conclude(&me, &write, fate).await;
    }
    me.stage.recorder.count_events(event, 1);
    insist(&mut me, &key, &format!("DEL {key}")).await;
    sleep(ANNOUNCEMENT_DELAY).await;
    // Followers free their space later than the leader. The probe must be a write that a full disk refuses, unlike INCR.
    for tag in me.stage.keys.clone() {
        while attempt(&mut me, &tag, &format!("SET {{{tag}}}:room 1")).await.is_none() {}
    }
}
