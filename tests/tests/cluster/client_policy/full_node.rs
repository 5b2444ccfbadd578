//! The worker on a node that is above `maxmemory` and its reserve.

use super::receipts::{counter, increment, restricted};
use super::records::{Scripted, job, state};
use super::{Driven, Outcome, add, attempts, setup};
use weir_client::{Client, EntryState, JobState};
use weir_harness::testing::{PATIENCE, TestCluster, ask, connect, wait_until};

pub(super) async fn fill(cluster: &TestCluster, client: &Client) -> Outcome {
    client.raw("SETRANGE").key("{s}ballast").arg("18000000").arg("x").query::<i64>().await?;
    ask(&mut connect(cluster, 0).await, "CONFIG SET maxmemory 1mb").await;
    let probe = async || client.raw("INCR").key("{s}probe").query::<i64>().await.is_err();
    wait_until("the node is full", probe).await;
    Ok(())
}

#[tokio::test]
async fn a_worker_starts_on_a_full_node_whether_or_not_its_group_exists() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1))).await;
    let (id, without_scripts) = (add(&client).await, restricted(&cluster, "-eval").await);
    fill(&cluster, &client).await?;
    for builder in [without_scripts.worker("s", "g", "c").require_receipts(), client.worker("s", "new", "c")]
    {
        let mut driven = Driven::start(builder).await;
        let _ = driven.expect(id, 1).await.succeed.send(());
        assert_eq!(driven.worker.stop().await?.acknowledged, 1);
    }
    Ok(())
}

#[tokio::test]
async fn a_result_waits_with_its_refused_writes_but_commits_if_it_is_alone() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1))).await;
    let jobs = client.queue("s").submit_many([job("storing"), job("reporting")]).await?;
    let mut scripted = Scripted::start(client.worker("s", "g", "c").concurrency(2)).await;
    let (storing, reporting) = (scripted.expect("storing").await, scripted.expect("reporting").await);
    fill(&cluster, &client).await?;

    storing.delivery.attach(client.raw("SET").key("{s}large").arg("x".repeat(100_000)).query::<()>())?;
    storing.delivery.progress(&1)?;
    storing.finish("late".into());
    let errors = async || ask(&mut connect(&cluster, 0).await, "INFO errorstats").await;
    wait_until("the commit is refused", async || errors().await.contains("EXECABORT")).await;
    reporting.delivery.progress(&1)?;
    reporting.finish("early".into());
    assert_eq!(jobs[1].result::<String>(PATIENCE).await?, "early");
    assert_eq!(state(&jobs[0]).await, JobState::Running);

    client.del(["{s}ballast"]).await?;
    assert_eq!(jobs[0].result::<String>(PATIENCE).await?, "late");
    assert_eq!(scripted.worker.stop().await?.failures, 0);
    Ok(())
}

#[tokio::test]
async fn a_refused_commit_is_repeated_without_its_handler_while_others_commit() -> Outcome {
    let (cluster, client) = setup(Some(attempts(1))).await;
    let (storing_id, freeing_id) = (add(&client).await, add(&client).await);
    let mut driven = Driven::start(client.worker("s", "g", "c").concurrency(2)).await;
    let (storing, freeing) = (driven.expect(storing_id, 1).await, driven.expect(freeing_id, 1).await);
    fill(&cluster, &client).await?;

    storing.delivery.attach(increment(&client, "{s}n"))?;
    storing.delivery.attach(client.raw("SET").key("{s}result").arg("x".repeat(100_000)).query::<()>())?;
    let _ = storing.succeed.send(());
    let errors = async || ask(&mut connect(&cluster, 0).await, "INFO errorstats").await;
    wait_until("a commit is refused", async || errors().await.contains("EXECABORT")).await;
    assert_eq!(counter(&client).await, 0);

    freeing.delivery.attach(client.raw("DEL").key("{s}ballast").query::<i64>())?;
    let _ = freeing.succeed.send(());
    wait_until("the repeated commit", async || counter(&client).await == 1).await;
    let done = driven.worker.stop().await?;
    assert_eq!((done.acknowledged, done.failures), (2, 0));
    assert_eq!(client.xinfo_entry("s", "g", storing_id).await?.state, EntryState::Finished);
    Ok(())
}

#[tokio::test]
async fn a_refused_fan_out_lets_the_next_job_have_its_slot() -> Outcome {
    for takes_ahead in [false, true] {
        let (cluster, client) = setup(Some(attempts(1))).await;
        let queue = client.queue("s");
        let jobs = queue.submit_many([job("splitting"), job("freeing")]).await?;
        let builder = client.worker("s", "g", "c").concurrency(1);
        let mut scripted = Scripted::start(builder.take_ahead(takes_ahead)).await;
        let splitting = scripted.expect("splitting").await;
        fill(&cluster, &client).await?;

        splitting.delivery.submit(&queue, job("left"))?;
        splitting.delivery.submit(&queue, job("right"))?;
        splitting.finish("split".into());
        let freeing = scripted.expect("freeing").await;
        assert_eq!(state(&jobs[0]).await, JobState::Running);
        freeing.delivery.attach(client.raw("DEL").key("{s}ballast").query::<i64>())?;
        freeing.finish("freed".into());
        for page in ["left", "right"] {
            scripted.expect(page).await.finish(page.into());
        }
        assert_eq!(jobs[0].result::<String>(PATIENCE).await?, "split");
        assert_eq!(scripted.worker.stop().await?.failures, 0);
    }
    Ok(())
}
