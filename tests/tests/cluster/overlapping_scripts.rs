//! Scripts that arrive at the leader's plain port while earlier ones of their connection are in flight.

#![cfg(target_os = "linux")]

use std::cell::Cell;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use weir_harness::connection::{Connection, show};
use weir_harness::slow::Conditions;
use weir_harness::testing::{
    PLAIN, TestCluster, ask, ask_until, key_led_by, leader_of, metric, plain, prepare, wait_until,
};
use weir_resp::encode_command;

const PATIENCE: Duration = Duration::from_secs(60);
/// Outlasts the few steps that a test takes while a commit is stalled.
const STALL_MS: u64 = 4000;
const PREFERRED: usize = 0;
const INCR: &str = "return redis.call('INCR', KEYS[1])";
const COSTLY_INCR: &str = "for i = 1, 30000 do end return redis.call('INCR', KEYS[1])";

/// Starts three nodes with one shard, which [`PREFERRED`] leads.
async fn start_cluster(arguments: &str) -> (TestCluster, Conditions) {
    let mut cluster = prepare(3, &format!("{PLAIN} --shards 1 --write-timeout-ms 60000 {arguments}"));
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    key_led_by(&cluster, PREFERRED).await;
    (cluster, conditions)
}

async fn send_increment(c: &mut Connection) {
    send_script(c, COSTLY_INCR).await;
}

async fn send_script(c: &mut Connection, source: &str) {
    let mut bytes = Vec::new();
    encode_command(["EVAL", source, "1", "n"], &mut bytes);
    c.send_raw(&bytes).await.unwrap();
}

async fn receive(c: &mut Connection) -> String {
    show(&timeout(PATIENCE, c.receive()).await.expect("in time").expect("a reply"))
}

#[tokio::test]
async fn a_costly_script_runs_while_the_previous_one_waits_for_its_commit() {
    const WARM_UP: usize = 200;
    let (cluster, conditions) = start_cluster("").await;
    let mut c = plain(&cluster, PREFERRED).await;
    for n in 1..=WARM_UP {
        send_increment(&mut c).await;
        assert_eq!(receive(&mut c).await, n.to_string());
    }
    conditions.set_sync_ms(STALL_MS);
    let executed = async || metric(&cluster, PREFERRED, "weir_script_write_executions_total", &["0"]).await;
    for _ in 0..2 {
        let before = executed().await;
        // The estimate still comes from the warm-up. A longer script would run alone if the machine paused during it.
        send_script(&mut c, INCR).await;
        wait_until("the script has run", async || executed().await > before).await;
    }
    let early = timeout(Duration::from_millis(20), c.receive()).await;
    assert!(early.is_err(), "the second script waited for the reply to the first");
    conditions.set_sync_ms(0);
    assert_eq!([receive(&mut c).await, receive(&mut c).await], [1, 2].map(|n| (WARM_UP + n).to_string()));
}

#[tokio::test]
async fn scripts_run_once_and_in_order_while_their_node_hands_over_leadership() {
    const IN_FLIGHT: usize = 8;
    const AFTER_HANDOVER: usize = 20;
    let (mut cluster, conditions) = start_cluster("").await;
    cluster.terminate(PREFERRED).await.unwrap();
    wait_until("another node leads", async || leader_of(&cluster, "n").await != PREFERRED).await;
    let mut c = plain(&cluster, leader_of(&cluster, "n").await).await;
    ask_until(&mut c, "SET n 0", |reply| reply == "OK").await;
    conditions.set_sync_ms(10);
    let has_handed_over = Cell::new(false);
    let restart = async {
        cluster.start_node(PREFERRED).await.unwrap();
        key_led_by(&cluster, PREFERRED).await;
        has_handed_over.set(true);
    };
    let increments = async {
        let (mut sent, mut after) = (0, 0);
        while after < AFTER_HANDOVER {
            send_increment(&mut c).await;
            sleep(Duration::from_millis(2)).await;
            sent += 1;
            if sent > IN_FLIGHT {
                assert_eq!(receive(&mut c).await, (sent - IN_FLIGHT).to_string());
            }
            after += usize::from(has_handed_over.get());
        }
    };
    tokio::join!(restart, increments);
}

#[tokio::test]
async fn a_script_waits_for_a_long_one_of_its_own_connection_instead_of_getting_busy() {
    let (cluster, _conditions) = start_cluster("").await;
    let (mut c, mut other) = (plain(&cluster, PREFERRED).await, plain(&cluster, PREFERRED).await);
    assert_eq!(ask(&mut other, "CONFIG SET busy-reply-threshold 10").await, "OK");
    send_script(&mut c, "while true do end").await;
    // A probe that arrives before the threshold waits for the script, so each has its own connection.
    let is_busy = async || {
        let mut probe = plain(&cluster, PREFERRED).await;
        send_script(&mut probe, "return").await;
        timeout(Duration::from_millis(100), receive(&mut probe))
            .await
            .is_ok_and(|reply| reply.contains("BUSY"))
    };
    wait_until("other clients get BUSY", is_busy).await;
    send_increment(&mut c).await;
    sleep(Duration::from_millis(50)).await;
    ask(&mut other, "SCRIPT KILL").await;
    assert!(receive(&mut c).await.contains("ERR Script"));
    assert_eq!(receive(&mut c).await, "1");
}

#[tokio::test]
async fn scripts_that_have_joined_do_not_run_once_their_connection_is_closed() {
    // A busy machine looks like a slow link, on which the scripts would not wait for the first commit.
    let (cluster, conditions) = start_cluster("--batches-in-flight-max 1").await;
    let (mut c, mut other) = (plain(&cluster, PREFERRED).await, plain(&cluster, PREFERRED).await);
    assert_eq!(ask(&mut c, "SET n 0").await, "OK");
    let id = ask(&mut c, "CLIENT ID").await;
    conditions.set_sync_ms(STALL_MS);
    send_script(&mut c, INCR).await;
    let executed = async || metric(&cluster, PREFERRED, "weir_script_write_executions_total", &["0"]).await;
    wait_until("the first script has run", async || executed().await > Some(0.0)).await;
    for _ in 0..5 {
        send_script(&mut c, INCR).await;
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(ask(&mut other, &format!("CLIENT KILL ID {id}")).await, "1");
    conditions.set_sync_ms(0);
    send_script(&mut other, INCR).await;
    assert_eq!(receive(&mut other).await, "2");
}
