//! A job that crashes its worker or blocks its thread does not affect other jobs.

use super::{DEAD, Driven, MS, Outcome, add, attempts, first_entry, setup, until_nothing_is_pending};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use tokio::time::timeout;
use weir_client::Delivery;
use weir_harness::testing::{PATIENCE, assert_has, wait_until};

#[tokio::test]
async fn a_job_that_crashes_its_worker_dies_alone() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(2))).await;
    for _ in 0..4 {
        add(&client).await;
    }
    assert_eq!(client.xtake("s", "g", "c").count(8).await?.len(), 4);

    // Each run has the name of the one that crashed. New jobs run beside a suspect, and other suspects do not.
    let builder = client.worker("s", "g", "c").concurrency(8);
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
