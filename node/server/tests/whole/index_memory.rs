//! The indexes of all groups of a node share one bound, whichever command makes them grow.

use crate::connection::{Client, Server};
use crate::memory::used;

const MAXMEMORY: u64 = 2 << 20;
/// `maxmemory` and the reserve of the indexes.
const BOUND: u64 = MAXMEMORY + (8 << 20);
pub(crate) const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.";
const KEYED: &str = "ACKWAIT 600000 KEYFIELD k";

async fn start() -> (Server, Client) {
    let (port, maxmemory) = (weir_harness::ports::free_ports(1), MAXMEMORY.to_string());
    let server = Server::start_with(&[("maxmemory", &maxmemory), ("plain-port", &port.to_string())]).await;
    let client = server.connect_to(port).await;
    (server, client)
}

/// Sends `count` commands in pipelines, and returns their replies.
pub(crate) async fn each(c: &mut Client, count: usize, line: impl Fn(usize) -> String) -> Vec<String> {
    let mut replies = Vec::new();
    for first in (0..count).step_by(1000) {
        let lines = Vec::from_iter((first..count.min(first + 1000)).map(&line));
        c.send(&lines.join("\n")).await;
        replies.extend(c.answers(lines.len()).await);
    }
    replies
}

/// As [`each`], for commands that must succeed.
pub(crate) async fn all(c: &mut Client, count: usize, line: impl Fn(usize) -> String) {
    assert_eq!(each(c, count, line).await.iter().find(|reply| reply.starts_with('-')), None);
}

/// The fields of an entry with its own ordering key, which takes about 250 bytes in an index.
fn job(number: usize) -> String {
    format!("k {number:0120}")
}

async fn create_groups(c: &mut Client, stream: &str, groups: usize, at: &str) {
    all(c, groups, |n| format!("XGROUP CREATE {stream} g{n} {at} MKSTREAM")).await;
}

async fn keyed_groups(c: &mut Client, stream: &str, groups: usize) {
    create_groups(c, stream, groups, "0").await;
    all(c, groups, |n| format!("XGROUP POLICY {stream} g{n} {KEYED}")).await;
}

/// Exceeds `maxmemory` with data that is not indexed.
pub(crate) async fn fill(c: &mut Client, bytes: u64) {
    assert_eq!(c.ask(&format!("SETRANGE ballast {bytes} x")).await, (bytes + 1).to_string());
    assert_eq!(c.ask("SET more data").await, OOM);
}

/// Takes `count` entries of a group, waiting for them if necessary. They need no acknowledgement.
async fn drain(c: &mut Client, stream: &str, group: &str, count: usize) {
    let mut taken = 0;
    while taken < count {
        let reply = c.ask(&format!("XREADGROUP GROUP {group} c BLOCK 0 NOACK STREAMS {stream} >")).await;
        assert!(!reply.starts_with('-'), "{reply}");
        taken += reply.matches("[k ").count();
    }
    assert_eq!(taken, count);
}

async fn assert_within(c: &mut Client, bound: u64) {
    let used = used(c).await;
    assert!(used <= bound, "{used} bytes");
}

/// The OOM errors among `replies`, which must be the only errors.
fn refusals(replies: &[String]) -> usize {
    replies.iter().filter(|reply| reply.starts_with('-')).inspect(|error| assert_eq!(*error, OOM)).count()
}

#[tokio::test]
async fn the_backlogs_of_all_shards_and_databases_share_one_reserve_and_can_be_drained() {
    let (_server, mut c) = start().await;
    let streams = [(0, "{a}"), (0, "{b}"), (0, "{c}"), (1, "s")];
    for (database, stream) in streams {
        assert_eq!(c.ask(&format!("SELECT {database}")).await, "OK");
        all(&mut c, 1500, |n| format!("XADD {stream} * {}", job(n))).await;
        create_groups(&mut c, stream, 10, "0").await;
    }
    for (database, stream) in streams {
        assert_eq!(c.ask(&format!("SELECT {database}")).await, "OK");
        all(&mut c, 10, |n| format!("XGROUP POLICY {stream} g{n} {KEYED}")).await;
    }
    for (database, stream) in streams {
        assert_eq!(c.ask(&format!("SELECT {database}")).await, "OK");
        drain(&mut c, stream, "g9", 1500).await;
        assert_within(&mut c, BOUND).await;
    }
}

#[tokio::test]
async fn a_group_drains_on_a_full_node_while_another_holds_a_blocked_index() {
    let (_server, mut c) = start().await;
    all(&mut c, 2000, |n| format!("XADD s * {}", job(n))).await;
    create_groups(&mut c, "s", 40, "0").await;
    let ballast = 12 << 20;
    fill(&mut c, ballast).await;
    let full = used(&mut c).await;
    all(&mut c, 40, |n| format!("XGROUP POLICY s g{n} {KEYED}")).await;
    // These groups deliver entries that are never acknowledged, and so take memory from the pool.
    for _ in 0..10 {
        all(&mut c, 39, |n| format!("XREADGROUP GROUP g{n} c STREAMS s >")).await;
    }
    let before = c.ask("XINFO FLOW s g0").await;
    assert!(before.contains("indexing 1"), "{before}");
    drain(&mut c, "s", "g39", 2000).await;
    assert_within(&mut c, full + BOUND - MAXMEMORY).await;
}

#[tokio::test]
async fn a_pipeline_into_many_indexes_is_accepted_and_indexed_later() {
    let (_server, mut c) = start().await;
    keyed_groups(&mut c, "s", 200).await;
    all(&mut c, 500, |n| format!("XADD s * {}", job(n))).await;
    assert_within(&mut c, BOUND).await;
    assert_eq!(c.ask("SET more data").await, "OK");
    drain(&mut c, "s", "g7", 500).await;
}

#[tokio::test]
async fn a_transaction_or_script_cannot_exceed_the_bound() {
    let (_server, mut c) = start().await;
    create_groups(&mut c, "s", 200, "0").await;
    // The indexes do not exist yet when the transaction is checked.
    assert_eq!(c.ask("MULTI").await, "OK");
    all(&mut c, 200, |n| format!("XGROUP POLICY s g{n} {KEYED}")).await;
    all(&mut c, 300, |n| format!("XADD s * {}", job(n))).await;
    assert!(c.ask("EXEC").await.contains(&OOM[1..]));
    assert_eq!(c.ask("XLEN s").await, "0");

    all(&mut c, 200, |n| format!("XGROUP POLICY s g{n} {KEYED}")).await;
    let body = "for\tn=1,300\tdo\tredis.call('XADD',KEYS[1],'*','k',string.rep('0',110)..n)end";
    assert!(c.ask(&format!("EVAL {body} 1 s")).await.starts_with("-OOM"));
    assert_within(&mut c, BOUND).await;
}

#[tokio::test]
async fn timers_fire_within_the_bound() {
    let (_server, mut c) = start().await;
    keyed_groups(&mut c, "s", 200).await;
    assert_eq!(c.ask("MULTI").await, "OK");
    all(&mut c, 400, |n| format!("XSCHEDULE ADD s t{n} IN 1 {}", job(n))).await;
    assert!(c.ask("EXEC").await.starts_with("[1 "));
    drain(&mut c, "s", "g7", 400).await;
    assert_within(&mut c, BOUND).await;
}

#[tokio::test]
async fn dead_letters_move_although_indexes_fill_the_node() {
    let (_server, mut c) = start().await;
    keyed_groups(&mut c, "s", 50).await;
    assert_eq!(c.ask("XGROUP POLICY s g0 MAXDELIVER 1 DEADLETTER {s}dead").await, "OK");
    assert_eq!(c.ask("MULTI").await, "OK");
    all(&mut c, 250, |n| format!("XADD s {}-0 {}", n + 1, job(n))).await;
    assert!(c.ask("EXEC").await.starts_with("[1-0 "));
    assert!(used(&mut c).await > MAXMEMORY);
    assert!(c.ask("XREADGROUP GROUP g0 c COUNT 1 STREAMS s >").await.contains("1-0"));
    assert_eq!(c.ask("XNACK s g0 FATAL IDS 1 1-0").await, "1");
    c.ask_until("XLEN {s}dead", |len| len == "1").await;
}

#[tokio::test]
async fn filters_and_pauses_are_refused_at_the_bound_but_can_be_replaced_and_removed() {
    let (_server, mut c) = start().await;
    keyed_groups(&mut c, "s", 200).await;
    assert_eq!(c.ask("XGROUP PAUSE s g0 KEY first").await, "OK");
    let patterns = Vec::from_iter((0..64).map(|n| format!("{n:01024}"))).join(" ");
    assert!(
        refusals(&each(&mut c, 200, |n| format!("XGROUP POLICY s g{n} FILTER f 64 {patterns}")).await) > 0
    );
    assert!(refusals(&each(&mut c, 1000, |n| format!("XGROUP PAUSE s g1 KEY {n:0120}")).await) > 0);
    assert_within(&mut c, BOUND).await;
    for allowed in
        ["PAUSE s g0 KEY first FOR 600000", "PAUSE s g0", "RESUME s g0 KEY first", "POLICY s g0 RESET"]
    {
        assert_eq!(c.ask(&format!("XGROUP {allowed}")).await, "OK", "{allowed}");
    }
    assert_eq!(c.ask("XGROUP PAUSE s g1 KEY another").await, "OK");
}

#[tokio::test]
async fn rewinding_many_groups_stays_within_the_bound() {
    let (_server, mut c) = start().await;
    all(&mut c, 100, |n| format!("XADD s * k {n:020}")).await;
    create_groups(&mut c, "s", 1000, "$").await;
    all(&mut c, 1000, |n| format!("XGROUP POLICY s g{n} {KEYED}")).await;
    all(&mut c, 1000, |n| format!("XGROUP SETID s g{n} 0")).await;
    assert_within(&mut c, BOUND).await;
    assert_eq!(c.ask("XGROUP SETID s g0 $").await, "OK");
}

#[tokio::test]
async fn a_copy_of_large_indexes_is_refused() {
    let server = Server::start_with(&[("maxmemory", "10mb")]).await;
    let mut c = server.connect().await;
    keyed_groups(&mut c, "s", 100).await;
    all(&mut c, 320, |n| format!("XADD s * {}", job(n))).await;
    assert_eq!(c.ask("COPY s {s}copy").await, OOM);
    assert_eq!(c.ask("SET more data").await, "OK");
}

#[tokio::test]
async fn indexing_backlogs_leaves_memory_for_other_writes() {
    let (_server, mut c) = start().await;
    all(&mut c, 3000, |n| format!("XADD s * {}", job(n))).await;
    create_groups(&mut c, "s", 8, "0").await;
    all(&mut c, 8, |n| format!("XGROUP POLICY s g{n} {KEYED} KEYRATE 1 3600000")).await;
    // Half of the groups have no workers. The keys of the others stay in the window of KEYRATE.
    for group in 0..4 {
        let read = format!("XREADGROUP GROUP g{group} c BLOCK 300 NOACK STREAMS s >");
        while c.ask(&read).await.contains("[k ") {}
    }
    assert_eq!(c.ask("SET more data").await, "OK");
}

#[tokio::test]
async fn a_key_field_for_pending_entries_is_refused_or_lets_the_group_continue() {
    let (_server, mut c) = start().await;
    all(&mut c, 16_000, |n| format!("XADD s * k {n:036}")).await;
    create_groups(&mut c, "other", 400, "0").await;
    create_groups(&mut c, "s", 2, "0").await;
    // The keys of 15,000 entries may need more than the pool has left. Those of 300 need more than a share.
    all(&mut c, 2, |n| format!("XGROUP POLICY s g{n} ACKWAIT 600000")).await;
    all(&mut c, 15, |_| "XREADGROUP GROUP g0 gone COUNT 1000 STREAMS s >".to_owned()).await;
    assert!(c.ask("XREADGROUP GROUP g1 gone COUNT 300 STREAMS s >").await.contains("[k "));
    all(&mut c, 50, |n| format!("XGROUP CREATE filters g{n} 0 MKSTREAM")).await;
    all(&mut c, 50, |n| format!("XGROUP POLICY filters g{n} {KEYED}")).await;
    fill(&mut c, MAXMEMORY).await;
    // Filters use up the part of the pool that the leader may take.
    let patterns = Vec::from_iter((0..64).map(|n| format!("{n:01024}"))).join(" ");
    all(&mut c, 50, |n| format!("XGROUP POLICY filters g{n} FILTER f 64 {patterns}")).await;

    assert_eq!(c.ask("XGROUP POLICY s g0 KEYFIELD k").await, OOM);
    assert_eq!(c.ask("XGROUP POLICY s g1 KEYFIELD k").await, "OK");
    let pending = c.ask("XPENDING s g1 - + 1").await;
    let id = pending.trim_start_matches('[').split(' ').next().unwrap();
    assert_eq!(c.ask(&format!("XNACK s g1 SILENT IDS 1 {id}")).await, "1");
    c.ask_until("XREADGROUP GROUP g1 c COUNT 1 STREAMS s >", |reply| reply.contains(id)).await;
}

#[tokio::test]
async fn a_long_xnack_force_is_applied_or_refused_as_a_whole() {
    let (_server, mut c) = start().await;
    all(&mut c, 10_000, |n| format!("XADD s {} k a", n + 1)).await;
    create_groups(&mut c, "s", 40, "$").await;
    all(&mut c, 40, |n| format!("XGROUP POLICY s g{n} {KEYED}")).await;
    fill(&mut c, MAXMEMORY).await;
    // Filters use up most of the pool.
    let patterns = Vec::from_iter((0..64).map(|n| format!("{n:01024}"))).join(" ");
    all(&mut c, 40, |n| format!("XGROUP POLICY s g{n} FILTER f 64 {patterns}")).await;
    let ids = Vec::from_iter((1..=10_000).map(|id| id.to_string())).join(" ");
    for group in 0..40 {
        let reply = c.ask(&format!("XNACK s g{group} FAIL IDS 10000 {ids} FORCE")).await;
        if reply != "10000" {
            assert_eq!(reply, OOM);
            assert!(group > 0);
            assert!(c.ask(&format!("XINFO FLOW s g{group}")).await.contains("queued 0"));
            return;
        }
    }
    panic!("the bound was never reached");
}
