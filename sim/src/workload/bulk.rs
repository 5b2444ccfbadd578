//! Writes large entries, and reads them in a pipeline whose replies exceed the server's buffers.

use rand::RngExt;
use weir_checker::reply::Fate;

use super::{Worker, command, values, words};
use crate::world::pick;

/// The largest entry is larger than a WAL segment, a batch and the replies that a connection buffers.
const VALUE_BYTES: [usize; 4] = [20_000, 70_000, 70_000, 300_000];
const ENTRIES_MAX: &str = "2";

pub(super) async fn run(mut me: Worker) {
    let key = format!("{{{}}}:bulk", pick(me.client.rng(), &me.stage.keys));
    let mut is_stored = false;
    // Such requests cost as much as many small ones.
    while me.again().await && me.again().await && me.again().await {
        let unit = format!("{:010}", me.stage.recorder.token());
        let value = unit.repeat(pick(me.client.rng(), &VALUE_BYTES) / unit.len());
        let add = words(&["XADD", &key, "MAXLEN", ENTRIES_MAX, "*", &unit, &value]);
        is_stored |= matches!(me.client.attempt(&key, &add).await, Fate::Done(_));
        let reads = vec![command(&format!("XRANGE {key} - +")); me.client.rng().random_range(1..=6)];
        let recorder = &me.stage.recorder;
        me.client
            .pipeline(&key, &reads, |_, fate| {
                let Fate::Done(reply) = fate else { return };
                match values::entries(&reply, |fields| {
                    is_whole(values::text(fields.first()?)?, values::text(fields.get(1)?)?).then_some(())
                }) {
                    Some(entries) if is_stored && entries.is_empty() => {
                        recorder.violation("adds_are_kept", format!("{key} is empty"))
                    }
                    Some(entries) => recorder.count_events("large entries", entries.len() as u64),
                    None => recorder.violation("nothing_invented", format!("{key} has a damaged entry")),
                }
            })
            .await;
    }
}

fn is_whole(unit: &str, value: &str) -> bool {
    VALUE_BYTES.contains(&value.len()) && value == unit.repeat(value.len() / unit.len())
}
