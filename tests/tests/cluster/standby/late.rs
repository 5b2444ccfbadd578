//! A link that holds single directions of its connections and releases them in parts, while clusters pause.

use super::*;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;
use weir_harness::connection::Connection;

/// A counter in two keys of one slot, which each write changes together.
struct Counter {
    /// The wall clock at which each value was acknowledged.
    acknowledged_ms: Vec<u64>,
    /// The last value that the standby has shown.
    shown: usize,
}

impl Counter {
    async fn increment(&mut self, primary: &mut Connection) {
        let value = self.acknowledged_ms.len() + 1;
        assert_eq!(ask(primary, &format!("MSET {{k}}a {value} {{k}}b {value}")).await, "OK");
        self.acknowledged_ms.push(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64);
    }

    /// The standby shows whole writes, never goes back, and has all writes from before the time that it reports.
    async fn check(&mut self, standby: &mut Connection) {
        let status: Json = serde_json::from_str(&ask(standby, "WEIR STANDBY STATUS").await).unwrap();
        let arrived_ms = status["arrived_ms"].as_u64().unwrap_or(0);
        let arrived = self.acknowledged_ms.partition_point(|&ms| ms < arrived_ms);
        let reply = ask(standby, "MGET {k}a {k}b").await.replace("nil", "0");
        let [a, b]: [usize; 2] = serde_json::from_str(&reply).expect(&reply);
        assert_eq!(a, b);
        assert!(
            a >= self.shown.max(arrived),
            "{a} after {}, although {arrived} has arrived: {status}",
            self.shown
        );
        self.shown = a;
    }
}

/// Holds random directions, pauses `paused`, and releases the held bytes in parts.
async fn hold_and_release(gates: &Gates, paused: &mut Cluster, rng: &mut StdRng) {
    let to = rng.random_range(0..2);
    gates.hold(move |direction| direction.to == to);
    gates.hold_randomly(0.3, rng);
    sleep(Duration::from_millis(rng.random_range(50..300))).await;
    let oldest = gates.backlog(|_| true);
    paused.pause(0).unwrap();
    sleep(Duration::from_millis(rng.random_range(50..400))).await;
    paused.resume(0).unwrap();
    oldest.release_randomly(Duration::from_millis(200), rng).await;
    gates.backlog(|_| true).release_randomly(Duration::from_millis(200), rng).await;
    gates.open();
}

#[tokio::test]
async fn late_messages_on_the_link_neither_mislead_the_standby_nor_lose_a_write_in_a_switchover() {
    let seed = std::env::var("WEIR_LINK_SEED").map_or_else(|_| rand::random(), |text| text.parse().unwrap());
    println!("WEIR_LINK_SEED={seed} repeats the faults");
    let mut rng = StdRng::seed_from_u64(seed);
    let (Pair { mut east, mut west }, link) = Pair::behind_a_link("").await;
    let (mut primary, mut standby) = (plain(&east, 0).await, plain(&west, 0).await);
    let mut counter = Counter { acknowledged_ms: Vec::new(), shown: 0 };

    let is_done = AtomicBool::new(false);
    let faults = async {
        for round in 0..4 {
            hold_and_release(&link.gates, if round % 2 == 0 { &mut east } else { &mut west }, &mut rng).await;
        }
        is_done.store(true, Relaxed);
    };
    let clients = async {
        while !is_done.load(Relaxed) {
            counter.increment(&mut primary).await;
            counter.check(&mut standby).await;
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::join!(faults, clients);

    // The switchover starts while the last write is held, and goes on in random parts.
    link.gates.hold(|_| true);
    counter.increment(&mut primary).await;
    let last = counter.acknowledged_ms.len();
    counter.check(&mut standby).await;
    assert!(counter.shown < last, "the link did not hold the last write");
    let promote = async {
        let is_promoted = async || west.weir(0, "standby promote").await.unwrap().success();
        wait_until("the standby is promoted", is_promoted).await;
    };
    let trickle = async {
        loop {
            link.gates.backlog(|_| true).release_randomly(Duration::from_millis(30), &mut rng).await;
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = promote => {}
        () = trickle => {}
    }
    assert_read_only(&east, "SET k v").await;
    script(&mut plain(&west, 0).await, &format!("INCR {{k}}a => {}", last + 1)).await;
    link.gates.open();
    script_eventually(&mut plain(&east, 0).await, &format!("GET {{k}}a => {}", last + 1)).await;
}
