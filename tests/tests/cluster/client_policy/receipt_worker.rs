//! The worker with receipts, and its fallback to Redis' commands.

use super::receipts::{counter, increment, restricted};
use super::{DEAD, Driven, HOUR, MS, Outcome, add, attempts, first_entry, setup, until_nothing_is_pending};
use crate::client_commands::{LossyProxy, plain_address};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use weir_client::{Client, Delivery, EntryId, EntryState, Error, GroupStart, Nack, Policy};
use weir_harness::operator::Running;
use weir_harness::process::example_binary;
use weir_harness::testing::{PATIENCE, assert_has, leader_of, start, wait_until};

/// The error of a [`Driven`] handler whose attempt is dropped.
const DROPPED: &str = "channel closed";

#[tokio::test]
async fn a_handler_chooses_its_retry_and_its_error_is_recorded() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9).backoff([HOUR]))).await;
    let id = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c")).await;
    driven.expect(id, 1).await.delivery.postpone(MS);
    driven.expect(id, 1).await.delivery.retry_after(MS);
    let last = driven.expect(id, 2).await;
    assert_eq!(last.delivery.previous_error(), Some(DROPPED));
    last.delivery.give_up();
    drop(last);
    assert_eq!(first_entry(&client, DEAD).await.get_str("dead-error"), Some(DROPPED));

    let id = add(&client).await;
    driven.expect(id, 1).await.delivery.retry_after(Duration::MAX);
    assert_eq!(driven.worker.stop().await?.failures, 4);
    assert!(client.xinfo_entry("s", "g", id).await?.until_ms > Some(id.ms + 364 * 86_400_000));
    Ok(())
}

#[tokio::test]
async fn jobs_that_are_postponed_for_ever_do_not_starve_a_new_one() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    for _ in 0..30 {
        add(&client).await;
    }
    let healthy = add(&client).await;
    let (finished, mut has_finished) = watch::channel(false);
    // The thirty jobs take longer than their delay, so one of them is always due.
    let handler = move |job: Delivery| {
        let finished = finished.clone();
        async move {
            if job.entry.id == healthy {
                finished.send_replace(true);
                return Ok(());
            }
            sleep(10 * MS).await;
            job.postpone(100 * MS);
            Err("later")
        }
    };
    let worker = client.worker("s", "g", "c").run(handler).await?;
    timeout(PATIENCE, has_finished.changed()).await??;
    assert_eq!(worker.stop().await?.acknowledged, 1);
    assert_eq!(client.xpending("s", "g").await?.count, 30);
    Ok(())
}

#[tokio::test]
async fn attached_writes_commit_only_with_a_successful_attempt() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    let id = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").require_receipts()).await;
    driven.expect(id, 1).await.delivery.attach(increment(&client, "{s}n"))?;
    for (number, previous, key) in [(2, DROPPED, "s"), (3, "WRONGTYPE", "elsewhere")] {
        let attempt = driven.expect(id, number).await;
        assert_has(attempt.delivery.previous_error().unwrap_or_default(), previous);
        attempt.delivery.attach(increment(&client, "{s}n"))?;
        attempt.delivery.attach(increment(&client, key))?;
        let _ = attempt.succeed.send(());
    }
    let last = driven.expect(id, 4).await;
    assert_has(last.delivery.previous_error().unwrap_or_default(), "different slots");
    last.delivery.attach(increment(&client, "{s}n"))?;
    let (done, _) = tokio::join!(biased; driven.worker.stop(), async { last.succeed.send(()) });
    let done = done?;
    assert_eq!((done.acknowledged, done.failures, counter(&client).await), (1, 3, 1));
    assert!(matches!(last.delivery.attach(increment(&client, "{s}n")), Err(Error::Invalid(_))));
    Ok(())
}

#[tokio::test]
async fn a_late_handler_is_notified_and_changes_nothing() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    for attaches in [false, true] {
        let (id, prefetched) = (add(&client).await, add(&client).await);
        let mut driven = Driven::start(client.worker("s", "g", "c").lease(100 * MS).prefetch(2)).await;
        let late = driven.expect(id, 1).await;
        client.xclaim("s", "g", "other", Duration::ZERO, [id, prefetched]).await?;
        timeout(PATIENCE, late.delivery.lease_lost()).await?;
        assert!(!late.delivery.is_ours());
        if attaches {
            late.delivery.attach(increment(&client, "{s}n"))?;
        }
        let _ = late.succeed.send(());
        let done = timeout(PATIENCE, driven.worker.stop()).await??;
        assert_eq!((done.acknowledged, counter(&client).await), (0, 0));
        assert_eq!(client.xinfo_entry("s", "g", id).await?.owner, Some("other".into()));
    }
    Ok(())
}

#[tokio::test]
async fn a_job_that_returns_to_its_worker_is_a_new_attempt() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    let id = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").concurrency(3).lease(HOUR)).await;
    let late = driven.expect(id, 1).await;
    client.xnack("s", "g", Nack::Fail, [id]).await?;
    timeout(PATIENCE, late.delivery.lease_lost()).await?;
    // The second attempt waits for the first handler, while other jobs continue.
    let _ = driven.expect(add(&client).await, 1).await.succeed.send(());
    late.delivery.attach(increment(&client, "{s}n"))?;
    let _ = late.succeed.send(());
    let _ = driven.expect(id, 2).await.succeed.send(());
    assert_eq!((driven.worker.stop().await?.acknowledged, counter(&client).await), (2, 0));
    Ok(())
}

#[tokio::test]
async fn a_late_success_finishes_the_next_attempt_unless_it_depends_on_its_lease() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").concurrency(3).lease(HOUR)).await;
    for (uses_receipt, sees_loss) in [(false, false), (true, false), (false, true)] {
        let id = add(&client).await;
        let late = driven.expect(id, 1).await;
        client.xnack("s", "g", Nack::Fail, [id]).await?;
        // A later job shows that the worker has taken the retry.
        let _ = driven.expect(add(&client).await, 1).await.succeed.send(());
        assert!(!sees_loss || !late.delivery.is_ours());
        assert!(!uses_receipt || late.delivery.receipt().is_some());
        let _ = late.succeed.send(());
        if uses_receipt || sees_loss {
            let _ = driven.expect(id, 2).await.succeed.send(());
        }
        until_nothing_is_pending(&client).await;
    }
    assert_eq!(driven.worker.stop().await?.acknowledged, 6);
    Ok(())
}

#[tokio::test]
async fn a_late_success_of_a_joint_retry_finishes_the_next_attempt() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    let crash = async || client.raw("XGROUP DELCONSUMER").key("s").args(["g", "c"]).query::<i64>().await;
    let id = add(&client).await;
    client.raw("XTAKE").key("s").args(["g", "c", "TOGETHER", "64"]).query::<()>().await?;
    crash().await?;
    let mut driven = Driven::start(client.worker("s", "g", "c").concurrency(64).lease(HOUR)).await;
    let late = driven.expect(id, 2).await;
    crash().await?;
    let is_taken =
        async || client.xinfo_entry("s", "g", id).await.is_ok_and(|info| info.state == EntryState::Running);
    wait_until("the worker has taken the retry", is_taken).await;
    let _ = late.succeed.send(());
    until_nothing_is_pending(&client).await;
    assert!(driven.calls.is_empty());
    Ok(())
}

#[tokio::test]
async fn a_worker_that_requires_receipts_does_not_start_without_transactions() {
    let (cluster, _admin) = setup(Some(attempts(9))).await;
    let builder = restricted(&cluster, "-multi").await.worker("s", "g", "c").require_receipts();
    let started = builder.run(async |_| Ok::<(), Error>(())).await;
    assert!(matches!(started, Err(Error::Unsupported(text)) if text.contains("+multi")));
}

#[tokio::test]
async fn a_worker_that_cannot_settle_or_take_falls_back_and_refuses_writes() -> Outcome {
    let (cluster, admin) = setup(None).await;
    for (policy, rules) in [(attempts(9), "-xtake"), (attempts(9), "-xsettle"), (Policy::default(), "-keys")]
    {
        admin.xgroup_set_policy("s", "g", &policy).await?;
        let id = add(&admin).await;
        let builder = restricted(&cluster, rules).await.worker("s", "g", "c");
        let strict = builder.clone().require_receipts().run(async |_| Ok::<(), Error>(()));
        let end = timeout(PATIENCE, async { strict.await?.ended().await }).await?;
        assert!(matches!(end, Err(Error::Unsupported(_))), "{rules}: {end:?}");

        let mut driven = Driven::start(builder).await;
        let attempt = driven.expect(id, 1).await;
        assert!(matches!(attempt.delivery.attach(increment(&admin, "{s}n")), Err(Error::Unsupported(_))));
        let _ = attempt.succeed.send(());
        assert_eq!(driven.worker.stop().await?.acknowledged, 1, "{rules}");
    }

    // Without a policy, the worker itself applies the handler's choices.
    admin.xgroup_reset_policy("s", "g").await?;
    let id = add(&admin).await;
    let mut driven = Driven::start(admin.worker("s", "g", "c").retry(HOUR, HOUR)).await;
    driven.expect(id, 1).await.delivery.retry_after(MS);
    driven.expect(id, 2).await.delivery.give_up();
    assert_eq!(first_entry(&admin, "{s}:dead").await.get_str("dead-deliveries"), Some("2"));
    Ok(())
}

#[tokio::test]
async fn held_jobs_are_finished_after_the_permission_to_settle_is_revoked() -> Outcome {
    let (cluster, admin) = setup(Some(attempts(9).backoff([HOUR]))).await;
    let (plain, writing) = (add(&admin).await, add(&admin).await);
    let mut driven =
        Driven::start(restricted(&cluster, "-keys").await.worker("s", "g", "c").prefetch(2)).await;
    let first = driven.expect(plain, 1).await;
    restricted(&cluster, "-xsettle").await;
    let _ = first.succeed.send(());
    let second = driven.expect(writing, 1).await;
    second.delivery.attach(increment(&admin, "{s}n"))?;
    let _ = second.succeed.send(());
    driven.worker.stop().await?;
    assert_eq!(admin.xinfo_entry("s", "g", plain).await?.state, EntryState::Finished);
    assert_eq!(admin.xinfo_entry("s", "g", writing).await?.state, EntryState::Retrying);
    assert_eq!(counter(&admin).await, 0);
    Ok(())
}

#[tokio::test]
async fn a_worker_recreates_a_group_that_was_deleted_during_a_job() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    let id = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").concurrency(2)).await;
    let orphan = driven.expect(id, 1).await;
    client.raw("XGROUP DESTROY").key("s").arg("g").query::<()>().await?;
    let _ = orphan.succeed.send(());
    assert_eq!(driven.expect(id, 1).await.delivery.receipt(), None);
    Ok(())
}

#[tokio::test]
async fn a_stopping_worker_gives_back_the_jobs_of_a_lost_reply() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1))).await;
    let id = add(&client).await;
    let proxy = LossyProxy::start(plain_address(&cluster, 0), ("XTAKE", "receipt"), async || ()).await;
    proxy.losses.store(usize::MAX, Ordering::SeqCst);
    let driven = Driven::start(Client::connect([&proxy.address]).await?.worker("s", "g", "c")).await;
    wait_until("a reply is lost", async || proxy.losses.load(Ordering::SeqCst) < usize::MAX).await;
    driven.worker.stop().await?;
    let job = client.xtake("s", "g", "other").await?.remove(0);
    assert_eq!((job.entry.id, job.attempt), (id, 1));
    Ok(())
}

#[tokio::test]
async fn attached_writes_apply_once_and_in_order_through_a_restart_and_a_failover() -> Outcome {
    const JOBS: u64 = 300;
    const KEYS: u64 = 10;
    let mut cluster = start(3, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    client.xgroup_create("s", "g", GroupStart::First).await?;
    client.xgroup_set_policy("s", "g", &Policy::default().ack_wait(2000 * MS).key_field("k")).await?;
    let jobs = (0..JOBS).map(|n| client.xadd("s").field("k", n % KEYS).field("n", n).call());
    jobs.fold(client.transaction(), |all, job| all.with(job)).run().await?;

    // Permits keep some jobs back for each fault, on a machine of any speed.
    let permits = Arc::new(Semaphore::new(100));
    let shared = (client.clone(), permits.clone());
    let handler = move |job: Delivery| {
        let (client, permits) = shared.clone();
        async move {
            permits.acquire().await.expect("open").forget();
            job.attach(client.xadd("{s}out").field("n", job.entry.get("n").unwrap_or_default()).call())?;
            job.attach(increment(&client, "{s}n"))
        }
    };
    let builder = client.worker("s", "g", "c").concurrency(8).block(50 * MS).require_receipts();
    let (leader, first) = (leader_of(&cluster, "s").await, builder.clone().run(handler.clone()).await?);
    wait_until("the first commits", async || counter(&client).await > 0).await;
    first.abort().await?;
    let second = builder.run(handler).await?;
    permits.add_permits(150);
    wait_until("commits after the restart", async || counter(&client).await > 100).await;
    cluster.kill(leader).await?;
    permits.add_permits(100_000);
    wait_until("all commits", async || counter(&client).await >= JOBS).await;
    until_nothing_is_pending(&client).await;
    second.stop().await?;

    let outputs = client.xrange("{s}out", EntryId::MIN, EntryId::MAX).await?;
    let mut numbers: Vec<u64> = outputs.iter().filter_map(|entry| entry.get_str("n")?.parse().ok()).collect();
    let mut expected = Vec::from_iter(0..JOBS);
    numbers.sort_by_key(|n| n % KEYS);
    expected.sort_by_key(|n| n % KEYS);
    assert_eq!((numbers, counter(&client).await), (expected, JOBS));
    Ok(())
}

#[tokio::test]
async fn a_handler_is_notified_when_its_worker_cannot_reach_the_server() -> Outcome {
    let (mut cluster, client) = setup(Some(Policy::default().ack_wait(500 * MS))).await;
    add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c")).await;
    let attempt = timeout(PATIENCE, driven.calls.recv()).await?.expect("a job");
    cluster.kill(0).await?;
    timeout(PATIENCE, attempt.delivery.lease_lost()).await?;
    assert_eq!(driven.worker.abort().await?.failures, 0);
    Ok(())
}

#[tokio::test]
async fn the_pipeline_example_bills_each_order_once() -> Outcome {
    let cluster = start(1, "").await;
    let output = Running::spawn(&example_binary("pipeline")?, &cluster.addresses(), &[])?.finish().await?;
    let expected = ["attempt 2 after: the tax service is busy", "3 invoices, total 60"];
    assert!(output.success() && output.stdout.lines().eq(expected), "{output}");
    Ok(())
}
