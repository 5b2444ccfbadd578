//! A full node drains itself, and the bookkeeping of queues does not fill one.

use crate::connection::{Client, Server};
use crate::index_memory::{OOM, all, each, fill};

const MIB: u64 = 1 << 20;
const POLICY: &str = "ACKWAIT 600000 KEYFIELD k PRIORITYFIELD p DEADLETTER {q}dead";

/// Starts a node with the queue `q`, which has the group `g` and this many jobs without keys.
async fn queue(maxmemory: &str, options: &str, jobs: usize) -> (Server, Client) {
    let server = Server::start_with(&[("maxmemory", maxmemory), ("shards", "1")]).await;
    let mut c = server.connect().await;
    assert_eq!(c.ask("XGROUP CREATE q g 0 MKSTREAM").await, "OK");
    assert_eq!(c.ask("XCFGSET q RETAIN-UNACKED yes").await, "OK");
    assert_eq!(c.ask(&format!("XGROUP POLICY q g {POLICY} {options}")).await, "OK");
    all(&mut c, jobs, |n| format!("XADD q {} n 1", n + 1)).await;
    (server, c)
}

/// Returns the receipts of one XTAKE.
async fn take(c: &mut Client, options: &str) -> Vec<String> {
    let reply = c.ask(&format!("XTAKE q g w {options}")).await;
    assert!(!reply.starts_with('-'), "{reply}");
    reply.split("receipt ").skip(1).map(|rest| rest.split(' ').next().unwrap().to_owned()).collect()
}

async fn settle(c: &mut Client, action: &str, receipts: &[String]) {
    let line = format!("XSETTLE q g {action} RECEIPTS {} {}", receipts.len(), receipts.join(" "));
    let mut bytes = Vec::new();
    weir_resp::encode_command(Vec::from_iter(line.split(' ')), &mut bytes);
    c.send_bytes(&bytes).await;
    assert_eq!(c.answer().await.matches("ok").count(), receipts.len());
}

/// Ends exactly `count` attempts with `action`.
async fn work(c: &mut Client, action: &str, mut count: usize) {
    while count > 0 {
        let receipts = take(c, &format!("COUNT {} BLOCK 0", count.min(500))).await;
        settle(c, action, &receipts).await;
        count -= receipts.len();
    }
}

async fn pinned(c: &mut Client) -> u64 {
    let info = c.ask("INFO memory").await;
    info.lines().find_map(|line| line.strip_prefix("used_memory_pinned:")).unwrap().trim().parse().unwrap()
}

/// The ways to commit `write` with a job: the guard first or last, in a transaction, a script, or both.
fn commits(receipt: &str, write: &str) -> [String; 6] {
    let guard = format!("XSETTLE q g GUARD DONE RECEIPTS 1 {receipt}");
    let [lua_guard, lua_write] =
        [&guard, write].map(|line| format!("redis.call('{}')", line.replace(' ', "','")));
    [
        format!("MULTI\n{guard}\n{write}\nEXEC"),
        format!("MULTI\n{write}\n{guard}\nEXEC"),
        format!("EVAL {lua_guard}{lua_write} 1 q"),
        format!("EVAL {lua_write}{lua_guard} 1 q"),
        format!("MULTI\nEVAL {lua_guard} 1 q\n{write}\nEXEC"),
        format!("MULTI\nEVAL {lua_write} 1 q\n{guard}\nEXEC"),
    ]
}

async fn last_reply(c: &mut Client, lines: &str) -> String {
    c.send(lines).await;
    c.answers(lines.lines().count()).await.pop().unwrap()
}

#[tokio::test]
async fn only_commits_add_data_on_a_full_node() {
    let (_server, mut c) = queue("2mb", "", 6).await;
    fill(&mut c, 2 * MIB).await;
    for (form, receipt) in take(&mut c, "COUNT 6").await.iter().enumerate() {
        let reply = last_reply(&mut c, &commits(receipt, &format!("RPUSH {{q}}done {form}"))[form]).await;
        assert!(!reply.starts_with('-'), "{form}: {reply}");
    }
    for unguarded in
        ["MULTI\nRPUSH {q}done x\nEXEC", "EVAL redis.call('RPUSH','{q}done','XSETTLE-GUARD') 1 q"]
    {
        assert!(last_reply(&mut c, unguarded).await.contains(&OOM[1..]), "{unguarded}");
    }
    assert_eq!(c.ask("LRANGE {q}done 0 -1").await, "[0 1 2 3 4 5]");
    assert_eq!(c.ask("XLEN q").await, "0");
}

#[tokio::test]
async fn beyond_the_reserve_a_commit_keeps_its_receipt_and_succeeds_only_if_it_stores_nothing_more() {
    let (_server, mut c) = queue("2mb", "", 106).await;
    assert_eq!(c.ask("SET {q}n 0").await, "OK");
    fill(&mut c, 2 * MIB).await;
    let (receipts, value) = (take(&mut c, "COUNT 100").await, "v".repeat(100_000));
    let pipeline =
        receipts.iter().map(|receipt| commits(receipt, &format!("SET {{q}}{receipt} {value}"))[0].clone());
    c.send(&Vec::from_iter(pipeline).join("\n")).await;
    let refused = c.answers(400).await.iter().filter(|reply| reply.contains(&OOM[1..])).count();
    assert!((50..80).contains(&refused), "{refused}");
    assert!(pinned(&mut c).await < 7 * MIB);

    assert_eq!(c.ask("CONFIG SET maxmemory 1").await, "OK");
    for (form, receipt) in take(&mut c, "COUNT 6").await.iter().enumerate() {
        let reply = last_reply(&mut c, &commits(receipt, &format!("SET {{q}}large {value}"))[form]).await;
        assert!(reply.contains(&OOM[1..]), "{form}: {reply}");
        last_reply(&mut c, &commits(receipt, "INCR {q}n")[form]).await;
    }
    assert_eq!(c.ask("MGET {q}n {q}large").await, "[6 nil]");
}

#[tokio::test]
async fn jobs_that_all_fail_become_dead_letters_and_other_clients_still_write() {
    let (_server, mut c) = queue("4mb", "MAXDELIVER 2 BACKOFF 1000", 75_000).await;
    for _ in 0..15 {
        work(&mut c, "FAIL ERROR broken", 10_000).await;
        assert_eq!(c.ask("SET other 1").await, "OK");
    }
    c.ask_until("XLEN {q}dead", |len| len == "75000").await;
}

#[tokio::test]
async fn tracebacks_shrink_to_their_first_line_before_any_job_waits() {
    let (_server, mut c) = queue("32mb", "BACKOFF 600000", 40_000).await;
    work(&mut c, &format!("FAIL ERROR Timeout\n{}", "t".repeat(1000)), 40_000).await;
    assert!(pinned(&mut c).await < 31 * MIB);
    assert_eq!(c.ask("SET other 1").await, "OK");
    let entries = each(&mut c, 400, |n| format!("XINFO ENTRY q g {}-0", n * 100 + 1)).await;
    assert!(entries.iter().all(|entry| entry.contains("error Timeout")));
    assert!(entries.iter().any(|entry| entry.contains("ttt")));
}

#[tokio::test]
async fn first_deliveries_wait_for_the_retries_of_their_own_key_only() {
    let (_server, mut c) = queue("2mb", "BACKOFF 600000", 60_000).await;
    work(&mut c, "FAIL", 10_000).await;
    let mut failed = 10_000;
    while let receipts = take(&mut c, "COUNT 500 BLOCK 200").await
        && !receipts.is_empty()
    {
        settle(&mut c, "FAIL", &receipts).await;
        failed += receipts.len();
    }
    assert!(failed < 50_000 && pinned(&mut c).await < 5 * MIB, "{failed}");
    all(&mut c, 200, |n| format!("XADD q * k healthy{n}")).await;
    let mut healthy = 0;
    while healthy < 200 {
        healthy += c.ask("XREADGROUP GROUP g w BLOCK 0 STREAMS q >").await.matches("healthy").count();
    }
    // Without the limit, the quota goes too.
    assert_eq!(c.ask("CONFIG SET maxmemory 0").await, "OK");
    work(&mut c, "FAIL", 5_000).await;
}

#[tokio::test]
async fn a_backlog_with_more_keys_than_fit_in_memory_is_accepted_and_drains() {
    let (_server, mut c) = queue("4mb", "", 0).await;
    all(&mut c, 75_000, |n| format!("XADD q * k customer-{n}")).await;
    assert!(pinned(&mut c).await < 8 * MIB);
    work(&mut c, "DONE", 75_000).await;
    assert_eq!(c.ask("XLEN q").await, "0");
}

#[tokio::test]
async fn replays_on_a_full_node_wait_for_the_workers() {
    let (_server, mut c) = queue("2mb", "", 100).await;
    work(&mut c, "DONE", 100).await;
    fill(&mut c, 2 * MIB).await;
    let replay = |n: usize| format!("XGROUP REPLAY q g {}-0 n {}", n + 1, "v".repeat(50_000));
    let replies = each(&mut c, 100, replay).await;
    let accepted = replies.iter().take_while(|reply| *reply == "1").count();
    assert!((1..20).contains(&accepted), "{accepted}");
    assert!(replies[accepted..].iter().all(|reply| reply.starts_with("-OOM the group's replayed entries")));
    work(&mut c, "DONE", accepted).await;
    assert_eq!(c.ask(&replay(accepted)).await, "1");
}

#[tokio::test]
async fn the_stream_with_most_deduplication_records_is_refused_new_ones_first() {
    let (_server, mut c) = queue("4mb", "", 0).await;
    assert_eq!(c.ask("XCFGSET q IDMP-MAXSIZE 10000 IDMP-DURATION 3600").await, "OK");
    let add = |n: usize| format!("XADD q IDMP p {n:z>500} * n 1");
    let mut replies = Vec::new();
    for first in (0..10_000).step_by(100) {
        replies.extend(each(&mut c, 100, |n| add(first + n)).await);
    }
    assert!(
        replies[9999].starts_with("-OOM") && replies[9999].contains("IDMP-DURATION"),
        "{}",
        replies[9999]
    );
    assert_eq!(c.ask(&add(0)).await, replies[0]);
    assert!(!c.ask("XADD other IDMP p 1 * n 1").await.starts_with('-'));
}

#[tokio::test]
async fn idle_groups_do_not_limit_how_many_jobs_a_busy_one_runs() {
    let (_server, mut c) = queue("2mb", "", 1000).await;
    add_idle_groups(&mut c, 3000).await;
    fill(&mut c, 2 * MIB).await;
    let mut running = 0;
    while running < 500 {
        running += take(&mut c, "COUNT 10 BLOCK 0").await.len();
    }
}

#[tokio::test]
async fn a_script_that_ignores_oom_cannot_finish_a_job_without_its_write() {
    let (_server, mut c) = queue("2mb", "", 1).await;
    fill(&mut c, 2 * MIB).await;
    let guard = format!("XSETTLE q g GUARD DONE RECEIPTS 1 {}", take(&mut c, "COUNT 1").await[0]);
    let script = "redis.pcall('INCR','{q}n')redis.call(unpack(ARGV))";
    assert_eq!(c.ask(&format!("EVAL {script} 1 q {guard}")).await, OOM);
    assert_eq!(c.ask(&guard).await, "[ok]");
}

#[tokio::test]
async fn handlers_that_recover_run_many_jobs_at_once_before_the_old_back_offs_end() {
    let (_server, mut c) = queue("1mb", "BACKOFF 600000", 0).await;
    all(&mut c, 20_000, |n| format!("XADD q * k {n}")).await;
    let mut failed = 0;
    while let receipts = take(&mut c, "COUNT 500 BLOCK 0").await
        && (failed < 2000 || receipts.len() > 1)
    {
        settle(&mut c, "FAIL", &receipts).await;
        failed += receipts.len();
    }
    while let receipts = take(&mut c, "COUNT 100 BLOCK 0").await
        && receipts.len() < 100
    {
        settle(&mut c, "DONE", &receipts).await;
    }
}

#[tokio::test]
async fn replays_pass_any_number_of_replayed_entries_of_a_paused_key() {
    for stuck in [4000, 20_000] {
        let (_server, mut c) = queue("0", "", stuck + 100).await;
        work(&mut c, "DONE", stuck + 100).await;
        c.ask("XGROUP PAUSE q g KEY stuck").await;
        all(&mut c, stuck, |n| format!("XGROUP REPLAY q g {}-0 k stuck", n + 1)).await;
        assert_eq!(c.ask("CONFIG SET maxmemory 1").await, "OK");
        let replay = |n: usize| format!("XGROUP REPLAY q g {}-0 k healthy{n}", stuck + n + 1);
        let mut accepted = 0;
        while c.ask(&replay(accepted)).await == "1" {
            accepted += 1;
        }
        assert!((1..50).contains(&accepted), "{stuck}: {accepted}");
        work(&mut c, "DONE", accepted).await;
        assert_eq!(c.ask(&replay(accepted)).await, "1");
    }
}

async fn add_idle_groups(c: &mut Client, count: usize) {
    all(c, count, |n| format!("XGROUP CREATE idle g{n} 0 MKSTREAM")).await;
    all(c, count, |n| format!("XGROUP POLICY idle g{n} ACKWAIT 1000 KEYFIELD k")).await;
}

#[tokio::test]
async fn the_deduplication_records_of_many_streams_leave_room_for_other_clients() {
    let (_server, mut c) = queue("4mb", "", 0).await;
    all(&mut c, 24, |n| format!("XGROUP CREATE s{n} g 0 MKSTREAM")).await;
    all(&mut c, 24, |n| format!("XCFGSET s{n} IDMP-MAXSIZE 10000 IDMP-DURATION 3600")).await;
    let mut replies = Vec::new();
    for round in 0..400 {
        replies = each(&mut c, 24, |n| format!("XADD s{n} MAXLEN 0 IDMP p {round:z>500} * n 1")).await;
    }
    assert!(replies.iter().all(|reply| reply.contains("IDMP-DURATION")), "{replies:?}");
    all(&mut c, 100, |n| format!("SET {{other}}{n} 1")).await;
    assert!(!c.ask("XADD other IDMP p 1 * n 1").await.starts_with('-'));
}

#[tokio::test]
async fn a_failing_key_beside_idle_groups_leaves_room_for_many_healthy_jobs() {
    let (_server, mut c) = queue("2mb", "BACKOFF 600000", 60_000).await;
    add_idle_groups(&mut c, 200).await;
    work(&mut c, "FAIL", 10_000).await;
    while let receipts = take(&mut c, "COUNT 500 BLOCK 200").await
        && !receipts.is_empty()
    {
        settle(&mut c, "FAIL", &receipts).await;
    }
    all(&mut c, 200, |n| format!("XADD q * k healthy{n}")).await;
    let mut healthy = 0;
    while healthy < 200 {
        healthy += c.ask("XREADGROUP GROUP g w BLOCK 0 STREAMS q >").await.matches("healthy").count();
    }
}

#[tokio::test]
async fn idle_groups_and_a_stuck_replay_leave_room_for_another_replay() {
    let (_server, mut c) = queue("2mb", "", 200).await;
    work(&mut c, "DONE", 200).await;
    add_idle_groups(&mut c, 100).await;
    assert_eq!(c.ask("XGROUP CREATE q stuck $").await, "OK");
    assert_eq!(c.ask("XGROUP POLICY q stuck ACKWAIT 1000").await, "OK");
    fill(&mut c, 2 * MIB).await;
    let stuck =
        each(&mut c, 100, |n| format!("XGROUP REPLAY q stuck {}-0 n {}", n + 1, "v".repeat(20_000))).await;
    assert!(stuck[0] == "1" && stuck[99].starts_with("-OOM"), "{stuck:?}");
    all(&mut c, 150, |n| format!("XGROUP REPLAY q g {}-0 n {}", n + 1, "v".repeat(1000))).await;
}

#[tokio::test]
async fn large_replays_to_many_groups_stay_within_the_reserve() {
    let (_server, mut c) = queue("2mb", "", 1).await;
    all(&mut c, 300, |n| format!("XGROUP CREATE q g{n} $")).await;
    all(&mut c, 300, |n| format!("XGROUP POLICY q g{n} ACKWAIT 1000")).await;
    work(&mut c, "DONE", 1).await;
    fill(&mut c, 2 * MIB).await;
    let replies = each(&mut c, 300, |n| format!("XGROUP REPLAY q g{n} 1-0 n {}", "v".repeat(60_000))).await;
    assert!(replies[0] == "1" && replies[299].starts_with("-OOM"), "{replies:?}");
    assert!(pinned(&mut c).await < 9 * MIB);
}
