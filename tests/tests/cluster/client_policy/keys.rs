//! The client's calls for keys, rates, pauses and recurring timers, and its worker on a group with keys.

use super::{DEAD, Driven, HOUR, MS, Outcome, attempts, first_entry, setup};
use weir_client::{Client, Due, EntryId, Error, Nack, OnDead, Options, Policy, Recurrence, WaitReason};
use weir_harness::testing::{ask, connect, wait_for};

fn keyed() -> Policy {
    attempts(5).key_field("k")
}

async fn add<const N: usize>(client: &Client, keys: [&str; N]) -> [EntryId; N] {
    let mut ids = [EntryId::MIN; N];
    for (id, key) in ids.iter_mut().zip(keys) {
        *id = client.xadd("s").field("k", key).await.expect("added");
    }
    ids
}

async fn read(client: &Client) -> Vec<EntryId> {
    let entries = client.xreadgroup("g", "c").new_of("s").await.expect("read").into_only();
    entries.iter().map(|entry| entry.id).collect()
}

#[tokio::test]
async fn keys_and_rates_survive_an_edit_of_the_policy() -> Outcome {
    let (_cluster, client) = setup(None).await;
    let full = keyed().per_key(3).on_dead(OnDead::Pause).rate(100, HOUR).key_rate(5, 20 * MS);
    for policy in [full, keyed(), Policy::default().rate(1, MS), Policy::default()] {
        client.xgroup_set_policy("s", "g", &policy).await?;
        let edited = client.xgroup_policy("s", "g").await?.expect("a policy").pending_max(9);
        client.xgroup_set_policy("s", "g", &edited).await?;
        assert_eq!(client.xinfo_policy("s", "g").await?.map(|info| info.policy), Some(policy.pending_max(9)));
    }
    for (policy, missing) in
        [(Policy::default().key_field("k"), "ACKWAIT"), (attempts(1).per_key(2), "KEYFIELD")]
    {
        let result = client.xgroup_set_policy("s", "g", &policy).await;
        assert!(
            matches!(&result, Err(Error::Server(error)) if error.message().contains(missing)),
            "{result:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn blocked_keys_are_listed_and_resumed() -> Outcome {
    use WaitReason::{Backoff, DeadLetter, InFlight, Paused, Rate, Ready};
    let policy = keyed().backoff([HOUR]).on_dead(OnDead::Pause).key_rate(1, HOUR).rate(6, HOUR);
    let (_cluster, client) = setup(Some(policy.clone())).await;
    let [busy, failed, dead, paused, done, ..] = add(&client, ["a", "b", "c", "d", "e", "e", "a", "a"]).await;
    client.xgroup_pause("s", "g").duration(HOUR).key("d").await?;
    assert_eq!(read(&client).await, [busy, failed, dead, done]);
    client.xnack("s", "g", Nack::Fail, [failed]).await?;
    client.xnack("s", "g", Nack::Fatal, [dead]).await?;
    client.xack("s", "g", [done]).await?;
    first_entry(&client, DEAD).await;
    let keyless = client.xadd("s").field("n", 1).await?;
    client.xgroup_pause("s", "g").duration(HOUR).await?;
    // A program may do this at each start. It must not end a pause or empty a window.
    client.xgroup_set_policy("s", "g", &policy).await?;

    let keys = client.xinfo_keys("s", "g", 0).await?;
    let reasons: Vec<_> = keys.iter().map(|key| key.reason.clone()).collect();
    assert_eq!(reasons, [InFlight, Backoff, DeadLetter, Paused, Rate, Ready]);
    assert_eq!((&keys[0].key, &keys[0].owner, &keys[5].key), (&Some("a".into()), &Some("c".into()), &None));
    assert_eq!((keys[0].id, keys[0].backlog, keys[0].pending), (Some(busy), 2, 1));
    assert!(keys[3].until_ms >= Some(paused.ms + 3_600_000), "{keys:?}");
    assert_eq!(client.xinfo_keys("s", "g", 2).await?.len(), 2);
    let flow = client.xinfo_flow("s", "g").await?;
    assert!(
        flow.paused && flow.paused_until_ms >= keys[3].until_ms && !flow.throttled && !flow.indexing,
        "{flow:?}"
    );
    assert_eq!(
        [flow.queued, flow.keys, flow.ready_keys, flow.paused_keys, flow.throttled_keys],
        [5, 6, 1, 2, 4]
    );

    assert_eq!(read(&client).await, []);
    client.xgroup_resume("s", "g").await?;
    assert_eq!(read(&client).await, [keyless]);
    client.xgroup_resume("s", "g").key("d").await?;
    assert_eq!(read(&client).await, [paused]);
    assert!(client.xinfo_flow("s", "g").await?.throttled);
    Ok(())
}

#[tokio::test]
async fn series_are_listed_replaced_and_cancelled() -> Outcome {
    let (_cluster, client) = setup(None).await;
    // The field's name must not be taken for the option.
    let entry = [("tz", "1")];
    for rule in [
        Recurrence::Every(HOUR),
        Recurrence::cron("0 3 29 2 *"),
        Recurrence::cron_in("0 3 29 2 *", "Asia/Tokyo"),
    ] {
        assert!(client.xschedule_series("s", "t", &rule, entry).await?);
        assert!(!client.xschedule_series("s", "t", &Recurrence::Every(MS), entry).await?);
        let timer = client.xschedule_list("s").with_recurrence().await?.remove(0);
        client.xschedule_replace_series_no_overlap("s", "t", &rule, entry).await?;
        let replaced = client.xschedule_list("s").with_recurrence().await?.remove(0);
        assert!(replaced.skips_overlap && !timer.skips_overlap);
        assert_eq!((replaced.due_ms, &replaced.recurrence), (timer.due_ms, &timer.recurrence));
        assert_eq!((timer.recurrence, timer.fields), (Some(rule), vec![("tz".into(), "1".into())]));
        assert!(client.xschedule_cancel("s", "t").await?);
    }
    client.xschedule("s", "t", Due::In(HOUR), entry).await?;
    assert_eq!(client.xschedule_list("s").with_recurrence().count(1).await?[0].recurrence, None);
    client.xschedule_replace_series("s", "t", &Recurrence::Every(20 * MS), entry).await?;
    wait_for("two occurrences", async || client.xlen("s").await.ok().filter(|length| *length >= 2)).await;
    Ok(())
}

#[tokio::test]
async fn a_worker_keeps_the_order_of_a_key_through_a_failure_and_a_restart() -> Outcome {
    let (_cluster, client) = setup(Some(keyed())).await;
    let [first, second, other] = add(&client, ["a", "a", "b"]).await;
    let builder = client.worker("s", "g", "c").concurrency(4);
    let mut driven = Driven::start(builder.clone()).await;
    let failing = driven.expect(first, 1).await;
    let _ = driven.expect(other, 1).await.succeed.send(());
    drop(failing);
    let _running = driven.expect(first, 2).await;
    wait_for("the XACK", async || client.xpending("s", "g").await.ok().filter(|pending| pending.count == 1))
        .await;
    driven.worker.abort().await?;

    let mut driven = Driven::start(builder).await;
    let _ = driven.expect(first, 3).await.succeed.send(());
    driven.expect(second, 1).await;
    assert_eq!(client.xgroup_policy("s", "g").await?, Some(keyed()));
    Ok(())
}

#[tokio::test]
async fn prefetched_entries_start_in_the_order_of_delivery() -> Outcome {
    let (_cluster, client) = setup(Some(keyed().per_key(100))).await;
    let [first, second, third, other] = add(&client, ["a", "a", "a", "b"]).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").prefetch(3)).await;
    let _ = driven.expect(first, 1).await.succeed.send(());
    let running = driven.expect(second, 1).await;
    let all_read = async || client.xinfo_flow("s", "g").await.ok().filter(|flow| flow.queued == 0);
    wait_for("the prefetch of the third entry", all_read).await;
    let _ = running.succeed.send(());
    for id in [other, third] {
        let _ = driven.expect(id, 1).await.succeed.send(());
    }
    Ok(())
}

#[tokio::test]
async fn a_prefetched_entry_does_not_start_after_its_key_has_moved_on() -> Outcome {
    let ack_wait = 500 * MS;
    let (cluster, admin) = setup(Some(keyed().ack_wait(ack_wait).deliveries_max(1))).await;
    // Like a worker that is cut off, this one cannot renew its entries.
    assert_eq!(
        ask(&mut connect(&cluster, 0).await, "ACL SETUSER u on >p ~* +@all -xtake -xpending").await,
        "OK"
    );
    let client = Client::connect_with(cluster.addresses(), Options::default().user("u", "p")).await?;
    let [slow, _expired] = add(&admin, ["a", "b"]).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").prefetch(2)).await;
    let running = driven.expect(slow, 1).await;
    tokio::time::sleep(ack_wait).await;
    let _ = running.succeed.send(());
    let [next] = add(&admin, ["b"]).await;
    driven.expect(next, 1).await;
    Ok(())
}
