//! The client library at its default options: a `Producer`, a `Worker` that commits one output for each job, and a `Queue`
//! whose jobs have results.

use std::{collections::BTreeMap, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::sleep;
use weir_client::{Appended, Client, Delivery, EntryId, Error, JobError, NewJob, Options, Worker};
use weir_env::Env;
use weir_resp::ErrorKind;

use super::{Phase, Stage, client::plain_address};
use crate::invariants::{outputs_appear_once, records_end_once};

const JOBS: &str = "{library}:jobs";
const OUTPUTS: &str = "{library}:outputs";
const RECORDED: &str = "{library}:recorded";
const GROUP: &str = "workers";
const POLL: Duration = Duration::from_millis(50);
const RESULT_WAIT: Duration = Duration::from_secs(20);
/// The default time for which the record of an ended job is kept, less the 8 s by which a plan's clocks may jump.
const RECORD_LIFE: Duration = Duration::from_secs(92);
const HANDLER_TIME: Duration = Duration::from_millis(5);

/// Runs on a host of its own until every job has its output.
pub(crate) async fn run(stage: Stage, env: Env) -> turmoil::Result {
    stage.reports.borrow_mut().is_library_running = true;
    while stage.phase.get() < Phase::Work {
        sleep(POLL).await;
    }
    if let Err(error) = use_library(&stage, env).await {
        stage.recorder.violation("errors_are_expected", format!("the client library failed: {error}"));
    }
    stage.reports.borrow_mut().is_library_running = false;
    Ok(())
}

async fn use_library(stage: &Stage, env: Env) -> Result<(), Error> {
    let address =
        |(address, _): &(String, _)| if stage.crowd.plain { plain_address(address) } else { address.clone() };
    let (nodes, options) = (Vec::from_iter(stage.nodes.iter().map(address)), Options::default().env(env));
    let client = insist(async || Client::connect_with(nodes.clone(), options.clone()).await).await?;
    tokio::try_join!(produce_and_work(stage, &client), submit_and_await(stage, &client)).map(drop)
}

/// Submits jobs with records, of which each returns its own ID.
async fn submit_and_await(stage: &Stage, client: &Client) -> Result<(), Error> {
    let worker = insist(async || {
        create_group(client, RECORDED).await?;
        let run =
            async |delivery: Delivery| delivery.record_id().map(str::to_owned).ok_or("the job has no record");
        client.worker(RECORDED, GROUP, "w").concurrency(4).run_with_results(run).await
    })
    .await?;
    let (queue, mut handles) = (client.queue(RECORDED), Vec::new());
    while stage.phase.get() < Phase::Heal {
        let id = format!("job{}", handles.len());
        let began = stage.trace.precise_now();
        handles.push((began, insist(async || queue.submit(NewJob::new(&()).id(&id)).await).await?));
        sleep(Duration::from_millis(stage.crowd.pause_ms_max)).await;
    }
    for (began, handle) in &handles {
        match handle.result::<String>(RESULT_WAIT).await {
            Ok(result) if result == handle.id() => {}
            // Its record has been kept for as long as the stream promises.
            Err(JobError::NotFound(_) | JobError::ResultDiscarded(_))
                if stage.trace.precise_now() > *began + RECORD_LIFE => {}
            other => {
                stage.recorder.violation(records_end_once::NAME, format!("{} has {other:?}", handle.id()))
            }
        }
    }
    stage.recorder.count_events("results of the client library", handles.len() as u64);
    worker.stop().await.map(drop)
}

async fn produce_and_work(stage: &Stage, client: &Client) -> Result<(), Error> {
    let worker = insist(async || start_worker(client).await).await?;
    let producer = insist(async || client.producer(JOBS).open().await).await?;

    let (mut rng, mut sent) = (StdRng::seed_from_u64(stage.seed), Vec::<Appended>::new());
    while stage.phase.get() < Phase::Heal {
        for _ in 0..rng.random_range(1..=4) {
            sent.push(producer.send([("n", sent.len().to_string())]).await?);
        }
        sleep(Duration::from_millis(rng.random_range(0..=stage.crowd.pause_ms_max))).await;
    }
    let mut acknowledged = BTreeMap::new();
    for (number, appended) in sent.into_iter().enumerate() {
        acknowledged.extend(appended.await.ok().map(|id| (number.to_string(), id)));
    }

    let jobs = insist(async || client.xrange(JOBS, EntryId::MIN, EntryId::MAX).await).await?;
    let mut stored = BTreeMap::new();
    for job in &jobs {
        if let Some(first) = stored.insert(job.get_str("n").unwrap_or_default().to_owned(), job.id) {
            stage
                .recorder
                .violation("nothing_invented", format!("the producer appended {first} again as {}", job.id));
        }
    }
    if let Some((_, id)) = acknowledged.iter().find(|(number, id)| stored.get(*number) != Some(id)) {
        stage.recorder.violation("adds_are_kept", format!("the producer's entry {id} is missing"));
    }

    while insist(async || client.xlen(OUTPUTS).await).await? < jobs.len() as u64 {
        sleep(POLL).await;
    }
    worker.stop().await?;
    let outputs = insist(async || client.xrange(OUTPUTS, EntryId::MIN, EntryId::MAX).await).await?;
    let mut finished: Vec<Option<EntryId>> =
        outputs.iter().map(|output| output.get_str("job")?.parse().ok()).collect();
    finished.sort_unstable();
    if !finished.into_iter().eq(jobs.iter().map(|job| Some(job.id))) {
        let text = format!("the worker's {} outputs do not match its {} jobs", outputs.len(), jobs.len());
        stage.recorder.violation(outputs_appear_once::NAME, text);
    }
    stage.recorder.count_events("jobs of the client library", jobs.len() as u64);
    Ok(())
}

async fn create_group(client: &Client, stream: &str) -> Result<(), Error> {
    let create = client.raw("XGROUP CREATE").key(stream).args([GROUP, "0", "MKSTREAM"]);
    if let Err(error) = create.query::<()>().await
        && error.server().is_none_or(|reply| ErrorKind::of(&reply.to_string()) != ErrorKind::GroupExists)
    {
        return Err(error);
    }
    client.raw("XGROUP POLICY").key(stream).args([GROUP, "ACKWAIT", "2s"]).query::<()>().await
}

async fn start_worker(client: &Client) -> Result<Worker, Error> {
    create_group(client, JOBS).await?;
    let writer = client.clone();
    let worker = client.worker(JOBS, GROUP, "w").concurrency(4).run(move |delivery| {
        let output = writer.xadd(OUTPUTS).field("job", delivery.entry.id).call();
        async move {
            sleep(HANDLER_TIME).await;
            delivery.attach(output)
        }
    });
    worker.await
}

/// Repeats a call that is safe to repeat, for as long as an outage explains its error.
async fn insist<T>(call: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    loop {
        match call().await {
            Err(Error::Unavailable { .. } | Error::Unknown { .. }) => sleep(POLL).await,
            result => return result,
        }
    }
}
