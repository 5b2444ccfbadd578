//! A worker against scripted servers.

use super::*;
use crate::Observer;
use crate::testing::{Act, World, say, slots};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

const POLICY: &str = concat!(
    "%9|+ackwait|:9000|+maxdeliver|:0|+maxpending|:0|+consumerttl|:0|",
    "+waiting|:0|+exhausted|:0|+redelivered|:0|+dead-lettered|:0|+dropped|:0|"
);

/// Runs a worker, and returns a function that counts its commands that contain a word.
async fn run_for_90_seconds(world: &World) -> impl Fn(&str) -> usize {
    let client = world.connect(&["a:1"]).await.unwrap();
    let worker = client.worker("s", "g", "c").run(|_| async { Ok::<(), Error>(()) }).await.unwrap();
    tokio::time::sleep(Duration::from_secs(90)).await;
    worker.stop().await.unwrap();
    let log = world.log();
    move |word: &str| log.iter().filter(|line| line.contains(word)).count()
}

#[tokio::test]
async fn the_defaults_are_what_the_documents_say() {
    let world = World::default();
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), |_| say("+PONG|"));
    let config = world.connect(&["a:1"]).await.unwrap().worker("s", "g", "c").config;
    assert_eq!(config.lease, Duration::from_secs(30));
    assert_eq!((config.deliveries_max, config.dead_letters_max), (10, 100_000));
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_also_where_giving_back_is_refused_or_not_answered() {
    for refused in [true, false] {
        let world = World::default();
        world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), move |words| match words[0].as_str() {
            "XGROUP" => say("+OK|"),
            "XREADGROUP" => say("*1|*2|$1|s|*1|*2|$3|1-1|*2|$1|n|$1|1|"),
            "XNACK" if refused => say("-ERR unknown command 'XNACK'|"),
            "XNACK" => Act::Ignore,
            _ => say("*0|"),
        });
        let client = world.connect(&["a:1"]).await.unwrap();
        let (minute, limit) = (Duration::from_secs(60), Duration::from_secs(3));
        let worker = client.worker("s", "g", "c").retry(minute, minute);
        let worker = worker.run(|_| async { Err("no") }).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        assert_eq!(worker.stop_within(limit).await.unwrap().failures, 1);
        assert_eq!(began.elapsed() < limit, refused);
        assert!(world.log().contains(&"a:1 XNACK s g FAIL IDS 1 1-1".to_owned()), "{:?}", world.log());
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_policies_is_asked_once_a_minute() {
    let world = World::default();
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), |words| match words[0].as_str() {
        "XGROUP" => say("+OK|"),
        "XINFO" => say("-ERR unknown subcommand 'POLICY'. Try XINFO HELP.|"),
        "XREADGROUP" => Act::Late(Duration::from_secs(1), "*0\r\n"),
        _ => say("*0|"),
    });
    let count = run_for_90_seconds(&world).await;
    assert_eq!((count("XINFO POLICY"), count(" CLAIM ")), (2, 0));
    assert!(count("XREADGROUP") > 80);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_receipts_is_probed_once_a_minute() {
    for rejection in ["-ERR unknown command 'XSETTLE'|", "-ERR XSETTLE needs format level 8|"] {
        let world = World::default();
        world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), move |words| match words[0].as_str() {
            "XGROUP" => say("+OK|"),
            "XINFO" => say(POLICY),
            "XSETTLE" => say(rejection),
            "XREADGROUP" => Act::Late(Duration::from_secs(1), "*0\r\n"),
            _ => say("*0|"),
        });
        let count = run_for_90_seconds(&world).await;
        assert_eq!((count("XSETTLE"), count("XTAKE")), (2, 0));
        assert!(count("XREADGROUP") > 80);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_suspects_is_asked_once_a_minute() {
    for rejection in ["-ERR syntax error, use XTAKE key|", "-ERR XTAKE needs format level 9|"] {
        let world = World::default();
        world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), move |words| match words[0].as_str() {
            "XGROUP" => say("+OK|"),
            "XINFO" => say(POLICY),
            "XSETTLE" => say("*1|+stale|"),
            "XTAKE" if words.iter().any(|word| word == "SUSPECTS") => say(rejection),
            "XTAKE" => Act::Late(Duration::from_secs(1), "*0\r\n"),
            _ => say("*0|"),
        });
        let count = run_for_90_seconds(&world).await;
        // Each minute, the worker first tries with `RETRIES`, and then without.
        assert_eq!((count("SUSPECTS"), count("RETRIES"), count("XREADGROUP")), (4, 2, 0));
        assert!(count("XTAKE") > 80);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_cannot_alternate_is_asked_once_a_minute_and_still_limits_suspects() {
    for rejection in ["-ERR syntax error, use XTAKE key|", "-ERR XTAKE needs format level 10|"] {
        let world = World::default();
        world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), move |words| match words[0].as_str() {
            "XGROUP" => say("+OK|"),
            "XINFO" => say(POLICY),
            "XSETTLE" => say("*1|+stale|"),
            "XTAKE" if words.iter().any(|word| word == "RETRIES") => say(rejection),
            "XTAKE" => Act::Late(Duration::from_secs(1), "*0\r\n"),
            _ => say("*0|"),
        });
        let count = run_for_90_seconds(&world).await;
        assert_eq!((count("RETRIES ALTERNATE"), count("XREADGROUP")), (2, 0));
        assert_eq!(count("SUSPECTS"), count("XTAKE"));
        assert!(count("XTAKE") > 80);
        let tokens = world.log().into_iter().filter_map(|line| Some(line.split_once("TOKEN")?.1.to_owned()));
        assert_eq!(BTreeSet::from_iter(tokens).len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_does_not_switch_to_level_10_still_delivers() {
    let world = World::default();
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), |words| match words[0].as_str() {
        "XGROUP" => say("+OK|"),
        "XINFO" => say(POLICY),
        "XSETTLE" => say("*1|+stale|"),
        "XTAKE" if words.iter().any(|word| word == "RETRIES") => {
            say("-TRYAGAIN the shard has not switched to format level 10 yet|")
        }
        "XTAKE" => Act::Late(Duration::from_secs(1), "*0\r\n"),
        _ => say("*0|"),
    });
    let count = run_for_90_seconds(&world).await;
    assert!(count("SUSPECTS") - count("RETRIES") > 60);
}

/// A node that delivers the jobs 1-1 and 2-1 once, and then rejects the receipt of the first.
fn node_that_takes_back_a_job() -> World {
    let world = World::default();
    let has_delivered = AtomicBool::new(false);
    let job = |n: u8| {
        format!(
            "%6|+id|$3|{n}-1|+receipt|$5|{n}-1:{n}|+attempt|:1|+lease|:9000|+error|_|\
             +fields|*2|$1|n|$1|{n}|"
        )
    };
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), move |words| match words[0].as_str() {
        "XGROUP" | "MULTI" => say("+OK|"),
        "XINFO" => say(POLICY),
        "EXEC" => say("*1|*1|+stale|"),
        "XSETTLE" if words.iter().any(|word| word == "GUARD") => say("+QUEUED|"),
        "XSETTLE" => {
            let receipts = words.iter().filter(|word| word.contains(':') && !word.contains(' '));
            let verdict = |receipt: &String| if receipt == "2-1:2" { "+ok|" } else { "+stale|" };
            let verdicts = Vec::from_iter(receipts.map(verdict));
            say(format!("*{}|{}", verdicts.len(), verdicts.concat()))
        }
        "XTAKE" if has_delivered.swap(true, Ordering::Relaxed) => Act::Late(Duration::from_secs(1), "*0\r\n"),
        "XTAKE" => say(format!("*2|{}{}", job(1), job(2))),
        _ => say("*0|"),
    });
    world
}

/// Returns the action that settles job 2-1, if its batch ends with `outcome` after job 1-1 was lost.
async fn action_after_a_loss<T>(watches: bool, outcome: Result<T, &'static str>) -> String
where
    T: BatchOutcome + Clone + Send + Sync + 'static,
{
    let world = node_that_takes_back_a_job();
    let client = world.connect(&["a:1"]).await.unwrap();
    let handler = move |jobs: Batch| {
        let outcome = outcome.clone();
        async move {
            if watches {
                jobs[0].lease_lost().await;
            } else {
                tokio::time::sleep(Duration::from_secs(5)).await;
            }
            outcome
        }
    };
    let worker = client.worker("s", "g", "c").batch_size(2).run_batches(handler).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    worker.stop().await.unwrap();
    let log = world.log();
    let settlement = log.iter().rfind(|line| line.contains("2-1:2")).expect("a settlement");
    settlement.split(' ').nth(4).unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_stops_for_one_job_returns_the_others() {
    let actions = [
        action_after_a_loss(true, Ok(())).await,
        action_after_a_loss(true, Err::<(), _>("stopped")).await,
        action_after_a_loss(true, Ok(vec![Ok::<(), &str>(())])).await,
    ];
    assert_eq!(actions, ["SILENT"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_continues_after_losing_one_job_finishes_the_others() {
    assert_eq!(action_after_a_loss(true, Ok(vec![Ok::<(), &str>(()); 2])).await, "DONE");
    assert_eq!(action_after_a_loss(false, Ok(())).await, "DONE");
}

#[tokio::test(start_paused = true)]
async fn a_worker_fails_if_its_runtime_stays_blocked() {
    let world = World::default();
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), |words| match words[0].as_str() {
        "XGROUP" => say("+OK|"),
        "XREADGROUP" => say("*1|*2|$1|s|*1|*2|$3|1-1|*2|$1|n|$1|1|"),
        _ => say("*0|"),
    });
    let client = world.connect(&["a:1"]).await.unwrap();
    // No thread drives this runtime.
    let blocked = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let handler: Handler = Arc::new(|_: Delivery| std::future::pending::<Result<(), HandlerError>>().boxed());
    let builder = client.worker("s", "g", "c").handler_timeout(Duration::from_secs(1));
    let mut worker = builder.run_boxed(handler, blocked.handle().clone()).await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(100), worker.ended()).await;
    blocked.shutdown_background();
    assert!(matches!(end, Ok(Err(Error::Invalid(_)))), "{end:?}");
}

// Uses real time: a paused clock never reaches the timeout while a task spins.
#[tokio::test]
async fn a_dropped_worker_acknowledges_its_entry_and_exits() {
    let world = World::default();
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), |words| match words[0].as_str() {
        "XGROUP" => say("+OK|"),
        "XREADGROUP" => say("*1|*2|$1|s|*1|*2|$3|1-1|*2|$1|n|$1|1|"),
        "XACK" => say(":1|"),
        _ => say("*0|"),
    });
    let client = world.connect(&["a:1"]).await.unwrap();
    let (started, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |_: Delivery| {
        let (finish, finished) = oneshot::channel::<()>();
        started.send(finish).unwrap();
        finished
    };
    let worker = client.worker("s", "g", "c").run(handler).await.unwrap();
    let finish = calls.recv().await.unwrap();

    drop(worker);
    finish.send(()).unwrap();

    // The channel closes when the worker's task exits and drops the handler.
    let next = tokio::time::timeout(Duration::from_secs(60), calls.recv()).await;
    assert!(next.expect("the worker exits").is_none());
    assert!(world.log().contains(&"a:1 XACK s g 1-1".to_owned()), "{:?}", world.log());
}

/// Records the entries that a worker reports as lost.
#[derive(Clone, Default)]
struct Losses(Arc<Mutex<Vec<(EntryId, Duration)>>>);

impl Observer for Losses {
    fn lost(&self, _stream: &[u8], id: EntryId, silent: Duration) {
        self.0.lock().push((id, silent));
    }
}

#[tokio::test(start_paused = true)]
async fn who_lost_an_entry_while_it_lived_tells_how_long_it_stood_still() {
    let world = World::default();
    world.cluster_node("a:1", slots(&[(0, 16383, "a", 1)]), |words| match words[0].as_str() {
        "XREADGROUP" => say("*1|*2|$1|s|*1|*2|$3|1-1|*2|$1|n|$1|1|"),
        "XGROUP" => say("+OK|"),
        // Nothing is renewed, and when the worker looks the entry is no longer its own.
        "XCLAIM" => say("-ERR not now|"),
        _ => say("*0|"),
    });
    let losses = Losses::default();
    let client = Client::connect_with(["a:1"], world.options().observer(losses.clone())).await.unwrap();
    let worker = client.worker("s", "g", "c").lease(Duration::from_secs(30));
    let worker = worker.run(|_| std::future::pending::<Result<(), String>>()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let lost = losses.0.lock().clone();
    assert_eq!(lost.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [EntryId::new(1, 1)]);
    assert!((20..30).contains(&lost[0].1.as_secs()), "{lost:?}");
    worker.abort().await.unwrap();
}

#[test]
fn dead_letters_are_in_the_slot_of_their_stream() {
    for (stream, dead) in [("orders", "{orders}:dead"), ("{a}b", "{a}b:dead"), ("a{}b", "{a{}b}:dead")] {
        assert_eq!(dead_letters_of(stream.as_bytes()), dead);
    }
    for stream in ["orders", "{a}b", "x{y}z"] {
        assert_eq!(key_slot(dead_letters_of(stream.as_bytes())), key_slot(stream));
    }
}
