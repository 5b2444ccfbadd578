//! XTAKE and XSETTLE on real nodes: what connections, scripts and forwarding add to the state machine's rules.

mod guards;
mod record_budget;

use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{
    ask, ask_value, connect, leader_of, metric, plain, receive, script, start, wait_until,
};
use weir_resp::Value;

const ONE_SHARD: &str = "--shards 1 --plain-port {plain-port}";

async fn create_queue(client: &mut Connection) {
    script(client, "XGROUP CREATE {j} g 0 MKSTREAM => OK\nXGROUP POLICY {j} g ACKWAIT 1h => OK").await;
}

fn receipts(reply: &Value) -> Vec<String> {
    let Value::Array(jobs) = reply else { panic!("no jobs: {}", show(reply)) };
    jobs.iter()
        .map(|job| if let Value::Array(map) = job { show(&map[3]) } else { panic!("{}", show(job)) })
        .collect()
}

/// Adds a job, takes it, and returns its receipt.
async fn new_job(client: &mut Connection) -> String {
    script(client, "XADD {j} * n 1 => ?-?").await;
    receipts(&ask_value(client, "XTAKE {j} g ann").await).remove(0)
}

#[tokio::test]
async fn a_blocking_take_behind_a_write_replies_once_and_still_blocks() {
    let cluster = start(1, ONE_SHARD).await;
    let mut producer = connect(&cluster, 0).await;
    for mut worker in [connect(&cluster, 0).await, plain(&cluster, 0).await] {
        create_queue(&mut producer).await;
        let mut receipt = new_job(&mut producer).await;
        for is_waiting in [true, false] {
            if is_waiting {
                ask(&mut producer, "XADD {j} * n 2").await;
            }
            let pipeline = format!(
                "XSETTLE {{j}} g DONE RECEIPTS 1 {receipt}\r\nXTAKE {{j}} g ann BLOCK 0\r\nECHO end\r\n"
            );
            worker.send_raw(pipeline.as_bytes()).await.unwrap();
            assert_eq!(receive(&mut worker).await, "[ok]");
            if !is_waiting {
                wait_until("the take blocks", async || {
                    metric(&cluster, 0, "weir_waiters", &[]).await == Some(1.0)
                })
                .await;
                ask(&mut producer, "XADD {j} * n 3").await;
            }
            receipt = receipts(&worker.receive().await.unwrap()).remove(0);
            assert_eq!(receive(&mut worker).await, "end");
        }
        script(&mut producer, "XPENDING {j} g => [1, ?-?, ?-?, [[ann, 1]]]\nDEL {j} => 1").await;
    }
}

#[tokio::test]
async fn a_failed_job_goes_to_the_newest_connection_of_a_blocked_worker() {
    let cluster = start(1, ONE_SHARD).await;
    let (mut failing, mut abandoned, mut healthy) =
        (connect(&cluster, 0).await, connect(&cluster, 0).await, connect(&cluster, 0).await);
    create_queue(&mut failing).await;
    let receipt = new_job(&mut failing).await;
    let take = words("XTAKE {j} g bob BLOCK 0 TOKEN t");
    abandoned.send(&take).await.unwrap();
    wait_until("the take blocks", async || metric(&cluster, 0, "weir_waiters", &[]).await == Some(1.0)).await;
    healthy.send(&take).await.unwrap();
    assert_eq!(receive(&mut abandoned).await, "nil");

    let pipeline = format!("XSETTLE {{j}} g FAIL RECEIPTS 1 {receipt}\r\nXTAKE {{j}} g ann BLOCK 1\r\n");
    failing.send_raw(pipeline.as_bytes()).await.unwrap();
    assert_eq!([receive(&mut failing).await, receive(&mut failing).await], ["[ok]", "nil"]);
    assert!(receive(&mut healthy).await.contains("attempt, 2"));
}

#[tokio::test]
async fn jobs_that_are_set_aside_wake_the_blocked_takes_that_know_their_task() {
    let cluster = start(1, ONE_SHARD).await;
    let mut client = connect(&cluster, 0).await;
    create_queue(&mut client).await;
    let (first, second) = (new_job(&mut client).await, new_job(&mut client).await);
    let mut workers = Vec::new();
    for (count, options) in (1..).zip(["TASKS 1 bill", "TASKS 2 bill mail", "SUSPECTS 0"]) {
        let mut worker = connect(&cluster, 0).await;
        worker.send(&words(&format!("XTAKE {{j}} g w{count} BLOCK 0 {options}"))).await.unwrap();
        wait_until("the take blocks", async || {
            metric(&cluster, 0, "weir_waiters", &[]).await == Some(f64::from(count))
        })
        .await;
        workers.push(worker);
    }
    let settle = format!("XSETTLE {{j}} g UNSTARTED TASK mail RECEIPTS 2 {first} {second} => [ok, ok]");
    script(&mut client, &settle).await;
    for worker in &mut workers[1..] {
        assert_eq!(receive(worker).await.matches("attempt, 1").count(), 1);
    }
    script(&mut client, "XPENDING {j} g => [2, ?-?, ?-?, [[w2, 1], [w3, 1]]]").await;
}

#[tokio::test]
async fn thousands_of_receipts_are_settled_in_parts_but_guarded_as_one() {
    let cluster = start(1, ONE_SHARD).await;
    let mut client = connect(&cluster, 0).await;
    create_queue(&mut client).await;
    client.send_raw("XADD {j} * n 1\r\n".repeat(1500).as_bytes()).await.unwrap();
    for _ in 0..1500 {
        receive(&mut client).await;
    }
    let all = receipts(&ask_value(&mut client, "XTAKE {j} g ann COUNT 2000").await).join(" ");
    let refused = ask(&mut client, &format!("XSETTLE {{j}} g GUARD DONE RECEIPTS 1501 {all} 1-1:1")).await;
    assert!(refused.contains("STALE"), "{refused}");
    for word in ["ok, ", "repeat, "] {
        let reply = ask(&mut client, &format!("XSETTLE {{j}} g DONE RECEIPTS 1501 {all} 1-1:1")).await;
        assert_eq!(reply, format!("[{}stale]", word.repeat(1500)));
    }
}

#[tokio::test]
async fn an_error_text_is_cut_between_characters_and_kept_on_a_full_node() {
    let cluster = start(1, ONE_SHARD).await;
    let mut client = connect(&cluster, 0).await;
    create_queue(&mut client).await;
    let mut receipt = new_job(&mut client).await;
    let expected = "€".repeat(341);
    for maxmemory in [0, 1] {
        script(&mut client, &format!("CONFIG SET maxmemory {maxmemory} => OK")).await;
        script(
            &mut client,
            &format!("XSETTLE {{j}} g FAIL ERROR {} RECEIPTS 1 {receipt} => [ok]", "€".repeat(500)),
        )
        .await;
        let retry = ask_value(&mut client, "XTAKE {j} g ann").await;
        assert!(show(&retry).ends_with(&format!("error, {expected}, fields, [n, 1]]]")), "{}", show(&retry));
        receipt = receipts(&retry).remove(0);
    }
}

#[tokio::test]
async fn failed_jobs_do_not_fill_a_follower_with_a_lower_limit() {
    let cluster = start(3, ONE_SHARD).await;
    let leader = leader_of(&cluster, "{j}").await;
    let mut follower = connect(&cluster, (leader + 1) % 3).await;
    script(&mut follower, "CONFIG SET maxmemory 2mb => OK").await;
    let mut client = connect(&cluster, leader).await;
    create_queue(&mut client).await;
    script(&mut client, "XGROUP POLICY {j} g BACKOFF 1h => OK").await;
    let error = format!("timeout{}", "x".repeat(1000));
    for _ in 0..200 {
        client.send_raw("XADD {j} * n 1\r\n".repeat(100).as_bytes()).await.unwrap();
        for _ in 0..100 {
            receive(&mut client).await;
        }
    }
    while let jobs @ Value::Array(_) = ask_value(&mut client, "XTAKE {j} g ann COUNT 100").await
        && let receipts @ [_, ..] = &receipts(&jobs)[..]
    {
        let (count, receipts) = (receipts.len(), receipts.join(" "));
        let reply =
            ask(&mut client, &format!("XSETTLE {{j}} g FAIL ERROR {error} RECEIPTS {count} {receipts}"))
                .await;
        assert!(reply.starts_with("[ok"), "{reply}");
    }
    // The leader holds what the follower will, and is never behind.
    let info = ask(&mut client, "INFO memory").await;
    let pinned = info.split("used_memory_pinned:").nth(1).unwrap();
    let pinned: u64 = pinned.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap();
    assert!((1 << 20..14 << 20).contains(&pinned), "{pinned}");
}

#[tokio::test]
async fn a_forwarding_node_recovers_takes_and_guards_after_a_failover() {
    // Long elections let a slow machine finish a failover within the time for which commands are held.
    let mut cluster =
        start(3, &format!("{ONE_SHARD} --election-timeout-ms-min 500 --election-timeout-ms-max 1000")).await;
    let leader = leader_of(&cluster, "{j}").await;
    let mut client = plain(&cluster, (leader + 1) % 3).await;
    create_queue(&mut client).await;
    let (progress, mut done) = tokio::sync::watch::channel(0);
    let mut workers = tokio::task::JoinSet::new();
    for _ in 0..12 {
        let (mut worker, progress) = (plain(&cluster, (leader + 1) % 3).await, progress.clone());
        workers.spawn(async move {
            for _ in 0..25 {
                let guard = format!("XSETTLE {{j}} g GUARD DONE RECEIPTS 1 {}", new_job(&mut worker).await);
                for expected in ["[[ok], ", "SETTLED"] {
                    let reply = exec(&mut worker, &[&guard, "INCR {j}:n"]).await;
                    assert!(reply.contains(expected), "{reply}");
                }
                progress.send_modify(|done| *done += 1);
            }
        });
    }
    drop(progress);
    done.wait_for(|done| *done >= 100).await.unwrap();
    cluster.kill(leader).await.unwrap();
    workers.join_all().await;
    script(&mut client, "GET {j}:n => 300\nXPENDING {j} g - + 1 => []").await;
}

/// Runs a transaction, and returns the reply to EXEC.
async fn exec(client: &mut Connection, commands: &[&str]) -> String {
    for command in ["MULTI"].iter().chain(commands) {
        client.send(&words(command)).await.unwrap();
        receive(client).await;
    }
    ask(client, "EXEC").await
}

#[tokio::test]
async fn a_blocked_take_without_suspects_leaves_them_to_others_and_wakes_for_a_retry() {
    let cluster = start(1, ONE_SHARD).await;
    let mut client = connect(&cluster, 0).await;
    let (mut busy, mut idle) = (connect(&cluster, 0).await, plain(&cluster, 0).await);
    let is_blocked = async |count: f64| metric(&cluster, 0, "weir_waiters", &[]).await == Some(count);
    for option in ["BACKOFF 0", "PRIORITYFIELD p"] {
        create_queue(&mut client).await;
        assert_eq!(ask(&mut client, &format!("XGROUP POLICY {{j}} g {option}")).await, "OK");
        new_job(&mut client).await;
        new_job(&mut client).await;
        busy.send(&words("XTAKE {j} g busy COUNT 9 BLOCK 0 SUSPECTS 0")).await.unwrap();
        wait_until("the first take blocks", async || is_blocked(1.0).await).await;
        idle.send(&words("XTAKE {j} g idle COUNT 9 BLOCK 0 SUSPECTS 1")).await.unwrap();
        wait_until("the second take blocks", async || is_blocked(2.0).await).await;

        script(&mut client, "XGROUP DELCONSUMER {j} g ann => 2").await;
        let job = receive(&mut idle).await;
        assert!(job.ends_with("suspect, 1]]") && job.matches("receipt").count() == 1, "{job}");
        let receipt = job.split(", ").nth(3).unwrap();
        ask(&mut client, &format!("XSETTLE {{j}} g FAIL DELAY 20 RECEIPTS 1 {receipt}")).await;
        let job = receive(&mut busy).await;
        assert!(job.ends_with("suspect, 0]]") && job.matches("receipt").count() == 1, "{job}");
        script(&mut client, "DEL {j} => 1").await;
    }
}
