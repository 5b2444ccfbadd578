//! The plain port is one server, whichever node each connection reaches.

mod blocked_flag;
mod lookups;
mod monitor;
mod settings;
mod system;

use tokio::time::timeout;
use weir_harness::connection::{Connection, words};
use weir_harness::process::Cluster;
use weir_harness::testing::{
    PATIENCE, PLAIN, ask, ask_until, call, connect, key_led_by, plain, receive, script, start,
};

const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

async fn each_node(cluster: &Cluster) -> [Connection; 3] {
    [plain(cluster, 0).await, plain(cluster, 1).await, plain(cluster, 2).await]
}

async fn send(connection: &mut Connection, line: &str) {
    connection.send(&words(line)).await.expect("sent");
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

#[track_caller]
fn assert_fields(info: &str, expected: &[(&str, &str)]) {
    for (name, value) in expected {
        assert_eq!(field(info, name), Some(*value), "{name} in {info}");
    }
}

#[tokio::test]
async fn info_counts_the_whole_cluster_also_from_a_node_without_replicas() {
    let mut cluster = start(3, PLAIN).await;
    let empty = cluster.join(0, "").await.expect("joined");
    let [mut first, mut second, mut third] = each_node(&cluster).await;
    let mut front = plain(&cluster, empty).await;
    ask_until(&mut first, "INFO stats", |info| field(info, "nodes_not_counted") == Some("0")).await;
    assert_eq!(ask(&mut first, "CONFIG RESETSTAT").await, "OK");
    for n in 0..33 {
        let connection = if n % 2 == 0 { &mut second } else { &mut front };
        let ttl = if n < 5 { "EX 1000" } else { "" };
        assert_eq!(ask(connection, &format!("SET k{n} v {ttl}")).await, "OK");
    }
    script(&mut second, "SELECT 3 => OK\n MSET a 1 b 2 => OK\n SELECT 0 => OK").await;
    let list = format!("{{{}}}list", key_led_by(&cluster, 1).await);
    send(&mut third, &format!("BLPOP {list} 0")).await;
    ask_until(&mut front, "INFO clients", |info| field(info, "blocked_clients") == Some("1")).await;
    let keys = ("db0", "keys=33,expires=5,avg_ttl=0,subexpiry=0");
    let third_database = ("db3", "keys=2,expires=0,avg_ttl=0,subexpiry=0");
    for connection in [&mut first, &mut second, &mut front] {
        let info = ask(connection, "INFO all").await;
        assert_fields(&info, &[keys, third_database, ("blocked_clients", "1"), ("shards_not_counted", "0")]);
        assert!(field(&info, "cmdstat_set").is_some_and(|set| set.starts_with("calls=33,")), "{info}");
        assert_eq!(ask(connection, "DBSIZE").await, "33");
    }
    script(&mut front, "MULTI => OK\n SET k0 w KEEPTTL => QUEUED\n INFO keyspace => QUEUED\n PING => QUEUED")
        .await;
    assert_eq!(
        ask(&mut front, "EXEC").await,
        format!("[OK, # Keyspace\r\ndb0:{}\r\ndb3:{}\r\n, PONG]", keys.1, third_database.1)
    );
    assert_eq!(ask(&mut front, "CONFIG GET databases").await, "[databases, 16]");
    for node in 0..3 {
        assert!(!ask(&mut connect(&cluster, node).await, "INFO keyspace").await.contains("db3"));
    }
    let one_node = ask(&mut connect(&cluster, empty).await, "INFO").await;
    assert_eq!((field(&one_node, "db0"), field(&one_node, "blocked_clients")), (None, Some("0")));

    // Without leaders, the counts come from the last follower. `verify` waits until it has applied everything.
    cluster.operate(0, "verify").await.expect("equal replicas");
    cluster.kill(1).await.expect("killed");
    cluster.pause(2).expect("stopped");
    assert_fields(&ask(&mut front, "INFO").await, &[keys, third_database, ("nodes_not_counted", "2")]);
}

#[tokio::test]
async fn publish_and_pubsub_count_the_subscribers_of_all_nodes() {
    const MESSAGES: usize = 2000;
    let mut cluster = start(3, PLAIN).await;
    let mut subscribers = each_node(&cluster).await;
    for subscriber in &mut subscribers {
        script(subscriber, "SUBSCRIBE news => [subscribe, news, 1]\n PSUBSCRIBE x* => [psubscribe, x*, 2]")
            .await;
    }
    let mut other = plain(&cluster, 2).await;
    script(&mut other, "SSUBSCRIBE part => [ssubscribe, part, 1]\n SUBSCRIBE b => [subscribe, b, 1]").await;
    let mut publisher = plain(&cluster, 0).await;
    script(
        &mut publisher,
        "PUBSUB CHANNELS           => [b, news]
         PUBSUB NUMSUB news b none => [news, 3, b, 1, none, 0]
         PUBSUB NUMPAT             => 1
         PUBSUB SHARDCHANNELS      => [part]
         PUBSUB SHARDNUMSUB part   => [part, 1]
         SPUBLISH part m           => 1
         PUBLISH none m            => 0
         MULTI                     => OK
         SET k v                   => QUEUED
         PUBLISH b m               => QUEUED
         PUBSUB NUMSUB b           => QUEUED
         EXEC                      => [OK, 1, [b, 1]]",
    )
    .await;
    let counts = [("pubsub_channels", "2"), ("pubsub_patterns", "1"), ("pubsub_clients", "4")];
    assert_fields(&ask(&mut publisher, "INFO").await, &counts);
    script(&mut connect(&cluster, 0).await, "PUBLISH b m => 0\n PUBSUB NUMSUB news => [news, 1]").await;

    let (mut pipeline, mut replies) = (Vec::new(), Vec::new());
    for n in 0..MESSAGES {
        let publish = format!("PUBLISH news {n}");
        let lines = match n % 100 {
            0 => vec![("MULTI", "OK"), (&*publish, "QUEUED"), ("EXEC", "[3]")],
            50 => vec![(&*publish, "3"), ("SET k v", "OK")],
            _ => vec![(&*publish, "3")],
        };
        for (line, reply) in lines {
            weir_resp::encode_command(words(line), &mut pipeline);
            replies.push(reply);
        }
    }
    publisher.send_raw(&pipeline).await.expect("sent");
    for reply in replies {
        assert_eq!(receive(&mut publisher).await, reply);
    }
    for subscriber in &mut subscribers {
        for n in 0..MESSAGES {
            assert_eq!(receive(subscriber).await, format!("[message, news, {n}]"));
        }
    }

    // As in Redis, the reply comes before the message to the publisher itself.
    let mut both = plain(&cluster, 1).await;
    ask(&mut both, "HELLO 3").await;
    script(&mut both, "SUBSCRIBE own => [subscribe, own, 1]\n PUBLISH own m => 1").await;
    assert_eq!(receive(&mut both).await, "[message, own, m]");

    cluster.pause(2).expect("stopped");
    for _ in 0..200 {
        assert_eq!(ask(&mut publisher, "PUBLISH news m").await, "2");
    }
}

#[tokio::test]
async fn scripts_are_found_killed_and_limited_through_any_node() {
    let cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 1).await;
    let [mut first, mut second, mut third] = each_node(&cluster).await;
    let [one, two, three] = [
        "e0e1f9fabfc9d4800c877a703b823ac0578ff8db",
        "7f923f79fe76194c868d7e1d0820de36700eb649",
        "09d3822de862f46d784e6a36848b4f0736dda47a",
    ];
    for n in ["1", "2", "3"] {
        assert_eq!(call(&mut first, &["EVAL", &format!("return {n}"), "0"]).await, n);
    }
    let unknown = "f".repeat(40);
    let replies = format!(
        "EVALSHA {one} 1 {key}         => 1
         SCRIPT EXISTS {two} {unknown} => [1, 0]
         MULTI                         => OK
         EVALSHA {three} 1 {key}       => QUEUED
         EXEC                          => [3]
         SCRIPT FLUSH                  => OK"
    );
    script(&mut third, &replies).await;
    for connection in [&mut first, &mut second] {
        assert!(ask(connection, &format!("EVALSHA {one} 0")).await.starts_with("-NOSCRIPT"));
    }

    let library = "#!lua name=lib\nredis.register_function('spin', function() while true do end end)";
    assert_eq!(call(&mut first, &["FUNCTION", "LOAD", library]).await, "lib");
    for (spin, kill) in [(["EVAL", "while true do end"], "SCRIPT KILL"), (["FCALL", "spin"], "FUNCTION KILL")]
    {
        first.send(&[spin[0], spin[1], "1", &key]).await.expect("sent");
        if spin[0] == "FCALL" {
            ask_until(&mut third, "FUNCTION STATS", |stats| stats.contains("spin")).await;
        }
        ask_until(&mut third, kill, |reply| reply == "OK").await;
        let reply = receive(&mut first).await;
        assert!(reply.contains("killed"), "{reply}");
        ask_until(&mut third, kill, |reply| reply.starts_with("-NOTBUSY")).await;
    }

    // Only the node in front is full. It must have applied a write to know that.
    let mut beside = connect(&cluster, 0).await;
    let own = key_led_by(&cluster, 0).await;
    script(&mut first, &format!("SET {own} v => OK\n MULTI => OK\n SET {key} v => QUEUED")).await;
    script(&mut beside, &format!("MULTI => OK\n SET {own} w => QUEUED")).await;
    assert_eq!(ask(&mut plain(&cluster, 0).await, "CONFIG SET maxmemory 1").await, "OK");
    for connection in [&mut first, &mut beside] {
        let aborted = format!("-EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}");
        assert_eq!(ask(connection, "EXEC").await, aborted);
    }
    let write = ["EVAL", "return redis.call('SET', KEYS[1], 'v')", "1", &key];
    assert!(call(&mut first, &write).await.contains(OUT_OF_MEMORY));
    script(&mut first, &format!("MULTI => OK\n DEL {key} => QUEUED\n EXEC => [0]\n GET {own} => v")).await;
    assert_eq!(call(&mut third, &write).await, "OK");
}

#[tokio::test]
async fn clients_and_their_commands_are_seen_and_controlled_through_any_node() {
    let cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 1).await;
    let [mut admin, mut second, mut third] = each_node(&cluster).await;
    let (second_id, third_id) = (ask(&mut second, "CLIENT ID").await, ask(&mut third, "CLIENT ID").await);
    assert_ne!(second_id, third_id);
    assert_eq!(ask(&mut third, "CLIENT SETNAME worker").await, "OK");
    let line = ask(&mut admin, &format!("CLIENT LIST ID {third_id}")).await;
    assert!(line.starts_with(&format!("id={third_id} ")) && line.contains(" name=worker "), "{line}");
    assert_eq!(line.lines().count(), 1);
    let all = ask(&mut admin, "CLIENT LIST").await;
    assert!(all.contains(&format!("id={second_id} ")) && all.contains("name=worker"), "{all}");
    assert!(!ask(&mut connect(&cluster, 0).await, "CLIENT LIST").await.contains("name=worker"));

    send(&mut third, &format!("BLPOP {key} 0")).await;
    ask_until(&mut admin, &format!("CLIENT UNBLOCK {third_id}"), |reply| reply == "1").await;
    assert_eq!(receive(&mut third).await, "nil");

    assert_eq!(ask(&mut admin, "CLIENT PAUSE 600000 WRITE").await, "OK");
    send(&mut third, &format!("SET {key} v")).await;
    ask_until(&mut admin, &format!("CLIENT LIST ID {third_id}"), |line| line.contains(" cmd=set ")).await;
    script(&mut second, &format!("GET {key} => nil\n CLIENT UNPAUSE => OK")).await;
    assert_eq!(receive(&mut third).await, "OK");

    let mut monitor = plain(&cluster, 0).await;
    assert_eq!(ask(&mut monitor, "MONITOR").await, "OK");
    assert!(ask(&mut third, "AUTH nobody secret").await.starts_with("-WRONGPASS"));
    assert!(receive(&mut monitor).await.ends_with(r#""AUTH" "(redacted)" "(redacted)""#));
    assert_eq!(ask(&mut second, "ECHO seen").await, "seen");
    assert!(receive(&mut monitor).await.ends_with(r#""ECHO" "seen""#));
    assert!(ask(&mut admin, "ACL LOG").await.contains("username, nobody"));
    script(&mut second, "ACL LOG RESET => OK\n ACL LOG => []\n CONFIG SET slowlog-log-slower-than 0 => OK")
        .await;
    assert_eq!(ask(&mut third, "ECHO slow").await, "slow");
    assert!(ask(&mut admin, "SLOWLOG GET -1").await.contains("[ECHO, slow]"));
    script(
        &mut admin,
        "CONFIG SET slowlog-log-slower-than -1 => OK\n SLOWLOG RESET => OK\n SLOWLOG LEN => 0",
    )
    .await;
    assert!(ask(&mut admin, "LATENCY HISTOGRAM echo").await.starts_with("[echo, [calls, 2,"));

    let address = line.split(' ').find_map(|word| word.strip_prefix("addr=")).expect("an address");
    script(&mut admin, &format!("CLIENT KILL {address} => OK\n CLIENT KILL ID {second_id} => 1")).await;
    for killed in [&mut second, &mut third] {
        assert!(timeout(PATIENCE, killed.receive()).await.expect("in time").is_err());
    }
    assert_eq!(ask(&mut admin, "CLIENT KILL 127.0.0.1:1").await, "-ERR No such client");
}
