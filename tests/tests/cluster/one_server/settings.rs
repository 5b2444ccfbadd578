//! CONFIG SET on the plain port.

use super::{each_node, field};
use crate::upgrade::unpack;
use std::collections::BTreeSet;
use weir_harness::testing::{PLAIN, ask, ask_until, connect, plain, prepare, receive, script, start};

#[tokio::test]
async fn thirty_keys_that_expire_give_thirty_events_on_every_node() {
    let cluster = start(3, PLAIN).await;
    let mut client = plain(&cluster, 1).await;
    assert_eq!(ask(&mut client, "CONFIG SET notify-keyspace-events Ex").await, "OK");
    let mut subscribers = each_node(&cluster).await;
    for subscriber in &mut subscribers {
        ask(subscriber, "SUBSCRIBE __keyevent@0__:expired").await;
    }
    let keys: Vec<String> = (0..30).map(|n| format!("k{n}")).collect();
    for key in &keys {
        assert_eq!(ask(&mut client, &format!("SET {key} v PX 20")).await, "OK");
    }
    let event = |key: &String| format!("[message, __keyevent@0__:expired, {key}]");
    for subscriber in &mut subscribers {
        let mut events = BTreeSet::new();
        for _ in &keys {
            events.insert(receive(subscriber).await);
        }
        assert_eq!(events, keys.iter().map(event).collect());
        assert_eq!(ask(subscriber, "PING").await, "[pong, ]", "no further event");
    }
    ask_until(&mut client, "INFO stats", |info| field(info, "expired_keys") == Some("30")).await;
}

#[tokio::test]
async fn behaviour_reaches_nodes_that_are_down_or_join_and_limits_stay_local() {
    const GET: &str = "CONFIG GET slowlog-max-len";
    let value = |value: u32| format!("[slowlog-max-len, {value}]");
    let mut cluster = start(3, &format!("{PLAIN} --slowlog-max-len 50")).await;
    cluster.terminate(2).await.expect("stopped");
    let (mut first, mut second) = (plain(&cluster, 0).await, plain(&cluster, 1).await);
    assert!(ask(&mut first, "CONFIG SET slowlog-max-len 6 maxmemory x").await.starts_with("-ERR"));
    assert_eq!(ask(&mut second, GET).await, value(50));
    assert_eq!(ask(&mut first, "CONFIG SET slowlog-max-len 7 maxmemory 1gb").await, "OK");
    assert_eq!(ask(&mut second, GET).await, value(7));
    assert_eq!(ask(&mut first, "CONFIG GET maxmemory").await, "[maxmemory, 1073741824]");
    assert_eq!(ask(&mut second, "CONFIG GET maxmemory").await, "[maxmemory, 0]");

    // The client port changes one node, until this setting is set for all nodes again.
    assert_eq!(ask(&mut connect(&cluster, 1).await, "CONFIG SET slowlog-max-len 8").await, "OK");
    assert_eq!(ask(&mut first, "CONFIG SET timeout 1000").await, "OK");
    assert_eq!((ask(&mut first, GET).await, ask(&mut second, GET).await), (value(7), value(8)));
    assert_eq!(ask(&mut first, "CONFIG SET slowlog-max-len 7").await, "OK");
    assert_eq!(ask(&mut second, GET).await, value(7));

    cluster.start_node(2).await.expect("ready");
    cluster.terminate(1).await.expect("stopped");
    cluster.start_node(1).await.expect("ready");
    let joined = cluster.join(0, "").await.expect("joined");
    for node in [1, 2, joined] {
        ask_until(&mut plain(&cluster, node).await, GET, |reply| reply == value(7)).await;
    }
    let log = cluster.process(1).expect("running").output();
    assert!(log.contains("`CONFIG SET slowlog-max-len default`"), "{log}");
    assert_eq!(ask(&mut first, "CONFIG SET slowlog-max-len default").await, "OK");
    ask_until(&mut plain(&cluster, 1).await, GET, |reply| reply == value(50)).await;
}

#[tokio::test]
async fn before_finalize_a_setting_applies_to_one_node_as_released() {
    let mut cluster = prepare(1, PLAIN);
    unpack(2, cluster.dir.path()).expect("recorded data");
    cluster.start_node(0).await.expect("ready");
    let mut client = plain(&cluster, 0).await;
    script(&mut client, "CONFIG SET timeout 900 => OK\n CONFIG GET timeout => [timeout, 900]").await;
    assert!(ask(&mut client, "CONFIG SET timeout default").await.contains("weir upgrade finalize"));
    cluster.terminate(0).await.expect("stopped");
    cluster.start_node(0).await.expect("ready");
    assert_eq!(ask(&mut plain(&cluster, 0).await, "CONFIG GET timeout").await, "[timeout, 0]");
}
