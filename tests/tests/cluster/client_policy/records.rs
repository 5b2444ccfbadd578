//! Jobs with records: submissions, handles, and the worker's results, progress, inputs and cancellations.

use super::receipts::{counter, increment, restricted};
use super::{DEAD, HOUR, MS, Outcome, add, attempts, first_entry, setup};
use crate::client_commands::{LossyProxy, plain_address};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use weir_client::{
    Client, Delivery, EntryId, Error, GroupStart, JobError, JobHandle, JobState, JobStatus, NewJob, Observer,
    Options, Queue, Worker, WorkerBuilder,
};
use weir_harness::testing::{PATIENCE, assert_has, leader_of, start, wait_until};

/// A job for the group `g`, whose data is its id.
pub(super) fn job(id: &str) -> NewJob {
    NewJob::new(id).id(id).group("g")
}

async fn status(job: &JobHandle) -> JobStatus {
    job.status().await.expect("a reply").expect("a record")
}

pub(super) async fn state(job: &JobHandle) -> JobState {
    status(job).await.state
}

async fn failure(job: &JobHandle) -> JobStatus {
    match job.result::<Value>(PATIENCE).await {
        Err(JobError::Failed(status)) => *status,
        other => panic!("{other:?}"),
    }
}

/// A handler call, which fails when this is dropped.
pub(super) struct HandlerCall {
    pub(super) delivery: Delivery,
    result: oneshot::Sender<Value>,
}

impl HandlerCall {
    pub(super) fn finish(self, result: Value) {
        self.result.send(result).expect("the handler runs");
    }
}

/// A worker whose results the test chooses.
pub(super) struct Scripted {
    pub(super) worker: Worker,
    calls: mpsc::UnboundedReceiver<HandlerCall>,
}

impl Scripted {
    pub(super) async fn start(builder: WorkerBuilder) -> Scripted {
        let (started, calls) = mpsc::unbounded_channel();
        let handler = move |delivery| {
            let (result, finished) = oneshot::channel();
            let _ = started.send(HandlerCall { delivery, result });
            finished
        };
        Scripted { worker: builder.block(50 * MS).run_with_results(handler).await.expect("a worker"), calls }
    }

    /// The id is empty for a job without a record.
    pub(super) async fn expect(&mut self, id: &str) -> HandlerCall {
        let Ok(Some(call)) = timeout(PATIENCE, self.calls.recv()).await else { panic!("{id} did not start") };
        assert_eq!(call.delivery.record_id().unwrap_or_default(), id);
        call
    }
}

#[tokio::test]
async fn a_handle_follows_a_job_to_its_result() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(2))).await;
    let queue = client.queue("s");
    assert_eq!((queue.job("a").status().await?, queue.job("a").cancel().await?), (None, None));
    for id in ["a", ""] {
        assert_eq!(queue.job(id).result::<()>(PATIENCE).await, Err(JobError::NotFound(id.into())));
    }
    let handle = queue.submit(job("a").name("report").expires(HOUR)).await?;
    assert!(matches!(handle.result::<()>(MS).await, Err(JobError::Timeout { .. })));

    let mut scripted = Scripted::start(client.worker("s", "g", "c")).await;
    scripted.expect("a").await.delivery.progress(&1)?;
    let second = scripted.expect("a").await;
    let running = status(&handle).await;
    assert_eq!((running.progress::<u8>()?, running.state, running.attempt), (Some(1), JobState::Running, 2));
    second.delivery.progress(&2)?;
    wait_until("the progress", async || status(&handle).await.progress::<u8>() == Ok(Some(2))).await;
    second.delivery.progress(&3)?;
    second.finish(json!(["é", 7]));

    assert_eq!(handle.result::<(String, u8)>(Duration::MAX).await?, ("é".to_owned(), 7));
    assert!(matches!(handle.result::<bool>(PATIENCE).await, Err(JobError::Client(Error::Invalid(_)))));
    let done = status(&queue.submit(job("a")).await?).await;
    assert_eq!((done.progress::<u8>()?, done.name.as_deref(), done.error), (Some(3), Some("report"), None));
    assert_eq!(done.expires_ms, done.submitted_ms.map(|ms| ms + 3_600_000));
    assert_eq!(handle.cancel().await?, Some(JobState::Done));

    client.raw("XCFGSET").key("s").args(["JOBS-BYTES", "1"]).query::<()>().await?;
    wait_until("the record shrinks", async || status(&handle).await.is_shrunk).await;
    assert_eq!(handle.result::<Value>(PATIENCE).await, Err(JobError::ResultDiscarded("a".into())));
    Ok(())
}

#[tokio::test]
async fn a_queue_that_is_set_up_follows_keys_and_priorities_and_deletes_finished_jobs() -> Outcome {
    let cluster = start(1, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    let queue = client.queue("books");
    for _ in 0..2 {
        queue.set_up("mail").attempts(3).await?;
    }
    let new = |id: &str| NewJob::new(id).id(id);
    let jobs = [new("late").priority(5), new("first").key("k"), new("second").key("k").priority(1)];
    let handles = queue.submit_many(jobs).await?;
    wait_until("the jobs are indexed", async || {
        client.xinfo_key("books", "mail", "k").await.is_ok_and(|key| key.is_some_and(|key| key.backlog == 2))
    })
    .await;
    let mut scripted = Scripted::start(client.worker("books", "mail", "c")).await;
    for id in ["first", "second", "late"] {
        scripted.expect(id).await.finish(json!(id));
    }
    assert_eq!(handles[0].result::<String>(Duration::MAX).await?, "late");
    wait_until("the jobs are deleted", async || client.xlen("books").await == Ok(0)).await;
    assert!(matches!(client.queue("a}b").set_up("g").await, Err(Error::Invalid(_))));
    Ok(())
}

#[tokio::test]
async fn a_script_that_returns_a_transient_code_runs_once_and_a_wait_may_be_endless() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(1))).await;
    for code in ["BUSY", "TRYAGAIN"] {
        let script =
            weir_client::Script::new(format!("redis.call('INCR', KEYS[1]) return {{ err = '{code} no' }}"));
        let error = client.eval(&script).key("runs").query::<()>().await.unwrap_err();
        assert_eq!(client.raw("GETDEL").key("runs").query::<String>().await?, "1");
        assert!(matches!(error, Error::Server(_)), "{error}");
    }
    client.queue("s").submit(job("a")).await?;
    assert_eq!(client.xtake("s", "g", "c").block(Duration::MAX).await?.len(), 1);
    let read = client.raw("XREAD").args(["BLOCK", "0", "STREAMS"]).key("s").args(["0"]).blocks(Duration::MAX);
    read.query::<weir_resp::Value>().timeout(Duration::MAX).await?;
    assert_eq!(client.wait(0, Duration::MAX).await?, 0);
    Ok(())
}

#[tokio::test]
async fn submissions_are_merged_and_survive_a_lost_reply() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1))).await;
    let proxy = LossyProxy::start(plain_address(&cluster, 0), ("", "added"), async || ()).await;
    let queue = Client::connect([&proxy.address]).await?.queue("s");
    proxy.losses.store(2, Ordering::SeqCst);
    assert!(!queue.submit(NewJob::new(&1)).await?.is_merged());
    let debounced = |id: &str| job(id).debounce("n").delay(HOUR);
    let handles = queue
        .submit_many([job("a").unique("n"), job("b").unique("n"), debounced("c"), debounced("d")])
        .await?;
    let shown = Vec::from_iter(handles.iter().map(|handle| (handle.id(), handle.is_merged())));
    assert_eq!(shown, [("a", false), ("a", true), ("c", false), ("c", true)]);
    assert_eq!((proxy.losses.load(Ordering::SeqCst), client.xlen("s").await?), (0, 2));

    let last = queue.submit(job("e").after(["b", "d"])).await?;
    assert_eq!(status(&last).await.remaining, 2);
    assert_eq!(last.cancel_with_inputs().await?, Some(JobState::Cancelled));
    for handle in &handles {
        assert_eq!(failure(handle).await.state, JobState::Cancelled);
    }
    Ok(())
}

#[tokio::test]
async fn a_refused_submission_says_why_and_which_jobs_exist() -> Outcome {
    let (cluster, client) = setup(None).await;
    let queue = client.queue("s");
    for (bad, why) in [
        (job(""), "id must have"),
        (job("b").priority(6), "priority"),
        (job("b").debounce("n"), "needs a delay"),
        (job("b").max_delay(HOUR), "needs debounce"),
        (job("b").delay(HOUR).expires(HOUR), "expire before"),
        (job("b").allow_failures(), "needs after"),
        (job("b").unique("n").after(["a"]), "only one of"),
        (job("b").after(std::iter::repeat_n("a", 10_001)), "10,000 inputs"),
    ] {
        assert_has(&queue.submit_many([job("a"), bad]).await.unwrap_err().to_string(), why);
    }
    let denied = restricted(&cluster, "-xsubmit -xjob").await.queue("s");
    assert!(matches!(denied.submit_many([job("a")]).await.unwrap_err().error, Error::Auth(_)));
    assert!(matches!(denied.job("a").result::<()>(PATIENCE).await, Err(JobError::Client(Error::Auth(_)))));
    assert_eq!(client.xlen("s").await?, 0);

    let partial = queue.submit_many([job("a"), job("b").after(["invented"]), job("c")]).await.unwrap_err();
    assert_has(&partial.to_string(), "NOJOB");
    assert_eq!(Vec::from_iter(partial.handles.iter().map(Option::is_some)), [true, false, true]);
    Ok(())
}

#[tokio::test]
async fn a_result_that_is_too_large_kills_only_a_job_with_a_record() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(9))).await;
    let mut scripted = Scripted::start(client.worker("s", "g", "c")).await;
    // Only the server finds that the last two do not fit beside the name.
    for (id, spare, attaches) in [("a", 0, true), ("b", 10, true), ("c", 10, false)] {
        let handle = client.queue("s").submit(job(id).name("report")).await?;
        let call = scripted.expect(id).await;
        if attaches {
            call.delivery.attach(increment(&client, "{s}n"))?;
        }
        call.finish("x".repeat((1 << 20) - spare).into());
        let dead = failure(&handle).await;
        assert_has(&dead.to_string(), "result");
        assert_eq!((dead.state, dead.attempt, counter(&client).await), (JobState::Dead, 1, 0));
    }
    add(&client).await;
    let (plain, large) = (scripted.expect("").await, "x".repeat(1 << 20));
    plain.delivery.progress(&large)?;
    plain.finish(large.into());
    assert_eq!(scripted.worker.stop().await?.acknowledged, 1);
    Ok(())
}

/// Counts lost leases and failures.
#[derive(Clone, Default)]
struct Complaints(Arc<AtomicUsize>);

impl Observer for Complaints {
    fn handled(&self, _: &[u8], _: EntryId, _: Duration, failure: Option<&str>) {
        self.0.fetch_add(usize::from(failure.is_some()), Ordering::SeqCst);
    }

    fn lost(&self, _: &[u8], _: EntryId, _: Duration) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn a_cancelled_job_commits_nothing_and_ends_with_its_handler() -> Outcome {
    let (cluster, client) = setup(Some(attempts(9))).await;
    let (queue, complaints) = (client.queue("s"), Complaints::default());
    let observed =
        Client::connect_with(cluster.addresses(), Options::default().observer(complaints.clone())).await?;
    let mut scripted = Scripted::start(observed.worker("s", "g", "c").lease(100 * MS).prefetch(2)).await;
    for ending in ["error", "null", "result", "write"] {
        let handles = queue.submit_many([job(ending), NewJob::new(&()).group("g")]).await?;
        let (running, prefetched, call) = (&handles[0], &handles[1], scripted.expect(ending).await);
        wait_until("the prefetch", async || state(prefetched).await == JobState::Running).await;
        for handle in &handles {
            assert_eq!(handle.cancel().await?, Some(JobState::Cancelling));
        }
        timeout(PATIENCE, call.delivery.lease_lost()).await?;
        assert_eq!(failure(prefetched).await.state, JobState::Cancelled);
        assert_eq!(state(running).await, JobState::Cancelling);
        if ending == "write" {
            call.delivery.submit(&queue, job("child"))?;
        }
        match ending {
            "error" => drop(call),
            "result" => call.finish(json!(1)),
            _ => call.finish(Value::Null),
        }
        let ended = failure(running).await;
        assert_eq!((ended.state, ended.result_json), (JobState::Cancelled, None), "{ending}");
    }
    assert_eq!((queue.job("child").status().await?, complaints.0.load(Ordering::SeqCst)), (None, 0));

    queue.submit(job("stolen")).await?;
    let call = scripted.expect("stolen").await;
    client.xclaim("s", "g", "other", Duration::ZERO, [call.delivery.entry.id]).await?;
    wait_until("a real loss is reported", async || complaints.0.load(Ordering::SeqCst) == 1).await;
    drop(call);
    let done = scripted.worker.stop().await?;
    assert_eq!((done.acknowledged, done.failures), (0, 0));
    Ok(())
}

#[tokio::test]
async fn a_failed_input_kills_its_dependent_and_replaying_both_repairs_the_flow() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(1))).await;
    let jobs = [job("page"), job("strict").after(["page"]), job("lenient").after(["page"]).allow_failures()];
    let handles = client.queue("s").submit_many(jobs).await?;
    let mut scripted = Scripted::start(client.worker("s", "g", "c").concurrency(2)).await;
    drop(scripted.expect("page").await);
    let lenient = scripted.expect("lenient").await;
    assert_eq!(lenient.delivery.inputs()?[0].state, JobState::Dead);
    lenient.finish(Value::Null);
    assert_has(&failure(&handles[1]).await.to_string(), "InputFailed: job page is dead");

    for handle in &handles[..2] {
        let entry = status(handle).await.entry.expect("an entry");
        assert!(client.xgroup_replay("s", "g", entry, [("data", "null")]).await?);
    }
    // A later job shows that the worker has taken the dependent, and has given it back.
    let page = scripted.expect("page").await;
    client.xadd("s").field("after", 1).await?;
    assert!(matches!(scripted.expect("").await.delivery.inputs(), Err(Error::Invalid(_))));
    page.finish(json!(5));
    let strict = scripted.expect("strict").await;
    assert_eq!((strict.delivery.inputs()?[0].result::<u8>()?, strict.delivery.deliveries), (5, 1));
    Ok(())
}

async fn import(queue: Queue, delivery: Delivery) -> Result<Vec<u64>, JobError> {
    match delivery.record_id() {
        Some("import") => {
            let pages = (0..250).map(|number| delivery.submit(&queue, NewJob::new(&number).group("g")));
            let pages = pages.collect::<Result<Vec<_>, Error>>()?;
            let bind = delivery.submit(&queue, job("bind").after(pages.iter().rev()))?;
            assert!(matches!(bind.result::<()>(HOUR).await, Err(JobError::Client(Error::Invalid(_)))));
            Ok(Vec::new())
        }
        Some("bind") => delivery.inputs()?.iter().map(|page| Ok(page.result::<[u64; 1]>()?[0])).collect(),
        _ => Ok(vec![delivery.entry.json("data")?]),
    }
}

#[tokio::test]
async fn results_are_awaited_through_a_failover_and_a_handler_fans_out_and_in() -> Outcome {
    let mut cluster = start(3, "").await;
    let client = Client::connect(cluster.addresses()).await?;
    client.xgroup_create("s", "g", GroupStart::First).await?;
    client.xgroup_set_policy("s", "g", &attempts(1)).await?;
    let queue = client.queue("s");
    let numbers = (0..1001).map(|number| NewJob::new(&number).group("g"));
    let (handles, bind) = (queue.submit_many(numbers.chain([job("import")])).await?, queue.job("bind"));

    let results = try_join_all(handles.iter().map(|handle| handle.result::<Vec<u64>>(2 * PATIENCE)));
    let work = async {
        let leader = leader_of(&cluster, "s").await;
        cluster.kill(leader).await.expect("killed");
        wait_until("a new leader", async || client.xlen("s").await.is_ok()).await;
        let builder = client.worker("s", "g", "c").concurrency(64);
        builder.run_with_results(move |delivery| import(queue.clone(), delivery)).await.expect("a worker")
    };
    let (results, _worker) = tokio::join!(results, work);
    assert_eq!(results?.concat(), Vec::from_iter(0..1001_u64));
    assert_eq!(bind.result::<Vec<u64>>(PATIENCE).await?, Vec::from_iter((0..250_u64).rev()));
    Ok(())
}

#[tokio::test]
async fn a_worker_without_a_policy_does_not_record_a_failure_as_done() -> Outcome {
    let (_cluster, client) = setup(None).await;
    let handle = client.queue("s").submit(job("a")).await?;
    let builder = client.worker("s", "g", "c").deliveries_max(1).dead_letters(DEAD);
    let _worker = builder.run(async |_| Err("no")).await?;
    assert_eq!(failure(&handle).await.state, JobState::Cancelled);
    assert_eq!(first_entry(&client, DEAD).await.json::<String>("data")?, "a");

    failure(&client.queue("s").submit(job("b").after(["a"])).await?).await;
    let letters = client.xrange(DEAD, EntryId::MIN, EntryId::MAX).await?;
    assert_eq!(letters[1].get_str("dead-reason"), Some("InputFailed: job a is cancelled"));
    Ok(())
}
