//! Writes keys all over the slots, and lists them through a plain port.

use std::collections::BTreeSet;

use rand::RngExt;
use weir_resp::Value;

use super::{Worker, values};
use crate::invariants::listings_are_complete::{NAME, check, check_count};

/// The client's name for the node that it asks.
const ROUTE: &str = "listed";
const KEYS_MAX: usize = 40;

pub(super) async fn run(mut me: Worker) {
    me.client.set_plain();
    let mut stored = BTreeSet::new();
    while me.again().await {
        for _ in 0..(KEYS_MAX - stored.len()).min(4) {
            let key = format!("listed:{}", me.stage.recorder.token());
            if me.try_command(ROUTE, &format!("SET {key} 1")).await.is_some() {
                stored.insert(key);
            }
        }
        let verdict = match me.client.rng().random_range(0..3u32) {
            0 => {
                me.try_command(ROUTE, "KEYS listed:*").await.map(|keys| check("KEYS", &stored, &names(&keys)))
            }
            1 => scan(&mut me).await.map(|keys| check("SCAN", &stored, &keys)),
            _ => me
                .try_command(ROUTE, "DBSIZE")
                .await
                .map(|count| check_count(stored.len(), values::count(&count).unwrap_or(0))),
        };
        me.stage.recorder.count_events("listings", u64::from(verdict.is_some()));
        if let Some(Err(evidence)) = verdict {
            me.stage.recorder.violation(NAME, evidence);
        }
    }
}

/// A cursor is valid on any node, so a scan goes on after an error. Returns `None` if the work ends first.
async fn scan(me: &mut Worker) -> Option<Vec<String>> {
    let (mut cursor, mut keys) = (0, Vec::new());
    let count = me.client.rng().random_range(20..200);
    loop {
        if let Some(reply) =
            me.try_command(ROUTE, &format!("SCAN {cursor} MATCH listed:* COUNT {count}")).await
        {
            // A malformed reply ends the scan, which then lacks keys.
            let [next, page] = reply.array().unwrap_or_default() else { return Some(keys) };
            keys.extend(names(page));
            cursor = values::parse::<u64>(next).unwrap_or(0);
            if cursor == 0 {
                return Some(keys);
            }
        }
        if !me.again().await {
            return None;
        }
    }
}

fn names(keys: &Value) -> Vec<String> {
    keys.array().unwrap_or_default().iter().filter_map(values::text).map(str::to_owned).collect()
}
