//! The client's worker against three processes: failures of handlers, of workers and of nodes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_client::{Client, Delivery, EntryId, GroupStart, Observer, Options, WorkDone};
use weir_harness::testing::{PATIENCE, TestCluster, key_led_by, start, start_with_defaults, wait_until};

async fn connect(cluster: &TestCluster) -> Client {
    Client::connect(cluster.addresses()).await.expect("connected")
}

async fn add(client: &Client, key: &str, numbers: std::ops::Range<usize>) {
    let producer = client.producer(key).open().await.expect("a producer");
    let mut sent = Vec::new();
    for n in numbers {
        let entry = [("n", n.to_string()), ("kind", "test".to_owned())];
        sent.push(producer.send(entry).await.expect("sent"));
    }
    for appended in sent {
        appended.await.expect("appended");
    }
}

/// How often each number was handled.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<BTreeMap<usize, usize>>>);

impl Seen {
    fn note(&self, delivery: &Delivery) {
        let n = delivery.entry.get_str("n").expect("a number").parse().expect("a number");
        *self.0.lock().expect("unbroken").entry(n).or_default() += 1;
    }

    fn count(&self) -> usize {
        self.0.lock().expect("unbroken").len()
    }
}

/// What a client tells about itself.
#[derive(Default)]
struct Told {
    /// Whether a connection was made (or lost), and where to.
    connections: Vec<(bool, String)>,
    /// How long handlers ran, and what they failed with.
    handled: Vec<(Duration, Option<String>)>,
    acknowledged: usize,
    dead_lettered: usize,
}

#[derive(Clone, Default)]
struct Ear(Arc<Mutex<Told>>);

impl Ear {
    /// A client that tells this ear.
    async fn connect(&self, cluster: &TestCluster) -> Client {
        let options = Options::default().observer(self.clone());
        Client::connect_with(cluster.addresses(), options).await.expect("connected")
    }

    fn told(&self) -> MutexGuard<'_, Told> {
        self.0.lock().expect("unbroken")
    }
}

impl Observer for Ear {
    fn connected(&self, addr: &str) {
        self.told().connections.push((true, addr.to_owned()));
    }

    fn disconnected(&self, addr: &str, _: &str) {
        self.told().connections.push((false, addr.to_owned()));
    }

    fn handled(&self, _: &[u8], _: EntryId, took: Duration, failure: Option<&str>) {
        self.told().handled.push((took, failure.map(str::to_owned)));
    }

    fn acknowledged(&self, _: &[u8], entries: usize) {
        self.told().acknowledged += entries;
    }

    fn dead_lettered(&self, _: &[u8], _: EntryId, _: &str) {
        self.told().dead_lettered += 1;
    }
}

async fn pending(client: &Client, key: &str) -> u64 {
    client.xpending(key, "g").await.expect("a group").count
}

#[tokio::test]
async fn a_restarted_worker_goes_on_at_once_with_what_it_had() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..10).await;
    let lease = Duration::from_secs(600);
    let hangs = |_: Delivery| std::future::pending::<Result<(), String>>();
    let first = client.worker("s", "g", "one").concurrency(4).lease(lease).run(hangs).await.expect("at work");
    wait_until("four are in hand", async || pending(&client, "s").await == 4).await;
    first.abort().await.expect("aborted");
    let order = Arc::new(Mutex::new(Vec::new()));
    let noted = order.clone();
    let second = client.worker("s", "g", "one").lease(lease).run(move |delivery| {
        let n = delivery.entry.get_str("n").expect("a number").to_owned();
        noted.lock().expect("unbroken").push((n, delivery.deliveries));
        std::future::ready(Ok::<(), String>(()))
    });
    let second = second.await.expect("at work");
    wait_until("all is done", async || order.lock().expect("unbroken").len() == 10).await;
    let done = second.stop().await.expect("stopped");
    assert_eq!((done.acknowledged, done.claimed), (10, 4));
    let wanted: Vec<_> = (0..10).map(|n| (n.to_string(), if n < 4 { 2 } else { 1 })).collect();
    assert_eq!(*order.lock().expect("unbroken"), wanted);
}

#[tokio::test]
async fn all_that_a_dead_consumer_held_is_taken_over_without_pauses() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..200).await;
    client.xgroup_create("s", "g", GroupStart::First).await.expect("a group");
    let held = client.xreadgroup("g", "dead").new_of("s").await.expect("entries").into_only();
    assert_eq!(held.len(), 200);
    let seen = Seen::default();
    let noted = seen.clone();
    let worker = client.worker("s", "g", "one").lease(Duration::from_secs(1)).run(move |delivery| {
        noted.note(&delivery);
        std::future::ready(Ok::<(), String>(()))
    });
    let worker = worker.await.expect("at work");
    wait_until("all is done", async || pending(&client, "s").await == 0).await;
    let done = worker.stop().await.expect("stopped");
    assert_eq!((done.claimed, done.acknowledged, seen.count()), (200, 200, 200));
}

#[tokio::test]
async fn a_group_that_starts_with_new_entries_replays_nothing_after_a_restart() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    let seen = Seen::default();
    let at_work = async || {
        let noted = seen.clone();
        let worker = client.worker("s", "g", "one").start(GroupStart::New).run(move |delivery| {
            noted.note(&delivery);
            std::future::ready(Ok::<(), String>(()))
        });
        worker.await.expect("at work")
    };
    add(&client, "s", 0..10).await;
    let first = at_work().await;
    add(&client, "s", 10..20).await;
    wait_until("the first life has done its part", async || seen.count() == 10).await;
    first.stop().await.expect("stopped");
    add(&client, "s", 20..30).await;
    let second = at_work().await;
    wait_until("the second life has done the rest", async || seen.count() == 20).await;
    second.stop().await.expect("stopped");
    let wanted: BTreeMap<usize, usize> = (10..30).map(|n| (n, 1)).collect();
    assert_eq!(*seen.0.lock().expect("unbroken"), wanted);
}

#[tokio::test]
async fn errors_panics_and_timeouts_are_retried_and_end_in_the_dead_letters() {
    let cluster = start(3, "").await;
    let ear = Ear::default();
    let client = ear.connect(&cluster).await;
    add(&client, "s", 0..20).await;
    let tries = Seen::default();
    let noted = tries.clone();
    let worker = client
        .worker("s", "g", "one")
        .concurrency(4)
        .handler_timeout(Duration::from_millis(200))
        .deliveries_max(3)
        .retry(Duration::from_millis(20), Duration::from_millis(50))
        .run(move |delivery| {
            noted.note(&delivery);
            async move {
                match delivery.entry.get_str("n") {
                    Some("3") => Err("three is bad".to_owned()),
                    Some("5") => panic!("five is worse"),
                    Some("7") => std::future::pending().await,
                    // Good at the second try.
                    Some("9") if delivery.deliveries == 1 => Err("not yet".to_owned()),
                    _ => Ok(()),
                }
            }
        })
        .await
        .expect("at work");
    let dead = "{s}:dead";
    wait_until("three are dead", async || client.xlen(dead).await == Ok(3)).await;
    wait_until("nothing is pending", async || pending(&client, "s").await == 0).await;
    let done = worker.stop().await.expect("stopped");
    assert_eq!((done.acknowledged, done.failures, done.dead_lettered), (17, 10, 3));
    let mut letters = client.xrange(dead, EntryId::MIN, EntryId::MAX).await.expect("read");
    letters.sort_by_key(|letter| letter.get_str("n").map(str::to_owned));
    let reasons: Vec<_> = letters
        .iter()
        .map(|l| (l.get_str("n"), l.get_str("dead-deliveries"), l.get_str("dead-reason")))
        .collect();
    assert_eq!(
        reasons,
        [
            (Some("3"), Some("3"), Some("three is bad")),
            (Some("5"), Some("3"), Some("panicked: five is worse")),
            (Some("7"), Some("3"), Some("not done within 200ms")),
        ]
    );
    let entries = client.xrange("s", EntryId::MIN, EntryId::MAX).await.expect("read");
    for letter in &letters {
        let entry = entries.iter().find(|entry| entry.get("n") == letter.get("n")).expect("its entry");
        assert!(letter.fields.starts_with(&entry.fields), "{letter:?} of {entry:?}");
        let from = ["dead-stream", "dead-group", "dead-id"].map(|field| letter.get_str(field));
        assert_eq!(from, [Some("s"), Some("g"), Some(entry.id.to_string().as_str())]);
    }
    let tries = tries.0.lock().expect("unbroken");
    assert_eq!((tries[&3], tries[&5], tries[&7], tries[&9], tries[&1]), (3, 3, 3, 2, 1));
    let told = ear.told();
    let failed = told.handled.iter().filter(|(_, failure)| failure.is_some()).count();
    assert_eq!((told.handled.len(), failed, told.acknowledged, told.dead_lettered), (27, 10, 17, 3));
    let late = told.handled.iter().filter(|(_, why)| why.as_deref() == Some("not done within 200ms"));
    let late: Vec<Duration> = late.map(|(took, _)| *took).collect();
    assert!(late.len() == 3 && late.iter().all(|took| *took >= Duration::from_millis(200)), "{late:?}");
}

#[tokio::test]
async fn pauses_between_tries_grow() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..1).await;
    let tries = Arc::new(Mutex::new(Vec::new()));
    let noted = tries.clone();
    let worker = client
        .worker("s", "g", "one")
        .deliveries_max(5)
        .retry(Duration::from_millis(100), Duration::from_secs(10))
        .run(move |_| {
            noted.lock().expect("unbroken").push(Instant::now());
            async { Err("never") }
        })
        .await
        .expect("at work");
    wait_until("it is dead", async || client.xlen("{s}:dead").await == Ok(1)).await;
    worker.stop().await.expect("stopped");
    let tries = tries.lock().expect("unbroken");
    let pauses: Vec<u128> = tries.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
    // A random part of up to a half is left out of each.
    let least = [50, 100, 200, 400];
    assert_eq!(pauses.len(), least.len());
    assert!(pauses.iter().zip(least).all(|(pause, least)| *pause >= least), "{pauses:?}");
}

#[tokio::test]
async fn what_cannot_go_to_the_dead_letters_stays_pending() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..1).await;
    assert_eq!(client.set("{s}:dead", "no stream").await, Ok(true));
    let worker = client.worker("s", "g", "one").deliveries_max(1).run(|_| async { Err("never") });
    let mut worker = worker.await.expect("at work");
    let end = timeout(PATIENCE, worker.ended()).await.expect("it ends by itself");
    let error = end.expect_err("a reason");
    assert_eq!(error.server().map(|refusal| refusal.code()), Some("WRONGTYPE"), "{error}");
    assert_eq!(pending(&client, "s").await, 1);
}

#[tokio::test]
async fn an_entry_whose_worker_died_after_writing_the_letter_gets_no_second_one() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..1).await;
    let fails = |_: Delivery| async { Err::<(), _>("never") };
    let first = client.worker("s", "g", "one").deliveries_max(1).run(fails).await.expect("at work");
    wait_until("it is dead", async || client.xlen("{s}:dead").await == Ok(1)).await;
    assert_eq!(first.stop().await.expect("stopped").dead_lettered, 1);
    // As if the acknowledgement had not come to pass.
    let id = client.xrange("s", EntryId::MIN, EntryId::MAX).await.expect("read")[0].id;
    let hour = Duration::from_secs(3600);
    let claim = client.xclaim("s", "g", "crashed", Duration::ZERO, [id]).idle(hour).retry_count(1).force();
    assert_eq!(claim.await.expect("claimed").len(), 1);
    let second = client.worker("s", "g", "two").deliveries_max(1).run(fails).await.expect("at work");
    wait_until("nothing is pending", async || pending(&client, "s").await == 0).await;
    let done = second.stop().await.expect("stopped");
    assert_eq!((done.dead_lettered, client.xlen("{s}:dead").await), (1, Ok(1)));
}

#[tokio::test]
async fn what_somebody_gave_up_for_good_goes_to_the_dead_letters_untried() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..1).await;
    client.xgroup_create("s", "g", GroupStart::First).await.expect("a group");
    let entries = client.xreadgroup("g", "other").new_of("s").await.expect("an entry").into_only();
    let id = entries[0].id;
    assert_eq!(client.xnack("s", "g", weir_client::Nack::Fatal, [id]).await, Ok(1));
    let tried = Arc::new(AtomicUsize::new(0));
    let counted = tried.clone();
    let worker = client.worker("s", "g", "one").lease(Duration::from_secs(1)).run(move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { Ok::<(), String>(()) }
    });
    let worker = worker.await.expect("at work");
    wait_until("it is dead", async || client.xlen("{s}:dead").await == Ok(1)).await;
    wait_until("nothing is pending", async || pending(&client, "s").await == 0).await;
    let done = worker.stop().await.expect("stopped");
    assert_eq!((done.dead_lettered, tried.load(Ordering::SeqCst)), (1, 0));
}

#[tokio::test]
async fn dead_letters_are_bounded() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..200).await;
    let tried = Arc::new(AtomicUsize::new(0));
    let counted = tried.clone();
    let worker = client
        .worker("s", "g", "one")
        .concurrency(16)
        .deliveries_max(1)
        .dead_letters_max(60)
        .run(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
            async { Err("never") }
        })
        .await
        .expect("at work");
    wait_until("all are tried", async || tried.load(Ordering::SeqCst) == 200).await;
    let done = worker.stop().await.expect("stopped");
    assert_eq!((done.dead_lettered, pending(&client, "s").await), (200, 0));
    let kept = client.xlen("{s}:dead").await.expect("a length");
    assert!((60..190).contains(&kept), "{kept} letters");
}

#[tokio::test]
async fn names_that_never_return_are_forgotten_once_they_hold_nothing() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..1).await;
    client.xgroup_create("s", "g", GroupStart::First).await.expect("a group");
    let holder = client.xreadgroup("g", "holder").new_of("s").count(1).await.expect("an entry");
    assert_eq!(holder.into_only().len(), 1);
    for n in 0..20 {
        client.xgroup_createconsumer("s", "g", format!("gone-{n}")).await.expect("a consumer");
    }
    let lease = Duration::from_millis(300);
    let worker = client.worker("s", "g", "one").lease(lease).forget_after(Some(lease)).no_dead_letters();
    // It takes over what the holder has, and fails for ever.
    let worker = worker.run(|_| async { Err("never") }).await.expect("at work");
    wait_until("only the worker is left", async || {
        let names = client.xinfo_consumers("s", "g").await.expect("consumers");
        names.len() == 1 && names[0].name == "one" && names[0].pending == 1
    })
    .await;
    worker.abort().await.expect("stopped");
}

#[tokio::test]
async fn a_stop_finishes_what_is_in_hand_and_leaves_the_rest() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..20).await;
    let begun = Arc::new(AtomicUsize::new(0));
    let counted = begun.clone();
    let (release, released) = tokio::sync::watch::channel(false);
    let worker = client.worker("s", "g", "one").concurrency(4).run(move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        let mut released = released.clone();
        async move {
            released.wait_for(|released| *released).await.expect("the test still runs");
            Ok::<(), String>(())
        }
    });
    let worker = worker.await.expect("at work");
    wait_until("four have begun", async || begun.load(Ordering::SeqCst) == 4).await;
    // The handlers finish only after the stop was requested.
    let (done, ()) = tokio::join!(worker.stop(), async {
        sleep(Duration::from_millis(100)).await;
        release.send_replace(true);
    });
    let done = done.expect("stopped");
    assert_eq!((done.acknowledged, begun.load(Ordering::SeqCst)), (4, 4));
    assert_eq!(pending(&client, "s").await, 0);
    assert_eq!(client.xinfo_groups("s").await.expect("groups")[0].lag, Some(16));
}

#[tokio::test]
async fn a_stop_gives_back_what_waits_for_its_next_try() {
    let cluster = start(3, "").await;
    let client = connect(&cluster).await;
    add(&client, "s", 0..1).await;
    let hour = Duration::from_secs(3600);
    let tried = Arc::new(AtomicUsize::new(0));
    let counted = tried.clone();
    let one = client.worker("s", "g", "one").retry(hour, hour).run(move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { Err("not now") }
    });
    let one = one.await.expect("at work");
    wait_until("it was tried", async || tried.load(Ordering::SeqCst) == 1).await;
    assert_eq!(one.stop().await.expect("stopped").failures, 1);
    let deliveries = Arc::new(AtomicU64::new(0));
    let noted = deliveries.clone();
    let two = client.worker("s", "g", "two").lease(hour).run(move |delivery| {
        noted.store(delivery.deliveries, Ordering::SeqCst);
        std::future::ready(Ok::<(), String>(()))
    });
    let two = two.await.expect("at work");
    wait_until("another has done it", async || pending(&client, "s").await == 0).await;
    assert_eq!(two.stop().await.expect("stopped").acknowledged, 1);
    assert_eq!(deliveries.load(Ordering::SeqCst), 2, "a failure counts");
}

#[tokio::test]
async fn workers_go_on_when_the_leader_dies() {
    let mut cluster = start_with_defaults(3, "").await;
    let ear = Ear::default();
    let client = ear.connect(&cluster).await;
    let key = key_led_by(&cluster, 0).await;
    let seen = Seen::default();
    let mut workers = Vec::new();
    for name in ["one", "two"] {
        let seen = seen.clone();
        let worker =
            client.worker(&key, "g", name).concurrency(4).lease(Duration::from_secs(2)).run(move |d| {
                seen.note(&d);
                async {
                    sleep(Duration::from_millis(5)).await;
                    Ok::<(), String>(())
                }
            });
        workers.push(worker.await.expect("at work"));
    }
    let adding = tokio::spawn({
        let (client, key) = (client.clone(), key.clone());
        async move { add(&client, &key, 0..1500).await }
    });
    wait_until("work is under way", async || seen.count() > 100).await;
    cluster.kill(0).await.expect("killed");
    adding.await.expect("all added");
    wait_until("all is done", async || seen.count() == 1500).await;
    wait_until("nothing is pending", async || pending(&client, &key).await == 0).await;
    let mut acknowledged = 0;
    for worker in workers {
        acknowledged += worker.stop().await.expect("stopped").acknowledged;
    }
    assert!(acknowledged >= 1500, "{acknowledged}");
    assert_eq!(client.xlen(&key).await, Ok(1500));
    let told = ear.told();
    let lost = told.connections.iter().position(|told| *told == (false, cluster.address(0)));
    let since = &told.connections[lost.expect("a lost connection")..];
    assert!(since.iter().any(|(made, _)| *made), "{since:?}");
}

mod system {
    use super::*;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn what_a_dead_worker_held_is_done_by_another_and_nothing_twice_without_need() {
        let cluster = start(3, "").await;
        let client = connect(&cluster).await;
        add(&client, "s", 0..300).await;
        let seen = Seen::default();
        let begun = Arc::new(AtomicUsize::new(0));
        let lease = Duration::from_secs(2);
        let (seen_by_one, begun_by_one) = (seen.clone(), begun.clone());
        let one = client
            .worker("s", "g", "one")
            .concurrency(8)
            .lease(lease)
            .run(move |delivery| {
                let (seen, begun) = (seen_by_one.clone(), begun_by_one.clone());
                async move {
                    // It dies with eight entries in hand.
                    if begun.fetch_add(1, Ordering::SeqCst) >= 40 {
                        std::future::pending::<()>().await;
                    }
                    seen.note(&delivery);
                    Ok::<(), String>(())
                }
            })
            .await
            .expect("at work");
        wait_until("the first worker hangs", async || begun.load(Ordering::SeqCst) == 48).await;
        wait_until("what it did is acknowledged", async || pending(&client, "s").await == 8).await;
        // It still renews its hold: nobody else may have them.
        let seen_by_two = seen.clone();
        let two = client.worker("s", "g", "two").concurrency(8).lease(lease).run(move |delivery| {
            seen_by_two.note(&delivery);
            std::future::ready(Ok::<(), String>(()))
        });
        let two = two.await.expect("at work");
        wait_until("the second worker does the rest", async || seen.count() == 292).await;
        sleep(lease * 2).await;
        assert_eq!((seen.count(), pending(&client, "s").await), (292, 8), "a held entry was taken");
        let done = one.abort().await.expect("aborted");
        assert_eq!(done.acknowledged, 40);
        wait_until("the second worker takes over", async || pending(&client, "s").await == 0).await;
        let done = two.stop().await.expect("stopped");
        assert_eq!((done.acknowledged, done.claimed, done.failures), (260, 8, 0));
        let seen = seen.0.lock().expect("unbroken").clone();
        assert!(seen.len() == 300 && seen.values().all(|times| *times == 1), "{seen:?}");
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn what_waits_in_hand_for_longer_than_the_lease_is_not_taken_by_others() {
        let cluster = start(3, "").await;
        let client = connect(&cluster).await;
        add(&client, "s", 0..10).await;
        let lease = Duration::from_secs(2);
        let seen = Seen::default();
        let noted = seen.clone();
        let one = client.worker("s", "g", "one").prefetch(10).lease(lease).run(move |delivery| {
            noted.note(&delivery);
            async {
                sleep(Duration::from_millis(600)).await;
                Ok::<(), String>(())
            }
        });
        let one = one.await.expect("at work");
        wait_until("the first worker has them all in hand", async || seen.count() > 0).await;
        let noted = seen.clone();
        let two = client.worker("s", "g", "two").lease(lease).run(move |delivery| {
            noted.note(&delivery);
            std::future::ready(Ok::<(), String>(()))
        });
        let two = two.await.expect("at work");
        wait_until("all is done", async || seen.count() == 10 && pending(&client, "s").await == 0).await;
        assert_eq!(two.stop().await, Ok(WorkDone::default()));
        assert_eq!(one.stop().await.expect("stopped").acknowledged, 10);
        let seen = seen.0.lock().expect("unbroken").clone();
        assert!(seen.values().all(|times| *times == 1), "{seen:?}");
    }
}
