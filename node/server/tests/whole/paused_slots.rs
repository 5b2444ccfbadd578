//! Commands on the cluster port while a migration pauses their slots.

use crate::connection::{Client, Server};
use std::time::Duration;
use weir_env::time::{Instant, sleep, timeout};
use weir_shard::GateControl;
use weir_stream::key_slot;
use weir_stream::transfer::SlotSet;

/// Runs until it is killed. Spaces would separate arguments.
const ENDLESS_SCRIPT: &str = "EVAL repeat\tuntil(false) 1 k";

/// The longest that a command waits for a pause.
fn wait_max() -> Duration {
    weir_config::Config::default().hold_max() + weir_migration::PAUSE_MAX
}

async fn start() -> (Server, Client) {
    let server = Server::start_with(&[("shards", "2"), ("busy-reply-threshold", "60000")]).await;
    let mut client = server.connect().await;
    assert_eq!(client.ask("SET k 1").await, "OK");
    (server, client)
}

fn gate(server: &Server) -> GateControl {
    server.shard_of(key_slot(b"k")).gate(SlotSet::all())
}

async fn until(is_reached: impl Fn() -> bool) {
    let reached = async {
        while !is_reached() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(Duration::from_secs(20), reached).await.expect("reached in time");
}

async fn kill_script(server: &Server, owner: &mut Client) {
    let mut operator = server.connect().await;
    let killed = async {
        while operator.ask("SCRIPT KILL").await != "OK" {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(Duration::from_secs(20), killed).await.expect("the script runs");
    let reply = owner.answer().await;
    assert!(reply.starts_with("-ERR Script killed"), "{reply}");
}

#[tokio::test]
async fn a_command_waits_for_one_pause_even_if_the_next_follows_at_once() {
    let (server, mut client) = start().await;
    let gate = gate(&server);
    gate.close();
    for expected in ["2", "3"] {
        client.send("INCR k").await;
        until(|| server.node().held.commands() == 1).await;
        assert!(client.is_kept_waiting().await);
        gate.open();
        gate.close();
        assert_eq!(client.answer().await, expected);
    }
}

#[tokio::test]
async fn a_pause_gets_its_own_time_before_a_command_is_refused() {
    let (server, mut client) = start().await;
    let gate = gate(&server);
    gate.close();
    let sent = Instant::now();
    assert!(client.ask("INCR k").await.starts_with("-CLUSTERDOWN"));
    assert!(sent.elapsed() >= wait_max());
    gate.open();
    assert_eq!(client.ask("GET k").await, "1");
}

#[tokio::test]
async fn time_behind_a_slow_script_does_not_count_as_waiting_for_the_pause() {
    let (server, mut client) = start().await;
    let gate = gate(&server);
    client.send(ENDLESS_SCRIPT).await;
    until(|| !gate.is_drained()).await;
    gate.close();
    client.send("EVAL return(2) 1 k").await;
    sleep(wait_max() + Duration::from_millis(300)).await;
    kill_script(&server, &mut client).await;
    assert!(client.is_kept_waiting().await);
    gate.open();
    assert_eq!(client.answer().await, "2");
}

#[tokio::test]
async fn slots_do_not_move_under_a_script_that_started_before_their_migration() {
    let (server, mut client) = start().await;
    let slot = key_slot(b"k");
    let source = server.shard_of(slot);
    let probe = gate(&server);
    client.send(&format!("{ENDLESS_SCRIPT}\nINCR k")).await;
    until(|| !probe.is_drained()).await;
    drop(probe);

    let mut other = server.connect().await;
    let plan = other.ask(&format!("WEIR MOVESLOTS {} {}", slot.0, 1 - source.id().0)).await;
    assert!(!plan.starts_with('-'), "{plan}");
    until(|| source.machine(|machine| machine.offered().is_some() || !machine.owns(slot))).await;
    sleep(Duration::from_millis(500)).await;
    assert!(source.machine(|machine| machine.owns(slot)), "the slot moved while the script ran");
    assert_eq!(other.ask("GET k").await, "1");

    kill_script(&server, &mut client).await;
    assert_eq!(client.answer().await, "2");
    until(|| server.shard_of(slot).id() != source.id()).await;
    assert_eq!(client.ask("GET k").await, "2");
}
