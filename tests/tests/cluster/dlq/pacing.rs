//! Replays of more letters than fit in memory.

use super::{dlq, take};
use crate::console::Http;
use crate::listing::write;
use serde_json::json;
use std::collections::BTreeMap;
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{
    PLAIN, ask, ask_until, ask_value, assert_has, plain, script, script_eventually, start, wait_for,
};

/// The letters of each key. They take 20 MB, which is more than the whole reserve.
const LETTERS: u64 = 200;

/// Ends `count` jobs with this action of XSETTLE, and returns their numbers by key, in the order of delivery.
async fn work(c: &mut Connection, action: &str, count: u64) -> BTreeMap<String, Vec<u64>> {
    let mut seen = BTreeMap::<_, Vec<_>>::new();
    for _ in 0..count {
        let take = async || ask_value(c, "XTAKE s g c").await.array()?.first().cloned();
        let job = wait_for("a job is delivered", take).await;
        let fields = job.items().iter().find_map(|item| item.array()).unwrap();
        seen.entry(show(&fields[1])).or_default().push(show(&fields[3]).parse().unwrap());
        write(c, &format!("XSETTLE s g {action} RECEIPTS 1 {}", show(&job.items()[3]))).await;
    }
    seen
}

#[tokio::test]
async fn a_replay_on_a_full_node_follows_the_workers_and_passes_a_paused_key() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XCFGSET s RETAIN-UNACKED yes").await;
    write(c, "XGROUP POLICY s g ACKWAIT 1h KEYFIELD k DEADLETTER {s}:dead").await;
    for key in ["stuck", "other"] {
        for n in 0..LETTERS {
            write(c, &format!("XADD s * k {key} n {n} data {}", "x".repeat(100_000))).await;
        }
        work(c, "FATAL", LETTERS).await;
    }
    let all_dead = format!("XLEN {{s}}:dead => {}", 2 * LETTERS);
    script_eventually(c, &all_dead).await;
    write(c, &format!("CONFIG SET maxmemory 4mb; SETRANGE ballast {} x", 4 << 20)).await;
    ask_until(c, "SET probe 1", |reply| reply.starts_with("-OOM")).await;
    let in_order = |key: &str| BTreeMap::from([(key.to_owned(), Vec::from_iter(0..LETTERS))]);

    // Too early: every job dies again, and is not replayed a second time.
    let (output, seen) =
        tokio::join!(dlq(&cluster, "replay {s}:dead --key other -y", 0), work(c, "FATAL", LETTERS));
    assert_has(&output, "Replayed 200 dead letters.");
    assert_eq!(seen, in_order("other"));
    script_eventually(c, &all_dead).await;

    write(c, "XGROUP PAUSE s g KEY stuck").await;
    let output = dlq(&cluster, "replay {s}:dead --key stuck -y --timeout 0", 1).await;
    assert_has(&output, "the workers of group g of s to finish replayed jobs of the key stuck");

    let request = json!({"key": "{s}:dead", "ordering_key": "stuck", "confirm": true});
    let outcome = Http::new(&cluster, 0).post("actions/replay", &request).await.ok();
    assert_has(&outcome["warnings"].to_string(), "of the key stuck");
    assert!(outcome["next"]["max_id"].is_string(), "{outcome}");

    let workers = async {
        assert_eq!(work(c, "DONE", LETTERS).await, in_order("other"));
        assert_ne!(ask(c, "XLEN {s}:dead").await, "0");
        write(c, "XGROUP RESUME s g KEY stuck").await;
        assert_eq!(work(c, "DONE", LETTERS).await, in_order("stuck"));
    };
    let (output, ()) = tokio::join!(dlq(&cluster, "replay {s}:dead -y", 0), workers);
    assert_has(&output, "replaying: ");
    script(c, "XLEN {s}:dead => 0\nXPENDING s g - + 1 => []").await;
}

#[tokio::test]
async fn keys_that_wait_for_several_letters_recover_although_a_paused_key_holds_the_share() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM").await;
    write(c, "XGROUP POLICY s g ACKWAIT 1h KEYFIELD k PERKEY 3 DEADLETTER {s}:dead ONDEAD PAUSE").await;
    let mut receipts = Vec::new();
    for n in 0..6 {
        write(c, &format!("XADD s * k {} n {n}", n % 2)).await;
        receipts.push(take(c).await);
    }
    write(c, &format!("XSETTLE s g FATAL RECEIPTS 6 {}", receipts.join(" "))).await;
    script_eventually(c, "XLEN {s}:dead => 6").await;
    write(c, "XGROUP PAUSE s g KEY stuck").await;
    write(c, &format!("XGROUP REPLAY s g 1-0 k stuck data {}", "x".repeat(600_000))).await;
    write(c, "CONFIG SET maxmemory 1").await;
    ask_until(c, "SET probe 1", |reply| reply.starts_with("-OOM")).await;

    tokio::join!(dlq(&cluster, "replay {s}:dead -y", 0), work(c, "DONE", 6));
    script(c, "XLEN {s}:dead => 0").await;
}
