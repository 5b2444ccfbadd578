//! The Sentinel port through failures: its events, a node that is cut off, and replicas.

use weir_harness::connection::Connection;
use weir_harness::slow::Conditions;
use weir_harness::testing::*;

/// These tests have no other use for the TLS port's number.
const FLAGS: &str = "--plain-port {plain-port} --sentinel-port {tls-port} --plain-database 1 --shards 1";
const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// Waits until all sentinels name the leader and know each other. Returns the leader, and then two other nodes.
async fn roles(cluster: &TestCluster) -> [usize; 3] {
    let leader = wait_for("the sentinels name the leader", async || {
        let leader = leader_of(cluster, "k").await;
        let expected = format!("port, {}, ", cluster.plain_port(leader));
        let others = format!("num-other-sentinels, {}", cluster.len() - 1);
        for node in 0..cluster.len() {
            let mut sentinel = connect_to(cluster.tls_port(node)).await;
            let reply = sentinel.call(&["SENTINEL", "MASTERS"], PATIENCE).await.ok()?;
            let reply = weir_harness::connection::show(&reply);
            if !reply.contains(&expected) || !reply.contains(&others) {
                return None;
            }
        }
        Some(leader)
    })
    .await;
    [leader, (leader + 1) % cluster.len(), (leader + 2) % cluster.len()]
}

async fn subscribe(cluster: &TestCluster, node: usize) -> Connection {
    let mut subscriber = connect_to(cluster.tls_port(node)).await;
    script(&mut subscriber, "PSUBSCRIBE * => [psubscribe, *, 1]").await;
    subscriber
}

/// Returns the events, as `CHANNEL PAYLOAD`, up to the first that starts with `last`.
async fn events_until(subscriber: &mut Connection, last: &str) -> Vec<String> {
    let mut events = Vec::new();
    while !events.last().is_some_and(|event: &String| event.starts_with(last)) {
        let message = receive(subscriber).await;
        let event = message.strip_prefix("[pmessage, *, ").and_then(|rest| rest.strip_suffix(']'));
        events.push(event.expect(&message).replacen(", ", " ", 1));
    }
    events
}

fn replica(port: u16) -> String {
    format!("slave 127.0.0.1:{port} 127.0.0.1 {port} @ mymaster 127.0.0.1 ")
}

async fn assert_closed(connection: &mut Connection, what: &str) {
    let reply = tokio::time::timeout(PATIENCE, connection.receive()).await.expect(what);
    assert!(reply.is_err(), "{what}: {reply:?}");
}

#[tokio::test]
async fn a_dead_or_frozen_master_causes_the_events_of_a_failover() {
    for is_frozen in [false, true] {
        let mut cluster = start(3, FLAGS).await;
        let [leader, other, _] = roles(&cluster).await;
        let (mut subscriber, mut of_sentinels) =
            (subscribe(&cluster, other).await, subscribe(&cluster, other).await);
        let old = cluster.plain_port(leader);
        let id = ask(&mut connect_to(cluster.tls_port(leader)).await, "SENTINEL MYID").await;
        let sentinel = format!("sentinel {id} 127.0.0.1 {} @ mymaster 127.0.0.1 ", cluster.tls_port(leader));
        match is_frozen {
            true => cluster.pause(leader).unwrap(),
            false => cluster.kill(leader).await.unwrap(),
        }

        let master = format!("master mymaster 127.0.0.1 {old}");
        events_until(&mut subscriber, &format!("+sdown {master}")).await;
        let events = events_until(&mut subscriber, "+switch-master").await;
        let new: u16 = events.last().unwrap().rsplit(' ').next().unwrap().parse().unwrap();
        assert!(events[0].starts_with(&format!("+odown {master} #quorum ")), "{events:?}");
        for expected in [
            format!("+try-failover {master}"),
            format!("+promoted-slave {}{old}", replica(new)),
            format!("+failover-end {master}"),
            format!("+switch-master mymaster 127.0.0.1 {old} 127.0.0.1 {new}"),
        ] {
            assert!(events.contains(&expected), "{expected} is not in {events:?}");
        }
        events_until(&mut subscriber, &format!("+slave {}{new}", replica(old))).await;
        events_until(&mut subscriber, &format!("+sdown {}", replica(old))).await;
        events_until(&mut of_sentinels, &format!("+sdown {sentinel}")).await;

        match is_frozen {
            true => cluster.resume(leader).unwrap(),
            false => cluster.start_node(leader).await.unwrap(),
        }
        events_until(&mut of_sentinels, &format!("-sdown {sentinel}")).await;
    }
}

/// node-redis subscribes to these patterns, which do not match `+switch-master`.
#[tokio::test]
async fn a_leadership_transfer_reaches_the_subscriptions_of_node_redis() {
    let cluster = start(4, FLAGS).await;
    let [leader, ..] = roles(&cluster).await;
    let mut subscriber = connect_to(cluster.tls_port(leader)).await;
    for pattern in ["switch-master", "[-+]odown", "+slave"] {
        ask(&mut subscriber, &format!("PSUBSCRIBE {pattern}")).await;
    }
    cluster.operate(leader, &format!("node drain n{}", leader + 1)).await.unwrap();
    // A master that hands over has not failed, so there is no `+odown`.
    assert_has(&receive(&mut subscriber).await, "[pmessage, +slave, +slave, slave 127.0.0.1:");
}

#[tokio::test]
async fn a_write_in_flight_gets_its_reply_before_a_cut_off_node_closes_the_connection() {
    let mut cluster = prepare(3, &format!("{FLAGS} --write-timeout-ms 8000"));
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    let [leader, other, third] = roles(&cluster).await;
    let mut application = plain(&cluster, leader).await;
    script(&mut application, "SET k 1 => OK").await;

    conditions.cut(leader, other);
    conditions.cut(leader, third);
    // Libraries send a command again if its connection closes without a reply.
    application.send_raw(b"INCR k\r\nDBSIZE\r\nINCR k\r\n").await.unwrap();
    for _ in 0..3 {
        let reply = receive(&mut application).await;
        assert!(reply.starts_with('-'), "{reply}");
    }
    assert_closed(&mut application, "the application's connection").await;
}

#[tokio::test]
async fn a_cut_off_node_closes_the_connections_of_clients_that_never_pause() {
    let mut cluster = prepare(3, FLAGS);
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    let [leader, other, third] = roles(&cluster).await;
    let mut clients = Vec::new();
    for request in ["XADD s * f v", "GET k", "MULTI\r\nINCR n\r\nEXEC", "PUBLISH c m\r\nDBSIZE"] {
        let mut connection = plain(&cluster, leader).await;
        script(&mut connection, "PING => PONG").await;
        clients.push((connection, format!("{request}\r\n")));
    }

    conditions.cut(leader, other);
    conditions.cut(leader, third);
    // A write fails once the node has closed the connection.
    wait_until("all connections are closed", async || {
        let mut open = Vec::new();
        for (mut connection, request) in clients.drain(..) {
            if connection.send_raw(request.as_bytes()).await.is_ok() {
                open.push((connection, request));
            }
        }
        clients = open;
        clients.is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_node_that_cannot_reach_the_leader_names_no_master() {
    let mut cluster = prepare(3, FLAGS);
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    let [leader, other, _] = roles(&cluster).await;
    let mut subscriber = subscribe(&cluster, other).await;

    conditions.cut(leader, other);
    events_until(&mut subscriber, "+sdown master").await;
    wait_until("the sentinel sends its clients away, or another node leads", async || {
        let mut sentinel = connect_to(cluster.tls_port(other)).await;
        let Ok(named) = sentinel.call(&weir_harness::connection::words(ADDRESS), PATIENCE).await else {
            return true;
        };
        let current = leader_of(&cluster, "k").await;
        let port = cluster.plain_port(current).to_string();
        current != leader && weir_harness::connection::show(&named).contains(&port)
    })
    .await;
}

#[tokio::test]
async fn a_node_that_is_cut_off_sends_its_clients_to_the_majority() {
    let mut cluster = prepare(3, FLAGS);
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    let [leader, other, third] = roles(&cluster).await;
    let port = cluster.tls_port(leader);
    let (mut subscriber, mut application) =
        (subscribe(&cluster, leader).await, plain(&cluster, leader).await);
    script(&mut application, "SET k kept => OK").await;

    conditions.cut(leader, other);
    conditions.cut(leader, third);
    events_until(&mut subscriber, "+sdown master").await;
    assert_closed(&mut application, "the application's connection").await;
    // rueidis asks another sentinel only when its subscription breaks.
    let drained = async { while subscriber.receive().await.is_ok() {} };
    tokio::time::timeout(PATIENCE, drained).await.expect("the subscription ends");
    // Lettuce tries the next sentinel only if the handshake fails, and Predis and redis-py only after a connection error.
    for command in [
        "HELLO 3",
        "PING",
        ADDRESS,
        "SENTINEL MASTERS",
        "SENTINEL MASTER mymaster",
        "SENTINEL SLAVES mymaster",
    ] {
        let mut sentinel = connect_to(port).await;
        sentinel.send(&weir_harness::connection::words(command)).await.unwrap();
        assert_closed(&mut sentinel, command).await;
    }
    let mut operator = connect_to(port).await;
    assert_has(&ask(&mut operator, "SENTINEL CKQUORUM mymaster").await, "-NOQUORUM");
    script(&mut operator, "SENTINEL GET-MASTER-ADDR-BY-NAME other => nil").await;
    script_eventually(&mut plain(&cluster, other).await, "GET k => kept").await;

    conditions.set_links(Default::default());
    ask_until(&mut operator, "SENTINEL CKQUORUM mymaster", |reply| reply == "OK").await;
    roles(&cluster).await;
}

#[tokio::test]
async fn listed_replicas_report_that_role_and_serve_current_data() {
    let mut cluster = start(3, &format!("{FLAGS} --sentinel-replicas")).await;
    let [leader, other, third] = roles(&cluster).await;
    let (mut sentinel, mut master) =
        (connect_to(cluster.tls_port(leader)).await, plain(&cluster, leader).await);
    let master_port = cluster.plain_port(leader);
    let listed = ask(&mut sentinel, "SENTINEL REPLICAS mymaster").await;
    assert_eq!(listed, ask(&mut sentinel, "SENTINEL SLAVES mymaster").await);
    assert_eq!(listed.matches("flags, slave, ").count(), 2, "{listed}");
    assert_has(&ask(&mut sentinel, "SENTINEL MASTER mymaster").await, "num-slaves, 2");
    assert_has(&ask(&mut master, "ROLE").await, "[master");
    for node in [other, third] {
        let port = cluster.plain_port(node);
        assert_has(&listed, &format!("[name, 127.0.0.1:{port}, ip, 127.0.0.1, port, {port}, runid, "));
        let mut replica = plain(&cluster, node).await;
        assert_has(
            &ask(&mut replica, "ROLE").await,
            &format!("[slave, 127.0.0.1, {master_port}, connected, "),
        );
        assert_has(&ask(&mut replica, "HELLO 2").await, "role, replica");
        let info = format!(
            "role:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:{master_port}\r\nmaster_link_status:up"
        );
        assert_has(&ask(&mut replica, "INFO replication").await, &info);
        for count in 0..20 {
            ask(&mut master, &format!("SET k {count}")).await;
            assert_eq!(ask(&mut replica, "GET k").await, count.to_string());
        }
    }

    cluster.kill(third).await.unwrap();
    let is_down = |reply: &str| reply.contains("flags, s_down,slave,disconnected, s-down-time");
    ask_until(&mut sentinel, "SENTINEL REPLICAS mymaster", is_down).await;
}

#[tokio::test]
async fn by_default_no_replica_is_listed_and_every_plain_port_is_a_master() {
    let cluster = start(3, FLAGS).await;
    let [_, other, _] = roles(&cluster).await;
    script(&mut connect_to(cluster.tls_port(other)).await, "SENTINEL REPLICAS mymaster => []").await;
    assert_has(&ask(&mut plain(&cluster, other).await, "ROLE").await, "[master");
}
