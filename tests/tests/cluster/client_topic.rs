//! A topic whose members come, leave and die.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_client::{Client, Error, Topic, TopicConsumer};
use weir_harness::testing::{start, wait_until};

const PARTITIONS: u32 = 8;
const KEYS: usize = 40;
const LEASE: Duration = Duration::from_secs(2);
/// Not over while a busy machine lets the test stand still: then a move would not be a planned one.
const LONG: Duration = Duration::from_secs(15);

/// What was handled, by key, in the order in which handlers ended; and what is being handled.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<BTreeMap<String, Vec<usize>>>>, Arc<Mutex<Busy>>);

#[derive(Default)]
struct Busy {
    keys: BTreeSet<String>,
    /// Keys that a second handler began with meanwhile.
    overlaps: Vec<String>,
}

impl Handled {
    fn count(&self) -> usize {
        self.0.lock().expect("unbroken").values().map(Vec::len).sum()
    }

    fn begin(&self, key: &str) {
        let mut busy = self.1.lock().expect("unbroken");
        if !busy.keys.insert(key.to_owned()) {
            busy.overlaps.push(key.to_owned());
        }
    }

    fn end(&self, key: String, n: usize) {
        self.1.lock().expect("unbroken").keys.remove(&key);
        self.0.lock().expect("unbroken").entry(key).or_default().push(n);
    }
}

async fn join(topic: &Topic, name: &str, lease: Duration, handled: &Handled) -> TopicConsumer {
    let handled = handled.clone();
    let consumer = topic.consumer("g", name).lease(lease).run(move |delivery| {
        let handled = handled.clone();
        async move {
            let key = delivery.entry.get_str("key").expect("a key").to_owned();
            let n = delivery.entry.get_str("n").expect("a number").parse().expect("a number");
            handled.begin(&key);
            sleep(Duration::from_millis(2)).await;
            handled.end(key, n);
            Ok::<(), String>(())
        }
    });
    consumer.await.expect("joined")
}

mod system {
    use super::*;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn partitions_follow_their_members_and_no_entry_is_handled_twice_or_out_of_order_on_a_planned_move()
    {
        let cluster = start(3, "").await;
        let client = Client::connect(cluster.addresses()).await.expect("connected");
        let topic = client.topic("t", PARTITIONS).await.expect("a topic");
        let other = client.topic("t", PARTITIONS + 1).await;
        assert!(matches!(other, Err(Error::Invalid(_))), "{other:?}");
        let handled = Handled::default();
        let producing = tokio::spawn({
            let producer = topic.producer();
            async move {
                let mut sent = Vec::new();
                for n in 0..2000 {
                    let key = format!("key-{}", n % KEYS);
                    let entry = [("key", key.clone()), ("n", n.to_string())];
                    sent.push(producer.send(&key, entry).await.expect("sent"));
                    if n % 10 == 0 {
                        // Keeps entries coming while the partitions move.
                        sleep(Duration::from_millis(80)).await;
                    }
                }
                for appended in sent {
                    appended.await.expect("appended");
                }
            }
        });
        let one = join(&topic, "one", LONG, &handled).await;
        wait_until("the only member has all", async || one.owned().len() == PARTITIONS as usize).await;
        let two = join(&topic, "two", LONG, &handled).await;
        wait_until("two share", async || one.owned().len() == 4 && two.owned().len() == 4).await;
        let three = join(&topic, "three", LONG, &handled).await;
        let all = [&one, &two, &three];
        let owned = || {
            let mut owned: Vec<u32> = all.iter().flat_map(|member| member.owned()).collect();
            owned.sort_unstable();
            owned
        };
        let evenly = || all.iter().all(|member| (2..=3).contains(&member.owned().len()));
        wait_until("three share", async || evenly() && owned() == (0..PARTITIONS).collect::<Vec<_>>()).await;
        two.stop().await.expect("left");
        wait_until("two share again", async || one.owned().len() == 4 && three.owned().len() == 4).await;
        producing.await.expect("all appended");
        wait_until("all is handled", async || handled.count() >= 2000).await;
        let mut acknowledged = 0;
        for member in [one, three] {
            acknowledged += member.stop().await.expect("left").acknowledged;
        }
        assert!(acknowledged <= 2000);
        let overlaps = handled.1.lock().expect("unbroken").overlaps.clone();
        assert!(overlaps.is_empty(), "two handlers at once: {overlaps:?}");
        let handled = handled.0.lock().expect("unbroken");
        assert_eq!(handled.len(), KEYS);
        for (key, numbers) in handled.iter() {
            let first: usize = key.trim_start_matches("key-").parse().expect("a number");
            let wanted: Vec<usize> = (first..2000).step_by(KEYS).collect();
            assert_eq!(*numbers, wanted, "{key}");
        }
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_partitions_of_a_dead_member_move_after_its_lease() {
        let cluster = start(3, "").await;
        let client = Client::connect(cluster.addresses()).await.expect("connected");
        let topic = client.topic("t", PARTITIONS).await.expect("a topic");
        let handled = Handled::default();
        // Its runtime ends with everything on it, as a killed process would.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let addresses = cluster.addresses();
        let begun = Arc::new(Mutex::new(0));
        let noted = begun.clone();
        let dying = runtime.spawn(async move {
            let client = Client::connect(addresses).await.expect("connected");
            let topic = client.topic("t", PARTITIONS).await.expect("a topic");
            let consumer = topic.consumer("g", "dying").lease(LEASE).run(move |_| {
                *noted.lock().expect("unbroken") += 1;
                std::future::pending::<Result<(), String>>()
            });
            consumer.await.expect("joined")
        });
        let dying = dying.await.expect("joined");
        wait_until("the only member has all", async || dying.owned().len() == PARTITIONS as usize).await;
        let living = join(&topic, "living", LEASE, &handled).await;
        wait_until("two share", async || living.owned().len() == 4 && dying.owned().len() == 4).await;
        let producer = topic.producer();
        for n in 0..80 {
            let key = format!("key-{n}");
            producer.append(&key, [("key", key.clone()), ("n", n.to_string())]).await.expect("appended");
        }
        wait_until("it holds some", async || *begun.lock().expect("unbroken") > 0).await;
        runtime.shutdown_background();
        let died = Instant::now();
        wait_until("the living one has all", async || living.owned().len() == PARTITIONS as usize).await;
        assert!(died.elapsed() >= LEASE / 2, "{:?}", died.elapsed());
        // With what the dead one held.
        wait_until("all is handled", async || handled.0.lock().expect("unbroken").len() == 80).await;
        living.stop().await.expect("left");
    }
}
