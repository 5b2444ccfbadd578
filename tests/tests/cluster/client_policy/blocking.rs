//! Workers whose handlers block the runtime. Each runtime here has a single thread.

use super::receipts::{counter, increment};
use super::{DEAD, Driven, MS, Outcome, add, attempts, first_entry, setup};
use std::sync::{Mutex, mpsc};
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use weir_client::{Client, Delivery, Due};
use weir_harness::testing::wait_until;

#[tokio::test]
async fn handlers_that_block_past_ackwait_finish_their_first_attempts() -> Outcome {
    const ACK_WAIT: Duration = Duration::from_secs(2);
    let (cluster, client) = setup(Some(attempts(1).ack_wait(ACK_WAIT))).await;
    let shared = client.clone();
    let handler = move |job: Delivery| {
        if job.entry.get("late").is_none() {
            std::thread::sleep(2 * ACK_WAIT);
        }
        std::future::ready(job.attach(increment(&shared, "{s}n")))
    };
    let first = client.worker("s", "g", "first").run(handler.clone()).await?;
    let second = Client::connect(cluster.addresses()).await?.worker("s", "g", "second").run(handler).await?;
    // This job goes to the idle worker while the runtime is blocked.
    client.xschedule("s", "t", Due::In(300 * MS), [("late", "1")]).await?;
    add(&client).await;

    wait_until("both commits", async || counter(&client).await == 2).await;
    let acknowledged = first.stop().await?.acknowledged + second.stop().await?.acknowledged;
    assert_eq!((acknowledged, client.xlen(DEAD).await?), (2, 0));
    Ok(())
}

#[tokio::test]
async fn a_runtime_that_stays_blocked_past_the_handler_timeout_loses_its_job() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1).ack_wait(500 * MS))).await;
    add(&client).await;
    let (addresses, (unblock, blocked)) = (cluster.addresses(), mpsc::channel::<()>());
    let (exit, exited) = tokio::sync::oneshot::channel::<()>();
    let blocked = Mutex::new(blocked);
    let handler = move |_: Delivery| std::future::ready(blocked.lock().expect("not poisoned").recv());
    let program = spawn_blocking(move || -> Outcome {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(Client::connect(addresses))?;
        let _worker =
            runtime.block_on(client.worker("s", "g", "c").handler_timeout(100 * MS).run(handler))?;
        let _ = runtime.block_on(exited);
        Ok(())
    });
    assert_eq!(first_entry(&client, DEAD).await.get_str("dead-reason"), Some("ack-timeout"));
    drop((unblock, exit));
    program.await?
}

#[tokio::test]
async fn a_worker_stops_renewing_when_its_runtime_shuts_down() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1))).await;
    let (addresses, id) = (cluster.addresses(), add(&client).await);
    let program = spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let client = runtime.block_on(Client::connect(addresses)).expect("connected");
        let mut driven = runtime.block_on(Driven::start(client.worker("s", "g", "c").lease(100 * MS)));
        let attempt = runtime.block_on(driven.expect(id, 1));
        (driven, attempt)
    });
    let _still_held = program.await?;
    client.xgroup_set_policy("s", "g", &attempts(1).ack_wait(500 * MS)).await?;
    assert_eq!(first_entry(&client, DEAD).await.get_str("dead-reason"), Some("ack-timeout"));
    Ok(())
}

#[tokio::test]
async fn a_member_keeps_its_partition_while_its_handler_blocks() -> Outcome {
    const LEASE: Duration = Duration::from_secs(4);
    let (_cluster, client) = setup(None).await;
    let topic = client.topic("t", 1).await?;
    topic.producer().append("k", [("n", "1")]).await?;
    let (handled, mut deliveries) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |job: Delivery| {
        std::thread::sleep(LEASE);
        std::future::ready(handled.send(job.deliveries))
    };
    let member = topic.consumer("g", "m").lease(LEASE).run(handler).await?;
    assert_eq!(deliveries.recv().await, Some(1));
    let done = member.stop().await?;
    assert_eq!((done.acknowledged, done.claimed), (1, 0));
    Ok(())
}

#[tokio::test]
async fn a_member_that_stays_blocked_past_the_handler_timeout_loses_its_partition() -> Outcome {
    const LEASE: Duration = Duration::from_secs(2);
    let (cluster, client) = setup(None).await;
    let topic = client.topic("t", 1).await?;
    topic.producer().append("k", [("n", "1")]).await?;
    let (addresses, (unblock, blocked)) = (cluster.addresses(), mpsc::channel::<()>());
    let (exit, exited) = tokio::sync::oneshot::channel::<()>();
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel::<()>();
    let blocked = Mutex::new(blocked);
    let handler = move |_: Delivery| {
        let _ = started.send(());
        std::future::ready(blocked.lock().expect("not poisoned").recv())
    };
    let program = spawn_blocking(move || -> Outcome {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(Client::connect(addresses))?;
        let member = runtime.block_on(client.topic("t", 1))?.consumer("g", "a").lease(LEASE);
        let _member =
            runtime.block_on(member.workers(|worker| worker.handler_timeout(100 * MS)).run(handler))?;
        let _ = runtime.block_on(exited);
        Ok(())
    });
    assert_eq!(starts.recv().await, Some(()));
    let succeed = |_: Delivery| std::future::ready(Ok::<(), String>(()));
    let other = topic.consumer("g", "b").lease(LEASE).run(succeed).await?;
    wait_until("the partition moves", async || !other.owned().is_empty()).await;
    drop((unblock, exit));
    program.await?
}
