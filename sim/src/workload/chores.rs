//! Sends the commands of operators, deployment scripts and monitoring. Only an outage may make one fail.

use super::Worker;
use crate::world::pick;

const CHORES: &[&str] = &[
    "INFO",
    "INFO keyspace",
    "CLIENT LIST",
    "SLOWLOG GET",
    "MEMORY STATS",
    "RANDOMKEY",
    "SAVE",
    "WEIR STREAMS",
    "SCRIPT LOAD return(1)",
    "ACL SETUSER chores on nopass ~chores:* +@read",
    "ACL DELUSER chores",
    "PUBLISH chores 1",
    "PUBSUB NUMSUB chores",
    "WAIT 1 200",
];

pub(super) async fn run(mut me: Worker) {
    while me.again().await {
        let chore = *pick(me.client.rng(), CHORES);
        // A node cannot save while its files are lost or its disk hangs.
        if chore == "SAVE" && me.stage.crowd.bystanders {
            continue;
        }
        // The route is only a name, so each chore stays with its own node until that fails.
        let is_done = me.try_command(chore, chore).await.is_some();
        me.stage.recorder.count_events("chores", u64::from(is_done));
    }
}
