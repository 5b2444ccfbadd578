//! How entries and pending lists show in the memory statistics, and what limits their growth.

use crate::connection::{Client, Server};
use weir_stream::Slot;

pub(crate) async fn used(c: &mut Client) -> u64 {
    let info = c.ask("INFO memory").await;
    let line = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
    line.expect("used_memory").trim().parse().expect("bytes")
}

/// Sends a command `times` times in one pipeline, and returns the last reply.
async fn repeat(c: &mut Client, line: &str, times: usize) -> String {
    c.send(&format!("{line}\n").repeat(times)).await;
    c.answers(times).await.pop().expect("an answer")
}

#[tokio::test]
pub(crate) async fn used_memory_grows_and_shrinks_with_entries_and_pending_lists() {
    const ENTRIES: u64 = 4_000;
    let server = Server::start().await;
    let mut c = server.connect().await;
    assert_eq!(c.ask("XGROUP CREATE s g 0 MKSTREAM").await, "OK");
    let empty = used(&mut c).await;
    repeat(&mut c, &format!("XADD s * f {}", "v".repeat(100)), ENTRIES as usize).await;
    let filled = used(&mut c).await;
    assert!((100..130).contains(&((filled - empty) / ENTRIES)), "{} B a body", (filled - empty) / ENTRIES);
    repeat(&mut c, "XREADGROUP GROUP g c COUNT 100 STREAMS s >", ENTRIES as usize / 100).await;
    let delivered = used(&mut c).await;
    let row = (delivered - filled) / ENTRIES;
    assert!((16..40).contains(&row), "{row} B a pending entry");
    let usage: u64 = c.ask("MEMORY USAGE s").await.parse().expect("bytes");
    assert!(usage > (delivered - empty) * 9 / 10, "{usage}: the pending list is part of its key");
    assert_eq!(c.ask("XGROUP DELCONSUMER s g c").await, ENTRIES.to_string());
    assert_eq!(c.ask("XTRIM s MAXLEN 0").await, ENTRIES.to_string());
    let left = used(&mut c).await;
    assert!(left < empty + 1_000, "{left} B, {empty} B before");
}

/// The stream keeps its length, its workers run, and memory grows: entries are trimmed before they are acknowledged.
#[tokio::test]
async fn dangling_pending_entries_are_reported_and_bounded_by_maxmemory() {
    let server = Server::start_with(&[("maxmemory", "300000")]).await;
    let mut c = server.connect().await;
    assert_eq!(c.ask("XGROUP CREATE ring workers 0 MKSTREAM").await, "OK");
    let mut round = "XADD ring MAXLEN 100 * f v\n".repeat(100);
    round.push_str("XREADGROUP GROUP workers w STREAMS ring >");
    let refused = loop {
        c.send(&round).await;
        let answers = c.answers(101).await;
        if let Some(refused) = answers.into_iter().find(|answer| answer.starts_with('-')) {
            break refused;
        }
    };
    assert_eq!(refused, "-OOM command not allowed when used memory > 'maxmemory'.");
    assert_eq!(c.ask("XLEN ring").await, "100");
    let summary = c.ask("XPENDING ring workers").await;
    let pending: u64 = summary[1..].split(' ').next().and_then(|n| n.parse().ok()).expect("a number");
    assert!((8_000..20_000).contains(&pending), "{summary}");
    let advice = c.ask("MEMORY DOCTOR").await;
    let named = format!("Stream 'ring', group 'workers': {} of {pending} pending entries", pending - 100);
    assert!(advice.starts_with(&named), "{advice}");
    // Following the advice frees the memory.
    let mut cursor = "0-0".to_owned();
    loop {
        let swept = c.ask(&format!("XAUTOCLAIM ring workers w 3600000 {cursor} COUNT 1000")).await;
        cursor = swept[1..].split(' ').next().expect("a cursor").to_owned();
        if cursor == "0-0" {
            break;
        }
    }
    assert!(c.ask("XPENDING ring workers").await.starts_with("[100 "));
    assert!(!c.ask("XADD ring MAXLEN 100 * f v").await.starts_with('-'));
    assert!(c.ask("MEMORY DOCTOR").await.starts_with("This node holds too little data"));
    let stats = c.ask("INFO commandstats").await;
    let claims = stats.lines().find(|line| line.starts_with("cmdstat_xautoclaim:calls=")).expect("counted");
    assert!(claims.contains(",usec_per_call=") && !claims.contains(",usec_per_call=0.00,"), "{claims}");
}

#[tokio::test]
async fn a_replica_above_maxmemory_asks_not_to_lag() {
    for (maxmemory, asks) in [("100mb", false), ("1", true)] {
        let server = Server::start().await;
        let mut client = server.connect().await;
        assert_eq!(client.ask("SET k v").await, "OK");
        assert_eq!(client.ask(&format!("CONFIG SET maxmemory {maxmemory}")).await, "OK");
        assert_eq!(client.ask("DEL {k}other").await, "0");
        // The task that checks the memory also ends these waits.
        for _ in 0..2 {
            assert_eq!(client.ask("BLPOP {k}list 0.2").await, "nil");
        }
        assert_eq!(server.shard_of(weir_stream::key_slot(b"k")).group().expect_readers(), asks);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_write_does_not_wait_for_the_lock_of_another_shard() {
    let server = Server::start_with(&[("maxmemory", "1mb"), ("shards", "2")]).await;
    let mut c = server.connect().await;
    // The key `b` is in the first shard.
    let other = server.shard_of(Slot(16383));
    let (has_locked, locked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    #[allow(clippy::disallowed_methods, reason = "the lock must be held on another thread")]
    let holder = tokio::task::spawn_blocking(move || {
        other.machine(move |_| {
            has_locked.send(()).unwrap();
            let _ = released.recv();
        });
    });
    locked.await.unwrap();
    assert_eq!(c.ask("XADD b 1-1 f v").await, "1-1");
    assert_eq!(c.ask("SETRANGE {b}big 2000000 x").await, "2000001");
    assert!(c.ask("XADD b 2-1 f v").await.starts_with("-OOM"));
    assert_eq!(c.ask("DEL {b}big").await, "1");
    assert_eq!(c.ask("XADD b 2-1 f v").await, "2-1");
    drop(release);
    holder.await.unwrap();
}
