//! In every third second, sends XADDs that are refused for their ID. Each wakes blocked group readers, which find
//! nothing and block again.

use tokio::time::Instant;
use weir_checker::reply::Fate;

use super::{Worker, words};

pub(super) async fn run(mut me: Worker) {
    let started = Instant::now();
    while me.again().await {
        // A wake-up also removes the readers that have gone, which would hide a failure to do so at once.
        if !started.elapsed().as_secs().is_multiple_of(3) {
            continue;
        }
        for name in me.stage.keys.clone() {
            // Every stream has had an entry before the clients start.
            let command = words(&["XADD", &name, "NOMKSTREAM", "0-1", "f", "v"]);
            if let Fate::Done(reply) = me.client.attempt(&name, &command).await {
                me.stage.recorder.violation("ids_increase", format!("XADD {name} 0-1 replied {reply:?}"));
            }
        }
    }
}
