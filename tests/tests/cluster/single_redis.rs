//! What an application for a single Redis relies on: Sentinel discovery, the default database, and the replies of its library.

use weir_harness::connection::Connection;
use weir_harness::testing::*;

/// These tests have no other use for the TLS port's number.
const SENTINEL: &str = "--sentinel-port {tls-port}";
const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

#[tokio::test]
async fn sentinels_agree_announce_a_switch_and_give_out_nothing_else() {
    let mut cluster = start(3, &format!("{PLAIN} {SENTINEL} --plain-database 1")).await;
    let mut sentinels = Vec::new();
    for node in 0..3 {
        key_led_by(&cluster, node).await;
        sentinels.push(connect_to(cluster.tls_port(node)).await);
    }
    let named = wait_for("the sentinels agree", async || {
        let mut answers = Vec::new();
        for sentinel in &mut sentinels {
            answers.push(ask(sentinel, ADDRESS).await);
        }
        (0..3).find(|node| {
            answers.iter().all(|answer| *answer == format!("[127.0.0.1, {}]", cluster.plain_port(*node)))
        })
    })
    .await;
    let (other, third) = ((named + 1) % 3, (named + 2) % 3);
    let sentinel = &mut sentinels[other];
    ask_until(sentinel, "SENTINEL MASTERS", |reply| reply.contains("num-other-sentinels, 2")).await;
    script(sentinel, "ROLE => [sentinel, [mymaster]]\n SENTINEL GET-MASTER-ADDR-BY-NAME other => nil").await;
    for command in ["GET k", "CLIENT LIST", "CONFIG GET *", "PUBLISH +switch-master x", "SHUTDOWN"] {
        assert_has(&ask(sentinel, command).await, "-ERR unknown command");
    }
    let url = format!("redis://127.0.0.1:{}", cluster.tls_port(other));
    let status =
        std::process::Command::new(cluster.binary()).args(["status", "--url", &url]).output().unwrap();
    assert_has(&String::from_utf8_lossy(&status.stderr), "is a Sentinel port");
    let mut subscriber = connect_to(cluster.tls_port(other)).await;
    // The pattern matches `secret` and `+switch-master`, and no other event.
    script(&mut subscriber, "PSUBSCRIBE *s[ew][ci]* => [psubscribe, *s[ew][ci]*, 1]").await;
    let mut survivor = plain(&cluster, other).await;
    script(&mut survivor, "SET k kept => OK\n PUBLISH secret x => 0").await;
    assert_has(
        &ask(&mut survivor, "INFO replication").await,
        "connected_slaves:2\r\nslave0:ip=127.0.0.1,port=",
    );

    cluster.kill(named).await.unwrap();
    let switch = receive(&mut subscriber).await;
    let from = format!(
        "[pmessage, *s[ew][ci]*, +switch-master, mymaster 127.0.0.1 {} 127.0.0.1 ",
        cluster.plain_port(named)
    );
    let port = switch.strip_prefix(&from).expect(&switch).trim_end_matches(']').parse().unwrap();
    script_eventually(&mut connect_to(port).await, "GET k => kept").await;
    for connection in [&mut survivor, &mut connect(&cluster, other).await] {
        ask_until(connection, "INFO replication", |info| info.contains("connected_slaves:1")).await;
    }
    cluster.kill(third).await.unwrap();
    ask_until(sentinel, "SENTINEL CKQUORUM mymaster", |reply| reply.starts_with("-NOQUORUM")).await;
}

#[tokio::test]
async fn the_plain_database_is_number_zero_for_applications_but_not_for_tools() {
    let cluster = start(3, PLAIN).await;
    let (mut admin, mut idle) = (plain(&cluster, 0).await, plain(&cluster, 1).await);
    script(&mut idle, "XADD hidden 1-1 f v => 1-1").await;
    script(&mut idle, "XGROUP CREATE hidden unseen 0 => OK\n XGROUP CREATECONSUMER hidden unseen ann => 1")
        .await;
    idle.send(&["BLPOP", "never", "0"]).await.unwrap();
    script(&mut admin, "CONFIG SET plain-database 2 notify-keyspace-events E$ => OK").await;
    assert!(tokio::time::timeout(PATIENCE, idle.receive()).await.unwrap().is_err());
    let leader = leader_of(&cluster, "hidden").await;
    let warns = async || {
        std::fs::read_to_string(cluster.log(leader)).unwrap().contains("hides the keys of database 0")
    };
    wait_until("a node warns of the hidden key", warns).await;

    let (mut app, mut subscriber, mut tool) =
        (plain(&cluster, 1).await, plain(&cluster, 2).await, plain(&cluster, 2).await);
    ask(&mut subscriber, "PSUBSCRIBE __keyevent@*").await;
    ask(&mut tool, "HELLO 2 SETNAME weir-cli").await;
    script(&mut tool, "SET real 1 => OK").await;
    let steps = "MSET a 1 b 2 => OK\n EXISTS hidden => 0\n SELECT 2 => OK\n GET a => 1\n SELECT 3 => OK\n RESET => RESET
        EVAL redis.call(ARGV[1],0)return(redis.call(ARGV[2],ARGV[3])) 0 SELECT GET b => 2
        SELECT 0 => OK\n COPY a c DB 0 => 1\n MOVE a 0 => -ERR source and destination objects are the same";
    script(&mut app, steps).await;
    for key in ["a", "b"] {
        assert_eq!(
            receive(&mut subscriber).await,
            format!("[pmessage, __keyevent@*, __keyevent@0__:set, {key}]")
        );
    }
    let keyspace = ask(&mut app, "INFO keyspace").await;
    assert!(keyspace.contains("db0:keys=3,") && keyspace.matches("keys=").count() == 1, "{keyspace}");
    assert_has(&ask(&mut app, "CLIENT INFO").await, " db=0 ");
    let url = format!("redis://127.0.0.1:{}", cluster.plain_port(0));
    let listed = std::process::Command::new(cluster.binary())
        .args(["consumers", "hidden", "unseen", "--url", &url])
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&listed.stdout).contains("ann "), "{listed:?}");
    script(&mut tool, "DBSIZE => 2\n SELECT 2 => OK\n DBSIZE => 3").await;
}

#[tokio::test]
async fn a_restarted_node_serves_the_plain_database_that_was_set_while_it_was_down() {
    let mut cluster = start(3, PLAIN).await;
    cluster.kill(2).await.unwrap();
    script_eventually(&mut connect(&cluster, 0).await, "CONFIG SET plain-database 2 => OK").await;
    (0..2).for_each(|node| cluster.pause(node).unwrap());
    cluster.spawn(2).unwrap();
    let address = format!("127.0.0.1:{}", cluster.plain_port(2));
    let mut app = wait_for("the plain port", async || Connection::open(&address, PATIENCE).await.ok()).await;
    app.send(&["EXISTS", "a", "b"]).await.unwrap();
    ask(&mut connect(&cluster, 2).await, "PING").await;
    (0..2).for_each(|node| cluster.resume(node).unwrap());
    // In the sharded database 0, this connection would be closed by now.
    app.receive().await.unwrap();
    script_eventually(&mut app, "MSET a 1 b 2 => OK").await;
    script(&mut plain(&cluster, 1).await, "GET a => 1").await;
}

#[tokio::test]
async fn libraries_get_the_replies_that_they_act_on() {
    let cluster = start(3, &format!("{PLAIN} --plain-database 1")).await;
    let (mut c, mut subscribers) = (plain(&cluster, 0).await, Vec::new());
    for (node, command) in ["SUBSCRIBE news", "PSUBSCRIBE n*", "SUBSCRIBE news"].into_iter().enumerate() {
        subscribers.push(plain(&cluster, node).await);
        ask(&mut subscribers[node], command).await;
    }
    let publish = "EVAL return(redis.call(unpack(ARGV))) 0 PUBLISH news x";
    ask_until(&mut c, publish, |count| count == "3").await;
    drop(subscribers);
    ask_until(&mut c, publish, |count| count == "0").await;

    for n in 1..=100 {
        ask(&mut c, &format!("XADD x MAXLEN ~ 20 * f {}", "v".repeat(50))).await;
        assert!((n.min(20)..=40).contains(&ask(&mut c, "XLEN x").await.parse().unwrap()));
    }
    let words = |count, each: fn(usize) -> String| (0..count).map(each).collect::<Vec<_>>().join(" ");
    for (write, scan, is_paged) in [
        (format!("SADD s {}", words(128, |n| format!("w{n}"))), "SSCAN s", false),
        ("SADD s more".to_owned(), "SSCAN s", true),
        (format!("SADD numbers {}", words(512, |n| n.to_string())), "SSCAN numbers", false),
        (format!("HSET h {}", words(72, |n| format!("{n:065} v"))), "HSCAN h", true),
        (format!("ZADD z {}", words(129, |n| format!("1 {n}"))), "ZSCAN z", true),
    ] {
        ask(&mut c, &write).await;
        assert_eq!(!ask(&mut c, &format!("{scan} 0 COUNT 50")).await.starts_with("[0,"), is_paged, "{scan}");
    }

    script(&mut c, "XCFGSET x RETAIN-MAXLEN 500 => OK\n CLIENT SETINFO LIB-NAME go-redis(,go1.26) => OK")
        .await;
    for (version, has_retention) in [("9.7.3", false), ("9.18.0", false), ("9.19.0", true), ("10.0.0", true)]
    {
        ask(&mut c, &format!("CLIENT SETINFO LIB-VER {version}")).await;
        script(&mut c, "MULTI => OK\n XINFO STREAM x FULL => QUEUED").await;
        for command in ["EXEC", "XINFO STREAM x"] {
            assert_eq!(ask(&mut c, command).await.contains("retain-"), has_retention, "{version} {command}");
        }
    }
    script(&mut c, "COMMAND GETKEYS EVAL x 0 => []\n SSUBSCRIBE a b => [ssubscribe, a, 1]").await;
}
