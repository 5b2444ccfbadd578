//! Blocks in a group under a new consumer name each time, and usually disconnects before an entry arrives. The name in
//! a pending list then identifies the call that got the entry.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::history::{Outcome, What};

use super::{GROUPS, Worker, words};

/// Its names begin here, well above those of the other clients.
const FIRST_NAME: u16 = 1000;
/// By now the server must know that the connection has closed.
const NOTICED: Duration = Duration::from_millis(320);

pub(super) async fn run(mut me: Worker) {
    let mut consumer = FIRST_NAME + me.consumer() * 500;
    while me.again().await {
        consumer = consumer.wrapping_add(1);
        let group = me.client.rng().random_range(0..2u8);
        let key =
            me.quiet_key().filter(|_| me.client.rng().random_ratio(1, 4)).unwrap_or_else(|| me.pick_key());
        let name = me.stage.keys[key].clone();
        let own = format!("c{consumer}");
        let block = me.client.rng().random_range(300..3000).to_string();
        let after = Duration::from_millis(me.client.rng().random_range(5..500));
        let command = words(&[
            "XREADGROUP",
            "GROUP",
            GROUPS[usize::from(group)],
            &own,
            "COUNT",
            "10",
            "BLOCK",
            &block,
            "STREAMS",
            &name,
            ">",
        ]);
        let what = What::Deliver { group, consumer };
        let started = me.stage.recorder.now();
        let outcome = match me.client.attempt_and_quit(&name, &command, after).await {
            Some(fate) => me.write_down(key, started, what, &command, fate),
            None => {
                me.write(key, started, what, &command, Outcome::Cut);
                if me.quiet_key() == Some(key) {
                    sleep(NOTICED).await;
                    me.add(key).await;
                }
                continue;
            }
        };
        if let Some(Outcome::Entries(entries)) = outcome {
            let ids = entries.into_iter().map(|(id, _)| id).collect();
            me.acknowledge(key, group, ids).await;
        }
    }
}
