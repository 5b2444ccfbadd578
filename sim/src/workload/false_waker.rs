//! Sends XADDs that are refused for their ID. Each wakes blocked group readers, which find nothing and block again.

use weir_checker::reply::Fate;

use super::{Worker, words};

pub(super) async fn run(mut me: Worker) {
    while me.again().await {
        for name in me.stage.keys.clone() {
            // Every stream has had an entry before the clients start.
            let command = words(&["XADD", &name, "NOMKSTREAM", "0-1", "f", "v"]);
            if let Fate::Done(reply) = me.client.attempt(&name, &command).await {
                me.stage.recorder.violation("ids_increase", format!("XADD {name} 0-1 replied {reply:?}"));
            }
        }
    }
}
