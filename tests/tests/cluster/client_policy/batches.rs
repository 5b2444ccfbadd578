//! Batch handlers, and faults in the middle of the runs that they get.

use super::ahead::{add_jobs, append, held, log, number, until_logged};
use super::full_node::fill;
use super::{HOUR, MS, Outcome, attempts, setup};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use weir_client::{Batch, Client, Error, JobState, NewJob, Settle, TakenJob, Worker, WorkerBuilder};
use weir_harness::testing::{PATIENCE, ask, assert_has, connect, wait_until};

type Results = Vec<Result<u64, &'static str>>;

/// A handler call, which fails as a whole when this is dropped.
struct Call {
    jobs: Batch,
    results: oneshot::Sender<Results>,
}

impl Call {
    /// Logs each job, and makes its number its result unless it is `failing`.
    fn finish(self, client: &Client, failing: &[u64]) {
        self.jobs.iter().for_each(|job| append(client, job, "{s}log"));
        let results =
            self.jobs.iter().map(number).map(|n| if failing.contains(&n) { Err("bad") } else { Ok(n) });
        self.results.send(results.collect()).expect("the handler runs");
    }
}

struct Batches {
    worker: Worker,
    calls: mpsc::UnboundedReceiver<Call>,
}

impl Batches {
    async fn start(builder: WorkerBuilder) -> Batches {
        let (started, calls) = mpsc::unbounded_channel();
        let handler = move |jobs: Batch| {
            let (results, finished) = oneshot::channel::<Results>();
            let _ = started.send(Call { jobs, results });
            async move { finished.await.map_err(|_| "dropped") }
        };
        Batches {
            worker: builder.block(50 * MS).run_batches_with_results(handler).await.expect("a worker"),
            calls,
        }
    }

    async fn next(&mut self) -> Call {
        timeout(PATIENCE, self.calls.recv()).await.expect("a batch in time").expect("the worker runs")
    }

    async fn expect(&mut self, numbers: &[u64], attempt: u64) -> Call {
        let batch = self.next().await;
        assert_eq!(Vec::from_iter(batch.jobs.iter().map(number)), numbers);
        assert!(batch.jobs.iter().all(|job| job.deliveries == attempt));
        batch
    }
}

#[tokio::test]
async fn a_full_batch_starts_and_a_partial_one_is_returned_at_shutdown() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3))).await;
    add_jobs(&client, 5, 1).await;
    let mut batches = Batches::start(client.worker("s", "g", "c").batch_size(3).batch_wait(HOUR)).await;
    batches.expect(&[0, 1, 2], 1).await.finish(&client, &[1]);
    batches.expect(&[1], 2).await.finish(&client, &[]);
    until_logged(&client, 3).await;
    wait_until("the next batch is gathering", async || held(&client).await == 2).await;
    let done = batches.worker.stop().await?;
    assert_eq!((done.acknowledged, done.failures, held(&client).await), (3, 1, 0));
    Batches::start(client.worker("s", "g", "c")).await.expect(&[3, 4], 1).await;
    Ok(())
}

#[tokio::test]
async fn a_batch_that_keeps_failing_is_split_and_spends_one_attempt() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3))).await;
    add_jobs(&client, 16, 1).await;
    let mut batches = Batches::start(client.worker("s", "g", "c").batch_size(16).batch_wait(HOUR)).await;
    let all = Vec::from_iter(0..16);
    for attempt in [1, 2, 2] {
        drop(batches.expect(&all, attempt).await);
    }
    let mut finished = 0;
    while finished < 16 {
        let part = batches.next().await;
        // The parts may grow again with each success.
        assert!(part.jobs.len() <= finished.max(2), "{} jobs after {finished}", part.jobs.len());
        assert!(part.jobs.iter().all(|job| job.deliveries == 2));
        finished += part.jobs.len();
        part.finish(&client, &[]);
    }
    until_logged(&client, 16).await;
    Ok(())
}

#[tokio::test]
async fn the_last_attempts_of_a_failed_batch_run_alone() -> Outcome {
    for why in ["dropped", "1 outcomes for 3 jobs"] {
        let (_cluster, client) = setup(Some(attempts(2))).await;
        add_jobs(&client, 3, 1).await;
        let mut batches = Batches::start(client.worker("s", "g", "c")).await;
        let batch = batches.expect(&[0, 1, 2], 1).await;
        batch.jobs[0].give_up();
        if why == "dropped" {
            drop(batch);
        } else {
            batch.results.send(vec![Ok(0)]).expect("the handler runs");
        }
        for _ in 0..3 {
            let retry = batches.next().await;
            assert_eq!((retry.jobs.len(), retry.jobs[0].deliveries), (1, 2));
            assert_has(retry.jobs[0].previous_error().expect("an error"), why);
            retry.finish(&client, &[]);
        }
        assert_eq!(batches.worker.stop().await?.acknowledged, 3);
    }
    Ok(())
}

#[tokio::test]
async fn a_last_attempt_does_not_wait_behind_another_retry() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3))).await;
    add_jobs(&client, 2, 1).await;
    let take = async || client.xtake("s", "g", "other").count(2).await.expect("taken");
    let fail = async |job: &TakenJob| client.xsettle("s", "g", Settle::Fail, [job.receipt]).await;
    let first = take().await;
    fail(&first[1]).await?;
    let second = take().await;
    fail(&first[0]).await?;
    fail(&second[0]).await?;
    let mut batches = Batches::start(client.worker("s", "g", "c")).await;
    batches.expect(&[1], 3).await.finish(&client, &[]);
    batches.expect(&[0], 2).await;
    Ok(())
}

#[tokio::test]
async fn unsupported_batch_options_are_rejected() {
    let (_cluster, client) = setup(Some(attempts(1))).await;
    let worker = || client.worker("s", "g", "c");
    for (builder, why) in [
        (worker(), "deliveries_max"),
        (worker().batch_size(0), "batch_size must"),
        (worker().batch_size(1001), "batch_size must"),
        (worker().prefetch(2), "prefetch"),
        (worker().take_ahead(true), "take_ahead"),
    ] {
        let result = builder.run_batches(|_| async { Ok::<(), Error>(()) }).await;
        assert_has(&result.unwrap_err().to_string(), why);
    }
}

#[tokio::test]
async fn a_refused_write_or_a_failure_returns_the_rest_of_the_run() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(2).key_field("key"))).await;
    add_jobs(&client, 7, 1).await;
    let mut batches = Batches::start(client.worker("s", "g", "c").runs(true)).await;
    let batch = batches.expect(&[0, 1, 2, 3, 4, 5, 6], 1).await;
    append(&client, &batch.jobs[2], "s");
    batch.finish(&client, &[5]);
    let retry = batches.expect(&[2], 2).await;
    assert_has(retry.jobs[0].previous_error().expect("an error"), "WRONGTYPE");
    retry.finish(&client, &[]);
    batches.expect(&[3, 4, 5, 6], 1).await.finish(&client, &[5]);
    batches.expect(&[5], 2).await.finish(&client, &[]);
    batches.expect(&[6], 1).await.finish(&client, &[]);
    assert_eq!(batches.worker.stop().await?.failures, 2);
    assert_eq!(log(&client).await, Vec::from_iter(0..7_u64));
    Ok(())
}

#[tokio::test]
async fn a_run_waits_for_room_without_repeating_its_handlers() -> Outcome {
    let (cluster, client) = setup(Some(attempts(2).key_field("key"))).await;
    add_jobs(&client, 4, 1).await;
    let mut batches = Batches::start(client.worker("s", "g", "c").runs(true)).await;
    let batch = batches.expect(&[0, 1, 2, 3], 1).await;
    fill(&cluster, &client).await?;
    batch.jobs[1].attach(client.raw("SET").key("{s}large").arg("x".repeat(100_000)).query::<()>())?;
    batch.finish(&client, &[]);
    let errors = async || ask(&mut connect(&cluster, 0).await, "INFO errorstats").await;
    wait_until("a commit is refused", async || errors().await.contains("EXECABORT")).await;
    assert!(log(&client).await.len() <= 1);

    client.del(["{s}ballast"]).await?;
    assert_eq!(batches.worker.stop().await?.failures, 0);
    assert_eq!(log(&client).await, Vec::from_iter(0..4_u64));
    Ok(())
}

#[tokio::test]
async fn a_refused_fan_out_returns_its_run_so_that_other_keys_can_make_room() -> Outcome {
    let (cluster, client) = setup(Some(attempts(2).key_field("key"))).await;
    let queue = client.queue("s");
    let job = |n: u64, key| NewJob::new(&n).key(key).group("g");
    let jobs = queue.submit_many([job(0, "a"), job(1, "a")]).await?;
    let mut batches = Batches::start(client.worker("s", "g", "c").concurrency(1).runs(true)).await;
    let batch = batches.expect(&[0, 1], 1).await;
    queue.submit(job(2, "b")).await?;
    fill(&cluster, &client).await?;

    batch.jobs[0].submit(&queue, job(3, "c"))?;
    batch.jobs[0].submit(&queue, job(4, "d"))?;
    batch.finish(&client, &[]);
    let _other_key = batches.expect(&[2], 1).await;
    wait_until("the return", async || super::records::state(&jobs[0]).await == JobState::Retrying).await;
    assert_eq!(jobs[0].status().await?.map(|status| status.attempt), Some(0));
    Ok(())
}

#[tokio::test]
async fn a_job_that_is_cancelled_in_a_run_commits_nothing() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(2).key_field("key"))).await;
    let jobs = client.queue("s").submit_many((0..5_u64).map(|n| NewJob::new(&n).key("k").group("g"))).await?;
    let mut batches = Batches::start(client.worker("s", "g", "c").runs(true)).await;
    let batch = batches.expect(&[0, 1, 2, 3, 4], 1).await;
    assert_eq!(jobs[2].cancel().await?, Some(JobState::Cancelling));
    batch.finish(&client, &[]);
    let rest = batches.expect(&[3, 4], 1).await;
    rest.jobs[1].progress(&7)?;
    rest.finish(&client, &[]);
    assert_eq!(batches.worker.stop().await?.failures, 0);
    assert_eq!(log(&client).await, [0_u64, 1, 3, 4]);
    assert_eq!(super::records::state(&jobs[2]).await, JobState::Cancelled);
    assert_eq!(jobs[4].result::<u64>(PATIENCE).await?, 4);
    assert_eq!(jobs[4].status().await?.expect("a record").progress::<u8>()?, Some(7));
    Ok(())
}
