//! A healthy queue with one job at a time. If there are two shards, it is in the other one.

use std::time::Duration;

use tokio::time::sleep;

use super::{attempt, consumer, create_queue, protocol::BLOCK_MS, take};
use crate::{invariants::neighbors_are_spared, workload::Worker};

const PAUSE: Duration = Duration::from_millis(120);

fn key(me: &Worker) -> String {
    format!("{{{}}}:healthy", me.stage.keys[me.stage.keys.len() - 1])
}

pub(super) async fn create(me: &mut Worker) {
    create_queue(me, &key(me), "BACKOFF 0 KEYFIELD job").await;
}

/// Runs until the task is aborted.
pub(super) async fn run(mut me: Worker) {
    let key = key(&me);
    for job in 1u64.. {
        sleep(PAUSE).await;
        if attempt(&mut me, &key, &format!("XADD {key} * job {job}")).await.is_none() {
            continue;
        }
        let mut waited = Duration::ZERO;
        let attempts = loop {
            match take(&mut me, &key, 10).await {
                Some(attempts) if !attempts.is_empty() => break attempts,
                Some(_) => waited += Duration::from_millis(BLOCK_MS),
                // This take may have the job, until its lease ends.
                None => waited = Duration::ZERO,
            }
            if let Err(evidence) = neighbors_are_spared::check_wait(job, waited) {
                return me.stage.recorder.violation(neighbors_are_spared::NAME, evidence);
            }
        };
        consumer::commit(&mut me, &key, &attempts).await;
    }
}
