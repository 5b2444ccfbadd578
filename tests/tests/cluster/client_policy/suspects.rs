//! A job that crashes its worker or blocks its thread does not affect other jobs.

use super::{DEAD, Driven, HOUR, MS, Outcome, add, attempts, first_entry, setup, until_nothing_is_pending};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use tokio::time::timeout;
use weir_client::{Delivery, GroupStart, Policy};
use weir_harness::testing::{PATIENCE, assert_has, wait_until};

#[tokio::test]
async fn a_job_that_crashes_its_worker_dies_alone() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(2))).await;
    for _ in 0..4 {
        add(&client).await;
    }
    assert_eq!(client.xtake("s", "g", "c").count(8).await?.len(), 4);

    // Each run has the name of the one that crashed. The first retries all jobs together.
    let builder = client.worker("s", "g", "c").concurrency(8);
    let mut driven = Driven::start(builder.clone()).await;
    let mut together = Vec::new();
    for _ in 0..4 {
        together.push(timeout(PATIENCE, driven.calls.recv()).await?.expect("a suspect"));
    }
    driven.worker.abort().await?;

    // New jobs now run beside a suspect, and other suspects do not.
    let mut driven = Driven::start(builder.clone()).await;
    let _culprit = timeout(PATIENCE, driven.calls.recv()).await?.expect("a suspect");
    let _ = driven.expect(add(&client).await, 1).await.succeed.send(());
    wait_until("the result", async || client.xpending("s", "g").await.is_ok_and(|all| all.count == 4)).await;
    driven.worker.abort().await?;

    let mut driven = Driven::start(builder).await;
    for _ in 0..3 {
        let _ = timeout(PATIENCE, driven.calls.recv()).await?.expect("a neighbor").succeed.send(());
    }
    until_nothing_is_pending(&client).await;
    assert_has(first_entry(&client, DEAD).await.get_str("dead-error").unwrap_or_default(), "LeaseExpired:");
    assert_eq!(client.xlen(DEAD).await?, 1);
    Ok(())
}

#[tokio::test]
async fn ordered_partitions_hold_one_suspect_at_a_time_and_keep_their_order() -> Outcome {
    let (_cluster, client) = setup(None).await;
    let topic = client.topic("t", 2).await?;
    let streams = [topic.stream_of(0), topic.stream_of(1)];
    for stream in &streams {
        client.xgroup_create(stream, "g", GroupStart::First).await?;
        client.xgroup_set_policy(stream, "g", &Policy::default().ack_wait(HOUR).deliveries_max(3)).await?;
        for n in 1..=4 {
            client.xadd(stream).field("n", n).await?;
        }
        // After these crashes, three entries are on their last attempt, and the first of them is due last.
        client.xtake(stream, "g", "crashed").count(3).await?;
        let crash = || client.raw("XGROUP DELCONSUMER").key(stream).arg("g").arg("crashed").query::<u64>();
        crash().await?;
        client.xtake(stream, "g", "last-owner").await?;
        client.xtake(stream, "g", "crashed").count(2).await?;
        crash().await?;
    }
    let (started, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |delivery: Delivery| {
        let (succeed, result) = tokio::sync::oneshot::channel::<()>();
        let _ = started.send((delivery, succeed));
        result
    };
    let _member = topic.consumer("g", "m").run(handler).await?;
    let mut orders = [String::new(), String::new()];
    for _ in 0..8 {
        let (job, succeed) = timeout(PATIENCE, calls.recv()).await?.expect("a job");
        orders[usize::from(job.stream == streams[1])].push_str(job.entry.get_str("n").unwrap_or_default());
        if job.deliveries > 1 {
            let mut held = 0;
            for stream in &streams {
                let rows = client.xpending_entries(stream, "g", 10).await?;
                held += rows.iter().filter(|row| row.deliveries == 3).count();
            }
            assert_eq!(held, 1);
        }
        let _ = succeed.send(());
    }
    assert_eq!(orders, ["1234", "1234"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_blocks_its_thread_fails_and_later_jobs_run() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3))).await;
    let hung = add(&client).await;
    let ((_unblock, blocked), calls) = (mpsc::channel::<()>(), Arc::new(AtomicU64::new(0)));
    let (blocked, counted) = (Mutex::new(blocked), calls.clone());
    let (report, stuck) = mpsc::channel::<Delivery>();
    let handler = move |job: Delivery| {
        counted.fetch_add(1, Ordering::SeqCst);
        std::future::ready(if job.entry.id == hung {
            let _ = report.send(job);
            blocked.lock().expect("not poisoned").recv()
        } else {
            Ok(())
        })
    };
    add(&client).await;
    let worker = client.worker("s", "g", "c").block(50 * MS).handler_timeout(100 * MS).run(handler).await?;
    assert_has(first_entry(&client, DEAD).await.get_str("dead-error").unwrap_or_default(), "not done within");
    assert!(!stuck.try_recv().expect("the first attempt").is_ours());
    wait_until("the later job", async || calls.load(Ordering::SeqCst) > 1).await;
    assert_eq!((worker.stop().await?.acknowledged, calls.load(Ordering::SeqCst)), (1, 2));
    Ok(())
}
