//! Workers that take ahead. Their runs depend on measured times, so `batches` tests the faults at exact places in a run.

use super::{Driven, HOUR, MS, Outcome, attempts, setup};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use weir_client::{Client, Delivery, EntryId, Error};
use weir_harness::testing::{PATIENCE, ask, connect, wait_until};

/// Adds jobs that are numbered from 0, and take turns among `keys` ordering keys.
pub(super) async fn add_jobs(client: &Client, count: u64, keys: u64) {
    let mut adds = client.transaction();
    for n in 0..count {
        adds = adds.with(client.xadd("s").field("data", n).field("key", n % keys).call());
    }
    adds.run().await.expect("added");
}

pub(super) fn number(job: &Delivery) -> u64 {
    job.entry.get_str("data").expect("data").parse().expect("a number")
}

/// Attaches a write that appends the job's number to `list`.
pub(super) fn append(client: &Client, job: &Delivery, list: &str) {
    job.attach(client.raw("RPUSH").key(list).arg(number(job)).query::<()>()).expect("attached");
}

pub(super) async fn log(client: &Client) -> Vec<u64> {
    client.raw("LRANGE").key("{s}log").args(["0", "-1"]).is_read().query::<Vec<u64>>().await.expect("read")
}

pub(super) async fn until_logged(client: &Client, count: usize) {
    wait_until("the jobs have committed", async || log(client).await.len() >= count).await;
}

/// The number of jobs that the consumer `c` holds.
pub(super) async fn held(client: &Client) -> usize {
    client.xpending_entries("s", "g", 10_000).consumer("c").await.expect("read").len()
}

#[tokio::test]
async fn runs_commit_once_and_in_order_through_failures_and_refused_writes() -> Outcome {
    for (keys, concurrency) in [(1, 1), (3, 8)] {
        let (cluster, client) = setup(Some(attempts(2).key_field("key"))).await;
        add_jobs(&client, 600, keys).await;
        let (shared, busy) = (client.clone(), Arc::new(<[AtomicBool; 3]>::default()));
        let handler = move |job: Delivery| {
            let (client, busy) = (shared.clone(), busy.clone());
            async move {
                let key = (number(&job) % keys) as usize;
                assert!(!busy[key].swap(true, Ordering::SeqCst), "two handlers of a key overlap");
                append(&client, &job, "{s}log");
                if number(&job) % 100 == 72 {
                    tokio::time::sleep(20 * MS).await;
                }
                busy[key].store(false, Ordering::SeqCst);
                match (number(&job) % 100, job.deliveries) {
                    (30, 1) => return Err("failed"),
                    (69, 1) => append(&client, &job, "s"),
                    _ => {}
                }
                Ok(())
            }
        };
        let worker = client
            .worker("s", "g", "c")
            .concurrency(concurrency)
            .runs(true)
            .block(50 * MS)
            .run(handler)
            .await?;
        until_logged(&client, 600).await;
        let done = worker.stop().await?;
        assert_eq!((done.acknowledged, done.failures), (600, 12));
        let (mut committed, mut expected) = (log(&client).await, Vec::from_iter(0..600_u64));
        committed.sort_by_key(|n| n % keys);
        expected.sort_by_key(|n| n % keys);
        assert_eq!(committed, expected);

        let stats = ask(&mut connect(&cluster, 0).await, "INFO commandstats").await;
        let (_, rest) = stats.split_once("cmdstat_exec:calls=").expect("commits");
        let commits: u64 = rest.split(',').next().expect("a count").parse()?;
        assert!(commits < 600, "the jobs of runs share no commits");
    }
    Ok(())
}

#[tokio::test]
async fn a_slow_job_or_a_stop_returns_the_buffer_with_no_attempt_spent() -> Outcome {
    for stops in [false, true] {
        let (_cluster, client) = setup(Some(attempts(2))).await;
        add_jobs(&client, 400, 1).await;
        let (stalled, mut stalls) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
        let handler = move |job: Delivery| {
            let (finish, finished) = oneshot::channel::<()>();
            if number(&job) == 200 {
                stalled.send(finish).expect("the test runs");
            } else {
                let _ = finish.send(());
            }
            finished
        };
        let worker = client.worker("s", "g", "c").take_ahead(true).block(50 * MS).run(handler).await?;
        let finish = timeout(PATIENCE, stalls.recv()).await?.expect("the worker runs");
        if !stops {
            wait_until("only the slow job is held", async || held(&client).await == 1).await;
        }
        let (done, _) = tokio::join!(worker.stop(), async { finish.send(()) });
        let (done, rest) = (done?, client.xtake("s", "g", "other").count(400).await?);
        assert_eq!((done.acknowledged + rest.len() as u64, done.failures), (400, 0));
        assert!(rest.iter().all(|job| job.attempt == 1));
    }
    Ok(())
}

#[tokio::test]
async fn nothing_is_taken_ahead_under_a_rate_or_for_last_attempts() -> Outcome {
    for policy in [attempts(2).rate(1000, HOUR), attempts(1)] {
        let (_cluster, client) = setup(Some(policy)).await;
        add_jobs(&client, 20, 1).await;
        let entries = client.xrange("s", EntryId::MIN, EntryId::MAX).await?;
        let mut driven = Driven::start(client.worker("s", "g", "c").take_ahead(true)).await;
        for entry in entries {
            let attempt = driven.expect(entry.id, 1).await;
            let rows = client.xpending_entries("s", "g", 100).await?;
            assert_eq!(rows.last().map(|row| row.id), Some(entry.id));
            let _ = attempt.succeed.send(());
        }
        assert_eq!(driven.worker.stop().await?.acknowledged, 20);
    }
    Ok(())
}

#[tokio::test]
async fn a_crashed_run_is_repeated_in_order() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3).key_field("key"))).await;
    add_jobs(&client, 60, 1).await;
    client.raw("XTAKE").key("s").args(["g", "c", "COUNT", "10", "RUN", "10"]).query::<()>().await?;
    let shared = client.clone();
    let handler = move |job: Delivery| {
        append(&shared, &job, "{s}log");
        std::future::ready(Ok::<(), Error>(()))
    };
    let _worker = client.worker("s", "g", "c").runs(true).run(handler).await?;
    until_logged(&client, 60).await;
    assert_eq!(log(&client).await, Vec::from_iter(0..60_u64));
    Ok(())
}

#[tokio::test]
async fn taking_ahead_excludes_prefetch_and_is_ignored_without_receipts() -> Outcome {
    let (_cluster, client) = setup(None).await;
    let builder = client.worker("s", "g", "c").runs(true);
    let both = builder.clone().prefetch(8).run(|_| async { Ok::<(), Error>(()) }).await;
    assert!(matches!(both, Err(Error::Invalid(_))));
    let mut driven = Driven::start(builder).await;
    for _ in 0..2 {
        let _ = driven.expect(super::add(&client).await, 1).await.succeed.send(());
    }
    assert_eq!(driven.worker.stop().await?.acknowledged, 2);
    Ok(())
}
