//! The client on groups with priorities and filters, which deliver neither in ID order nor every entry.

use super::{Driven, Outcome, attempts, setup};
use crate::client_commands::{LossyProxy, plain_address};
use std::sync::atomic::Ordering;
use tokio::time::timeout;
use weir_client::{Client, EntryId, Error, Policy, WaitReason};
use weir_harness::testing::{PATIENCE, wait_until};

async fn add(client: &Client, key: &str, priority: u8) -> EntryId {
    client.xadd("s").field("k", key).field("p", priority.to_string()).await.expect("added")
}

#[tokio::test]
async fn priorities_and_filters_survive_an_edit_of_the_policy() -> Outcome {
    let (_cluster, client) = setup(None).await;
    // The patterns must not be taken for options.
    let filtered = Policy::default().filter("t", ["DEADLETTER", "other-slot", "", "sms:*"]);
    let full = attempts(3).key_field("k").priority_field("p").priority_ratio(0).filter("t", ["a"]);
    for policy in [full, filtered, Policy::default().priority_field("p"), Policy::default()] {
        client.xgroup_set_policy("s", "g", &policy).await?;
        let edited = client.xgroup_policy("s", "g").await?.expect("a policy").pending_max(9);
        client.xgroup_set_policy("s", "g", &edited).await?;
        assert_eq!(client.xinfo_policy("s", "g").await?.map(|info| info.policy), Some(policy.pending_max(9)));
    }
    for patterns in [&[][..], &["*.created"]] {
        let result = client.xgroup_set_policy("s", "g", &Policy::default().filter("t", patterns)).await;
        assert!(
            matches!(&result, Err(Error::Server(error)) if error.message().contains("FILTER")),
            "{result:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn one_key_is_looked_up_and_blocked_keys_are_listed_first() -> Outcome {
    let policy = attempts(3).key_field("k").priority_field("p").filter("k", ["a", "b"]);
    let (_cluster, client) = setup(Some(policy)).await;
    for (key, priority) in [("a", 5), ("a", 2), ("b", 5), ("c", 1)] {
        add(&client, key, priority).await;
    }
    client.xgroup_pause("s", "g").key("b").await?;

    let flow = client.xinfo_flow("s", "g").await?;
    assert_eq!((flow.queued_by_priority, flow.filtered), (vec![0, 1, 0, 0, 2], 1));
    let one = client.xinfo_key("s", "g", "a").await?.expect("a key");
    assert_eq!((one.backlog, one.priority), (2, Some(2)));
    assert_eq!(client.xinfo_key("s", "g", "c").await?, None);
    assert_eq!(client.xinfo_keys("s", "g", 1).await?[0].key, Some("a".into()));
    let blocked = client.xinfo_keys_blocked_first("s", "g", 1).await?;
    assert_eq!((&blocked[0].key, &blocked[0].reason), (&Some("b".into()), &WaitReason::Paused));
    Ok(())
}

#[tokio::test]
async fn a_prefetched_urgent_entry_does_not_wait_for_an_older_backlog() -> Outcome {
    let (_cluster, client) = setup(Some(attempts(3).priority_field("p").filter("k", ["a"]))).await;
    add(&client, "filtered", 1).await;
    let mut bulk = Vec::new();
    for _ in 0..4 {
        bulk.push(add(&client, "a", 5).await);
    }
    let mut driven = Driven::start(client.worker("s", "g", "c").prefetch(3)).await;
    let first = driven.expect(bulk[0], 1).await;
    let urgent = add(&client, "a", 1).await;
    let until_queued = async |count| {
        let is_read = async || client.xinfo_flow("s", "g").await.is_ok_and(|flow| flow.queued == count);
        wait_until("the worker has read ahead", is_read).await
    };
    let _ = first.succeed.send(());
    let second = driven.expect(bulk[1], 1).await;
    until_queued(1).await;
    let _ = second.succeed.send(());
    let third = driven.expect(bulk[2], 1).await;
    until_queued(0).await;
    let _ = third.succeed.send(());
    for id in [urgent, bulk[3]] {
        let _ = driven.expect(id, 1).await.succeed.send(());
    }
    Ok(())
}

#[tokio::test]
async fn consume_many_recovers_a_lost_reply_with_older_entries_than_it_has_received() -> Outcome {
    let (cluster, client) = setup(Some(Policy::default().priority_field("p").pending_max(1))).await;
    let (older, urgent) = (add(&client, "lost-once", 5).await, add(&client, "a", 1).await);
    let proxy = LossyProxy::start(plain_address(&cluster, 0), ("XREADGROUP", "lost-once"), async || ()).await;
    proxy.losses.store(1, Ordering::SeqCst);
    let mut reader = Client::connect([&proxy.address]).await?.consume_many("g", "c", ["s"]).await?;
    let mut next = async || anyhow::Ok(timeout(PATIENCE, reader.next()).await??.expect("an entry").entry.id);

    // The urgent entry stays pending, and must not arrive twice.
    assert_eq!(next().await?, urgent);
    client.xgroup_set_policy("s", "g", &Policy::default().priority_field("p")).await?;
    assert_eq!(next().await?, older);
    assert_eq!(proxy.losses.load(Ordering::SeqCst), 0);
    let later = add(&client, "a", 3).await;
    assert_eq!(next().await?, later);
    Ok(())
}

#[tokio::test]
async fn the_policy_of_an_older_release_cannot_narrow_the_filter() -> Outcome {
    let wide = attempts(3).filter("t", ["a", "b"]).widen_only();
    let (_cluster, client) = setup(Some(wide)).await;
    client.xgroup_set_policy("s", "g", &Policy::default().filter("t", ["a", "c"])).await?;
    let expected = Policy::default().filter("t", ["a", "b", "c"]).widen_only();
    assert_eq!(client.xgroup_policy("s", "g").await?, Some(expected));
    Ok(())
}
