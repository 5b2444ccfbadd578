//! The client's calls for jobs with receipts, and its guarded transactions.

use super::{DEAD, HOUR, MS, Outcome, add, attempts, first_entry, setup};
use crate::client_commands::{LossyProxy, plain_address};
use std::sync::atomic::Ordering;
use std::time::Duration;
use weir_client::{
    Call, Client, EntryState, Error, GroupStart, Guarded, Options, Receipt, Settle, Settled, Value,
};
use weir_harness::testing::{TestCluster, connect, script};

pub(super) fn increment(client: &Client, key: &str) -> Call<()> {
    client.raw("INCR").key(key).query()
}

/// Reads the counter `{s}n`.
pub(super) async fn counter(client: &Client) -> u64 {
    client.raw("GET").key("{s}n").is_read().query::<Option<u64>>().await.expect("read").unwrap_or(0)
}

/// Gives the user `u` all permissions except for `rules`, and connects as that user.
pub(super) async fn restricted(cluster: &TestCluster, rules: &str) -> Client {
    script(&mut connect(cluster, 0).await, &format!("ACL SETUSER u on >p ~* +@all {rules} => OK")).await;
    Client::connect_with(cluster.addresses(), Options::default().user("u", "p")).await.expect("connected")
}

async fn take_new(client: &Client) -> Receipt {
    add(client).await;
    client.xtake("s", "g", "c").await.expect("a job")[0].receipt
}

async fn count_guarded(client: &Client, action: Settle, receipt: Receipt) -> Result<Guarded, Error> {
    let writes = client.transaction().with(increment(client, "{s}n"));
    client.xsettle("s", "g", action, [receipt]).guard(writes).await
}

#[tokio::test]
async fn a_job_is_taken_failed_inspected_and_replayed() -> Outcome {
    let policy = attempts(5).backoff([HOUR]).jitter(20).key_field("n").priority_field("n");
    let (_cluster, client) = setup(Some(policy.clone())).await;
    assert_eq!(client.xgroup_policy("s", "g").await?, Some(policy));
    assert_eq!(client.xtake("s", "g", "c").block(MS).await?, []);
    let id = add(&client).await;
    assert_eq!(client.xinfo_entry("s", "g", id).await?.state, EntryState::Waiting);

    let first = client.xtake("s", "g", "c").count(u64::MAX).token("t").await?.remove(0);
    assert_eq!((first.entry.get_str("n"), first.attempt, first.lease), (Some("1"), 1, HOUR));
    assert_eq!(client.xtake("s", "g", "c").token("t").await?[0], first);
    for expected in [Settled::Applied, Settled::Repeat] {
        let fail =
            client.xsettle("s", "g", Settle::Fail, [first.receipt]).delay(Duration::ZERO).error(b"bad \xff");
        assert_eq!(fail.await?, [expected]);
    }
    let second = client.xtake("s", "g", "d").await?.remove(0);
    assert_eq!((second.attempt, second.error.as_deref()), (2, Some("bad \u{fffd}")));
    let info = client.xinfo_entry("s", "g", id).await?;
    assert_eq!((info.state, info.owner, info.attempt), (EntryState::Running, Some("d".into()), 2));
    assert_eq!((info.key, info.priority, info.error), (Some("1".into()), Some(1), second.error));
    assert!(info.until_ms >= Some(id.ms + 3_600_000));

    assert!(!client.xgroup_replay("s", "g", id, [("n", "2")]).await?);
    let both = client.xsettle("s", "g", Settle::Fatal, [first.receipt, second.receipt]).await?;
    assert_eq!(both, [Settled::Stale, Settled::Applied]);
    first_entry(&client, DEAD).await;
    assert!(client.xgroup_replay("s", "g", id, [("n", "2")]).await?);
    assert_eq!(client.xinfo_policy("s", "g").await?.map(|info| info.replayed), Some(1));
    assert_eq!(client.xtake("s", "g", "c").await?[0].entry.get_str("n"), Some("2"));
    Ok(())
}

#[tokio::test]
async fn a_guarded_transaction_commits_once_or_not_at_all() -> Outcome {
    let (cluster, client) = setup(Some(attempts(5))).await;
    let receipt = take_new(&client).await;
    let writes = client.transaction().with(increment(&client, "{s}n")).with(increment(&client, "s"));
    let error = client.xsettle("s", "g", Settle::Done, [receipt]).guard(writes).await.unwrap_err();
    assert_eq!(error.server().map(|error| error.code()), Some("EXECABORT"));
    for rules in ["-multi", "-exec", "-xsettle", "-incr"] {
        let user = restricted(&cluster, rules).await;
        let error = count_guarded(&user, Settle::Done, receipt).await.unwrap_err();
        assert!(error.to_string().contains("NOPERM"), "{rules}: {error}");
        assert_eq!(counter(&user).await, 0, "{rules}");
    }
    for (action, expected) in [
        (Settle::Renew, Guarded::Applied(vec![Value::Int(1)])),
        (Settle::Done, Guarded::Applied(vec![Value::Int(2)])),
        (Settle::Done, Guarded::Repeat),
        (Settle::Fail, Guarded::Stale),
    ] {
        assert_eq!(count_guarded(&client, action, receipt).await?, expected);
    }
    assert_eq!(counter(&client).await, 2);
    Ok(())
}

#[tokio::test]
async fn a_guard_is_retried_after_a_lost_reply_unless_it_is_a_checkpoint() -> Outcome {
    // Any request matches, because one for the slot map can follow the transaction on its connection.
    const COMMIT: (&str, &str) = ("", "+ok");
    let (cluster, client) = setup(Some(attempts(5))).await;
    let receipt = take_new(&client).await;
    let proxy = LossyProxy::start(plain_address(&cluster, 0), COMMIT, async || ()).await;
    proxy.losses.store(2, Ordering::SeqCst);
    let lossy = Client::connect([&proxy.address]).await?;
    let checkpoint = count_guarded(&lossy, Settle::Renew, receipt).await;
    assert!(matches!(checkpoint, Err(Error::Unknown { .. })), "{checkpoint:?}");
    assert_eq!(count_guarded(&lossy, Settle::Done, receipt).await?, Guarded::Repeat);
    assert_eq!(counter(&client).await, 2);

    // A new group does not know the receipt, so the retry is stale although the first request has committed.
    let (receipt, admin) = (take_new(&client).await, client.clone());
    let forget = move || {
        admin
            .transaction()
            .with(admin.del(["s"]))
            .with(admin.xgroup_create("s", "g", GroupStart::First))
            .run()
    };
    let proxy = LossyProxy::start(plain_address(&cluster, 0), COMMIT, forget).await;
    proxy.losses.store(1, Ordering::SeqCst);
    let forgotten = count_guarded(&Client::connect([&proxy.address]).await?, Settle::Done, receipt).await;
    assert!(matches!(forgotten, Err(Error::Unknown { .. })), "{forgotten:?}");
    assert_eq!(counter(&client).await, 3);
    Ok(())
}
