//! The client's calls for policies, timers and retention, and its worker under a policy.

mod ahead;
mod batches;
mod blocking;
mod full_node;
mod keys;
mod priorities;
mod receipt_worker;
mod receipts;
mod records;
mod suspects;

use crate::client_commands::{LossyProxy, plain_address};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use weir_client::{
    Client, Delivery, Due, Entry, EntryId, Error, GroupStart, Options, Policy, Retention, Worker,
    WorkerBuilder,
};
use weir_harness::process::example_binary;
use weir_harness::testing::{PLAIN, TestCluster, ask, connect, start, wait_for};

type Outcome = anyhow::Result<()>;

const HOUR: Duration = Duration::from_secs(3600);
const MS: Duration = Duration::from_millis(1);
const DEAD: &str = "{s}:policy-dead";

/// Starts a node with the stream `s` and its group `g`.
async fn setup(policy: Option<Policy>) -> (TestCluster, Client) {
    let cluster = start(1, PLAIN).await;
    let client = Client::connect(cluster.addresses()).await.expect("connected");
    client.xgroup_create("s", "g", GroupStart::First).await.expect("a group");
    if let Some(policy) = policy {
        client.xgroup_set_policy("s", "g", &policy).await.expect("a policy");
    }
    (cluster, client)
}

fn attempts(deliveries: u64) -> Policy {
    Policy::default().ack_wait(HOUR).deliveries_max(deliveries).dead_letters(DEAD)
}

/// A handler call, which fails when this is dropped.
struct Attempt {
    delivery: Delivery,
    succeed: oneshot::Sender<()>,
}

/// A worker whose handler calls the test ends.
struct Driven {
    worker: Worker,
    calls: mpsc::UnboundedReceiver<Attempt>,
}

impl Driven {
    async fn start(builder: WorkerBuilder) -> Driven {
        let (started, calls) = mpsc::unbounded_channel();
        let handler = move |delivery| {
            let (succeed, result) = oneshot::channel();
            let _ = started.send(Attempt { delivery, succeed });
            result
        };
        Driven { worker: builder.block(50 * MS).run(handler).await.expect("a worker"), calls }
    }

    async fn expect(&mut self, id: EntryId, deliveries: u64) -> Attempt {
        let call = timeout(Duration::from_secs(30), self.calls.recv()).await;
        let attempt = call.expect("a delivery in time").expect("the worker runs");
        assert_eq!((attempt.delivery.entry.id, attempt.delivery.deliveries), (id, deliveries));
        attempt
    }
}

async fn add(client: &Client) -> EntryId {
    client.xadd("s").field("n", 1).await.expect("added")
}

async fn first_entry(client: &Client, key: &str) -> Entry {
    let read =
        async || client.xrange(key, EntryId::MIN, EntryId::MAX).await.expect("read").into_iter().next();
    wait_for("an entry", read).await
}

async fn until_nothing_is_pending(client: &Client) {
    let none = async || (client.xpending("s", "g").await.expect("a group").count == 0).then_some(());
    wait_for("an empty pending list", none).await;
}

#[tokio::test]
async fn a_timer_is_replaced_and_skipped_entries_are_not_taken_for_a_policy() -> Outcome {
    let (_cluster, client) = setup(None).await;
    client.set_retention("s").unacked(true).await?;
    client.xschedule("s", "t", Due::In(HOUR), [("n", "1")]).await?;
    assert!(client.xschedule_replace("s", "t", Due::AtMs(1), [("n", "2")]).await?);
    wait_for("the timer fires", async || client.xlen("s").await.ok().filter(|length| *length == 1)).await;
    client.raw("XGROUP SETID").key("s").arg("g").arg("$").query::<()>().await?;
    assert_eq!(client.xinfo_policy("s", "g").await?, None);
    client.xgroup_set_policy("s", "g", &Policy::default()).await?;
    assert_eq!(client.xinfo_policy("s", "g").await?.map(|info| info.skipped), Some(1));
    Ok(())
}

#[tokio::test]
async fn policies_retention_and_timers_are_set_and_read_back() -> Outcome {
    let (_cluster, client) = setup(None).await;
    assert_eq!(client.xgroup_policy("s", "g").await?, None);
    let full = attempts(3).backoff([MS, HOUR]).pending_max(7).consumer_ttl(2 * HOUR);
    for policy in [full, Policy::default()] {
        client.xgroup_set_policy("s", "g", &policy).await?;
        assert_eq!(client.xgroup_policy("s", "g").await?.as_ref(), Some(&policy));
        assert_eq!(client.xinfo_policy("s", "g").await?.map(|info| info.policy), Some(policy));
    }
    let elsewhere = client.xgroup_set_policy("s", "g", &Policy::default().dead_letters("other")).await;
    assert!(matches!(elsewhere, Err(Error::CrossSlot { .. })), "{elsewhere:?}");
    client.xgroup_reset_policy("s", "g").await?;
    assert_eq!(client.xinfo_policy("s", "g").await?, None);

    client.set_retention("s").maxlen(10).duration(HOUR + MS).bytes(1 << 30).unacked(true).await?;
    client.set_retention("s").maxlen(20).await?;
    let Retention { maxlen, duration, bytes, unacked, .. } = client.retention("s").await?;
    assert_eq!((maxlen, duration, bytes, unacked), (Some(20), Some(HOUR + 1000 * MS), Some(1 << 30), true));
    client.set_retention("s").maxlen(0).duration(Duration::ZERO).bytes(0).unacked(false).await?;
    assert_eq!(client.retention("s").await?, Retention::default());

    let far = 9_000_000_000_000;
    assert!(client.xschedule("t", "far", Due::AtMs(far), [("a", "1"), ("b", "2")]).await?);
    assert!(client.xschedule("t", "hour", Due::In(HOUR), [("a", "3")]).await?);
    assert!(!client.xschedule("t", "hour", Due::In(MS), [("a", "4")]).await?);
    assert_eq!(
        client.xschedule_list("t").count(1).await?.iter().map(|t| &t.token).collect::<Vec<_>>(),
        ["hour"]
    );
    let timer = client.xschedule_list("t").since_ms(far).await?.remove(0);
    assert_eq!((timer.due_ms, timer.fields), (far, vec![("a".into(), "1".into()), ("b".into(), "2".into())]));
    assert!(client.xschedule_cancel("t", "far").await? && !client.xschedule_cancel("t", "far").await?);
    assert_eq!(client.xschedule_len("t").await?, 1);
    Ok(())
}

#[tokio::test]
async fn a_timer_is_retried_only_while_the_server_knows_its_token() -> Outcome {
    let (cluster, client) = setup(None).await;
    client.xgroup_create("short", "g", GroupStart::First).await?;
    client.xcfgset("short", 1, 100).await?;
    // The reply is lost after the timer has fired and the window of `short` has passed.
    let proxy = LossyProxy::start(plain_address(&cluster, 0), ("XSCHEDULE", ":1"), || sleep(1500 * MS)).await;
    proxy.losses.store(2, Ordering::SeqCst);
    let schedule = async |key| {
        let lossy = Client::connect([&proxy.address]).await?;
        lossy.xschedule(key, "token", Due::In(Duration::ZERO), [("n", "1")]).await
    };
    let (retried, given_up) = tokio::join!(schedule("s"), schedule("short"));
    assert_eq!(retried, Ok(false));
    assert!(matches!(given_up, Err(Error::Unknown { .. })), "{given_up:?}");
    for key in ["s", "short"] {
        assert_eq!((client.xschedule_len(key).await?, client.xlen(key).await?), (0, 1));
    }
    Ok(())
}

#[tokio::test]
async fn the_policy_replaces_the_retry_options_of_the_worker() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3))).await;
    let poison = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").deliveries_max(1).retry(HOUR, HOUR)).await;
    for deliveries in 1..=3 {
        driven.expect(poison, deliveries).await;
    }
    let letter = first_entry(&client, DEAD).await;
    assert_eq!((letter.get_str("dead-deliveries"), letter.get_str("dead-reason")), (Some("3"), Some("nack")));
    let info = client.xinfo_policy("s", "g").await?.expect("a policy");
    assert_eq!((info.redelivered, info.dead_lettered, info.waiting), (2, 1, 0));

    // An entry in back-off does not hold up the next one, and a failure during `stop` is still released.
    client.xgroup_set_policy("s", "g", &attempts(3).backoff([HOUR])).await?;
    let (first, second) = (add(&client).await, add(&client).await);
    driven.expect(first, 1).await;
    let last = driven.expect(second, 1).await;
    let (done, ()) = tokio::join!(biased; driven.worker.stop(), async { drop(last) });
    let done = done?;
    assert_eq!((done.failures, done.dead_lettered, done.claimed), (5, 0, 0));
    assert_eq!(client.xinfo_policy("s", "g").await?.expect("a policy").waiting, 2);
    assert_eq!(client.exists(["{s}:dead"]).await?, 0);
    Ok(())
}

#[tokio::test]
async fn a_long_job_is_renewed_and_a_dead_worker_is_left_to_the_server() -> Outcome {
    let ack_wait = 1500 * MS;
    let (_cluster, client) = setup(Some(attempts(5).ack_wait(ack_wait))).await;
    let id = add(&client).await;
    let mut first = Driven::start(client.worker("s", "g", "first")).await;
    let _running = first.expect(id, 1).await;
    // Without the policy, this lease would make the second worker claim the entry.
    let mut second = Driven::start(client.worker("s", "g", "second").lease(100 * MS)).await;
    sleep(ack_wait * 3 / 2).await;
    let row = client.xpending_entries("s", "g", 1).await?.remove(0);
    assert_eq!((row.consumer, row.deliveries), ("first".into(), 1));

    first.worker.abort().await?;
    let _ = second.expect(id, 2).await.succeed.send(());
    let done = second.worker.stop().await?;
    assert_eq!((done.acknowledged, done.claimed), (1, 0));
    Ok(())
}

#[tokio::test]
async fn a_restart_counts_as_an_attempt_and_a_lost_reply_does_not() -> Outcome {
    let (cluster, client) = setup(None).await;
    for (ack_wait, lost) in [(HOUR, ("XTAKE", "receipt")), (Duration::ZERO, ("XREADGROUP", "%1"))] {
        client.xgroup_set_policy("s", "g", &attempts(2).ack_wait(ack_wait)).await?;
        let id = add(&client).await;
        client.xreadgroup("g", "c").new_of("s").await?;
        let proxy = LossyProxy::start(plain_address(&cluster, 0), lost, async || ()).await;
        proxy.losses.store(2, Ordering::SeqCst);
        let mut driven = Driven::start(Client::connect([&proxy.address]).await?.worker("s", "g", "c")).await;
        let _ = driven.expect(id, 2).await.succeed.send(());
        assert_eq!(proxy.losses.load(Ordering::SeqCst), 0);
        until_nothing_is_pending(&client).await;
        driven.worker.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_late_failure_does_not_release_the_attempt_of_another_consumer() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(5))).await;
    let id = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c")).await;
    let late = driven.expect(id, 1).await;
    client.xclaim("s", "g", "other", Duration::ZERO, [id]).just_id().await?;
    drop(late);
    driven.worker.stop().await?;
    assert_eq!(client.xpending_entries("s", "g", 1).await?[0].consumer, "other");
    Ok(())
}

#[tokio::test]
async fn without_a_policy_a_failure_after_missed_renewals_leaves_the_entry_to_its_new_owner() -> Outcome {
    let (cluster, client) = setup(None).await;
    let (id, lease, mut admin) = (add(&client).await, 300 * MS, connect(&cluster, 0).await);
    let limited = receipts::restricted(&cluster, "-eval").await;
    let builder = limited.worker("s", "g", "c").concurrency(1).lease(lease);
    let mut driven = Driven::start(builder.deliveries_max(1).dead_letters(DEAD)).await;
    let late = driven.expect(id, 1).await;
    assert_eq!(ask(&mut admin, "ACL SETUSER u -xclaim -xpending").await, "OK");
    sleep(lease).await;
    client.xclaim("s", "g", "other", Duration::ZERO, [id]).just_id().await?;
    drop(late);
    sleep(lease).await;
    // The refused renewals stop the worker.
    let _ = driven.worker.stop().await;
    let letters = format!("{:?}", client.xrange(DEAD, EntryId::MIN, EntryId::MAX).await?);
    assert!(!letters.contains("channel closed"), "{letters}");
    Ok(())
}

#[tokio::test]
async fn without_a_policy_a_worker_recreates_a_group_that_was_deleted_long_before_its_job_failed() -> Outcome
{
    let (_cluster, client) = setup(None).await;
    let (id, lease) = (add(&client).await, 300 * MS);
    let mut driven = Driven::start(client.worker("s", "g", "c").concurrency(1).lease(lease)).await;
    let late = driven.expect(id, 1).await;
    client.raw("XGROUP DESTROY").key("s").arg("g").query::<i64>().await?;
    sleep(lease).await;
    drop(late);
    driven.expect(id, 1).await;
    Ok(())
}

#[tokio::test]
async fn a_running_worker_follows_a_policy_that_is_set_and_removed() -> Outcome {
    let (_cluster, client) = setup(None).await;
    let id = add(&client).await;
    let mut driven = Driven::start(client.worker("s", "g", "c").retry(HOUR, HOUR).deliveries_max(3)).await;
    driven.expect(id, 1).await;

    // The entry was waiting in the worker for an hour, and then waits in the server for as long.
    client.xgroup_set_policy("s", "g", &attempts(9).backoff([MS, HOUR])).await?;
    driven.expect(id, 2).await;
    let waiting = async || client.xinfo_policy("s", "g").await.ok()?.filter(|info| info.waiting == 1);
    wait_for("the release", waiting).await;

    client.xgroup_reset_policy("s", "g").await?;
    driven.expect(id, 3).await;
    assert_eq!(first_entry(&client, "{s}:dead").await.get_str("dead-deliveries"), Some("3"));
    assert_eq!(driven.worker.stop().await?.dead_lettered, 1);
    Ok(())
}

#[tokio::test]
async fn a_worker_with_few_permissions_still_gets_entries_dead_lettered() -> Outcome {
    let (cluster, admin) = setup(None).await;
    for (user, rules, ack_wait, own_backoff, reason) in [
        ("no-xinfo", "-xinfo", HOUR, HOUR, "nack"),
        ("no-policy", "-xinfo -xgroup|policy", HOUR, MS, "ack-timeout"),
        ("no-xnack", "-xnack", HOUR, HOUR, "nack"),
        ("no-xsettle", "-xsettle", HOUR, HOUR, "nack"),
        ("neither", "-xnack -xsettle", 300 * MS, HOUR, "ack-timeout"),
    ] {
        let created = format!("ACL SETUSER {user} on >p ~* +@all {rules}");
        assert_eq!(ask(&mut connect(&cluster, 0).await, &created).await, "OK");
        admin.xgroup_set_policy("s", "g", &attempts(2).ack_wait(ack_wait)).await?;
        let id = add(&admin).await;
        let client = Client::connect_with(cluster.addresses(), Options::default().user(user, "p")).await?;
        let mut driven = Driven::start(client.worker("s", "g", user).retry(own_backoff, own_backoff)).await;
        driven.expect(id, 1).await;
        driven.expect(id, 2).await;
        assert_eq!(first_entry(&admin, DEAD).await.get_str("dead-reason"), Some(reason), "{user}");
        driven.worker.stop().await?;
        admin.del([DEAD]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_topic_member_takes_over_a_partition_that_has_a_policy() -> Outcome {
    let (_cluster, client) = setup(None).await;
    let topic = client.topic("t", 1).await?;
    let stream = topic.stream_of(0);
    client.xgroup_create(&stream, "g", GroupStart::First).await?;
    client.xgroup_set_policy(&stream, "g", &Policy::default().ack_wait(HOUR).pending_max(1)).await?;
    let producer = topic.producer();
    let ids = [producer.append("k", [("n", "1")]).await?, producer.append("k", [("n", "2")]).await?];
    client.xreadgroup("g", "crashed").new_of(&stream).await?;

    let (handled, mut calls) = mpsc::unbounded_channel();
    let handler = move |delivery: Delivery| {
        let _ = handled.send((delivery.entry.id, delivery.deliveries));
        async move { if delivery.deliveries == 2 { Err("again") } else { Ok(()) } }
    };
    let _member = topic.consumer("g", "m").run(handler).await?;
    for expected in [(ids[0], 2), (ids[0], 3), (ids[1], 1)] {
        assert_eq!(timeout(Duration::from_secs(30), calls.recv()).await?, Some(expected));
    }
    Ok(())
}

#[tokio::test]
async fn the_retries_example_prints_its_attempts_and_its_dead_letter() -> Outcome {
    let cluster = start(1, "").await;
    let example =
        weir_harness::operator::Running::spawn(&example_binary("retries")?, &cluster.addresses(), &[])?;
    let output = example.finish().await?;
    let mut lines: Vec<&str> = output.stdout.lines().collect();
    lines.sort_unstable();
    let expected = [
        "dead letter: poison after 3 deliveries",
        "poison: delivery 1",
        "poison: delivery 2",
        "poison: delivery 3",
        "reminder: delivery 1",
        "welcome: delivery 1",
    ];
    assert!(output.success() && lines == expected, "{output}");
    Ok(())
}
