//! A follower does not take a late message for proof that its state is recent.

use std::time::Duration;
use tokio::time::sleep;
use weir_harness::slow::Conditions;
use weir_harness::testing::{ask, ask_until, connect, leader_of, prepare};

#[tokio::test]
async fn late_heartbeats_do_not_extend_the_age_of_follower_reads() {
    let mut cluster = prepare(3, "--shards 1 --follower-read-staleness-ms-max 1000");
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    let leader = leader_of(&cluster, "k").await;
    let follower = (leader + 1) % 3;
    let (mut writer, mut reader) = (connect(&cluster, leader).await, connect(&cluster, follower).await);
    ask_until(&mut writer, "SET k old", |reply| reply == "OK").await;
    assert_eq!(ask(&mut reader, "READONLY").await, "OK");
    ask_until(&mut reader, "GET k", |reply| reply == "old").await;

    let gates = conditions.gates();
    gates.hold(move |direction| direction.to == follower);
    sleep(Duration::from_millis(300)).await;
    let late = gates.backlog(|_| true);
    ask_until(&mut writer, "SET k new", |reply| reply == "OK").await;
    sleep(Duration::from_millis(1100)).await;

    late.release();
    for _ in 0..20 {
        let reply = ask(&mut reader, "GET k").await;
        assert!(reply.contains("MOVED") || reply.contains("CLUSTERDOWN"), "{reply}");
        sleep(Duration::from_millis(10)).await;
    }
    gates.open();
    ask_until(&mut reader, "GET k", |reply| reply == "new").await;
}
